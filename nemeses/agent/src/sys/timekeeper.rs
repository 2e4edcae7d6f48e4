//! The way in which a new program gets the wrong clocks of its node.
//!
//! A clock fault traces a service through a *timekeeper*, and so reaches all that the service starts. A
//! restarted service and a new client descend from no traced process. They ask to be taken on.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use super::process::wait_until;
use super::procfs::status_field;

/// The name of the timekeeper of the clients that run on a node.
pub const CLIENTS_TIMEKEEPER: &str = "timekeeper-clients";
/// The time for which a program waits to be taken on.
const PATIENCE: Duration = Duration::from_secs(5);

/// Returns the name of the timekeeper of a service.
pub fn service_timekeeper(service: &str) -> String {
    format!("timekeeper-of-{}", service.replace(|c: char| !c.is_ascii_alphanumeric(), "-"))
}

/// Has this process traced by a timekeeper, if that is running. Its queue is in `directory`.
pub(crate) fn join_timekeeper(directory: &Path, name: &str) {
    let path = directory.join(format!("{name}.queue"));
    let pid = std::process::id();
    // Opening a FIFO for reading too does not wait for a reader.
    let Ok(mut queue) = File::options().read(true).write(true).open(&path) else { return };
    if queue.write_all(format!("{pid}\n").as_bytes()).is_ok() {
        let is_traced = || status_field(pid, "TracerPid").is_some_and(|tracer| tracer != "0");
        wait_until(PATIENCE, || is_traced() || !path.exists());
    }
}
