//! Gaps of a run in which the store died or stayed down for a reason that is not known.

use super::Gap;
use crate::Assessment;

pub(super) fn gaps(assessment: &Assessment<'_>) -> Vec<Gap> {
    assessment.run.crashes.gaps.clone()
}
