//! Requests for facts about the node's machine.

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::session::Session;
use crate::sys::account::Owner;
use crate::sys::machine::{DiskSpace, cgroup_mount};
use crate::sys::process::ThreadStatus;
use crate::sys::procfs::{self, status_field};
use crate::sys::tool::{Tool, find_program};
use crate::{Request, Result};

/// Describes the machine.
#[derive(Debug, Serialize, Deserialize)]
pub struct DescribeHost;

/// The reply to [`DescribeHost`]. A text that is not available is empty.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct HostFacts {
    /// The kernel, as `uname -sr` prints it.
    pub kernel: String,
    /// The `PRETTY_NAME` of `/etc/os-release`.
    pub os: String,
    /// The kernel's random name for this boot.
    pub boot_id: String,
    /// The place of a writable cgroup hierarchy that can track processes.
    pub cgroups: Option<PathBuf>,
    /// The controller's address as the node sees it, with the port of the node's sshd.
    pub ssh: Option<SocketAddr>,
}

impl Request for DescribeHost {
    type Reply = HostFacts;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<HostFacts> {
        let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
        let os = release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
        Ok(HostFacts {
            kernel: format!("Linux {}", procfs::kernel_setting("osrelease")),
            os: os.unwrap_or_default().trim_matches(['"', '\'']).to_owned(),
            boot_id: procfs::boot_id().unwrap_or_default(),
            cgroups: cgroup_mount("pids"),
            ssh: ssh_connection(),
        })
    }
}

/// Reads `SSH_CONNECTION`. sudo drops it, but an ancestor still has it.
fn ssh_connection() -> Option<SocketAddr> {
    let mut pid = std::process::id();
    loop {
        let environment = procfs::read(pid, "environ");
        let value = environment.split('\0').find_map(|entry| entry.strip_prefix("SSH_CONNECTION="));
        if let Some(value) = value {
            let [from, _, _, port] = Vec::from_iter(value.split(' '))[..] else { return None };
            let from: IpAddr = from.split('%').next()?.parse().ok()?;
            return Some(SocketAddr::new(from.to_canonical(), port.parse().ok()?));
        }
        pid = status_field(pid, "PPid")?.parse().ok().filter(|&parent| parent > 1)?;
    }
}

/// Reads the wall clock. The reply is in nanoseconds since 1970.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReadClock;

impl Request for ReadClock {
    type Reply = i64;
    const TIME_LIMIT: Duration = Duration::from_secs(5);

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<i64> {
        Ok(crate::clock::now_ns())
    }
}

/// Looks for programs as a shell would. The reply has those that were found.
#[derive(Debug, Serialize, Deserialize)]
pub struct FindPrograms {
    /// Their names or paths.
    pub names: Vec<String>,
}

impl Request for FindPrograms {
    type Reply = Vec<String>;

    fn execute(mut self, _: &Session, _: Vec<u8>) -> Result<Vec<String>> {
        self.names.retain(|name| find_program(name).is_some());
        Ok(self.names)
    }
}

/// Asks dpkg for packages. The reply has the version of each that is installed.
#[derive(Debug, Serialize, Deserialize)]
pub struct FindPackages {
    /// Their names.
    pub names: Vec<String>,
}

impl Request for FindPackages {
    type Reply = BTreeMap<String, String>;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Self::Reply> {
        let version = |name: &String| {
            let format = "${db:Status-Status} ${Version}\n";
            let output =
                Tool::new("dpkg-query").args(["-W", "-f", format, "--", name]).run().ok()?;
            let version = output.lines().find_map(|line| line.strip_prefix("installed "))?;
            Some((name.clone(), version.to_owned()))
        };
        Ok(self.names.iter().filter_map(version).collect())
    }
}

/// Asks whether the node has a user.
#[derive(Debug, Serialize, Deserialize)]
pub struct UserExists {
    /// The user's name or id.
    pub user: String,
}

impl Request for UserExists {
    type Reply = bool;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<bool> {
        Ok(Owner::of_user(&self.user).is_ok())
    }
}

/// Measures the file systems that hold some paths. A path that does not exist is left out.
#[derive(Debug, Serialize, Deserialize)]
pub struct MeasureDisks {
    /// The paths.
    pub paths: Vec<PathBuf>,
}

impl Request for MeasureDisks {
    type Reply = Vec<DiskSpace>;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Vec<DiskSpace>> {
        let measure = || Ok(self.paths.iter().filter_map(|path| DiskSpace::at(path)).collect());
        Ok(crate::member::with_store_files(measure).unwrap_or_default())
    }
}

/// Reads the status of a thread or of a process's first thread. The reply is `None` once it has exited.
#[derive(Debug, Serialize, Deserialize)]
pub struct InspectThread {
    /// Its id.
    pub tid: u32,
}

impl Request for InspectThread {
    type Reply = Option<ThreadStatus>;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Self::Reply> {
        Ok(ThreadStatus::of(self.tid))
    }
}
