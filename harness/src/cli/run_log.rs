//! `run.log`: the controller's trace, as JSON lines.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Mutex;

use anyhow::Context;
use tracing_subscriber::EnvFilter;

use crate::redact::Redactor;

/// Sends all further tracing to a file. `DEPOSED_LOG` sets the filter, such as `debug` or
/// `deposed_nemeses=trace`.
pub(super) fn start(path: &Path, redactor: Redactor) -> anyhow::Result<()> {
    let file = File::create(path).with_context(|| format!("create {}", path.display()))?;
    let filter = EnvFilter::try_from_env("DEPOSED_LOG").unwrap_or_else(|_| EnvFilter::new("info"));
    let subscriber = tracing_subscriber::fmt()
        .json()
        .with_env_filter(filter)
        .with_writer(Mutex::new(RedactedFile(file, redactor)))
        // On a full disk, every failed write would otherwise be printed.
        .log_internal_errors(false)
        .finish();
    tracing::subscriber::set_global_default(subscriber).context("start the run's log")
}

/// A file that redacts each write. The subscriber writes whole events, so no secret is split.
struct RedactedFile(File, Redactor);

impl Write for RedactedFile {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.0.write_all(&self.1.bytes(event)).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
