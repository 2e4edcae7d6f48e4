//! Watching a node's services, their logs and its machine, for the controller's follower.
//!
//! The follower reads the state with a [`Query`]. It then sends the [`AwaitChange`] of that report, and so
//! is told when there is something new to read.

mod cpu;
mod files;
mod machine;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub use cpu::{CpuWaits, ThreadTimes, cpu_waits};
pub use files::{FileQuery, FileRead, FileReport, Stamp};
pub use machine::MachineReading;
use serde::{Deserialize, Serialize};

use crate::deployment::{Service, ServiceId, ServiceStatus};
use crate::session::Session;
use crate::{Process, Request, Result};

/// The longest wait for a change. It bounds the time between two samples of the machine, and the delay in
/// noticing a new process, or one that has begun to listen.
pub const QUIET_MAX: Duration = Duration::from_secs(2);
/// The time between two looks for a change, each of which costs a few system calls.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Reads the state of services, and the next parts of their logs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Query {
    /// The services.
    pub services: Vec<ServiceId>,
    /// The log files.
    pub files: FileQuery,
}

/// The answer to a [`Query`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Report {
    /// The status of each service.
    pub statuses: Vec<ServiceStatus>,
    /// The log files, read after the statuses so that a process's last words arrive with its death.
    pub files: FileReport,
    /// The waits of the services' threads.
    pub cpu_waits: CpuWaits,
    /// The machine, also read after the statuses, so that it has counted the kill of a process that is gone.
    pub machine: MachineReading,
    /// The request that waits until this report is out of date. There is none for a systemd unit or a
    /// container, whose output only a query reads.
    pub next: Option<AwaitChange>,
}

impl Request for Query {
    type Reply = Report;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Report> {
        let services = Vec::from_iter(self.services.iter().map(Service::load));
        let event_files = services.iter().flatten().flat_map(Service::event_files);
        let event_files = FileQuery {
            paths: event_files.map(|path| path.to_string_lossy().into()).collect(),
            ..FileQuery::default()
        };
        // Stamps come before the contents that they stand for, so that no change can be missed.
        let mut stamps = event_files.answer().stamps;
        let mut statuses = Vec::new();
        for service in &services {
            statuses.push(service.as_ref().map(Service::status).transpose()?.unwrap_or_default());
        }
        let files = self.files.answer();
        stamps.extend(files.stamps.clone());

        let processes = Vec::from_iter(statuses.iter().flat_map(|status| status.processes.clone()));
        let data =
            Vec::from_iter(services.iter().flatten().filter_map(|service| service.data().cloned()));
        let cpu_waits = cpu_waits(&Vec::from_iter(processes.iter().map(|process| process.pid)));
        let machine = MachineReading::take(&processes, &data);
        let mut watched = FileQuery { reads: Vec::new(), ..self.files };
        watched.paths.extend(event_files.paths);
        let is_attached = services.iter().flatten().any(Service::is_attached);
        let next = (!is_attached).then_some(AwaitChange { files: watched, stamps, processes });
        Ok(Report { statuses, files, cpu_waits, machine, next })
    }
}

/// Waits until a service has started or ended, one of its processes has exited, or a log has changed, but
/// for two seconds at most.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AwaitChange {
    files: FileQuery,
    stamps: BTreeMap<String, Stamp>,
    processes: Vec<Process>,
}

impl Request for AwaitChange {
    /// The time from its arrival for which nothing had changed, or `None` if something had by then.
    type Reply = Option<Duration>;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Option<Duration>> {
        let start = Instant::now();
        let mut quiet = None;
        loop {
            let elapsed = start.elapsed();
            let are_alive = self.processes.iter().all(|process| process.is_alive());
            if !are_alive || self.files.answer().stamps != self.stamps {
                return Ok(quiet);
            }
            quiet = Some(elapsed);
            if elapsed >= QUIET_MAX {
                return Ok(quiet);
            }
            std::thread::sleep(LOOK_INTERVAL);
        }
    }
}
