//! The simpler variants of a scenario, which shrinking tries in turn.

use std::time::Duration;

use super::step::without_trigger;
use super::{Condition, Scenario, Step};

/// Shorter waits and smaller counts than these are not worth a trial.
const MIN_TIME: Duration = Duration::from_millis(500);
const MIN_WRITES: usize = 20;

impl Scenario {
    /// Returns the scenarios that are one simplification away, the largest simplifications first:
    /// without one fault, without one trigger, without pausing the clients, and with one wait
    /// halved. None has [errors](Self::errors) unless this one has, and repeating it ends.
    pub fn simpler(&self) -> Vec<Self> {
        let positions = || 0..self.steps.len();
        let mut variants = Vec::from_iter(positions().filter_map(|at| self.without_fault(at)));
        variants.extend(positions().filter_map(|at| self.replacing(at, untriggered)));
        let mut unpaused = self.steps.clone();
        unpaused.retain(|step| !matches!(step, Step::PauseClients | Step::ResumeClients));
        variants.push(unpaused);
        variants.extend(positions().filter_map(|at| self.replacing(at, halved)));
        variants.retain(|steps| !steps.is_empty() && *steps != self.steps);
        variants.into_iter().map(|steps| Self { steps, ..self.clone() }).collect()
    }

    /// Removes the injection at `position`, the step that heals it and the waits for it.
    fn without_fault(&self, position: usize) -> Option<Vec<Step>> {
        let Step::Inject { .. } = self.steps[position] else { return None };
        let keep = |(at, step): (usize, &Step)| {
            let is_removed = |name: &str| self.injection(name, at) == Some(position);
            match step {
                _ if at == position => None,
                Step::Heal { name } if is_removed(name) => None,
                Step::Wait { any, within } => {
                    let mut any = any.clone();
                    any.retain(|condition| !condition.injection().is_some_and(is_removed));
                    (!any.is_empty()).then_some(Step::Wait { any, within: *within })
                }
                _ => Some(step.clone()),
            }
        };
        Some(self.steps.iter().enumerate().filter_map(keep).collect())
    }

    fn replacing(&self, position: usize, change: fn(&Step) -> Option<Step>) -> Option<Vec<Step>> {
        let mut steps = self.steps.clone();
        steps[position] = change(&steps[position])?;
        Some(steps)
    }
}

fn untriggered(step: &Step) -> Option<Step> {
    let Step::Inject { fault, name } = step else { return None };
    // A hold exists only at a crash point.
    let needs_trigger = fault.split([':', '@', ' ']).next() == Some("hold");
    let fault = without_trigger(fault).to_owned();
    (!needs_trigger).then(|| Step::Inject { fault, name: name.clone() })
}

fn halved(step: &Step) -> Option<Step> {
    let Step::Wait { any, within } = step else { return None };
    let halve = |condition: &Condition| match *condition {
        Condition::Time(time) if time >= MIN_TIME * 2 => Condition::Time(time / 2),
        Condition::Writes(count) if count >= MIN_WRITES * 2 => Condition::Writes(count / 2),
        _ => condition.clone(),
    };
    Some(Step::Wait { any: any.iter().map(halve).collect(), within: *within })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::scenario;

    #[test]
    fn a_fault_is_removed_with_the_steps_that_refer_to_it() {
        let original = scenario(json!([
            { "inject": "kill:victim" },
            { "heal": "kill:victim" },
            { "inject": "kill:victim after rename a" },
            { "wait": ["fired:kill:victim", "writes:5"] },
            { "wait": "fired:kill:victim" },
            { "heal": "kill:victim" },
        ]));
        let simpler = original.simpler();
        assert_eq!(simpler.len(), 3);
        assert_eq!(simpler[0].steps, original.steps[2..]);
        let expected =
            json!([{ "inject": "kill:victim" }, { "heal": "kill:victim" }, { "wait": "writes:5" }]);
        assert_eq!(json!(simpler[1].steps), expected);
        assert_eq!(Vec::from_iter(simpler[2].faults()), ["kill:victim"; 2]);
    }

    #[test]
    fn every_chain_of_simplifications_is_sound_and_ends() {
        let mut pending = vec![scenario(json!([
            { "inject": "hold:victim after sync a", "name": "held" },
            { "wait": ["fired:held", "2s"] },
            { "clients": "pause" },
            { "inject": "kill:others before rename b" },
            { "clients": "resume" },
            { "heal": "held" },
            { "wait": "writes:50" },
        ]))];
        while let Some(scenario) = pending.pop() {
            assert_eq!(scenario.errors(), [""; 0], "{scenario:?}");
            assert!(scenario.faults().all(|fault| fault != "hold:victim"));
            pending.extend(scenario.simpler());
        }
    }
}
