//! A store in memory that serves the client protocol, and the defects that it can have.

use std::collections::BTreeMap;

use deposed_history::Server;
use serde_json::{Value, json};

use super::streams::Streams;
use super::transactions::{Reads, Transactions};

pub(super) const OPTIONAL_OPERATIONS: [&str; 5] =
    ["cas", "delete", "fenced-write", "remove-txn", "rollback-txn"];

/// The time that a write takes to reach the last node under [`Defect::SpreadsWritesSlowly`].
pub(super) const SPREAD_MS: u64 = 300;
const LOCK_LEASE_MS: u64 = 1000;
const NS_PER_MS: u64 = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
pub(super) enum Defect {
    DropsWrites,
    ReadsOldCopy,
    /// Each node shows a write as soon as it has it, and the write is acknowledged once all do.
    SpreadsWritesSlowly,
    IgnoresPreconditions,
    Isolation(Reads),
    RepeatsWrites,
    InsertsAtFront,
    InventsElements,
    DropsEvents,
    SkipsRecords,
    ForgetsLocks,
    EndsLeases,
    AcceptsAnyToken,
    AcceptsAnyCommit,
    KeepsLeading,
    Exits,
    StaysUnready,
    HidesPosition,
    StaysBehind,
    NeedsEveryNode,
    ServesDamage,
    Diverges,
    RefusesReads,
    RefusesWrites,
    RefusesCas,
    RefusesSomeWrites,
    RefusesFirstKey,
    PollsNothing,
    KeepsLocks,
}

impl Defect {
    /// Whether it shows on the node that was struck, until that is restarted.
    pub(super) const fn is_of_one_node(self) -> bool {
        use Defect::*;
        matches!(
            self,
            Exits
                | StaysUnready
                | HidesPosition
                | StaysBehind
                | ServesDamage
                | Diverges
                | RefusesReads
                | RefusesWrites
                | RefusesSomeWrites
        )
    }

    /// Whether it shows on all nodes for good.
    pub(super) const fn is_lasting(self) -> bool {
        matches!(
            self,
            Self::RefusesCas | Self::RefusesFirstKey | Self::PollsNothing | Self::KeepsLocks
        )
    }
}

#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub(super) name: &'a str,
    pub(super) value: &'a Value,
    pub(super) thread: usize,
    /// In nanoseconds since the start of the run.
    pub(super) now: u64,
    /// The defect, if it shows at the moment.
    pub(super) defect: Option<Defect>,
}

impl Request<'_> {
    pub(super) fn has(self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }

    /// Returns the leader that serves the request of a node's client.
    pub(super) fn server(self, node: &str, has_failed_over: bool) -> Server<'static> {
        if !has_failed_over || self.has(Defect::KeepsLeading) && node == "n1" {
            Server { node: "n1", epoch: Some(1), leader: true }
        } else {
            Server { node: "n2", epoch: Some(2), leader: true }
        }
    }

    fn is_refused(self) -> bool {
        let is_read = self.name.ends_with("read");
        match self.defect {
            // It takes a moment to exit.
            Some(Defect::Exits) => true,
            Some(Defect::RefusesReads) => is_read,
            Some(Defect::RefusesWrites) => !is_read,
            Some(Defect::RefusesCas) => self.name == "cas",
            Some(Defect::RefusesSomeWrites) => {
                self.value.as_u64().is_some_and(|element| !element.is_multiple_of(4))
            }
            Some(Defect::RefusesFirstKey) => self.value[0][1] == 0,
            _ => false,
        }
    }
}

/// The value of a reply, or its error.
pub(super) type Answer = Result<Value, &'static str>;

#[derive(Default)]
pub(super) struct Store {
    objects: Objects,
    /// The objects as they were when the defect began to show.
    old_copy: Option<Objects>,
    /// For each write that is spreading, the time at which it reaches the last node, and the objects before it.
    spreading: Vec<(u64, Objects)>,
    locks: BTreeMap<String, Lock>,
    transactions: Transactions,
    streams: Streams,
}

impl Store {
    pub(super) fn serve(&mut self, request: Request<'_>) -> Answer {
        match request.name {
            _ if request.is_refused() => Err("unavailable"),
            name if name.starts_with("stream-") => self.streams.serve(request),
            name if name.ends_with("-txn") => self.transactions.serve(request),
            "acquire" | "renew" | "release" | "fenced-write" => {
                self.locks.entry(request.value[0].to_string()).or_default().serve(request)
            }
            name if name.ends_with("read")
                && (request.has(Defect::ReadsOldCopy) || request.has(Defect::Diverges)) =>
            {
                self.old_copy.get_or_insert_with(|| self.objects.clone()).serve(request)
            }
            name if request.has(Defect::SpreadsWritesSlowly) => {
                self.spreading.retain(|(arrival, _)| request.now < *arrival);
                if !name.ends_with("read") {
                    self.spreading
                        .push((request.now + SPREAD_MS * NS_PER_MS, self.objects.clone()));
                } else if let Some((_, before)) =
                    self.spreading.first_mut().filter(|_| request.thread % 3 == 2)
                {
                    return before.serve(request);
                }
                self.objects.serve(request)
            }
            _ if request.has(Defect::DropsWrites) => self.objects.clone().serve(request),
            "append" | "set-add" | "counter-add" if request.has(Defect::RepeatsWrites) => {
                self.objects.serve(request).and_then(|_| self.objects.serve(request))
            }
            _ => self.objects.serve(request),
        }
    }
}

/// Registers, logs, collections and numbers, each by its key. An object without one has the empty key.
#[derive(Default, Clone)]
struct Objects {
    registers: BTreeMap<String, Value>,
    expiries: BTreeMap<String, u64>,
    lists: BTreeMap<String, Vec<Value>>,
    balances: BTreeMap<u64, i64>,
    counter: i64,
}

impl Objects {
    fn serve(&mut self, request: Request<'_>) -> Answer {
        let Request { name, value, now, .. } = request;
        let (key, argument) = (value[0].as_str().unwrap_or_default(), &value[1]);
        if self.expiries.get(key).is_some_and(|&end| end < now || request.has(Defect::EndsLeases)) {
            self.registers.remove(key);
        }
        let register = self.registers.entry(key.into()).or_default();
        let list = self.lists.entry(key.into()).or_default();
        let place = if request.has(Defect::InsertsAtFront) { 0 } else { list.len() };
        match name {
            "read" if key.starts_with("log-") => return Ok(json!([key, { "values": list }])),
            "read" => return Ok(json!([key, register])),
            "cas" if *register != argument[0] && !request.has(Defect::IgnoresPreconditions) => {
                return Err("precondition");
            }
            "cas" => *register = argument[1].clone(),
            "write" | "delete" => {
                *register = argument.clone();
                list.push(json!([list.len() + 1, argument]));
            }
            "watch" => {
                let after = argument["after"].as_u64().unwrap() as usize;
                let events =
                    list.iter().skip(after + usize::from(request.has(Defect::DropsEvents)));
                return Ok(json!([key, { "after": after, "events": Vec::from_iter(events) }]));
            }
            "put-leased" => {
                *register = json!(1);
                self.expiries
                    .insert(key.into(), now + argument["lease_ms"].as_u64().unwrap() * NS_PER_MS);
            }
            "append" => list.insert(place, argument["id"].clone()),
            "set-add"
                if request.has(Defect::InventsElements) || request.has(Defect::ServesDamage) =>
            {
                list.extend([value.clone(), json!(now)])
            }
            "set-add" | "enqueue" => list.insert(place, value.clone()),
            "set-read" => return Ok(json!(list)),
            "dequeue" => return Ok(json!((!list.is_empty()).then(|| list.remove(0)))),
            "counter-add" => self.counter += value.as_i64().unwrap(),
            "counter-read" => return Ok(json!(self.counter)),
            "bank-transfer" => {
                for (side, sign) in [("from", -1), ("to", 1)] {
                    *self.balances.entry(value[side].as_u64().unwrap()).or_default() +=
                        sign * value["amount"].as_i64().unwrap();
                }
            }
            "bank-read" => {
                let accounts = 0..value["accounts"].as_u64().unwrap();
                return Ok(accounts
                    .map(|account| *self.balances.entry(account).or_default())
                    .collect());
            }
            other => panic!("the simulated store lacks {other}"),
        }
        Ok(value.clone())
    }
}

/// A lock, and the resource that it guards.
#[derive(Default)]
struct Lock {
    token: u64,
    held_until: u64,
    highest_written: u64,
}

impl Lock {
    fn serve(&mut self, request: Request<'_>) -> Answer {
        let Request { name, value, now, .. } = request;
        let token = value[1]["token"].as_u64().unwrap_or(0);
        let is_held = now < self.held_until && !request.has(Defect::ForgetsLocks);
        let is_holder = is_held && token == self.token;
        match name {
            "acquire" if is_held || self.held_until > 0 && request.has(Defect::KeepsLocks) => {
                return Err("locked");
            }
            "acquire" => self.token += 1,
            "renew" if is_holder => {}
            "release" if is_holder => {
                self.held_until = 0;
                return Ok(value.clone());
            }
            "fenced-write"
                if token >= self.highest_written || request.has(Defect::AcceptsAnyToken) =>
            {
                self.highest_written = token.max(self.highest_written);
                return Ok(value.clone());
            }
            _ => return Err("stale-token"),
        }
        self.held_until = now + LOCK_LEASE_MS * NS_PER_MS;
        Ok(json!([value[0], { "token": self.token, "lease_ms": LOCK_LEASE_MS }]))
    }
}
