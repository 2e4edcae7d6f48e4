//! Commands and files on a real SSH server.

use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use deposed::cluster::inventory::{HostKeyPolicy, NodeSpec, Proxy, Secret, Sudo};
use deposed::cluster::ssh::SshRemote;
use deposed_core::{Command, Remote, RemoteError};

use crate::sshd::{self, Sshd};
use crate::support::{TIMEOUT, eventually, runs};

async fn connect(spec: &NodeSpec) -> SshRemote {
    SshRemote::connect(spec).await.unwrap()
}

/// Returns the reason why connecting fails.
async fn refused(spec: &NodeSpec) -> String {
    match SshRemote::connect(spec).await {
        Ok(_) => panic!("it connected"),
        Err(RemoteError::Connect { reason, .. }) => reason,
        Err(other) => panic!("{other}"),
    }
}

#[tokio::test]
async fn command_returns_status_and_output() {
    let sshd = Sshd::start();
    let remote = connect(&sshd.spec()).await;
    let output = remote.exec(Command::new("cat; echo err >&2; exit 3").stdin("in")).await.unwrap();
    assert_eq!((output.status, &*output.stdout, &*output.stderr), (3, &b"in"[..], &b"err\n"[..]));
    for (script, status) in
        [("kill -9 $$", 137), ("kill -TERM $$", 143), ("sh -c 'kill -HUP $$'", 129)]
    {
        assert_eq!(remote.exec(Command::new(script)).await.unwrap().status, status, "{script}");
    }
    let error = remote.run(Command::new("echo why >&2; exit 4")).await.unwrap_err();
    assert!(matches!(error, RemoteError::Exit { status: 4, .. }), "{error}");
}

#[tokio::test]
async fn large_streams_do_not_block() {
    let sshd = Sshd::start();
    let remote = connect(&sshd.spec()).await;
    let bytes: Vec<u8> =
        (0..8u32 << 20).map(|i| (i.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let output = remote.exec(Command::new("tee /dev/stderr").stdin(bytes.clone())).await.unwrap();
    assert!(output.stdout == bytes && output.stderr == bytes);
}

#[tokio::test]
async fn files_are_uploaded_with_mode_and_parents() {
    let sshd = Sshd::start();
    let remote = connect(&sshd.spec()).await;
    let there = sshd.path("deep/er/it's a file");
    let small = b"#!/bin/sh\necho \0 ran\n".to_vec();
    let large: Vec<u8> =
        (0..9u32 << 20).map(|i| (i.wrapping_mul(2_246_822_519) >> 24) as u8).collect();
    for (bytes, mode) in [(&small, 0o755), (&large, 0o600), (&Vec::new(), 0o644)] {
        remote.upload(bytes, there.to_str().unwrap(), mode).await.unwrap();
        let found = std::fs::metadata(&there).unwrap();
        assert_eq!(std::os::unix::fs::PermissionsExt::mode(&found.permissions()) & 0o7777, mode);
        assert!(std::fs::read(&there).unwrap() == *bytes);
    }
    assert_eq!(std::fs::read_dir(there.parent().unwrap()).unwrap().count(), 1, "leftovers");
    let error = remote.upload(b"", "/proc/no", 0o644).await.unwrap_err();
    assert!(matches!(error, RemoteError::Failed { .. }), "{error}");
}

#[tokio::test]
async fn deadline_kills_the_command() {
    let sshd = Sshd::start();
    let remote = connect(&sshd.spec()).await;
    let pid = sshd.path("pid");
    let script = format!("sleep 60 & echo $! >{}; wait", pid.display());

    let error =
        remote.exec(Command::new(script).deadline(Duration::from_secs(3))).await.unwrap_err();
    assert!(matches!(error, RemoteError::Deadline { .. }), "{error}");

    let pid = std::fs::read_to_string(pid).unwrap().trim().parse().unwrap();
    eventually("the child ends", || !runs(pid));
    assert_eq!(remote.run(Command::new("echo on")).await.unwrap(), "on");
}

#[tokio::test]
async fn frozen_node_times_out() {
    let sshd = Sshd::start();
    let remote = connect(&sshd.spec()).await;
    sshd.signal_all("-STOP");

    let two_seconds = Duration::from_secs(2);
    let error = remote.exec(Command::new("true").deadline(two_seconds)).await.unwrap_err();
    assert!(matches!(error, RemoteError::Deadline { .. }), "{error}");

    sshd.signal_all("-CONT");
    assert_eq!(remote.run(Command::new("echo back")).await.unwrap(), "back");
}

#[tokio::test]
async fn only_idempotent_commands_are_retried() {
    let sshd = Sshd::start();
    let remote = std::sync::Arc::new(connect(&sshd.spec()).await);
    for (idempotent, runs_expected) in [(false, 1), (true, 2)] {
        let runs = sshd.path(&format!("runs-{idempotent}"));
        let again = format!("[ $(wc -l <{}) = 2 ] && echo done && exit", runs.display());
        let script = format!("echo run >>{}; {again}; sleep 30", runs.display());
        let mut command = Command::new(script);
        command.idempotent = idempotent;
        let call = tokio::spawn({
            let remote = remote.clone();
            async move { remote.run(command).await }
        });
        let end = Instant::now() + TIMEOUT;
        while !runs.metadata().is_ok_and(|file| file.len() > 0) {
            assert!(Instant::now() < end);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        sshd.signal_sessions("-KILL");
        let result = call.await.unwrap();
        match idempotent {
            true => assert_eq!(result.unwrap(), "done"),
            false => assert!(matches!(result, Err(RemoteError::Lost { .. })), "{result:?}"),
        }
        assert_eq!(std::fs::read_to_string(runs).unwrap().lines().count(), runs_expected);
        assert_eq!(remote.run(Command::new("echo on")).await.unwrap(), "on");
    }
}

#[tokio::test]
async fn dead_idle_connection_is_replaced() {
    let sshd = Sshd::start();
    let remote = connect(&sshd.spec()).await;
    for pause in [0, 100, 1100] {
        tokio::time::sleep(Duration::from_millis(pause)).await;
        sshd.signal_sessions("-KILL");
        // A command that is sent while the news is on its way is rightly reported as lost.
        eventually("the connection ends", || !sshd.has_client());
        assert_eq!(remote.run(Command::new("echo once")).await.unwrap(), "once");
    }
}

#[tokio::test]
async fn concurrent_commands_share_one_connection() {
    let sshd = Sshd::start();
    let remote = connect(&sshd.spec()).await;

    let calls: Vec<_> =
        (0..40).map(|i| remote.run(Command::new(format!("sleep 0.25; echo {i}")))).collect();
    let answers = futures_util::future::try_join_all(calls).await.unwrap();
    assert_eq!(answers, (0..40).map(|i| i.to_string()).collect::<Vec<_>>());
    assert!(sshd.sessions().len() <= 2, "a connection has at most two processes");
}

#[tokio::test]
async fn unknown_host_key_follows_the_policy() {
    let sshd = Sshd::start();
    let mut spec = sshd.spec();
    let known_hosts = sshd.path("folder/known_hosts");
    spec.ssh.known_hosts = vec![known_hosts.clone()];
    let listed = std::process::Command::new("ssh-keygen")
        .arg("-lf")
        .arg(sshd.path("host_key.pub"))
        .output()
        .unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap();
    let fingerprint = listed.split(' ').nth(1).unwrap();

    let reason = refused(&spec).await;
    assert!(reason.contains(fingerprint) && reason.contains("ssh-keyscan"), "{reason}");
    assert!(!known_hosts.exists());

    spec.ssh.host_keys = HostKeyPolicy::Off;
    let remote = connect(&spec).await;
    assert_eq!(remote.fingerprint().unwrap().to_string(), format!("ssh-ed25519 {fingerprint}"));
    assert!(!known_hosts.exists());

    spec.ssh.host_keys = HostKeyPolicy::AcceptNew;
    connect(&spec).await;
    assert_eq!(std::fs::read_to_string(&known_hosts).unwrap().lines().count(), 1);
    spec.ssh.host_keys = HostKeyPolicy::Strict;
    connect(&spec).await;
}

#[tokio::test]
async fn changed_host_key_is_always_refused() {
    let sshd = Sshd::start();
    let mut spec = sshd.spec();
    let other = std::fs::read_to_string(sshd.path("other_key.pub")).unwrap();
    std::fs::write(&spec.ssh.known_hosts[0], format!("[127.0.0.1]:{} {other}", sshd.port)).unwrap();
    for policy in [HostKeyPolicy::Strict, HostKeyPolicy::AcceptNew] {
        spec.ssh.host_keys = policy;
        match SshRemote::connect(&spec).await.err().expect("refused") {
            RemoteError::Connect { reason, .. } => {
                assert!(
                    reason.contains("HAS CHANGED") && reason.contains("ssh-keygen -R"),
                    "{reason}"
                );
            }
            error => panic!("{error}"),
        }
    }
}

#[tokio::test]
async fn known_host_key_type_is_preferred() {
    let sshd = Sshd::start();
    let spec = sshd.spec();
    let key = std::fs::read_to_string(sshd.path("ecdsa_host_key.pub")).unwrap();
    std::fs::write(&spec.ssh.known_hosts[0], format!("[127.0.0.1]:{} {key}", sshd.port)).unwrap();
    let fingerprint = connect(&spec).await.fingerprint().unwrap();
    assert_eq!(fingerprint.algorithm, "ecdsa-sha2-nistp256");
}

#[tokio::test]
async fn connects_over_ipv6() {
    let sshd = Sshd::start();
    let mut spec = sshd.spec();
    spec.node.addr = "::1".parse().unwrap();
    spec.ssh.host = "::1".to_owned();
    let reason = refused(&spec).await;
    assert!(reason.contains("is not known"), "{reason}");
    spec.ssh.host_keys = HostKeyPolicy::AcceptNew;
    connect(&spec).await;
    spec.ssh.host_keys = HostKeyPolicy::Strict;
    assert_eq!(connect(&spec).await.run(Command::new("echo in")).await.unwrap(), "in");
}

#[tokio::test]
async fn login_error_lists_the_attempts() {
    let sshd = Sshd::start();
    let mut spec = sshd.spec();
    spec.ssh.keys = vec![sshd.path("other_key"), sshd.path("missing"), sshd.path("host_key.pub")];
    let reason = refused(&spec).await;
    for part in
        ["other_key (refused)", "missing (cannot be read", "host_key.pub (is not a private key"]
    {
        assert!(reason.contains(part), "{part} in {reason}");
    }
    spec.ssh.keys = Vec::new();
    assert!(refused(&spec).await.contains("nothing to try"));
}

#[tokio::test]
async fn encrypted_key_needs_its_passphrase() {
    let sshd = Sshd::start();
    let mut spec = sshd.spec();
    spec.ssh.keys = vec![sshd.path("locked_key")];
    assert!(refused(&spec).await.contains("is encrypted"));
    spec.ssh.key_passphrase = Some(Secret::new("open barley"));
    let reason = refused(&spec).await;
    assert!(reason.contains("the passphrase is wrong") && !reason.contains("barley"), "{reason}");
    spec.ssh.key_passphrase = Some(Secret::new("open sesame"));
    connect(&spec).await;
}

#[tokio::test]
async fn refused_connection_is_explained() {
    let sshd = Sshd::start();
    let spec = sshd.spec();
    drop(sshd);
    assert!(refused(&spec).await.contains("no SSH server listens on port"));
}

#[tokio::test]
async fn password_works_for_login_and_sudo() {
    let sshd = Sshd::start();
    let mut spec = sshd.spec();
    spec.ssh.keys = Vec::new();
    spec.ssh.user = Sshd::USER.to_owned();
    spec.ssh.password = Some(Secret::new("wrong"));
    assert!(refused(&spec).await.contains("password (refused)"));
    spec.ssh.password = Some(Secret::new(sshd::PASSWORD));
    assert_eq!(connect(&spec).await.run(Command::new("id -u")).await.unwrap(), "0");
    spec.sudo = Sudo::None;
    assert!(refused(&spec).await.contains("commands run as uid 64001"));
}

#[tokio::test]
async fn sudo_errors_are_explained() {
    let sshd = Sshd::start();
    let mut spec = sshd.spec();
    spec.ssh.user = Sshd::TRUSTED_USER.to_owned();
    assert_eq!(connect(&spec).await.run(Command::new("id -u")).await.unwrap(), "0");
    spec.sudo_password = Some(Secret::new("not asked for"));
    assert_eq!(connect(&spec).await.run(Command::new("id -u")).await.unwrap(), "0");
    spec.ssh.user = Sshd::USER.to_owned();
    let reason = refused(&spec).await;
    assert!(reason.contains("sudo: the password is wrong"), "{reason}");
    spec.sudo_password = None;
    let reason = refused(&spec).await;
    assert!(reason.contains("a password is required") && reason.contains("NOPASSWD"), "{reason}");
    spec.sudo_password = Some(Secret::new(sshd::PASSWORD));
    assert_eq!(connect(&spec).await.run(Command::new("id -u")).await.unwrap(), "0");
}

/// An SSH agent that holds some keys. Gone when dropped.
struct Agent(std::process::Child, std::path::PathBuf);

impl Agent {
    fn start(sshd: &Sshd, keys: &[&str]) -> Self {
        let socket = sshd.path("agent");
        let agent = std::process::Command::new("ssh-agent")
            .arg("-D")
            .arg("-a")
            .arg(&socket)
            .stdout(std::process::Stdio::null())
            .spawn()
            .unwrap();
        let agent = Self(agent, socket);
        eventually("the agent listens", || UnixStream::connect(&agent.1).is_ok());
        for key in keys {
            let status = std::process::Command::new("ssh-add")
                .arg("-q")
                .arg(sshd.path(key))
                .env("SSH_AUTH_SOCK", &agent.1)
                .status()
                .unwrap();
            assert!(status.success());
        }
        agent
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[tokio::test]
async fn every_identity_of_the_agent_is_tried() {
    let sshd = Sshd::start();
    let mut spec = sshd.spec();
    spec.ssh.keys = Vec::new();
    {
        let agent = Agent::start(&sshd, &["other_key", "host_key", "key"]);
        spec.ssh.agent = Some(agent.1.clone());
        assert_eq!(connect(&spec).await.run(Command::new("echo in")).await.unwrap(), "in");
    }
    let reason = refused(&spec).await;
    assert!(reason.contains("agent /"), "{reason}");
}

#[tokio::test]
async fn max_auth_tries_is_explained() {
    let sshd = Sshd::start_with("MaxAuthTries 2");
    let mut spec = sshd.spec();
    spec.ssh.keys = ["other_key", "host_key", "key"].map(|name| sshd.path(name)).to_vec();
    let reason = refused(&spec).await;
    assert!(reason.contains("MaxAuthTries"), "{reason}");
}

#[tokio::test]
async fn throttled_logins_are_retried() {
    let sshd = Sshd::start_with("MaxStartups 2:40:8");
    let spec = sshd.spec();
    let specs: Vec<_> = (0..8)
        .map(|_| {
            let spec = spec.clone();
            tokio::spawn(async move { SshRemote::connect(&spec).await.map(drop) })
        })
        .collect();
    for spec in specs {
        spec.await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn oversized_output_leaves_the_node_usable() {
    let sshd = Sshd::start();
    let remote = connect(&sshd.spec()).await;
    let error = remote.exec(Command::new("truncate -s 1G /dev/stdout")).await.unwrap_err();
    assert!(error.to_string().contains("redirect it to a file"), "{error}");
    assert_eq!(remote.run(Command::new("echo on")).await.unwrap(), "on");
}

#[tokio::test]
async fn dropping_the_remote_cleans_up() {
    let sshd = Sshd::start();
    let remote = connect(&sshd.spec()).await;
    let agent = remote.run(Command::new("echo $PPID")).await.unwrap().parse().unwrap();
    assert!(runs(agent));
    drop(remote);
    eventually("the agent ends", || !runs(agent));
}

fn behind(bastion: NodeSpec, mut target: NodeSpec) -> NodeSpec {
    target.ssh.proxy = Some(Proxy::Jump(bastion.ssh.into()));
    target
}

#[tokio::test]
async fn two_bastions_carry_bulk_data_and_each_host_key_is_checked() {
    let servers = [Sshd::start(), Sshd::start(), Sshd::start()];
    let route = || servers.iter().map(Sshd::spec).reduce(behind).unwrap();
    let bytes: Vec<u8> = (0..251).cycle().take(6 << 20).collect();
    let echo = Command::new("cat").stdin(bytes.clone());
    assert!(connect(&route()).await.exec(echo).await.unwrap().stdout == bytes);
    for (hop, server) in servers.iter().enumerate() {
        let spec = route();
        let other = std::fs::read_to_string(server.path("other_key.pub")).unwrap();
        std::fs::write(server.path("known_hosts"), format!("* {other}")).unwrap();
        let error = SshRemote::connect(&spec).await.err().unwrap();
        assert!(error.to_string().contains("HOST KEY HAS CHANGED"), "{error}");
        assert_eq!(error.to_string().contains("bastion"), hop < 2, "{error}");
    }
    eventually("the tunnels close", || servers.iter().all(|server| server.sessions().is_empty()));
}

#[tokio::test]
async fn bastion_without_forwarding_is_explained() {
    let sshd = Sshd::start_with("AllowTcpForwarding no");
    let reason = refused(&behind(sshd.spec(), sshd.spec())).await;
    assert!(reason.contains("bastion") && reason.contains("AllowTcpForwarding"), "{reason}");
}

#[tokio::test]
async fn a_command_carries_the_channel_in_place_of_ssh() {
    let mut spec = NodeSpec::new("n1", [127, 0, 0, 1].into());
    // Like a container, this host has its own name and files, so the agent must be uploaded.
    let enter =
        "hostname inner && mount -t tmpfs none /var/lib && mount -t tmpfs none /run && exec $0";
    spec.command = Some(format!("echo warning >&2; unshare --uts --mount sh -c '{enter}'"));
    let remote = connect(&spec).await;
    assert_eq!(remote.run(Command::new("hostname")).await.unwrap(), "inner");
    remote.disconnect();
    assert_eq!(remote.run(Command::new("cat").stdin("again")).await.unwrap(), "again");

    for (command, said) in [("no-such-engine exec", "not found"), ("</dev/null", "standard input")]
    {
        spec.command = Some(command.into());
        let reason = refused(&spec).await;
        assert!(reason.contains(said), "{reason}");
    }
}

#[tokio::test]
async fn proxy_command_connects_or_shows_its_stderr() {
    let sshd = Sshd::start();
    let mut spec = sshd.spec();
    let dir = sshd.path("").display().to_string();
    let port = sshd.port;
    spec.ssh.proxy = Some(Proxy::Command(format!(
        "ssh -F none -i {dir}key -o UserKnownHostsFile={dir}known_hosts -p {port} \
         -W 127.0.0.1:{port} root@127.0.0.1"
    )));
    assert_eq!(connect(&spec).await.run(Command::new("echo in")).await.unwrap(), "in");
    spec.ssh.proxy = Some(Proxy::Command("echo token expired >&2".into()));
    let reason = refused(&spec).await;
    assert!(reason.contains("token expired"), "{reason}");
}

#[tokio::test]
async fn user_certificates_log_in() {
    let dir = tempfile::tempdir().unwrap();
    let authority = dir.path().join("ca");
    sshd::keygen("ed25519", &authority, "");
    let sshd = Sshd::start_with(&format!("TrustedUserCAKeys {}.pub", authority.display()));
    for kind in ["ed25519", "ecdsa", "rsa"] {
        let mut spec = sshd.spec();
        let key = dir.path().join(kind);
        sshd::keygen(kind, &key, "");
        spec.ssh.keys = vec![key.clone()];
        let sign = |principal| {
            let mut keygen = std::process::Command::new("ssh-keygen");
            keygen.args(["-q", "-I", "test", "-n", principal, "-s"]).args([&authority, &key]);
            assert!(keygen.status().unwrap().success());
        };
        sign("someone-else");
        let reason = refused(&spec).await;
        assert!(reason.contains("-cert.pub (refused)"), "{reason}");
        sign("root");
        connect(&spec).await;
    }
}
