//! Temporary cgroups (v1 or v2) that a fault moves processes into and back out of.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::process::wait_until;
use super::process_tree::{members, session_of};
use super::tool::Tool;
use crate::{AgentError, Process, Result, StateDir};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Controller {
    Freezer,
    Memory,
    Cpu,
}

impl Controller {
    const fn name(self) -> &'static str {
        match self {
            Self::Freezer => "freezer",
            Self::Memory => "memory",
            Self::Cpu => "cpu",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Version {
    V1,
    V2,
}

/// A cgroup of a fault, with everything needed to remove it again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cgroup {
    pub(crate) dir: PathBuf,
    pub(crate) version: Version,
    controller: Controller,
    mount: PathBuf,
    /// Whether the agent mounts the hierarchy itself, because it is not mounted writable.
    private_mount: bool,
    /// The directory of each process's previous cgroup.
    origins: Vec<(Process, PathBuf)>,
}

fn writable_mount(version: Version, controller: Controller) -> Option<PathBuf> {
    fs::read_to_string("/proc/self/mounts").ok()?.lines().rev().find_map(|line| {
        let [_, point, kind, options, ..] = line.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let has = |name| options.split(',').any(|option| option == name);
        let matches = match version {
            Version::V2 => kind == "cgroup2",
            Version::V1 => kind == "cgroup" && has(controller.name()),
        };
        (matches && has("rw") && Path::new(point).join("cgroup.procs").exists())
            .then(|| point.into())
    })
}

/// Returns a process's cgroup, relative to the root of the hierarchy.
fn cgroup_of(pid: u32, version: Version, controller: Controller) -> Option<String> {
    let wanted = if version == Version::V1 { controller.name() } else { "" };
    fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        controllers.split(',').any(|name| name == wanted).then(|| path.to_owned())
    })
}

fn write(file: &Path, value: &str) -> Result<()> {
    fs::write(file, value).map_err(AgentError::at(&format!("write {value} to"), file))
}

/// Moves a process into a cgroup, unless it has exited.
fn join(dir: &Path, pid: u32) -> Result<()> {
    write(&dir.join("cgroup.procs"), &pid.to_string())
        .or_else(|error| Process::of(pid).map_or(Ok(()), |_| Err(error)))
}

impl Cgroup {
    /// Plans a cgroup for `processes` without changing anything.
    pub(crate) fn plan(
        controller: Controller,
        processes: &[Process],
        state: &StateDir,
    ) -> Result<Self> {
        let is_v1 = match controller {
            // The v2 freezer is not a controller, and works even if the v1 freezer is in use.
            Controller::Freezer => {
                writable_mount(Version::V2, controller).is_none()
                    && writable_mount(Version::V1, controller).is_some()
            }
            _ => cgroup_of(std::process::id(), Version::V1, controller).is_some(),
        };
        let version = if is_v1 { Version::V1 } else { Version::V2 };
        let alive = Vec::from_iter(processes.iter().copied().filter(|process| process.is_alive()));
        let main = *alive
            .first()
            .ok_or_else(|| AgentError::new("create a cgroup", "all processes have exited"))?;
        // Nodes that share a kernel share the hierarchy too, so a pid alone is not unique.
        let namespace = fs::metadata("/proc/self/ns/pid").map_or(0, |found| found.ino());
        let name = format!("deposed-{namespace}-{}-fault-{}", main.pid, controller.name());
        // Another fault's private mount may disappear at any time.
        let shared = writable_mount(version, controller)
            .filter(|point| !point.starts_with(state.volatile()));
        let private_mount = shared.is_none();
        let mount = shared.unwrap_or_else(|| state.volatile().join(format!("cgroup-{}", main.pid)));
        let origin = |process: Process| {
            mount.join(cgroup_of(process.pid, version, controller).unwrap_or_default())
        };
        // A child cgroup keeps the processes in their service.
        let nested = controller == Controller::Freezer && !is_v1;
        let dir = if nested { origin(main).join(name) } else { mount.join(name) };
        let origins = alive.into_iter().map(|process| (process, origin(process))).collect();
        Ok(Self { dir, version, controller, mount, private_mount, origins })
    }

    /// Creates the cgroup if necessary, and enables its controller.
    pub(crate) fn create(&self) -> Result<()> {
        let name = self.controller.name();
        if self.private_mount {
            fs::create_dir_all(&self.mount).map_err(AgentError::at("create", &self.mount))?;
            let mount = match self.version {
                Version::V2 => Tool::new("mount").args(["-t", "cgroup2"]),
                Version::V1 => Tool::new("mount").args(["-t", "cgroup", "-o", name]),
            };
            mount.args(["none", &self.mount.to_string_lossy()]).run()?;
        }
        if self.version == Version::V2 && self.controller != Controller::Freezer {
            let parents =
                self.dir.ancestors().skip(1).take_while(|dir| dir.starts_with(&self.mount));
            for parent in Vec::from_iter(parents).into_iter().rev() {
                write(&parent.join("cgroup.subtree_control"), &format!("+{name}"))?;
            }
        }
        fs::create_dir_all(&self.dir).map_err(AgentError::at("create", &self.dir))
    }

    /// Moves the planned processes in, with their sessions and descendants.
    pub(crate) fn move_processes_in(&self) -> Result<()> {
        let sessions =
            self.origins.iter().filter_map(|(process, _)| session_of(*process)).collect();
        // Children of a moved process start inside, so a few rounds catch all forks.
        for _ in 0..10 {
            let mut outside = members(&sessions);
            let inside = self.members();
            outside.retain(|member| !inside.contains(&member.process.pid));
            if outside.is_empty() {
                break;
            }
            outside.iter().try_for_each(|member| join(&self.dir, member.process.pid))?;
        }
        Ok(())
    }

    pub(crate) fn members(&self) -> Vec<u32> {
        self.read("cgroup.procs").lines().filter_map(|line| line.parse().ok()).collect()
    }

    pub(crate) fn write(&self, file: &str, value: &str) -> Result<()> {
        write(&self.dir.join(file), value)
    }

    /// Returns the trimmed contents of a file, or an empty string if it does not exist.
    pub(crate) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.join(file)).unwrap_or_default().trim().to_owned()
    }

    /// Returns the number after `prefix` in a file, or zero.
    pub(crate) fn counter(&self, file: &str, prefix: &str) -> u64 {
        self.read(file)
            .lines()
            .find_map(|line| line.strip_prefix(prefix)?.parse().ok())
            .unwrap_or(0)
    }

    /// Moves all processes back and removes the cgroup. New processes follow the main one.
    pub(crate) fn remove(&self) -> Result<()> {
        let attempt = || {
            for pid in self.members() {
                let known = self.origins.iter().find(|(process, _)| process.pid == pid);
                let origin =
                    known.or(self.origins.first()).map(|(_, dir)| dir).filter(|dir| dir.exists());
                join(origin.unwrap_or(&self.mount), pid)?;
            }
            fs::remove_dir(&self.dir).map_err(AgentError::at("remove", &self.dir))
        };
        if !wait_until(Duration::from_secs(3), || !self.dir.exists() || attempt().is_ok()) {
            attempt()?;
        }
        if self.private_mount && self.mount.join("cgroup.procs").exists() {
            Tool::new("umount").args(["-l", &self.mount.to_string_lossy()]).run()?;
            fs::remove_dir(&self.mount).map_err(AgentError::at("remove", &self.mount))?;
        }
        Ok(())
    }
}
