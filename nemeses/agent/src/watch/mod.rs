//! Reading the state of a node's services and their logs, for the controller's follower.
//!
//! The follower asks several times a second for the whole run, so an answer normally starts no
//! process. A watcher changes nothing, and has a connection of its own: it needs neither the journal
//! nor the lease, and never waits behind a fault.

mod cpu;
mod files;
mod status;

use std::io::{self, BufRead, Write};

pub use cpu::{CpuWaits, ThreadTimes, cpu_waits};
pub use files::{Bytes, FileQuery, FileRead, FileReport, Stamp};
use serde::{Deserialize, Serialize};
pub use status::StatusQuery;

use self::status::StatusCache;
use crate::Result;

/// One round of questions, sent as a line of JSON. The reply is a line with a `Result` of [`Report`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Query {
    /// The services.
    pub services: Vec<StatusQuery>,
    /// The log files.
    pub files: FileQuery,
    /// The processes whose waits for a processor are wanted.
    pub pids: Vec<u32>,
}

/// The answer to a [`Query`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Report {
    /// The output of each service's status script.
    pub statuses: Vec<String>,
    /// The log files, read after the statuses so that a process's last words arrive with its death.
    pub files: FileReport,
    /// The waits of the threads of those processes.
    pub cpu_waits: CpuWaits,
}

/// Answers queries until end-of-file.
///
/// # Errors
/// If the connection breaks, or a line is not a [`Query`].
pub fn serve(queries: impl BufRead, mut replies: impl Write) -> io::Result<()> {
    let mut cache = StatusCache::default();
    for line in queries.lines() {
        let Query { services, files, pids } = serde_json::from_str(&line?)?;
        let statuses: Result<_> = services.iter().map(|service| cache.status(service)).collect();
        let report = statuses.map(|statuses| Report {
            statuses,
            files: files.answer(),
            cpu_waits: cpu_waits(&pids),
        });
        let mut line = serde_json::to_vec(&report)?;
        line.push(b'\n');
        replies.write_all(&line)?;
        replies.flush()?;
    }
    Ok(())
}
