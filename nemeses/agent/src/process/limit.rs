//! Limiting a service's memory or CPU time with a cgroup.
//!
//! With cgroup v2, a process belongs to only one group, and moving it would take it out of its
//! service. The limit is then set on the service's own cgroup and restored afterwards.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::sys::cgroup::{Cgroup, Controller, Version};
use crate::sys::process::wait_until;
use crate::sys::tool::{Tool, run_script};
use crate::{Observation, Primitive, Process, Result, StateDir};

/// The kernel's default CPU quota period, in microseconds.
const PERIOD_US: u64 = 100_000;
/// The smallest memory limit in bytes. With less, not even a shell starts.
const MIN_MEMORY: u64 = 4 << 20;
/// The time that the service gets to reach the limit.
const HIT_TIMEOUT: Duration = Duration::from_secs(4);

/// A resource limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Quota {
    /// A memory limit. In a new cgroup the service is restarted, so that all its memory is charged.
    Memory {
        /// The limit, by default half of the service's anonymous memory.
        bytes: Option<u64>,
    },
    /// A CPU time limit.
    Cpu {
        /// The share of one CPU.
        percent: u64,
    },
}

/// Puts a resource limit on one service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    /// The processes of the service.
    pub processes: Vec<Process>,
    /// The directory of the service's own cgroup, if it has one.
    pub cgroup: Option<PathBuf>,
    /// The limit.
    pub quota: Quota,
    /// An idempotent script that kills the service.
    pub stop: String,
    /// An idempotent script that starts the service.
    pub start: String,
}

/// The undo record of a [`Limit`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limited {
    group: Cgroup,
    /// The cgroup file that holds the limit.
    file: String,
    /// The limit in bytes, or in microseconds per period.
    limit: u64,
    /// The value to restore, if `group` is the service's own cgroup.
    previous: Option<String>,
    initial_counters: (u64, u64),
    start: String,
}

fn anonymous_bytes(process: &Process) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", process.pid)).ok()?;
    let value = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    Some(value.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

impl Limit {
    /// Returns how often the limit was reached, and the number of OOM kills.
    fn counters(&self, group: &Cgroup) -> (u64, u64) {
        match (self.quota, group.version) {
            (Quota::Cpu { .. }, _) => (group.counter("cpu.stat", "nr_throttled "), 0),
            (_, Version::V1) => (
                group.counter("memory.failcnt", ""),
                group.counter("memory.oom_control", "oom_kill "),
            ),
            (_, Version::V2) => (
                group.counter("memory.events", "max "),
                group.counter("memory.events", "oom_kill "),
            ),
        }
    }
}

impl Primitive for Limit {
    type Undo = Limited;

    fn plan(&self, state: &StateDir) -> Result<Limited> {
        let half = || self.processes.iter().filter_map(anonymous_bytes).sum::<u64>() / 2;
        let (controller, limit, v1_file, v2_file) = match self.quota {
            Quota::Cpu { percent } => {
                (Controller::Cpu, PERIOD_US * percent / 100, "cpu.cfs_quota_us", "cpu.max")
            }
            Quota::Memory { bytes } => (
                Controller::Memory,
                bytes.unwrap_or_else(half).max(MIN_MEMORY),
                "memory.limit_in_bytes",
                "memory.max",
            ),
        };
        let mut group = Cgroup::plan(controller, &self.processes, state)?;
        let file = if group.version == Version::V1 { v1_file } else { v2_file };
        let mut previous = None;
        if let (Version::V2, Some(own)) = (group.version, &self.cgroup) {
            group.dir.clone_from(own);
            previous = Some(group.read(file).split_whitespace().next().unwrap_or("max").to_owned());
        }
        Ok(Limited {
            initial_counters: self.counters(&group),
            group,
            file: file.into(),
            limit,
            previous,
            start: self.start.clone(),
        })
    }

    fn apply(&self, undo: &Limited) -> Result<()> {
        let group = &undo.group;
        group.create()?;
        group.write(&undo.file, &undo.limit.to_string())?;
        match self.quota {
            _ if undo.previous.is_some() => Ok(()),
            Quota::Cpu { .. } => group.move_processes_in(),
            Quota::Memory { .. } => {
                run_script(&self.stop)?;
                let script = format!(
                    "echo 0 >/proc/self/oom_score_adj; echo $$ >\"$0/cgroup.procs\" || exit 1\n{}",
                    self.start
                );
                match Tool::new("/bin/sh")
                    .args(["-c", &script, &group.dir.to_string_lossy()])
                    .quiet()
                    .run()
                {
                    // The OOM killer may pick the start script itself, which is not an error.
                    Err(error) if self.counters(group).1 == 0 => Err(error),
                    _ => Ok(()),
                }
            }
        }
    }

    fn prove(&self, undo: &Limited) -> Result<Observation> {
        let initial = undo.initial_counters;
        let holds = wait_until(HIT_TIMEOUT, || self.counters(&undo.group).0 > initial.0);
        let (hits, killed) = self.counters(&undo.group);
        let (hits, killed) = (hits.saturating_sub(initial.0), killed.saturating_sub(initial.1));
        let summary = match self.quota {
            Quota::Memory { .. } => {
                format!("{} MiB limit reached {hits} times, {killed} OOM kills", undo.limit >> 20)
            }
            Quota::Cpu { percent } => format!("throttled to {percent}% of a CPU in {hits} periods"),
        };
        Ok(Observation {
            holds,
            summary,
            figures: json!({ "limit": undo.limit, "hits": hits, "killed": killed }),
        })
    }

    fn undo(undo: &Limited) -> Result<()> {
        match &undo.previous {
            None => undo.group.remove()?,
            Some(_) if undo.group.read(&undo.file).is_empty() => {}
            Some(previous) => undo.group.write(&undo.file, previous)?,
        }
        run_script(&undo.start)
    }

    fn prove_undone(undo: &Limited) -> Result<Observation> {
        let current = undo.group.read(&undo.file);
        let holds = current.is_empty() || current.split(' ').next() == undo.previous.as_deref();
        let summary = if holds { "limit removed" } else { "the limit is still set" };
        Ok(Observation { holds, summary: summary.into(), figures: json!({}) })
    }
}
