//! Counts of operations and faults.
//!
//! A run proves nothing about an operation that never succeeded or a fault that never took effect.
//! Its verdict is then `unknown`, with reasons that begin with `vacuous`.

use std::collections::{BTreeMap, BTreeSet};

use deposed_history::{History, Outcome, coverage};
use serde::Serialize;

use crate::{Analysis, Budget, Checker, Undecided};

#[cfg(test)]
mod tests;

/// Counts operations by function and outcome, and injections by fault and effect.
#[derive(Debug, Clone, Default)]
pub struct Stats {
    /// The faults that had a good reason never to take effect.
    pub excused: BTreeSet<String>,
    /// Whether a fault that was tried need not take effect.
    pub faults_are_optional: bool,
}

/// The outcomes of one function's operations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
struct Counts {
    invoked: u64,
    ok: u64,
    fail: u64,
    /// Indeterminate operations, including those that never completed.
    info: u64,
}

impl Checker for Stats {
    fn name(&self) -> &str {
        "stats"
    }

    fn check(&self, history: &History, _: &Budget) -> Analysis {
        let by_f = count(history);
        let faults = coverage(history);
        let vacuous = |missing: String| Undecided::vacuous(history, &missing);
        let mut undecided = Vec::new();
        if by_f.is_empty() {
            undecided.push(vacuous("no operation was invoked".into()));
        }
        for (f, counts) in &by_f {
            if counts.ok == 0 {
                let Counts { invoked, fail, info, .. } = counts;
                undecided.push(vacuous(format!(
                    "no {f} ever succeeded ({invoked} invoked, {fail} failed, {info} indeterminate)"
                )));
            }
        }
        let is_needed = |fault: &String| !self.faults_are_optional && !self.excused.contains(fault);
        for (fault, seen) in faults.iter().filter(|(f, seen)| seen.proven == 0 && is_needed(f)) {
            let applied = seen.injected - seen.skipped;
            let reason = match (applied, seen.skipped) {
                (0, 0) => format!("the fault {fault} was never injected"),
                (0, skipped) => format!("the fault {fault} was never injected ({skipped} skipped)"),
                (applied, _) => {
                    format!("the fault {fault} was never seen to take effect ({applied} injected)")
                }
            };
            undecided.push(vacuous(reason));
        }
        let sum = |field: fn(&Counts) -> u64| by_f.values().map(field).sum::<u64>();
        let invoked = sum(|c| c.invoked);
        let ok = sum(|c| c.ok);
        let fail = sum(|c| c.fail);
        let info = sum(|c| c.info);
        let summary = format!("{invoked} operations: {ok} ok, {fail} failed, {info} indeterminate");
        for open in &mut undecided {
            open.known = Some(format!("{ok} of {invoked} operations succeeded"));
        }
        let details = serde_json::json!({
            "all": Counts { invoked, ok, fail, info },
            "by_f": by_f,
            "faults": faults,
        });
        Analysis { details, ..Analysis::from_findings(self.name(), summary, Vec::new(), undecided) }
    }
}

/// Counts operations by function.
fn count(history: &History) -> BTreeMap<&str, Counts> {
    let mut by_f: BTreeMap<&str, Counts> = BTreeMap::new();
    for call in history.calls() {
        let counts = by_f.entry(history.op(call.invocation()).f()).or_default();
        counts.invoked += 1;
        match call.outcome() {
            Outcome::Ok => counts.ok += 1,
            Outcome::Fail => counts.fail += 1,
            Outcome::Info => counts.info += 1,
        }
    }
    by_f
}
