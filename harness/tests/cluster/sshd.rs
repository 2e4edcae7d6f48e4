//! A real sshd on loopback. A private mount namespace gives it extra users and sudoers.

use std::net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Once;
use std::time::{Duration, Instant};

use deposed::cluster::inventory::{HostKeyPolicy, NodeSpec};
use deposed_agent::procfs;
use deposed_lab::packages::{self, Install, Package};

use crate::support::TIMEOUT;

/// The password of [`Sshd::USER`].
pub(crate) const PASSWORD: &str = "correct horse";

pub(crate) struct Sshd {
    dir: tempfile::TempDir,
    server: Child,
    pub(crate) port: u16,
}

impl Sshd {
    /// A user who needs a password for sudo.
    pub(crate) const USER: &str = "deposed-test";
    /// A user with passwordless sudo.
    pub(crate) const TRUSTED_USER: &str = "deposed-free";

    /// A server on which root logs in by key, and [`Self::USER`] by key or password.
    pub(crate) fn start() -> Self {
        Self::start_with("")
    }

    /// Starts a server with extra `sshd_config` lines.
    pub(crate) fn start_with(config: &str) -> Self {
        install();
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        for name in ["host_key", "key", "other_key"] {
            keygen("ed25519", &path(name), "");
        }
        keygen("ecdsa", &path("ecdsa_host_key"), "");
        keygen("ed25519", &path("locked_key"), "open sesame");
        let authorized: String = ["key.pub", "locked_key.pub"]
            .map(|name| std::fs::read_to_string(path(name)).unwrap())
            .concat();
        std::fs::write(path("authorized"), authorized).unwrap();
        let port = free_port();
        write_config(&path("sshd_config"), dir.path(), port, config);
        write_users(dir.path());
        let mut sshd = Self { server: serve(dir.path()), dir, port };
        sshd.wait_until_it_answers();
        sshd
    }

    /// Returns the settings for root to log in by key, with the host key known.
    pub(crate) fn spec(&self) -> NodeSpec {
        let known_hosts = self.path("known_hosts");
        let key = std::fs::read_to_string(self.path("host_key.pub")).unwrap();
        std::fs::write(&known_hosts, format!("[127.0.0.1]:{} {key}", self.port)).unwrap();
        let mut spec = NodeSpec::new("n1", Ipv4Addr::LOCALHOST.into());
        spec.ssh.port = self.port;
        spec.ssh.keys = vec![self.path("key")];
        spec.ssh.known_hosts = vec![known_hosts];
        spec.ssh.host_keys = HostKeyPolicy::Strict;
        spec
    }

    /// Returns the path of a file in the server's directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The processes that serve logins: children of the listener, and theirs.
    pub(crate) fn sessions(&self) -> Vec<u32> {
        let mut found = Vec::new();
        let mut parents = vec![self.server.id()];
        while let Some(parent) = parents.pop() {
            for pid in procfs::children(parent) {
                if procfs::name(pid) == "sshd" {
                    found.push(pid);
                    parents.push(pid);
                }
            }
        }
        found
    }

    /// Returns whether a client has not closed its end of an IPv4 connection to this server.
    pub(crate) fn has_client(&self) -> bool {
        const ESTABLISHED: &str = "01";
        const CLOSE_WAIT: &str = "08";
        let server = format!(":{:04X}", self.port);
        std::fs::read_to_string("/proc/net/tcp").unwrap().lines().any(|socket| {
            let fields = Vec::from_iter(socket.split_whitespace());
            fields[2].ends_with(&server) && [ESTABLISHED, CLOSE_WAIT].contains(&fields[3])
        })
    }

    /// Sends a signal to every process that serves a login, and returns those.
    pub(crate) fn signal_sessions(&self, signal: &str) -> Vec<u32> {
        let sessions = self.sessions();
        for pid in &sessions {
            // It may have ended meanwhile.
            let _ = Command::new("kill")
                .args([signal, &pid.to_string()])
                .stderr(Stdio::null())
                .status();
        }
        sessions
    }

    /// Sends a signal to the listener and every session.
    pub(crate) fn signal_all(&self, signal: &str) {
        Command::new("kill").args([signal, &self.server.id().to_string()]).status().unwrap();
        self.signal_sessions(signal);
    }

    fn wait_until_it_answers(&mut self) {
        let end = Instant::now() + TIMEOUT;
        while TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).is_err()
            || TcpStream::connect((Ipv6Addr::LOCALHOST, self.port)).is_err()
        {
            let log = || std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
            if let Some(status) = self.server.try_wait().unwrap() {
                panic!("sshd ended with {status}: {}", log());
            }
            assert!(Instant::now() < end, "sshd does not answer: {}", log());
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for Sshd {
    fn drop(&mut self) {
        self.signal_all("-CONT");
        self.signal_sessions("-KILL");
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

/// Installs the packages that these tests need.
pub(crate) fn install() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let needed = [
            Package::providing("sshd", "openssh-server"),
            Package::providing("sudo", "sudo"),
            Package::providing("openssl", "openssl"),
            Package::providing("iptables", "iptables"),
            Package::providing("ip", "iproute2"),
            Package::providing("ping", "iputils-ping"),
            Package::providing("ps", "procps"),
        ];
        packages::ensure(&needed, Install::Yes, &mut |line| println!("{line}")).unwrap();
        std::fs::create_dir_all("/run/sshd").unwrap();
    });
}

pub(crate) fn keygen(kind: &str, file: &Path, passphrase: &str) {
    let status = Command::new("ssh-keygen")
        .args(["-q", "-t", kind, "-N", passphrase, "-C", "deposed test", "-f"])
        .arg(file)
        .status()
        .unwrap();
    assert!(status.success());
}

fn free_port() -> u16 {
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap().port()
}

fn write_config(file: &Path, dir: &Path, port: u16, more: &str) {
    let dir = dir.display();
    let config = format!(
        "{more}
        ListenAddress 127.0.0.1:{port}
        ListenAddress [::1]:{port}
        HostKey {dir}/host_key
        HostKey {dir}/ecdsa_host_key
        AuthorizedKeysFile {dir}/authorized
        PidFile none
        UsePAM no
        StrictModes no
        PermitRootLogin yes
        PasswordAuthentication yes
        LogLevel VERBOSE
        "
    );
    std::fs::write(file, config).unwrap();
}

/// Writes copies of the host's account files with the two test users added.
fn write_users(dir: &Path) {
    let hash = Command::new("openssl").args(["passwd", "-6", PASSWORD]).output().unwrap().stdout;
    let hash = String::from_utf8(hash).unwrap();
    let mut passwd = std::fs::read_to_string("/etc/passwd").unwrap();
    let mut shadow = std::fs::read_to_string("/etc/shadow").unwrap();
    for (user, id) in [(Sshd::USER, 64_001), (Sshd::TRUSTED_USER, 64_002)] {
        passwd += &format!("{user}:x:{id}:65534::/:/bin/sh\n");
        shadow += &format!("{user}:{}:19000:0:99999:7:::\n", hash.trim());
    }
    let sudoers = format!(
        "root ALL=(ALL:ALL) ALL\n{} ALL=(ALL:ALL) ALL\n{} ALL=(ALL:ALL) NOPASSWD: ALL\n",
        Sshd::USER,
        Sshd::TRUSTED_USER
    );
    std::fs::write(dir.join("passwd"), passwd).unwrap();
    std::fs::write(dir.join("shadow"), shadow).unwrap();
    std::fs::write(dir.join("sudoers"), sudoers).unwrap();
    let open = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(dir, open).unwrap();
    let sudoers = std::os::unix::fs::PermissionsExt::from_mode(0o440);
    std::fs::set_permissions(dir.join("sudoers"), sudoers).unwrap();
}

/// Starts the listener. It dies with this process, and its mounts with it.
fn serve(dir: &Path) -> Child {
    let script = "set -e
        for file in passwd shadow sudoers; do mount --bind \"$0/$file\" \"/etc/$file\"; done
        mkdir -p /var/lib/deposed-agent; mount -t tmpfs -o mode=755 tmpfs /var/lib/deposed-agent
        exec /usr/sbin/sshd -D -f \"$0/sshd_config\" -E \"$0/log\"";
    Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "unshare", "--mount", "--propagation", "private"])
        .args(["/bin/sh", "-c", script])
        .arg(dir)
        .stdin(Stdio::null())
        .spawn()
        .unwrap()
}
