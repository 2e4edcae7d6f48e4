//! Finds the reasons why the absence of anomalies in a run may mean nothing.
//!
//! Each module looks at one kind of evidence. Every gap prevents `valid`, and casts doubt on the store
//! unless it is declared to be a failure of deposed's own.

mod disks;
mod ending;
mod faults;
mod leadership;
mod load;
mod predecessor;
mod recovery;
mod stalls;

use deposed_checkers::{AnomalyKind, Guarantee};
use deposed_history::Injection;

use crate::{Assessment, Gap, GapCause, Impact, Interval, Run, RunRecord};

/// The share of a time without a wait for a processor, below which a store has been starved.
const STARVED_BELOW: f64 = 0.5;

/// The one reason that stands for all checks which lack the final reads of a store that is down.
const UNCHECKED_DATA: &str =
    "some data could not be checked, since the store stayed down and no [recover] brought it back";

/// Returns whether something other than the store or a fault may have caused any anomaly of a run.
pub(crate) fn voids_findings(run: Run<'_>, faults: &[Injection]) -> bool {
    disks::full_disk(run, faults).is_some() || predecessor::may_explain_anomaly(run)
}

/// Returns the gaps of a run, likely causes before their consequences.
pub(crate) fn find(assessment: &Assessment<'_>) -> Vec<Gap> {
    let sources = [
        disks::gaps,
        predecessor::gaps,
        ending::gaps,
        stalls::gaps,
        unexplained_deaths,
        recovery::gaps,
        recovery::recurring_stalls,
        load::gaps,
        faults::gaps,
        leadership::gaps,
        vacuous_checks,
    ];
    // The other gaps of a run without load would only restate why it had none.
    let causes = [disks::gaps, ending::gaps, unexplained_deaths, faults::unhealed];
    let Run { record, history, .. } = assessment.run;
    let sources = if record.ended_before_load(history) { &causes[..] } else { &sources[..] };
    let mut gaps = Vec::from_iter(sources.iter().flat_map(|gaps| gaps(assessment)));
    // What a probe lacks is no gap. The last three sources look only at the judged part.
    gaps.retain(|gap| {
        gap.guarantee.is_none_or(|guarantee| assessment.waivers.probe_of(guarantee).is_none())
    });
    gaps.extend(recovery::unread_before_probe(assessment));
    gaps.extend(load::unparsed_replies(assessment));
    gaps.extend(leadership::signs_of_two_leaders(assessment));
    gaps
}

/// Reports that the store died or stayed down for a reason that is not known.
fn unexplained_deaths(assessment: &Assessment<'_>) -> Vec<Gap> {
    let gaps = assessment.run.crashes.gaps.iter().cloned();
    let follows_signal = |at_ms: u64| assessment.run.record.follows_signal(at_ms * 1_000_000);
    let mark = |gap: Gap| match gap.cause {
        GapCause::Store if gap.at_ms.is_some_and(follows_signal) => {
            gap.caused_by(GapCause::Harness)
        }
        GapCause::Store => gap.caused_by(GapCause::Suspicious),
        _ => gap,
    };
    gaps.map(mark).collect()
}

/// Reports the checkers that had nothing to check. In a mix, that takes nothing from the other workloads' guarantees.
fn vacuous_checks(assessment: &Assessment<'_>) -> Vec<Gap> {
    let parts = &assessment.run.plan.workload.parts;
    let mut gaps = Vec::new();
    for check in assessment.analyses() {
        let own =
            check.workload.as_ref().and_then(|name| parts.get(name)).filter(|own| !own.is_empty());
        for missing in check.undecided.iter().filter_map(|part| part.missing()) {
            let gap = match &check.workload {
                Some(name) => too_little(format!("{missing} in the {name} workload")),
                None => too_little(missing),
            };
            match own {
                Some(own) => gaps.extend(own.iter().map(|&guarantee| gap.clone().of(guarantee))),
                None => gaps.push(gap),
            }
        }
    }
    gaps
}

/// Returns whether the machine's samples show that the store mostly waited for a processor.
fn lacked_processor(record: &RunRecord, during: Interval) -> bool {
    record.cpu_waits.is_some() && record.processor_share(during) < STARVED_BELOW
}

/// Creates a gap of a run that tested too little.
fn too_little(reason: impl AsRef<str>) -> Gap {
    Gap::new(reason).caused_by(GapCause::TooLittleTested)
}

impl Assessment<'_> {
    /// Returns what the run could not judge: the gaps that are no failures of deposed's, single stalls, and the checks
    /// that had something to check and stayed undecided.
    pub fn unjudged(&self) -> Vec<Gap> {
        // A store that cannot start makes the healing of a fault fail, and with it the run.
        let is_down =
            self.findings.iter().any(|finding| *finding.kind == AnomalyKind::CannotRestart);
        let was_cut_short = !is_down && self.gaps.iter().any(|gap| gap.cause == GapCause::Harness);
        // What has cut the run short explains nothing in the experiments before the last.
        let last_began_ms = self.experiments.last().map_or(0, |last| last.began_ns / 1_000_000);
        let casts_doubt = |gap: &&Gap| match gap.cause {
            GapCause::Suspicious => true,
            GapCause::Store if gap.at_ms.is_some_and(|at_ms| at_ms < last_began_ms) => true,
            GapCause::Store if self.precedes_cut_off(gap) => true,
            GapCause::Store | GapCause::Starved | GapCause::Harness => !was_cut_short,
            GapCause::Records | GapCause::TooLittleTested => false,
        };
        let mut open = Vec::from_iter(self.gaps.iter().filter(casts_doubt).cloned());
        open.extend(recovery::single_stalls(self, &open));
        for check in self.analyses().filter(|_| !was_cut_short) {
            // The earliest part concerns the most guarantees.
            let parts = check.undecided.iter().filter(|part| !part.is_vacuous());
            let lacks_only_reads = parts.clone().all(|part| part.lacks_reads);
            let Some(part) = parts.min_by_key(|part| part.window.1) else { continue };
            let gap = if lacks_only_reads && self.run.has_ended_down() {
                Gap::new(UNCHECKED_DATA)
            } else {
                Gap::new(format!("not decided by {}: {}", check.checker, part.reason))
            };
            let gap = Gap { at_ms: self.given_up_ms().filter(|_| lacks_only_reads), ..gap };
            let waived =
                self.waivers.at(self.run.history.get(part.window.1).map_or(0, |op| op.time()));
            let of_workload = self.run.plan.workload.guarantees_of(check.workload.as_deref());
            if check.guarantee.is_some() || of_workload.is_empty() {
                open.push(Gap { guarantee: check.guarantee, ..gap });
                continue;
            }
            // The final reads would not have told who led.
            let is_at_stake = |guarantee| !lacks_only_reads || guarantee != Guarantee::OneLeader;
            let promised =
                of_workload.iter().filter(|&&own| !waived.contains(own) && is_at_stake(own));
            open.extend(promised.map(|&guarantee| gap.clone().of(guarantee)));
        }
        for gap in &mut open {
            gap.had_busy_machine = lacked_processor(self.run.record, self.rest_of_experiment(gap));
        }
        open.into_iter().map(|gap| self.with_impact(gap)).collect()
    }

    /// Returns the time from a gap to the next experiment or the end of the run. Without a time, that is the whole run.
    fn rest_of_experiment(&self, gap: &Gap) -> Interval {
        let Some(at_ms) = gap.at_ms else { return Interval { from: 0, to: self.end_ns() } };
        let next = self.experiments.iter().find(|later| later.began_ns / 1_000_000 > at_ms);
        let from = at_ms * 1_000_000;
        Interval { from, to: next.map_or(self.end_ns(), |next| next.began_ns).max(from) }
    }

    fn end_ns(&self) -> u64 {
        self.run.history.ops().next_back().map_or(0, |last| last.time())
    }

    /// Adds to a gap the worst harm that it may hide.
    pub(crate) fn with_impact(&self, gap: Gap) -> Gap {
        let impact = match gap.guarantee {
            Some(Guarantee::Recovery) if self.recovery.stayed_down() => Impact::Availability,
            Some(Guarantee::Progress) => Impact::Availability,
            Some(Guarantee::Recovery | Guarantee::NoCrash) => Impact::Operations,
            Some(Guarantee::Delivery | Guarantee::ChangeEvents) if gap.duty.is_some() => {
                Impact::Availability
            }
            _ => Impact::Safety,
        };
        Gap { impact, ..gap }
    }
}

#[cfg(test)]
mod tests {
    use deposed_checkers::{Budget, Checker, TotalQueue};

    use super::*;
    use crate::script::{history, plan};
    use crate::{Check, CpuWait, Crash, Crashes};

    #[test]
    fn an_early_end_explains_what_is_missing_but_not_what_the_store_did() {
        let ending = crate::Ending::Infrastructure { reason: "n2 went away".into() };
        let plan = &plan();
        let record = &RunRecord { ending, ..RunRecord::default() };
        for (script, doubts) in [("ok:n1 refuse:n2", 0), ("ok:n1 unparsed:n1 refuse:n2", 1)] {
            let history = &history(script);
            let crashes = &Crashes::default();
            let assessment = Assessment::new(Run { plan, record, history, crashes, checks: &[] });
            assert_eq!(assessment.unjudged().len(), doubts, "{script}");
        }
    }

    #[test]
    fn a_signal_explains_only_the_deaths_and_the_broken_replies_that_follow_it() {
        let (plan, history) = (&plan(), &history("ok:n1 unparsed:n1 refuse:n2"));
        let death = Gap::new("n1 was killed").of(Guarantee::NoCrash).at(2 * crate::SECOND);
        let crashes = &Crashes { gaps: vec![death], ..Crashes::default() };
        for (second, doubts) in [(Some(1), 0), (Some(60), 2), (None, 2)] {
            let ending = crate::Ending::Interrupted { by: "SIGTERM".into() };
            let signalled_ns = second.map(|second| second * crate::SECOND);
            let record = &RunRecord { ending, signalled_ns, ..RunRecord::default() };
            let assessment = Assessment::new(Run { plan, record, history, crashes, checks: &[] });
            assert_eq!(assessment.unjudged().len(), doubts, "{second:?}");
        }
    }

    #[test]
    fn writes_that_succeed_only_in_the_end_cast_doubt_unless_they_failed_under_a_fault() {
        for (load, doubts) in
            [("kill:n1 refuse-write:n1 heal:n1", 0), ("kill:n1 heal:n1 refuse-write:n1", 1)]
        {
            let history = &history(&format!("ok:n1 ok:n2 {load} final: ok-write:n1 ok:n1 ok:n2"));
            let plan = &plan();
            let record = &RunRecord::default();
            let crashes = &Crashes::default();
            let assessment = Assessment::new(Run { plan, record, history, crashes, checks: &[] });
            assert_eq!(assessment.unjudged().len(), doubts, "{load}");
        }
    }

    #[test]
    fn writes_that_time_out_on_a_starved_machine_are_not_blamed_on_the_store() {
        let length_ns = 100 * crate::SECOND;
        let during = deposed_core::Span { from_ns: 0, to_ns: length_ns as i64 };
        // Each operation takes a second.
        for (write, timeout_seconds, waited_ns, cause) in [
            ("late-write", 1, 0, GapCause::Store),
            ("late-write", 1, length_ns, GapCause::Starved),
            ("late-write", 60, length_ns, GapCause::Store),
            ("refuse-write", 1, length_ns, GapCause::Store),
        ] {
            let history =
                &history(&format!("ok:n1 ok:n2 {write}:n1 final: ok-write:n1 ok:n1 ok:n2"));
            let cpu_waits = Some(vec![CpuWait { node: None, during, waited_ns }]);
            let record = &RunRecord { cpu_waits, ..RunRecord::default() };
            let (plan, crashes) = (&mut plan(), &Crashes::default());
            plan.limits.op_timeout = std::time::Duration::from_secs(timeout_seconds);
            let assessment = Assessment::new(Run { plan, record, history, crashes, checks: &[] });
            assert_eq!(assessment.unjudged()[0].cause, cause);
        }
    }

    #[test]
    fn a_workload_without_an_acknowledged_write_leaves_only_its_own_guarantees_untested() {
        let mut plan = plan();
        plan.workload.parts.insert("queue".into(), vec![Guarantee::Durability]);
        let history = &history("ok:n1 ok:n2");
        let mut analysis = TotalQueue::default().check(history, &Budget::unlimited());
        analysis.workload = Some("queue".into());
        let checks = &[Check { analysis, elapsed_ms: 0 }];
        let (record, crashes) = (&RunRecord::default(), &Crashes::default());
        let assessment = Assessment::new(Run { plan: &plan, record, history, crashes, checks });
        let [gap] = &assessment.gaps[..] else { panic!("{:?}", assessment.gaps) };
        assert_eq!((gap.guarantee, assessment.unjudged()), (Some(Guarantee::Durability), vec![]));
    }

    #[test]
    fn a_healing_that_failed_is_made_up_for_unless_the_store_could_not_start() {
        let impacts = |found| {
            let plan = &plan();
            let history = &history("ok-write:n1 ok:n2 kill:n1");
            let crashes = &Crashes { found, ..Crashes::default() };
            let record = &RunRecord::default();
            let analysis = crashes.check(history, &Budget::unlimited());
            let checks = &[Check { analysis, elapsed_ms: 0 }];
            let unjudged =
                Assessment::new(Run { plan, record, history, crashes, checks }).unjudged();
            Vec::from_iter(unjudged.iter().map(|check| check.impact))
        };
        assert_eq!(impacts(Vec::new()), []);
        let refusal = Crash { kind: AnomalyKind::CannotRestart, ..Crash::on("n1") };
        assert!(impacts(vec![refusal]).contains(&Impact::Safety));
    }
}
