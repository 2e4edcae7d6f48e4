//! Finds the reasons why the absence of anomalies in a run may mean nothing.
//!
//! Each module looks at one kind of evidence. Every gap prevents `valid`.

mod crashes;
mod disks;
mod ending;
mod faults;
mod leadership;
mod load;
mod recovery;
mod stalls;

use crate::{Assessment, Gap, Run};
pub(crate) use disks::full_disk;

/// Returns the gaps of a run, likely causes before their consequences.
pub(crate) fn find(assessment: &Assessment<'_>) -> Vec<Gap> {
    let sources = [
        disks::gaps,
        ending::gaps,
        stalls::gaps,
        crashes::gaps,
        recovery::gaps,
        load::gaps,
        faults::gaps,
        leadership::gaps,
        vacuous_checks,
    ];
    // The other gaps of a run without load would only restate why it had none.
    let causes = [disks::gaps, ending::gaps, crashes::gaps, faults::unhealed];
    let Run { record, history, .. } = assessment.run;
    let sources = if record.ended_before_load(history) { &causes[..] } else { &sources[..] };
    sources.iter().flat_map(|gaps| gaps(assessment)).collect()
}

/// Reports the checkers that had nothing to check.
fn vacuous_checks(assessment: &Assessment<'_>) -> Vec<Gap> {
    let undecided = assessment.analyses().flat_map(|analysis| &analysis.undecided);
    undecided.filter_map(|part| part.missing()).map(Gap::new).collect()
}
