//! Tests that the verifier rejects tampered witnesses.

use crate::fencing::verify::Verifier;
use crate::random::Random;
use crate::{Anomaly, Budget, Checker, Fencing, Guarantees};
use deposed_history::{History, Position};

use super::simulated::{Mistake, history};

const EVENTS: usize = 3_000;

/// Returns histories with their anomalies, covering every kind that is always a violation.
fn findings() -> Vec<(History, Vec<Anomaly>)> {
    let mistakes = [
        Mistake::TokensRestart,
        Mistake::SameTokenTwice,
        Mistake::ComparesNothing,
        Mistake::GrantsTooEarly,
        Mistake::CountsFromReply,
        Mistake::ForgesTokens,
        Mistake::LosesWrites,
        Mistake::DeposedServes,
        Mistake::StaleReads,
        Mistake::AppliesTwice,
        Mistake::RenewsExpired,
    ];
    let analysis = mistakes.into_iter().map(|mistake| {
        let history = history(EVENTS, mistake, 7);
        let mut findings = Fencing::default().check(&history, &Budget::unlimited()).anomalies;
        findings.retain(|anomaly| anomaly.kind != "use-after-release");
        (history, findings)
    });
    analysis.collect()
}

/// A witness is rejected once an edge is removed or reversed.
#[test]
fn a_broken_proof_is_rejected() {
    let guarantees = Guarantees::default();
    let mut broken = 0;
    for (history, anomalies) in findings() {
        let verifier = Verifier::new(&history, &guarantees);
        for anomaly in anomalies {
            assert_eq!(verifier.verify(&anomaly), Ok(()), "{anomaly:#?}");
            assert!(anomaly.sentences[0].starts_with("Let T1 = "), "{anomaly:#?}");
            for step in 0..anomaly.edges.len() {
                let mut without = anomaly.clone();
                without.edges.remove(step);
                assert!(verifier.verify(&without).is_err(), "{without:#?}");
                let mut turned = anomaly.clone();
                let edge = &mut turned.edges[step];
                std::mem::swap(&mut edge.from, &mut edge.to);
                assert!(verifier.verify(&turned).is_err(), "{turned:#?}");
                broken += 2;
            }
            let nameless = Anomaly { kind: "no-such-thing".into(), ..anomaly.clone() };
            assert!(verifier.verify(&nameless).is_err());
            let nothing = Anomaly { witness: Vec::new(), ..anomaly };
            assert!(verifier.verify(&nothing).is_err());
        }
    }
    assert!(broken > 100, "{broken}");
}

#[test]
fn no_witness_holds_in_a_correct_history() {
    let guarantees = Guarantees::default();
    let right = history(EVENTS, Mistake::Nothing, 7);
    let verifier = Verifier::new(&right, &guarantees);
    let mut random = Random::new(11);
    for (_, anomalies) in findings() {
        for anomaly in anomalies {
            assert!(verifier.verify(&anomaly).is_err(), "{anomaly:#?}");
            for _ in 0..40 {
                // Shifting all positions equally keeps the edges connected.
                let shift = random.below(right.len() as u64);
                let moved =
                    |at: Position| Position::new((at.index() + shift as usize) % right.len());
                let mut tampered = anomaly.clone();
                tampered.witness.iter_mut().for_each(|at| *at = moved(*at));
                for edge in &mut tampered.edges {
                    (edge.from, edge.to) = (moved(edge.from), moved(edge.to));
                }
                assert!(verifier.verify(&tampered).is_err(), "{tampered:#?}");
            }
        }
    }
}
