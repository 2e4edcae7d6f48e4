//! The observer, which renews the leader's lease and promotes another node when it expires.
//!
//! It logs promotions to `grants.jsonl`, and is idle in quorum mode.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::clock::wall_ns;
use crate::journal::{self, Journal};
use crate::lease::{Granted, granted_until_ms};
use crate::{Config, Failover, Fencing, Link, Mistake, Reply, Request};

/// The timeout of requests to nodes and the volume.
const CALL_LIMIT: Duration = Duration::from_millis(500);

/// The observer's persistent state.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Record {
    /// The last token that was issued.
    token: u64,
    /// The node that holds it.
    leader: Option<String>,
}

/// A line of `grants.jsonl`.
#[derive(Debug, Serialize, Deserialize)]
struct Grant {
    wall_ns: u64,
    token: u64,
    node: String,
}

struct ObserverState {
    record: Record,
    grants: Journal,
    /// The current leader's lease.
    granted: Granted,
    /// Whether the leader has renewed its grant yet.
    renewed: bool,
}

/// The observer.
pub(crate) struct Observer {
    config: Config,
    record_path: PathBuf,
    state: Mutex<ObserverState>,
}

impl Observer {
    pub(crate) fn open(config: &Config) -> io::Result<Arc<Self>> {
        let record_path = config.data.join("observer.json");
        let kept: Option<Record> = journal::load(&record_path)?;
        // Deliberate mistake: the token counter restarts.
        let forgets = config.has(Mistake::TokensRestart);
        let record = kept.filter(|_| !forgets).unwrap_or_default();
        let (grants, _) = Journal::open::<Grant>(config.data.join("grants.jsonl"))?;
        // The leader may have renewed just before the observer restarted.
        let granted = Granted::now(config);
        let state = Mutex::new(ObserverState { record, grants, granted, renewed: false });
        Ok(Arc::new(Self { config: config.clone(), record_path, state }))
    }

    /// Starts the task that monitors the leader.
    pub(crate) fn start(self: &Arc<Self>) {
        let observer = self.clone();
        tokio::spawn(async move {
            loop {
                sleep(observer.config.heartbeat() / 4).await;
                if observer.config.failover == Failover::Quorum || !observer.is_due() {
                    continue;
                }
                if let Err(why) = observer.fail_over().await {
                    report(format_args!("no failover: {why}"));
                    sleep(observer.config.heartbeat()).await;
                }
            }
        });
    }

    pub(crate) async fn handle(&self, request: Request) -> Reply {
        let Request::Renewal { node, token } = request else {
            return Reply::fail("not a request to an observer");
        };
        let first = {
            let mut state = self.state();
            if state.record.token != token || state.record.leader.as_ref() != Some(&node) {
                return Reply::Stale { token: state.record.token };
            }
            state.granted = Granted::now(&self.config);
            !std::mem::replace(&mut state.renewed, true)
        };
        let until_ms = granted_until_ms(&self.config);
        // The first reply is not delayed, because the new leader cannot serve without it.
        if !first {
            sleep(self.config.renewal_delay()).await;
        }
        Reply::Granted { until_ms }
    }

    fn state(&self) -> MutexGuard<'_, ObserverState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_due(&self) -> bool {
        let state = self.state();
        state.record.leader.is_none() || state.granted.over()
    }

    /// Fences the old leader and promotes a new one.
    async fn fail_over(&self) -> Result<(), String> {
        let Record { token, leader: old } = self.state().record.clone();
        // Deliberate mistake: the token is reused.
        let token = if self.config.has(Mistake::SharedToken) { token.max(1) } else { token + 1 };
        // The token is consumed even if promotion fails. Renewals are rejected from here on.
        self.persist(Record { token, leader: None });
        if let Some(old) = &old
            && let Err(why) = self.fence(old).await
        {
            // Remember the old leader, so that the next attempt fences it.
            self.persist(Record { token, leader: Some(old.clone()) });
            return Err(why);
        }
        let (node, addr) = self.best_prepared(token).await?;
        if self.config.fencing == Fencing::Revoke {
            let client = node.clone();
            self.call(self.config.volume, Request::Admit { client }).await?;
        }
        let grant = Grant { wall_ns: wall_ns(), token, node: node.clone() };
        self.state().grants.append(&[grant]);
        self.persist(Record { token, leader: Some(node.clone()) });
        match self.call(addr, Request::Promote { token }).await? {
            Reply::Status { .. } => {
                report(format_args!("{node} is the leader with token {token}"));
                Ok(())
            }
            reply => Err(format!("{node} does not lead: {reply:?}")),
        }
    }

    /// Persists the leader and token, and starts a new lease term.
    fn persist(&self, record: Record) {
        let mut state = self.state();
        journal::store(&self.record_path, &record);
        state.record = record;
        state.granted = Granted::now(&self.config);
        state.renewed = false;
    }

    /// Applies the configured fencing. After an error, the old leader may still be able to write.
    async fn fence(&self, old: &str) -> Result<(), String> {
        match self.config.fencing {
            Fencing::None | Fencing::Token => Ok(()),
            Fencing::Revoke => {
                let client = old.to_owned();
                self.call(self.config.volume, Request::Revoke { client }).await.map(drop)
            }
            Fencing::PowerOff => {
                let switch = self.config.power_switch.as_ref().ok_or("there is no power switch")?;
                match Command::new(switch).arg(old).status().await {
                    Ok(status) if status.success() => Ok(()),
                    failure => Err(format!("{old} is not off: {failure:?}")),
                }
            }
        }
    }

    /// Prepares a majority for the token and picks the node with the most up-to-date log, which has
    /// every committed entry.
    async fn best_prepared(&self, token: u64) -> Result<(String, SocketAddr), String> {
        let mut asked = JoinSet::new();
        for peer in self.config.nodes.clone() {
            let mut link = Link::new(peer.addr, &self.config.name);
            asked.spawn(
                async move { (peer, link.call(&Request::Prepare { token }, CALL_LIMIT).await) },
            );
        }
        let mut prepared = Vec::new();
        let mut newest = 0;
        // Once a majority has replied, wait only briefly for the rest: there is no leader
        // meanwhile.
        let mut wait = CALL_LIMIT;
        while let Ok(Some(Ok((peer, reply)))) = timeout(wait, asked.join_next()).await {
            match reply {
                Ok(Reply::Status { last_term, last_index, .. }) => {
                    prepared.push(((last_term, last_index), peer));
                }
                Ok(Reply::Stale { token }) => newest = newest.max(token),
                _ => {}
            }
            if prepared.len() >= self.config.majority() {
                wait = self.config.heartbeat() / 4;
            }
        }
        if newest > token {
            return Err(format!("token {newest} was issued already"));
        }
        if prepared.len() < self.config.majority() {
            return Err(format!("only {} nodes answer", prepared.len()));
        }
        let best = prepared.into_iter().max_by(|a, b| a.0.cmp(&b.0).then(b.1.name.cmp(&a.1.name)));
        let best = best.map(|(_, peer)| (peer.name, peer.addr));
        best.ok_or_else(|| "there are no nodes".to_owned())
    }

    async fn call(&self, addr: SocketAddr, request: Request) -> Result<Reply, String> {
        let mut link = Link::new(addr, &self.config.name);
        link.call(&request, CALL_LIMIT).await.map_err(|error| error.to_string())
    }
}

/// Writes a line to the process's log.
#[expect(clippy::print_stderr, reason = "the log of a service is its standard error")]
fn report(what: std::fmt::Arguments<'_>) {
    eprintln!("{} observer: {what}", wall_ns());
}
