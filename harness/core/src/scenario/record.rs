//! The results of experiments, as the history records them.
//!
//! The executor writes an [`ExperimentEvent`] when an experiment begins and ends, for each of its steps,
//! and for each attempt of a checkpoint. [`ExperimentRecord::all`] reads them back. They are `info` events
//! of the process `log`, since they change nothing in the cluster.

use deposed_history::{History, Injection, Moment, Op, OpType, Process, Value};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Attempt, Checkpoint, ExperimentPart, Repair, Shortfall};

/// The `f` of the events.
const EXPERIMENT_EVENT: &str = "experiment";

/// The place of a step in a scenario.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Place {
    /// The position of the experiment, from 0.
    pub experiment: usize,
    /// The part of the experiment.
    pub part: ExperimentPart,
    /// The position of the step in the experiment, from 0.
    pub position: usize,
}

impl Place {
    /// The parameter under which an injection records the place of its step.
    pub const PARAMETER: &str = "step";

    /// Returns the place of the step that made an injection. A repair has none, and neither has an outage
    /// that the store caused.
    pub fn of(injection: &Injection) -> Option<Self> {
        Self::deserialize(json!(injection.choice.get(Self::PARAMETER)?)).ok()
    }
}

/// The result of a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "result", rename_all = "kebab-case")]
pub enum StepResult {
    /// The step was taken. For an injection, its effect was also proven.
    Done,
    /// The step was not taken, or had no proven effect.
    Skipped {
        /// The reason, as a clause.
        why: String,
    },
    /// The step waited in vain.
    TimedOut,
}

/// One step and its result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRecord {
    /// The place of the step.
    #[serde(flatten)]
    pub place: Place,
    /// The step in words, for display.
    pub step: String,
    /// Whether the experiment is unfinished without it.
    pub is_required: bool,
    /// The result of the step.
    #[serde(flatten)]
    pub result: StepResult,
    /// For a wait for a node's turn, the position of the injection that the turn is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub turn_after: Option<usize>,
}

/// An event of the executor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub enum ExperimentEvent {
    /// An experiment begins. The following events are about it.
    Began {
        /// Its position in the scenario, from 0.
        experiment: usize,
        /// Its name.
        name: String,
    },
    /// The result of a step is known. That of an injection is known only after its healing.
    Step(StepRecord),
    /// An attempt of a checkpoint has ended.
    Checked {
        /// As [`Checkpoint::part`].
        part: ExperimentPart,
        /// The attempt.
        attempt: Attempt,
    },
    /// The experiment has ended, and all its steps have been recorded.
    Ended {
        /// Whether the end of the run cut it off.
        is_cut_off: bool,
    },
    /// An attempt of the last checkpoint has ended. That follows all experiments, and a run without any.
    CheckedLast {
        /// The attempt.
        attempt: Attempt,
    },
    /// The load has stopped, and everything that it has written is about to be read.
    ReadBackBegan {
        /// The reason for it.
        occasion: ReadBackOccasion,
    },
    /// That has ended.
    ReadBackEnded {
        /// The result.
        attempt: Attempt,
    },
}

/// The moments at which a run reads everything back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReadBackOccasion {
    /// Before an experiment after which durability is no longer promised.
    BeforeExperiment,
    /// Before such a repair. The store has just failed a checkpoint.
    BeforeRepair,
    /// After the last checkpoint: the final reads.
    Final,
}

/// One read-back that a run has made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadBackRecord {
    /// The reason for it.
    pub occasion: ReadBackOccasion,
    /// The event before its first read.
    pub began: Moment,
    /// The event after its last read.
    pub ended: Moment,
    /// Its result.
    pub attempt: Attempt,
}

impl ReadBackRecord {
    /// Reads the read-backs of a history that have ended, in order.
    pub fn all(history: &History) -> Vec<Self> {
        let mut records = Vec::new();
        let mut open = None;
        for (at, event) in events(history) {
            match event {
                ExperimentEvent::ReadBackBegan { occasion } => open = Some((occasion, at)),
                ExperimentEvent::ReadBackEnded { attempt } => {
                    let Some((occasion, began)) = open.take() else { continue };
                    let attempt = Attempt { ended_ns: at.time, ..attempt };
                    records.push(Self { occasion, began, ended: at, attempt });
                }
                _ => {}
            }
        }
        records
    }

    /// Returns whether some node answered for every key.
    pub fn is_complete(&self) -> bool {
        let is_unread =
            |shortfall: &Shortfall| shortfall.needs_repair() && shortfall.duty.node().is_none();
        self.attempt.has_served && !self.attempt.shortfalls.iter().any(is_unread)
    }
}

/// Reads the attempts of a history's last checkpoint. There are none if the checkpoint of an experiment ended the run.
pub fn last_checkpoint(history: &History) -> Vec<Attempt> {
    let mut attempts = Vec::new();
    for (at, event) in events(history) {
        if let ExperimentEvent::CheckedLast { attempt } = event {
            attempts.push(Attempt { ended_ns: at.time, ..attempt });
        }
    }
    attempts
}

fn events(history: &History) -> impl Iterator<Item = (Moment, ExperimentEvent)> {
    history.ops().filter(|op| is_event(op.process(), op.f())).filter_map(|op| {
        let at = Moment { position: op.position(), time: op.time() };
        Some((at, ExperimentEvent::of_value(&op.value().to_value())?))
    })
}

impl ExperimentEvent {
    /// Converts the event to an operation.
    pub fn to_op(&self) -> Op {
        Op::new(OpType::Info, Process::Log, EXPERIMENT_EVENT, json!(self).into())
    }

    /// Parses a recorded event. Returns `None` for any other operation.
    pub fn parse(op: &Op) -> Option<Self> {
        is_event(op.process, &op.f).then(|| Self::of_value(&op.value))?
    }

    /// Returns the attempt whose end the event records, if any.
    pub const fn attempt(&self) -> Option<&Attempt> {
        match self {
            Self::Checked { attempt, .. }
            | Self::CheckedLast { attempt }
            | Self::ReadBackEnded { attempt } => Some(attempt),
            _ => None,
        }
    }

    fn of_value(value: &Value) -> Option<Self> {
        Self::deserialize(json!(value)).ok()
    }
}

fn is_event(process: Process, f: &str) -> bool {
    process == Process::Log && f == EXPERIMENT_EVENT
}

/// One experiment that a run has begun. Times are in nanoseconds since the start of the run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExperimentRecord {
    /// Its position in the scenario, from 0.
    pub experiment: usize,
    /// Its name.
    pub name: String,
    /// The time at which it began.
    pub began_ns: u64,
    /// The time at which it ended, unless the history ends first.
    pub ended_ns: Option<u64>,
    /// Whether the end of the run cut it off.
    pub is_cut_off: bool,
    /// The steps that were skipped or timed out. All others were done.
    pub missed: Vec<StepRecord>,
    /// The positions of the injections after which their node had its turn, each with the time of its end.
    pub turns: Vec<(usize, u64)>,
    /// Its checkpoints: at most one before the ending, and one after it.
    pub checkpoints: Vec<Checkpoint>,
}

impl ExperimentRecord {
    /// Reads the experiments of a history, in order.
    pub fn all(history: &History) -> Vec<Self> {
        let mut records = Vec::new();
        for (at, event) in events(history) {
            Self::add(&mut records, event, at.time);
        }
        records
    }

    /// Adds an event that was recorded at `time` to the records so far.
    pub fn add(records: &mut Vec<Self>, event: ExperimentEvent, time: u64) {
        match (event, records.last_mut()) {
            (ExperimentEvent::Began { experiment, name }, _) => {
                records.push(Self { experiment, name, began_ns: time, ..Self::default() });
            }
            (ExperimentEvent::Step(step), Some(record)) if step.result == StepResult::Done => {
                record.turns.extend(step.turn_after.map(|injection| (injection, time)));
            }
            (ExperimentEvent::Step(step), Some(record)) => record.missed.push(step),
            (ExperimentEvent::Checked { part, attempt }, Some(record)) => {
                let attempt = Attempt { ended_ns: time, ..attempt };
                match record.checkpoints.last_mut().filter(|last| last.part == part) {
                    Some(checkpoint) => checkpoint.attempts.push(attempt),
                    None => record.checkpoints.push(Checkpoint { part, attempts: vec![attempt] }),
                }
            }
            (ExperimentEvent::Ended { is_cut_off }, Some(record)) => {
                record.ended_ns = Some(time);
                record.is_cut_off = is_cut_off;
            }
            // The last checkpoint and the read-backs belong to no experiment.
            _ => {}
        }
    }

    /// Returns whether all required steps were done, and the store served after each checkpoint.
    pub fn is_finished(&self) -> bool {
        self.ended_ns.is_some()
            && self.missed.iter().all(|step| !step.is_required)
            && self.checkpoints.iter().all(Checkpoint::has_left_store_serving)
    }

    /// Returns the result of the step at a position, unless the experiment never ended.
    pub fn result_of(&self, position: usize) -> Option<&StepResult> {
        let missed = self.missed.iter().find(|step| step.place.position == position);
        self.ended_ns.map(|_| missed.map_or(&StepResult::Done, |step| &step.result))
    }

    /// Returns the time at which the node of the injection at a position had had its turn, if it had one.
    pub fn turn_after(&self, position: usize) -> Option<u64> {
        self.turns.iter().find(|(injection, _)| *injection == position).map(|&(_, time)| time)
    }

    /// Returns the checkpoint that followed the healing of a fault in one part.
    pub fn checkpoint_after(&self, part: ExperimentPart) -> Option<&Checkpoint> {
        let own = part.max(ExperimentPart::Checkpoint);
        self.checkpoints.iter().find(|checkpoint| checkpoint.part == own)
    }

    /// Counts the repairs of one kind that a failed attempt called for.
    pub fn count_repairs(&self, repair: Repair) -> usize {
        let pairs = self.checkpoints.iter().flat_map(|checkpoint| checkpoint.attempts.windows(2));
        pairs.filter(|pair| pair[0].needs_repair() && pair[1].after == Some(repair)).count()
    }
}

#[cfg(test)]
mod tests {
    use deposed_history::Header;

    use super::*;

    fn record_of(events: &[ExperimentEvent]) -> ExperimentRecord {
        let began = ExperimentEvent::Began { experiment: 0, name: String::new() };
        let ops = Vec::from_iter([&began].into_iter().chain(events).map(ExperimentEvent::to_op));
        ExperimentRecord::all(&History::from_ops(Header::default(), &ops)).remove(0)
    }

    #[test]
    fn an_experiment_is_finished_once_it_has_ended_with_all_required_steps_done() {
        let skipped = StepResult::Skipped { why: "no leader".into() };
        let ended = ExperimentEvent::Ended { is_cut_off: false };
        for (is_required, result, is_finished) in [
            (true, StepResult::Done, true),
            (true, skipped.clone(), false),
            (true, StepResult::TimedOut, false),
            (false, skipped, true),
        ] {
            let step = ExperimentEvent::Step(StepRecord {
                place: Place::default(),
                step: "inject kill".into(),
                is_required,
                result: result.clone(),
                turn_after: None,
            });
            let record = record_of(&[step.clone(), ended.clone()]);
            assert_eq!((record.is_finished(), record.result_of(0)), (is_finished, Some(&result)));
            assert!(!record_of(&[step]).is_finished());
        }
    }
}
