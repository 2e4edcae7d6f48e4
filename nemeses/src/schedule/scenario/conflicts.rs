//! Finds the faults of a scenario that could not be injected, before anything runs.
//!
//! The steps are played against the locks that a run uses. A role stands in for its nodes, so only
//! conflicts that are certain are found: `pause:victim` meets `clock:victim`, but not `clock:leader`.

use std::collections::BTreeMap;

use deposed_core::scenario::{Scenario, Step};

use super::injections;
use crate::schedule::fault::Fault;
use crate::schedule::locks::TargetLocks;

/// Returns one message for each step whose fault conflicts with one that is active then. `faults` are
/// those of the [`injections`] that are well-formed. A walk has none, since it skips such steps.
pub(super) fn errors(scenario: &Scenario, faults: &[Fault]) -> Vec<String> {
    let injections = injections(scenario);
    if scenario.walk || injections.len() != faults.len() {
        return Vec::new();
    }
    let faults = BTreeMap::from_iter(injections.iter().map(|(position, _)| *position).zip(faults));
    let (locks, mut errors, mut victims) = (TargetLocks::default(), Vec::new(), 0);
    for (position, step) in scenario.steps.iter().enumerate() {
        match step {
            Step::Inject { .. } => {
                let fault = faults[&position];
                let lasting_roles =
                    fault.spec.roles().into_iter().filter(|role| !role.follows_events());
                let mut nodes = fault.spec.named_nodes();
                nodes.extend(lasting_roles.map(|role| format!("{role} {victims}")));
                if !locks.try_nest(position as u32, fault.footprint(), &nodes) {
                    errors.push(format!(
                        "step {} ({step}): it conflicts with an active fault; heal that one first",
                        position + 1
                    ));
                }
                if fault.kind.instantaneous || fault.is_at_first_start() {
                    locks.unlock(position as u32);
                }
            }
            Step::Heal { name } => {
                if let Some(injected) = scenario.injection(name, position) {
                    locks.unlock(injected as u32);
                }
            }
            Step::Victim(_) => victims += 1,
            _ => {}
        }
    }
    errors
}
