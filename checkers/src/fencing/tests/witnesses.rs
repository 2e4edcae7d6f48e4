//! The verifier against every witness there can be: what is not there is never confirmed, and each of its
//! demands is needed for that.

use deposed_history::fencing::LogEvent;

use super::brute_force::{brute_force, guarantees};
use super::random;
use crate::fencing::verify::Verifier;
use crate::{Anomaly, Budget, Edge, EdgeKind, FENCING_NAMES, Guarantees};

/// Histories in which every witness is tried.
const HISTORIES: u64 = 700;

/// What an anomaly of a name may point at: the kinds of its two steps, if it has some.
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

/// Whether an anomaly may have two witnesses and no steps.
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

fn anomaly(name: &str, witness: &[u32], edges: Vec<Edge>) -> Anomaly {
    Anomaly {
        name: name.into(),
        key: None,
        summary: String::new(),
        sentences: Vec::new(),
        witness: witness.to_vec(),
        edges,
    }
}

/// All that a name may be given to: one event or two, with and without steps.
fn witnesses(events: &[u32], name: &str) -> Vec<Anomaly> {
    let mut all: Vec<Anomaly> = events.iter().map(|&a| anomaly(name, &[a], Vec::new())).collect();
    for (a, b) in events.iter().flat_map(|&a| events.iter().map(move |&b| (a, b))) {
        all.extend(is_pair(name).then(|| anomaly(name, &[a, b], Vec::new())));
        let edge = |from, to, kind| Edge { from, to, kind, because: String::new() };
        let cycle = |&[there, back]: &[EdgeKind; 2]| vec![edge(a, b, there), edge(b, a, back)];
        all.extend(steps(name).iter().map(|kinds| anomaly(name, &[a, b], cycle(kinds))));
    }
    all
}

/// What is confirmed in a random history, although its definition says that it is not there.
fn wrong(seed: u64) -> Option<(Guarantees, Anomaly)> {
    let (history, guarantees) = (random::history(seed), guarantees(seed));
    let counts = brute_force(&history, &guarantees)?;
    let there = |name: &str| counts.keys().any(|(of, _)| *of == name);
    let mut absent = FENCING_NAMES.into_iter().filter(|&name| {
        // An old token after a newer grant is one after a newer token was accepted, too.
        let too = name == "stale-token-after-newer-grant" && there("stale-token-accepted");
        !there(name) && !too
    });
    let calls = history.calls().iter().map(|call| call.invoke);
    let lines = history.ops().filter(|op| LogEvent::parse(*op).is_some()).map(|op| op.position());
    let events: Vec<u32> = calls.chain(lines).collect();
    let verifier = Verifier::new(&history, &guarantees, &Budget::unlimited());
    let verifier = verifier.unwrap_or_else(|stop| panic!("{stop}"));
    let wrong = absent.find_map(|name| {
        witnesses(&events, name).into_iter().find(|anomaly| verifier.verify(anomaly).is_ok())
    });
    wrong.map(|anomaly| (guarantees, anomaly))
}

/// A wrong witness is refused, whatever it is.
#[test]
fn what_is_not_there_is_never_confirmed() {
    for seed in 0..HISTORIES {
        assert_eq!(wrong(seed), None, "seed {seed}\n{}", super::text(&random::history(seed)));
    }
}
