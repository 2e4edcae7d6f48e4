//! The course that a scenario took in one run.

use std::collections::BTreeSet;
use std::ops::Range;

use deposed_analysis::FindingRecord;
use deposed_analysis::validation::Injected;
use deposed_checkers::AnomalyKind;
use deposed_core::Effect;
use deposed_core::scenario::{Scenario, Step};

/// A scenario together with what came of its steps.
#[derive(Clone, Copy)]
pub(crate) struct Played<'a> {
    pub(crate) scenario: &'a Scenario,
    pub(crate) injections: &'a [Injected],
    /// The number of steps that were begun.
    pub(crate) steps_taken: usize,
}

impl Played<'_> {
    fn applied(&self) -> impl Iterator<Item = &Injected> {
        self.injections.iter().filter(|injection| injection.effect != Effect::Skipped)
    }

    /// Returns the positions of the steps around a violation: the stretch of the scenario in which it
    /// occurred, and `earlier` stretches before that. A lost write is dated by its acknowledgement, so
    /// for it the next stretch is included too.
    pub(crate) fn steps_around(&self, violation: &FindingRecord, earlier: usize) -> Range<usize> {
        let is_loss = AnomalyKind::from(&*violation.signature.anomaly).is_loss();
        self.steps_at(violation.first_ms.unwrap_or(u64::MAX), earlier, usize::from(is_loss))
    }

    /// Returns the positions of the stretch that was played at a time, and of some before and after it.
    pub(crate) fn steps_at(&self, time_ms: u64, earlier: usize, later: usize) -> Range<usize> {
        let before = self.applied().filter(|injection| injection.begin_ms <= time_ms);
        let step = before.map(|injection| injection.step).max().unwrap_or(0);
        let stretches = self.scenario.stretches();
        let own = stretches.iter().position(|stretch| stretch.contains(&step)).unwrap_or(0);
        let last = (own + later).min(stretches.len() - 1);
        stretches[own.saturating_sub(earlier)].start..stretches[last].end
    }

    /// Returns the scenario as it was played, within some positions: without the steps that
    /// were skipped or never reached, and with the crash points at which its triggers fired and
    /// the kinds of file that were damaged.
    pub(crate) fn within(&self, positions: Range<usize>) -> Option<Scenario> {
        let mut scenario = self.scenario.clone();
        for injection in self.applied() {
            if let (Some(Step::Inject { fault, .. }), Some(hit)) =
                (scenario.steps.get_mut(injection.step), &injection.hit)
            {
                *fault = format!("{} {hit}", fault.split(' ').next().unwrap_or_default());
            }
            if let (Some(Step::Inject { fault, .. }), Some(option)) =
                (scenario.steps.get_mut(injection.step), &injection.corruption)
                && let Some((_, target)) = fault.rsplit_once(':')
                && !target.starts_with(option.split('=').next().unwrap_or_default())
            {
                *fault = format!("{}:{option}:{target}", injection.fault);
            }
        }
        let applied = BTreeSet::from_iter(self.applied().map(|injection| injection.step));
        let was_taken = |at: usize| match scenario.steps[at] {
            Step::Inject { .. } => applied.contains(&at),
            _ => at < self.steps_taken,
        };
        let played = scenario.keeping(|at| positions.contains(&at) && was_taken(at));
        (!played.steps.is_empty()).then_some(played)
    }
}
