//! The situation in which the nodes disturb their own links and restart the store, faster than a controller
//! could order it.

use std::collections::BTreeSet;
use std::time::Duration;

use deposed_core::FaultFamily::{Crash, Membership, Operation, Partition};
use deposed_core::StormRule;
use deposed_core::scenario::{Condition, Load};
use deposed_history::disturbance::Processes;
use rand::seq::IndexedRandom;

use super::planner::Planner;
use crate::campaign::trial::Topic;
use crate::validate::cluster::{TargetRule, UsableFault};

/// The bounds of the length of an episode, in failover times. It is to have room for many elections.
const LENGTH: (f64, f64) = (12.0, 36.0);
/// The longest episode on a slow store, which must also leave time for others with other rates.
const LENGTH_MAX: Duration = Duration::from_secs(150);
/// The number of operations in an episode that has any.
const OPERATIONS: u32 = 4;

/// The fault that is injected during an episode of a storm, if any.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OtherFault {
    None,
    /// The leader is cut off for a while. One with a long lease may outlast every closure of a single link.
    Failover,
    Operations,
    /// A node leaves and returns. That stops and starts it in an order which restarts must not disturb.
    ChangeOfMembers,
}

/// Plays one episode, and returns the time that it is expected to take.
pub(super) fn episode<'a>(p: &mut Planner<'a>, storm: &'a UsableFault) -> Duration {
    let length = p.time(LENGTH.0, LENGTH.1).min(LENGTH_MAX);
    let mut operations = Vec::from_iter(p.faults.iter().filter(|fault| {
        let keeps_store_running = fault.effect.processes == Processes::Operated;
        fault.operation.is_some()
            && keeps_store_running
            && fault.targets.contains(&TargetRule::SameNode)
    }));
    operations.retain(|_| !p.avoided.contains(&Operation));
    let removal = p.cluster.membership().filter(|_| !p.avoided.contains(&Membership));

    let partition = p.plain(Partition).filter(|_| p.cluster.can_move_leader);

    let mut other_faults = vec![(OtherFault::None, 4.0)];
    other_faults.extend(partition.map(|_| (OtherFault::Failover, 3.0)));
    other_faults.extend((!operations.is_empty()).then_some((OtherFault::Operations, 2.0)));
    other_faults.extend(removal.map(|_| (OtherFault::ChangeOfMembers, 1.0)));
    let describe = |&(other_fault, weight): &_| (format!("storm: {other_fault:?}"), weight);
    let (other_fault, _) = p.pick(Topic::Parameter, other_faults, describe).expect("there is one");

    let mut rules = BTreeSet::from(StormRule::ALL);
    let may_crash = p.cluster.plain(Crash).is_some() && !p.avoided.contains(&Crash);
    if !may_crash || other_fault == OtherFault::ChangeOfMembers {
        rules.remove(&StormRule::Restart);
    }
    // The node for the other fault is chosen while the store can still say who leads.
    let is_failover = other_fault == OtherFault::Failover;
    p.aim_at(if is_failover { TargetRule::LEADER } else { TargetRule::FOLLOWER });
    p.set_load(Load::Normal);
    p.inject_with(storm, TargetRule::All, StormRule::option_for(&rules), None);
    match other_fault {
        OtherFault::None => p.sleep(length),
        OtherFault::Failover => {
            let partition = partition.expect("this was among the choices");
            let cut = p.optionally(|p| p.inject(partition, TargetRule::SameNode));
            p.sleep(length / 3);
            p.heal(&cut);
            p.sleep(length * 2 / 3);
        }
        OtherFault::Operations => {
            for _ in 0..OPERATIONS {
                let operation = *operations.choose(p.rng).expect("there is one");
                p.sleep(length / OPERATIONS);
                p.optionally(|p| p.inject(operation, TargetRule::SameNode));
            }
        }
        OtherFault::ChangeOfMembers => {
            let removal = removal.expect("this was among the choices");
            let removal =
                p.optionally(|p| p.inject_with(removal, TargetRule::SameNode, None, None));
            p.wait([Condition::Fired(removal.name.clone())], length / 2);
            p.heal(&removal);
            p.running.push(removal.name);
            p.sleep(length / 2);
        }
    }
    p.restore();
    p.finish();
    length + p.failovers(2)
}
