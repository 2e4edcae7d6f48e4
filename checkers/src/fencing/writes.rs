//! Checks for lost writes, duplicated writes and stale reads.
//!
//! Every write has a unique id, so comparing sets of ids is enough. Say that writes `a` and `b` are
//! acknowledged, a read then returns `[a]`, and the final read returns `[a, b]`: the first read is
//! a `stale-read`. If the final read returns `[a]` too, `b` is a `lost-acked-write` instead, and no
//! read is blamed for missing it. A list `[a, b, a]` shows a `duplicate-apply`.
//!
//! An observation of only the latest write misses the writes that certainly took effect after it.

use std::cmp::Reverse;

use deposed_history::Position;
use index_vec::{IndexVec, index_vec};
use rustc_hash::FxHashSet;

use super::explain::duration;
use super::facts::{Attempt, Facts, LineId, NodeId, Observed, Read, Resource, WriteId};
use super::findings::SweepResults;
use super::lookup::{MaxBelow, MinAbove};
use crate::AnomalyKind::{DuplicateApply, LostAckedWrite, StaleRead, StaleReadUnderLease};
use crate::EdgeKind;

pub(super) fn check(facts: &Facts<'_>, findings: &mut SweepResults) {
    // The source and time of the acknowledgement of each lost write, and of those among them that
    // the resource rejected.
    let mut lost_acks = Vec::new();
    let mut rejected_acks = Vec::new();
    for resource in &facts.resources {
        let acknowledged = resource.writes.iter().filter_map(|write| write.first_acknowledged);
        let acknowledged = acknowledged.map(|attempt| &resource.attempts[attempt]).collect();
        let sweep = Sweep { facts, resource, acknowledged };
        let lost = sweep.check_survival(findings);
        for attempt in sweep.acknowledged.iter().filter(|attempt| lost[attempt.write]) {
            let source = match attempt.server {
                Some(server) => AckSource::Leader(server.epoch, server.node),
                None => AckSource::Token(resource.name, attempt.token),
            };
            let ack = (source, attempt.span.end_ns);
            lost_acks.push(ack);
            rejected_acks.extend(resource.writes[attempt.write].first_rejected.map(|_| ack));
        }
        sweep.check_applied_once(findings);
        sweep.check_reads(&lost, findings);
        findings.count("acknowledged_writes", sweep.acknowledged.len() as u64);
        findings.count("reads", resource.reads.len() as u64);
    }
    findings.count("acknowledged_then_refused", rejected_acks.len() as u64);
    for (name, mut acks) in [
        ("lost_acknowledgements_window", lost_acks),
        ("acknowledged_then_refused_window", rejected_acks),
    ] {
        acks.sort_unstable();
        for same_source in acks.chunk_by(|a, b| a.0 == b.0) {
            findings.measure(name, same_source[same_source.len() - 1].1 - same_source[0].1);
        }
    }
}

/// The source of an acknowledgement: an epoch and node if known, else a resource and token.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum AckSource<'h> {
    Leader(i64, NodeId),
    Token(&'h str, Option<i64>),
}

/// A place in the order in which a resource's writes took effect: in its log, or else in real time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Log(LineId),
    RealTime(Position),
}

/// The evidence that a write is lost.
#[derive(Clone, Copy)]
enum LossEvidence {
    Snapshot(Position),
    Log,
    FinalRead(Position),
    ReadInLaterEpoch(Position),
}

struct Sweep<'a> {
    facts: &'a Facts<'a>,
    resource: &'a Resource<'a>,
    /// The first acknowledged attempt of each write that has one, ordered by write.
    acknowledged: Vec<&'a Attempt>,
}

impl<'a> Sweep<'a> {
    /// Returns the first and the last place at which a write may have taken effect.
    fn effect_range(&self, write: WriteId) -> Option<(Place, Place)> {
        let write = &self.resource.writes[write];
        if self.resource.has_log() {
            return write.accepted.map(|(first, last)| (Place::Log(first), Place::Log(last)));
        }
        Some((Place::RealTime(write.first_attempt?), Place::RealTime(write.last_completion?)))
    }

    /// Returns a table with `value` for each write.
    fn per_write<T: Clone>(&self, value: T) -> IndexVec<WriteId, T> {
        index_vec![value; self.resource.writes.len()]
    }

    /// Returns the acknowledged writes that every one of the observations certainly lacks.
    fn missing_from(
        &self,
        observations: impl IntoIterator<Item = &'a Observed>,
    ) -> Vec<&'a Attempt> {
        let mut is_listed = self.per_write(false);
        let mut latest_writes = Vec::new();
        for observed in observations {
            observed.listed().iter().for_each(|&write| is_listed[write] = true);
            latest_writes.extend(observed.last().map(|write| self.effect_range(write)));
        }
        let is_missing = |attempt: &&Attempt| {
            let follows = |latest: &Option<(Place, Place)>| {
                self.effect_range(attempt.write).zip(*latest).is_some_and(|(a, b)| a.0 > b.1)
            };
            !is_listed[attempt.write] && latest_writes.iter().all(follows)
        };
        self.acknowledged.iter().copied().filter(is_missing).collect()
    }

    /// Reports lost writes, and returns whether each write is lost. Snapshots decide alone; without
    /// them, the resource's log, the final reads and reads in later epochs can each show a loss.
    fn check_survival(&self, findings: &mut SweepResults) -> IndexVec<WriteId, bool> {
        let Resource { snapshots, log, writes, .. } = self.resource;
        let mut lost = self.per_write(false);
        // Only the end of a test tells a write that is lost from one that a read has missed.
        if self.facts.history.header().is_prefix {
            return lost;
        }
        let mut report = |attempt: &Attempt, evidence| {
            if !std::mem::replace(&mut lost[attempt.write], true) {
                self.report_lost(attempt, evidence, findings);
            }
        };
        if let Some(first) = snapshots.first() {
            for attempt in self.missing_from(snapshots.iter().map(|snapshot| &snapshot.observed)) {
                report(attempt, LossEvidence::Snapshot(first.position));
            }
            return lost;
        }
        // An accepted entry without an id could be any write.
        let log_decides = !log.is_empty() && log.iter().all(|l| !l.accepted || l.write.is_some());
        for attempt in &self.acknowledged {
            if log_decides && writes[attempt.write].accepted.is_none() {
                report(attempt, LossEvidence::Log);
            }
        }
        if let Some(last) = self.final_reads().last().map(|read| read.span.invocation) {
            let missing = self.missing_from(self.final_reads().iter().map(|read| &read.observed));
            for attempt in missing.into_iter().filter(|attempt| attempt.span.completion < last) {
                report(attempt, LossEvidence::FinalRead(last));
            }
        }
        if log.is_empty() {
            for (attempt, read) in self.missing_from_later_epochs() {
                report(attempt, LossEvidence::ReadInLaterEpoch(read));
            }
        }
        findings.loss_windows.extend(self.loss_windows(&lost));
        if !log_decides {
            self.note_unconfirmed(&lost, findings);
        }
        lost
    }

    /// Dates the lost writes of a log, by the [reads around them](crate::Figures::loss_windows). A read may be stale, so
    /// it shows a loss only if it ends with a later write, or is the last.
    fn loss_windows(&self, lost: &IndexVec<WriteId, bool>) -> Vec<(u64, u64)> {
        let Resource { reads, writes, .. } = self.resource;
        let lists =
            Vec::from_iter(reads.iter().filter(|read| matches!(read.observed, Observed::All(_))));
        let mut last_signs = self.per_write(0);
        for read in &lists {
            read.observed.listed().iter().for_each(|&write| last_signs[write] = read.span.begin_ns);
        }
        let window = |attempt: &&Attempt| {
            let from = last_signs[attempt.write].max(attempt.span.begin_ns);
            let later = &lists[lists.partition_point(|read| read.span.begin_ns <= from)..];
            let is_later =
                |write: WriteId| writes[write].first_attempt > Some(attempt.span.completion);
            let miss = later
                .iter()
                .find(|read| read.observed.listed().last().copied().is_some_and(is_later));
            Some((from, miss.or(later.last())?.span.end_ns))
        };
        let mut windows = Vec::from_iter(
            self.acknowledged.iter().filter(|attempt| lost[attempt.write]).filter_map(window),
        );
        windows.dedup_by_key(|&mut (_, to)| to);
        windows
    }

    fn final_reads(&self) -> &'a [Read] {
        let reads = &self.resource.reads;
        let start = self.facts.final_phase.unwrap_or(Position::NEVER);
        &reads[reads.partition_point(|read| read.span.invocation < start)..]
    }

    /// Records the writes that were not shown to be lost, but that no final read confirms either. In
    /// a history without a final phase, the last read confirms the writes that it reflects.
    fn note_unconfirmed(&self, lost: &IndexVec<WriteId, bool>, findings: &mut SweepResults) {
        let final_phase = self.facts.final_phase;
        let last =
            self.resource.reads.last().filter(|read| Some(read.span.invocation) > final_phase);
        let missing = self.missing_from(last.map(|read| &read.observed));
        for &&Attempt { span, write, .. } in &self.acknowledged {
            let is_read_back = last.is_some_and(|read| span.completion < read.span.invocation);
            let is_missing = missing.binary_search_by_key(&write, |attempt| attempt.write).is_ok();
            if !lost[write] && (!is_read_back || final_phase.is_none() && is_missing) {
                findings.unconfirmed_writes.push(span.invocation);
            }
        }
    }

    /// Returns the writes that no read in a later epoch contains, each with one such read that is a
    /// full list from a leader, or from any node if reads are linearizable.
    fn missing_from_later_epochs(&self) -> Vec<(&'a Attempt, Position)> {
        let Resource { reads, writes, attempts, .. } = self.resource;
        let mut survives = self.per_write(false);
        for read in reads {
            for &write in read.observed.listed().iter().chain(&read.observed.last()) {
                let Some(attempt) = writes[write].first_acknowledged else { continue };
                let Attempt { span, server, .. } = attempts[attempt];
                let is_later_epoch =
                    read.server.zip(server).is_some_and(|(r, w)| r.epoch > w.epoch);
                survives[write] |= is_later_epoch && read.span.invocation > span.completion;
            }
        }
        // After a split brain, the older epoch may be the one that prevails.
        let listed = |read: &Read| FxHashSet::from_iter(read.observed.listed().iter().copied());
        let in_all_final_reads = self.final_reads().iter().map(listed).reduce(|a, b| &a & &b);
        in_all_final_reads.into_iter().flatten().for_each(|write| survives[write] = true);

        let latest_epoch_after = MaxBelow::new(reads.iter().filter_map(|read| {
            let server = read.server?;
            let invocation = read.span.invocation;
            let is_authoritative = matches!(read.observed, Observed::All(_))
                && (server.is_leader || self.facts.guarantees.linearizable_reads);
            is_authoritative.then_some((Reverse(invocation), (server.epoch, invocation)))
        }));
        let lost = self.acknowledged.iter().filter_map(|&attempt| {
            let (epoch, read) = latest_epoch_after.get(Reverse(attempt.span.completion))?;
            (epoch > attempt.server?.epoch && !survives[attempt.write]).then_some((attempt, read))
        });
        lost.collect()
    }

    fn report_lost(&self, attempt: &Attempt, evidence: LossEvidence, findings: &mut SweepResults) {
        let (Self { facts, resource, .. }, write) = (self, attempt.span.invocation);
        findings.lost_writes.push(write);
        findings.note(LostAckedWrite, facts.guarantees.durability, None, || {
            let name = resource.name;
            let proof = |others: &[Position]| {
                let summary = format!("an acknowledged write to {name} was lost");
                facts.proof(resource, &[&[write], others].concat(), summary)
            };
            let missed_by = |observer: Position, others: &[Position]| {
                let [a, b] = [observer, write].map(|at| facts.label(at));
                let because = format!("{a} does not have what {b} wrote");
                let proof = proof(&[&[observer], others].concat()).real_time(write, observer);
                proof.edge(observer, write, EdgeKind::ReadWrite, because)
            };
            match (evidence, resource.writes[attempt.write].first_rejected) {
                (LossEvidence::Snapshot(snapshot), _) => {
                    // Snapshots that name only their latest write are part of the proof.
                    let others = resource.snapshots.iter();
                    let others = others.filter(|other| matches!(other.observed, Observed::Last(_)));
                    missed_by(snapshot, &Vec::from_iter(others.map(|other| other.position)))
                }
                (LossEvidence::FinalRead(read), _) => missed_by(read, &[])
                    .say("No final read after recovery contained the write.".into()),
                (LossEvidence::ReadInLaterEpoch(read), _) => {
                    missed_by(read, &[]).say("No read of a later epoch ever had it.".into())
                }
                (LossEvidence::Log, Some(rejected)) => proof(&[resource.log[rejected].position])
                    .say(format!("{name} never accepted it.")),
                (LossEvidence::Log, None) => {
                    proof(&[]).say(format!("The log of {name} has no entry for it."))
                }
            }
        });
    }

    /// Reports writes that the log accepts twice, or that one snapshot or read lists twice.
    fn check_applied_once(&self, findings: &mut SweepResults) {
        let Self { facts, resource, .. } = *self;
        let mut reported = FxHashSet::default();
        let mut report = |write: WriteId, evidence: &[Position]| {
            if !reported.insert(write) {
                return;
            }
            findings.note(DuplicateApply, facts.guarantees.checks_writes_once(), None, || {
                let witness = [evidence, resource.writes[write].first_attempt.as_slice()].concat();
                let summary = format!("a write to {} took effect twice", resource.name);
                let proof = facts.proof(resource, &witness, summary);
                proof.say("Each write id must take effect at most once.".into())
            });
        };
        for (id, write) in resource.writes.iter_enumerated() {
            if let Some((first, last)) = write.accepted.filter(|(first, last)| first != last) {
                report(id, &[first, last].map(|line| resource.log[line].position));
            }
        }
        let snapshots =
            resource.snapshots.iter().map(|snapshot| (snapshot.position, &snapshot.observed));
        let reads = resource.reads.iter().map(|read| (read.span.invocation, &read.observed));
        let mut last_listed_by = self.per_write(Position::NEVER);
        for (observer, observed) in snapshots.chain(reads) {
            for &write in observed.listed() {
                if std::mem::replace(&mut last_listed_by[write], observer) == observer {
                    report(write, &[observer]);
                }
            }
        }
    }

    /// Reports reads that miss a surviving write acknowledged before they began. Of the writes that
    /// a read misses, only the one acknowledged first needs to be examined.
    fn check_reads(&self, lost: &IndexVec<WriteId, bool>, findings: &mut SweepResults) {
        let mut survivors = self.acknowledged.clone();
        survivors.retain(|attempt| !lost[attempt.write]);
        survivors.sort_by_key(|attempt| attempt.span.completion);
        let first_survivor_after = MinAbove::new(
            survivors
                .iter()
                .enumerate()
                .filter_map(|(index, attempt)| Some((self.effect_range(attempt.write)?.0, index))),
        );
        let mut last_listed_by = self.per_write(Position::NEVER);
        for read in &self.resource.reads {
            let invocation = read.span.invocation;
            let first_missed = if let Some(latest) = read.observed.last() {
                let range = self.effect_range(latest);
                range.and_then(|(_, end)| survivors.get(first_survivor_after.get(end)?))
            } else {
                read.observed.listed().iter().for_each(|&write| last_listed_by[write] = invocation);
                survivors.iter().find(|attempt| last_listed_by[attempt.write] != invocation)
            };
            if let Some(missed) = first_missed.filter(|missed| missed.span.completion < invocation)
            {
                self.report_stale(read, missed, findings);
            }
        }
    }

    fn report_stale(&self, read: &Read, missed: &Attempt, findings: &mut SweepResults) {
        let Self { facts, resource, .. } = *self;
        let from_leader = read.server.is_some_and(|server| server.is_leader);
        let under_lease = from_leader && facts.guarantees.has_leader_leases();
        let kind = if under_lease { StaleReadUnderLease } else { StaleRead };
        let late_ns = read.span.begin_ns.saturating_sub(missed.span.end_ns);
        findings.note(kind, facts.guarantees.linearizable_reads, Some(late_ns), || {
            let from = missed.span.invocation;
            let to = read.span.invocation;
            let summary = format!(
                "a read of {} missed a write acknowledged {} before it began",
                resource.name,
                duration(late_ns)
            );
            let a = facts.label(from);
            let b = facts.label(to);
            let mut witness = vec![from, to];
            let because = match read.observed.last() {
                Some(older) => {
                    witness.extend(resource.writes[older].first_attempt);
                    format!("{b} saw an older write than {a}")
                }
                None => format!("{b} did not see {a}"),
            };
            let proof = facts.proof(resource, &witness, summary).real_time(from, to);
            proof.edge(to, from, EdgeKind::ReadWrite, because)
        });
    }
}
