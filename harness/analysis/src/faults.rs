//! The families of recorded injections, and the actions among them that a store may refuse.

use std::collections::BTreeSet;

use deposed_core::FaultFamily;
use deposed_core::plan::Plan;
use deposed_history::{Effect, History, Injection, injections};

use crate::Interval;

/// Returns whether a recorded injection has the effect of a family. A power loss is also a crash,
/// and damage a disk fault.
pub fn acts_as(injection: &Injection, wanted: FaultFamily) -> bool {
    let own = FaultFamily::of_injection(injection);
    use FaultFamily::{Crash, Damage, Disk, PowerLoss};
    own == wanted || matches!((own, wanted), (PowerLoss, Crash) | (Damage, Disk))
}

/// Returns the administrative actions, such as a defragmentation, that were only ever tried under
/// another fault. A store may rightly refuse them then.
pub(crate) fn refused_actions(plan: &Plan, history: &History) -> BTreeSet<String> {
    let injections = injections(history);
    let (actions, faults): (Vec<_>, Vec<_>) = (injections.iter())
        .filter(|injection| injection.effect() != Effect::Skipped)
        .partition(|injection| plan.system.actions.contains(&injection.fault));
    let is_under_fault = |action: &Injection| {
        let mut proven = faults.iter().filter(|fault| fault.effect() == Effect::Proven);
        proven.any(|fault| Interval::of_fault(fault).overlaps(Interval::of_fault(action)))
    };
    let mut refused: BTreeSet<_> = actions.iter().map(|action| action.fault.clone()).collect();
    for action in actions.iter().filter(|action| !is_under_fault(action)) {
        refused.remove(&action.fault);
    }
    refused
}
