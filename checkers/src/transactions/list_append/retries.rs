//! Handling of elements that a client appended again after a failed attempt.
//!
//! A dirty read could have observed either attempt, so under read uncommitted an anomaly on such a
//! key may be spurious.

use std::collections::hash_map::Entry;

use deposed_history::{Call, History, Outcome, ValueRef};
use rustc_hash::FxHashMap;

use crate::budget::Reservation;
use crate::transactions::txns::format::{Names, recorded_mops, writes};
use crate::{Analysis, Budget, Exhausted, Undecided, Verdict};

/// For each key with a retried element, the invocation positions of two attempts.
type Retried<'h> = FxHashMap<ValueRef<'h>, (u32, u32)>;

/// Downgrades an `invalid` analysis to `unknown` if every anomaly involves a retried key.
pub(super) fn unless_retried(analysis: Analysis, history: &History, budget: &Budget) -> Analysis {
    let has_failed = || history.calls().iter().any(|call| call.outcome() == Outcome::Fail);
    if analysis.verdict != Verdict::Invalid || !has_failed() {
        return analysis;
    }
    let open = match retried(history, budget) {
        Ok(retried) => {
            let is_open = |call| keys(history, call).any(|key| retried.contains_key(&key));
            let stands = |witness: &[u32]| {
                !witness.iter().filter_map(|&at| history.call_at(at)).any(is_open)
            };
            let first = retried.values().min_by_key(|(_, second)| second);
            let Some(&(one, other)) =
                first.filter(|_| !analysis.anomalies.iter().any(|found| stands(&found.witness)))
            else {
                return analysis;
            };
            let index = |at| history.op(at).index();
            let reason = format!(
                "ops {} and {} both append an element to one key, and one of them failed: a dirty read \
                 could have seen either append",
                index(one),
                index(other)
            );
            Undecided::since(history, other, reason)
        }
        Err(exhausted) => {
            Undecided::whole(history, format!("{exhausted} while looking for retried appends"))
        }
    };
    let summary = format!("{} operations, not decided", history.calls().len());
    Analysis::from_findings(&analysis.checker, summary, Vec::new(), vec![open])
}

fn retried<'h>(history: &'h History, budget: &Budget) -> Result<Retried<'h>, Exhausted> {
    let names = Names::of(history, "append");
    let mut memory = Reservation::new(budget);
    let mut retried = Retried::default();
    // For each key and element, the first attempt and whether any attempt failed.
    let mut appended: FxHashMap<(ValueRef<'_>, ValueRef<'_>), (u32, bool)> = FxHashMap::default();
    for call in budget.pace(history.calls()) {
        let call = call?;
        let failed = call.outcome() == Outcome::Fail;
        for (key, element) in writes(history, *call, names) {
            let key = history.view(key);
            match appended.entry((key, history.view(element))) {
                Entry::Vacant(new) => {
                    new.insert((call.invoke, failed));
                }
                Entry::Occupied(mut known) => {
                    let (first, any_failed) = known.get_mut();
                    *any_failed |= failed;
                    if *any_failed {
                        retried.entry(key).or_insert((*first, call.invoke));
                    }
                }
            }
        }
        // Allow for the map being resized.
        let bytes =
            3 * appended.capacity() * size_of::<((ValueRef<'_>, ValueRef<'_>), (u32, bool))>();
        memory.hold(bytes as u64)?;
    }
    Ok(retried)
}

/// The keys of a transaction.
fn keys(history: &History, call: Call) -> impl Iterator<Item = ValueRef<'_>> {
    let mops = history.view(recorded_mops(history, call)).as_list();
    mops.into_iter().flat_map(|mops| mops.iter()).filter_map(|mop| mop.as_list()?.get(1))
}

#[cfg(test)]
mod tests {
    use deposed_history::read_str;

    use crate::{Budget, Checker, Consistency, ListAppend, Verdict};

    fn verdict(events: &[(u32, &str, &str)], level: &str) -> Verdict {
        let line = |(process, kind, mops): &(u32, &str, &str)| {
            format!("{{:process {process}, :type :{kind}, :f :txn, :value {mops}}}\n")
        };
        let text: String = events.iter().map(line).collect();
        let history = read_str(&text).expect("a history").history;
        let consistency = Consistency::parse(level).expect("a level");
        ListAppend { consistency }.check(&history, &Budget::unlimited()).verdict
    }

    #[test]
    fn dirty_reads_of_retried_appends_are_ambiguous() {
        let twice = [
            (0, "invoke", "[[:append x 1]]"),
            (1, "invoke", "[[:append x 1]]"),
            (1, "ok", "[[:append x 1]]"),
            (2, "invoke", "[[:r x nil]]"),
            (2, "ok", "[[:r x [1 1]]]"),
            (0, "fail", "[[:append x 1]]"),
        ];
        let undone = [
            (0, "invoke", "[[:append x 1]]"),
            (1, "invoke", "[[:append x 2] [:append y 2]]"),
            (2, "invoke", "[[:r x nil] [:r y nil]]"),
            (1, "ok", "[[:append x 2] [:append y 2]]"),
            (0, "fail", "[[:append x 1]]"),
            (0, "invoke", "[[:append x 1] [:append y 1]]"),
            (0, "ok", "[[:append x 1] [:append y 1]]"),
            (2, "ok", "[[:r x [1 2]] [:r y [2 1]]]"),
        ];
        let garbage = [(3, "invoke", "[[:r z nil]]"), (3, "ok", "[[:r z [7]]]")];
        for events in [&twice[..], &undone] {
            assert_eq!(verdict(events, "read-uncommitted"), Verdict::Unknown);
            assert_eq!(verdict(events, "read-committed"), Verdict::Invalid);
            let also_wrong = [events, &garbage].concat();
            assert_eq!(verdict(&also_wrong, "read-uncommitted"), Verdict::Invalid);
        }
    }
}
