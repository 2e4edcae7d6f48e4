//! Clients that run on their nodes, so that they share their partitions and clocks.
//!
//! A built-in client runs there as a copy of this executable; see [`super::serve_client`].

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::command::{
    AskClient, ClientAnswer, ClientSignal, CloseClient, SignalClient, StartClient,
};
use deposed_agent::files::ReadFile;
use deposed_core::{
    Client, ClientError, ClientFactory, Cluster, Endpoint, Node, Remote, RemoteError, StatusQuery,
    SystemError,
};
use futures_util::future::try_join_all;

use super::process_tree::new_marker;
use super::protocol::{self, NoReply, Program, client_of, shown_command};
use super::spec::{ClientSource, ClientSpec, own_timeout};
use super::status::ProgramStatus;

/// The path of this executable's copy on a node.
const EXECUTABLE: &str = "/var/lib/deposed-agent/client";
const HELPER_TIMEOUT: Duration = Duration::from_secs(2);
/// The time in which the copy must show that it runs.
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);
/// The length of the end of a client's log that an error shows.
const LOG_TAIL_BYTES: u64 = 2000;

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

    /// Returns a status query that runs on `node`, whose ports the controller may be unable to reach.
    pub fn status_query(&self, node: &Node) -> Option<Box<dyn StatusQuery>> {
        Some(Box::new(ProgramStatus::new(self.endpoint(node)?.clone())))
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

/// Returns the command that starts a client on its node, and the path of its log.
fn command_and_log(spec: &ClientSpec) -> (Vec<String>, String) {
    match &spec.source {
        ClientSource::BuiltIn { kind, addr } => {
            let timeout_ms = own_timeout(spec.op_timeout).as_millis().to_string();
            let command = [EXECUTABLE, "client", kind.name, &addr.to_string(), &timeout_ms];
            (command.map(Into::into).into(), "/dev/null".into())
        }
        ClientSource::Program { on_node, log, .. } => (on_node.clone(), log.clone()),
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
            let program = std::fs::File::open("/proc/self/exe");
            let mut program = program.map_err(|error| format!("read this executable: {error}"))?;
            let upload = remote.upload_from(&mut program, EXECUTABLE, 0o755).await;
            upload.map_err(|error| format!("upload the client: {error}"))?;
            try_executable(remote).await.map_err(|error| {
                format!(
                    "this build of deposed does not run on the node: {error}; use `--clients \
                     on-controller`, or build deposed on a machine like the node"
                )
            })?;
        }
    }
    Ok(remote.clone())
}

/// Fails unless the copy of this executable prints its version.
async fn try_executable(remote: &Arc<dyn Remote>) -> Result<(), String> {
    let command = vec![EXECUTABLE.into(), "--version".into()];
    let started =
        NodeProgram::start(remote, command, "/run/deposed/client-version.log".into()).await;
    let mut program = started.map_err(|error| error.to_string())?;
    match program.exchange("", VERSION_TIMEOUT).await {
        Ok(_) => Ok(()),
        Err(_) => Err(program.stderr().await),
    }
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
        let shown = shown_command(&command);
        let mut program = NodeProgram::start(remote, command, log).await.map_err(failed)?;
        protocol::prepare(&mut program, &shown, spec, process).await?;
        Ok(client_of(Box::new(program), spec))
    }
}

struct NodeProgram {
    remote: Arc<dyn Remote>,
    marker: String,
    /// The file that collects standard error.
    log: String,
}

impl NodeProgram {
    async fn start(
        remote: &Arc<dyn Remote>,
        command: Vec<String>,
        log: String,
    ) -> Result<Self, RemoteError> {
        // If the start is cancelled, dropping this kills whatever it has started.
        let program = Self { remote: remote.clone(), marker: new_marker(), log };
        remote
            .ask(StartClient {
                marker: program.marker.clone(),
                command,
                log: program.log.clone().into(),
            })
            .await?;
        Ok(program)
    }

    fn signal(&self, signal: ClientSignal) -> impl Future<Output = ()> + use<> {
        let request = SignalClient { marker: self.marker.clone(), signal };
        let remote = self.remote.clone();
        async move {
            if let Err(error) = remote.ask(request).await {
                tracing::info!(?signal, %error, "cannot signal a client program");
            }
        }
    }
}

#[async_trait]
impl Program for NodeProgram {
    async fn exchange(&mut self, line: &str, timeout: Duration) -> Result<String, NoReply> {
        let request = AskClient { marker: self.marker.clone(), line: line.into(), within: timeout };
        match self.remote.ask(request).await {
            Ok(ClientAnswer::Line(line)) => Ok(line),
            Ok(ClientAnswer::Silent) => {
                Err(NoReply::Silent(format!("no reply within {timeout:?}")))
            }
            Ok(ClientAnswer::Ended) => Err(NoReply::Ended("the program has ended".into())),
            Err(error @ (RemoteError::Deadline { .. } | RemoteError::Connect { .. })) => {
                Err(NoReply::Silent(error.to_string()))
            }
            Err(error) => Err(NoReply::Ended(error.to_string())),
        }
    }

    async fn set_suspended(&mut self, suspended: bool) {
        self.signal(if suspended { ClientSignal::Stop } else { ClientSignal::Continue }).await;
    }

    async fn stderr(&mut self) -> String {
        let read = self.remote.ask(ReadFile {
            path: self.log.clone().into(),
            offset: None,
            length: LOG_TAIL_BYTES,
        });
        let tail = tokio::time::timeout(HELPER_TIMEOUT, read)
            .await
            .ok()
            .and_then(Result::ok)
            .unwrap_or_default();
        // The first line may lack its beginning, and with it a part by which a secret is recognized.
        let is_cut = tail.0.len() as u64 == LOG_TAIL_BYTES;
        Vec::from_iter(String::from_utf8_lossy(&tail.0).lines().skip(is_cut.into())).join("\n")
    }

    async fn close(&mut self) {
        let close = self.remote.ask(CloseClient { marker: self.marker.clone() });
        let _ = tokio::time::timeout(HELPER_TIMEOUT, close).await;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

impl Drop for NodeProgram {
    fn drop(&mut self) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(self.signal(ClientSignal::Kill));
        }
    }
}
