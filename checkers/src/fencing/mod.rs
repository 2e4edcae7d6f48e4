//! The checker for locks, leases, fencing tokens and failover.
//!
//! A history records grants, writes, reads and, optionally, logs collected from the system (see
//! [`deposed_history::fencing`]). [`Fencing`] searches it for the anomalies in [`FENCING_NAMES`],
//! which `harness/docs/anomalies.md` defines. An anomaly that breaks one of the [`Guarantees`] is a
//! violation; any other is counted in [`Figures::permitted`].
//!
//! Real time, token order and log order are each transitive, so a cycle through two of them implies
//! a cycle of two operations. Sweeps find those pairs in O(n log n); see `PROOFS.md`.
//!
//! Uncertainty never counts against the system. An indeterminate acquire holds nothing but may have
//! obtained any token, an indeterminate write is never lost, a retried write may have taken effect
//! on any attempt, and timestamps from other clocks count with their error bounds. An independent
//! verifier confirms every reported witness against the raw history.

mod explain;
mod facts;
mod findings;
mod grants;
mod holds;
mod leaders;
mod lost_notification;
mod overclaimed;
mod owners;
#[cfg(test)]
mod tests;
mod tokens;
mod top_two;
mod verify;
mod writes;

pub use findings::NAMES as FENCING_NAMES;
use verify::Verifier;

use std::cell::LazyCell;

use deposed_history::History;
use deposed_history::fencing::shape_of;

use crate::analysis::{CHECKER_BUG, counted};
use crate::budget::Exhausted;
use crate::parallel::in_parallel;
use crate::prefix::{PrefixViolation, with_prefix};
use crate::{
    Analysis, Anomaly, Budget, Checker, Distribution, Figures, Guarantees, Occurrences, Undecided,
};
use facts::Facts;
use findings::{Findings, NAMES};

/// Checks histories of locks, leases, fenced writes and failover against [`Guarantees`].
#[derive(Debug, Clone, Default)]
pub struct Fencing {
    guarantees: Guarantees,
    without_final_reads: bool,
}

impl Checker for Fencing {
    fn name(&self) -> &str {
        "fencing"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        with_prefix(
            history,
            "break no guarantee",
            PrefixViolation::Provisional,
            budget,
            |history, budget| {
                let findings = self.find(history, budget);
                let analysis =
                    findings.and_then(|findings| self.conclude(history, findings, budget));
                analysis.unwrap_or_else(|stop| Analysis::exhausted(self.name(), history, stop))
            },
        )
    }
}

/// The estimated memory per event, for the sweeps and again for the verifier.
const EVENT_BYTES: u64 = 200;

impl Fencing {
    /// Creates a checker for these guarantees.
    pub fn new(guarantees: &Guarantees) -> Self {
        Self { guarantees: guarantees.clone(), without_final_reads: false }
    }

    /// Declares that the workload never reads its writes back, so that a write whose survival is
    /// unknown does not make the verdict `unknown`. Writes shown to be lost are still reported.
    #[must_use]
    pub fn without_final_reads(self) -> Self {
        Self { without_final_reads: true, ..self }
    }

    fn find(&self, history: &History, budget: &Budget) -> Result<Findings, Exhausted> {
        let _memory = budget.hold(history.len() as u64 * EVENT_BYTES)?;
        let facts = Facts::new(history, &self.guarantees, budget)?;
        type Sweep = fn(&Facts<'_>, &Guarantees, &mut Findings) -> Result<(), Exhausted>;
        let sweeps: Vec<Sweep> = vec![
            tokens::check,
            grants::check,
            holds::check,
            overclaimed::check,
            lost_notification::check,
            writes::check,
            leaders::check,
        ];
        let swept = in_parallel(budget.threads, sweeps, |sweep| {
            budget.check()?;
            let mut findings = Findings::default();
            sweep(&facts, &self.guarantees, &mut findings)?;
            Ok(findings)
        });
        let mut findings = Findings::default();
        for group in swept {
            findings.add(group?);
        }
        if facts.is_empty() {
            let missing = "no lock was acquired and no write was acknowledged";
            findings.undecided.push((0, Undecided::untested(history, missing).reason));
        }
        if let Some(&first) = findings.unconfirmed_writes.iter().min()
            && self.guarantees.durability
            && !self.without_final_reads
        {
            let reason = format!(
                "{} may be lost (the first is op {}): no final read, snapshot or log confirms \
                 them; read every key after recovery, following a `final-phase` event",
                counted(findings.unconfirmed_writes.len(), "acknowledged write"),
                history.op(first).index()
            );
            findings.undecided.push((0, reason));
        }
        for &position in &facts.malformed {
            let op = history.op(position);
            let (index, process, f) = (op.index(), op.process(), op.f());
            let mut reason = format!("op {index} ({process}'s {f}) has an unexpected shape");
            if let Some(shape) = shape_of(f) {
                reason += &format!("; expected {shape}");
            }
            findings.undecided.push((position, reason));
        }
        if let Some(&first) = facts.malformed.iter().min() {
            if facts.malformed_count > facts.malformed.len() as u64 {
                let reason = format!("{} such ops in all", facts.malformed_count);
                findings.undecided.push((first, reason));
            }
            findings.withhold(history, first);
        }
        Ok(findings)
    }

    /// Returns the waived guarantee that permits an anomaly; `None` if it is permitted by default.
    fn waiver(&self, anomaly: &str) -> Option<String> {
        let guarantee = match anomaly {
            "use-after-release" | "stale-token-after-newer-grant" => return None,
            "lost-acked-write" => "durability",
            "dual-leader-effect" if !self.guarantees.durability => "durability",
            "dual-leader-effect" | "stale-read" | "stale-read-under-lease" => "linearizable_reads",
            "duplicate-apply" => "writes_once",
            "mutual-exclusion" => "mutex",
            "dual-leader" | "lease-overlap" | "overclaimed-lease" | "lost-notification" => "lease",
            _ => "fencing",
        };
        Some(guarantee.into())
    }

    fn conclude(
        &self,
        history: &History,
        mut findings: Findings,
        budget: &Budget,
    ) -> Result<Analysis, Exhausted> {
        let _memory = budget.hold(history.len() as u64 * EVENT_BYTES)?;
        let verifier = LazyCell::new(|| Verifier::new(history, &self.guarantees, budget));
        let verifier = || verifier.as_ref().map_err(|exhausted| *exhausted);
        let mut anomalies: Vec<Anomaly> = Vec::new();
        let (mut count, mut names) = (0, Vec::new());
        let mut figures = Figures::default();
        for name in NAMES {
            let Some(kind) = findings.violations.remove(name) else { continue };
            let (proven, refused) = prove(verifier()?, kind.examples, budget);
            findings.undecided.extend(refused);
            if proven.is_empty() {
                continue;
            }
            count += kind.count;
            let sizes = Distribution::of(&kind.sizes);
            let violations =
                Occurrences { count: kind.count, examples: Vec::new(), sizes, waived: None };
            figures.violations.insert(name.into(), violations);
            names.push(format!("{} {name}", kind.count));
            anomalies.extend(proven);
            for size in kind.sizes {
                findings.measure(name, size);
            }
        }
        for (name, kind) in std::mem::take(&mut findings.permitted) {
            let (examples, refused) = prove(verifier()?, kind.examples, budget);
            findings.undecided.extend(refused);
            let sizes = Distribution::of(&kind.sizes);
            let permitted =
                Occurrences { count: kind.count, examples, sizes, waived: self.waiver(name) };
            figures.permitted.insert(name.into(), permitted);
        }
        let measures = findings.measures.iter();
        figures.measures =
            measures.map(|(name, values)| ((*name).into(), Distribution::of(values))).collect();
        figures.counts = findings.counts.iter().map(|(name, n)| ((*name).into(), *n)).collect();
        let get = |name| findings.counts.get(name).copied().unwrap_or(0);
        figures.acknowledged_writes = get("acknowledged_writes");
        let reported = [&figures.violations, &figures.permitted];
        if reported.iter().any(|by_name| by_name.contains_key("lost-acked-write")) {
            figures.lost_writes = findings.lost_writes;
            figures.lost_writes.sort_unstable();
        }
        figures.dual_leader_windows = findings.windows;
        figures.dual_leader_windows.sort_unstable();
        let counts = [
            (get("holds"), "lock grant"),
            (get("accepted_with_token") + get("accepted_without_token"), "accepted write"),
            (get("acknowledged_writes"), "acknowledged write"),
            (get("reads"), "read"),
        ];
        let present = counts.into_iter().filter(|(count, _)| *count > 0);
        let present = present.map(|(count, noun)| crate::analysis::counted(count as usize, noun));
        let mut summary =
            present.reduce(|all, next| format!("{all}, {next}")).unwrap_or("no operations".into());
        let permitted = figures.permitted.iter().map(|(name, all)| format!("{} {name}", all.count));
        let permitted: Vec<String> = permitted.collect();
        for (what, names) in [("", names), ("permitted: ", permitted)] {
            if !names.is_empty() {
                summary = format!("{summary}; {what}{}", names.join(", "));
            }
        }

        if get("resources_without_lock") > 0 {
            summary += "; token checks against grants could not be made: no guarding lock is known";
        }
        let undecided = findings.undecided.into_iter();
        let undecided = undecided.map(|(from, why)| Undecided::since(history, from, why)).collect();
        let analysis = Analysis::from_findings(self.name(), summary, anomalies, undecided);
        Ok(Analysis { anomaly_count: count, figures, ..analysis })
    }
}

/// Returns the anomalies that the verifier confirms within the budget, and reasons for the others.
fn prove(
    verifier: &Verifier<'_>,
    examples: Vec<Anomaly>,
    budget: &Budget,
) -> (Vec<Anomaly>, Vec<(u32, String)>) {
    let (mut proven, mut refused) = (Vec::new(), Vec::new());
    for anomaly in examples {
        if let Err(exhausted) = budget.check() {
            let name = &anomaly.kind;
            refused
                .push((0, format!("{exhausted} before each {name} that was found was verified")));
            break;
        }
        match verifier.verify(&anomaly) {
            Ok(()) => proven.push(anomaly),
            Err(why) => {
                let reason = format!(
                    "a {} that was found failed verification ({why}): {CHECKER_BUG}",
                    anomaly.kind
                );
                refused.push((0, reason));
            }
        }
    }
    (proven, refused)
}
