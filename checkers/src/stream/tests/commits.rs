//! Compares `lost-offset` with a search through all orders in which a few concurrent commits can land.

use std::ops::Range;

use deposed_history::{History, read_str};
use proptest::prelude::*;
use proptest::sample::select;

use super::kinds;
use crate::random::rounds;
use crate::{Budget, Checker, Stream};

/// The offset at which the consumer takes the partition over.
const OFFSET: i64 = 1;

#[derive(Debug, Clone)]
struct Commit {
    f: &'static str,
    outcome: &'static str,
    last: i64,
    time: Range<u32>,
}

fn commit() -> impl Strategy<Value = Commit> {
    let outcome = select(&["ok", "ok", "ok", "fail", "info"]);
    (select(&["commit", "txn"]), outcome, 0..3i64, 0..12u32, 1..12u32).prop_map(
        |(f, outcome, last, start, length)| Commit {
            f,
            outcome,
            last,
            time: start..start + length,
        },
    )
}

/// Builds a history in which the consumer may have fetched its group's offset at any time in `fetch`.
fn history(commits: &[Commit], fetch: &Range<u32>) -> History {
    let mut events = Vec::new();
    let mut add = |process, f, outcome, time: Range<u32>, request: &str, reply: &str| {
        let event =
            |kind, step| format!("{{:process {process} :type :{kind} :f :{f} :value [{step}]}}\n");
        // A range excludes its end, so a completion precedes the invocations of the same time.
        events.push((2 * time.start + 1, event("invoke", request)));
        events.push((2 * time.end, event(outcome, reply)));
    };
    add(0, "send", "ok", 0..1, "[:send :p 7]", "[:send :p 7]");
    let takeover = format!("[:poll {{:p [[{OFFSET} 7]]}} [:p]]");
    add(1, "poll", "ok", fetch.start..fetch.start + 1, "[:poll :s]", "[:poll {} []]");
    add(1, "poll", "ok", fetch.end - 1..fetch.end, "[:poll :s]", &takeover);
    for (process, commit) in (2..).zip(commits) {
        let step = format!("[:commit :p [{0} {0}]]", commit.last);
        add(process, commit.f, commit.outcome, commit.time.clone(), &step, &step);
    }
    events.sort();
    read_str(&String::from_iter(events.into_iter().map(|(_, event)| event))).unwrap().history
}

/// Returns whether the fetch can find [`OFFSET`] unconsumed, if the group has consumed up to `last` at `now`.
fn may_redeliver(pending: &[Commit], fetch: &Range<u32>, now: u32, last: i64) -> bool {
    let fetched = now.max(fetch.start);
    let may_wait = |commit: &Commit| commit.outcome != "ok" || fetched < commit.time.end;
    if last < OFFSET && fetched < fetch.end && pending.iter().all(may_wait) {
        return true;
    }
    (0..pending.len()).any(|index| {
        let mut rest = pending.to_vec();
        let next = rest.remove(index);
        let now = now.max(next.time.start);
        let may_land = match (next.f, next.outcome) {
            ("txn", "fail") => false,
            (_, "info") => true,
            _ => now < next.time.end,
        };
        may_land && may_redeliver(&rest, fetch, now, next.last)
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(rounds(5000) as u32))]

    #[test]
    fn an_offset_is_lost_exactly_if_no_order_of_commits_explains_the_takeover(
        commits in prop::collection::vec(commit(), 0..6),
        fetch in (0..24u32, 2..6u32).prop_map(|(start, length)| start..start + length),
    ) {
        let found = kinds(&Stream::default().check(&history(&commits, &fetch), &Budget::unlimited()));
        prop_assert_eq!(found.contains("lost-offset"), !may_redeliver(&commits, &fetch, 0, -1));
    }
}
