//! Running a service's status script only when its output may have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::sys::process_tree;
use crate::sys::tool::Tool;
use crate::{Process, Result};

/// The age at which a status is renewed in any case. It bounds the delay in noticing a process that
/// descends from none of the known ones, or that has begun to listen on a further port.
const MAX_AGE: Duration = Duration::from_secs(3);

/// A request for the status of one service.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StatusQuery {
    /// The script. It prints `PID START_TICKS` for each process and, if there are several, a line
    /// that begins with `listens` for each that listens on a port of the service.
    pub script: String,
    /// The directory whose files `main` and `exits` record each start and end of the service. Without
    /// one, the script runs every time.
    pub run_directory: Option<PathBuf>,
}

/// The last status of each service, by its run directory.
#[derive(Default)]
pub(super) struct StatusCache(BTreeMap<PathBuf, Status>);

struct Status {
    output: String,
    /// The contents of `main` and `exits` before the script ran.
    records: [Option<Vec<u8>>; 2],
    taken: Instant,
}

impl Status {
    /// Returns whether the service has just the processes that this status lists.
    fn lists_processes(&self) -> bool {
        let listed = Process::parse_list(&self.output);
        // Which of several processes is the server shows only once it listens.
        if listed.len() > 1 && !self.output.contains("\nlistens ") {
            return false;
        }
        BTreeSet::from_iter(process_tree::with_descendants(&listed)) == BTreeSet::from_iter(listed)
    }
}

impl StatusCache {
    pub(super) fn status(&mut self, query: &StatusQuery) -> Result<String> {
        let run = || Tool::new("/bin/sh").args(["-c", &query.script]).run();
        let Some(directory) = &query.run_directory else { return run() };
        let records = ["main", "exits"].map(|name| fs::read(directory.join(name)).ok());
        if let Some(last) = self.0.get(directory)
            && last.taken.elapsed() < MAX_AGE
            && last.records == records
            && last.lists_processes()
        {
            return Ok(last.output.clone());
        }
        let (taken, output) = (Instant::now(), run()?);
        self.0.insert(directory.clone(), Status { output: output.clone(), records, taken });
        Ok(output)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_death_and_a_new_record_each_renew_the_status() {
        let dir = tempfile::tempdir().unwrap();
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let Process { pid, start_ticks } = Process::of(child.id()).unwrap();
        let script = format!(
            "[ ! -e /proc/{pid} ] || echo {pid} {start_ticks}; cat {}/exits; true",
            dir.path().display()
        );
        let query = StatusQuery { script, run_directory: Some(dir.path().into()) };
        let mut cache = StatusCache::default();
        assert_eq!(cache.status(&query).unwrap(), format!("{pid} {start_ticks}\n"));
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(cache.status(&query).unwrap(), "");
        fs::write(dir.path().join("exits"), "exit 137 -").unwrap();
        assert_eq!(cache.status(&query).unwrap(), "exit 137 -");
    }
}
