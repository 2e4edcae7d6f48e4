//! `lab exec` and `lab ssh`: running commands in a detached lab's network.

use std::os::unix::process::CommandExt;
use std::process::Command;

use super::{CLUSTER_VARIABLE, find};
use crate::error::LabError;
use crate::network::address::{node_name, node_v4};
use crate::orchestrator::set_environment;
use crate::packages::program;

/// Replaces this process with `command`, in the lab's network and with [`CLUSTER_VARIABLE`] set.
/// Returns only on failure.
pub fn exec(name: &str, command: &[String]) -> LabError {
    let Some((program, arguments)) = command.split_first() else {
        return LabError::Usage("no command to run in the lab's network".into());
    };
    let entered = find(name).and_then(|lab| lab.enter().map(|()| lab));
    match entered {
        Ok(lab) => {
            let mut command = Command::new(program);
            command.args(arguments).env(CLUSTER_VARIABLE, lab.nodes_file());
            set_environment(&mut command, &lab.environment);
            LabError::io(format!("run {program}"), command.exec())
        }
        Err(error) => error,
    }
}

/// Replaces this process with `ssh` to a node. Returns only on failure.
pub fn ssh(name: &str, node: &str, command: &[String]) -> LabError {
    let become_ssh = || {
        let lab = find(name)?;
        let Some(index) = (1..=lab.nodes).find(|index| node_name(*index) == node) else {
            let known = Vec::from_iter((1..=lab.nodes).map(node_name)).join(", ");
            return Err(LabError::Usage(format!(
                "lab {name:?} has no node {node:?}: it has {known}"
            )));
        };
        let ssh = program("ssh")?;
        lab.enter()?;
        let directory = lab.directory();
        let error = Command::new(&ssh)
            // The user's SSH configuration may use this address for another host.
            .args(["-F", "none", "-o", "IdentitiesOnly=yes", "-o", "LogLevel=ERROR"])
            .arg("-o")
            .arg(format!("UserKnownHostsFile={}", directory.join("known_hosts").display()))
            .arg("-i")
            .arg(directory.join("id"))
            .arg(format!("root@{}", node_v4(index)))
            .args(command)
            .exec();
        Err(LabError::path("run", &ssh, error))
    };
    match become_ssh() {
        Ok(never) => never,
        Err(error) => error,
    }
}
