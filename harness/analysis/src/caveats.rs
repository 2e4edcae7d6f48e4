//! The limits of what a run shows that do not prevent `valid`, because healthy stores meet them too.

use std::collections::BTreeSet;

use deposed_checkers::Guarantee;
use deposed_core::Function;
use deposed_history::fencing::final_phase;
use deposed_history::{Call, History, Position};

use crate::service::serves_write;
use crate::{Assessment, GuaranteeStatus, Interval, Stall, split};

/// The number of failed writes at the end of the load that is worth a remark.
const FAILED_WRITES_MIN: usize = 5;

/// Something that a run did not show, although it is valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caveat {
    /// Writes were still failing when the load ended. The final phase wrote to fresh keys, so a store
    /// that was slow to recover looks like one whose existing keys can no longer be written.
    WritesResumedLate {
        /// The writes that failed with no fault active, after the last one that succeeded under load.
        failed: u64,
    },
    /// The data of some replica was not compared with another's, so it may differ unnoticed.
    UncomparedReplicas,
    /// The store made no progress for a while, but that has an excuse, such as being a single case.
    Stall(Stall),
}

impl Assessment<'_> {
    /// Returns the caveats of the run.
    pub fn caveats(&self) -> Vec<Caveat> {
        let history = self.run.history;
        let start = final_phase(history).unwrap_or(Position::FIRST);
        let load = history.calls().iter().rev().filter(|call| call.invocation() < start);
        let is_calm = |call: &Call| {
            let time = history.op(call.invocation()).time();
            self.faults.iter().all(|fault| Interval::of_fault(fault).distance(time) > 0)
        };
        let failed = load
            .filter_map(|call| Some((call, serves_write(history, call)?)))
            .take_while(|&(_, served)| !served)
            .filter(|&(call, _)| is_calm(call))
            .count();
        let is_uncompared = self.guarantees.iter().any(|row| {
            row.guarantee == Guarantee::Convergence
                && matches!(row.status, GuaranteeStatus::NotTested { required: false, .. })
        });
        let caveats = [
            (failed >= FAILED_WRITES_MIN && wrote_only_fresh_keys(history, start))
                .then_some(Caveat::WritesResumedLate { failed: failed as u64 }),
            is_uncompared.then_some(Caveat::UncomparedReplicas),
        ];
        let stalls = self.recovery.excused_stalls();
        caveats.into_iter().flatten().chain(stalls.cloned().map(Caveat::Stall)).collect()
    }
}

/// Returns whether the writes that succeeded after `start` all went to keys that the load did not use.
fn wrote_only_fresh_keys(history: &History, start: Position) -> bool {
    let key = |call: &Call| split(history, call.invocation()).0.map(|key| key.to_value());
    let calls = history.calls();
    let (load, finals) = calls.split_at(calls.partition_point(|call| call.invocation() < start));
    let used: BTreeSet<_> = load.iter().filter_map(key).collect();
    // A transaction names its keys in its steps, and those of the final phase are always fresh.
    // A stream has no fresh partitions, and its `send` or `begin` has no key.
    finals.iter().filter(|call| serves_write(history, call) == Some(true)).all(|call| {
        Function::of(history, call) == Some(Function::Txn)
            || key(call).is_some_and(|key| !used.contains(&key))
    })
}

#[cfg(test)]
mod tests {
    use deposed_history::{Header, Op, Value};

    use super::*;
    use crate::script::{NO_CRASHES, history, plan};
    use crate::{Run, RunRecord};

    #[test]
    fn writes_that_resume_only_in_the_final_phase_are_pointed_out() {
        let refusals = "refuse-write:n1 ".repeat(5);
        for (load, final_key, expected) in [
            (format!("heal:n1 {refusals}"), "new", vec![Caveat::WritesResumedLate { failed: 5 }]),
            (format!("heal:n1 {refusals}"), "old", vec![]),
            (format!("heal:n1 {refusals} ok-write:n1"), "new", vec![]),
            (format!("{refusals} heal:n1"), "new", vec![]),
        ] {
            let script = history(&format!("ok-write:n1 kill:n1 {load} final: ok-write:n1"));
            let mut ops: Vec<Op> = script.ops().map(|op| op.to_op()).collect();
            let last = ops.len() - 2;
            for (at, op) in ops.iter_mut().enumerate().filter(|(_, op)| &*op.f == "write") {
                op.value = Value::pair(if at < last { "old" } else { final_key }, Value::Nil);
            }
            let history = &History::from_ops(Header { keyed: true, ..Header::default() }, &ops);
            let plan = &plan();
            let record = &RunRecord::default();
            let run = Run { plan, record, history, crashes: &NO_CRASHES, checks: &[] };
            assert_eq!(Assessment::new(run).caveats(), expected, "{load}");
        }
    }
}
