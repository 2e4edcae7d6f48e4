//! The checks that can refuse a setup before anything is changed.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::id::DeploymentId;
use super::record::directories::check_leftover_data;
use super::record::{Directory, Record};
use super::service::{Service, container, unit};
use crate::member::Container;
use crate::session::Session;
use crate::sys::machine::cgroup_mount;
use crate::sys::process::{describe, user_of};
use crate::sys::sockets::{self, ServicePort};
use crate::{Request, Result};

/// Checks that a deployment's directories can be taken over, its ports are free and its units are active.
#[derive(Debug, Serialize, Deserialize)]
pub struct CheckPrerequisites {
    /// The deployment.
    pub deployment: DeploymentId,
    /// Whether the user allows the loss of data that deposed did not create.
    pub allows_data_loss: bool,
    /// The directories that the setup empties.
    pub directories: Vec<Directory>,
    /// The systemd units that it attaches to.
    pub units: BTreeSet<String>,
    /// Whether it starts any service itself.
    pub starts_services: bool,
    /// The ports of those services.
    pub ports: Vec<ServicePort>,
    /// The addresses of the other nodes, which may share the machine and use the same ports.
    pub other_addresses: Vec<IpAddr>,
}

/// The reply to [`CheckPrerequisites`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Prerequisites {
    /// The reasons to refuse the setup, each with its remedy.
    pub problems: Vec<String>,
    /// The limits with which it can go ahead.
    pub warnings: Vec<String>,
}

impl Request for CheckPrerequisites {
    type Reply = Prerequisites;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Prerequisites> {
        let record = Record::of(&self.deployment);
        // The setup stops the services that an earlier run has left.
        let mut leftovers = BTreeSet::new();
        for service in
            Service::all(&self.deployment).iter().filter(|service| !service.is_attached())
        {
            leftovers.extend(service.processes()?.iter().map(|process| process.pid));
        }
        let is_leftover = |pid| leftovers.contains(&pid);
        let mut problems = Vec::new();
        problems
            .extend(self.directories.iter().filter_map(|directory| directory.check(&record).err()));
        problems.extend(check_leftover_data(&record, self.allows_data_loss, is_leftover).err());
        problems.extend(self.taken_ports(is_leftover));
        problems.extend(self.units.iter().filter_map(|name| unit::check(name).err()));
        problems.extend(Container::current().iter().flat_map(container::check));
        let mut warnings = Vec::new();
        if self.starts_services && cgroup_mount("pids").is_none() {
            warnings.push(
                "no writable cgroup hierarchy; faults and teardown will miss a process that leaves its \
                 session, loses its parent and clears its environment"
                    .into(),
            );
        }
        Ok(Prerequisites { problems, warnings })
    }
}

impl CheckPrerequisites {
    fn taken_ports(&self, is_leftover: impl Fn(u32) -> bool) -> BTreeSet<String> {
        let mut problems = BTreeSet::new();
        for socket in sockets::listening_on(&self.ports) {
            let holder = user_of(Path::new(&format!("socket:[{}]", socket.inode)));
            if self.other_addresses.contains(&socket.address) || holder.is_some_and(&is_leftover) {
                continue;
            }
            problems.insert(format!(
                "port {} is taken by {}, which is not part of this test and is left alone: stop it \
                 (systemctl disable --now UNIT), or choose another port",
                socket.port,
                holder.map_or_else(|| "a process in another namespace".into(), describe)
            ));
        }
        problems
    }
}
