//! The checkers that every run gets, whatever its workload.

use deposed_checkers::{Checker, Stats};

use crate::record::RunRecord;
use deposed_core::plan::Plan;

/// Returns the checkers that apply to every run, in addition to those of its workload.
pub fn checkers<'a>(plan: &'a Plan, _record: &'a RunRecord) -> Vec<Box<dyn Checker + 'a>> {
    vec![Box::new(Stats { required: plan.required.faults.clone() })]
}
