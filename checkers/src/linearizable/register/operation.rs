//! Register operations over interned values.

use deposed_history::History;

use crate::linearizable::NEVER;

/// The function of a register operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum F {
    /// A read that returned `value`.
    Read,
    /// A write of `value`.
    Write,
    /// A cas from `value` to `new`.
    Cas,
    /// A cas that failed because the register did not hold `value`.
    FailedCas,
}

/// A register operation with its real-time interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct CompactOp {
    /// The invocation time: its position plus 1, so that time 0 precedes everything.
    pub(crate) inv: u32,
    /// The return time, or [`NEVER`] if the operation is optional.
    pub(crate) ret: u32,
    pub(crate) f: F,
    pub(crate) value: u32,
    /// The value that a cas writes; 0 for other functions.
    pub(crate) new: u32,
}

impl CompactOp {
    /// The operation without its interval, so that equal operations compare equal.
    pub(crate) const fn signature(self) -> Self {
        Self { inv: 0, ret: 0, ..self }
    }

    /// The same operation, writing `value` instead.
    pub(crate) const fn producing(self, value: u32) -> Self {
        match self.f {
            F::Write => Self { value, ..self },
            F::Cas => Self { new: value, ..self },
            F::Read | F::FailedCas => self,
        }
    }

    /// Turns a cas into a write, and leaves other operations unchanged.
    pub(crate) const fn relaxed(self) -> Self {
        match self.f {
            F::Cas => Self { f: F::Write, value: self.new, new: 0, ..self },
            _ => self,
        }
    }

    /// The operation's index in [`History::calls`].
    pub(crate) fn index(&self, history: &History) -> u32 {
        history.calls().partition_point(|call| call.invoke + 1 < self.inv) as u32
    }

    /// Whether a linearization may omit this operation.
    pub(crate) const fn is_optional(&self) -> bool {
        self.ret == NEVER
    }

    /// The value that the operation writes.
    pub(crate) const fn written(&self) -> Option<u32> {
        match self.f {
            F::Write => Some(self.value),
            F::Cas => Some(self.new),
            F::Read | F::FailedCas => None,
        }
    }

    /// The value that the operation requires.
    pub(crate) const fn observed(&self) -> Option<u32> {
        match self.f {
            F::Read | F::Cas => Some(self.value),
            F::Write | F::FailedCas => None,
        }
    }
}
