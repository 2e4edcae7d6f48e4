//! Decodes the operations of a stream.
//!
//! | `f` | request | reply |
//! |---|---|---|
//! | `send`, `poll`, `commit`, `txn` | a list of steps, which take effect together | the same, filled in |
//! | `begin` | `[producer steps]`: takes over an identity, and leaves a transaction open | the same, filled in |
//! | `end` | commits the last `begin` of its process | |
//! | `read` | `[partition nil]` | `[partition {values [[offset value] ...]}]`, from the start |
//! | `assign`, `subscribe` | Jepsen's ways to move a consumer | |
//!
//! | step | filled in |
//! |---|---|
//! | `[send partition value]` | `[send partition [offset value]]` |
//! | `[poll stream]`, or Jepsen's `[poll]` | `[poll {partition [[offset value] ...]} reassigned]`; Jepsen has no list of reassigned partitions |
//! | `[commit partition [first last]]` | the same; it marks these offsets as consumed by the group |
//!
//! In Jepsen's histories, an operation that fails or times out has the steps filled in that it got through.

use std::ops::{Range, RangeInclusive};

use deposed_history::{Call, History, ListRef, Outcome, Position, Process, ValueRef};
use index_vec::IndexVec;
use indexmap::IndexMap;
use rustc_hash::{FxBuildHasher, FxHashMap};

use super::violation::{Record, Sighting};
use crate::id::id_type;

id_type! {
    /// A [`Txn`].
    pub(super) struct TxnId;
    /// A record that was sent.
    pub(super) struct RecordId;
}

/// The steps of one operation, or of a `begin` with its `end`. A single send or poll is one too.
pub(super) struct Txn<'h> {
    /// The operation that has the steps.
    pub(super) call: Call,
    /// The operation that commits them. An open transaction has none.
    pub(super) commit: Option<Call>,
    /// The identity that a `begin` takes over.
    pub(super) producer: Option<ValueRef<'h>>,
    /// Its records, as indices into [`Operations::sends`].
    pub(super) sends: Range<usize>,
    /// The records that it has polled, as indices into [`Operations::deliveries`].
    pub(super) deliveries: Range<usize>,
}

/// The send of one record.
pub(super) struct Sent {
    pub(super) txn: TxnId,
    /// The offset in the reply, if there is one.
    pub(super) offset: Option<i64>,
}

/// An event in the life of a consumer.
pub(super) enum ConsumerEvent<'h> {
    /// Its positions are no longer known. With `subscribes`, they may also change unseen from now on.
    Moved { subscribes: bool },
    /// It has chosen its partitions, and stays where it was in those that it had chosen before.
    Assigned(Vec<ValueRef<'h>>),
    /// A transaction that will not succeed is about to poll.
    Marked,
    /// That transaction has ended, and the consumer returns to where it was.
    Rewound,
    /// A poll returned some of [`Operations::deliveries`]. It may list the partitions that the consumer has
    /// gained or lost since the last.
    Polled { deliveries: Range<usize>, reassigned: Option<Vec<ValueRef<'h>>> },
    /// A read of a whole partition returned some of them.
    Read { partition: ValueRef<'h>, deliveries: Range<usize> },
    /// A transaction has asked to commit some offsets as consumed.
    Consumed { txn: TxnId, partition: ValueRef<'h>, offsets: RangeInclusive<i64> },
}

/// A request to move a group's committed offset, which may have taken effect.
pub(super) struct OffsetCommit<'h> {
    pub(super) call: Call,
    pub(super) partition: ValueRef<'h>,
    pub(super) last: i64,
}

/// All operations of a history.
pub(super) struct Operations<'h> {
    pub(super) history: &'h History,
    /// In order of invocation.
    pub(super) txns: IndexVec<TxnId, Txn<'h>>,
    /// In the same order. The index of a record is its [`RecordId`].
    pub(super) sends: IndexMap<Record<'h>, Sent, FxBuildHasher>,
    /// The records that polls and reads returned.
    pub(super) deliveries: Vec<Sighting<'h>>,
    /// In order of invocation.
    pub(super) offset_commits: Vec<OffsetCommit<'h>>,
    /// In order of completion.
    pub(super) events: Vec<(Call, ConsumerEvent<'h>)>,
}

/// The first operation that cannot be decoded.
pub(super) struct Malformed {
    pub(super) call: Position,
    /// The end of a sentence that begins with the operation.
    pub(super) problem: String,
}

impl Txn<'_> {
    /// Returns whether it committed. One that never asked to has failed.
    pub(super) fn outcome(&self) -> Outcome {
        self.commit.map_or(Outcome::Fail, Call::outcome)
    }
}

impl<'h> Operations<'h> {
    pub(super) fn decode(history: &'h History) -> Result<Self, Malformed> {
        let mut operations = Self {
            history,
            txns: IndexVec::new(),
            sends: IndexMap::default(),
            deliveries: Vec::new(),
            offset_commits: Vec::new(),
            events: Vec::new(),
        };
        let mut open_txns = FxHashMap::default();
        for &call in history.calls() {
            let added = operations.add(call, &mut open_txns);
            added.map_err(|problem| Malformed { call: call.invocation(), problem })?;
        }
        operations.events.sort_by_key(|(call, _)| call.last_event());
        Ok(operations)
    }

    fn add(&mut self, call: Call, open_txns: &mut FxHashMap<Process, TxnId>) -> Result<(), String> {
        let request = self.history.op(call.invocation());
        let reply = call.acknowledgement().map(|position| self.history.op(position).value());
        match request.f() {
            "send" | "poll" | "commit" | "txn" => {
                let txn = self.add_txn(call, request.value(), reply)?;
                self.txns[txn].commit = Some(call);
            }
            "begin" => {
                let pair = request.value().as_pair();
                let (producer, steps) = pair.ok_or("is not [producer steps]")?;
                let reply = reply.map(|reply| reply.as_pair().map_or(reply, |(_, steps)| steps));
                let txn = self.add_txn(call, steps, reply)?;
                self.txns[txn].producer = Some(producer);
                open_txns.insert(request.process(), txn);
            }
            "end" => {
                if let Some(txn) = open_txns.remove(&request.process()) {
                    self.txns[txn].commit = Some(call);
                }
            }
            "read" => {
                let Some(reply) = reply else { return Ok(()) };
                let (partition, result) = reply.as_pair().ok_or("did not return a partition")?;
                let partition = partition_name(partition);
                let records = result.get("values");
                let first = self.deliveries.len();
                self.add_deliveries(call, partition, records.unwrap_or(result))?;
                let deliveries = first..self.deliveries.len();
                self.events.push((call, ConsumerEvent::Read { partition, deliveries }));
            }
            "assign" if reply.is_some() => {
                let partitions = request.value().items().map(partition_name).collect();
                self.events.push((call, ConsumerEvent::Assigned(partitions)));
            }
            f @ ("assign" | "subscribe") => {
                self.events.push((call, ConsumerEvent::Moved { subscribes: f == "subscribe" }));
            }
            "crash" | "debug-topic-partitions" => {}
            _ if call.outcome() == Outcome::Fail => {}
            f => return Err(format!("is a {f}, which a stream does not have")),
        }
        Ok(())
    }

    fn add_txn(
        &mut self,
        call: Call,
        request: ValueRef<'h>,
        reply: Option<ValueRef<'h>>,
    ) -> Result<TxnId, String> {
        let steps = request.as_list().ok_or("is not a list of steps")?;
        let results = match reply {
            Some(reply) => {
                let results = reply.as_list().filter(|results| results.len() == steps.len());
                Some(results.ok_or("did not return a result for each of its steps")?)
            }
            None => self.partial_results(call),
        };
        let has_aborted = reply.is_none() && results.is_some();
        if has_aborted {
            self.events.push((call, ConsumerEvent::Marked));
        }
        let first_send = self.sends.len();
        let first_delivery = self.deliveries.len();
        for (index, step) in steps.iter().enumerate() {
            let malformed = || format!("has the step {step}, which is no send, poll or commit");
            let parts = step.as_list().ok_or_else(malformed)?;
            let result = results.and_then(|results| results.get(index)?.as_list());
            match (parts.get(0).and_then(ValueRef::as_str), parts.get(1), parts.get(2)) {
                (Some("send"), Some(partition), Some(value)) => {
                    self.add_send(Record { partition: partition_name(partition), value }, result)?;
                }
                // A consumer of a named stream stays where it was if its poll fails. Jepsen's may have moved on.
                (Some("poll"), Some(_), _) if call.outcome() == Outcome::Fail => {}
                (Some("poll"), ..) => self.add_poll(call, result)?,
                (Some("commit"), Some(partition), Some(offsets)) => {
                    let Some((ValueRef::Int(first), ValueRef::Int(last))) = offsets.as_pair()
                    else {
                        return Err(malformed());
                    };
                    self.add_commit(call, partition_name(partition), first..=last);
                }
                _ => return Err(malformed()),
            }
        }
        if has_aborted && self.history.op(call.invocation()).f() == "txn" {
            self.events.push((call, ConsumerEvent::Rewound));
        } else if has_aborted {
            self.events.push((call, ConsumerEvent::Moved { subscribes: false }));
        }
        Ok(self.txns.push(Txn {
            call,
            commit: None,
            producer: None,
            sends: first_send..self.sends.len(),
            deliveries: first_delivery..self.deliveries.len(),
        }))
    }

    /// Returns the steps in the completion of an operation that did not succeed, if it has filled in any.
    fn partial_results(&self, call: Call) -> Option<ListRef<'h>> {
        let completion = self.history.op(call.completion()?);
        let is_filled_in = completion.value() != self.history.op(call.invocation()).value();
        completion.value().as_list().filter(|_| is_filled_in && completion.f() != "begin")
    }

    fn add_send(&mut self, record: Record<'h>, result: Option<ListRef<'h>>) -> Result<(), String> {
        let filled_in =
            result.and_then(|result| result.get(2)).filter(|&told| told != record.value);
        let offset = filled_in.and_then(|told| told.as_pair()?.0.as_int());
        match self.sends.insert(record, Sent { txn: self.txns.next_idx(), offset }) {
            None => Ok(()),
            Some(_) => Err(format!(
                "sends {} to {} again, so its deliveries are ambiguous: send each value once",
                record.value, record.partition
            )),
        }
    }

    fn add_commit(&mut self, call: Call, partition: ValueRef<'h>, offsets: RangeInclusive<i64>) {
        let invocation = call.invocation();
        let is_txn = self.history.op(invocation).f() == "txn";
        // Outside a transaction, a request may fail for one partition and succeed for another.
        if is_txn && call.outcome() == Outcome::Fail {
            return;
        }
        self.offset_commits.push(OffsetCommit { call, partition, last: *offsets.end() });
        // Outside a transaction, offsets may also be committed any number of times.
        if is_txn {
            let txn = self.txns.next_idx();
            self.events.push((call, ConsumerEvent::Consumed { txn, partition, offsets }));
        }
    }

    fn add_poll(&mut self, call: Call, result: Option<ListRef<'h>>) -> Result<(), String> {
        let has_records = |result: &ListRef<'_>| result.get(1).and_then(ValueRef::as_map).is_some();
        let Some(result) =
            result.filter(|result| call.outcome() == Outcome::Ok || has_records(result))
        else {
            // The consumer may have got records that the history does not show.
            self.events.push((call, ConsumerEvent::Moved { subscribes: false }));
            return Ok(());
        };
        let first = self.deliveries.len();
        if let Some(polled) = result.get(1).filter(|polled| !polled.is_nil()) {
            let partitions = polled.as_map().ok_or("did not poll a map of partitions")?;
            for (partition, records) in partitions.iter() {
                self.add_deliveries(call, partition_name(partition), records)?;
            }
        }
        let listed = result.get(2).and_then(ValueRef::as_list);
        let reassigned = listed.map(|partitions| partitions.iter().map(partition_name).collect());
        let deliveries = first..self.deliveries.len();
        self.events.push((call, ConsumerEvent::Polled { deliveries, reassigned }));
        Ok(())
    }

    fn add_deliveries(
        &mut self,
        call: Call,
        partition: ValueRef<'h>,
        records: ValueRef<'h>,
    ) -> Result<(), String> {
        for entry in records.as_list().ok_or("did not return a list of records")?.iter() {
            let Some((ValueRef::Int(offset), value)) = entry.as_pair() else {
                return Err(format!("returned {entry}, which is not [offset value]"));
            };
            let record = Record { partition, value };
            self.deliveries.push(Sighting { call: call.invocation(), record, offset });
        }
        Ok(())
    }
}

/// Takes `"5"` for `5`, since the keys of a map in JSON are always strings.
fn partition_name(recorded: ValueRef<'_>) -> ValueRef<'_> {
    let number = recorded.as_str().and_then(|text| text.parse().ok());
    number.map_or(recorded, ValueRef::Int)
}
