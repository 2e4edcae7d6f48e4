//! A test cluster on the loopback interface, with one process per component.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use deposed_standby::{Link, Reply, Request};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;

/// The timeout of a client request, which is longer than the store's own.
pub(crate) const LIMIT: Duration = Duration::from_secs(15);
/// The timeout when waiting for a condition.
const PATIENCE: Duration = Duration::from_secs(60);

/// n1 to n3 are nodes, n4 is the observer, n5 the volume and the external service.
pub(crate) struct Cluster {
    dir: TempDir,
    addrs: Vec<SocketAddr>,
    flags: Vec<String>,
    processes: Vec<Option<Child>>,
}

impl Cluster {
    /// Starts a cluster with these flags; the term is half a second unless they say otherwise. With
    /// such a term, a busy machine can cause a failover at any moment.
    pub(crate) fn start(flags: &str) -> Self {
        let mut cluster = Self::new(flags);
        cluster.processes = (0..5).map(|i| Some(cluster.spawn(i, Self::role(i)))).collect();
        cluster
    }

    /// Starts a cluster whose term is so long that its first leader stays.
    pub(crate) async fn start_steady(failover: &str, flags: &str) -> Self {
        let cluster = Self::start(&format!("--failover {failover} --term-ms 10000 {flags}"));
        for i in 0..5 {
            cluster.started(i).await;
        }
        // The first election would take a whole term.
        if failover == "quorum" {
            cluster.ask(0, Request::Prepare { token: 1 }).await;
            cluster.ask(0, Request::Promote { token: 1 }).await;
        }
        cluster
    }

    /// Starts the first node alone: the test is its observer, and listens where one would be.
    pub(crate) fn start_one(flags: &str) -> (Self, TcpListener) {
        let mut cluster = Self::new(flags);
        let observer = TcpListener::bind(cluster.addrs[3]).unwrap();
        cluster.processes = vec![Some(cluster.spawn(0, "node"))];
        (cluster, observer)
    }

    /// Returns an unstarted cluster.
    fn new(flags: &str) -> Self {
        // Nothing else can take these addresses: the hosts belong to this process, and the ports to
        // this cluster and lie below the ephemeral range.
        static NEXT_PORT: AtomicU16 = AtomicU16::new(17_400);
        let port = NEXT_PORT.fetch_add(1, Ordering::Relaxed);
        let [.., high, low] = std::process::id().to_be_bytes();
        let addrs =
            (1..=5).map(|i| SocketAddr::from(([127, 1 + high % 63, low, i], port))).collect();
        let term = if flags.contains("--term-ms") { "" } else { "--term-ms 500" };
        let flags = format!("{term} --margin-ms 100 {flags}");
        let flags = flags.split_whitespace().map(str::to_owned).collect();
        let dir = tempfile::tempdir().unwrap();
        Self { dir, addrs, flags, processes: Vec::new() }
    }

    fn role(i: usize) -> &'static str {
        match i {
            3 => "observer",
            4 => "volume,external",
            _ => "node",
        }
    }

    /// A process of node `i` with a role.
    pub(crate) fn spawn(&self, i: usize, role: &str) -> Child {
        let nodes: Vec<String> = (0..3).map(|i| format!("n{}={}", i + 1, self.addrs[i])).collect();
        let mut command = Command::new(env!("CARGO_BIN_EXE_standbyd"));
        command
            .args(["--name", &format!("n{}", i + 1), "--listen", &self.addrs[i].to_string()])
            .args(["--data", self.dir.path().join(format!("n{}", i + 1)).to_str().unwrap()])
            .args(["--role", role, "--nodes", &nodes.join(",")])
            .args(["--observer", &self.addrs[3].to_string()])
            .args(["--volume", &self.addrs[4].to_string()])
            .args(["--external-at", &self.addrs[4].to_string()])
            .args(&self.flags)
            .stdin(Stdio::null());
        command.spawn().unwrap()
    }

    /// Sends a signal, and waits until a SIGSTOP has taken effect.
    pub(crate) fn signal(&self, i: usize, signal: Signal) {
        let pid = self.processes[i].as_ref().unwrap().id();
        kill(Pid::from_raw(i32::try_from(pid).unwrap()), signal).unwrap();
        let start = Instant::now();
        let status = format!("/proc/{pid}/status");
        let is_stopped = || std::fs::read_to_string(&status).unwrap().contains("State:\tT");
        while signal == Signal::SIGSTOP && !is_stopped() {
            assert!(start.elapsed() < PATIENCE, "{} does not stop", name(i));
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Kills a process that this cluster started.
    pub(crate) fn kill(&mut self, i: usize) {
        let mut child = self.processes[i].take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    pub(crate) fn restart(&mut self, i: usize) {
        self.processes[i] = Some(self.spawn(i, Self::role(i)));
    }

    /// A client of one node.
    pub(crate) fn client(&self, i: usize) -> Link {
        Link::new(self.addrs[i], "client")
    }

    pub(crate) async fn ask(&self, i: usize, request: Request) -> Reply {
        let reply = self.client(i).call(&request, LIMIT).await;
        reply.unwrap_or_else(|error| Reply::Info { error: error.to_string() })
    }

    /// Waits until a process accepts connections.
    pub(crate) async fn started(&self, i: usize) {
        until("it accepts connections", async || self.client(i).open(LIMIT).await.is_ok()).await;
    }

    /// Waits for a leader that can serve requests.
    pub(crate) async fn leader(&self) -> usize {
        let start = Instant::now();
        while start.elapsed() < PATIENCE {
            for i in (0..3).filter(|i| self.processes[*i].is_some()) {
                let limit = Duration::from_millis(100);
                let status = self.client(i).call(&Request::Status, limit).await;
                if matches!(status, Ok(Reply::Status { leads: true, .. })) {
                    return i;
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("nobody leads");
    }

    /// Retries a request on the leader until it succeeds. Returns the result and the leader's
    /// token.
    pub(crate) async fn done(&self, request: Request) -> (Value, u64) {
        let (_, value, token) = self.served(request).await;
        (value, token)
    }

    /// Like [`Self::done`], but first returns the node that served the request.
    pub(crate) async fn served(&self, request: Request) -> (usize, Value, u64) {
        let start = Instant::now();
        let mut last = None;
        while start.elapsed() < PATIENCE {
            let leader = self.leader().await;
            match self.ask(leader, request.clone()).await {
                Reply::Ok { value, token, .. } => return (leader, value, token),
                reply => last = Some(reply),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("{request:?}: {last:?}");
    }

    /// Reads the list. A request that was retried after a failover may have been appended twice.
    pub(crate) async fn appended(&self) -> Vec<i64> {
        let mut values: Vec<i64> = serde_json::from_value(self.done(list()).await.0).unwrap();
        values.dedup();
        values
    }

    /// Reads the lines that a component has written so far to one of its JSON Lines logs.
    pub(crate) fn record(&self, i: usize, name: &str) -> Vec<Value> {
        let path = self.dir.path().join(format!("n{}", i + 1)).join(name);
        let text = std::fs::read_to_string(path).unwrap_or_default();
        let complete = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        complete.map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Returns whether the volume has accepted a token after a greater one.
    pub(crate) fn has_regressed(&self) -> bool {
        !self.accepted().is_sorted()
    }

    /// Tokens of the accepted attempts to write to the volume, in its order.
    pub(crate) fn accepted(&self) -> Vec<u64> {
        let attempts = self.record(4, "volume.jsonl");
        let accepted = attempts.iter().filter(|attempt| attempt["accepted"] == true);
        accepted.map(|attempt| attempt["token"].as_u64().unwrap()).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for mut child in self.processes.iter_mut().filter_map(Option::take) {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

pub(crate) async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let start = Instant::now();
    while !condition().await {
        assert!(start.elapsed() < PATIENCE, "timed out waiting until {what}");
        pause(20).await;
    }
}

pub(crate) fn name(i: usize) -> String {
    format!("n{}", i + 1)
}

pub(crate) async fn pause(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

pub(crate) fn append(value: i64) -> Request {
    Request::Append { list: "log".into(), value: value.into() }
}

pub(crate) fn list() -> Request {
    Request::List { list: "log".into() }
}

pub(crate) fn put(id: u64) -> Request {
    Request::Put { id: id.to_string(), value: id.into() }
}

pub(crate) fn acquire(owner: &str, ttl_ms: u64) -> Request {
    Request::Acquire { lock: "a".into(), owner: owner.into(), ttl_ms }
}
