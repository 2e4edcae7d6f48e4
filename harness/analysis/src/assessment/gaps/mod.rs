//! Finds the reasons why the absence of anomalies in a run may mean nothing.
//!
//! Each module looks at one kind of evidence. Every gap prevents `valid`, and casts doubt on the store
//! unless it is declared to be a failure of deposed's own.

mod disks;
mod ending;
mod faults;
mod leadership;
mod load;
mod recovery;
mod stalls;

use deposed_checkers::{AnomalyKind, Guarantee};

use crate::{Assessment, Gap, GapCause, Impact, Interval, Run, Status, Unjudged};
pub(crate) use disks::full_disk;

/// Returns the gaps of a run, likely causes before their consequences.
pub(crate) fn find(assessment: &Assessment<'_>) -> Vec<Gap> {
    let sources = [
        disks::gaps,
        ending::gaps,
        stalls::gaps,
        unexplained_deaths,
        recovery::gaps,
        recovery::recurring_stalls,
        load::gaps,
        load::unparsed_replies,
        faults::gaps,
        leadership::gaps,
        doubtful_waivers,
        vacuous_checks,
    ];
    // The other gaps of a run without load would only restate why it had none.
    let causes = [disks::gaps, ending::gaps, unexplained_deaths, faults::unhealed];
    let Run { record, history, .. } = assessment.run;
    let sources = if record.ended_before_load(history) { &causes[..] } else { &sources[..] };
    sources.iter().flat_map(|gaps| gaps(assessment)).collect()
}

/// Reports that the store died or stayed down for a reason that is not known.
fn unexplained_deaths(assessment: &Assessment<'_>) -> Vec<Gap> {
    let gaps = assessment.run.crashes.gaps.iter().cloned();
    let mark = |gap: Gap| match gap.cause {
        GapCause::Store => gap.caused_by(GapCause::Suspicious),
        _ => gap,
    };
    gaps.map(mark).collect()
}

/// Reports the anomalies that are waived for a cause, but perhaps wrongly: not every occurrence was
/// examined, or a fault with all clocks right lies within a witness that a wrong clock excuses.
fn doubtful_waivers(Assessment { findings, faults, excuses, .. }: &Assessment<'_>) -> Vec<Gap> {
    let mut gaps = Vec::new();
    for finding in findings {
        let (kind, Status::Waived(setting)) = (finding.kind, finding.status) else { continue };
        let mut suspects =
            faults.iter().filter(|it| setting == "clock_error" && finding.overlaps(it));
        let rival = suspects.find(|it| excuses.waiver(kind, Interval::of_fault(it)).is_none());
        let gap = if let Some(rival) = rival {
            Gap::new(format!("{kind} may come from {} or from a wrong clock", rival.fault))
                .advice("keep clock faults within the bound")
        } else if finding.unexamined > 0 {
            let count = finding.unexamined;
            Gap::new(format!("{count} more occurrences of {kind} were not traced to a fault"))
                .advice("repeat the run with fewer faults, or for less time")
        } else {
            continue;
        };
        gaps.push(gap.of(finding.guarantees[0]).caused_by(GapCause::Suspicious));
    }
    gaps
}

/// Reports the checkers that had nothing to check.
fn vacuous_checks(assessment: &Assessment<'_>) -> Vec<Gap> {
    let undecided = assessment.analyses().flat_map(|analysis| &analysis.undecided);
    undecided.filter_map(|part| part.missing()).map(too_little).collect()
}

/// Creates a gap of a run that tested too little.
fn too_little(reason: impl AsRef<str>) -> Gap {
    Gap::new(reason).caused_by(GapCause::TooLittleTested)
}

impl Assessment<'_> {
    /// Returns what the run could not judge: the gaps that are no failures of deposed's, and the checks
    /// that had something to check and stayed undecided.
    pub fn unjudged(&self) -> Vec<Unjudged> {
        // A store that cannot start makes the healing of a fault fail, and with it the run.
        let is_down = self.findings.iter().any(|it| *it.kind == AnomalyKind::CannotRestart);
        let was_cut_short = !is_down && self.gaps.iter().any(|gap| gap.cause == GapCause::Harness);
        let casts_doubt = |gap: &&Gap| match gap.cause {
            GapCause::Suspicious => true,
            GapCause::Store | GapCause::Harness => !was_cut_short,
            GapCause::Records | GapCause::TooLittleTested => false,
        };
        let gaps = self.gaps.iter().filter(casts_doubt);
        let mut open = Vec::from_iter(gaps.map(|gap| (gap.reason.clone(), gap.guarantee)));
        for check in self.analyses().filter(|_| !was_cut_short) {
            let Some(part) = check.undecided.iter().find(|part| part.missing().is_none()) else {
                continue;
            };
            let reason = format!("not decided by {}: {}", check.checker, part.reason);
            let of_workload = self.run.plan.workload.guarantees_of(check.workload.as_deref());
            match check.guarantee {
                None if !of_workload.is_empty() => {
                    open.extend(of_workload.iter().map(|&it| (reason.clone(), Some(it))));
                }
                own => open.push((reason, own)),
            }
        }
        let impact = |guarantee| match guarantee {
            Some(Guarantee::Recovery) if self.recovery.stayed_down() => Impact::Availability,
            Some(Guarantee::Progress) => Impact::Availability,
            Some(Guarantee::Recovery | Guarantee::NoCrash) => Impact::Operations,
            _ => Impact::Safety,
        };
        let unjudged =
            |(reason, guarantee)| Unjudged { reason, guarantee, impact: impact(guarantee) };
        open.into_iter().map(unjudged).collect()
    }
}

#[cfg(test)]
mod tests {
    use deposed_checkers::{Budget, Checker};

    use super::*;
    use crate::script::{history, plan};
    use crate::{Check, Crash, Crashes, RunRecord};

    #[test]
    fn an_early_end_explains_what_is_missing_but_not_what_the_store_did() {
        let ending = crate::Ending::Infrastructure { reason: "n2 went away".into() };
        let (plan, record) = (&plan(), &RunRecord { ending, ..RunRecord::default() });
        for (script, doubts) in [("ok:n1 refuse:n2", 0), ("ok:n1 unparsed:n1 refuse:n2", 1)] {
            let (history, crashes) = (&history(script), &Crashes::default());
            let assessment = Assessment::new(Run { plan, record, history, crashes, checks: &[] });
            assert_eq!(assessment.unjudged().len(), doubts, "{script}");
        }
    }

    #[test]
    fn writes_that_succeed_only_in_the_end_cast_doubt_unless_they_failed_under_a_fault() {
        for (load, doubts) in
            [("kill:n1 refuse-write:n1 heal:n1", 0), ("kill:n1 heal:n1 refuse-write:n1", 1)]
        {
            let history = &history(&format!("ok:n1 ok:n2 {load} final: ok-write:n1 ok:n1 ok:n2"));
            let (plan, record, crashes) = (&plan(), &RunRecord::default(), &Crashes::default());
            let assessment = Assessment::new(Run { plan, record, history, crashes, checks: &[] });
            assert_eq!(assessment.unjudged().len(), doubts, "{load}");
        }
    }

    #[test]
    fn a_healing_that_failed_is_made_up_for_unless_the_store_could_not_start() {
        let impacts = |found| {
            let (plan, history) = (&plan(), &history("ok-write:n1 ok:n2 kill:n1"));
            let (crashes, record) =
                (&Crashes { found, ..Crashes::default() }, &RunRecord::default());
            let analysis = crashes.check(history, &Budget::unlimited());
            let checks = &[Check { analysis, elapsed_ms: 0 }];
            let unjudged =
                Assessment::new(Run { plan, record, history, crashes, checks }).unjudged();
            Vec::from_iter(unjudged.iter().map(|it| it.impact))
        };
        assert_eq!(impacts(Vec::new()), []);
        let refusal = Crash { kind: AnomalyKind::CannotRestart, ..Crash::on("n1") };
        assert!(impacts(vec![refusal]).contains(&Impact::Safety));
    }
}
