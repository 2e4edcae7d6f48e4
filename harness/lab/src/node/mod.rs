//! One boot of a node: the controller's handle to its init process, and the parts that init sets
//! up.

pub mod capabilities;
pub(crate) mod cgroup;
pub(crate) mod init;
pub(crate) mod keys;
pub(crate) mod pid_namespace;
pub(crate) mod rootfs;
pub(crate) mod sshd;

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nix::sched::CloneFlags;

use crate::error::LabError;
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
    /// The host pid of init, or 0 until it has started.
    pid: i32,
    init: Arc<Mutex<Option<Child>>>,
    /// The node ends when this is closed.
    stdin: Option<ChildStdin>,
    /// `None` after the node was killed.
    reports: Option<Receiver<InitEvent>>,
    /// The thread that spawned init and reaps it. Init dies if this thread exits.
    parent: Option<JoinHandle<()>>,
}

/// A message from init's parent thread.
enum InitEvent {
    /// Init was spawned.
    Init { pid: i32, stdin: ChildStdin },
    /// Init sent a report.
    Report(Report),
    /// Init could not be spawned.
    Failed(LabError),
}

impl Node {
    /// Starts booting a node with `program` as init, optionally in the cgroup `group`. Init's
    /// stderr is appended to `log`.
    pub(crate) fn start(
        program: &Path,
        boot: Boot,
        group: Option<PathBuf>,
        log: PathBuf,
    ) -> Result<Node, LabError> {
        let stderr = File::options().create(true).append(true).open(&log);
        let stderr = stderr.map_err(|error| LabError::path("open", &log, error))?;
        let index = boot.index;
        let init = Arc::new(Mutex::new(None));
        let (sender, reports) = channel();
        let (program, shared) = (program.to_owned(), Arc::clone(&init));
        let parent = thread::Builder::new()
            .name(format!("parent-{}", node_name(index)))
            .spawn(move || run_parent(&program, &boot, group.as_deref(), stderr, &shared, &sender))
            .map_err(|error| LabError::io("start a thread", error))?;
        Ok(Node {
            index,
            log,
            pid: 0,
            init,
            stdin: None,
            reports: Some(reports),
            parent: Some(parent),
        })
    }

    /// Returns the host pid of init.
    pub(crate) const fn pid(&self) -> i32 {
        self.pid
    }

    fn name(&self) -> String {
        node_name(self.index)
    }

    /// Waits until its namespaces exist.
    pub(crate) fn wait_isolated(&mut self, deadline: Instant) -> Result<(), LabError> {
        loop {
            match self.next(deadline, "namespaces")? {
                InitEvent::Init { pid, stdin } => {
                    self.pid = pid;
                    self.stdin = Some(stdin);
                }
                InitEvent::Report(Report::Isolated) => return Ok(()),
                InitEvent::Report(other) => return Err(self.unexpected(&other)),
                InitEvent::Failed(error) => return Err(error),
            }
        }
    }

    /// Notifies init that its veth pair exists.
    pub(crate) fn link_ready(&mut self) -> Result<(), LabError> {
        let sent = self.stdin.as_mut().map(|init| init.write_all(b"\n"));
        match sent {
            Some(Ok(())) => Ok(()),
            _ => Err(self.failed("init is gone".into())),
        }
    }

    /// Waits until the boot is complete and sshd responds.
    pub(crate) fn wait_ready(&mut self, deadline: Instant) -> Result<(), LabError> {
        match self.next(deadline, "the end of its boot")? {
            InitEvent::Report(Report::Booted) => {}
            InitEvent::Report(other) => return Err(self.unexpected(&other)),
            InitEvent::Failed(error) => return Err(error),
            InitEvent::Init { .. } => return Err(self.failed("init started twice".into())),
        }
        wait_for_sshd(self.index, deadline)
    }

    /// Returns the node's boot error, if it has failed.
    pub(crate) fn boot_error(&mut self) -> Option<LabError> {
        match self.next(Instant::now() + ERROR_TIMEOUT, "an error message") {
            Ok(InitEvent::Report(report @ Report::Failed(_))) => Some(self.unexpected(&report)),
            Ok(InitEvent::Failed(error)) | Err(error @ LabError::Boot { .. }) => Some(error),
            _ => None,
        }
    }

    /// Kills the node without waiting.
    pub(crate) fn kill(&mut self) {
        // If init is still being spawned, dropping the channel closes its stdin, and it exits by
        // itself.
        self.reports = None;
        self.stdin = None;
        if let Some(init) = self.init.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
            // Cannot fail but for a process that has ended already.
            let _ = init.kill();
        }
    }

    fn next(&mut self, deadline: Instant, waited_for: &str) -> Result<InitEvent, LabError> {
        let left = deadline.saturating_duration_since(Instant::now());
        let received = match &self.reports {
            Some(reports) => reports.recv_timeout(left),
            None => Err(RecvTimeoutError::Disconnected),
        };
        match received {
            Ok(event) => Ok(event),
            Err(RecvTimeoutError::Timeout) => Err(self.timeout(waited_for)),
            Err(RecvTimeoutError::Disconnected) => Err(self.failed("its init ended".into())),
        }
    }

    fn timeout(&self, waited_for: &str) -> LabError {
        LabError::Timeout { node: self.name(), waited_for: waited_for.into(), limit: BOOT_TIMEOUT }
    }

    fn unexpected(&self, report: &Report) -> LabError {
        match report {
            Report::Failed(message) => self.failed(message.clone()),
            other => self.failed(format!("init reported {other:?} out of turn")),
        }
    }

    fn failed(&self, mut message: String) -> LabError {
        let log = std::fs::read(&self.log).unwrap_or_default();
        let tail = String::from_utf8_lossy(&log[log.len().saturating_sub(LOG_TAIL_BYTES)..]);
        if !tail.trim().is_empty() {
            message = format!("{message} (its log ends: {})", tail.trim());
        }
        LabError::Boot { node: self.name(), message }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
        if let Some(parent) = self.parent.take() {
            // The thread only waits for init, which has been killed.
            let _ = parent.join();
        }
    }
}

/// Spawns init in a new PID namespace, forwards its reports and reaps it. Init's parent-death
/// signal is tied to the calling thread.
fn run_parent(
    program: &Path,
    boot: &Boot,
    group: Option<&Path>,
    log: File,
    init: &Mutex<Option<Child>>,
    sender: &Sender<InitEvent>,
) {
    // Sending fails only while the lab is being torn down.
    let reports = match launch(program, boot, group, log, init, sender) {
        Ok(reports) => reports,
        Err(error) => {
            let _ = sender.send(InitEvent::Failed(error));
            return;
        }
    };
    for line in reports.lines().map_while(Result::ok) {
        if let Ok(report) = serde_json::from_str(&line) {
            let _ = sender.send(InitEvent::Report(report));
        }
    }
    if let Some(init) = init.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
        let _ = init.wait();
    }
}

fn launch(
    program: &Path,
    boot: &Boot,
    group: Option<&Path>,
    log: File,
    init: &Mutex<Option<Child>>,
    sender: &Sender<InitEvent>,
) -> Result<impl BufRead + use<>, LabError> {
    isolate(CloneFlags::CLONE_NEWPID)?;
    let mut child = Command::new(program)
        .arg(init::ARGUMENT)
        .arg(node_name(boot.index))
        // The environment of a controller may hold secrets, and init's can be read in the node.
        .env_clear()
        .env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(log)
        .spawn()
        .map_err(|error| LabError::path("start init from", program, error))?;
    let (pid, stdin, stdout) = (child.id() as i32, child.stdin.take(), child.stdout.take());
    *init.lock().unwrap_or_else(PoisonError::into_inner) = Some(child);
    let (Some(mut stdin), Some(stdout)) = (stdin, stdout) else {
        return Err(LabError::io("talk to init", std::io::Error::other("it has no pipes")));
    };
    if let Some(group) = group {
        // Join before init reads its parameters, so that its cgroup namespace is rooted here.
        let joined = cgroup::join(group, pid);
        // An early exit is reported when its stdout closes.
        if Process::of(pid).is_some_and(|init| init.alive()) {
            joined?;
        }
    }
    let line =
        serde_json::to_string(boot).map_err(|error| LabError::io("describe a node", error))?;
    let _ = stdin.write_all((line + "\n").as_bytes());
    let _ = sender.send(InitEvent::Init { pid, stdin });
    Ok(BufReader::new(stdout))
}

/// Waits until a node's sshd sends its banner.
pub(crate) fn wait_for_sshd(index: u8, deadline: Instant) -> Result<(), LabError> {
    let address = SocketAddr::from((node_v4(index), 22));
    while !sshd_responds(address) {
        if Instant::now() > deadline {
            let (node, waited_for) = (node_name(index), "an answer from its sshd".into());
            return Err(LabError::Timeout { node, waited_for, limit: BOOT_TIMEOUT });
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
