//! Clients that run on their nodes over SSH, so that they share their partitions and clocks.
//!
//! A built-in client runs there as a copy of this executable; see [`super::serve_client`].

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::timekeeper::{CLIENT_MARKER, CLIENTS_TIMEKEEPER, join_timekeeper_script};
use deposed_core::{
    Client, ClientError, ClientFactory, Cluster, Command, Endpoint, LineChannel, Node, Probe,
    Remote, RemoteError, SystemError, quote,
};
use futures_util::future::try_join_all;

use super::probe::ProgramProbe;
use super::process_tree::{new_marker, signal_script};
use super::protocol::{NoReply, Program, handshake};
use super::spec::{ClientSource, ClientSpec};

/// The path of this executable's copy on a node.
const EXECUTABLE: &str = "/var/lib/deposed-agent/client";
const HELPER_TIMEOUT: Duration = Duration::from_secs(2);

/// The client factory for `--clients on-nodes`.
pub struct OnNodes {
    clients: Vec<Arc<NodeEndpoint>>,
}

impl OnNodes {
    /// Prepares the node of each spec to run its clients.
    ///
    /// # Errors
    /// If a program has no command for nodes, or this executable does not run on a node.
    pub async fn install(specs: Vec<ClientSpec>, cluster: &Cluster) -> Result<Self, SystemError> {
        let installs = specs.into_iter().map(|spec| async move {
            let node = spec.node.name.to_string();
            match prepare(&spec, cluster).await {
                Ok(remote) => Ok(Arc::new(NodeEndpoint { spec, remote })),
                Err(reason) => Err(SystemError::Refused { node, reason }),
            }
        });
        Ok(Self { clients: try_join_all(installs).await? })
    }

    /// Returns a probe that runs on `node`, whose ports the controller may be unable to reach.
    pub fn probe(&self, node: &Node) -> Option<Box<dyn Probe>> {
        Some(Box::new(ProgramProbe::new(self.endpoint(node)?.clone())))
    }

    fn endpoint(&self, node: &Node) -> Option<&Arc<NodeEndpoint>> {
        self.clients.iter().find(|endpoint| endpoint.spec.node.name == node.name)
    }
}

/// The clients that run on one node.
struct NodeEndpoint {
    spec: ClientSpec,
    remote: Arc<dyn Remote>,
}

/// Returns the shell command that starts a client on its node, and the quoted path of its log.
fn command_and_log(spec: &ClientSpec) -> (String, String) {
    match &spec.source {
        ClientSource::BuiltIn { kind, addr } => {
            let (kind, addr) = (quote(kind.name), quote(&addr.to_string()));
            let timeout_ms = spec.built_in_timeout().as_millis();
            (format!("{EXECUTABLE} client {kind} {addr} {timeout_ms}"), "/dev/null".into())
        }
        ClientSource::Program { on_node, log, .. } => {
            (on_node.iter().map(|word| quote(word)).collect::<Vec<_>>().join(" "), quote(log))
        }
    }
}

async fn prepare(spec: &ClientSpec, cluster: &Cluster) -> Result<Arc<dyn Remote>, String> {
    let remote = cluster.remote(&spec.node.name).ok_or("the node is not in the cluster")?;
    match &spec.source {
        ClientSource::Program { on_node, .. } if on_node.is_empty() => {
            return Err("`--clients on-nodes` needs the command `client.on_nodes`".into());
        }
        ClientSource::Program { .. } => {}
        ClientSource::BuiltIn { .. } => {
            let bytes = tokio::fs::read("/proc/self/exe").await;
            let bytes = bytes.map_err(|error| format!("read this executable: {error}"))?;
            let upload = remote.upload(&bytes, EXECUTABLE, 0o755).await;
            upload.map_err(|error| format!("upload the client: {error}"))?;
            let version = Command::new(format!("{EXECUTABLE} --version")).idempotent();
            remote.run(version).await.map_err(|error| {
                format!(
                    "this build of deposed does not run on the node: {error}; use `--clients \
                     on-controller`, or build deposed on a machine like the node"
                )
            })?;
        }
    }
    Ok(remote.clone())
}

#[async_trait]
impl ClientFactory for OnNodes {
    async fn connect(&self, node: &Node, process: u32) -> Result<Box<dyn Client>, ClientError> {
        let unknown = || ClientError::Definite(format!("{} serves no clients", node.name));
        self.endpoint(node).ok_or_else(unknown)?.connect(process).await
    }
}

#[async_trait]
impl Endpoint for NodeEndpoint {
    async fn connect(&self, process: u32) -> Result<Box<dyn Client>, ClientError> {
        let Self { spec, remote } = self;
        let failed =
            |why| ClientError::Definite(format!("start a client on {}: {why}", spec.node.name));
        let (command, log) = command_and_log(spec);
        let marker = new_marker();
        let join = join_timekeeper_script(CLIENTS_TIMEKEEPER);
        let script = format!("{join}\nexec env {CLIENT_MARKER}={marker} {command} 2>>{log}");
        let channel = remote.open_channel(&script).await.map_err(|e| failed(e.to_string()))?;
        let program = NodeProgram { channel: Some(channel), remote: remote.clone(), marker, log };
        handshake(Box::new(program), &command, spec, process).await
    }
}

struct NodeProgram {
    channel: Option<Box<dyn LineChannel>>,
    remote: Arc<dyn Remote>,
    marker: String,
    /// The file that collects standard error, quoted for the shell.
    log: String,
}

impl NodeProgram {
    fn signal(&self, signal: &'static str) -> impl Future<Output = ()> + use<> {
        let command = Command::new(signal_script(&self.marker, signal)).idempotent();
        let remote = self.remote.clone();
        async move {
            if let Err(error) = remote.run(command).await {
                tracing::info!("cannot send SIG{signal} to a client program: {error}");
            }
        }
    }
}

#[async_trait]
impl Program for NodeProgram {
    async fn exchange(&mut self, line: &str, timeout: Duration) -> Result<String, NoReply> {
        let closed = || NoReply::Silent("the program was closed".into());
        let channel = self.channel.as_ref().ok_or_else(closed)?;
        channel.ask(line, timeout).await.map_err(|error| match error {
            RemoteError::Deadline { .. } | RemoteError::Connect { .. } => {
                NoReply::Silent(error.to_string())
            }
            _ => NoReply::Ended(error.to_string()),
        })
    }

    async fn set_suspended(&mut self, suspended: bool) {
        self.signal(if suspended { "STOP" } else { "CONT" }).await;
    }

    async fn stderr(&mut self) -> String {
        let tail = Command::new(format!("tail -n 20 {}", self.log)).deadline(HELPER_TIMEOUT);
        self.remote.run(tail).await.unwrap_or_default()
    }

    async fn close(&mut self) {
        self.channel = None;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

impl Drop for NodeProgram {
    fn drop(&mut self) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(self.signal("KILL"));
        }
    }
}
