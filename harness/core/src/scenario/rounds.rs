//! Scenarios that play the same steps many times, so that something rare shows in a single run.

use std::time::Duration;

use super::{Condition, Load, Scenario, Step};

/// The time that the store gets to serve again after a round.
const RECOVERY: Duration = Duration::from_secs(30);

impl Scenario {
    /// Returns this scenario `rounds` times in a row. Each round ends by healing its faults and waiting
    /// for the store. Returns `None` if a fault cannot be had twice, as an upgrade or a first start.
    pub fn repeated(&self, rounds: usize) -> Option<Self> {
        if self.faults().any(|fault| fault.is_upgrade() || fault.is_at_first_start()) {
            return None;
        }
        let mut active = Vec::new();
        for step in &self.steps {
            match step {
                Step::Inject { name, .. } => active.push(name),
                Step::Heal { name } => active.retain(|other| *other != name),
                _ => {}
            }
        }
        let mut round = self.clone();
        round.steps.extend(active.into_iter().rev().map(Step::heal));
        round.steps.push(Step::Load(Load::Normal));
        round.steps.push(Step::Wait { any: vec![Condition::Progress], within: Some(RECOVERY) });
        Some(round.times(rounds))
    }

    /// Returns the steps that the scenario repeats, and how often. Most scenarios have one round.
    pub fn round(&self) -> (Self, usize) {
        let count = self.steps.len();
        let repeats_after = |&length: &usize| {
            count.is_multiple_of(length) && self.steps[length..] == self.steps[..count - length]
        };
        let length = (1..count).find(repeats_after).unwrap_or(count);
        let round = Self { steps: self.steps[..length].to_vec(), ..self.clone() };
        (round, count.checked_div(length).unwrap_or(1))
    }

    pub(super) fn times(&self, rounds: usize) -> Self {
        let steps = std::iter::repeat_n(self.steps.clone(), rounds).flatten().collect();
        Self { steps, ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::scenario;

    #[test]
    fn every_round_is_healed_and_all_rounds_are_simplified_alike() {
        let once = scenario(json!([{ "inject": "clock:victim" }, { "inject": "pause:victim" }]));
        let often = once.repeated(5).unwrap();
        assert_eq!((once.round().1, often.round().1, often.errors().len()), (1, 5, 0));
        let without_clock =
            |it: &super::Scenario| it.faults().map(ToString::to_string).eq(["pause:victim"; 5]);
        assert!(often.simpler().iter().any(without_clock));
        assert_eq!(scenario(json!([{ "inject": "upgrade" }])).repeated(5), None);
    }
}
