//! The checkers that every run gets, whatever its workload.

mod convergence;
mod positions;

use deposed_checkers::{Checker, Stats};

use crate::record::RunRecord;
use deposed_core::plan::Plan;
use deposed_history::{History, state_samples};

/// Returns the checkers that apply to every run, in addition to those of its workload.
pub fn checkers<'a>(
    plan: &'a Plan,
    record: &'a RunRecord,
    history: &History,
) -> Vec<Box<dyn Checker + 'a>> {
    let limit = plan.limits.convergence_time();
    let mut checkers: Vec<Box<dyn Checker>> = vec![
        Box::new(Stats { required: plan.required.faults.clone() }),
        Box::new(convergence::Convergence { limit }),
    ];
    if state_samples(history).is_some() {
        checkers.push(Box::new(positions::Positions { limit, record }));
    }
    checkers
}
