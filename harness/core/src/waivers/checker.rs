//! Runs a checker on the judged parts of a history, and on the whole.
//!
//! The check of the whole decides the guarantees that are promised throughout, and counts what the probes
//! show. The check of the part before a probe decides the guarantees that are promised only there.

use std::collections::BTreeSet;

use deposed_checkers::{Analysis, Anomaly, AnomalyKind, Budget, Checker, Guarantee, Undecided};
use deposed_history::fencing::{FencedWrite, LogEvent};
use deposed_history::{Header, History, Moment, Op, OpRef, Position, Process};

use super::{ProbeStart, Waivers};
use crate::Workload;
use crate::scenario::{ReadBackOccasion, ReadBackRecord};

/// The guarantees with violations that only final reads show.
const NEED_FINAL_READS: [Guarantee; 4] =
    [Guarantee::Durability, Guarantee::LogOrder, Guarantee::CounterBounds, Guarantee::Delivery];

impl Waivers {
    /// Returns the checkers of a workload, with the waivers applied.
    pub fn checkers_of<'a>(&'a self, workload: &'a dyn Workload) -> Vec<Box<dyn Checker + 'a>> {
        let wrap = |checker| WithWaivers { checker, waivers: self, workload: Some(workload) };
        let checkers = workload.checkers(&self.settings.before_faults());
        checkers.into_iter().map(|checker| Box::new(wrap(checker)) as _).collect()
    }

    /// Applies the waivers to a checker that belongs to no workload.
    pub fn apply<'a>(&'a self, checker: Box<dyn Checker + 'a>) -> Box<dyn Checker + 'a> {
        Box::new(WithWaivers { checker, waivers: self, workload: None })
    }
}

struct WithWaivers<'a> {
    checker: Box<dyn Checker + 'a>,
    waivers: &'a Waivers,
    workload: Option<&'a dyn Workload>,
}

impl Checker for WithWaivers<'_> {
    fn name(&self) -> &str {
        self.checker.name()
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        // The judged parts come first, so that a probe cannot use up their budget.
        let probes = &self.waivers.probes;
        let parts =
            Vec::from_iter(probes.iter().map(|probe| self.check_before(probe, history, budget)));
        let read_back = self.waivers.read_back_before_probe(history);
        let shown =
            read_back.as_ref().map(|record| self.check_read_back(record, &parts, history, budget));
        let waived = self.waivers.at_end();
        let mut analysis = self.checker.check_without(waived, history, budget);
        let unfinished = unfinished(parts.iter().chain(&shown).chain([&analysis]), budget);
        let mut undecided_by_read_back = Vec::new();
        if let Some((read_back, mut shown)) = read_back.zip(shown) {
            if read_back.occasion == ReadBackOccasion::BeforeRepair {
                keep_unrepaired(&mut shown, &analysis, &read_back);
            }
            undecided_by_read_back.append(&mut shown.undecided);
            analysis = analysis.with_violations_of(&shown.settled(), waived);
        }

        let subject = self.subject(&analysis);
        let is_probed = |guarantee: &Guarantee| self.waivers.probe_of(*guarantee).is_some();
        // A value that nobody wrote needs no other evidence, so only the budget can leave integrity undecided.
        let is_settled = |guarantee: &Guarantee| {
            waived.contains(*guarantee) || *guarantee == Guarantee::Integrity
        };
        if subject.iter().any(is_probed) && subject.iter().all(is_settled) {
            analysis.figures.is_probe_undecided =
                !analysis.undecided.iter().all(Undecided::is_vacuous);
            analysis.undecided.retain(Undecided::is_vacuous);
        }
        for (probe, part) in probes.iter().zip(parts).rev() {
            let ends_here =
                |guarantee: &Guarantee| self.waivers.probe_of(*guarantee) == Some(probe);
            analysis = analysis.with_violations_of(&part, waived);
            analysis.figures.challenges.retain(|guarantee, _| !ends_here(guarantee));
            let challenges = part.figures.challenges.into_iter();
            analysis
                .figures
                .challenges
                .extend(challenges.filter(|(guarantee, _)| ends_here(guarantee)));
            if subject.iter().any(ends_here) {
                analysis.undecided.extend(part.undecided);
            }
        }
        if subject.iter().any(is_probed) {
            analysis.undecided.extend(undecided_by_read_back);
        }
        // Which doubts a probe makes irrelevant is known only for checks that have run to their end.
        if !probes.is_empty() {
            analysis.undecided.extend(unfinished);
        }
        analysis.settled()
    }
}

impl WithWaivers<'_> {
    /// Checks the part of a history before a probe.
    fn check_before(&self, probe: &ProbeStart, history: &History, budget: &Budget) -> Analysis {
        let end = probe.begin;
        let part = part_before(history, end);
        let mut analysis = self.checker.check_without(self.waivers.at(end.time), &part, budget);

        // The checks of recovery know the whole run, whatever history they are given.
        let is_in_part = |&position: &Position| {
            position < end.position
                || part.get(position).is_some_and(|op| op.process() == Process::Log)
        };
        let is_witnessed = |anomaly: &Anomaly| {
            !anomaly.witness.is_empty() && anomaly.witness.iter().all(is_in_part)
        };
        if !analysis.anomalies.iter().all(is_witnessed) {
            analysis.anomalies.retain(is_witnessed);
            analysis.anomaly_count = 0;
        }
        // A part may well be too short to test anything. It then has no challenge either.
        analysis.undecided.retain(|undecided| !undecided.is_vacuous());
        for Undecided { window, .. } in &mut analysis.undecided {
            *window = (window.0.min(end.position), window.1.min(end.position));
        }
        analysis.settled()
    }

    /// Checks the history up to a read-back, as if those were its final reads, and keeps what the `parts` before
    /// the probes cannot show. In a mere prefix, a later read might still return a missing write, and every read
    /// may be stale or uncommitted if the settings allow that.
    fn check_read_back(
        &self,
        read_back: &ReadBackRecord,
        parts: &[Analysis],
        history: &History,
        budget: &Budget,
    ) -> Analysis {
        let mut ops =
            Vec::from_iter(history.prefix(read_back.ended.position).ops().map(|op| op.to_op()));
        let began = &mut ops[read_back.began.position.index()];
        *began = Op { index: began.index, time: began.time, ..LogEvent::FinalPhase.to_op() };
        let part = History::from_ops(Header { is_prefix: false, ..history.header().clone() }, &ops);
        let waived = self.waivers.at(read_back.ended.time);
        let mut analysis = self.checker.check_without(waived, &part, budget);

        // An incomplete read-back is a gap of its own, if anything is amiss later.
        let is_complete = read_back.is_complete();
        let is_kept = |kind: &AnomalyKind| {
            let is_known =
                parts.iter().flat_map(|part| &part.anomalies).any(|known| known.kind == *kind);
            let needs_final_reads = NEED_FINAL_READS.contains(&kind.main_guarantee())
                || *kind == AnomalyKind::RolledBackRead;
            kind.is_loss() || is_complete && needs_final_reads && !is_known
        };
        let reads = read_back.began.position..read_back.ended.position;
        let is_witnessed = |anomaly: &Anomaly| {
            anomaly
                .witness
                .iter()
                .any(|position| anomaly.kind.is_loss() || reads.contains(position))
        };
        analysis.anomalies.retain(|anomaly| is_kept(&anomaly.kind) && is_witnessed(anomaly));
        analysis.figures.violations.retain(|kind, _| is_kept(kind));
        // Committed reads of a key may contradict its writes without giving a witness.
        let has_first_committed_reads = is_complete && waived.permits_uncommitted_reads();
        analysis.undecided.retain(|open| {
            let may_hide_violation =
                budget.has_run_out() || has_first_committed_reads && open.key.is_some();
            may_hide_violation && !open.is_vacuous() && !open.lacks_reads
        });
        analysis.anomaly_count = 0;
        analysis
    }

    /// Returns the guarantees that a check decides, as far as that is known.
    fn subject(&self, analysis: &Analysis) -> Vec<Guarantee> {
        if let Some(guarantee) = analysis.guarantee {
            return vec![guarantee];
        }
        let Some(workload) = self.workload else { return Vec::new() };
        let own =
            workload.parts().iter().find(|part| Some(part.name()) == analysis.workload.as_deref());
        own.map_or(workload, |part| &**part).guarantees(&self.waivers.settings)
    }
}

/// Returns a doubt if the budget may have kept one of the `checks` from deciding. Its window is the start of the
/// history, where no probe has ended a promise yet.
fn unfinished<'a>(
    checks: impl Iterator<Item = &'a Analysis>,
    budget: &Budget,
) -> Option<Undecided> {
    if !budget.has_run_out() {
        return None;
    }
    let mut undecided = checks.flat_map(|check| &check.undecided);
    let open = undecided.find(|open| !open.is_vacuous() && !open.lacks_reads)?;
    Some(Undecided::new(Default::default(), &open.reason))
}

/// Keeps of what a read-back has `shown` only what the check of the `whole` history shows too. A store that is in
/// need of a repair may only be unable to show what it has.
///
/// A lost write can be recognized again. Another anomaly of the same kind may be the repair's doing, so that is a doubt.
fn keep_unrepaired(shown: &mut Analysis, whole: &Analysis, read_back: &ReadBackRecord) {
    shown.undecided.retain(|open| whole.undecided.iter().any(|later| later.key == open.key));
    let window = (read_back.began.position, read_back.ended.position);
    let has_loss = shown.anomalies.iter().any(|anomaly| anomaly.kind.is_loss());
    for kind in whole.figures.permitted.keys().filter(|kind| !kind.is_loss()) {
        if shown.anomalies.iter().any(|anomaly| anomaly.kind == *kind) {
            let reason = format!("{kind} was seen before the repair that would excuse it");
            shown.undecided.push(Undecided::new(window, reason));
        }
    }
    let still_lost = BTreeSet::from_iter(&whole.figures.lost_writes);
    shown
        .anomalies
        .retain(|anomaly| anomaly.kind.is_loss() && still_lost.contains(&anomaly.witness[0]));
    // Only the first few losses have witnesses, and the repair may have brought back just those.
    let stays_lost = shown.figures.lost_writes.iter().any(|write| still_lost.contains(write));
    if has_loss && stays_lost && shown.anomalies.is_empty() {
        let reason = "the repair brought back only some of the writes that were missing before it";
        shown.undecided.push(Undecided::new(window, reason));
    }
}

/// Returns what had happened before a moment. The logs of the store are collected after the run and follow it in
/// the history, so their entries are chosen by their own times.
fn part_before(history: &History, end: Moment) -> History {
    let is_collected = |op: OpRef<'_>| {
        op.position() >= end.position
            && LogEvent::parse(op).is_some_and(|event| event != LogEvent::FinalPhase)
    };
    let prefix = history.prefix(end.position);
    if !history.ops().any(is_collected) {
        return prefix;
    }
    let completions =
        prefix.calls().iter().filter_map(|call| call.completion().map(|_| call.invocation()));
    let writes =
        completions.filter_map(|invocation| FencedWrite::parse(history.op(invocation).pair()?.1));
    let completed = BTreeSet::from_iter(writes.map(|write| write.id));
    let header = Header { is_prefix: true, ..history.header().clone() };
    history.select(header, |op| match LogEvent::parse(op) {
        _ if op.position() < end.position => true,
        Some(
            LogEvent::Write { at: Some(at), .. }
            | LogEvent::Granted { at: Some(at), .. }
            | LogEvent::Ended { at: Some(at), .. },
        ) => at.earliest_ns() < end.time,
        Some(LogEvent::Write { id, .. }) => id.is_some_and(|id| completed.contains(id)),
        // Without a time, these only account for what clients saw.
        Some(LogEvent::Granted { .. } | LogEvent::Ended { .. }) => true,
        Some(LogEvent::LeaderPeriod { from_ns, .. }) => from_ns < end.time,
        Some(LogEvent::Snapshot { .. } | LogEvent::FinalPhase) | None => false,
    })
}
