//! Follows the events of a trial or of the controls, and keeps their [`TrialCounts`] in a file for the status line.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use deposed_core::scenario::{ExperimentEvent, ExperimentRecord, Place};
use deposed_history::{Effect, FaultAction, FaultEvent, Header, History, Op, Position};

use super::trial::TrialCounts;
use crate::event::{Event, Events};
use crate::interpreter::{Phase, RunEvent};
use crate::run_dir::write_json;

/// The time between two writes of the file.
const INTERVAL: Duration = Duration::from_secs(1);

/// The course of one run so far.
pub(super) struct Tally {
    path: PathBuf,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    counts: TrialCounts,
    experiments: Vec<ExperimentRecord>,
    /// The time for which the clients have been at work, and the last error that one of them got.
    load_time: Duration,
    last_error: Option<String>,
}

impl Tally {
    pub(super) fn new(trial: &Path) -> Self {
        Self { path: trial.with_extension("progress"), state: Arc::default() }
    }

    /// Returns a listener that counts the events, and passes them on.
    pub(super) fn listener(&self, events: Events) -> Events {
        let state = Arc::clone(&self.state);
        Events::new(move |event| {
            lock(&state).note(&event);
            events.emit(event);
        })
    }

    pub(super) fn counts(&self) -> TrialCounts {
        lock(&self.state).counts.clone()
    }

    /// Describes the failures, if the clients have worked for at least `time` and the store has served none of them.
    pub(super) fn never_served(&self, time: Duration) -> Option<String> {
        let State { counts, load_time, last_error, .. } = &*lock(&self.state);
        let error = last_error.as_ref().filter(|_| counts.served == 0 && *load_time >= time)?;
        Some(format!(
            "the store has served none of {} operations, so there is nothing to validate; try it with `deposed doctor`. \
             The last error was: {error}",
            counts.operations
        ))
    }

    /// Writes the file again and again, and calls `watch` each time.
    pub(super) async fn publish<T>(&self, watch: impl Fn()) -> T {
        loop {
            // Only the status line depends on it.
            let _ = write_json(&self.path, &self.counts());
            watch();
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("not poisoned")
}

impl State {
    fn note(&mut self, event: &Event) {
        let counts = &mut self.counts;
        match event {
            Event::Begun { step } => counts.step = (*step).into(),
            Event::Working { activity } => counts.step.clone_from(activity),
            Event::Checking { .. } => counts.step = "checking".into(),
            Event::Run { run: RunEvent::Phase { phase: Phase::Main, .. } } => counts.step.clear(),
            Event::Run { run: RunEvent::Phase { phase: Phase::Final, .. } } => {
                counts.step = "final reads".into()
            }
            Event::Run { run: RunEvent::Progress(progress) } => {
                (counts.operations, counts.served) = (progress.total.total(), progress.served);
                self.load_time = Duration::from_nanos(progress.time);
                self.last_error.clone_from(&progress.last_error);
            }
            Event::Run { run: RunEvent::Fault { op } } => {
                if let Some(event) = ExperimentEvent::parse(op) {
                    ExperimentRecord::add(&mut self.experiments, event, op.time);
                }
                counts.finished_experiments =
                    self.experiments.iter().filter(|record| record.is_finished()).count();
                counts.proven_faults += usize::from(proves_planned_fault(op));
            }
            _ => {}
        }
    }
}

fn proves_planned_fault(op: &Op) -> bool {
    let history = History::from_ops(Header::default(), [op]);
    let Some(event) = FaultEvent::parse(history.op(Position::FIRST)) else { return false };
    event.action == FaultAction::Inject
        && event.choice.get(Place::PARAMETER).is_some()
        && event.evidence.is_some_and(|evidence| evidence.effect == Effect::Proven)
}
