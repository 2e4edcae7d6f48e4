//! The external service, which performs requests from any node and logs them to `external.jsonl`.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::clock::wall_ns;
use crate::journal::Journal;
use crate::{Config, External, Reply, Request};

/// One logged request.
#[derive(Debug, Serialize, Deserialize)]
struct CallRecord {
    /// The sequence number, from 1.
    seq: u64,
    wall_ns: u64,
    /// The calling leader's token, which is logged but not checked.
    token: u64,
    id: String,
    value: Value,
    /// False if the request was recognized as a retry and skipped.
    performed: bool,
}

struct CallLog {
    journal: Journal,
    seq: u64,
    ids: BTreeSet<String>,
}

/// The external service.
pub(crate) struct Service {
    config: Config,
    calls: Mutex<CallLog>,
}

impl Service {
    pub(crate) fn open(config: &Config) -> io::Result<Self> {
        let (journal, past) = Journal::open::<CallRecord>(config.data.join("external.jsonl"))?;
        let seq = past.last().map_or(0, |last| last.seq);
        let ids = past.iter().map(|past| past.id.clone()).collect();
        Ok(Self { config: config.clone(), calls: Mutex::new(CallLog { journal, seq, ids }) })
    }

    pub(crate) fn handle(&self, request: Request) -> Reply {
        let Request::Perform { token, id, value } = request else {
            return Reply::fail("not a request to the external service");
        };
        let mut calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        let new = calls.ids.insert(id.clone());
        let performed = new || self.config.external == External::Plain;
        calls.seq += 1;
        let seq = calls.seq;
        let wall_ns = wall_ns();
        calls.journal.append(&[CallRecord { seq, wall_ns, token, id, value, performed }]);
        Reply::Ok { value: Value::Null, node: self.config.name.clone(), token: 0 }
    }
}
