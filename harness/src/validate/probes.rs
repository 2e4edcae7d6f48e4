//! Tells the search which faults would begin a probe, so that it can keep those apart.
//!
//! After a fault under which a guarantee is not promised, the rest of a trial says nothing about that guarantee.

use std::collections::{BTreeMap, BTreeSet};

use deposed_checkers::{Guarantee, Guarantees, Waived};
use deposed_core::{ChaCha8Rng, FaultFamily};
use rand::RngExt;

use super::baseline::Part;
use super::cluster::SizedCluster;
use super::timers::{Skew, Timers};

/// The guarantees that a store promises, but not under some faults.
#[derive(Debug, Clone, Default)]
pub(super) struct Probes {
    /// For each family of the store's faults, the guarantees that one of them would end.
    pub(super) by_family: BTreeMap<FaultFamily, BTreeSet<Guarantee>>,
    /// The clock faults that exceed the store's bounds, and the guarantees that they would end.
    skews: Vec<Skew>,
    by_skews: BTreeSet<Guarantee>,
}

impl Probes {
    /// Reads the waivers of a store. `tested` are the guarantees of its workloads, and `shows_lag` says whether
    /// a run can see that a replica has caught up.
    pub(super) fn new(
        settings: &Guarantees,
        cluster: &SizedCluster,
        timers: Timers,
        tested: &BTreeSet<Guarantee>,
        shows_lag: bool,
    ) -> Self {
        let always = settings.waived_always();
        let is_tested = |guarantee: &Guarantee| {
            tested.contains(guarantee)
                || matches!(
                    guarantee,
                    Guarantee::Convergence
                        | Guarantee::Recovery
                        | Guarantee::Progress
                        | Guarantee::Damage
                )
                || *guarantee == Guarantee::OneLeader && cluster.can_move_leader
        };
        let ended = |waived: &Waived| {
            BTreeSet::from_iter(
                waived
                    .guarantees()
                    .filter(|guarantee| is_tested(guarantee) && !always.contains(*guarantee)),
            )
        };
        let by_skews = ended(&settings.waived_beyond_clock_bounds());
        let mut by_family = BTreeMap::<_, BTreeSet<_>>::new();
        for fault in &cluster.faults {
            let own = by_family.entry(fault.family).or_default();
            own.extend(ended(&settings.waived_under(fault.effect)));
            // A suspend challenges a lease only if it outlasts that lease.
            if fault.family == FaultFamily::Suspend && timers.exceeds_clock_error(timers.long()) {
                own.extend(&by_skews);
            }
            if fault.family == FaultFamily::Damage && !shows_lag {
                own.extend(ended(&settings.waived_after_amnesia()));
            }
        }
        let mut skews = Vec::from(Skew::ALL);
        skews.retain(|skew| !by_skews.is_empty() && skew.may_exceed(settings));
        Self { by_family, skews, by_skews }
    }

    /// Returns the guarantees that some faults would end.
    pub(super) fn ended_by(&self, parts: impl IntoIterator<Item = Part>) -> BTreeSet<Guarantee> {
        let mut ended = BTreeSet::new();
        for (family, skew) in parts {
            ended.extend(self.by_family.get(&family).into_iter().flatten());
            if skew.is_some_and(|skew| self.is_beyond_bounds(skew)) {
                ended.extend(&self.by_skews);
            }
        }
        ended
    }

    /// Returns whether a clock fault would end a guarantee.
    pub(super) fn is_beyond_bounds(&self, skew: Skew) -> bool {
        self.skews.contains(&skew)
    }

    /// Returns the families that would end more guarantees than those that a trial has `ended` anyway. The
    /// endings of its experiments do without them.
    pub(super) fn families_beyond(&self, ended: &BTreeSet<Guarantee>) -> BTreeSet<FaultFamily> {
        let families = self.by_family.iter().filter(|(_, own)| !own.is_subset(ended));
        families.map(|(&family, _)| family).collect()
    }

    /// Draws the families that a walk leaves out. Each set of guarantees is judged throughout half of the walks,
    /// unless no fault at all would be left.
    pub(super) fn draw_left_out(&self, rng: &mut ChaCha8Rng) -> BTreeSet<FaultFamily> {
        let mut left_out = BTreeSet::new();
        for spared in BTreeSet::from_iter(self.by_family.values().filter(|ended| !ended.is_empty()))
        {
            let ending = self.by_family.iter().filter(|(_, ended)| spared.is_subset(ended));
            let together = &left_out | &BTreeSet::from_iter(ending.map(|(&family, _)| family));
            if together.len() < self.by_family.len() && rng.random() {
                left_out = together;
            }
        }
        left_out
    }
}
