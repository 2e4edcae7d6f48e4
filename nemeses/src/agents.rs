//! The agent's program, and the controller's side of its faults: requests, and the renewal of their lease.
//!
//! Renewal stops when the last handle is dropped, the controller dies or the node becomes
//! unreachable. The node then undoes all its faults when the lease expires.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use deposed_agent::{FaultReply, FaultRequest, Observation, Spec};
use deposed_core::{FaultError, Remote};
use tokio::sync::{Mutex, OnceCell};

use crate::Result;
use crate::evidence::ensure;

/// The agent: a static executable for x86-64.
pub static AGENT_PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/deposed-agent"));
/// The agent's path on a node. It is not under `/run`, which is often mounted `noexec`.
pub const AGENT_PATH: &str = concat!("/var/lib/deposed-agent/agent-", env!("AGENT_HASH"));

type LazyAgent = Arc<OnceCell<Arc<Agent>>>;

/// The agents of a cluster, each with a lease from its first use. Clones share them.
#[derive(Clone)]
pub struct Agents {
    lease: Duration,
    by_node: Arc<Mutex<BTreeMap<Arc<str>, LazyAgent>>>,
}

impl Default for Agents {
    fn default() -> Self {
        Self::new(Duration::from_secs(15))
    }
}

impl Agents {
    /// Creates agents that keep their faults for `lease` after they last heard from the controller.
    pub fn new(lease: Duration) -> Self {
        Self { lease, by_node: Arc::default() }
    }

    /// Returns agents with the same lease for remotes other than the nodes, whose names may be in use or be reused.
    pub(crate) fn apart(&self) -> Self {
        Self::new(self.lease)
    }

    pub(crate) async fn on(&self, remote: &Arc<dyn Remote>) -> Result<Arc<Agent>> {
        let lazy = self.by_node.lock().await.entry(remote.node().name.clone()).or_default().clone();
        let start = || async {
            let agent = Arc::new(Agent { remote: remote.clone(), lease: self.lease });
            agent.renew().await?;
            tokio::spawn(keep_renewing(Arc::downgrade(&agent), self.lease));
            Ok(agent)
        };
        lazy.get_or_try_init(start).await.cloned()
    }
}

async fn keep_renewing(agent: Weak<Agent>, lease: Duration) {
    loop {
        tokio::time::sleep(lease / 5).await;
        let Some(agent) = agent.upgrade() else { return };
        if let Err(error) = agent.renew().await {
            tracing::warn!(node = &*agent.remote.node().name, %error, "cannot renew the lease");
        }
    }
}

/// The faults of one node's agent.
pub(crate) struct Agent {
    remote: Arc<dyn Remote>,
    pub(crate) lease: Duration,
}

impl Agent {
    pub(crate) async fn renew(&self) -> Result<()> {
        self.send(FaultRequest::Renew { ttl_ms: self.lease.as_millis() as u64 }).await.map(drop)
    }

    /// Checks that a fault could be applied, without changing anything.
    pub(crate) async fn check(&self, spec: Spec) -> Result<()> {
        self.send(FaultRequest::Check { spec }).await.map(drop)
    }

    pub(crate) async fn apply(&self, name: &str, spec: Spec) -> Result<()> {
        self.send(FaultRequest::Apply { name: name.to_owned(), spec }).await.map(drop)
    }

    pub(crate) async fn fire(&self, name: &str) -> Result<()> {
        self.send(FaultRequest::Fire { name: name.to_owned() }).await.map(drop)
    }

    /// Returns the agent's observation of a fault, or an error if it is not in effect.
    pub(crate) async fn verify(&self, name: &str) -> Result<Observation> {
        self.observe(FaultRequest::Prove { name: name.to_owned() }).await
    }

    pub(crate) async fn undo(&self, name: &str) -> Result<Observation> {
        self.observe(FaultRequest::Undo { name: name.to_owned() }).await
    }

    /// Returns [`FaultError::Contradicted`] unless the observation that a request asks for holds.
    pub(crate) async fn observe(&self, request: FaultRequest) -> Result<Observation> {
        match self.send(request).await? {
            FaultReply::Observed(observation) => {
                ensure!(observation.holds, "{}", observation.summary);
                Ok(observation)
            }
            other => Err(FaultError::Unsupported(format!("unexpected agent reply: {other:?}"))),
        }
    }

    async fn send(&self, request: FaultRequest) -> Result<FaultReply> {
        match self.remote.ask(request).await? {
            FaultReply::Failed(error) => Err(FaultError::Unsupported(error.to_string())),
            reply => Ok(reply),
        }
    }
}
