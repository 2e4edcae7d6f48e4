//! Tests on simulated systems: a correct one is valid, and each mistake is reported by name.

use crate::{Analysis, Budget, Checker, Fencing, Verdict};

use super::script::names;
use super::simulated::{Mistake, history};

const EVENTS: usize = 10_000;

fn check(mistake: Mistake, seed: u64) -> Analysis {
    let analysis = Fencing::default().check(&history(EVENTS, mistake, seed), &Budget::unlimited());
    let mut faults = analysis.undecided.iter().filter(|u| u.reason.contains("bug in the checker"));
    assert_eq!(faults.next(), None, "{mistake:?}");
    analysis
}

#[test]
fn a_correct_system_is_valid() {
    for seed in 0..20 {
        let analysis = check(Mistake::Nothing, seed);
        assert_eq!(analysis.verdict, Verdict::Valid, "seed {seed}: {:#?}", analysis);
    }
}

/// Each mistake is found within three runs.
#[test]
fn every_mistake_is_reported_by_name() {
    let mistakes = [
        (Mistake::TokensRestart, "token-grant-order"),
        (Mistake::SameTokenTwice, "duplicate-token"),
        (Mistake::ComparesWithLast, "stale-token-accepted"),
        (Mistake::ComparesNothing, "token-regression"),
        (Mistake::GrantsTooEarly, "lease-overlap"),
        (Mistake::GrantsTooEarly, "mutual-exclusion"),
        (Mistake::CountsFromReply, "overclaimed-lease"),
        (Mistake::ChecksThenPauses, "overclaimed-lease"),
        (Mistake::ForgesTokens, "unissued-token"),
        (Mistake::LosesWrites, "lost-acked-write"),
        (Mistake::DeposedServes, "dual-leader-effect"),
        (Mistake::DeposedServes, "dual-leader"),
        (Mistake::DeposedServes, "lost-acked-write"),
        (Mistake::StaleReads, "stale-read"),
        (Mistake::AppliesTwice, "duplicate-apply"),
        (Mistake::RenewsExpired, "lost-notification"),
    ];
    for (mistake, name) in mistakes {
        let findings = (0..3).any(|seed| names(&check(mistake, seed)).contains(&name));
        assert!(findings, "{mistake:?} shows as {name}");
    }
    let used = check(Mistake::WritesAfterRelease, 0);
    assert!(used.figures.permitted["use-after-release"].count > 0);
}
