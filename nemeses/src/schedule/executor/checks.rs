//! Finds the parts of a scenario that a cluster and its system cannot provide, before anything runs.

use std::collections::BTreeMap;

use deposed_core::scenario::{Condition, Experiment, Load, Role, Scenario, Step, Victim};
use deposed_core::{FaultSpec, Node, System};

use super::{first_start, replicas};
use crate::schedule::fault::Fault;
use crate::schedule::locks::TargetLocks;

/// Returns one message for each problem. `faults` are those of the scenario's injections that are well-formed.
pub(crate) fn errors(
    scenario: &Scenario,
    faults: &BTreeMap<FaultSpec, Fault>,
    nodes: &[Node],
    system: &dyn System,
) -> Vec<String> {
    let mut errors = scenario.errors();
    errors.extend(first_start::errors(scenario, faults, nodes, system));
    for (index, experiment) in scenario.experiments.iter().enumerate() {
        let conflicts = conflicts(experiment, faults);
        errors.extend(conflicts.iter().map(|conflict| scenario.prefix_for(index) + conflict));
    }

    let mut roles = Vec::from_iter(faults.values().flat_map(|fault| fault.spec.roles()));
    let is_about_leader = |rule| matches!(rule, Victim::Leader | Victim::FormerLeader);
    let mut needs_leader = is_about_leader(scenario.victim);
    for step in scenario.steps() {
        needs_leader |= step.conditions().contains(&Condition::Failover);
        roles.extend(step.conditions().iter().filter_map(Condition::role));
        match step {
            Step::Load(Load::Burst(role)) | Step::Lead { role, .. } => roles.push(*role),
            Step::Victim(rule) => needs_leader |= is_about_leader(*rule),
            _ => {}
        }
    }
    let size = replicas(nodes, system).len();
    for role in Role::ALL.into_iter().filter(|role| roles.contains(role)) {
        needs_leader |= matches!(role, Role::Leader | Role::Successor | Role::FormerLeader);
        if size < role.min_nodes() {
            let needed = role.min_nodes();
            errors.push(format!("the role `{role}` needs at least {needed} replicas, not {size}"));
        }
    }
    let mut conditions = scenario.demanded_steps().flat_map(Step::conditions);
    let needs_positions = conditions
        .any(|condition| matches!(condition, Condition::CaughtUp(_) | Condition::Compared));
    if needs_positions && system.state_source().is_none() {
        errors.push(format!(
            "`caught-up` and `compared` need the positions of the replicas of {}; add [state] to its description",
            system.name()
        ));
    }
    if needs_leader && system.primaries().is_none() {
        errors.push(format!(
            "the scenario needs to know the leader of {}; add [primaries] to its description if it has one",
            system.name()
        ));
    }
    errors
}

/// Returns one message for each demanded step whose fault conflicts with one that is active then.
///
/// The steps are played against the locks that a run uses. A role stands in for its nodes, so only
/// conflicts that are certain are found: `pause:victim` meets `clock:victim`, but not `clock:leader`.
fn conflicts(experiment: &Experiment, faults: &BTreeMap<FaultSpec, Fault>) -> Vec<String> {
    let mut locks = TargetLocks::default();
    let mut errors = Vec::new();
    let mut victims = 0;
    for (position, step) in experiment.steps().enumerate() {
        if position == experiment.ending_start() {
            locks = TargetLocks::default();
        }
        match step {
            Step::Inject { fault, .. } => {
                let Some(fault) = faults.get(fault) else { continue };
                let lasting_roles =
                    fault.spec.roles().into_iter().filter(|role| !role.follows_events());
                let mut nodes = fault.spec.named_nodes();
                nodes.extend(lasting_roles.map(|role| format!("{role} {victims}")));
                let is_demanded = step.is_required() && !experiment.is_optional;
                if !locks.try_nest(position as u32, fault.footprint(), &nodes) && is_demanded {
                    errors.push(format!(
                        "step {} ({step}): it conflicts with an active fault; heal that one first",
                        position + 1
                    ));
                }
                if fault.kind.instantaneous || fault.spec.is_at_first_start() {
                    locks.unlock(position as u32);
                }
            }
            Step::Heal { name } => {
                if let Some(injected) = experiment.injection(name, position) {
                    locks.unlock(injected as u32);
                }
            }
            Step::Victim(_) => victims += 1,
            _ => {}
        }
    }
    errors
}
