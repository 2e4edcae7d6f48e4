//! The durability checker for transactions.
//!
//! Below strict serializability a read may return any old state, so a store that forgets committed
//! transactions can satisfy its isolation level. Final reads wait for replication, and so show loss.
//!
//! If `[:append :x 3]` committed and every final read of `:x` returns `[1 2]`, the append is lost. If
//! `[[:r :y 1] [:w :y 2]]` committed and every final read of `:y` returns 1, the write is lost; a
//! final value of 5 shows nothing, because it may have overwritten the 2.

use std::collections::BTreeSet;

use deposed_history::fencing::final_phase;
use deposed_history::{Call, History, Outcome, Position, ValueRef};
use rustc_hash::{FxHashMap, FxHashSet};

use super::{LISTED_MAX, count_losses, verify};
use crate::analysis::{counted, introduction};
use crate::{Analysis, Anomaly, AnomalyKind, Budget, Checker, Figures, REMOVE_ROW, Undecided};

/// Checks committed `list-append` and `rw-register` transactions against the final reads.
///
/// An append is lost if no final read of its key has it. A register write may have been overwritten,
/// so it is lost only if every final read finds the key absent, or if every final value is one that a
/// committed transaction overwrote and this write overwrote one of them. Keys without a final read
/// are skipped.
#[derive(Debug, Clone, Copy, Default)]
pub struct TxnDurability;

impl Checker for TxnDurability {
    fn name(&self) -> &str {
        "durability"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let start = final_phase(history).unwrap_or(Position::NEVER);
        let (load, finals) = history
            .calls()
            .split_at(history.calls().partition_point(|call| call.invocation() < start));
        // `seen` holds each list element with its key, and each key that exists with `None`.
        let mut last_read = FxHashMap::default();
        let mut seen = FxHashSet::default();
        // The last read of each final value of a register, by key and value.
        let mut registers = FxHashMap::default();
        for call in finals {
            for (_, key, value) in
                committed_steps(history, call).into_iter().filter(|step| step.0 == "r")
            {
                last_read.insert(key, call.invocation());
                seen.extend((!value.is_nil()).then_some((key, None)));
                if !value.is_nil() && value.as_list().is_none() {
                    registers.insert((key, value), call.invocation());
                }
                seen.extend(value.items().map(|element| (key, Some(element))));
            }
        }
        // A row that may have been removed need not be there.
        for call in load.iter().filter(|call| call.outcome() != Outcome::Fail) {
            for (_, key, _) in
                steps_at(history, call.invocation()).filter(|step| step.0 == REMOVE_ROW)
            {
                last_read.remove(&key);
            }
        }
        let mut lost_appends = FxHashMap::default();
        let mut current: FxHashSet<_> = registers.keys().copied().collect();
        for call in load.iter().filter(|_| !registers.is_empty()) {
            if call.completion() < Some(start) {
                for [key, old, _] in overwrites(&committed_steps(history, call)) {
                    current.remove(&(key, old));
                }
            }
        }
        // If one replica has a value that may be the latest, the others merely lag or diverge.
        let has_current: FxHashSet<_> = current.into_iter().map(|(key, _)| key).collect();
        let mut figures = Figures::default();
        let mut anomalies = Vec::new();
        let mut has_registers = false;
        let mut has_writes = false;
        for call in load {
            let mut writes = committed_steps(history, call);
            has_writes |= writes.iter().any(|(f, ..)| matches!(*f, "w" | "append"));
            let reverted = overwrites(&writes).into_iter().find(|&[key, old, new]| {
                registers.contains_key(&(key, old))
                    && !registers.contains_key(&(key, new))
                    && !has_current.contains(&key)
                    && call.completion() < Some(start)
            });
            writes.retain(|(f, key, _)| {
                *f != "r" && last_read.contains_key(key) && call.completion() < Some(start)
            });
            figures.acknowledged_writes += u64::from(!writes.is_empty());
            has_registers |= writes.iter().any(|(f, ..)| *f == "w");
            let lost = writes
                .into_iter()
                .find(|&(f, key, value)| !seen.contains(&(key, (f == "append").then_some(value))));
            if let Some((f, key, value)) = lost {
                if f == "append" {
                    lost_appends.entry(key).or_insert((value, call));
                }
                figures.lost_writes.push(call.invocation());
                if anomalies.len() < LISTED_MAX {
                    let read = last_read[&key];
                    anomalies.push(explain(history, call.invocation(), read, key, value));
                }
            } else if let Some([key, old, new]) = reverted {
                figures.lost_writes.push(call.invocation());
                if anomalies.len() < LISTED_MAX {
                    let read = registers[&(key, old)];
                    let mut anomaly = explain(history, call.invocation(), read, key, new);
                    let why = format!("T2 found {old}, which T1 had overwritten.");
                    anomaly.sentences.insert(2, why);
                    anomalies.push(anomaly);
                }
            }
        }
        figures.loss_windows = loss_windows(history, &lost_appends);
        let checked = figures.acknowledged_writes;
        let lost = figures.lost_writes.len() as u64;
        figures.may_miss_losses = has_registers && lost > 0;
        // Registers can show a loss but cannot rule it out, so reports must not quote "0 lost".
        let has_lists = seen.iter().any(|(_, element)| element.is_some());
        let outcome = if has_lists || lost > 0 {
            format!("{lost} lost")
        } else {
            figures.acknowledged_writes = 0;
            "no key has vanished or reverted".into()
        };
        let missing = "no final read covers a committed write";
        let untested = (checked == 0).then(|| Undecided::unread(history, missing, has_writes));
        let summary =
            format!("{} read back, {outcome}", counted(checked as usize, "committed transaction"));
        let analysis = Analysis {
            anomaly_count: lost,
            figures,
            ..Analysis::from_findings(self.name(), summary, anomalies, Vec::from_iter(untested))
        };
        let analysis = analysis
            .verified(history, budget, |anomaly| verify::lost_transaction(history, anomaly));
        count_losses(analysis, lost)
    }
}

/// Returns the function, key and value of each step of a transaction, if it committed.
fn committed_steps<'h>(
    history: &'h History,
    call: &Call,
) -> Vec<(&'h str, ValueRef<'h>, ValueRef<'h>)> {
    call.acknowledgement().into_iter().flat_map(|at| steps_at(history, at)).collect()
}

fn steps_at(
    history: &History,
    event: Position,
) -> impl Iterator<Item = (&str, ValueRef<'_>, ValueRef<'_>)> {
    history.op(event).value().items().filter_map(|step| {
        let mut parts = step.as_list()?.iter();
        Some((parts.next()?.as_str()?, parts.next()?, parts.next()?))
    })
}

/// Dates one lost append of each key, by the [reads around it](Figures::loss_windows). A read may be stale, so it
/// shows the loss only if it has a later append, or is the last.
fn loss_windows<'h>(
    history: &'h History,
    lost: &FxHashMap<ValueRef<'h>, (ValueRef<'h>, &Call)>,
) -> BTreeSet<(u64, u64)> {
    let time = |event| history.op(event).time();
    let mut later_appends = FxHashSet::default();
    let mut windows = FxHashMap::default();
    for call in history.calls().iter().filter(|_| !lost.is_empty()) {
        for (f, key, value) in committed_steps(history, call) {
            let is_earlier =
                |(_, write): &&(_, &Call)| write.completion() < Some(call.invocation());
            let Some(&(element, write)) = lost.get(&key).filter(is_earlier) else { continue };
            let (from, to, is_shown) =
                windows.entry(key).or_insert((time(write.invocation()), 0, false));
            if f == "append" {
                later_appends.insert((key, value));
            } else if value.items().any(|found| found == element) {
                (*from, *is_shown) = (time(call.invocation()), false);
            } else if !*is_shown {
                *to = time(call.last_event());
                *is_shown = value.items().any(|found| later_appends.contains(&(key, found)));
            }
        }
    }
    windows.into_values().map(|(from, to, _)| (from, to)).collect()
}

/// Returns `(key, old, new)` for each register value that a transaction read or wrote before it wrote
/// its last value of that key.
fn overwrites<'h>(steps: &[(&str, ValueRef<'h>, ValueRef<'h>)]) -> Vec<[ValueRef<'h>; 3]> {
    let overwrite = |(at, &(_, key, old)): (usize, &(&str, ValueRef<'h>, ValueRef<'h>))| {
        let &(.., new) = steps[at + 1..].iter().rfind(|later| (later.0, later.1) == ("w", key))?;
        (!old.is_nil() && old != new).then_some([key, old, new])
    };
    steps.iter().enumerate().filter_map(overwrite).collect()
}

fn explain(
    history: &History,
    write: Position,
    read: Position,
    key: ValueRef<'_>,
    value: ValueRef<'_>,
) -> Anomaly {
    let summary =
        format!("the committed write of {value} to key {key} is missing from the final reads");
    let sentences = vec![
        introduction(history, 1, write, &format!("wrote {value} to key {key} and committed")),
        introduction(history, 2, read, &format!("read key {key} after recovery, without {value}")),
        "No other final read saw the write either: it was lost.".into(),
    ];
    Anomaly::new(AnomalyKind::LostElement, summary, sentences, vec![write, read])
}
