//! Decoding transactions and giving ids to their keys and values.

use deposed_history::{Call, History, ListRef, Outcome, Position, ValueRef};
use index_vec::IndexVec;
use indexmap::{IndexMap, IndexSet};

use super::format::{parse_mop, recorded_mops, transactions};
use super::{
    InputProblems, KeyId, Mop, MopId, Origin, Read, Span, TxnId, TxnInfo, Txns, ValueId, ValueInfo,
    Write,
};
use crate::READ_RANGE;

/// The number of malformed transactions reported individually.
const MALFORMED_MAX: usize = 8;

/// Decoded transactions, of which it is not yet known which indeterminate ones committed.
pub(crate) struct Decoder<'h, R> {
    /// The transactions. Until [`Self::finish`], only the acknowledged ones count as committed.
    pub(crate) txns: Txns<'h, R>,
    /// The name of the micro-operation that writes.
    write: &'static str,
    /// The latest write to each key.
    last_writes: IndexVec<KeyId, Option<(TxnId, ValueId)>>,
}

impl<'h, R: Copy> Decoder<'h, R> {
    /// Decodes a history whose writes are named `write`. `decode_read` gets the key and the
    /// recorded result of each acknowledged read, and returns `None` if that has the wrong type.
    pub(crate) fn new(
        history: &'h History,
        write: &'static str,
        decode_read: impl Fn(&mut Self, KeyId, ValueRef<'h>) -> Option<R>,
    ) -> Self {
        let mut decoder = Self {
            txns: Txns {
                history,
                spans: IndexVec::new(),
                problems: InputProblems::default(),
                txns: IndexVec::new(),
                mops: IndexVec::new(),
                keys: IndexSet::default(),
                values: IndexMap::default(),
            },
            write,
            last_writes: IndexVec::new(),
        };
        for call in transactions(history, write) {
            let txn = decoder.add_txn(call);
            if let Some(problem) = decoder.add_mops(call, txn, &decode_read) {
                let problems = &mut decoder.txns.problems;
                problems.malformed_count += 1;
                if problems.malformed.len() < MALFORMED_MAX {
                    problems.malformed.push((call.invocation(), problem));
                }
            }
        }
        decoder
    }

    /// Adds a transaction without micro-operations, unless it failed.
    fn add_txn(&mut self, call: Call) -> Option<TxnId> {
        let Txns { history, spans, txns, mops, .. } = &mut self.txns;
        if call.outcome() == Outcome::Fail {
            return None;
        }
        let is_committed = call.outcome() == Outcome::Ok;
        let invocation = call.invocation();
        let completion = call.completion().filter(|_| is_committed).unwrap_or(Position::NEVER);
        let client = history.op(invocation).process().client_id().expect("clients make all calls");
        spans.push(Span { invocation, completion, client });
        Some(txns.push(TxnInfo { first_mop: mops.next_idx(), is_committed }))
    }

    /// Adds the micro-operations of `txn`, or only checks them if it failed. Stops at the first
    /// malformed one and describes it.
    fn add_mops(
        &mut self,
        call: Call,
        txn: Option<TxnId>,
        decode_read: &impl Fn(&mut Self, KeyId, ValueRef<'h>) -> Option<R>,
    ) -> Option<String> {
        let history = self.txns.history;
        let write = self.write;
        let is_acknowledged = call.outcome() == Outcome::Ok;
        let recorded = recorded_mops(history, call);
        let Some(mops) = recorded.as_list() else {
            return Some(format!("{recorded} is not a list of micro-operations"));
        };
        let invoked = history.op(call.invocation()).value().as_list();
        let completed = mops.len();
        let invoked = invoked.map_or(0, |mops| mops.len());
        if is_acknowledged && completed < invoked {
            let problem =
                format!("it succeeded with {completed} of its {invoked} micro-operations");
            return Some(problem);
        }
        for mop in mops.iter() {
            let malformed = |problem: &str| Some(format!("{mop} {problem}"));
            let Some((name, key, value)) = parse_mop(mop) else {
                return malformed("is not a micro-operation");
            };
            if name == write {
                if value.is_nil() {
                    return malformed("writes nil, which is reserved for the initial value");
                }
                let key = self.key_id(key);
                if let Some(txn) = txn {
                    self.add_write(txn, key, value);
                }
            } else if name != "r" {
                if name == READ_RANGE && write == "append" {
                    return malformed(
                        "must have a range [FIRST, LAST], and a list of rows [key, elements]",
                    );
                }
                let hint = match name {
                    "append" => "; try the list-append model",
                    "w" => "; try the rw-register model",
                    _ => "",
                };
                return malformed(&format!("is neither a read (r) nor a write ({write}){hint}"));
            } else if is_acknowledged {
                let is_empty = |completion| history.op(completion).value().is_nil();
                if value.is_nil() && call.completion().is_some_and(is_empty) {
                    return malformed("succeeded, but the completion does not include its result");
                }
                let key = self.key_id(key);
                let Some(result) = decode_read(self, key, value) else {
                    return malformed("read a value of the wrong type");
                };
                self.txns.mops.push(Mop::Read(Read { key, result }));
            }
        }
        None
    }

    fn add_write(&mut self, txn: TxnId, key: KeyId, recorded: ValueRef<'h>) {
        let value = self.value_id(key, recorded);
        let Txns { values, mops, problems, .. } = &mut self.txns;
        let origin = &mut values[value.index()].origin;
        if let Origin::Unique(first) = *origin {
            problems.repeated_write.get_or_insert((value, first, txn));
        }
        *origin = if *origin == Origin::Nobody { Origin::Unique(txn) } else { Origin::Ambiguous };
        problems.repeated_write_count += usize::from(*origin == Origin::Ambiguous);
        if let Some((writer, previous)) = self.last_writes[key].replace((txn, value))
            && writer == txn
        {
            values[previous.index()].overwritten_by = Some(value);
        }
        mops.push(Mop::Write(Write { key, value }));
    }

    /// The id of a recorded key, which is assigned on first use.
    fn key_id(&mut self, recorded: ValueRef<'h>) -> KeyId {
        let (index, is_new) = self.txns.keys.insert_full(recorded);
        if is_new {
            self.last_writes.push(None);
        }
        KeyId::new(index)
    }

    /// The id of a recorded value of a key, which is assigned on first use.
    pub(crate) fn value_id(&mut self, key: KeyId, recorded: ValueRef<'h>) -> ValueId {
        let entry = self.txns.values.entry((key, recorded));
        let value = ValueId::new(entry.index());
        entry.or_insert(ValueInfo { origin: Origin::Nobody, overwritten_by: None });
        value
    }

    /// The list that the read at `index` in a transaction returned, as recorded in the history.
    pub(crate) fn recorded_list(&self, txn: TxnId, index: usize) -> Option<ListRef<'h>> {
        let history = self.txns.history;
        let mops = recorded_mops(history, history.call_at(self.txns.invocation(txn))?);
        mops.as_list()?.get(index)?.as_list()?.get(2)?.as_list()
    }

    /// Replaces the read at `index` in a transaction.
    pub(crate) fn replace_read(&mut self, txn: TxnId, index: usize, read: Read<R>) {
        let mop = MopId::new(self.txns.txns[txn].first_mop.index() + index);
        self.txns.mops[mop] = Mop::Read(read);
    }

    /// Returns the transactions, with the writers of the `observed` values marked as committed
    /// (PROOFS.md, S5).
    pub(crate) fn finish(mut self, observed: impl Iterator<Item = ValueId>) -> Txns<'h, R> {
        for value in observed {
            if let Origin::Unique(writer) = self.txns.origin(value) {
                self.txns.txns[writer].is_committed = true;
            }
        }
        // Values that only failed transactions wrote have an id if they were read.
        let Txns { history, keys, values, .. } = &mut self.txns;
        for call in transactions(history, self.write).filter(|call| call.outcome() == Outcome::Fail)
        {
            let mops = recorded_mops(history, call).items();
            for (_, key, value) in mops.filter_map(parse_mop).filter(|mop| mop.0 == self.write) {
                let key = keys.get_index_of(&key).map(KeyId::new);
                if let Some(info) = key.and_then(|key| values.get_mut(&(key, value)))
                    && matches!(info.origin, Origin::Nobody | Origin::Failed(_))
                {
                    info.origin = Origin::Failed(call.invocation());
                }
            }
        }
        self.txns
    }
}
