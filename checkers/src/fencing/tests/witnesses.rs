//! Tests the verifier on all small witnesses: it must not confirm an anomaly that the oracle rules
//! out.

use deposed_history::Position;
use deposed_history::fencing::LogEvent;

use super::oracle::{guarantees, oracle};
use super::random;
use crate::fencing::verify::Verifier;
use crate::{Anomaly, AnomalyKind, Edge, EdgeKind, FENCING_ANOMALIES, Guarantees};

/// Histories in which every witness is tried.
const HISTORIES: u64 = 700;

/// Returns the pairs of edge kinds to try for an anomaly.
fn steps(name: &str) -> &'static [[EdgeKind; 2]] {
    use EdgeKind::{GrantUse, ReadWrite, RealTime, ResourceOrder, TokenOrder};
    match name {
        "token-regression" => &[[ResourceOrder, TokenOrder], [RealTime, TokenOrder]],
        "stale-token-accepted" => &[[ResourceOrder, TokenOrder], [RealTime, TokenOrder]],
        "stale-token-after-newer-grant"
        | "token-grant-order"
        | "dual-leader"
        | "dual-leader-effect" => &[[RealTime, TokenOrder]],
        "stale-read" | "stale-read-under-lease" => &[[RealTime, ReadWrite], [RealTime, TokenOrder]],
        "lost-notification" => &[[RealTime, GrantUse], [RealTime, TokenOrder]],
        "use-after-release" | "mutual-exclusion" => &[[RealTime, GrantUse]],
        _ => &[],
    }
}

/// Returns whether an anomaly's witness can be two events without edges.
fn is_pair(name: &str) -> bool {
    matches!(
        name,
        "duplicate-token"
            | "mutual-exclusion"
            | "lease-overlap"
            | "dual-leader"
            | "duplicate-apply"
    )
}

fn anomaly(name: &str, witness: &[Position], edges: Vec<Edge>) -> Anomaly {
    Anomaly {
        kind: name.into(),
        key: None,
        summary: String::new(),
        sentences: Vec::new(),
        witness: witness.to_vec(),
        edges,
    }
}

/// Returns every witness of one or two events, with and without edges.
fn witnesses(events: &[Position], name: &str) -> Vec<Anomaly> {
    let mut all: Vec<Anomaly> = events.iter().map(|&a| anomaly(name, &[a], Vec::new())).collect();
    for (a, b) in events.iter().flat_map(|&a| events.iter().map(move |&b| (a, b))) {
        all.extend(is_pair(name).then(|| anomaly(name, &[a, b], Vec::new())));
        let edge = |from, to, kind| Edge { from, to, kind, because: String::new() };
        let cycle = |&[there, back]: &[EdgeKind; 2]| vec![edge(a, b, there), edge(b, a, back)];
        all.extend(steps(name).iter().map(|kinds| anomaly(name, &[a, b], cycle(kinds))));
    }
    all
}

/// Returns an anomaly that the verifier confirms although the oracle rules it out.
fn wrong(seed: u64) -> Option<(Guarantees, Anomaly)> {
    let history = random::history(seed);
    let guarantees = guarantees(seed);
    let counts = oracle(&history, &guarantees)?;
    let there = |name: &str| counts.keys().any(|(of, _)| *of == name);
    let mut absent = FENCING_ANOMALIES.iter().map(AnomalyKind::as_str).filter(|&name| {
        // The oracle counts a write under only the more severe of these two names.
        let too = name == "stale-token-after-newer-grant" && there("stale-token-accepted");
        !there(name) && !too
    });
    let calls = history.calls().iter().map(|call| call.invocation());
    let lines = history.ops().filter(|op| LogEvent::parse(*op).is_some()).map(|op| op.position());
    let events: Vec<Position> = calls.chain(lines).collect();
    let verifier = Verifier::new(&history, &guarantees);
    let wrong = absent.find_map(|name| {
        witnesses(&events, name).into_iter().find(|anomaly| verifier.verify(anomaly).is_ok())
    });
    wrong.map(|anomaly| (guarantees, anomaly))
}

#[test]
fn absent_anomalies_are_never_confirmed() {
    for seed in 0..HISTORIES {
        assert_eq!(wrong(seed), None, "seed {seed}\n{}", super::text(&random::history(seed)));
    }
}
