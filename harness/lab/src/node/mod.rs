//! One boot of a node: the controller's handle to its init process, and the parts that init sets
//! up.

pub mod capabilities;
pub(crate) mod cgroup;
pub(crate) mod init;
pub(crate) mod keys;
pub(crate) mod pid_namespace;
pub(crate) mod rootfs;
pub(crate) mod sshd;
pub(crate) mod user_namespace;

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nix::sched::CloneFlags;

use crate::error::{Context, LabError};
use crate::process::Process;

use crate::network::address::{node_name, node_v4};
use crate::network::hub::isolate;
use crate::node::init::{Boot, Report};

/// The timeout for a node to boot and for its sshd to respond.
pub(crate) const BOOT_TIMEOUT: Duration = Duration::from_secs(20);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

const BANNER_TIMEOUT: Duration = Duration::from_millis(500);

/// The time to wait for a failed node's error message.
const ERROR_TIMEOUT: Duration = Duration::from_millis(100);

/// The length of the log excerpt in a boot error.
const LOG_TAIL_BYTES: usize = 400;

/// A running node.
#[derive(Debug)]
pub(crate) struct Node {
    index: u8,
    log: PathBuf,
    /// The node also ends when init's stdin is closed.
    init: Child,
    reports: Receiver<Report>,
    /// The thread that spawned init and forwards its reports. Init dies if this thread exits.
    parent: Option<JoinHandle<()>>,
}

impl Node {
    /// Starts booting a node with `program` as init, optionally in the cgroup `group`. Init's
    /// stderr is appended to `log`.
    pub(crate) fn start(
        program: &Path,
        boot: &Boot,
        group: Option<PathBuf>,
        log: PathBuf,
    ) -> Result<Node, LabError> {
        let stderr = File::options().create(true).append(true).open(&log);
        let stderr = stderr.context_at("open", &log)?;
        let mut command = Command::new(program);
        command
            .args([init::ARGUMENT, &node_name(boot.index)])
            // The environment of a controller may hold secrets, and init's can be read in the node.
            .env_clear()
            .env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(stderr);
        let (spawned, init) = channel();
        let (reported, reports) = channel();
        let parent = thread::Builder::new()
            .name(format!("parent-{}", node_name(boot.index)))
            .spawn(move || run_parent(command, &spawned, &reported))
            .context("start a thread")?;
        let init = init.recv().expect("the parent thread sends its result")?;
        let mut node = Node { index: boot.index, log, init, reports, parent: Some(parent) };

        if let Some(group) = group {
            // Join before init reads its parameters, so that its cgroup namespace is rooted here.
            let joined = cgroup::join(&group, node.pid());
            // An early exit is reported when its stdout closes.
            if Process::of(node.pid()).is_some_and(|init| init.alive()) {
                joined?;
            }
        }
        let line = serde_json::to_string(boot).context("describe a node")?;
        let _ = node.send(&line);
        Ok(node)
    }

    /// Returns the host pid of init.
    pub(crate) fn pid(&self) -> i32 {
        self.init.id() as i32
    }

    /// Waits until its namespaces exist.
    pub(crate) fn wait_isolated(&self, deadline: Instant) -> Result<(), LabError> {
        self.await_report(deadline, "namespaces")
    }

    /// Notifies init that its veth pair exists.
    pub(crate) fn link_ready(&mut self) -> Result<(), LabError> {
        self.send("")
    }

    /// Waits until the boot is complete and sshd responds.
    pub(crate) fn wait_ready(&self, deadline: Instant) -> Result<(), LabError> {
        self.await_report(deadline, "the end of its boot")?;
        wait_for_sshd(self.index, deadline)
    }

    /// Waits until the booted node can run containers.
    pub(crate) fn wait_for_orchestrator(&self, deadline: Instant) -> Result<(), LabError> {
        let left = deadline.saturating_duration_since(Instant::now());
        self.next_report(left).unwrap_or_else(|| Err(self.failed("its orchestrator took too long")))
    }

    /// Returns the node's boot error, if it has failed.
    pub(crate) fn boot_error(&self) -> Option<LabError> {
        self.next_report(ERROR_TIMEOUT)?.err()
    }

    /// Kills the node without waiting.
    pub(crate) fn kill(&mut self) {
        // Cannot fail but for a process that has ended already.
        let _ = self.init.kill();
    }

    fn send(&mut self, line: &str) -> Result<(), LabError> {
        let stdin = self.init.stdin.as_mut().expect("stdin is piped");
        stdin.write_all(format!("{line}\n").as_bytes()).map_err(|_| self.failed("init is gone"))
    }

    fn await_report(&self, deadline: Instant, waited_for: &str) -> Result<(), LabError> {
        let left = deadline.saturating_duration_since(Instant::now());
        self.next_report(left).unwrap_or_else(|| Err(timed_out(self.index, waited_for)))
    }

    /// Returns the outcome of the next stage of the boot, or `None` if it takes longer than `limit`.
    fn next_report(&self, limit: Duration) -> Option<Result<(), LabError>> {
        match self.reports.recv_timeout(limit) {
            Ok(Report::Isolated | Report::Booted | Report::OrchestratorReady) => Some(Ok(())),
            Ok(Report::Failed(message)) => Some(Err(self.failed(&message))),
            Err(RecvTimeoutError::Disconnected) => Some(Err(self.failed("its init ended"))),
            Err(RecvTimeoutError::Timeout) => None,
        }
    }

    fn failed(&self, reason: &str) -> LabError {
        let mut message = format!("node {} did not boot: {reason}", node_name(self.index));
        let log = std::fs::read(&self.log).unwrap_or_default();
        let tail = String::from_utf8_lossy(&log[log.len().saturating_sub(LOG_TAIL_BYTES)..]);
        if !tail.trim().is_empty() {
            message += &format!(" (its log ends: {})", tail.trim());
        }
        LabError::Failed(message)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
        let _ = self.init.wait();
        if let Some(parent) = self.parent.take() {
            // The thread only reads from init, which is gone.
            let _ = parent.join();
        }
    }
}

/// Spawns init in a new PID namespace, and forwards its reports until it exits. Init's parent-death
/// signal is tied to the calling thread.
fn run_parent(
    mut command: Command,
    spawned: &Sender<Result<Child, LabError>>,
    reported: &Sender<Report>,
) {
    let mut init = isolate(CloneFlags::CLONE_NEWPID).and_then(|()| {
        let init = command.spawn();
        init.context_at("start init from", command.get_program())
    });
    let stdout = init.as_mut().ok().and_then(|init| init.stdout.take());
    // Sending fails only while the lab is being torn down.
    let _ = spawned.send(init);
    let Some(stdout) = stdout else { return };
    for line in BufReader::new(stdout).lines().map_while(Result::ok) {
        if let Ok(report) = serde_json::from_str(&line) {
            let _ = reported.send(report);
        }
    }
}

fn timed_out(index: u8, waited_for: &str) -> LabError {
    let node = node_name(index);
    LabError::Failed(format!(
        "node {node}: timed out after {BOOT_TIMEOUT:?} waiting for {waited_for}"
    ))
}

/// Waits until a node's sshd sends its banner.
pub(crate) fn wait_for_sshd(index: u8, deadline: Instant) -> Result<(), LabError> {
    let address = SocketAddr::from((node_v4(index), 22));
    while !sshd_responds(address) {
        if Instant::now() > deadline {
            return Err(timed_out(index, "an answer from its sshd"));
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn sshd_responds(address: SocketAddr) -> bool {
    let Ok(stream) = TcpStream::connect_timeout(&address, BANNER_TIMEOUT) else { return false };
    let mut banner = String::new();
    stream.set_read_timeout(Some(BANNER_TIMEOUT)).is_ok()
        && BufReader::new(stream).read_line(&mut banner).is_ok()
        && banner.starts_with("SSH-")
}
