//! The simpler variants of a scenario, which shrinking tries in turn.

use std::time::Duration;

use super::{Condition, Scenario, Step};

/// Shorter waits and smaller counts than these are not worth a trial.
const MIN_TIME: Duration = Duration::from_millis(500);
const MIN_WRITES: usize = 20;

impl Scenario {
    /// Returns the scenarios that are one simplification away, the largest simplifications first:
    /// without the earlier or the later half of its [stretches](Self::stretches), without one
    /// stretch, without one fault, without one trigger, under an even load, with all waits at their
    /// shortest, and with one wait halved. None has [errors](Self::errors), and repeating it ends. All
    /// [rounds](Self::round) are simplified alike.
    pub fn simpler(&self) -> Vec<Self> {
        let (round, rounds) = self.round();
        round.simpler_round().iter().map(|simpler| simpler.times(rounds)).collect()
    }

    fn simpler_round(&self) -> Vec<Self> {
        let (positions, stretches) = (|| 0..self.steps.len(), self.stretches());
        let middle = stretches[stretches.len() / 2].start;
        let halves = [0..middle, middle..self.steps.len()].into_iter();
        let is_fault =
            |at: &usize| matches!(self.steps[*at], Step::Inject { .. } | Step::Lead { .. });
        let parts =
            halves.chain(stretches).chain(positions().filter(is_fault).map(|at| at..at + 1));
        let mut variants = Vec::new();
        for part in parts {
            variants.push(self.keeping(|at| !part.contains(&at)).steps);
        }
        variants.extend(positions().filter_map(|at| self.replacing(at, untriggered)));
        let changes_load = |step: &Step| match step {
            Step::Wait { any, .. } => any.contains(&Condition::Drained),
            step => matches!(step, Step::Load(_)),
        };
        variants.push(self.keeping(|at| !changes_load(&self.steps[at])).steps);
        variants.push(self.steps.iter().map(shortest).collect());
        variants.extend(positions().filter_map(|at| self.replacing(at, halved)));
        let mut distinct: Vec<Self> = Vec::new();
        for variant in variants.into_iter().map(|steps| Self { steps, ..self.clone() }) {
            if variant != *self && variant.errors().is_empty() && !distinct.contains(&variant) {
                distinct.push(variant);
            }
        }
        distinct
    }

    fn replacing(&self, position: usize, change: fn(&Step) -> Option<Step>) -> Option<Vec<Step>> {
        let mut steps = self.steps.clone();
        steps[position] = change(&steps[position])?;
        Some(steps)
    }
}

fn untriggered(step: &Step) -> Option<Step> {
    let Step::Inject { fault, name } = step else { return None };
    // These exist only at a crash point.
    let needs_trigger =
        ["hold", "torn-write", "failed-call"].contains(&&*fault.kind) || fault.is_at_first_start();
    (!needs_trigger).then(|| Step::Inject { fault: fault.without_trigger(), name: name.clone() })
}

fn shortest(step: &Step) -> Step {
    match halved(step) {
        Some(shorter) if shorter != *step => shortest(&shorter),
        _ => step.clone(),
    }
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
        assert_eq!(
            Vec::from_iter(simpler[2].faults().map(ToString::to_string)),
            ["kill:victim"; 2]
        );
    }

    #[test]
    fn every_chain_of_simplifications_is_sound_and_ends() {
        let mut pending = vec![scenario(json!([
            { "inject": "hold:victim after sync a", "name": "held" },
            { "wait": ["fired:held", "2s"] },
            { "load": "idle" },
            { "inject": "kill:others before rename b" },
            { "load": "normal" },
            { "heal": "held" },
            { "wait": "writes:50" },
        ]))];
        while let Some(scenario) = pending.pop() {
            assert_eq!(scenario.errors(), [""; 0], "{scenario:?}");
            assert!(scenario.faults().all(|fault| fault.to_string() != "hold:victim"));
            pending.extend(scenario.simpler());
        }
    }
}
