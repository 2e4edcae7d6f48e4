//! Clients on the controller: built-in ones in this process, programs as child processes.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::pin::pin;
use std::process::Stdio;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::Process;
use deposed_agent::session::CLIENT_MARKER;
use deposed_core::{Client, ClientError, Endpoint, EndpointConfig, Node, Probe, SettingError};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use super::fork_server::{Fork, ForkServer};
use super::probe::{PRIMARIES, ProgramProbe, READY};
use super::process_tree::{list_leader, new_marker, signal_marked};
use super::protocol::{NoReply, Program, handshake, shown_command};
use super::spec::{ClientSource, ClientSpec};

/// The time a program gets to exit once its input or output is closed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for which a starting program keeps others waiting. It may itself be waiting for a node.
const START_TURN: Duration = Duration::from_secs(1);
const MAX_REPLY_BYTES: u64 = 16 << 20;
const MAX_STDERR_LINE_BYTES: u64 = 4096;
const STDERR_TAIL_LINES: usize = 20;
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
                let timeout = self.built_in_timeout();
                (kind.endpoint)(EndpointConfig { addr, settings, timeout })
            }
            ClientSource::Program { argv, dir, .. } => {
                let fork_server = Arc::default();
                let endpoint =
                    ProgramEndpoint { argv, dir, spec: self.clone(), probe: None, fork_server };
                let is_probed = [READY, PRIMARIES].iter().any(|&op| self.supports.contains(op));
                let probe = is_probed.then(|| ProgramProbe::new(Arc::new(endpoint.clone())));
                Ok(Arc::new(ProgramEndpoint { probe, ..endpoint }))
            }
        }
    }
}

#[derive(Clone)]
struct ProgramEndpoint {
    argv: Vec<String>,
    dir: Option<PathBuf>,
    spec: ClientSpec,
    probe: Option<ProgramProbe>,
    fork_server: Arc<ForkServer>,
}

#[async_trait]
impl Endpoint for ProgramEndpoint {
    async fn connect(&self, process: u32) -> Result<Box<dyn Client>, ClientError> {
        let start = self.start(process);
        if self.fork_server.is_offered() { start.await } else { in_turn(start).await }
    }

    fn probe(&self) -> Option<&dyn Probe> {
        self.probe.as_ref().map(|probe| probe as _)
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
    async fn start(&self, process: u32) -> Result<Box<dyn Client>, ClientError> {
        let command = shown_command(&self.argv);
        let program = if self.fork_server.is_offered() {
            self.fork(process).await
        } else {
            self.spawn(process)
        };
        let mut program =
            program.map_err(|e| ClientError::Definite(format!("cannot start `{command}`: {e}")))?;
        program.fork_server = Some(Arc::clone(&self.fork_server));
        handshake(Box::new(program), &command, &self.spec, process).await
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
        let (tail, stderr_tail) = watch::channel(VecDeque::new());
        tokio::spawn(log_stderr(stderr, tail, self.spec.node.name.clone(), process));
        let stdout = BufReader::new(stdout);
        ChildProgram { origin, stdin: Some(stdin), stdout, stderr_tail, fork_server: None }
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
    stdin: Option<ChildStdin>,
    stdout: BufReader<ChildStdout>,
    stderr_tail: watch::Receiver<VecDeque<String>>,
}

impl ChildProgram {
    async fn round_trip(&mut self, line: &str) -> Result<String, NoReply> {
        let closed = || NoReply::Silent("the program was closed".into());
        let stdin = self.stdin.as_mut().ok_or_else(closed)?;
        // If the pipe is broken, the program's last output or exit status is the better explanation.
        let _ = stdin.write_all(format!("{line}\n").as_bytes()).await;
        let mut reply = Vec::new();
        let mut stdout = (&mut self.stdout).take(MAX_REPLY_BYTES);
        let read = stdout.read_until(b'\n', &mut reply).await;
        read.map_err(|error| NoReply::Silent(format!("read the reply: {error}")))?;
        if reply.ends_with(b"\n") {
            return Ok(String::from_utf8_lossy(&reply).into_owned());
        }
        let Origin::Spawned { child, .. } = &mut self.origin else {
            return Err(NoReply::Ended("the program ended without a complete reply".into()));
        };
        match timeout(EXIT_TIMEOUT, child.wait()).await {
            Ok(Ok(status)) => Err(NoReply::Ended(format!("the program ended with {status}"))),
            _ => Err(NoReply::Ended("the reply is not a complete line".into())),
        }
    }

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
        let reply = timeout(limit, self.round_trip(line)).await;
        reply.unwrap_or_else(|_| Err(NoReply::Silent(format!("no reply within {limit:?}"))))
    }

    async fn set_suspended(&mut self, suspended: bool) {
        let signal = if suspended { Signal::SIGSTOP } else { Signal::SIGCONT };
        if let Err(error) = tokio::task::spawn_blocking(self.signal(signal)).await {
            tracing::warn!("cannot send {signal} to a client program: {error}");
        }
    }

    async fn stderr(&mut self) -> String {
        // Let the logging task reach the end of the output of a program that has just exited.
        let end = async { while self.stderr_tail.changed().await.is_ok() {} };
        let _ = timeout(Duration::from_millis(200), end).await;
        self.stderr_tail.borrow().iter().map(String::as_str).collect()
    }

    async fn close(&mut self) {
        self.stdin = None;
        // Waiting for end of output leaves the child unreaped, so its group can still be killed.
        let _ =
            timeout(EXIT_TIMEOUT, tokio::io::copy(&mut self.stdout, &mut tokio::io::sink())).await;
    }

    fn offer_forks(&self) {
        if let Some(server) = &self.fork_server {
            server.offer();
        }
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

/// Copies a program's standard error to the run log, keeping the last lines for error messages.
async fn log_stderr(
    stderr: ChildStderr,
    tail: watch::Sender<VecDeque<String>>,
    node: Arc<str>,
    process: u32,
) {
    let mut stderr = BufReader::new(stderr);
    let mut bytes = Vec::new();
    while let Ok(1..) =
        (&mut stderr).take(MAX_STDERR_LINE_BYTES).read_until(b'\n', &mut bytes).await
    {
        let line = String::from_utf8_lossy(&std::mem::take(&mut bytes)).into_owned();
        tracing::info!(%node, process, "client: {}", line.trim_end());
        tail.send_modify(|tail| {
            if tail.len() == STDERR_TAIL_LINES {
                tail.pop_front();
            }
            tail.push_back(line);
        });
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
