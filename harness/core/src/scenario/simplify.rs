//! The simpler variants of a scenario, which shrinking tries in turn.

use std::time::Duration;

use super::{Condition, Experiment, Scenario, Step};
use crate::StormRule;

/// Shorter waits and smaller counts than these are not worth a trial.
const MIN_TIME: Duration = Duration::from_millis(500);
const MIN_WRITES: usize = 20;

impl Scenario {
    /// Returns the scenarios that are one simplification away, the largest simplifications first:
    /// without half of its experiments, without one, without an ending, with only that, without half of an experiment's
    /// faults, without one fault, trigger or rule of storms, under an even load, with all waits at their shortest, and with
    /// one wait halved. None has [errors](Self::errors), and repeating it ends. All [rounds](Self::round) are
    /// simplified alike. The halves make this delta debugging (Zeller and Hildebrandt, 2002).
    pub fn simpler(&self) -> Vec<Self> {
        let (round, rounds) = self.round();
        round.simpler_round().iter().map(|simpler| simpler.times(rounds)).collect()
    }

    fn simpler_round(&self) -> Vec<Self> {
        let all = &self.experiments;
        let (earlier, later) = all.split_at(all.len() / 2);
        let mut variants = vec![later.to_vec(), earlier.to_vec()];
        variants.extend((0..all.len()).map(|index| [&all[..index], &all[index + 1..]].concat()));
        for simplify in [with_fewer_faults, with_simpler_steps] {
            for (index, experiment) in all.iter().enumerate() {
                for simpler in simplify(experiment).into_iter().filter(|other| other != experiment)
                {
                    variants.push([&all[..index], &[simpler], &all[index + 1..]].concat());
                }
            }
        }
        let mut distinct: Vec<Self> = Vec::new();
        for variant in variants.into_iter().map(|experiments| self.with_experiments(experiments)) {
            if variant != *self && variant.errors().is_empty() && !distinct.contains(&variant) {
                distinct.push(variant);
            }
        }
        distinct
    }
}

fn with_fewer_faults(experiment: &Experiment) -> Vec<Experiment> {
    let mut faults = Vec::new();
    for (position, step) in experiment.steps().enumerate() {
        if matches!(step, Step::Inject { .. } | Step::Lead { .. }) {
            faults.push(position);
        }
    }
    let mut variants = vec![Experiment { ending: Vec::new(), ..experiment.clone() }];
    if !experiment.ending.is_empty() {
        // The set-up lets the clients write something, which the ending may need too.
        let is_warm_up =
            |position| position < experiment.setup.len() && !faults.contains(&position);
        variants.push(
            experiment
                .keeping(|position| is_warm_up(position) || position >= experiment.ending_start()),
        );
    }
    // The faults of a short experiment depend on each other, so half of them rarely do.
    let halves = faults.chunks(faults.len().div_ceil(2).max(1)).filter(|half| half.len() > 3);
    for removed in halves.chain(faults.chunks(1)) {
        variants.push(experiment.keeping(|position| !removed.contains(&position)));
    }
    variants
}

fn with_simpler_steps(experiment: &Experiment) -> Vec<Experiment> {
    let one_at_a_time = |change: fn(&Step) -> Step| {
        let steps = experiment.steps().enumerate();
        steps.filter(move |&(_, step)| change(step) != *step).map(move |(changed, _)| {
            experiment
                .map_steps(|at, step| Some(if at == changed { change(step) } else { step.clone() }))
        })
    };
    let changes_load = |step: &Step| {
        matches!(step, Step::Load(_)) || step.conditions().contains(&Condition::Drained)
    };
    let mut variants = Vec::from_iter(one_at_a_time(untriggered));
    variants.extend(
        StormRule::ALL.map(|rule| experiment.map_steps(|_, step| Some(without(rule, step)))),
    );
    variants.push(experiment.map_steps(|_, step| (!changes_load(step)).then(|| step.clone())));
    variants.push(experiment.map_steps(|_, step| Some(shortest(step))));
    variants.extend(one_at_a_time(halved));
    variants
}

fn untriggered(step: &Step) -> Step {
    let mut step = step.clone();
    // These exist only at a crash point.
    if let Step::Inject { fault, .. } = &mut step
        && !["hold", "torn-write", "failed-call"].contains(&fault.kind.as_str())
        && !fault.is_at_first_start()
    {
        fault.trigger = None;
    }
    step
}

fn without(rule: StormRule, step: &Step) -> Step {
    let mut step = step.clone();
    if let Step::Inject { fault, .. } = &mut step {
        *fault = rule.take_from(fault);
    }
    step
}

fn shortest(step: &Step) -> Step {
    let shorter = halved(step);
    if shorter == *step { shorter } else { shortest(&shorter) }
}

fn halved(step: &Step) -> Step {
    let mut step = step.clone();
    if let Step::Wait { any, .. } = &mut step {
        for condition in any {
            match condition {
                Condition::Time(time) | Condition::At(time) if *time >= MIN_TIME * 2 => *time /= 2,
                Condition::Writes(count) if *count >= MIN_WRITES * 2 => *count /= 2,
                Condition::Noticed(_) => *condition = Condition::Time(MIN_TIME),
                _ => {}
            }
        }
    }
    step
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
        assert!(simpler[0].steps().eq(original.steps().skip(2)));
        let expected =
            json!([{ "inject": "kill:victim" }, { "heal": "kill:victim" }, { "wait": "writes:5" }]);
        assert_eq!(json!(Vec::from_iter(simpler[1].steps())), expected);
        assert_eq!(
            Vec::from_iter(simpler[2].faults().map(ToString::to_string)),
            ["kill:victim"; 2]
        );
    }

    #[test]
    fn a_storm_loses_its_rules_in_turn_but_not_the_last() {
        let simpler = |storm: &str| {
            let variants = scenario(json!([{ "inject": storm }])).simpler();
            Vec::from_iter(
                variants.iter().flat_map(|variant| variant.faults()).map(ToString::to_string),
            )
        };
        assert_eq!(
            simpler("storm:without=late+keep:all"),
            ["storm:without=restart+late+keep:all", "storm:without=late+keep+drop:all"]
        );
        assert_eq!(simpler("storm").len(), 4);
        assert_eq!(simpler("storm:without=restart+late+keep"), [""; 0]);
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
