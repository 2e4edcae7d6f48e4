//! `run.log`: the controller's trace, as JSON lines.

use std::fs::File;
use std::io::{self, Write};
use std::sync::Mutex;

use tracing_subscriber::EnvFilter;

use crate::Failure;
use crate::plan::Test;
use crate::redact::Redactor;
use crate::run_dir::{RunDir, io_failure};

/// Sends all further tracing to the log of a run. `DEPOSED_LOG` sets the filter, such as `debug` or
/// `deposed_nemeses=trace`.
pub(super) fn start(dir: &RunDir, test: &Test) -> Result<(), Failure> {
    let path = &dir.own_file("run.log");
    let file = File::create(path).map_err(io_failure("create", path))?;
    let filter = EnvFilter::try_from_env("DEPOSED_LOG").unwrap_or_else(|_| EnvFilter::new("info"));
    let subscriber = tracing_subscriber::fmt()
        .json()
        .with_env_filter(filter)
        .with_writer(Mutex::new(RedactedFile(file, test.redactor.clone())))
        // On a full disk, every failed write would otherwise be printed.
        .log_internal_errors(false)
        .finish();
    tracing::subscriber::set_global_default(subscriber).map_err(Failure::infrastructure)
}

/// A file, and the secrets to keep out of it. The subscriber writes whole events, so no secret is split.
struct RedactedFile(File, Redactor);

impl Write for RedactedFile {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.0.write_all(&self.1.bytes(event)).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
