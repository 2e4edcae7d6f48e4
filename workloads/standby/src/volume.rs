//! The shared volume: one unreplicated register per lock, with token checks and access revocation.
//!
//! Every write attempt is logged, in order, to `volume.jsonl`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::watch;

use crate::clock::wall_ns;
use crate::journal::Journal;
use crate::{Config, Fencing, Mistake, Reply, Request};

/// One attempt to write.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Attempt {
    /// The sequence number, from 1.
    seq: u64,
    wall_ns: u64,
    grant: String,
    token: u64,
    id: String,
    value: Value,
    /// The name of the writer.
    client: String,
    accepted: bool,
}

/// The register guarded by one lock.
#[derive(Debug, Default)]
struct Register {
    /// The last write it accepted.
    last: Option<String>,
    /// The lowest token that is still accepted.
    token: u64,
    /// The ids of accepted writes, for deduplicating retries.
    ids: BTreeSet<String>,
}

struct Content {
    journal: Journal,
    seq: u64,
    registers: BTreeMap<String, Register>,
}

/// The volume.
pub(crate) struct Volume {
    config: Config,
    content: Mutex<Content>,
    /// The clients whose access is revoked. Their connections watch this set and close.
    revoked: watch::Sender<BTreeSet<String>>,
}

impl Volume {
    pub(crate) fn open(config: &Config) -> io::Result<Self> {
        let (journal, attempts) = Journal::open::<Attempt>(config.data.join("volume.jsonl"))?;
        let mut content = Content { journal, seq: 0, registers: BTreeMap::new() };
        for attempt in attempts {
            content.seq = attempt.seq;
            let register = content.registers.entry(attempt.grant.clone()).or_default();
            register.see(config, attempt.token);
            if attempt.accepted {
                register.ids.insert(attempt.id.clone());
                register.last = Some(attempt.id);
            }
        }
        // Revocations survive a restart.
        let revoked = crate::journal::load(&config.data.join("revoked.json"))?.unwrap_or_default();
        let revoked = watch::Sender::new(revoked);
        Ok(Self { config: config.clone(), content: Mutex::new(content), revoked })
    }

    /// Subscribes to the set of revoked clients.
    pub(crate) fn revoked(&self) -> watch::Receiver<BTreeSet<String>> {
        self.revoked.subscribe()
    }

    pub(crate) fn handle(&self, client: &str, request: Request) -> Reply {
        match request {
            Request::VolumeWrite { token, id, value, grant } => {
                self.write(client, token, id, value, grant)
            }
            Request::VolumeRead { grant } => {
                let content = self.content();
                let last = content.registers.get(&grant).and_then(|register| register.last.clone());
                self.done(last.into())
            }
            Request::Revoke { client } => self.admit(client, false),
            Request::Admit { client } => self.admit(client, true),
            _ => Reply::fail("not a request to a volume"),
        }
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn done(&self, value: Value) -> Reply {
        Reply::Ok { value, node: self.config.name.clone(), token: 0 }
    }

    fn write(&self, client: &str, token: u64, id: String, value: Value, grant: String) -> Reply {
        let mut content = self.content();
        // The request may have been read just before the revocation.
        if self.revoked.borrow().contains(client) {
            return Reply::fail("access revoked");
        }
        let register = content.registers.entry(grant.clone()).or_default();
        if register.ids.contains(&id) {
            return self.done(Value::Null);
        }
        let seen = register.token;
        let accepted = self.config.fencing != Fencing::Token || token >= seen;
        register.see(&self.config, token);
        if accepted {
            register.ids.insert(id.clone());
            register.last = Some(id.clone());
        }
        content.seq += 1;
        let seq = content.seq;
        let client = client.to_owned();
        let attempt =
            Attempt { seq, wall_ns: wall_ns(), grant, token, id, value, client, accepted };
        content.journal.append(&[attempt]);
        if accepted { self.done(Value::Null) } else { Reply::Stale { token: seen } }
    }

    /// Restores or revokes a client's access.
    fn admit(&self, client: String, allowed: bool) -> Reply {
        // Holding the lock excludes concurrent writes.
        let _content = self.content();
        let mut revoked = self.revoked.borrow().clone();
        let changed = if allowed { revoked.remove(&client) } else { revoked.insert(client) };
        if changed {
            crate::journal::store(&self.config.data.join("revoked.json"), &revoked);
            self.revoked.send_replace(revoked);
        }
        self.done(Value::Null)
    }
}

impl Register {
    /// Records the token of a write attempt.
    fn see(&mut self, config: &Config, token: u64) {
        // Deliberate mistake: the last token replaces the highest, even if it was rejected.
        let last = config.has(Mistake::LastToken);
        self.token = if last { token } else { self.token.max(token) };
    }
}
