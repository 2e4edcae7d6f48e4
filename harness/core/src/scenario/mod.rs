//! Scenarios: lists of [experiments](Experiment), which inject and heal faults in a given order, on nodes
//! named by role, with waits for conditions in between. `--faults`, scenario files and the search of
//! `deposed validate` all produce them. The user's reference is `harness/docs/scenarios.md`.

mod checkpoint;
mod condition;
mod experiment;
mod load;
mod record;
mod rounds;
mod simplify;
mod step;

use serde::{Deserialize, Serialize};

pub use crate::role::{Role, Roles, Victim};
use crate::{FaultSpec, InputError};
pub use checkpoint::{Attempt, Checkpoint, Duty, Repair, Shortfall};
pub use condition::Condition;
pub use experiment::{Experiment, ExperimentPart};
pub use load::Load;
pub use record::{
    ExperimentEvent, ExperimentRecord, Place, ReadBackOccasion, ReadBackRecord, StepRecord,
    StepResult, last_checkpoint,
};
pub use step::Step;

/// The experiments of one run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Written")]
pub struct Scenario {
    /// A short name for reports, such as `catch-up`.
    pub name: String,
    /// A one-line description.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub about: String,
    /// The rule that selects the node of [`Role::Victim`], until a [`Step::Victim`] selects another.
    pub victim: Victim,
    /// Whether the data directories are synced before the first step, as those of a cluster that has
    /// run for a while are. Otherwise a power loss can also take what the store wrote during its setup.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sync_first: bool,
    /// The experiments in order.
    pub experiments: Vec<Experiment>,
}

/// A scenario in a file, where `steps` is short for a single experiment.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Written {
    name: String,
    about: String,
    victim: Victim,
    sync_first: bool,
    experiments: Vec<Experiment>,
    steps: Vec<Step>,
    /// Plans of schema 2 say with this that every step is optional.
    walk: bool,
}

impl TryFrom<Written> for Scenario {
    type Error = InputError;

    fn try_from(written: Written) -> Result<Self, InputError> {
        let Written { name, about, victim, sync_first, mut experiments, mut steps, walk } = written;
        if !steps.is_empty() && !experiments.is_empty() {
            return Err(
                "a scenario has either `steps` or `experiments`; move the steps into one".into()
            );
        }
        if walk {
            steps = steps.into_iter().map(Step::optional).collect();
        }
        if !steps.is_empty() {
            experiments.push(Experiment { is_optional: walk, ..Experiment::of_steps(steps) });
        }
        Ok(Self { name, about, victim, sync_first, experiments })
    }
}

impl Scenario {
    /// Creates the scenario of a single experiment.
    pub fn of_steps(steps: Vec<Step>) -> Self {
        Self { experiments: vec![Experiment::of_steps(steps)], ..Self::default() }
    }

    /// Returns this scenario with other experiments.
    #[must_use]
    pub fn with_experiments(&self, experiments: Vec<Experiment>) -> Self {
        let name = self.name.clone();
        let about = self.about.clone();
        Self { name, about, victim: self.victim, sync_first: self.sync_first, experiments }
    }

    /// Returns the steps of all experiments, in order.
    pub fn steps(&self) -> impl Iterator<Item = &Step> + Clone {
        self.experiments.iter().flat_map(Experiment::steps)
    }

    /// Returns the fault of each [`Step::Inject`], in order.
    pub fn faults(&self) -> impl Iterator<Item = &FaultSpec> {
        self.steps().filter_map(Step::fault)
    }

    /// Returns the steps without which the run cannot be `valid`.
    pub fn demanded_steps(&self) -> impl Iterator<Item = &Step> {
        let demanded = self.experiments.iter().filter(|experiment| !experiment.is_optional);
        demanded.flat_map(Experiment::steps).filter(|step| step.is_required())
    }

    /// Returns whether the workloads take turns, so that not all clients work at once.
    pub fn selects_workloads(&self) -> bool {
        self.steps().any(|step| matches!(step, Step::Workloads(_)))
    }

    /// Returns the words that say which experiment a message is about, if there are several.
    pub fn prefix_for(&self, experiment: usize) -> String {
        if self.experiments.len() > 1 {
            format!("experiment {}, ", experiment + 1)
        } else {
            String::new()
        }
    }

    /// Returns one message for each step that cannot work in its place. Fault specifications are
    /// not checked, because they depend on the system.
    pub fn errors(&self) -> Vec<String> {
        let mut errors = Vec::new();
        if self.steps().next().is_none() {
            errors.push("the scenario has no steps".to_owned());
        }
        for (index, experiment) in self.experiments.iter().enumerate() {
            errors.extend(experiment.errors().iter().map(|error| self.prefix_for(index) + error));
        }
        errors
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    pub(super) fn scenario(steps: Value) -> Scenario {
        serde_json::from_value(json!({ "steps": steps })).unwrap()
    }

    #[test]
    fn every_kind_of_step_survives_the_plan() {
        let steps = json!([
            { "inject": "kill:victim" },
            { "inject": "kill:victim after rename */a", "name": "crash" },
            { "heal": "kill:victim" },
            { "wait": ["fired:crash", "ready:others", "failover"], "within": "3s" },
            { "wait": "writes:20" },
            { "load": "writes:1" },
            { "wait": ["drained", "1s 500ms"] },
            { "victim": "furthest-behind" },
            { "lead": "victim", "within": "5s" },
            { "load": "burst:former-leader" },
            { "wait": "snapshot", "optional": true },
            { "inject": "pause", "prefer": "followers", "optional": true },
            { "wait": ["noticed:pause", "turn:crash", "at:1m"] },
            { "workloads": ["set"] },
            { "wait": ["progress", "caught-up:returned", "compared", "quiet"] },
        ]);
        let scenario = scenario(steps.clone());
        assert_eq!(scenario.errors(), [""; 0]);
        assert_eq!(json!(Vec::from_iter(scenario.steps())), steps);
        assert_eq!(Scenario::deserialize(json!(scenario)).unwrap(), scenario);
    }

    #[test]
    fn an_ending_cannot_refer_to_faults_that_the_checkpoint_has_healed() {
        let experiment =
            json!({ "strike": [{ "inject": "kill" }], "ending": [{ "heal": "kill" }] });
        let scenario = Scenario::deserialize(json!({ "experiments": [{}, experiment] })).unwrap();
        assert!(scenario.errors()[0].starts_with("experiment 2, step 2 (heal kill): no active"));
    }

    #[test]
    fn malformed_steps_say_what_is_expected() {
        for (step, expected) in [
            (json!({}), "exactly one of"),
            (json!({ "inject": "kill", "heal": "kill" }), "exactly one of"),
            (json!({ "heal": "kill", "within": "1s" }), "`within` belongs to `wait`"),
            (json!({ "wait": "1s", "name": "a" }), "`name` belongs to `inject`"),
            (json!({ "wait": [] }), "at least one condition"),
            (json!({ "wait": "ready:n1" }), "victim, leader"),
            (json!({ "wait": "election" }), "writes:N"),
            (json!({ "load": "heavy" }), "burst:ROLE"),
        ] {
            let error = serde_json::from_value::<Step>(step).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn steps_that_cannot_work_in_their_place_are_reported() {
        let errors = scenario(json!([
            { "heal": "pause" },
            { "inject": "kill:victim" },
            { "wait": "done:compact" },
            { "wait": "fired:crash" },
            { "load": "idle" },
            { "wait": "writes:1" },
        ]))
        .errors();
        let numbers = Vec::from_iter(errors.iter().map(|error| &error[..6]));
        assert_eq!(numbers, ["step 1", "step 3", "step 4", "step 6"], "{errors:?}");
    }
}
