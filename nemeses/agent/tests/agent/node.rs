//! Test helpers: an agent with private state directories, and network namespaces.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use deposed_agent::deployment::Steps;
use deposed_agent::{
    AgentError, FaultReply, FaultRequest, Journal, Lease, Observation, Spec, StateDir,
};
use tempfile::TempDir;

use crate::connection::Connection;

/// A connection to an agent that has a lease.
pub(crate) struct Node {
    dir: TempDir,
    pub(crate) connection: Connection,
}

impl Node {
    pub(crate) fn new() -> Self {
        Self::inside(&[])
    }

    /// Starts an agent through a wrapper command such as `nsenter`.
    pub(crate) fn inside(enter: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let volatile = dir.path().join("run");
        let persistent = dir.path().join("lib");
        let program = env!("CARGO_BIN_EXE_deposed-agent");
        let mut words = enter.iter().copied().chain([program]);
        let mut command = Command::new(words.next().unwrap_or(program));
        command.args(words).arg("--home").args([volatile, persistent]).arg("serve");
        let mut node = Self::behind(dir, &mut command);
        node.renew(Duration::from_secs(120));
        node
    }

    /// Connects to an agent on a command's stdin and stdout, without taking a lease.
    pub(crate) fn behind(dir: TempDir, command: &mut Command) -> Self {
        Self { dir, connection: Connection::to(command) }
    }

    pub(crate) fn state(&self) -> StateDir {
        StateDir::new(self.dir.path().join("run"), self.dir.path().join("lib"))
    }

    pub(crate) fn ask(&mut self, request: &FaultRequest) -> FaultReply {
        self.connection.ask(request)
    }

    pub(crate) fn renew(&mut self, ttl: Duration) {
        self.connection.renew(ttl);
    }

    pub(crate) fn try_apply(&mut self, spec: Spec) -> Result<(), AgentError> {
        self.try_apply_as("test-1", spec)
    }

    pub(crate) fn try_apply_as(&mut self, name: &str, spec: Spec) -> Result<(), AgentError> {
        let fire =
            matches!(spec, Spec::PowerCut(_)).then(|| FaultRequest::Fire { name: name.into() });
        self.try_request(&FaultRequest::Apply { name: name.into(), spec })?;
        fire.map_or(Ok(()), |fire| self.try_request(&fire))
    }

    pub(crate) fn try_request(&mut self, request: &FaultRequest) -> Result<(), AgentError> {
        match self.ask(request) {
            FaultReply::Done => Ok(()),
            FaultReply::Failed(failure) => Err(failure),
            other => panic!("{other:?}"),
        }
    }

    /// Applies a fault and asserts that it is verified.
    pub(crate) fn apply(&mut self, spec: Spec) -> Observation {
        self.try_apply(spec).unwrap();
        let observation = self.prove();
        assert!(observation.holds, "{observation:?}");
        observation
    }

    pub(crate) fn prove(&mut self) -> Observation {
        self.seen(&FaultRequest::Prove { name: "test-1".into() })
    }

    pub(crate) fn try_prove(&mut self) -> Result<Observation, AgentError> {
        match self.ask(&FaultRequest::Prove { name: "test-1".into() }) {
            FaultReply::Observed(observation) => Ok(observation),
            FaultReply::Failed(failure) => Err(failure),
            other => panic!("{other:?}"),
        }
    }

    /// Undoes the fault and asserts that the undo is verified.
    pub(crate) fn undo(&mut self) -> Observation {
        self.undo_as("test-1")
    }

    pub(crate) fn undo_as(&mut self, name: &str) -> Observation {
        let observation = self.seen(&FaultRequest::Undo { name: name.into() });
        assert!(observation.holds, "{observation:?}");
        observation
    }

    fn seen(&mut self, request: &FaultRequest) -> Observation {
        match self.ask(request) {
            FaultReply::Observed(observation) => observation,
            other => panic!("{other:?}"),
        }
    }

    /// Kills the agent, which healing must survive.
    pub(crate) fn kill_agent(&mut self) {
        self.connection.kill();
    }

    /// Lets the lease run out now.
    pub(crate) fn end_lease(&self) {
        Lease::new(&self.state()).end().unwrap();
    }

    /// Whether nothing is left to be undone.
    pub(crate) fn is_clean(&self) -> bool {
        Journal::lock(&self.state()).unwrap().records().unwrap().is_empty()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if self.connection.agent.try_wait().is_ok_and(|status| status.is_none()) {
            // Only the agent is in the namespaces of its faults.
            let records = Journal::lock(&self.state()).and_then(|journal| journal.records());
            for record in records.unwrap_or_default().into_iter().rev() {
                self.ask(&FaultRequest::Undo { name: record.name });
            }
            let _ = self.connection.agent.kill();
        }
        let _ = self.connection.agent.wait();
        // Wait for the watchdog to exit, or it would recreate the temporary directory.
        let _ = Lease::new(&self.state()).end();
        let place = File::open(self.state().volatile().join("watchdog"));
        let is_kept = || place.as_ref().is_ok_and(|place| place.try_lock().is_err());
        let end = Instant::now() + Duration::from_secs(3);
        while is_kept() && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// A network namespace, for as long as a process in it lives.
pub(crate) struct Namespace {
    holder: Child,
    pub(crate) pid: String,
}

impl Namespace {
    pub(crate) fn new() -> Self {
        let mut child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", "unshare", "--net", "sh", "-c"])
            .arg("ip link set lo up; echo up; exec sleep 1000")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "up\n", "these tests need root, setpriv, unshare and iproute2");
        let pid = child.id().to_string();
        Self { holder: child, pid }
    }

    pub(crate) fn enter(&self) -> [&str; 4] {
        ["nsenter", "-t", &self.pid, "-n"]
    }

    pub(crate) fn sh(&self, script: &str) -> String {
        let [program, rest @ ..] = self.enter();
        let output = Command::new(program).args(rest).args(["sh", "-c", script]).output().unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

/// Makes steps of a script.
pub(crate) fn steps(script: impl Into<String>) -> Steps {
    Steps::script(script.into(), Duration::from_secs(60))
}

/// Polls a condition, with a timeout that allows for a busy machine.
#[track_caller]
pub(crate) fn until(what: &str, mut is: impl FnMut() -> bool) {
    let start = Instant::now();
    while !is() {
        assert!(start.elapsed() < Duration::from_secs(60), "never came true: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}
