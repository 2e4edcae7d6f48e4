//! The controller's side of the node agents: installation, requests and lease renewal.
//!
//! Renewal stops when the last handle is dropped, the controller dies or the node becomes
//! unreachable. The node then undoes all its faults when the lease expires.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use deposed_agent::disk::{Footprint, Reach};
use deposed_agent::{Observation, Reply, Request, Spec};
use deposed_core::{Command, FaultError, LineChannel, Remote, RemoteError};
use tokio::sync::{Mutex, OnceCell};

use crate::Result;
use crate::evidence::{COMMAND_TIMEOUT, ensure, sh};

/// The agent: a static executable for the controller's architecture.
pub static AGENT_PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/deposed-agent"));
/// The agent's architecture, as printed by `uname -m`.
const ARCH: &str = env!("AGENT_ARCH");
/// The agent's path on a node. It is not under `/run`, which is often mounted `noexec`.
pub(crate) const PATH: &str = concat!("/var/lib/deposed-agent/agent-", env!("AGENT_HASH"));

/// The time limit for applying or undoing a fault, which may copy a large file or reload systemd.
const APPLY_TIMEOUT: Duration = Duration::from_secs(45);

type LazyAgent = Arc<OnceCell<Arc<Agent>>>;

/// The agents of a cluster, each started on first use. Clones share them.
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

    /// Installs and starts the agent on a node.
    ///
    /// # Errors
    /// [`FaultError::Unsupported`] if the node has another architecture or may not execute the
    /// agent, or [`FaultError::Remote`] if it is unreachable.
    pub async fn start(&self, remote: &Arc<dyn Remote>) -> Result<()> {
        self.on(remote).await.map(drop)
    }

    pub(crate) async fn on(&self, remote: &Arc<dyn Remote>) -> Result<Arc<Agent>> {
        let cell = self.by_node.lock().await.entry(remote.node().name.clone()).or_default().clone();
        let start = || async {
            install(&**remote).await?;
            let agent = Arc::new(Agent {
                remote: remote.clone(),
                lease: self.lease,
                channel: Mutex::new(None),
            });
            agent.renew().await?;
            tokio::spawn(keep_renewing(Arc::downgrade(&agent), self.lease));
            Ok(agent)
        };
        cell.get_or_try_init(start).await.cloned()
    }
}

/// Uploads the agent and removes other versions that are not running.
pub(crate) async fn install(remote: &dyn Remote) -> Result<()> {
    let node = &remote.node().name;
    let script = format!(
        r#"uname -m; [ ! -e {PATH} ] || echo installed
        for old in /var/lib/deposed-agent/agent-*; do
            [ "$old" = {PATH} ] || readlink /proc/[0-9]*/exe | grep -qxF "$old" || rm -f "$old"
        done"#
    );
    let output = sh(remote, script).await?;
    let arch = output.lines().next().unwrap_or_default();
    if arch != ARCH {
        return Err(FaultError::Unsupported(format!(
            "{node} is an {arch} machine, but the agent in this build is for {ARCH}; use a deposed \
             built on {arch}"
        )));
    }
    if !output.ends_with("installed") {
        remote.upload(AGENT_PROGRAM, PATH, 0o755).await?;
    }
    match sh(remote, format!("{PATH} ready")).await {
        Err(FaultError::Remote(RemoteError::Exit { status: 126, .. })) => {
            Err(FaultError::Unsupported(format!(
                "{node} cannot execute the agent; mount /var/lib/deposed-agent without noexec"
            )))
        }
        result => result.map(drop),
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

/// The connection to one node's agent.
pub(crate) struct Agent {
    remote: Arc<dyn Remote>,
    pub(crate) lease: Duration,
    channel: Mutex<Option<Box<dyn LineChannel>>>,
}

impl Agent {
    pub(crate) async fn renew(&self) -> Result<()> {
        self.send(Request::Renew { ttl_ms: self.lease.as_millis() as u64 }).await.map(drop)
    }

    /// Checks that a fault could be applied, without changing anything.
    pub(crate) async fn check(&self, spec: Spec) -> Result<()> {
        self.send(Request::Check { spec }).await.map(drop)
    }

    pub(crate) async fn apply(&self, name: &str, spec: Spec) -> Result<()> {
        self.send(Request::Apply { name: name.to_owned(), spec }).await.map(drop)
    }

    pub(crate) async fn fire(&self, name: &str) -> Result<()> {
        self.send(Request::Fire { name: name.to_owned() }).await.map(drop)
    }

    /// Returns [`FaultError::Contradicted`] unless the store has a file where `footprint` looks.
    pub(crate) async fn ensure_footprint(&self, footprint: Footprint) -> Result<()> {
        self.observe(Request::Footprint(footprint)).await.map(drop)
    }

    /// Returns [`FaultError::Contradicted`] if a service has data that disk faults do not reach.
    pub(crate) async fn ensure_reach(&self, reach: Reach) -> Result<()> {
        self.observe(Request::Reach(reach)).await.map(drop)
    }

    /// Returns the agent's observation of a fault, or an error if it is not in effect.
    pub(crate) async fn verify(&self, name: &str) -> Result<Observation> {
        self.observe(Request::Prove { name: name.to_owned() }).await
    }

    pub(crate) async fn undo(&self, name: &str) -> Result<Observation> {
        self.observe(Request::Undo { name: name.to_owned() }).await
    }

    async fn observe(&self, request: Request) -> Result<Observation> {
        match self.send(request).await? {
            Reply::Observed(observation) => {
                ensure!(observation.holds, "{}", observation.summary);
                Ok(observation)
            }
            other => Err(FaultError::Unsupported(format!("unexpected agent reply: {other:?}"))),
        }
    }

    /// Sends a request, reconnecting once if the channel is broken. All requests are idempotent.
    async fn send(&self, request: Request) -> Result<Reply> {
        let line = serde_json::to_string(&request)?;
        let mut slot = self.channel.lock().await;
        let timeout = if matches!(
            request,
            Request::Apply { .. } | Request::Fire { .. } | Request::Undo { .. }
        ) {
            APPLY_TIMEOUT
        } else {
            COMMAND_TIMEOUT
        };
        let mut retried = false;
        loop {
            let channel = match slot.take() {
                Some(channel) => channel,
                None => self.remote.open_channel(&format!("exec {PATH} serve")).await?,
            };
            match channel.ask(&line, timeout).await {
                Ok(text) => {
                    let reply = serde_json::from_str(&text).map_err(|_| {
                        FaultError::Unsupported(format!(
                            "malformed agent reply: {}",
                            Command::label(&text)
                        ))
                    })?;
                    *slot = Some(channel);
                    return match reply {
                        Reply::Failed(error) => Err(FaultError::Unsupported(error.to_string())),
                        reply => Ok(reply),
                    };
                }
                Err(RemoteError::Lost { .. }) if !retried => retried = true,
                Err(error) => return Err(error.into()),
            }
        }
    }
}
