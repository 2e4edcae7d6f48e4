//! Registers, collections and transactions on top of etcd's key-value API.
//!
//! Values are stored as JSON. A collection has one key per element. A transaction is optimistic: it
//! reads a snapshot, then commits if none of its keys has changed since.

use std::collections::BTreeMap;

use deposed_core::{CONFLICT, ClientError};
use deposed_history::Value;

use super::connection::Connection;
use super::errors::definite;
use super::messages::{Compare, Delete, KeyValue, Put, Range, RequestOp, Txn};

/// The keys of one run.
#[derive(Clone)]
pub(super) struct Keyspace {
    pub(super) connection: Connection,
    pub(super) prefix: String,
    /// Whether a member may answer reads from its local, possibly stale state.
    pub(super) serializable: bool,
}

impl Keyspace {
    pub(super) fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn range(&self, name: &str) -> Range {
        Range { key: self.key(name), serializable: self.serializable, ..Range::default() }
    }

    fn put_request(&self, name: &str, value: &Value, lease: i64) -> Put {
        Put { key: self.key(name), value: serde_json::json!(value).to_string(), lease }
    }

    pub(super) async fn get(&mut self, name: &str) -> Result<Value, ClientError> {
        let response = self.connection.query(self.range(name)).await?;
        Ok(response.kvs.first().map(decode).into())
    }

    /// Writes a key, attached to a lease unless that is 0.
    pub(super) async fn put(
        &mut self,
        name: &str,
        value: Value,
        lease: i64,
    ) -> Result<Value, ClientError> {
        self.connection.mutate(self.put_request(name, &value, lease)).await.map(|()| Value::Nil)
    }

    pub(super) async fn delete(&mut self, name: &str) -> Result<Value, ClientError> {
        self.connection.mutate(Delete { key: self.key(name) }).await.map(|_| Value::Nil)
    }

    pub(super) async fn cas(
        &mut self,
        name: &str,
        old: i64,
        new: i64,
    ) -> Result<Value, ClientError> {
        let unchanged = Compare::value_is(&self.key(name), old.to_string());
        let txn = Txn::when(unchanged, self.put_request(name, &new.into(), 0).into());
        let swapped = self.connection.mutate(txn).await?.succeeded;
        if swapped { Ok(Value::Nil) } else { Err(ClientError::Precondition) }
    }

    async fn children(&mut self, name: &str, limit: i64) -> Result<Vec<KeyValue>, ClientError> {
        // `0` is the character after `/`.
        let range =
            Range { range_end: self.key(name) + "0", limit, ..self.range(&format!("{name}/")) };
        Ok(self.connection.query(range).await?.kvs)
    }

    /// Reads the elements of a collection in the order in which they were written.
    pub(super) async fn elements(&mut self, name: &str) -> Result<Value, ClientError> {
        let mut children = self.children(name, 0).await?;
        children.sort_by_key(|child| child.mod_revision);
        Ok(Value::List(children.iter().map(decode).collect()))
    }

    /// Returns the element with the smallest key, and moves it behind all others until it is
    /// acknowledged by a delete. So an element whose delivery was lost comes again.
    pub(super) async fn deliver(&mut self, name: &str) -> Result<Value, ClientError> {
        let Some(first) = self.children(name, 1).await?.pop() else { return Ok(Value::Nil) };
        let element = decode(&first);
        let delivered = self.put_request(&delivered_name(name, &element), &element, 0);
        if delivered.key == first.key {
            return Ok(element);
        }
        let mut txn =
            Txn::when(Compare::revision_is(&first.key, first.mod_revision), delivered.into());
        txn.success
            .push(RequestOp { delete: Some(Delete { key: first.key }), ..RequestOp::default() });
        let is_moved = self.connection.mutate(txn).await?.succeeded;
        if is_moved { Ok(element) } else { Err(definite(CONFLICT)) }
    }

    /// Runs a transaction over the keys `{table}/{row}`. The body gets their values, nil for absent
    /// keys, and may change them.
    pub(super) async fn transact(
        &mut self,
        table: &str,
        rows: Vec<i64>,
        body: impl FnOnce(&mut BTreeMap<i64, Value>) -> Value,
    ) -> Result<Value, ClientError> {
        let name = |row: i64| format!("{table}/{row}");
        let read = |&row| RequestOp { range: Some(self.range(&name(row))), ..RequestOp::default() };
        let reads = Txn { success: rows.iter().map(read).collect(), ..Txn::default() };
        let responses = self.connection.query(reads).await?.responses;
        let mut commit = Txn::default();
        let mut before = BTreeMap::new();
        for (row, response) in rows.into_iter().zip(responses) {
            let found = response.range.kvs.first();
            let revision = found.map_or(0, |found| found.mod_revision);
            commit.compare.push(Compare::revision_is(&self.key(&name(row)), revision));
            before.insert(row, Value::from(found.map(decode)));
        }
        let mut after = before.clone();
        let result = body(&mut after);
        for (row, value) in after.iter().filter(|&(row, value)| before.get(row) != Some(value)) {
            commit.success.push(self.put_request(&name(*row), value, 0).into());
        }
        let committed =
            commit.success.is_empty() || self.connection.mutate(commit).await?.succeeded;
        if committed { Ok(result) } else { Err(definite(CONFLICT)) }
    }
}

/// Decodes a stored value. Bytes that are not JSON become a string, so that a checker sees them.
pub(super) fn decode(stored: &KeyValue) -> Value {
    serde_json::from_slice::<serde_json::Value>(&stored.value)
        .map_or_else(|_| String::from_utf8_lossy(&stored.value).into_owned().into(), Value::from)
}

/// The key of a delivered element. Those of the others begin with a digit, and so come first.
pub(super) fn delivered_name(queue: &str, element: &Value) -> String {
    format!("{queue}/delivered-{element}")
}
