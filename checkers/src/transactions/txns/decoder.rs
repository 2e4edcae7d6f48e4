//! Decoding transactions and giving ids to their keys and values.

use deposed_history::{Call, History, ListRef, Outcome, Position, Word};

use super::format::{Names, recorded_mops};
use super::{
    InputProblems, KeyId, Mop, MopId, Origin, Read, Span, TxnId, TxnInfo, Txns, ValueId, ValueInfo,
    Write,
};
use crate::budget::Reservation;
use crate::graph::Stop;
use crate::id::{Id, ReservedIdVec};
use crate::interner::Interner;
use crate::{Budget, Exhausted};

/// The number of malformed transactions reported individually.
const MALFORMED_MAX: usize = 8;

/// The limit on micro-operations and on keys, well within what ids can number.
const IDS_MAX: usize = 1 << 31;

/// Decoded transactions, of which it is not yet known which indeterminate ones committed.
pub(crate) struct Decoder<'h, R> {
    /// The transactions. Until [`Self::finish`], only the acknowledged ones count as committed.
    pub(crate) txns: Txns<'h, R>,
    names: Names,
    key_ids: Interner<'h, KeyId>,
    value_ids: ReservedIdVec<KeyId, Interner<'h, ValueId>>,
    /// The size of the tables in `value_ids`.
    value_bytes: usize,
    /// The latest write to each key.
    last_writes: ReservedIdVec<KeyId, Option<(TxnId, ValueId)>>,
    /// The reservation for `key_ids` and `value_ids`.
    memory: Reservation,
}

impl<'h, R: Copy> Decoder<'h, R> {
    /// Decodes a history whose writes are named `write`. `decode_read` gets the key and the
    /// recorded result of each acknowledged read, and returns `None` if that has the wrong type.
    pub(crate) fn new(
        history: &'h History,
        write: &str,
        budget: &Budget,
        decode_read: impl Fn(&mut Self, KeyId, Word) -> Result<Option<R>, Exhausted>,
    ) -> Result<Self, Stop> {
        let mut decoder = Self {
            txns: Txns {
                history,
                spans: ReservedIdVec::new(budget),
                problems: InputProblems::default(),
                txns: ReservedIdVec::new(budget),
                mops: ReservedIdVec::new(budget),
                keys: ReservedIdVec::new(budget),
                values: ReservedIdVec::new(budget),
            },
            names: Names::look_up(history, write),
            key_ids: Interner::default(),
            value_ids: ReservedIdVec::new(budget),
            value_bytes: 0,
            last_writes: ReservedIdVec::new(budget),
            memory: Reservation::new(budget),
        };
        for call in budget.pace(history.calls()) {
            let call = *call?;
            if !decoder.names.is_txn(history, call) {
                continue;
            }
            let txn = decoder.add_txn(call)?;
            if let Some(problem) = decoder.add_mops(call, txn, write, &decode_read)? {
                let problems = &mut decoder.txns.problems;
                problems.malformed_count += 1;
                if problems.malformed.len() < MALFORMED_MAX {
                    problems.malformed.push((call.invocation(), problem));
                }
            }
            if decoder.txns.mops.len().max(decoder.txns.key_count()) > IDS_MAX {
                return Err(Stop::TooLarge);
            }
        }
        Ok(decoder)
    }

    /// Adds a transaction without micro-operations, unless it failed.
    fn add_txn(&mut self, call: Call) -> Result<Option<TxnId>, Exhausted> {
        let Txns { history, spans, txns, mops, .. } = &mut self.txns;
        if call.outcome() == Outcome::Fail {
            return Ok(None);
        }
        let is_committed = call.outcome() == Outcome::Ok;
        let invocation = call.invocation();
        let completion = call.completion().filter(|_| is_committed).unwrap_or(Position::NEVER);
        let client = history.op(invocation).process().client_id().expect("clients make all calls");
        spans.push(Span { invocation, completion, client })?;
        txns.push(TxnInfo { first_mop: mops.next_id(), is_committed }).map(Some)
    }

    /// Adds the micro-operations of `txn`, or only checks them if it failed. Stops at the first
    /// malformed one and describes it.
    fn add_mops(
        &mut self,
        call: Call,
        txn: Option<TxnId>,
        write: &str,
        decode_read: &impl Fn(&mut Self, KeyId, Word) -> Result<Option<R>, Exhausted>,
    ) -> Result<Option<String>, Exhausted> {
        let (history, names) = (self.txns.history, self.names);
        let is_acknowledged = call.outcome() == Outcome::Ok;
        let word = recorded_mops(history, call);
        let Some(mops) = history.word_list(word) else {
            return Ok(Some(format!("{} is not a list of micro-operations", history.view(word))));
        };
        let invoked = history.word_list(history.op(call.invocation()).word());
        let (completed, invoked) = (mops.len(), invoked.map_or(0, |mops| mops.len()));
        if is_acknowledged && completed < invoked {
            let problem =
                format!("it succeeded with {completed} of its {invoked} micro-operations");
            return Ok(Some(problem));
        }
        for mop in mops.iter() {
            let malformed = |problem: &str| Ok(Some(format!("{} {problem}", history.view(mop))));
            let parts = history.word_list(mop).filter(|parts| (2..=3).contains(&parts.len()));
            let Some((name, key)) = parts.and_then(|p| p.get(0)?.symbol().zip(p.get(1))) else {
                return malformed("is not a micro-operation");
            };
            let value = parts.and_then(|parts| parts.get(2)).unwrap_or(Word::NIL);
            if Some(name) == names.write {
                if value.is_nil() {
                    return malformed("writes nil, which is reserved for the initial value");
                }
                let key = self.key_id(key)?;
                if let Some(txn) = txn {
                    self.add_write(txn, key, value)?;
                }
            } else if Some(name) != names.read {
                let hint = match history.text(name) {
                    "append" => "; try the list-append model",
                    "w" => "; try the rw-register model",
                    _ => "",
                };
                return malformed(&format!("is neither a read (r) nor a write ({write}){hint}"));
            } else if is_acknowledged {
                let is_empty = |completion| history.op(completion).word().is_nil();
                if value.is_nil() && call.completion().is_some_and(is_empty) {
                    return malformed("succeeded, but the completion does not include its result");
                }
                let key = self.key_id(key)?;
                let Some(result) = decode_read(self, key, value)? else {
                    return malformed("read a value of the wrong type");
                };
                self.txns.mops.push(Mop::Read(Read { key, result }))?;
            }
        }
        Ok(None)
    }

    fn add_write(&mut self, txn: TxnId, key: KeyId, recorded: Word) -> Result<(), Exhausted> {
        let value = self.value_id(key, recorded)?;
        let Txns { values, mops, problems, .. } = &mut self.txns;
        let origin = &mut values[value].origin;
        if let Origin::Unique(first) = *origin {
            problems.repeated_write.get_or_insert((value, first, txn));
        }
        *origin = if *origin == Origin::Nobody { Origin::Unique(txn) } else { Origin::Ambiguous };
        problems.repeated_write_count += usize::from(*origin == Origin::Ambiguous);
        if let Some((writer, previous)) = self.last_writes[key].replace((txn, value))
            && writer == txn
        {
            values[previous].overwritten_by = Some(value);
        }
        mops.push(Mop::Write(Write { key, value })).map(drop)
    }

    /// The id of a recorded key, which is assigned on first use.
    fn key_id(&mut self, recorded: Word) -> Result<KeyId, Exhausted> {
        let Txns { history, keys, .. } = &mut self.txns;
        if let Some(key) = self.key_ids.find(history, recorded) {
            return Ok(key);
        }
        let key = keys.push(recorded)?;
        self.key_ids.insert(history, recorded, key);
        self.value_ids.push(Interner::default())?;
        self.last_writes.push(None)?;
        self.charge_interners().map(|()| key)
    }

    /// The id of a recorded value of a key, which is assigned on first use.
    pub(crate) fn value_id(&mut self, key: KeyId, recorded: Word) -> Result<ValueId, Exhausted> {
        let ids = &mut self.value_ids[key];
        if let Some(value) = ids.find(self.txns.history, recorded) {
            return Ok(value);
        }
        let info = ValueInfo { key, recorded, origin: Origin::Nobody, overwritten_by: None };
        let value = self.txns.values.push(info)?;
        self.value_bytes -= ids.bytes();
        ids.insert(self.txns.history, recorded, value);
        self.value_bytes += ids.bytes();
        self.charge_interners().map(|()| value)
    }

    fn charge_interners(&mut self) -> Result<(), Exhausted> {
        // A growing table briefly exists beside its predecessor.
        self.memory.hold((self.key_ids.bytes() + self.value_bytes) as u64 * 3 / 2)
    }

    /// The list that the read at `index` in a transaction returned, as recorded in the history.
    pub(crate) fn recorded_list(&self, txn: TxnId, index: usize) -> Option<ListRef<'h>> {
        let history = self.txns.history;
        let mops = recorded_mops(history, history.call_at(self.txns.invocation(txn))?);
        history.view(mops).as_list()?.get(index)?.as_list()?.get(2)?.as_list()
    }

    /// Replaces the read at `index` in a transaction.
    pub(crate) fn replace_read(&mut self, txn: TxnId, index: usize, read: Read<R>) {
        let mop = MopId::new(self.txns.txns[txn].first_mop.index() + index);
        self.txns.mops[mop] = Mop::Read(read);
    }

    /// Returns the transactions, with the writers of the `observed` values marked as committed
    /// (PROOFS.md, S5).
    pub(crate) fn finish(
        mut self,
        observed: impl Iterator<Item = ValueId>,
        budget: &Budget,
    ) -> Result<Txns<'h, R>, Exhausted> {
        for value in budget.pace(observed) {
            if let Origin::Unique(writer) = self.txns.origin(value?) {
                self.txns.txns[writer].is_committed = true;
            }
        }
        // Values that only failed transactions wrote have an id if they were read.
        let history = self.txns.history;
        for call in budget.pace(history.calls()) {
            let call = *call?;
            if call.outcome() != Outcome::Fail || !self.names.is_txn(history, call) {
                continue;
            }
            for (key, value) in self.names.writes(history, call) {
                let key = self.key_ids.find(history, key);
                if let Some(value) = key.and_then(|key| self.value_ids[key].find(history, value))
                    && matches!(self.txns.origin(value), Origin::Nobody | Origin::Failed(_))
                {
                    self.txns.values[value].origin = Origin::Failed(call.invocation());
                }
            }
        }
        Ok(self.txns)
    }
}
