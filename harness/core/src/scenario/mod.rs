//! Scenarios: faults that are injected and healed in a given order, on nodes named by role, with
//! waits for conditions in between. The user's reference is `harness/docs/scenarios.md`.

mod condition;
mod load;
mod parts;
mod role;
mod rounds;
mod simplify;
mod step;

use serde::{Deserialize, Serialize};

use crate::FaultSpec;
pub use condition::Condition;
pub use load::Load;
pub use role::{Role, Roles, Victim};
pub use step::Step;

/// A sequence of steps that takes the place of a fault schedule. The workload ends with the last
/// step, and the faults that are then still active are healed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// A short name for reports, such as `catch-up`.
    #[serde(default)]
    pub name: String,
    /// A one-line description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub about: String,
    /// The rule that selects the node of [`Role::Victim`], until a [`Step::Victim`] selects another.
    #[serde(default)]
    pub victim: Victim,
    /// Whether this is a walk, which explores rather than tests one thing. It skips the steps that
    /// cannot be taken, goes on when a wait runs out, and may end at the run's time limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub walk: bool,
    /// Whether the data directories are synced before the first step, as those of a cluster that has
    /// run for a while are. Otherwise a power loss can also take what the store wrote during its setup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sync_first: bool,
    /// The steps in order.
    pub steps: Vec<Step>,
}

impl Scenario {
    /// Returns the fault specification of each [`Step::Inject`], in order.
    pub fn faults(&self) -> impl Iterator<Item = &FaultSpec> {
        self.steps.iter().filter_map(|step| match step {
            Step::Inject { fault, .. } => Some(fault),
            _ => None,
        })
    }

    /// Returns the position of the latest step before `position` that injects a fault as `name`.
    pub fn injection(&self, name: &str, position: usize) -> Option<usize> {
        let is_named = |step: &Step| matches!(step, Step::Inject { name: n, .. } if n == name);
        self.steps[..position].iter().rposition(is_named)
    }

    /// Returns one message for each step that cannot work in its place. Fault specifications are
    /// not checked, because they depend on the system.
    pub fn errors(&self) -> Vec<String> {
        let (mut errors, mut active, mut load) = (Vec::new(), Vec::new(), Load::Normal);
        if self.steps.is_empty() {
            errors.push("the scenario has no steps".to_owned());
        }
        for (number, step) in (1..).zip(&self.steps) {
            let mut report = |error| errors.push(format!("step {number} ({step}): {error}"));
            let inactive = |name: &str, active: &[&str]| {
                let known = if active.is_empty() { "none".into() } else { active.join(", ") };
                format!("no active fault is named `{name}`; active here: {known}")
            };
            match step {
                Step::Inject { name, .. } => active.push(&**name),
                Step::Heal { name } if active.contains(&&**name) => active.retain(|n| n != name),
                Step::Heal { name } => report(inactive(name, &active)),
                Step::Wait { any, .. } => {
                    for condition in any {
                        match condition {
                            // The return of a member goes on after the step that heals it.
                            Condition::Done(name) if self.injection(name, number).is_some() => {}
                            Condition::Fired(name) | Condition::Done(name)
                                if !active.contains(&&**name) =>
                            {
                                report(inactive(name, &active));
                            }
                            // A walk goes on when such a wait runs out.
                            _ if self.walk => {}
                            Condition::Writes(_) | Condition::Snapshot
                                if matches!(load, Load::Idle | Load::Reads | Load::Writes(_)) =>
                            {
                                report(format!("the load is `{load}`; make it `normal` first"));
                            }
                            Condition::Drained if !matches!(load, Load::Idle | Load::Writes(_)) => {
                                report("only an `idle` or `writes:N` load is ever drained".into());
                            }
                            _ => {}
                        }
                    }
                }
                Step::Load(new) => load = *new,
                Step::Victim(_) | Step::Lead { .. } => {}
            }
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
            { "wait": "snapshot" },
            { "wait": ["progress", "caught-up:returned", "compared", "quiet"] },
        ]);
        let scenario = scenario(steps.clone());
        assert_eq!(scenario.errors(), [""; 0]);
        assert_eq!(json!(scenario.steps), steps);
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
