//! The host names that a description gives to its nodes.

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{Record, replaced_files};
use crate::sys::files;
use crate::sys::tool::Tool;
use crate::{AgentError, Result};

/// The block device that only a node of a lab has.
const LAB_DISK: &str = "/dev/deposed-data";
const HOSTS: &str = "/etc/hosts";
const HOSTNAME: &str = "/etc/hostname";

/// The names under which a store knows its nodes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct HostNames {
    /// The name of this node.
    pub own: String,
    /// The names of all nodes, as lines of `/etc/hosts`.
    pub lines: String,
}

impl HostNames {
    /// Lists each name with its address.
    fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.lines.lines().flat_map(|line| {
            let mut words = line.split_whitespace();
            let address = words.next().unwrap_or_default();
            words.map(move |name| (name, address))
        })
    }

    pub(super) fn apply(&self, record: &Record) -> Result<()> {
        let is_lab = fs::metadata(LAB_DISK).is_ok_and(|disk| disk.file_type().is_block_device());
        if !is_lab {
            return self.pairs().try_for_each(|(name, address)| check(name, address));
        }
        // A name such as n1 or controller may now mean another node.
        let is_taken = |line: &str| {
            let name = line.split_whitespace().nth(1).filter(|_| !line.starts_with('#'));
            self.pairs().any(|(taken, _)| Some(taken) == name)
        };
        let hosts = fs::read_to_string(HOSTS).map_err(AgentError::at("read", HOSTS.as_ref()))?;
        let kept = Vec::from_iter(hosts.lines().filter(|line| !is_taken(line))).join("\n");
        record.open()?;
        files::save(&record.path("named"), &())?;
        for (file, text) in
            [(HOSTS, format!("{kept}\n{}", self.lines)), (HOSTNAME, format!("{}\n", self.own))]
        {
            let path = Path::new(file);
            replaced_files::back_up(record, path)?;
            fs::write(path, text).map_err(AgentError::at("write", path))?;
            replaced_files::seal(record, path)?;
        }
        read_host_name()
    }
}

/// Gives a lab node its own name back, once the files have been restored.
pub(in crate::deployment) fn restore(record: &Record) -> Result<()> {
    if record.path("named").exists() {
        read_host_name()?;
    }
    files::remove(&record.path("named"))
}

fn read_host_name() -> Result<()> {
    let name = fs::read_to_string(HOSTNAME).map_err(AgentError::at("read", HOSTNAME.as_ref()))?;
    nix::unistd::sethostname(name.trim())
        .map_err(|errno| AgentError::new("set the host name", errno))
}

/// Fails unless the node resolves a name to an address.
fn check(name: &str, address: &str) -> Result<()> {
    let found = Tool::new("getent").args(["ahosts", name]).run().unwrap_or_default();
    let mut addresses =
        found.lines().filter_map(|line| line.split(' ').next()?.parse::<IpAddr>().ok());
    if addresses.any(|found| address.parse() == Ok(found)) {
        return Ok(());
    }
    let reason = format!(
        "the host name {name} does not lead to {address}: add it to /etc/hosts or to your DNS"
    );
    Err(AgentError::new("check the host names", reason))
}
