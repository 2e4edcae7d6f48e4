//! `run.log`: the controller's trace, as JSON lines.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::Context;
use tracing_subscriber::EnvFilter;

use crate::redact::Redactor;

/// The log of the current run. A worker of a validation makes many runs.
static CURRENT: Mutex<Option<RedactedFile>> = Mutex::new(None);

/// Sends all further tracing to a file. `DEPOSED_LOG` sets the filter, such as `debug` or
/// `deposed_nemeses=trace`.
pub(super) fn start(path: &Path, redactor: Redactor) -> anyhow::Result<()> {
    let file = File::create(path).with_context(|| format!("create {}", path.display()))?;
    if current().replace(RedactedFile(file, redactor)).is_some() {
        return Ok(());
    }
    let filter = EnvFilter::try_from_env("DEPOSED_LOG").unwrap_or_else(|_| EnvFilter::new("info"));
    let subscriber = tracing_subscriber::fmt()
        .json()
        .with_env_filter(filter)
        .with_writer(|| CurrentLog)
        // On a full disk, every failed write would otherwise be printed.
        .log_internal_errors(false)
        .finish();
    tracing::subscriber::set_global_default(subscriber).context("start the run's log")
}

fn current() -> MutexGuard<'static, Option<RedactedFile>> {
    CURRENT.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A file, and the secrets to keep out of it.
struct RedactedFile(File, Redactor);

/// Redacts each write to [`CURRENT`]. The subscriber writes whole events, so no secret is split.
struct CurrentLog;

impl Write for CurrentLog {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        if let Some(RedactedFile(file, redactor)) = &mut *current() {
            file.write_all(&redactor.bytes(event))?;
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
