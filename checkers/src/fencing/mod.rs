//! What a deposed leader or holder can still do: tokens, leases, locks and failover.
//!
//! A history tells who was granted which token, what writes a resource accepted under which, who
//! served what as a leader, and what survived ([`deposed_history::fencing`]). [`Fencing`] looks for
//! sixteen anomalies in it. A guarantee that is *claimed* and broken is a violation; what is legal
//! under the [`Guarantees`] and yet dangerous is an *exposure*, measured in the analysis's details; what
//! the history cannot tell is undecided.
//!
//! | anomaly | when |
//! |---|---|
//! | `token-regression` | a resource's log accepts a token right after a greater one |
//! | `stale-token-accepted` | a write is accepted after a greater token was, or is listed behind one that bears it |
//! | `stale-token-after-newer-grant` | ... after a greater one was granted, though not yet used |
//! | `duplicate-token` | two acquires return one token, and the lock was not merely reentered |
//! | `token-grant-order` | an acquire returns a smaller token than one that had returned before it began |
//! | `unissued-token` | a token is accepted that nobody can have been given by then |
//! | `mutual-exclusion` | a lock is granted while another holder certainly holds it |
//! | `lease-overlap` | the same, while another lease is certainly in force |
//! | `overclaimed-lease` | a client takes its lease for valid when it is certainly over |
//! | `use-after-release` | a write is accepted that began after its owner had released |
//! | `lost-acked-write` | an acknowledged write is in no observation with the last word |
//! | `duplicate-apply` | a write takes effect twice |
//! | `dual-leader` | two nodes lead in one epoch, or serve in two epochs at once |
//! | `dual-leader-effect` | a leader serves after one of a later epoch had |
//! | `stale-read-under-lease` | a read misses a write acknowledged before it began |
//! | `lost-notification` | a renewal succeeds that began after the service had ended the grant, or given another one |
//!
//! Each order involved (of calls in real time, of tokens, of a resource's log) is transitive, so
//! wherever a set of calls contradicts two of them, two calls do: sweeps that find those pairs find
//! all there is, in O(n log n). Each is told as the cycle it is.
//!
//! **Nobody is blamed for what may not have happened.** A hold begins when its acquire returned and
//! ends when its release was *invoked*, when its lease may have run out on the worst clocks
//! claimed or was revoked, when its holder asked for another one, and without a lease also when a renewal did not
//! succeed or its holder lost its connection. Who lost its connection may come back as another process. An acquire of unknown
//! outcome holds nothing, but may have got any token. A write of unknown outcome counts as what the resource says of
//! it, by its log or by what it holds, and is never lost. One that is tried again may have taken effect at first. A moment of another clock counts with its error bound. What a [`Fencing`]
//! reports is checked by a verifier of its own against the raw history.

mod best;
mod facts;
mod found;
mod grants;
mod holds;
mod leaders;
mod lost_notification;
mod overclaimed;
mod owners;
mod tell;
#[cfg(test)]
mod tests;
mod tokens;
mod verify;
mod writes;

pub use found::NAMES as FENCING_NAMES;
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
use found::{Found, NAMES};

/// Judges histories of locks, leases, fenced writes and failover against what is claimed.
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
            "break no claim",
            PrefixViolation::Provisional,
            budget,
            |history, budget| {
                let found = self.find(history, budget);
                let judged = found.and_then(|found| self.conclude(history, found, budget));
                judged.unwrap_or_else(|stop| Analysis::exhausted(self.name(), history, stop))
            },
        )
    }
}

/// Memory taken for each event: its facts, and the sweeps over them.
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

    fn find(&self, history: &History, budget: &Budget) -> Result<Found, Exhausted> {
        let _memory = budget.hold(history.len() as u64 * EVENT_BYTES)?;
        let facts = Facts::of(history, &self.guarantees, budget)?;
        type Sweep = fn(&Facts<'_>, &Guarantees, &mut Found) -> Result<(), Exhausted>;
        let sweeps: Vec<Sweep> = vec![
            tokens::judge,
            grants::judge,
            holds::judge,
            overclaimed::judge,
            lost_notification::judge,
            writes::judge,
            leaders::judge,
        ];
        let swept = in_parallel(budget.threads, sweeps, |sweep| {
            budget.check()?;
            let mut found = Found::default();
            sweep(&facts, &self.guarantees, &mut found)?;
            Ok(found)
        });
        let mut found = Found::default();
        for of_one in swept {
            found.add(of_one?);
        }
        if facts.is_empty() {
            let missing = "no lock was acquired and no write was acknowledged";
            found.undecided.push((0, Undecided::untested(history, missing).reason));
        }
        if let Some(&first) = found.unconfirmed_writes.iter().min()
            && self.guarantees.durability
            && !self.without_final_reads
        {
            let reason = format!(
                "{} may be lost (the first is op {}): no final read, snapshot or log confirms \
                 them; read every key after recovery, following a `final-phase` event",
                counted(found.unconfirmed_writes.len(), "acknowledged write"),
                history.op(first).index()
            );
            found.undecided.push((0, reason));
        }
        for &position in &facts.oddities {
            let op = history.op(position);
            let (index, process, f) = (op.index(), op.process(), op.f());
            let mut reason = format!("op {index} ({process}'s {f}) is in no known shape");
            if let Some(shape) = shape_of(f) {
                reason += &format!(", which is {shape}");
            }
            found.undecided.push((position, reason));
        }
        if let Some(&first) = facts.oddities.iter().min() {
            if facts.oddity_count > facts.oddities.len() as u64 {
                let reason = format!("{} such ops in all", facts.oddity_count);
                found.undecided.push((first, reason));
            }
            found.withhold(history, first);
        }
        Ok(found)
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
        mut found: Found,
        budget: &Budget,
    ) -> Result<Analysis, Exhausted> {
        let _memory = budget.hold(history.len() as u64 * EVENT_BYTES)?;
        let verifier = LazyCell::new(|| Verifier::new(history, &self.guarantees, budget));
        let verifier = || verifier.as_ref().map_err(|exhausted| *exhausted);
        let mut anomalies: Vec<Anomaly> = Vec::new();
        let (mut count, mut names) = (0, Vec::new());
        let mut figures = Figures::default();
        for name in NAMES {
            let Some(kind) = found.violations.remove(name) else { continue };
            let (proven, refused) = prove(verifier()?, kind.told, budget);
            found.undecided.extend(refused);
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
                found.measure(name, size);
            }
        }
        for (name, kind) in std::mem::take(&mut found.exposures) {
            let (examples, refused) = prove(verifier()?, kind.told, budget);
            found.undecided.extend(refused);
            let sizes = Distribution::of(&kind.sizes);
            let exposures =
                Occurrences { count: kind.count, examples, sizes, waived: self.waiver(name) };
            figures.permitted.insert(name.into(), exposures);
        }
        let measures = found.measures.iter();
        figures.measures =
            measures.map(|(name, values)| ((*name).into(), Distribution::of(values))).collect();
        figures.counts = found.counts.iter().map(|(name, n)| ((*name).into(), *n)).collect();
        let get = |name| found.counts.get(name).copied().unwrap_or(0);
        figures.acknowledged_writes = get("acknowledged_writes");
        let reported = [&figures.violations, &figures.permitted];
        if reported.iter().any(|by_name| by_name.contains_key("lost-acked-write")) {
            figures.lost_writes = found.lost_writes;
            figures.lost_writes.sort_unstable();
        }
        figures.dual_leader_windows = found.windows;
        figures.dual_leader_windows.sort_unstable();
        let mut summary = format!(
            "{} holds, {} accepted and {} acknowledged writes, {} reads",
            get("holds"),
            get("accepted_with_token") + get("accepted_without_token"),
            get("acknowledged_writes"),
            get("reads")
        );
        let exposed = figures.permitted.iter().map(|(name, all)| format!("{} {name}", all.count));
        let exposed: Vec<String> = exposed.collect();
        for (what, names) in [("", names), ("exposed: ", exposed)] {
            if !names.is_empty() {
                summary = format!("{summary}; {what}{}", names.join(", "));
            }
        }

        if get("resources_without_lock") > 0 {
            summary += "; token checks against grants could not be made: no guarding lock is known";
        }
        let undecided = found.undecided.into_iter();
        let undecided = undecided.map(|(from, why)| Undecided::since(history, from, why)).collect();
        let analysis = Analysis::from_findings(self.name(), summary, anomalies, undecided);
        Ok(Analysis { anomaly_count: count, figures, ..analysis })
    }
}

/// Keeps what the verifier confirms, for as long as there is time; the second says what it does not.
fn prove(
    verifier: &Verifier<'_>,
    told: Vec<Anomaly>,
    budget: &Budget,
) -> (Vec<Anomaly>, Vec<(u32, String)>) {
    let (mut proven, mut refused) = (Vec::new(), Vec::new());
    for anomaly in told {
        if let Err(exhausted) = budget.check() {
            let name = &anomaly.name;
            refused
                .push((0, format!("{exhausted} before each {name} that was found was verified")));
            break;
        }
        match verifier.verify(&anomaly) {
            Ok(()) => proven.push(anomaly),
            Err(why) => {
                let reason = format!(
                    "a {} that was found did not stand up to its verification ({why}): {CHECKER_BUG}",
                    anomaly.name
                );
                refused.push((0, reason));
            }
        }
    }
    (proven, refused)
}
