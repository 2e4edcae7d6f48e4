//! The agent's journal, lease and watchdog: faults are undone whichever process dies.

use std::io::Write;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use deposed_agent::{
    EndSession, FaultReply, FaultRequest, Journal, Process, ProcessStatus, Spec, StateDir, Stop,
    procfs,
};
use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::connection::Connection;
use crate::node::{steps, until};

/// Private state directories for one test.
struct Node {
    dir: TempDir,
}

impl Node {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap() }
    }

    fn state(&self) -> StateDir {
        StateDir::new(self.dir.path().join("run"), self.dir.path().join("lib"))
    }

    fn program(&self, role: &str) -> Command {
        let mut program = Command::new(env!("CARGO_BIN_EXE_deposed-agent"));
        program.arg("--home").arg(self.state().volatile()).arg(self.state().persistent()).arg(role);
        program
    }

    fn connect(&self) -> Connection {
        Connection::to(&mut self.program("serve"))
    }

    fn records(&self) -> usize {
        Journal::lock(&self.state()).unwrap().records().unwrap().len()
    }
}

impl Connection {
    fn stop(&mut self, target: &Target) {
        let spec = Spec::Stop(Stop { processes: vec![target.process], services: vec![] });
        assert_eq!(
            self.ask(&FaultRequest::Apply { name: "pause-1".into(), spec }),
            FaultReply::Done
        );
        match self.ask(&FaultRequest::Prove { name: "pause-1".into() }) {
            FaultReply::Observed(observation) => assert!(observation.holds, "{observation:?}"),
            other => panic!("{other:?}"),
        }
    }
}

/// A target process.
struct Target {
    child: Child,
    process: Process,
}

impl Target {
    fn new() -> Self {
        let child = Command::new("sleep").arg("1000").spawn().unwrap();
        let process = Process::of(child.id()).unwrap();
        Self { child, process }
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn stopped(target: &Target) -> bool {
    target.process.status() == ProcessStatus::Stopped
}

#[test]
fn fault_is_applied_verified_and_undone() {
    let node = Node::new();
    let target = Target::new();
    let mut connection = node.connect();
    connection.renew(Duration::from_secs(60));
    connection.stop(&target);
    assert!(stopped(&target));
    assert_eq!(node.records(), 1);
    for _ in 0..2 {
        match connection.ask(&FaultRequest::Undo { name: "pause-1".into() }) {
            FaultReply::Observed(observation) => assert!(observation.holds, "{observation:?}"),
            other => panic!("{other:?}"),
        }
        assert_eq!((stopped(&target), node.records()), (false, 0));
    }
    connection.renew(Duration::ZERO);
}

#[test]
fn a_slow_injection_does_not_use_up_the_lease() {
    let node = Node::new();
    let mut connection = node.connect();
    connection.renew(Duration::from_secs(3));
    let kill = deposed_agent::Kill {
        processes: vec![],
        suppress_restart: None,
        stop: steps("sleep 3"),
        start: steps("true"),
    };
    for (name, spec) in [
        ("slow", Spec::Kill(kill)),
        ("next", Spec::Stop(Stop { processes: vec![], services: vec![] })),
    ] {
        assert_eq!(
            connection.ask(&FaultRequest::Apply { name: name.into(), spec }),
            FaultReply::Done
        );
    }
    assert_eq!(node.records(), 2);
    connection.renew(Duration::ZERO);
}

#[test]
fn nothing_is_applied_without_a_lease() {
    let node = Node::new();
    let target = Target::new();
    let spec = Spec::Stop(Stop { processes: vec![target.process], services: vec![] });
    match node.connect().ask(&FaultRequest::Apply { name: "pause-1".into(), spec }) {
        FaultReply::Failed(failure) => assert!(failure.reason.contains("lease"), "{failure}"),
        other => panic!("{other:?}"),
    }
    assert!(!stopped(&target));
}

#[test]
fn watchdog_heals_only_after_the_lease_expires() {
    let ttl = Duration::from_secs(3);
    let ends: [fn(Connection); 3] = [std::mem::forget, |mut connection| connection.kill(), drop];
    let mut running = Vec::new();
    for end in ends {
        let node = Node::new();
        let target = Target::new();
        let mut connection = node.connect();
        connection.renew(Duration::from_secs(60));
        connection.stop(&target);
        let renewed = Instant::now();
        connection.renew(ttl);
        end(connection);
        running.push((node, target, renewed));
    }
    for (node, target, renewed) in running {
        until("it runs again", || !stopped(&target));
        // The expiry is stored in whole milliseconds.
        let elapsed = renewed.elapsed();
        assert!(elapsed + Duration::from_millis(1) >= ttl, "too early: {elapsed:?}");
        until("it is forgotten", || node.records() == 0);
    }
}

#[test]
fn killed_watchdog_is_replaced() {
    let node = Node::new();
    let target = Target::new();
    let mut connection = node.connect();
    connection.renew(Duration::from_secs(60));
    connection.stop(&target);
    let state = node.state().volatile().display().to_string();
    let watchdog = || {
        procfs::pids().find_map(|pid| {
            let words = procfs::read(pid, "cmdline");
            (words.contains(&state) && words.ends_with("watchdog\0")).then(|| Process::of(pid))?
        })
    };
    until("there is a watchdog", || watchdog().is_some());
    let first = watchdog().unwrap();
    first.signal(Signal::SIGKILL).unwrap();
    until("it is dead", || !first.is_alive());
    connection.renew(Duration::from_secs(1));
    connection.kill();
    until("it runs again", || !stopped(&target));
}

#[test]
fn heal_undoes_only_journaled_changes() {
    let node = Node::new();
    let target = Target::new();
    let other = Target::new();
    other.process.signal(Signal::SIGSTOP).unwrap();
    until("it is stopped", || stopped(&other));
    let mut connection = node.connect();
    connection.renew(Duration::from_secs(60));
    let spec =
        Spec::Stop(Stop { processes: vec![target.process, other.process], services: vec![] });
    assert_eq!(
        connection.ask(&FaultRequest::Apply { name: "pause-1".into(), spec }),
        FaultReply::Done
    );
    connection.kill();
    for _ in 0..2 {
        assert!(node.program("heal").status().unwrap().success());
        assert_eq!((stopped(&target), stopped(&other), node.records()), (false, true, 0));
    }
    node.connect().renew(Duration::ZERO);
}

#[test]
fn invalid_requests_get_an_error() {
    let node = Node::new();
    let mut connection = node.connect();
    connection.renew(Duration::from_secs(60));
    let spec = Spec::Stop(Stop { processes: vec![], services: vec![] });
    let reply = connection.ask(&FaultRequest::Apply { name: "../pause".into(), spec });
    assert!(matches!(reply, FaultReply::Failed(_)), "{reply:?}");
    connection.renew(Duration::ZERO);
    // After a line that is no request, the start of the next one is unknown.
    writeln!(connection.requests, "what?").unwrap();
    assert!(!connection.agent.wait().unwrap().success());
}

#[test]
fn new_agent_discards_stale_requests() {
    let node = Node::new();
    let held = Target::new();
    let exempt = Target::new();
    let mut before = node.connect();
    before.renew(Duration::from_secs(60));
    before.stop(&held);
    // Simulate a frozen node, on which a request stays buffered.
    let agent = Process::of(before.agent.id()).unwrap();
    agent.signal(Signal::SIGSTOP).unwrap();
    let spec = Spec::Stop(Stop { processes: vec![exempt.process], services: vec![] });
    let late = FaultRequest::Apply { name: "pause-2".into(), spec };
    before.send(&late);

    let mut connection = node.connect();
    connection.ask(&EndSession { process: agent });
    connection.renew(Duration::from_secs(60));
    let _ = agent.signal(Signal::SIGCONT);
    before.agent.wait().unwrap();
    assert!(!stopped(&exempt), "the stale request was executed");
    assert!(stopped(&held), "the earlier fault stays active");
    assert_eq!(node.records(), 1);
    connection.renew(Duration::ZERO);
    until("nothing is left to undo", || node.records() == 0);
}
