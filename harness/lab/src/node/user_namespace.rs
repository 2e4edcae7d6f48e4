//! A user namespace that owns a node's network, and whose root is no user of the machine.
//!
//! A program in it can manage the node's links and firewall, and start containers. It cannot change a setting of the
//! whole machine, even through a `/proc` that it mounts itself.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use nix::sched::{CloneFlags, setns};

use crate::error::{Context, LabError};
use crate::packages::program;

/// The machine's id for user and group 0 of the namespace. It is above the ranges that useradd and systemd hand out.
pub(crate) const ROOT_ID: u32 = 1_900_000_000;

/// The number of users, and of groups, in the namespace.
const IDS: u32 = 1 << 20;

/// Moves this thread into a new network namespace, and returns the new user namespace that owns it. The thread
/// stays the machine's root. `/proc` must still be the machine's.
pub(crate) fn enter_owned_network() -> Result<File, LabError> {
    // The child prints its pid as `/proc` counts, and then waits until its input is closed.
    let mut child = Command::new(program("unshare")?)
        .args(["--user", "--net", "cat", "/proc/self/stat", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .context("run unshare")?;
    let mut stat = String::new();
    let stdout = child.stdout.take().expect("stdout is piped");
    BufReader::new(stdout).read_line(&mut stat).context("listen to unshare")?;
    let Some((pid, _)) = stat.split_once(' ') else {
        let fix = "it needs CONFIG_USER_NS, and user.max_user_namespaces above 0";
        return Err(LabError::kernel("create a user namespace", fix, "unshare failed"));
    };
    for map in ["uid_map", "gid_map"] {
        let path = format!("/proc/{pid}/{map}");
        fs::write(&path, format!("0 {ROOT_ID} {IDS}\n")).context_at("write", &path)?;
    }
    let open = |kind| File::open(format!("/proc/{pid}/ns/{kind}")).context("open a namespace");
    setns(open("net")?, CloneFlags::CLONE_NEWNET).context("enter the node's network")?;
    let namespace = open("user")?;
    child.wait().context("wait for unshare")?;
    Ok(namespace)
}
