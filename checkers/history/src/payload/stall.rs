//! Periods in which the harness itself could not test.
//!
//! Each is recorded at its end, as an `info` event of [`Process::Nemesis`](crate::Process::Nemesis)
//! with the function `stall` and a value such as `{"cause": "controller", "duration_ns": 2000000000}`.

use serde::{Deserialize, Serialize};

use super::monitor::{event, payload};
use crate::disturbance::Processes;
use crate::{History, Op, OpRef, injections};

const STALL: &str = "stall";

/// The reason why no operation could be performed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StallCause {
    /// The controller did not run: it was suspended, or starved of CPU or disk.
    Controller,
    /// Every client was being restarted.
    ClientStart,
    /// A node did not answer the controller over SSH.
    Unreachable,
}

/// The value of the event.
#[derive(Serialize, Deserialize)]
struct Payload {
    cause: StallCause,
    duration_ns: u64,
}

/// A period that says nothing about the store. Times are nanoseconds since the start of the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HarnessStall {
    /// The reason.
    pub cause: StallCause,
    /// The start.
    pub from: u64,
    /// The end.
    pub to: u64,
}

impl HarnessStall {
    /// Creates the event that records this stall.
    pub fn to_op(self) -> Op {
        let value = Payload { cause: self.cause, duration_ns: self.to - self.from };
        Op { time: self.to, ..event(STALL, value) }
    }

    fn parse(op: OpRef<'_>) -> Option<Self> {
        let Payload { cause, duration_ns } = payload(op, STALL)?;
        Some(Self { cause, from: op.time().saturating_sub(duration_ns), to: op.time() })
    }
}

/// Returns the stalls in order. Where two overlap, the later one is shortened.
pub fn stalls(history: &History) -> Vec<HarnessStall> {
    let mut all = Vec::from_iter(history.ops().filter_map(HarnessStall::parse));
    if all.iter().any(|stall| stall.cause == StallCause::Unreachable) {
        // A machine that a fault has powered off is meant not to answer.
        let mut outages = injections(history);
        outages.retain(|fault| {
            fault.has(|disturbance| disturbance.processes == Processes::PoweredOff)
        });
        all.retain(|stall| {
            let is_meant = outages.iter().any(|fault| {
                fault.begin.time <= stall.to && fault.healed.is_none_or(|at| stall.from <= at.time)
            });
            stall.cause != StallCause::Unreachable || !is_meant
        });
    }
    let mut end = 0;
    let disjoint = |stall: HarnessStall| {
        let from = stall.from.max(std::mem::replace(&mut end, stall.to)).min(stall.to);
        HarnessStall { from, ..stall }
    };
    all.into_iter().map(disjoint).collect()
}
