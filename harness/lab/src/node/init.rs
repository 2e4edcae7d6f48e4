//! A node's init process: sets up namespaces and file systems, then supervises sshd.
//!
//! The controller sends a [`Boot`] line on stdin, then an empty line once the veth pair exists.
//! End-of-file means that the controller is gone, and the node exits. Init writes one [`Report`]
//! per line to stdout.

use std::fs::{self, File};
use std::io::{self, BufRead, Read, Write};
use std::os::fd::IntoRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::errno::Errno;
use nix::sched::CloneFlags;
use nix::sys::prctl;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::Signal;
use nix::sys::stat::{Mode, umask};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{Pid, sethostname, setsid};
use serde::{Deserialize, Serialize};

use crate::NODE_INTERFACE;
use crate::error::{Context, LabError};
use crate::network::address::{CONTROLLER_V4, GATEWAY_V4, PREFIX_V4, node_name, node_v4};
use crate::network::hub;
use crate::network::ip;
use crate::node::capabilities;
use crate::node::cgroup;
use crate::node::rootfs::{self, SharedPath};
use crate::node::user_namespace;
use crate::packages::program;

/// The first argument that makes the program run as a node's init.
pub(crate) const ARGUMENT: &str = "lab-init";

/// The delay before restarting sshd.
const SSHD_RESTART_PAUSE: Duration = Duration::from_millis(100);

/// The parameters of one boot.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Boot {
    /// The 1-based node number.
    pub(crate) index: u8,
    /// The number of nodes in the lab.
    pub(crate) nodes: u8,
    /// The lab's directory, which init uses as a mount point.
    pub(crate) base: PathBuf,
    /// The block device for the root overlay's upper layer.
    pub(crate) root_device: PathBuf,
    /// Block device for store data.
    pub(crate) data_device: PathBuf,
    /// Whether the controller has placed init in a dedicated cgroup.
    pub(crate) has_cgroup: bool,
    /// The private host key.
    pub(crate) host_key: String,
    /// The public key that may log in.
    pub(crate) authorized_key: String,
    pub(crate) sshd_config: String,

    /// A script to run after booting, which restarts the store after a power-off.
    pub(crate) start: Option<String>,
    pub(crate) orchestrator: Option<OrchestratorBoot>,
}

/// The part of a boot that makes the node a host of containers.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct OrchestratorBoot {
    /// The script that starts the daemons, and ends when they are ready.
    pub(crate) script: String,
    pub(crate) shared: Vec<SharedPath>,
    /// Whether a [`user_namespace`] owns the node's network.
    pub(crate) has_user_namespace: bool,
    /// Whether the node keeps `CAP_MKNOD`, without which an engine cannot give a container its default capabilities.
    pub(crate) keeps_mknod: bool,
}

/// The children of init whose exit matters.
struct Children {
    sshd: u32,
    orchestrator_script: Option<Pid>,
}

/// A progress message from init to the controller.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Report {
    /// The namespaces exist, so the veth pair can be created.
    Isolated,
    /// sshd is started.
    Booted,
    /// The node can run containers.
    OrchestratorReady,
    /// The boot failed.
    Failed(String),
}

/// Runs the init process.
pub(crate) fn main() -> ! {
    match boot() {
        Ok(children) => supervise(children),
        Err(error) => report(&Report::Failed(error.to_string())),
    }
    std::process::exit(1)
}

fn boot() -> Result<Children, LabError> {
    prctl::set_pdeathsig(Signal::SIGKILL).context("tie init to its parent")?;
    // Leave the controller's session, so that Ctrl-C does not reach the nodes.
    setsid().context("start a session")?;
    umask(Mode::from_bits_truncate(0o022));
    raise_file_limit();
    let boot: Boot = serde_json::from_str(&read_line()?).context("read the boot parameters")?;
    hub::isolate(
        CloneFlags::CLONE_NEWNS
            | CloneFlags::CLONE_NEWUTS
            | CloneFlags::CLONE_NEWIPC
            | CloneFlags::CLONE_NEWCGROUP
            | CloneFlags::CLONE_NEWNET,
    )?;
    let orchestrator = boot.orchestrator.as_ref();
    let has_user_namespace = orchestrator.is_some_and(|part| part.has_user_namespace);
    let user_namespace =
        has_user_namespace.then(user_namespace::enter_owned_network).transpose()?;
    report(&Report::Isolated);

    let shared = orchestrator.map_or(&[][..], |part| &part.shared);
    let new_root = rootfs::build(&boot.base, &boot.root_device, &boot.data_device, shared)?;
    write_etc(&new_root.join("etc"), &boot)?;
    rootfs::enter(&new_root)?;
    if boot.has_cgroup {
        cgroup::mount_in_node()?;
    }
    read_line()?;
    configure_network(&boot)?;
    capabilities::drop_dangerous(orchestrator.is_some_and(|part| part.keeps_mknod))?;
    let sshd = start_sshd()?;
    report(&Report::Booted);
    if let Some(script) = &boot.start {
        spawn_shell(Command::new("/bin/sh").args(["-c", script]))?;
    }
    let started = orchestrator.map(|part| start_orchestrator(&boot, &part.script, user_namespace));
    Ok(Children { sshd, orchestrator_script: started.transpose()? })
}

fn start_orchestrator(
    boot: &Boot,
    script: &str,
    user_namespace: Option<File>,
) -> Result<Pid, LabError> {
    // As an argument, the script would match every search for a daemon's command line.
    let path = Path::new("/run/lab-start.sh");
    write(path, 0o644, script)?;
    let mut shell = Command::new("/bin/sh");
    shell.arg(path).env("NODE", boot.index.to_string()).env("NODES", boot.nodes.to_string());
    if let Some(namespace) = user_namespace {
        shell.env("USER_NAMESPACE", format!("/proc/1/fd/{}", namespace.into_raw_fd()));
    }
    spawn_shell(&mut shell)
}

/// Starts a script that [`supervise`] reaps. Its output goes to the node's log.
fn spawn_shell(shell: &mut Command) -> Result<Pid, LabError> {
    let child = shell.stdin(Stdio::null()).stdout(io::stderr()).spawn();
    Ok(Pid::from_raw(child.context_at("run a start script with", "/bin/sh")?.id() as i32))
}

/// Reaps every orphan of the node and restarts sshd when it dies, until the controller is gone.
fn supervise(Children { mut sshd, mut orchestrator_script }: Children) -> ! {
    std::thread::spawn(|| {
        // Nothing more is ever sent: this returns at end-of-file, when the controller has gone.
        let _ = io::stdin().lock().read_to_end(&mut Vec::new());
        std::process::exit(0)
    });
    loop {
        match waitpid(None::<Pid>, None) {
            Ok(status) if orchestrator_script.is_some() && status.pid() == orchestrator_script => {
                orchestrator_script = None;
                report(&match status {
                    WaitStatus::Exited(_, 0) => Report::OrchestratorReady,
                    _ => Report::Failed("its orchestrator did not start".into()),
                });
                continue;
            }
            Ok(status) if status.pid().is_some_and(|pid| pid.as_raw() as u32 != sshd) => continue,
            Err(Errno::EINTR) => continue,
            // sshd has died (or could not be started: then there may be no child at all).
            _ => {}
        }
        std::thread::sleep(SSHD_RESTART_PAUSE);
        sshd = start_sshd().unwrap_or(0);
    }
}

fn start_sshd() -> Result<u32, LabError> {
    let sshd = program("sshd")?;
    let child = Command::new(&sshd)
        .args(["-D", "-e"])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .spawn()
        .context_at("start", &sshd)?;
    Ok(child.id())
}

/// Writes the node's host name, hosts file and SSH configuration to `/etc`.
fn write_etc(etc: &Path, boot: &Boot) -> Result<(), LabError> {
    let name = node_name(boot.index);
    let heading = format!("# the lab node {name}\n");
    let mut hosts =
        format!("{heading}127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n");
    for index in 1..=boot.nodes {
        hosts += &format!("{} {}\n", node_v4(index), node_name(index));
    }
    hosts += &format!("{CONTROLLER_V4} controller\n");
    // The names that a description has given to the node survive a reboot.
    let read = |file| fs::read_to_string(etc.join(file)).unwrap_or_default();
    if !read("hosts").starts_with(&heading) || read("hostname").is_empty() {
        write(&etc.join("hostname"), 0o644, &format!("{name}\n"))?;
        write(&etc.join("hosts"), 0o644, &hosts)?;
    }
    sethostname(read("hostname").trim()).context("set the host name")?;
    write(&etc.join("resolv.conf"), 0o644, "# a node of a lab: no name server can be reached\n")?;
    write(
        &etc.join("machine-id"),
        0o444,
        &format!("{:032x}\n", 0xde90_5ed0_u128 << 64 | u128::from(boot.index)),
    )?;
    write(&etc.join("ssh/sshd_config"), 0o644, &boot.sshd_config)?;
    write(&etc.join("ssh/ssh_host_ed25519_key"), 0o600, &boot.host_key)?;
    write(&etc.join("ssh/authorized_keys"), 0o644, &boot.authorized_key)?;
    // "*" disables the password without locking the account, which would make sshd refuse keys too.
    for file in ["shadow", "gshadow"] {
        let path = etc.join(file);
        if let Ok(accounts) = fs::read_to_string(&path) {
            write(&path, 0o640, &without_passwords(&accounts))?;
        }
    }
    Ok(())
}

fn without_passwords(accounts: &str) -> String {
    let starred = accounts.lines().map(|line| {
        let mut fields: Vec<&str> = line.split(':').collect();
        if let Some(password) = fields.get_mut(1) {
            *password = "*";
        }
        fields.join(":") + "\n"
    });
    starred.collect()
}

/// Configures the node's interface. Many stores find their own address by the default route.
fn configure_network(boot: &Boot) -> Result<(), LabError> {
    ip::batch(&[
        "link set lo up".into(),
        format!("addr add {}/{PREFIX_V4} dev {NODE_INTERFACE}", node_v4(boot.index)),
        format!("link set {NODE_INTERFACE} up"),
        format!("route add default via {GATEWAY_V4}"),
    ])
}

/// Raises the soft limit on open files, which is often too low for stores.
fn raise_file_limit() {
    if let Ok((_, hard)) = getrlimit(Resource::RLIMIT_NOFILE) {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, hard, hard);
    }
}

/// Replaces a file, even if it is a dangling symlink.
fn write(path: &Path, mode: u32, text: &str) -> Result<(), LabError> {
    let failed = |error| LabError::path("write", path, error);
    if fs::symlink_metadata(path).is_ok() {
        fs::remove_file(path).map_err(failed)?;
    }
    let mut file = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(path)
        .map_err(failed)?;
    file.write_all(text.as_bytes()).map_err(failed)
}

fn read_line() -> Result<String, LabError> {
    let mut line = String::new();
    match io::stdin().lock().read_line(&mut line) {
        Ok(0) => std::process::exit(0),
        Ok(_) => Ok(line),
        Err(error) => Err(LabError::io("listen to the controller", error)),
    }
}

fn report(report: &Report) {
    let line = serde_json::to_string(report).unwrap_or_default() + "\n";
    // If the controller is gone, end-of-file on stdin ends the node.
    let mut out = io::stdout().lock();
    let _ = out.write_all(line.as_bytes()).and_then(|()| out.flush());
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No password hash of the host reaches a node, and no account is left locked.
    #[test]
    fn password_hashes_are_removed() {
        let shadow = "root:$y$j9T$abc:19000:0:99999:7:::\nsshd:!:19000::::::\n";
        assert_eq!(without_passwords(shadow), "root:*:19000:0:99999:7:::\nsshd:*:19000::::::\n");
    }
}
