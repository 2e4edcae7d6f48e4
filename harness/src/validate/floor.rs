//! The floor: the long faults that every validation plays before anything else.
//!
//! A fault that ends before any timer runs out tests little. So each family strikes the leader and a
//! follower for [longer than all timers](Timers::long), whatever the seed.

use std::time::Duration;

use deposed_core::FaultFamily::{self, Clock, Damage, Partition, Pause, PowerLoss};

use super::layout::{Fault, Layout, Target};
use super::store::{Setup, Store};
use super::timers::{Skew, Timers};

/// The floor comes before everything else in the first of this many parts of the budget.
pub(super) const FLOOR_PARTS: u32 = 3;
/// The default budget, unless the floor needs more.
const DEFAULT_BUDGET: Duration = Duration::from_secs(20 * 60);
/// The most long faults in one trial, so that several workers can share the floor.
const FAULTS_PER_TRIAL: usize = 4;
/// The time that injecting a fault and recovering from it is expected to take.
const RECOVERY: Duration = Duration::from_secs(2);
/// The time that a trial is expected to take for its setup, its final reads and its checks.
const TRIAL_OVERHEAD: Duration = Duration::from_secs(10);

/// A fault's family and, for a clock fault, its skew.
pub(super) type Part = (FaultFamily, Option<Skew>);

/// The faults after which an old leader may still act as one. Every setup meets them.
const DEPOSING: [Part; 4] = [
    (Pause, None),
    (Partition, None),
    (Clock, Some(Skew::LargeJumpBack)),
    (Clock, Some(Skew::LargeJumpAhead)),
];
const OTHER_SKEWS: [Skew; 4] = [Skew::SmallJumpBack, Skew::SmallJumpAhead, Skew::Slow, Skew::Fast];
/// The pairs in which a clock hides from its node for how long that has been away.
const PAIRS: [[Part; 2]; 5] = [
    [(Clock, Some(Skew::SmallJumpBack)), (Partition, None)],
    [(Clock, Some(Skew::LargeJumpBack)), (Partition, None)],
    [(Partition, None), (Clock, Some(Skew::LargeJumpBack))],
    [(Clock, Some(Skew::Slow)), (Partition, None)],
    [(Clock, Some(Skew::Slow)), (Pause, None)],
];

/// One or two faults that stay on their nodes for longer than every timer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LongFault {
    pub(super) target: Target,
    /// The faults, in the order of their injection.
    pub(super) parts: Vec<Part>,
}

impl LongFault {
    /// Returns those that a layout allows, the most telling first.
    pub(super) fn all(layout: &Layout) -> Vec<Self> {
        let mut basic = Vec::from(DEPOSING);
        for family in layout.faults.iter().map(|fault| fault.family) {
            if basic.iter().all(|part| part.0 != family) {
                basic.push((family, None));
            }
        }
        let first = if layout.can_move_leader { Target::LEADER } else { Target::FOLLOWER };
        let alone = |target| move |&part: &Part| Self { target, parts: vec![part] };
        let mut all = Vec::from_iter(basic.iter().map(alone(first)));
        // What only a minority loses, the others replace.
        all.push(Self { target: Target::All, parts: vec![(PowerLoss, None)] });
        all.extend(OTHER_SKEWS.map(|skew| (Clock, Some(skew))).iter().map(alone(first)));
        all.extend(PAIRS.map(|pair| Self { target: first, parts: pair.into() }));
        if layout.can_move_leader {
            all.extend(basic.iter().map(alone(Target::FOLLOWER)));
        }
        let exists = |long: &Self, part| layout.faults.iter().any(|it| long.can_use(it, part));
        all.retain(|long| long.parts.iter().all(|&part| exists(long, part)));
        all
    }

    /// Whether a fault can be one of the parts. Damage is done at once, and operations end by themselves.
    pub(super) fn can_use(&self, fault: &Fault, (family, skew): Part) -> bool {
        let can_last = !fault.is_event && family != Damage && fault.targets.contains(&self.target);
        can_last && fault.family == family && skew.is_none_or(|it| fault.skews.contains(&it))
    }

    /// Whether it puts a clock off by more than a store may declare as its bound.
    fn has_large_skew(&self) -> bool {
        self.parts.iter().any(|part| part.1.is_some_and(|skew| !skew.is_small()))
    }

    /// The name in the ledger: `Clock Slow and Pause on leader`.
    pub(super) fn name(&self) -> String {
        let name = |(family, skew): &Part| match skew {
            Some(skew) => format!("{family:?} {skew:?}"),
            None => format!("{family:?}"),
        };
        let parts = Vec::from_iter(self.parts.iter().map(name));
        format!("{} on {}", parts.join(" and "), self.target.name())
    }

    /// The time that one is expected to take, with the calm after it.
    pub(super) fn time(timers: Timers) -> Duration {
        timers.long() + timers.calm() + RECOVERY
    }
}

/// Returns the floor of a store in order, divided into trials. `layout` has the faults that work.
pub(super) fn trials(store: &Store, layout: &Layout) -> Vec<(Setup, Vec<LongFault>)> {
    let (all, setups) = (LongFault::all(layout), store.setups());
    let is_deposing = |long: &&LongFault| {
        long.target == all[0].target && matches!(long.parts[..], [only] if DEPOSING.contains(&only))
    };
    let (deposing, others) = all.split_at(all.iter().take_while(is_deposing).count());
    let mut trials = Vec::from_iter(setups.iter().map(|setup| (setup.clone(), deposing.to_vec())));
    if let Some(main) = setups.first() {
        trials.extend(others.chunks(FAULTS_PER_TRIAL).map(|some| (main.clone(), some.to_vec())));
    }
    trials.retain(|(_, faults)| !faults.is_empty());
    // A clock beyond the store's bound excuses what follows it for a while, so it comes last.
    trials.iter_mut().for_each(|(_, faults)| faults.sort_by_key(LongFault::has_large_skew));
    trials
}

/// The size of a store's floor.
pub(crate) struct Estimate {
    pub(crate) faults: usize,
    /// The length of each.
    pub(crate) length: Duration,
    /// The time until all workers together have played them.
    pub(crate) time: Duration,
}

impl Estimate {
    /// The least budget, in whole minutes, whose first part has room for the floor.
    pub(crate) fn budget(&self) -> Duration {
        Duration::from_secs((self.time * FLOOR_PARTS).as_secs().next_multiple_of(60))
    }

    /// The budget of a validation for which the user gives none.
    pub(crate) fn default_budget(&self) -> Duration {
        self.budget().max(DEFAULT_BUDGET)
    }
}

/// Estimates the floor of a store for a number of workers.
pub(crate) fn estimate(store: &Store, jobs: usize) -> Estimate {
    let (trials, mut busy) = (trials(store, &store.layouts[0]), vec![Duration::ZERO; jobs.max(1)]);
    for (_, faults) in &trials {
        busy.sort_unstable();
        busy[0] += LongFault::time(store.timers) * faults.len() as u32 + TRIAL_OVERHEAD;
    }
    Estimate {
        faults: trials.iter().map(|(_, faults)| faults.len()).sum(),
        length: store.timers.long(),
        time: busy.into_iter().max().unwrap_or_default(),
    }
}
