//! Test nodes: network, mount and pid namespaces on one dual-stack bridge, entered with `nsenter`.
//!
//! All their processes die with the test, which also removes their links, mounts and rules.

use std::io::{BufRead as _, Write as _};
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command as Std, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Once, OnceLock};

use async_trait::async_trait;
use deposed_core::{
    AgentRemote, Call, Cluster, MachineControl, Node, Remote, RemoteError, Transport,
};
use deposed_nemeses::{AGENT_PATH, AGENT_PROGRAM};
use serde_json::value::RawValue;

/// A few nodes `n1`, `n2`, … at 10.99.0.1/fd99::1, 10.99.0.2/fd99::2, …
pub(crate) struct Namespaces {
    pub(crate) cluster: Cluster,
    nodes: Vec<Arc<Namespace>>,
    _hub: Holder,
}

/// A process that holds namespaces, killed when dropped.
struct Holder(Child, u32);

impl Drop for Holder {
    fn drop(&mut self) {
        // Cgroups outlive their processes. They are named after the pid namespace, whose number
        // cannot be reused while this file is open.
        let namespace = std::fs::File::open(format!("/proc/{}/ns/pid", self.1)).unwrap();
        let _ = self.0.kill();
        let _ = self.0.wait();
        let script = format!(
            r"for _ in $(seq 100); do
                find /sys/fs/cgroup -ignore_readdir_race -depth -type d -name 'deposed-{}-*' -delete && break
                sleep 0.02
            done",
            namespace.metadata().unwrap().ino()
        );
        let _ = Std::new("sh").args(["-c", &script]).output();
    }
}

/// One node.
pub(crate) struct Namespace {
    agent: AgentRemote,
    entrance: Arc<Entrance>,
    _holder: Holder,
    /// Whether the controller's requests fail as if the connection were lost.
    is_unreachable: AtomicBool,
    machine_control: OnceLock<Box<dyn MachineControl>>,
}

/// The way into a node.
struct Entrance {
    pid: u32,
    /// `SSH_CONNECTION` as the agent sees it.
    ssh: Mutex<Option<String>>,
}

impl Entrance {
    fn enter(&self, script: &str) -> Std {
        let mut command = Std::new("nsenter");
        command.args(["-t", &self.pid.to_string(), "-n", "-m", "-p", "sh", "-c", script]);
        command
    }

    fn install_agent(&self) {
        let script = format!("install -D /dev/stdin {AGENT_PATH}");
        let mut install = self.enter(&script).stdin(Stdio::piped()).spawn().unwrap();
        install.stdin.take().unwrap().write_all(AGENT_PROGRAM).unwrap();
        assert!(install.wait().unwrap().success());
    }
}

impl Transport for Entrance {
    fn address(&self) -> String {
        format!("pid {}", self.pid)
    }

    fn open(&self) -> Result<UnixStream, String> {
        let (near, far) = UnixStream::pair().unwrap();
        let mut command = self.enter(&format!("exec {AGENT_PATH} serve"));
        command.env_remove("SSH_CONNECTION");
        command.envs(self.ssh.lock().unwrap().iter().map(|ssh| ("SSH_CONNECTION", ssh)));
        command.stdin(OwnedFd::from(far.try_clone().unwrap())).stdout(OwnedFd::from(far));
        let mut agent = command.spawn().unwrap();
        std::thread::spawn(move || agent.wait());
        Ok(near)
    }
}

impl Holder {
    /// Creates the namespaces and runs `setup` inside them.
    fn new(namespaces: &[&str], setup: &str) -> Self {
        let script = format!("set -e\n{setup}\necho up\nwhile :; do sleep 1000; done");
        let mut child = Std::new("setpriv")
            .args(["--pdeathsig", "KILL", "unshare"])
            .args(namespaces)
            .args(["--fork", "--kill-child", "sh", "-c", &script])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .expect("these tests need root, setpriv, unshare, iproute2, iptables, ping");
        let mut line = String::new();
        std::io::BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "up\n", "a namespace could not be set up: are you root?");
        let children = format!("/proc/{0}/task/{0}/children", child.id());
        let inner = std::fs::read_to_string(children).unwrap().trim().parse().unwrap();
        Self(child, inner)
    }
}

static INSTALLED: Once = Once::new();

/// Installs any missing tools.
fn install() {
    let script = "for tool in ip iptables ping pgrep; do command -v $tool || missing=yes; done
        [ $missing ] || exit 0
        get() { DEBIAN_FRONTEND=noninteractive apt-get -q -y -o DPkg::Lock::Timeout=300 \"$@\"; }
        tools='iproute2 iptables iputils-ping procps'
        get install --no-install-recommends $tools || {
            get update && get install --no-install-recommends $tools
        }";
    let done = Std::new("sh")
        .args(["-c", script])
        .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
        .output()
        .unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
}

fn must(program: &str, args: &str) {
    let done = Std::new(program).args(args.split_whitespace()).output().unwrap();
    assert!(done.status.success(), "{program} {args}: {}", String::from_utf8_lossy(&done.stderr));
}

impl Namespaces {
    pub(crate) fn new(count: usize) -> Self {
        INSTALLED.call_once(install);
        let hub =
            Holder::new(&["--net", "--pid"], "ip link add br0 type bridge; ip link set br0 up");
        let nodes: Vec<Arc<Namespace>> =
            (1..=count).map(|i| Arc::new(Namespace::new(i, hub.1))).collect();
        let remotes = nodes.iter().map(|node| Arc::clone(node) as Arc<dyn Remote>).collect();
        Self { cluster: Cluster::new(remotes), nodes, _hub: hub }
    }

    /// Returns a node by its number, starting at 1.
    pub(crate) fn node(&self, number: usize) -> &Namespace {
        &self.nodes[number - 1]
    }

    /// Returns the `(node number, address)` pairs for which a ping is answered.
    pub(crate) fn pingable<'a>(&self, tries: &[(usize, &'a str)]) -> Vec<(usize, &'a str)> {
        let ping = |(from, to): &(usize, &str)| {
            let script = format!("exec ping -c 1 -W 1 {to} >/dev/null 2>&1");
            self.node(*from).entrance.enter(&script).spawn().unwrap()
        };
        let pings: Vec<Child> = tries.iter().map(ping).collect();
        let answered = tries.iter().zip(pings);
        answered
            .filter_map(|(to, mut ping)| ping.wait().unwrap().success().then_some(*to))
            .collect()
    }

    /// Runs a script on every node and returns the outputs.
    pub(crate) fn on_all(&self, script: &str) -> Vec<String> {
        self.nodes.iter().map(|node| node.sh(script)).collect()
    }
}

impl Namespace {
    fn new(i: usize, hub: u32) -> Self {
        let holder = Holder::new(
            &["--net", "--mount", "--pid"],
            "mount --make-rprivate /; mount -t proc proc /proc; mount -t tmpfs tmpfs /run
             mount -t tmpfs tmpfs /var/lib; mount -t tmpfs tmpfs /var/log
             ip link set lo up",
        );
        let pid = holder.1;
        must(
            "nsenter",
            &format!("-t {hub} -n ip link add p{i} type veth peer name eth0 netns {pid}"),
        );
        must("nsenter", &format!("-t {hub} -n ip link set p{i} master br0 up"));
        must("nsenter", &format!("-t {pid} -n ip addr add 10.99.0.{i}/24 dev eth0"));
        must("nsenter", &format!("-t {pid} -n ip addr add fd99::{i}/64 dev eth0 nodad"));
        // Like a container bridge, this address exists on every node and identifies none.
        must("nsenter", &format!("-t {pid} -n ip addr add 172.17.0.1/16 dev lo"));
        must("nsenter", &format!("-t {pid} -n ip link set eth0 up"));
        let addr: IpAddr = format!("10.99.0.{i}").parse().unwrap();
        let node = Node::new(format!("n{i}"), addr);
        let entrance = Arc::new(Entrance { pid, ssh: Mutex::default() });
        entrance.install_agent();
        Self {
            agent: AgentRemote::new(node, entrance.clone(), None),
            entrance,
            _holder: holder,
            is_unreachable: AtomicBool::new(false),
            machine_control: OnceLock::new(),
        }
    }

    /// Makes requests look as if they came over SSH: `FROM PORT TO PORT`.
    pub(crate) fn set_ssh(&self, connection: &str) {
        *self.entrance.ssh.lock().unwrap() = Some(connection.to_owned());
        self.agent.disconnect();
    }

    pub(crate) fn set_unreachable(&self, is_unreachable: bool) {
        self.is_unreachable.store(is_unreachable, Ordering::SeqCst);
    }

    pub(crate) fn set_machine_control(&self, machine_control: impl MachineControl + 'static) {
        assert!(self.machine_control.set(Box::new(machine_control)).is_ok(), "already set");
    }

    /// Runs a script, even if the node is marked unreachable, and returns its trimmed output.
    pub(crate) fn sh(&self, script: &str) -> String {
        let done = self.entrance.enter(script).output().unwrap();
        String::from_utf8_lossy(&done.stdout).trim().to_owned()
    }
}

#[async_trait]
impl Remote for Namespace {
    fn node(&self) -> &Node {
        self.agent.node()
    }

    fn machine_control(&self) -> Option<&dyn MachineControl> {
        self.machine_control.get().map(Box::as_ref)
    }

    async fn send(&self, call: Call) -> Result<Box<RawValue>, RemoteError> {
        if self.is_unreachable.load(Ordering::SeqCst) {
            return Err(RemoteError::Lost {
                node: self.node().name.to_string(),
                command: call.name.into(),
                reason: "unreachable".into(),
            });
        }
        self.agent.send(call).await
    }

    fn disconnect(&self) {
        self.agent.disconnect();
    }
}
