//! Clients on the controller: built-in ones in this process, programs as child processes.

use std::path::PathBuf;
use std::pin::pin;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::Process;
use deposed_agent::session::CLIENT_MARKER;
use deposed_core::{
    Client, ClientError, Endpoint, EndpointConfig, Node, SettingError, StatusQuery, Thread,
};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::fork_server::{Fork, ForkServer};
use super::pipes::{Pipes, StderrTail};
use super::process_tree::{list_leader, new_marker, signal_marked};
use super::protocol::{NoReply, Program, client_of, greet, prepare, shown_command};
use super::sessions::{OPEN_SESSION, SessionServer, SessionServers};
use super::spec::{ClientSource, ClientSpec, own_timeout};
use super::status::{PRIMARIES, ProgramStatus, READY};

/// The time a program gets to exit once its input or output is closed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for which a starting program keeps others waiting. It may itself be waiting for a node.
const START_TURN: Duration = Duration::from_secs(1);
/// The variables that list the hosts which HTTP and gRPC libraries reach without a proxy.
const NO_PROXY: [&str; 2] = ["no_proxy", "NO_PROXY"];

impl ClientSpec {
    /// Creates the endpoint for clients that run on the controller. It does not connect yet.
    ///
    /// # Errors
    /// If a built-in client rejects its settings.
    pub fn endpoint(&self) -> Result<Arc<dyn Endpoint>, SettingError> {
        match self.source.clone() {
            ClientSource::BuiltIn { kind, addr } => {
                let settings = self.settings.clone();
                let timeout = own_timeout(self.op_timeout);
                let service = self.service_route(addr);
                (kind.endpoint)(EndpointConfig { addr, settings, timeout, service })
            }
            ClientSource::Program { argv, dir, .. } => {
                let endpoint = ProgramEndpoint {
                    argv,
                    dir,
                    spec: self.clone(),
                    status_query: None,
                    fork_server: Arc::default(),
                    session_servers: Arc::default(),
                    lacks_sessions: Arc::default(),
                };
                let answers_status =
                    [READY, PRIMARIES].iter().any(|&op| self.supports.contains(op));
                let status_query =
                    answers_status.then(|| ProgramStatus::new(Arc::new(endpoint.clone())));
                // The status query has a copy of its own, which was warmed up before the store could answer.
                let session_servers = Arc::default();
                Ok(Arc::new(ProgramEndpoint { status_query, session_servers, ..endpoint }))
            }
        }
    }
}

#[derive(Clone)]
struct ProgramEndpoint {
    argv: Vec<String>,
    dir: Option<PathBuf>,
    spec: ClientSpec,
    status_query: Option<ProgramStatus>,
    fork_server: Arc<ForkServer>,
    session_servers: Arc<SessionServers>,
    /// Whether a `hello` has shown that each client needs a copy of the program.
    lacks_sessions: Arc<AtomicBool>,
}

#[async_trait]
impl Endpoint for ProgramEndpoint {
    async fn connect(&self, process: u32) -> Result<Box<dyn Client>, ClientError> {
        self.client(process, None).await
    }

    async fn connect_isolated(
        &self,
        process: u32,
        thread: Thread,
    ) -> Result<Box<dyn Client>, ClientError> {
        self.client(process, Some(thread)).await
    }

    fn status_query(&self) -> Option<&dyn StatusQuery> {
        self.status_query.as_ref().map(|status_query| status_query as _)
    }
}

/// Lets only a few programs start at a time. Hundreds of interpreters at once would starve the store, and the
/// controller too, until none of them answered in time.
async fn in_turn<T>(start: impl Future<Output = T>) -> T {
    static TURNS: LazyLock<Semaphore> = LazyLock::new(|| {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Semaphore::new(cores * 2)
    });
    let turn = TURNS.acquire().await;
    let mut start = pin!(start);
    if let Ok(started) = timeout(START_TURN, &mut start).await {
        return started;
    }
    drop(turn);
    start.await
}

impl ProgramEndpoint {
    async fn client(
        &self,
        process: u32,
        isolated: Option<Thread>,
    ) -> Result<Box<dyn Client>, ClientError> {
        let mut slot = self.session_servers.reserve(isolated).await;
        if self.lacks_sessions.load(Ordering::Relaxed) {
            drop(slot);
            return Ok(client_of(Box::new(self.start(process).await?), &self.spec));
        }
        let mut session = if let Some(server) = slot.clone()
            && let Ok(session) = server.open().await
        {
            session
        } else {
            let program = self.start(process).await?;
            if self.lacks_sessions.load(Ordering::Relaxed) {
                return Ok(client_of(Box::new(program), &self.spec));
            }
            let stderr = program.stderr.clone();
            let server = Arc::clone(slot.insert(SessionServer::new(Box::new(program), stderr)));
            server.open().await.map_err(|error| self.cannot_start(&error))?
        };
        session.reservation = isolated.map(|_| slot);
        greet(&mut session, &shown_command(&self.argv), &self.spec, process).await?;
        Ok(client_of(Box::new(session), &self.spec))
    }

    /// Starts a copy of the program, warms it up, and notes what it offers.
    async fn start(&self, process: u32) -> Result<ChildProgram, ClientError> {
        let start = async {
            let program = if self.fork_server.is_offered() {
                self.fork(process).await
            } else {
                self.spawn(process)
            };
            let mut program = program.map_err(|error| self.cannot_start(&error))?;
            program.fork_server = Some(Arc::clone(&self.fork_server));
            let hello =
                prepare(&mut program, &shown_command(&self.argv), &self.spec, process).await?;
            if hello.forks {
                self.fork_server.offer();
            }
            self.lacks_sessions.store(!hello.supports.contains(OPEN_SESSION), Ordering::Relaxed);
            Ok(program)
        };
        if self.fork_server.is_offered() { start.await } else { in_turn(start).await }
    }

    fn cannot_start(&self, error: &std::io::Error) -> ClientError {
        ClientError::Definite(format!("cannot start `{}`: {error}", shown_command(&self.argv)))
    }

    async fn fork(&self, process: u32) -> std::io::Result<ChildProgram> {
        let endpoint = self.clone();
        let spawn_server = move || Ok(Box::new(endpoint.spawn(0)?) as Box<dyn Program>);
        let Fork { process: leader, stdin, stdout, stderr } =
            Arc::clone(&self.fork_server).fork(spawn_server).await?;
        Ok(self.attach(Origin::Forked(leader), stdin, stdout, stderr, process))
    }

    fn spawn(&self, process: u32) -> std::io::Result<ChildProgram> {
        let (program, arguments) = self.argv.split_first().ok_or(std::io::ErrorKind::NotFound)?;
        let marker = new_marker();
        let inherited = NO_PROXY.iter().find_map(|name| std::env::var(name).ok());
        let direct = no_proxy(&inherited.unwrap_or_default(), &self.spec.nodes);
        let mut child = Command::new(program)
            .args(arguments)
            .current_dir(self.dir.as_deref().unwrap_or(".".as_ref()))
            .env(CLIENT_MARKER, &marker)
            .envs(NO_PROXY.map(|name| (name, &direct)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // This also shields the program from Ctrl-C: the controller still needs its clients.
            .process_group(0)
            .spawn()?;
        let stdin = child.stdin.take().expect("stdin is piped");
        let stdout = child.stdout.take().expect("stdout is piped");
        let stderr = child.stderr.take().expect("stderr is piped");
        Ok(self.attach(Origin::Spawned { child, marker }, stdin, stdout, stderr, process))
    }

    fn attach(
        &self,
        origin: Origin,
        stdin: ChildStdin,
        stdout: ChildStdout,
        stderr: ChildStderr,
        process: u32,
    ) -> ChildProgram {
        let leader = match &origin {
            Origin::Spawned { child, .. } => child.id(),
            Origin::Forked(leader) => Some(leader.pid),
        };
        if let Some(Err(error)) = leader.map(list_leader) {
            tracing::warn!("cannot tell the watchdog of a client program: {error}");
        }
        let stderr = StderrTail::follow(stderr, self.spec.node.name.clone(), process);
        ChildProgram { origin, pipes: Pipes::new(stdin, stdout), stderr, fork_server: None }
    }
}

/// Adds the nodes to a value of `no_proxy`. No proxy can reach a lab, and on other clusters one would
/// hide whether a request has reached the store.
fn no_proxy(inherited: &str, nodes: &[Node]) -> String {
    // It stands for all hosts only if it stands alone.
    if inherited == "*" {
        return inherited.into();
    }
    let mut hosts = Vec::from_iter(inherited.split_terminator(',').map(str::to_owned));
    for node in nodes {
        let addresses = [Some(node.addr), node.client_addr, node.spare_addr].into_iter().flatten();
        hosts.extend(addresses.map(|address| address.to_string()));
        hosts.push(node.name.to_string());
    }
    hosts.join(",")
}

/// The way in which a copy of a program has come about.
enum Origin {
    Spawned {
        child: Child,
        marker: String,
    },
    /// It shares the marker of its fork server, so only its process group can be signalled.
    Forked(Process),
}

struct ChildProgram {
    origin: Origin,
    /// That of its endpoint, which has to outlive it. `None` in the server itself.
    fork_server: Option<Arc<ForkServer>>,
    pipes: Pipes,
    stderr: StderrTail,
}

impl ChildProgram {
    /// Signals the program's process group, and returns the work of signalling the rest of its tree.
    fn signal(&self, signal: Signal) -> impl FnOnce() + Send + use<> {
        let mut tree = None;
        match &self.origin {
            Origin::Spawned { child, marker } => {
                // The pid is known only until the child is reaped, so it cannot have been reused.
                if let Some(pid) = child.id() {
                    let _ = killpg(Pid::from_raw(pid.cast_signed()), signal);
                }
                tree = Some((marker.clone(), child.id()));
            }
            Origin::Forked(leader) => drop(leader.signal(signal)),
        }
        move || {
            if let Some((marker, leader)) = tree {
                signal_marked(&marker, leader, signal);
            }
        }
    }
}

#[async_trait]
impl Program for ChildProgram {
    async fn exchange(&mut self, line: &str, limit: Duration) -> Result<String, NoReply> {
        let reply = self.pipes.exchange(line, limit).await;
        let (Err(NoReply::Ended(_)), Origin::Spawned { child, .. }) = (&reply, &mut self.origin)
        else {
            return reply;
        };
        match timeout(EXIT_TIMEOUT, child.wait()).await {
            Ok(Ok(status)) => Err(NoReply::Ended(format!("the program ended with {status}"))),
            _ => Err(NoReply::Ended("the reply is not a complete line".into())),
        }
    }

    async fn set_suspended(&mut self, suspended: bool) {
        let signal = if suspended { Signal::SIGSTOP } else { Signal::SIGCONT };
        if let Err(error) = tokio::task::spawn_blocking(self.signal(signal)).await {
            tracing::warn!("cannot send {signal} to a client program: {error}");
        }
    }

    async fn stderr(&mut self) -> String {
        self.stderr.text().await
    }

    async fn close(&mut self) {
        // Waiting for end of output leaves the child unreaped, so its group can still be killed.
        let _ = timeout(EXIT_TIMEOUT, self.pipes.close()).await;
    }
}

impl Drop for ChildProgram {
    fn drop(&mut self) {
        // A fault ends many clients at once. Waiting for each would stall the others into timeouts.
        if let Err(error) = std::thread::Builder::new().spawn(self.signal(Signal::SIGKILL)) {
            tracing::warn!("cannot kill the processes of a client program: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_reached_without_a_proxy() {
        let spare_addr = Some([10, 0, 0, 9].into());
        let nodes = [Node { spare_addr, ..Node::new("n1", [10, 0, 0, 1].into()) }];
        assert_eq!(no_proxy("", &nodes), "10.0.0.1,10.0.0.9,n1");
        assert_eq!(no_proxy(".corp", &nodes), ".corp,10.0.0.1,10.0.0.9,n1");
        assert_eq!(no_proxy("*", &nodes), "*");
    }
}
