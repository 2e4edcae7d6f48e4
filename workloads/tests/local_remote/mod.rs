//! Nodes that are this machine: each has an agent that runs here. For tests only.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use deposed_core::{AgentRemote, Cluster, Node, Remote, Transport};
use deposed_nemeses::AGENT_PROGRAM;
use tempfile::TempDir;

/// A directory with the agent and its state.
struct LocalAgent(TempDir);

impl LocalAgent {
    fn install() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let script = "chmod 755 . && install copy agent";
        std::fs::write(directory.path().join("copy"), AGENT_PROGRAM).expect("written");
        // A program that this process has written may be busy for as long as a fork holds it open.
        let installed = Command::new("sh").args(["-c", script]).current_dir(&directory).status();
        assert!(installed.expect("sh is here").success());
        Self(directory)
    }
}

impl Transport for LocalAgent {
    fn address(&self) -> String {
        "here".into()
    }

    fn open(&self) -> Result<UnixStream, String> {
        let (near, far) = UnixStream::pair().expect("a pair");
        let path = |name: &str| self.0.path().join(name);
        let mut command = Command::new(path("agent"));
        command.arg("--home").args([path("run"), path("lib")]).arg("serve");
        command.stdin(OwnedFd::from(far.try_clone().expect("a copy"))).stdout(OwnedFd::from(far));
        let mut agent = command.spawn().expect("the agent is here");
        std::thread::spawn(move || agent.wait());
        Ok(near)
    }
}

/// `count` nodes with loopback addresses of their own and names no other test uses.
pub(crate) fn nodes(count: u8) -> Vec<Node> {
    static LAST: AtomicU32 = AtomicU32::new(0);
    let group = LAST.fetch_add(1, Ordering::Relaxed);
    let pid = std::process::id();
    (1..=count)
        .map(|i| Node {
            name: format!("t{pid}-{group}-{i}").into(),
            client_addr: None,
            interface: None,
            spare_addr: None,
            addr: format!("127.{}.{}.{i}", 64 + pid / 250 % 128, (pid + group) % 250)
                .parse()
                .expect("an address"),
        })
        .collect()
}

/// Those nodes as a cluster.
pub(crate) fn cluster(nodes: &[Node]) -> Cluster {
    let agent = Arc::new(LocalAgent::install());
    let remote = |node: &Node| {
        Arc::new(AgentRemote::new(node.clone(), agent.clone(), None)) as Arc<dyn Remote>
    };
    Cluster::new(nodes.iter().map(remote).collect())
}

/// A number of ports that nothing listens on, whatever the address.
pub(crate) fn free_ports<const N: usize>() -> [u16; N] {
    let sockets = [(); N].map(|()| std::net::TcpListener::bind("0.0.0.0:0").expect("a port"));
    sockets.map(|socket| socket.local_addr().expect("bound").port())
}
