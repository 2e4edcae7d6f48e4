//! The order in which a fault that was specified without a target visits the roles of a cluster.

use deposed_core::TargetBias::{self, Followers, Leader, Majority};
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;

/// The targets of one fault. They are dealt in shuffled rounds rather than drawn independently, so
/// that a run with only a few injections does not repeat one target and miss the others.
///
/// Each round begins with the leader, because a short run has time for nothing else.
pub(super) struct Rotation {
    others: Vec<TargetBias>,
    /// The rest of the current round, last first.
    round: Vec<TargetBias>,
}

impl Rotation {
    /// Creates a rotation. Only a fault that restarts services is worth a turn on a majority: pausing
    /// one would test nothing but patience.
    pub(super) fn new(includes_majority: bool) -> Self {
        let others = if includes_majority { vec![Followers, Majority] } else { vec![Followers] };
        Self { others, round: Vec::new() }
    }

    /// Returns the target of the next injection.
    pub(super) fn current(&self) -> TargetBias {
        self.round.last().copied().unwrap_or(Leader)
    }

    /// Moves on after an injection.
    pub(super) fn advance(&mut self, rng: &mut ChaCha8Rng) {
        if self.round.pop().is_none() {
            self.round.clone_from(&self.others);
            self.round.shuffle(rng);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng;

    use super::*;

    fn deal(includes_majority: bool, seed: u64, count: usize) -> Vec<TargetBias> {
        let mut rotation = Rotation::new(includes_majority);
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let next = |_| {
            let bias = rotation.current();
            rotation.advance(rng);
            bias
        };
        (0..count).map(next).collect()
    }

    #[test]
    fn every_round_starts_with_the_leader_and_visits_every_role() {
        assert_eq!(deal(false, 1, 4), [Leader, Followers, Leader, Followers]);
        let mut orders = BTreeSet::new();
        for seed in 0..20 {
            for round in deal(true, seed, 9).chunks(3) {
                assert!(matches!(
                    round,
                    [Leader, Followers, Majority] | [Leader, Majority, Followers]
                ));
                orders.insert(round[1] == Majority);
            }
        }
        assert_eq!(orders.len(), 2);
    }
}
