//! The counting semaphore model.

use deposed_history::{Outcome, Value};

use crate::analysis::counted;
use crate::linearizable::model::{CallView, Malformed, Model};
use crate::linearizable::reductions::Reductions;

/// A semaphore: `acquire n`, `release n`, where n defaults to 1 if the value is nil or a
/// non-numeric string. Initially all permits are free. Releasing more than were acquired is
/// illegal.
#[derive(Debug, Clone, Copy)]
pub struct Semaphore {
    /// The total number of permits.
    pub permits: u32,
}

/// An operation on a [`Semaphore`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SemaphoreOp {
    /// Acquires this many permits.
    Acquire(u32),
    /// Releases this many permits.
    Release(u32),
}

/// Bounds on the number of permits in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct PermitsInUse {
    /// The lower bound.
    pub least: u32,
    /// The upper bound.
    pub most: u32,
}

impl Model for Semaphore {
    type State = PermitsInUse;
    type Op = SemaphoreOp;

    fn name(&self) -> &str {
        "semaphore"
    }

    fn parse(&self, call: &CallView<'_>) -> Result<Option<SemaphoreOp>, Malformed> {
        let count = || match call.argument().to_value() {
            Value::Nil => Ok(1),
            Value::Str(text) => Ok(text.parse().unwrap_or(1)),
            value => value
                .as_int()
                .and_then(|n| u32::try_from(n).ok())
                .ok_or_else(|| call.bad_value("a number of permits")),
        };
        match (call.f(), call.outcome()) {
            ("acquire" | "release", Outcome::Fail) => Ok(None),
            ("acquire", _) => count().map(|n| Some(SemaphoreOp::Acquire(n))),
            ("release", _) => count().map(|n| Some(SemaphoreOp::Release(n))),
            _ => Err(call.unknown_function(self.name(), "acquire, release")),
        }
    }

    fn init(&self) -> PermitsInUse {
        PermitsInUse { least: 0, most: 0 }
    }

    fn step(&self, state: &PermitsInUse, op: &SemaphoreOp) -> Option<PermitsInUse> {
        let PermitsInUse { least, most } = *state;
        match *op {
            SemaphoreOp::Acquire(n) => {
                let least = least.checked_add(n).filter(|least| *least <= self.permits)?;
                Some(PermitsInUse { least, most: most.saturating_add(n).min(self.permits) })
            }
            SemaphoreOp::Release(n) => {
                Some(PermitsInUse { least: least.saturating_sub(n), most: most.checked_sub(n)? })
            }
        }
    }

    fn describe(&self, op: &SemaphoreOp) -> String {
        match op {
            SemaphoreOp::Acquire(n) => format!("acquired {}", counted(*n as usize, "permit")),
            SemaphoreOp::Release(n) => format!("released {}", counted(*n as usize, "permit")),
        }
    }

    fn describe_state(&self, state: &PermitsInUse) -> String {
        let Self { permits } = self;
        match *state {
            PermitsInUse { least, most } if least == most => {
                format!("{least} of {permits} permits are taken")
            }
            PermitsInUse { least, most } => {
                format!("between {least} and {most} of {permits} permits are taken")
            }
        }
    }
}

impl Reductions for Semaphore {
    fn unknown_state(&self) -> Option<PermitsInUse> {
        Some(PermitsInUse { least: 0, most: self.permits })
    }

    /// Acquires enable only releases, and vice versa.
    fn dispensable(&self, op: &SemaphoreOp, kept: &[&SemaphoreOp]) -> bool {
        let is_release = |op: &SemaphoreOp| matches!(op, SemaphoreOp::Release(_));
        kept.iter().all(|kept| is_release(kept) == is_release(op))
    }
}
