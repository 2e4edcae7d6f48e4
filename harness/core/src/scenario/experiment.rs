//! An experiment: the steps around one strike, and the proof that the store has recovered from it.

use serde::{Deserialize, Serialize};
use strum::Display;

use super::{Condition, Load, Step};
use crate::FaultSpec;

/// A way from a healthy cluster through some faults and back.
///
/// ```text
/// set-up → strike → checkpoint → heal, prove recovery, repair → ending → heal, prove recovery, repair
/// ```
///
/// The executor heals, proves and repairs by itself, wherever a fault has struck. A step's *position* counts
/// from 0 through all four parts. If a required step cannot be taken, the remaining steps are skipped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Experiment {
    /// A few words for reports, such as `catch-up on follower`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Whether the run can be `valid` although the experiment is not finished.
    #[serde(rename = "optional", skip_serializing_if = "std::ops::Not::not")]
    pub is_optional: bool,
    /// The steps that bring the cluster into the state in which the strike is to find it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub setup: Vec<Step>,
    /// The faults that the experiment is about.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub strike: Vec<Step>,
    /// The steps that make the cluster rely on what the strike may have harmed, before peers repair that.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub checkpoint: Vec<Step>,
    /// The steps that bring hidden damage to light, such as a restart. They come after the proof of
    /// recovery, because they would also repair a store that is stuck.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ending: Vec<Step>,
}

/// The parts of an [`Experiment`], in order.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Display, Serialize, Deserialize,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum ExperimentPart {
    /// [`Experiment::setup`].
    #[default]
    Setup,
    /// [`Experiment::strike`].
    Strike,
    /// [`Experiment::checkpoint`].
    Checkpoint,
    /// [`Experiment::ending`].
    Ending,
}

impl Experiment {
    /// Creates the experiment whose strike begins with the first fault among `steps`.
    pub fn of_steps(mut steps: Vec<Step>) -> Self {
        let first_fault = steps.iter().position(|step| step.fault().is_some());
        let strike = steps.split_off(first_fault.unwrap_or(steps.len()));
        Self { setup: steps, strike, ..Self::default() }
    }

    /// Returns all steps in order, each with its part.
    pub fn steps_in_parts(&self) -> impl Iterator<Item = (ExperimentPart, &Step)> + Clone {
        let parts = [
            (ExperimentPart::Setup, &self.setup),
            (ExperimentPart::Strike, &self.strike),
            (ExperimentPart::Checkpoint, &self.checkpoint),
            (ExperimentPart::Ending, &self.ending),
        ];
        parts.into_iter().flat_map(|(part, steps)| steps.iter().map(move |step| (part, step)))
    }

    /// Returns all steps in order.
    pub fn steps(&self) -> impl Iterator<Item = &Step> + Clone {
        self.steps_in_parts().map(|(_, step)| step)
    }

    /// Returns the steps of one part.
    pub const fn part_mut(&mut self, part: ExperimentPart) -> &mut Vec<Step> {
        match part {
            ExperimentPart::Setup => &mut self.setup,
            ExperimentPart::Strike => &mut self.strike,
            ExperimentPart::Checkpoint => &mut self.checkpoint,
            ExperimentPart::Ending => &mut self.ending,
        }
    }

    /// Returns the position at which the ending begins.
    pub const fn ending_start(&self) -> usize {
        self.setup.len() + self.strike.len() + self.checkpoint.len()
    }

    /// Returns the number of steps.
    pub const fn step_count(&self) -> usize {
        self.ending_start() + self.ending.len()
    }

    /// Returns the fault of each [`Step::Inject`], in order.
    pub fn faults(&self) -> impl Iterator<Item = &FaultSpec> {
        self.steps().filter_map(Step::fault)
    }

    /// Returns the position of the latest step before `position` that injects a fault as `name`.
    pub fn injection(&self, name: &str, position: usize) -> Option<usize> {
        let is_named = |step: &Step| matches!(step, Step::Inject { name: own, .. } if own == name);
        let mut start = self.step_count();
        for steps in [&self.ending, &self.checkpoint, &self.strike, &self.setup] {
            start -= steps.len();
            let earlier = &steps[..position.saturating_sub(start).min(steps.len())];
            if let Some(at) = earlier.iter().rposition(is_named) {
                return Some(start + at);
            }
        }
        None
    }

    /// Returns the experiment with what `change` makes of the step at each position. `None` removes it.
    #[must_use]
    pub fn map_steps(&self, mut change: impl FnMut(usize, &Step) -> Option<Step>) -> Self {
        let mut changed =
            Self { name: self.name.clone(), is_optional: self.is_optional, ..Self::default() };
        for (position, (part, step)) in self.steps_in_parts().enumerate() {
            changed.part_mut(part).extend(change(position, step));
        }
        changed
    }

    /// Returns the experiment with only the steps at the positions for which `keep` is true. Steps that
    /// heal or wait for a removed injection go with it.
    #[must_use]
    pub fn keeping(&self, keep: impl Fn(usize) -> bool) -> Self {
        self.map_steps(|position, step| {
            if !keep(position) {
                return None;
            }
            let is_removed =
                |name: &str| self.injection(name, position).is_some_and(|at| !keep(at));
            let mut step = step.clone();
            let is_needed = match &mut step {
                Step::Heal { name } => !is_removed(name),
                Step::Wait { any, .. } => {
                    any.retain(|condition| !condition.injection().is_some_and(is_removed));
                    !any.is_empty()
                }
                _ => true,
            };
            is_needed.then_some(step)
        })
    }

    /// Returns one message for each step that cannot work in its place.
    pub(super) fn errors(&self) -> Vec<String> {
        let mut errors = Vec::new();
        let mut state = StepState::default();
        for (position, step) in self.steps().enumerate() {
            if position == self.ending_start() {
                state = StepState::default();
            }
            for error in state.take(step) {
                errors.push(format!("step {} ({step}): {error}", position + 1));
            }
        }
        errors
    }
}

/// The faults and the load that result from the steps since the cluster was last healthy.
#[derive(Default)]
struct StepState<'a> {
    injected: Vec<&'a str>,
    active: Vec<&'a str>,
    load: Load,
}

impl<'a> StepState<'a> {
    /// Takes a step, and returns its errors.
    fn take(&mut self, step: &'a Step) -> Vec<String> {
        match step {
            Step::Inject { name, .. } => {
                self.injected.push(name);
                self.active.push(name);
            }
            Step::Heal { name } if self.active.contains(&name.as_str()) => {
                self.active.retain(|active| active != name);
            }
            Step::Heal { name } => return vec![self.not_active(name)],
            Step::Wait { any, is_optional, .. } => {
                return any
                    .iter()
                    .filter_map(|condition| self.error_in(condition, *is_optional))
                    .collect();
            }
            Step::Load(load) => self.load = *load,
            Step::Workloads(_) | Step::Victim(_) | Step::Lead { .. } => {}
        }
        Vec::new()
    }

    fn error_in(&self, condition: &Condition, is_optional: bool) -> Option<String> {
        let load = self.load;
        match condition {
            // These are met after the step that heals the fault.
            Condition::Done(name) | Condition::Turn(name) => {
                (!self.injected.contains(&name.as_str())).then(|| self.not_active(name))
            }
            Condition::Fired(name) | Condition::Noticed(name) => {
                (!self.active.contains(&name.as_str())).then(|| self.not_active(name))
            }
            _ if is_optional => None,
            Condition::Writes(_) | Condition::Snapshot
                if matches!(load, Load::Idle | Load::Reads | Load::Writes(_)) =>
            {
                Some(format!("the load is `{load}`; make it `normal` first"))
            }
            Condition::Drained if !matches!(load, Load::Idle | Load::Writes(_)) => {
                Some("only an `idle` or `writes:N` load is ever drained".into())
            }
            _ => None,
        }
    }

    fn not_active(&self, name: &str) -> String {
        let known = if self.active.is_empty() { "none".into() } else { self.active.join(", ") };
        format!("no active fault is named `{name}`; active here: {known}")
    }
}
