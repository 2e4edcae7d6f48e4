//! The transactions of the simulated store. They commit one after another, and a defect changes what they read.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::store::{Answer, Defect, Request};

/// The most transactions that a stale read lacks.
const LAG_MAX: usize = 12;

/// A defect of isolation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reads {
    WithoutOwnWrites,
    WithAbortedWrites,
    /// A read is stale, unless its transaction has written that key.
    StaleUntilWritten,
    /// Each read of a read-only transaction sees less than the one before it.
    EverOlder,
    /// Each sees more.
    EverNewer,
    /// A `replica-txn` sees an old state.
    StaleOnReplicas,
    /// A read-only transaction sees an old state, but none older than its thread has seen.
    StaleButForSession,
    /// Every transaction sees an old state, and aborts if a key that it writes has changed since.
    Snapshot,
    /// A read-only transaction lacks one earlier transaction, and those that wrote on top of that.
    Forked,
    /// A read of a range finds the rows that have been removed.
    WithRemovedRows,
}

#[derive(Default)]
pub(super) struct Transactions {
    /// The writes to each key, each with the number of its transaction. A removal writes null.
    writes: BTreeMap<i64, Vec<(usize, Value)>>,
    /// The keys that each transaction wrote.
    log: Vec<Vec<i64>>,
    /// The number of transactions that each thread has seen.
    sessions: BTreeMap<usize, usize>,
}

impl Transactions {
    pub(super) fn serve(&mut self, request: Request<'_>) -> Answer {
        let has = |reads| request.has(Defect::Isolation(reads));
        let mut steps = request.value.as_array().unwrap().clone();
        let written = Vec::from_iter(
            steps.iter().filter(|step| !step[2].is_null()).filter_map(|step| step[1].as_i64()),
        );
        let own = self.log.len();
        let is_read_only = written.is_empty();
        let first_hidden = self.first_hidden(request, is_read_only, 0);
        if has(Reads::Snapshot)
            && self.log[first_hidden..].concat().iter().any(|key| written.contains(key))
        {
            return Err("conflict");
        }
        if request.name == "rollback-txn" && !has(Reads::WithAbortedWrites) {
            return Err("rolled-back");
        }
        for (position, step) in steps.iter_mut().enumerate() {
            let first = self.first_hidden(request, is_read_only, position);
            let mut hidden =
                if has(Reads::Forked) { self.on_top_of(first) } else { (first..own).collect() };
            hidden.extend(has(Reads::WithoutOwnWrites).then_some(own));
            let read = |key| match &self.read(key, &hidden)[..] {
                [old @ .., Value::Null] if has(Reads::WithRemovedRows) => old.to_vec(),
                [.., Value::Null] => Vec::new(),
                all => all.to_vec(),
            };
            match step[1].as_i64() {
                Some(key) if step[0] == "remove" => {
                    self.writes.entry(key).or_default().push((own, Value::Null))
                }
                Some(key) if !step[2].is_null() => {
                    self.writes.entry(key).or_default().push((own, step[2].clone()))
                }
                Some(key) if request.name == "register-txn" => step[2] = json!(read(key).last()),
                Some(key) => step[2] = json!(read(key)),
                None => {
                    let keys = step[1][0].as_i64().unwrap()..=step[1][1].as_i64().unwrap();
                    let rows =
                        keys.map(|key| (key, read(key))).filter(|(_, list)| !list.is_empty());
                    step[2] = json!(Vec::from_iter(rows));
                }
            }
        }
        self.sessions.insert(request.thread, if is_read_only { first_hidden } else { own + 1 });
        self.log.push(written);
        if request.name == "rollback-txn" { Err("rolled-back") } else { Ok(steps.into()) }
    }

    /// Returns the number of the first transaction that the step at a position does not see.
    fn first_hidden(&self, request: Request<'_>, is_read_only: bool, position: usize) -> usize {
        let now = self.log.len();
        let Some(Defect::Isolation(reads)) = request.defect else { return now };
        let old = now.saturating_sub(1 + request.now as usize % LAG_MAX);
        match reads {
            Reads::StaleUntilWritten | Reads::Snapshot => old,
            _ if !is_read_only => now,
            Reads::EverOlder if position > 0 => old,
            Reads::EverNewer if position == 0 => old,
            Reads::StaleOnReplicas if request.name == "replica-txn" => old,
            Reads::StaleButForSession => {
                old.max(self.sessions.get(&request.thread).copied().unwrap_or(0))
            }
            Reads::Forked => old,
            _ => now,
        }
    }

    /// Returns a transaction, and the later ones that wrote on top of it or of one another.
    fn on_top_of(&self, first: usize) -> Vec<usize> {
        let mut found: Vec<usize> = Vec::new();
        for txn in first..self.log.len() {
            let shares_key =
                |&other: &usize| self.log[other].iter().any(|key| self.log[txn].contains(key));
            if txn == first || found.iter().any(shares_key) {
                found.push(txn);
            }
        }
        found
    }

    /// Returns the values of a key up to the last whose transaction is not hidden.
    fn read(&self, key: i64, hidden: &[usize]) -> Vec<&Value> {
        let all = self.writes.get(&key).map_or(&[][..], Vec::as_slice);
        let length =
            all.iter().rposition(|(txn, _)| !hidden.contains(txn)).map_or(0, |last| last + 1);
        all[..length].iter().map(|(_, value)| value).collect()
    }
}
