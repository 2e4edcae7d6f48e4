//! The use of a store's administrative operations, apart from those that meet a fault.

use std::time::Duration;

use deposed_core::scenario::Condition;
use rand::seq::SliceRandom;

use super::moves;
use super::planner::Planner;
use crate::validate::cluster::TargetRule;

/// The least time from one operation to the next, in a walk that has nothing else.
const INTERVAL: Duration = Duration::from_millis(100);

/// Leaves the store alone for a third of `time`, and then runs its operations one after another.
/// Those that only a leader takes are left out, since they interrupt the load.
pub(super) fn one_after_another(p: &mut Planner<'_>, time: Duration) {
    let mut operations = moves::on(p, TargetRule::FOLLOWER, |fault| fault.operation.is_some());
    if operations.is_empty() {
        return;
    }
    p.sleep(time / 3);
    for _ in 0..time.div_duration_f64(INTERVAL * operations.len() as u32) as usize {
        operations.shuffle(p.rng);
        let target = p.any_node();
        p.aim_at(target);
        for &(operation, _) in &operations {
            let running = p.optionally(|p| p.inject(operation, target));
            p.wait([Condition::Done(running.name)], time);
            p.sleep(INTERVAL);
        }
    }
    p.finish();
}
