//! Finds the reasons why the absence of anomalies in a run may mean nothing.
//!
//! Each module looks at one kind of evidence. Every gap prevents `valid`.

mod disks;
mod ending;
mod faults;
mod leadership;
mod load;
mod recovery;
mod stalls;

use crate::{Assessment, Gap, Interval, Run, Status};
pub(crate) use disks::full_disk;

/// Returns the gaps of a run, likely causes before their consequences.
pub(crate) fn find(assessment: &Assessment<'_>) -> Vec<Gap> {
    let sources = [
        disks::gaps,
        ending::gaps,
        stalls::gaps,
        unexplained_deaths,
        recovery::gaps,
        recovery::recurring_lapses,
        load::gaps,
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
    assessment.run.crashes.gaps.clone()
}

/// Reports the anomalies that are waived for a wrong clock, although a fault with all clocks right
/// may have caused some: one within a witness, or any if not every occurrence has a witness.
fn doubtful_waivers(Assessment { findings, faults, excuses, .. }: &Assessment<'_>) -> Vec<Gap> {
    let mut gaps = Vec::new();
    for finding in findings.iter().filter(|it| it.status == Status::Waived("clock_error")) {
        let (kind, is_sample) = (finding.kind, finding.count > finding.spans.len() as u64);
        let mut suspects = faults.iter().filter(|it| is_sample || finding.overlaps(it));
        if let Some(it) = suspects.find(|it| excuses.waiver(kind, Interval::of_fault(it)).is_none())
        {
            let gap = Gap::new(format!("{kind} may come from {} or from a wrong clock", it.fault));
            gaps.push(gap.of(finding.guarantees[0]).advice("keep clock faults within the bound"));
        }
    }
    gaps
}

/// Reports the checkers that had nothing to check.
fn vacuous_checks(assessment: &Assessment<'_>) -> Vec<Gap> {
    let undecided = assessment.analyses().flat_map(|analysis| &analysis.undecided);
    undecided.filter_map(|part| part.missing()).map(Gap::new).collect()
}
