//! Scenarios that play the same experiments many times, so that something rare shows in a single run.

use super::Scenario;

impl Scenario {
    /// Returns this scenario `rounds` times in a row, or `None` if a fault cannot be had twice, as an
    /// upgrade or a first start.
    pub fn repeated(&self, rounds: usize) -> Option<Self> {
        let has_unique_fault =
            self.faults().any(|fault| fault.is_upgrade() || fault.is_at_first_start());
        (!has_unique_fault).then(|| self.times(rounds))
    }

    /// Returns the experiments that the scenario repeats, and how often. Most scenarios have one round.
    pub fn round(&self) -> (Self, usize) {
        let all = &self.experiments;
        let repeats_after = |&length: &usize| {
            all.len().is_multiple_of(length) && all[length..] == all[..all.len() - length]
        };
        let length = (1..all.len()).find(repeats_after).unwrap_or(all.len());
        (self.with_experiments(all[..length].to_vec()), all.len().checked_div(length).unwrap_or(1))
    }

    pub(super) fn times(&self, rounds: usize) -> Self {
        self.with_experiments(
            std::iter::repeat_n(self.experiments.clone(), rounds).flatten().collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::scenario;

    #[test]
    fn all_rounds_are_simplified_alike() {
        let once = scenario(json!([{ "inject": "clock:victim" }, { "inject": "pause:victim" }]));
        let often = once.repeated(5).unwrap();
        assert_eq!((once.round().1, often.round().1, often.errors().len()), (1, 5, 0));
        let without_clock = |candidate: &super::Scenario| {
            candidate.faults().map(ToString::to_string).eq(["pause:victim"; 5])
        };
        assert!(often.simpler().iter().any(without_clock));
        assert_eq!(scenario(json!([{ "inject": "upgrade" }])).repeated(5), None);
    }
}
