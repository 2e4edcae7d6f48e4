//! The course that a scenario took in one run.

use std::ops::Range;
use std::time::Duration;

use deposed_analysis::validation::Injected;
use deposed_analysis::{FindingRecord, RunSummary};
use deposed_checkers::AnomalyKind;
use deposed_core::scenario::{
    Condition, Experiment, ExperimentPart, ExperimentRecord, Scenario, Step, StepResult,
};

/// The least time for which a later trial waits for each of its crash points.
const CRASH_POINT_WAIT: Duration = Duration::from_secs(10);
const NS_PER_MS: u64 = 1_000_000;

/// A scenario together with what came of its experiments.
#[derive(Clone, Copy)]
pub(crate) struct Played<'a> {
    pub(crate) scenario: &'a Scenario,
    pub(crate) run: &'a RunSummary,
}

impl<'a> Played<'a> {
    /// Returns the position of the experiment that was under way at a time, or had ended last.
    pub(crate) fn experiment_at(&self, time_ms: u64) -> usize {
        self.run.experiment_at(time_ms).unwrap_or(0)
    }

    /// Returns the positions of the experiment in which a violation appeared, and of `earlier` ones before it.
    /// A lost write is dated by its acknowledgement. If that followed the experiment's last fault, the next
    /// one is included too.
    pub(crate) fn experiments_around(
        &self,
        violation: &FindingRecord,
        earlier: usize,
    ) -> Range<usize> {
        let time_ms = violation.first_ms.unwrap_or(u64::MAX);
        let own = self.experiment_at(time_ms);
        let is_loss = AnomalyKind::from(&*violation.signature.anomaly).is_loss();
        // A fault that waits for a crash point strikes at some time after it began.
        let was_struck = self
            .applied_in(own)
            .any(|injection| injection.begin_ms >= time_ms || injection.hit.is_some());
        let last = if is_loss && !was_struck { own + 1 } else { own };
        own.saturating_sub(earlier)..last + 1
    }

    /// Returns the injections of the experiments around a violation that can have caused it.
    pub(crate) fn suspects(&self, violation: &FindingRecord) -> Vec<&'a Injected> {
        let around = self.experiments_around(violation, 0);
        let is_suspect = |injection: &&Injected| {
            around.contains(&injection.place.experiment) && injection.precedes(violation)
        };
        self.run.injections.iter().filter(is_suspect).collect()
    }

    /// Returns the number of steps in the experiments that were begun.
    pub(crate) fn steps_begun(&self) -> usize {
        let begun = self.scenario.experiments.iter().take(self.run.experiments.len());
        begun.map(Experiment::step_count).sum()
    }

    /// Returns some experiments as they were played: without the steps that were skipped or never reached,
    /// and with the crash points at which their triggers fired and the kinds of file that were damaged. With a
    /// `violation`, the faults that came after it are left out too.
    pub(crate) fn within(
        &self,
        positions: Range<usize>,
        violation: Option<&FindingRecord>,
    ) -> Option<Scenario> {
        let observed_ms = violation.and_then(|violation| violation.observed_ms).unwrap_or(u64::MAX);
        let mut experiments = Vec::new();
        for record in
            self.run.experiments.iter().filter(|record| positions.contains(&record.experiment))
        {
            let played = self.as_played(record, observed_ms);
            if played.step_count() > 0 && record.began_ns / NS_PER_MS <= observed_ms {
                experiments.push(played);
            }
        }
        (!experiments.is_empty()).then(|| self.scenario.with_experiments(experiments))
    }

    fn as_played(&self, record: &ExperimentRecord, until_ms: u64) -> Experiment {
        let Some(planned) = self.scenario.experiments.get(record.experiment) else {
            return Experiment::default();
        };
        let applied = Vec::from_iter(
            self.applied_in(record.experiment).filter(|injection| injection.begin_ms <= until_ms),
        );
        let injection_at =
            |position| applied.iter().find(|injection| injection.place.position == position);
        let mut experiment = planned.map_steps(|position, step| {
            let mut step = step.clone();
            if let (Step::Inject { fault, .. }, Some(injection)) =
                (&mut step, injection_at(position))
            {
                fault.trigger = injection.hit.clone().or(fault.trigger.take());
                fault.option = injection.corruption.clone().or(fault.option.take());
            }
            Some(step)
        });
        // Any point of a chain may be the one that did the harm.
        for hit in applied.iter().filter(|injection| injection.hit.is_some()) {
            experiment = awaiting_crash_point(&experiment, hit.place.position);
        }

        let is_skipped =
            |position| matches!(record.result_of(position), Some(StepResult::Skipped { .. }));
        let last_taken = (0..planned.step_count())
            .rfind(|&position| !is_skipped(position) || injection_at(position).is_some());
        let has_ending =
            applied.iter().any(|injection| injection.place.part == ExperimentPart::Ending);
        let steps = Vec::from_iter(planned.steps());
        experiment.keeping(|position| match steps[position] {
            Step::Inject { .. } => injection_at(position).is_some(),
            _ => Some(position) <= last_taken && (has_ending || position < planned.ending_start()),
        })
    }

    fn applied_in(&self, experiment: usize) -> impl Iterator<Item = &'a Injected> + use<'a> {
        self.run.applied().filter(move |injection| injection.place.experiment == experiment)
    }
}

/// Has the last wait for the trigger of the step at `armed` wait until that fires. A search soon moves on,
/// since it does not know whether a point is to come, but a later trial does.
fn awaiting_crash_point(experiment: &Experiment, armed: usize) -> Experiment {
    let Some(Step::Inject { name, .. }) = experiment.steps().nth(armed) else {
        return experiment.clone();
    };
    let fired = Condition::Fired(name.clone());
    let waits =
        experiment.steps().enumerate().filter(|(_, step)| step.conditions().contains(&fired));
    let last_wait = waits.map(|(position, _)| position).last();
    experiment.map_steps(|position, step| {
        let mut step = step.clone();
        if let Step::Wait { any, within: Some(within), .. } = &mut step
            && Some(position) == last_wait
        {
            *any = vec![fired.clone()];
            *within = CRASH_POINT_WAIT.max(*within);
        }
        Some(step)
    })
}
