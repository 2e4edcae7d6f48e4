//! The values for which the final reads of registers wait. A replica may lag, and a read that came too early
//! would look like a lost write.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use deposed_core::{Function, Invocation};
use deposed_history::{ClientId, Op, OpType, Value};

use super::{Expected, ReadBack};
use crate::workload::definition::key_and_payload;

impl ReadBack {
    /// Reads each key until it has the value of a change that no acknowledged one has replaced.
    pub fn of_registers(read: impl Fn(&Value) -> Invocation + Send + Sync + 'static) -> Self {
        let changes = Mutex::new(Changes::default());
        Self {
            track: Arc::new(move |expected: &mut Expected, event: &Op| {
                changes.lock().expect("not poisoned").observe(expected, event);
            }),
            read: Box::new(read),
            is_complete: |value, possible| possible.contains(value),
        }
    }
}

/// The changes of each key that no acknowledged one has replaced. Times count events.
#[derive(Default)]
struct Changes {
    now: u64,
    by_key: BTreeMap<Value, Vec<Change>>,
}

/// A write, a compare-and-set or a delete. The default is the absence with which a key begins.
#[derive(Default)]
struct Change {
    client: Option<ClientId>,
    value: Value,
    invoked: u64,
    /// `u64::MAX` until it is acknowledged.
    acknowledged: u64,
}

impl Changes {
    fn observe(&mut self, expected: &mut Expected, event: &Op) {
        if Function::named(&event.f) == Some(Function::Read) {
            return;
        }
        self.now += 1;
        let (key, payload) = key_and_payload(event);
        let value = payload.as_list().and_then(<[Value]>::last).unwrap_or(payload);
        let client = event.process.client_id();
        let changes = self.by_key.entry(key.clone()).or_insert_with(|| vec![Change::default()]);
        match (event.kind, changes.iter().rposition(|change| change.client == client)) {
            (OpType::Invoke, _) => {
                changes.push(Change {
                    client,
                    value: value.clone(),
                    invoked: self.now,
                    acknowledged: u64::MAX,
                });
            }
            (OpType::Fail, Some(own)) => drop(changes.remove(own)),
            (OpType::Ok, Some(own)) => {
                changes[own].acknowledged = self.now;
                let invoked = changes[own].invoked;
                changes.retain(|change| change.acknowledged > invoked);
            }
            _ => {}
        }
        expected.insert(key.clone(), changes.iter().map(|change| change.value.clone()).collect());
    }
}
