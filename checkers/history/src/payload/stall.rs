//! Periods in which the harness itself could not test.
//!
//! Each is recorded at its end, as an `info` event of [`Process::Nemesis`](crate::Process::Nemesis)
//! with the function `stall` and a value such as `{"cause": "controller", "duration_ns": 2000000000}`.

use super::monitor::{event, payload, unsigned};
use crate::{History, Op, OpRef};

const STALL: &str = "stall";

/// The reason why no operation could be performed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StallCause {
    /// The controller did not run: it was suspended, or starved of CPU or disk.
    Controller,
    /// Every client was being restarted.
    ClientStart,
}

impl StallCause {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Controller => "controller",
            Self::ClientStart => "client-start",
        }
    }
}

/// A period that says nothing about the store. Times are nanoseconds since the start of the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stall {
    /// The reason.
    pub cause: StallCause,
    /// The start.
    pub from: u64,
    /// The end.
    pub to: u64,
}

impl Stall {
    /// Creates the event that records this stall.
    pub fn to_op(self) -> Op {
        let (cause, duration_ns) = (self.cause.as_str(), self.to - self.from);
        let value = serde_json::json!({ "cause": cause, "duration_ns": duration_ns });
        Op { time: self.to, ..event(STALL, value) }
    }

    fn parse(op: OpRef<'_>) -> Option<Self> {
        let map = payload(op, STALL)?.as_map()?;
        let name = map.get("cause")?.as_str()?;
        let causes = [StallCause::Controller, StallCause::ClientStart];
        let cause = causes.into_iter().find(|cause| cause.as_str() == name)?;
        let from = op.time().saturating_sub(unsigned(map.get("duration_ns")?)?);
        Some(Self { cause, from, to: op.time() })
    }
}

/// Returns the stalls in order. Where two overlap, the later one is shortened.
pub fn stalls(history: &History) -> Vec<Stall> {
    let mut end = 0;
    let disjoint = |stall: Stall| {
        let from = stall.from.max(std::mem::replace(&mut end, stall.to)).min(stall.to);
        Stall { from, ..stall }
    };
    history.ops().filter_map(Stall::parse).map(disjoint).collect()
}
