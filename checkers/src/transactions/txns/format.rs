//! The representation of a transaction in a history: a list of `[function, key, value]`
//! micro-operations.

use deposed_history::{Call, History, Outcome, Symbol, Word, Words};

/// The outcome of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Status {
    Committed,
    /// The transaction counts as committed only if one of its writes is observed. Its reads are
    /// ignored.
    Indeterminate,
    Failed,
}

impl Status {
    pub(super) fn of(call: Call) -> Self {
        match call.outcome() {
            Outcome::Ok => Self::Committed,
            Outcome::Info => Self::Indeterminate,
            Outcome::Fail => Self::Failed,
        }
    }
}

/// A transaction's micro-operations, from its successful completion or else from its invocation.
pub(crate) fn recorded_mops(history: &History, call: Call) -> Word {
    let completed = call.complete().filter(|_| Status::of(call) == Status::Committed);
    let word = completed.map_or(Word::NIL, |at| history.op(at).word());
    if word.is_nil() { history.op(call.invoke).word() } else { word }
}

/// The keys and values that an operation wrote or tried to write, if it is a transaction.
pub(crate) fn writes(
    history: &History,
    call: Call,
    names: Names,
) -> impl Iterator<Item = (Word, Word)> {
    let recorded_mops = Some(recorded_mops(history, call)).filter(|_| names.is_txn(history, call));
    let mops = recorded_mops
        .and_then(|recorded_mops| history.word_list(recorded_mops))
        .into_iter()
        .flat_map(Words::iter);
    mops.filter_map(move |mop| {
        let parts = history.word_list(mop)?;
        let is_write = names.write.is_some() && parts.get(0)?.symbol() == names.write;
        parts.get(1).zip(parts.get(2)).filter(|_| is_write)
    })
}

/// An operation that is not a valid transaction for the model.
#[derive(Debug, Clone)]
pub(crate) struct MalformedTxn {
    pub(crate) position: u32,
    pub(crate) problem: String,
}

/// The number of malformed transactions reported individually.
pub(crate) const MALFORMED_MAX: usize = 8;

/// The interned names of operations and micro-operations.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Names {
    txn: Option<Symbol>,
    pub(super) write: Option<Symbol>,
    pub(super) read: Option<Symbol>,
    /// Whether the history has `txn` operations. If so, other operations are ignored unless their
    /// value is a list of micro-operations.
    only_txns: bool,
}

impl Names {
    /// Looks up the names. `write` is `append` or `w`.
    pub(crate) fn of(history: &History, write: &str) -> Self {
        let txn = history.symbol("txn");
        let is_txn = |call: &Call| Some(history.op(call.invoke).f_symbol()) == txn;
        let only_txns = txn.is_some() && history.calls().iter().any(is_txn);
        Self { txn, read: history.symbol("r"), write: history.symbol(write), only_txns }
    }

    /// Whether an operation is a transaction.
    pub(super) fn is_txn(self, history: &History, call: Call) -> bool {
        let op = history.op(call.invoke);
        !self.only_txns || Some(op.f_symbol()) == self.txn || self.is_mop_list(history, op.word())
    }

    /// Whether a value is a list of micro-operations.
    fn is_mop_list(self, history: &History, value: Word) -> bool {
        let is_one = |mop| {
            let name = history.word_list(mop).and_then(|parts| parts.get(0)?.symbol());
            name.is_some() && (name == self.read || name == self.write)
        };
        let mops = history.word_list(value).filter(|mops| !mops.is_empty());
        mops.is_some_and(|mops| mops.iter().all(is_one))
    }
}
