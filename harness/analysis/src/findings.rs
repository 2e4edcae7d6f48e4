//! Groups anomalies by kind, and relates them to the faults around them.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use deposed_checkers::{Analysis, Anomaly, AnomalyKind, Guarantee};
use deposed_core::scenario::Repair;
use deposed_core::{FaultFamily, Waivers};
use deposed_history::{History, Injection, Position};

use crate::excuses::{Excuses, Symptom, attempts, last_attempt_ns};
use crate::faults::acts_as;
use crate::interval::{Interval, SECOND};
use crate::run::Run;

/// The longest distance between a fault and an anomaly that are reported together.
pub const NEARBY: u64 = 10 * SECOND;

/// All occurrences of one kind of anomaly that one checker found.
#[derive(Debug)]
pub struct Finding<'a> {
    /// The kind of anomaly.
    pub kind: &'a AnomalyKind,
    /// The guarantees of the run that it breaks or would break, the most specific first. Never empty.
    pub guarantees: Vec<Guarantee>,
    /// The workload that shows it, if the run has several and one does.
    pub workload: Option<&'a str>,
    /// The id of the injection from whose damage to the store's files it can follow.
    pub damage: Option<u64>,
    /// The result of the checker that found it.
    pub analysis: &'a Analysis,
    /// The effect on the verdict.
    pub status: Status<'a>,
    /// The number of occurrences.
    pub count: u64,
    /// Whether there may be more: the checker cannot see all, or did not name the kind of each.
    pub is_lower_bound: bool,
    /// The occurrences that have a witness, clearest first.
    pub examples: Vec<&'a Anomaly>,
    /// The times of the examples or, for lost writes, of all occurrences, ascending.
    pub times: Vec<u64>,
    /// The time that each example covers, from its first request to its last reply.
    pub spans: Vec<Interval>,
    /// For a difference between replicas, the last time before it at which all their data is known to have agreed.
    last_agreement: Option<u64>,
    /// For a loss, the times at which the run's attempts at a checkpoint ended.
    checkpoint_ends: Vec<u64>,
}

/// The effect of a finding on the verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status<'a> {
    /// The anomaly breaks a guarantee.
    Violation,
    /// The anomaly would be a violation but for this setting of the system's guarantees.
    Waived(&'a str),
    /// No guarantee rules the anomaly out.
    Permitted,
}

impl Status<'_> {
    /// Returns the reason why the anomaly is waived, as a clause: `durability is waived`.
    pub fn waiver(self) -> Option<String> {
        match self {
            Self::Waived("clock_error") => Some("a clock had been beyond its bounds".into()),
            Self::Waived(setting @ ("tolerates_crashes" | "tolerates_lost_disks")) => {
                Some(format!("the faults went beyond {setting}"))
            }
            Self::Waived("survives_amnesia") => Self::Waived("tolerates_lost_disks").waiver(),
            Self::Waived(setting) => Some(format!("{setting} is waived")),
            Self::Violation | Self::Permitted => None,
        }
    }
}

impl<'a> Finding<'a> {
    /// Returns whether acknowledged writes were lost.
    pub fn is_loss(&self) -> bool {
        self.kind.is_loss()
    }

    /// Returns whether the checker stops at the first violation on each key.
    pub fn counts_keys(&self) -> bool {
        self.analysis.figures.one_per_key
    }

    /// Returns whether the anomaly occurred before any fault. A write can be lost to a later one.
    pub fn precedes(&self, faults: &[Injection]) -> bool {
        faults.iter().find(|fault| self.may_follow_from(fault)).is_none_or(|first| {
            !self.is_loss() && self.times.first().is_some_and(|&time| time < first.begin.time)
        })
    }

    /// An outage by the orchestrator is no cause of a crash or a kill, but its result.
    fn may_follow_from(&self, fault: &Injection) -> bool {
        !fault.is_by_orchestrator() || self.kind.main_guarantee() != Guarantee::NoCrash
    }

    /// Returns the time by which it had been observed, in nanoseconds. No later fault caused it.
    pub fn observed(&self) -> Option<u64> {
        // A write is dated by its acknowledgement, and is lost to a later fault.
        if self.is_loss() {
            self.spans.iter().map(|span| span.to).min()
        } else {
            self.times.first().copied()
        }
    }

    /// Returns the faults that may have caused a difference between replicas, which shows only when deposed compares
    /// them. Empty for any other finding.
    pub fn faults_before_comparison<'e>(&self, faults: &'e [Injection]) -> Vec<&'e Injection> {
        let Some((from, to)) = self.last_agreement.zip(self.observed()) else { return Vec::new() };
        faults
            .iter()
            .filter(|fault| Interval::of_fault(fault).overlaps(Interval { from, to }))
            .collect()
    }

    /// Returns the faults that were active during each witness, or else nearest to the occurrences.
    /// For a loss, those are the faults between the last read that had the data and the first that lacked it. Where
    /// the checker does not know these reads, its witness lasts until the final ones, so only the nearest faults,
    /// power losses and repairs count. That of a register ends at the first read that shows the loss, which any
    /// fault before it may have caused. So it is with [replicas that differ](Self::faults_before_comparison).
    pub fn nearby_faults<'e>(&self, faults: &'e [Injection]) -> Vec<&'e Injection> {
        let suspects = self.faults_before_comparison(faults);
        if !suspects.is_empty() {
            return suspects;
        }
        let at_loss = self.faults_at_loss(faults);
        if !at_loss.is_empty() {
            return at_loss;
        }
        let nearest = self.nearest_faults(faults);
        let is_nearest = |fault: &Injection| nearest.iter().any(|near| near.id == fault.id);
        if self.is_loss() && !self.counts_keys() && !nearest.is_empty() {
            // A power loss discards a write that was never synced, however old that is. A repair may do
            // anything that the store's manual says.
            let may_discard = |fault: &Injection| {
                (acts_as(fault, FaultFamily::PowerLoss) || Repair::is_repair(fault))
                    && self.overlaps(fault)
            };
            return faults.iter().filter(|fault| is_nearest(fault) || may_discard(fault)).collect();
        }
        let during = faults.iter().any(|fault| self.overlaps(fault));
        faults
            .iter()
            .filter(|fault| if during { self.overlaps(fault) } else { is_nearest(fault) })
            .collect()
    }

    /// Returns whether a fault was active during some part of a witness.
    pub fn overlaps(&self, fault: &Injection) -> bool {
        let active = Interval::of_fault(fault);
        self.may_follow_from(fault)
            && self.spans.iter().any(|span| span.from <= active.to && active.from <= span.to)
    }

    pub(crate) fn loss_windows(&self) -> impl Iterator<Item = Interval> {
        let windows = self.analysis.figures.loss_windows.iter().filter(|_| self.is_loss());
        windows.map(|&(from, to)| Interval { from, to })
    }

    /// Returns the faults in the windows of a loss. A key that is rarely read has a wide window, which says nothing
    /// more if it contains all faults of a narrow one.
    pub fn faults_at_loss<'e>(&self, faults: &'e [Injection]) -> Vec<&'e Injection> {
        let effects =
            Vec::from_iter(faults.iter().map(|fault| self.until_checkpoint(fault, faults)));
        let during = |window: Interval| {
            BTreeSet::from_iter((0..faults.len()).filter(|&i| window.overlaps(effects[i])))
        };
        let all =
            BTreeSet::from_iter(self.loss_windows().map(during).filter(|own| !own.is_empty()));
        let narrowest =
            all.iter().filter(|&own| all.iter().all(|other| other == own || !other.is_subset(own)));
        BTreeSet::from_iter(narrowest.flatten()).into_iter().map(|&i| &faults[i]).collect()
    }

    /// Returns the time of a fault, and of the checkpoint after it unless another fault comes first.
    ///
    /// A store may discard writes while it gets over a fault. Say that an old leader wakes at 10 s, takes over again,
    /// and rewinds its peers before the checkpoint passes at 100 s. A node is killed at 101 s. If the writes were last
    /// read at 15 s and are missed at 105 s, the kill is not the only suspect.
    fn until_checkpoint(&self, fault: &Injection, faults: &[Injection]) -> Interval {
        let active = Interval::of_fault(fault);
        let begins = faults.iter().map(|other| other.begin.time);
        let next = begins.filter(|&begin| begin > active.to).min().unwrap_or(u64::MAX);
        let ends = self.checkpoint_ends.iter().filter(|end| (active.to..=next).contains(end));
        Interval { to: ends.min().copied().unwrap_or(active.to), ..active }
    }

    fn nearest_faults<'e>(&self, faults: &'e [Injection]) -> Vec<&'e Injection> {
        let last_signs = Vec::from_iter(self.loss_windows().map(|window| window.from));
        let times = if last_signs.is_empty() { &self.times } else { &last_signs };
        let mut nearby = BTreeSet::new();
        for &time in times {
            let distances = (faults.iter().map(Interval::of_fault).enumerate())
                .filter(|&(i, _)| self.may_follow_from(&faults[i]))
                .filter(|(_, fault)| self.is_loss() || fault.from <= time)
                .map(|(i, fault)| (i, fault.distance(time)));
            let least = distances.clone().map(|(_, distance)| distance).fold(NEARBY, u64::min);
            nearby.extend(distances.filter(|(_, distance)| *distance == least).map(|(i, _)| i));
        }
        nearby.into_iter().map(|i| &faults[i]).collect()
    }

    /// Keeps the guarantees that the run tests. A violation does not break those that were waived by then.
    fn narrow(&mut self, &Run { plan, history, crashes, .. }: &Run<'_>, waivers: &Waivers) {
        let witness = self.examples.first().into_iter().flat_map(|first| &first.witness);
        let starts = witness.filter_map(|&position| Interval::of_event(history, position));
        let last_start = starts.map(|event| event.from).max();
        // A crash has no witness among the operations.
        let own_crashes = crashes.found.iter().filter(|crash| crash.kind == *self.kind);
        let first_crash = own_crashes.map(|crash| crash.time_ns.unwrap_or(0).max(0) as u64).min();
        let waived = waivers.at(last_start.or(first_crash).unwrap_or(u64::MAX));
        let is_violation = self.status == Status::Violation;
        let is_broken = |guarantee: &Guarantee| !is_violation || !waived.contains(*guarantee);
        let tested = plan.workload.guarantees_of(self.workload);
        let is_tested =
            |one: &Guarantee| tested.contains(one) || Guarantee::OF_EVERY_RUN.contains(one);
        self.guarantees.retain(|guarantee| is_tested(guarantee) && is_broken(guarantee));
        if let Some(broken) = self.analysis.broken_by(self.kind).filter(|_| is_violation) {
            self.guarantees = broken;
        }
        if self.guarantees.is_empty() {
            let all = self.kind.guarantees();
            // A register shares some kinds of anomaly with transactions, but has no isolation to break.
            let applies = |one: &Guarantee| *one != Guarantee::Isolation || *one == all[0];
            self.guarantees
                .push(all.iter().copied().filter(applies).find(is_broken).unwrap_or(all[0]));
        }
        // A workload that does not name its guarantees may be testing anything that its checkers find.
        if plan.workload.guarantees.contains(&Guarantee::Other)
            && self.analysis.guarantee.is_none()
            && !self.guarantees.contains(&Guarantee::Other)
        {
            self.guarantees.push(Guarantee::Other);
        }
    }

    /// Relates a violation to the damage that can have caused its first example. One run cannot prove that this
    /// is the cause; a validation's reduction trials show whether it is needed.
    fn attribute(&mut self, history: &History, excuses: &Excuses) {
        let first = self.examples.first().and_then(|first| span_of(history, first));
        let Some(during) = first.filter(|_| self.status == Status::Violation) else { return };
        let breaks = |guarantee| self.kind.guarantees().contains(&guarantee);
        let is_about_contents = breaks(Guarantee::Integrity) || breaks(Guarantee::Convergence);
        let symptom = if is_about_contents { Symptom::WrongContents } else { Symptom::Damage };
        self.damage = excuses.cause(symptom, None, during).map(|fault| fault.id);
        if self.damage.is_some() && !self.guarantees.contains(&Guarantee::Damage) {
            self.guarantees.push(Guarantee::Damage);
        }
    }

    fn locate(&mut self, &Run { history, crashes, .. }: &Run<'a>) {
        self.examples.sort_by_cached_key(|anomaly| Reverse(lateness(history, anomaly)));
        let time = |&at: &Position| Interval::of_event(history, at);
        let lost = self.analysis.figures.lost_writes.iter().filter(|_| self.is_loss());
        self.times = lost.filter_map(time).map(|write| write.to).collect();
        let of_examples = self.examples.iter().filter_map(|anomaly| {
            let times = anomaly.witness.iter().map(time);
            match self.kind {
                // The loss is that of the first operation, the write.
                _ if self.is_loss() => Some(times.flatten().next()?.to),
                // Two leaders overlap from the later start.
                AnomalyKind::DualLeader => times.flatten().map(|time| time.from).max(),
                // An entry of a collected log may lack a time, and then the witness has none either.
                _ => {
                    times.map(|time| Some(time?.to)).collect::<Option<Vec<_>>>()?.into_iter().max()
                }
            }
        });
        if self.times.is_empty() {
            self.times = of_examples.collect();
        }
        self.spans = self.examples.iter().filter_map(|anomaly| span_of(history, anomaly)).collect();
        for crash in crashes.found.iter().filter(|crash| crash.kind == *self.kind) {
            let time = crash.time_ns.map(|time| time.max(0) as u64);
            self.times.extend(time);
            self.spans.extend(time.map(|time| Interval { from: time, to: time }));
        }
        self.times.sort_unstable();
        if self.is_loss() {
            self.checkpoint_ends = attempts(history).map(|attempt| attempt.ended_ns).collect();
        }
        self.last_agreement = match self.kind {
            // The reads of a checkpoint compare only a few keys.
            AnomalyKind::ReplicaDivergence => Some(0),
            AnomalyKind::DigestMismatch | AnomalyKind::StuckReplica => {
                self.observed().map(|time| last_attempt_ns(history, time, |own| own.has_converged))
            }
            _ => None,
        };
    }
}

/// Returns the time that the witness of an anomaly covers.
fn span_of(history: &History, anomaly: &Anomaly) -> Option<Interval> {
    let times =
        anomaly.witness.iter().filter_map(|&position| Interval::of_event(history, position));
    let starts = times.clone().map(|time| time.from);
    let ends = times.map(|time| time.to);
    // Of two terms, only the time between the later start and the earlier end matters.
    let (a, b) = match anomaly.kind {
        AnomalyKind::DualLeader => (starts.max()?, ends.min()?),
        _ => (starts.min()?, ends.max()?),
    };
    Some(Interval { from: a.min(b), to: a.max(b) })
}

/// Returns the nanoseconds by which an operation that must come first began after the other had
/// completed. The later it began, the more obvious the anomaly.
fn lateness(history: &History, anomaly: &Anomaly) -> Option<u64> {
    let edge = anomaly.edges.iter().find(|edge| edge.contradicts_real_time(history))?;
    let completion = history.call_at(edge.to).and_then(|call| call.completion()).unwrap_or(edge.to);
    Some(history.op(edge.from).time().saturating_sub(history.op(completion).time()))
}

/// Groups the anomalies of all checkers: violations first, and data loss before other kinds.
pub(crate) fn group<'a>(run: &Run<'a>, waivers: &Waivers, excuses: &Excuses) -> Vec<Finding<'a>> {
    let mut findings: Vec<_> =
        run.checks.iter().flat_map(|check| by_kind(&check.analysis)).collect();
    for finding in &mut findings {
        let mut witnesses = finding.examples.iter().flat_map(|anomaly| &anomaly.witness);
        finding.workload = witnesses.find_map(|&position| run.history.get(position)?.workload());
        // These two read the checker's first example, which no limit on examples changes.
        finding.narrow(run, waivers);
        finding.attribute(run.history, excuses);
        finding.locate(run);
    }
    findings.sort_by_key(|f| {
        let no_witness = f.examples.first().is_none_or(|example| example.witness.is_empty());
        (f.status != Status::Violation, f.status == Status::Permitted, !f.is_loss(), no_witness)
    });
    findings
}

fn by_kind<'a>(analysis: &'a Analysis) -> Vec<Finding<'a>> {
    let finding = |kind: &'a AnomalyKind, status, count, examples| Finding {
        kind,
        guarantees: kind.guarantees().into(),
        workload: None,
        damage: None,
        analysis,
        status,
        count,
        is_lower_bound: false,
        examples,
        times: Vec::new(),
        spans: Vec::new(),
        last_agreement: None,
        checkpoint_ends: Vec::new(),
    };
    let total = |kind: &AnomalyKind| analysis.figures.violations.get(kind).map(|all| all.count);
    let mut findings = Vec::new();
    let mut seen = BTreeSet::new();
    for name in analysis.anomalies.iter().map(|a| &a.kind).filter(|name| seen.insert(*name)) {
        let examples: Vec<_> = analysis.anomalies.iter().filter(|a| a.kind == *name).collect();
        let count = total(name).unwrap_or(examples.len() as u64);
        findings.push(finding(name, Status::Violation, count, examples));
    }
    // Some checkers report only a total beyond the anomalies that they list.
    let unlisted = analysis.anomaly_count.saturating_sub(findings.iter().map(|f| f.count).sum());
    match &mut Vec::from_iter(findings.iter_mut().filter(|f| total(f.kind).is_none()))[..] {
        [only] => only.count += unlisted,
        several => several.iter_mut().for_each(|finding| finding.is_lower_bound = unlisted > 0),
    }
    findings.extend(analysis.figures.permitted.iter().map(|(name, found)| {
        let status = found.waived.as_deref().map_or(Status::Permitted, Status::Waived);
        finding(name, status, found.count, found.examples.iter().collect())
    }));
    for loss in findings.iter_mut().filter(|finding| finding.is_loss()) {
        loss.is_lower_bound |= analysis.figures.may_miss_losses;
    }
    findings
}

/// Says why a violation of one guarantee may be a violation of another that no checker has seen, if it may.
///
/// A violation of convergence may be one of durability: a diverged replica may lack an acknowledged write. Clients
/// notice the loss only if they read that key from that replica, for example once it is the leader.
///
/// A divergence that is waived implies nothing. In such a store a replica may lack a write by design, like a former
/// primary that never rejoins, and durability is about what the clients can read.
///
/// A counter's value does not show what became of a single increment. One that reads 0 after 13 may have been erased,
/// although the other workloads of the run have lost nothing.
pub(crate) const fn may_also_break(broken: Guarantee, other: Guarantee) -> Option<&'static str> {
    use Guarantee::{Convergence, CounterBounds, Durability, LinearizableReads, WritesOnce};
    match (broken, other) {
        (Convergence, Durability) => {
            Some("the replicas disagree, so one may lack an acknowledged write")
        }
        (CounterBounds, Durability | LinearizableReads | WritesOnce) => {
            Some("a counter is wrong, so increments were lost, applied twice, or missed by a read")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use deposed_history::injections;

    use super::*;
    use crate::script::history;

    /// Returns the loss of a write that ended at 3 s, and that a read missed at 15 s.
    fn loss(analysis: &Analysis) -> Finding<'_> {
        Finding {
            kind: &AnomalyKind::LostElement,
            guarantees: vec![Guarantee::Durability],
            workload: None,
            damage: None,
            analysis,
            status: Status::Violation,
            count: 1,
            is_lower_bound: false,
            examples: Vec::new(),
            times: vec![3 * SECOND],
            spans: vec![Interval { from: 2 * SECOND, to: 15 * SECOND }],
            last_agreement: None,
            checkpoint_ends: Vec::new(),
        }
    }

    #[test]
    fn a_loss_is_related_to_a_power_loss_however_long_after_the_write_unless_reads_date_it() {
        // Each word takes two seconds, so the write ends at 3 s and the read at 15 s.
        let script = "partition:n2 ok-write:n1 heal:n2 kill:n2 heal:n2 power-off:n1 heal:n1 ok:n1 \
                      power-off:n2";
        let faults = injections(&history(script));
        let analysis = Analysis::valid("set", "");
        let nearby = loss(&analysis).nearby_faults(&faults).into_iter().map(|fault| &fault.fault);
        assert_eq!(Vec::from_iter(nearby), ["partition", "power-off"]);

        let mut dated = analysis.clone();
        dated.figures.loss_windows = [(6 * SECOND, 9 * SECOND), (0, 99 * SECOND)].into();
        assert_eq!(loss(&dated).nearby_faults(&faults), [&faults[1]]);
    }

    #[test]
    fn a_loss_is_related_to_a_healed_fault_until_the_checkpoint_after_it() {
        // The partition is healed at 5 s, and the kill begins at 10 s.
        let faults =
            injections(&history("partition:n2 ok-write:n1 heal:n2 ok:n1 ok:n1 kill:n1 heal:n1"));
        let mut analysis = Analysis::valid("set", "");
        analysis.figures.loss_windows = [(8 * SECOND, 11 * SECOND)].into();
        for (checkpoint, expected) in [(7, &faults[1..]), (9, &faults[..]), (20, &faults[1..])] {
            let loss = Finding { checkpoint_ends: vec![checkpoint * SECOND], ..loss(&analysis) };
            assert_eq!(loss.nearby_faults(&faults), Vec::from_iter(expected), "{checkpoint}");
        }
    }
}
