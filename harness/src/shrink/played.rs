//! The course that a scenario took in one run.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use deposed_analysis::FindingRecord;
use deposed_analysis::validation::Injected;
use deposed_checkers::AnomalyKind;
use deposed_core::Effect;
use deposed_core::scenario::{Condition, Scenario, Step};

/// The least time for which a replay waits for each of its crash points.
const CRASH_POINT_WAIT: Duration = Duration::from_secs(10);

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
            let Some(Step::Inject { fault, .. }) = scenario.steps.get_mut(injection.step) else {
                continue;
            };
            fault.trigger = injection.hit.clone().or(fault.trigger.take());
            fault.option = injection.corruption.clone().or(fault.option.take());
        }
        let hits = self.applied().filter(|it| it.hit.is_some() && positions.contains(&it.step));
        // Any point of a chain may be the one that did the harm.
        for hit in hits {
            await_crash_point(&mut scenario.steps[hit.step..]);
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

/// Has the last wait for the trigger of the first step wait until that fires. A walk soon moves on,
/// since it does not know whether a point is to come, but a replay does.
fn await_crash_point(steps: &mut [Step]) {
    let Some(Step::Inject { name, .. }) = steps.first() else { return };
    let fired = Condition::Fired(name.clone());
    let waits_for_it =
        |step: &&mut Step| matches!(step, Step::Wait { any, .. } if any.contains(&fired));
    if let Some(Step::Wait { any, within: Some(within) }) = steps.iter_mut().rfind(waits_for_it) {
        (*any, *within) = (vec![fired], CRASH_POINT_WAIT.max(*within));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_waits_for_every_crash_point_that_was_hit() {
        let (mut scenario, mut injections) = (Scenario::default(), Vec::new());
        for name in ["a", "b"] {
            injections.push(Injected {
                step: scenario.steps.len(),
                fault: "kill".into(),
                family: deposed_core::FaultFamily::Crash,
                effect: Effect::Proven,
                hit: Some(format!("after sync {name}").parse().unwrap()),
                corruption: None,
                overlapped: false,
                challenged: BTreeSet::new(),
                begin_ms: 0,
            });
            let (any, within) =
                (vec![Condition::Fired(name.into())], Some(Duration::from_millis(1)));
            let fault = "kill:victim after sync *".parse().unwrap();
            scenario
                .steps
                .extend([Step::Inject { fault, name: name.into() }, Step::Wait { any, within }]);
        }
        let played = Played { scenario: &scenario, injections: &injections, steps_taken: 4 };
        let mut steps = played.within(0..4).unwrap().steps;
        steps.retain(
            |it| matches!(it, Step::Wait { within, .. } if *within == Some(CRASH_POINT_WAIT)),
        );
        assert_eq!(steps.len(), 2);
    }
}
