//! A service's logs: what they held before the run, their end, and stack dumps.

use std::fs;
use std::io::{Read, Seek};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Service;
use crate::command::{memory_file, run_shell};
use crate::deployment::id::ServiceId;
use crate::files::ReadFile;
use crate::session::Session;
use crate::sys::files;
use crate::{Request, Result};

/// The length of the end of a log by which it is recognized.
const FINGERPRINT_BYTES: u64 = 4096;
/// The most that is kept of a stack dump's output, and of the lines that it causes in the log.
const DUMP_BYTES_MAX: u64 = 4_000_000;
const DUMP_TIME: Duration = Duration::from_secs(20);
/// A signal is handled some time after it was sent.
const DUMP_DELAY: Duration = Duration::from_secs(2);

/// A log that existed before the setup. It is not deposed's to delete, and the run must not be blamed
/// for its contents.
#[derive(Serialize, Deserialize)]
struct PreexistingLog {
    path: PathBuf,
    length: u64,
    /// The checksum of its last bytes.
    fingerprint: String,
}

fn fingerprint(path: &Path, length: u64) -> Option<String> {
    let offset = length.saturating_sub(FINGERPRINT_BYTES);
    let end = ReadFile { path: path.into(), offset: Some(offset), length: length - offset };
    files::sha256(&end.read().ok()?[..]).ok()
}

impl Service {
    pub(super) fn note_preexisting_logs(&self) -> Result<()> {
        if self.spec.is_container {
            return Ok(());
        }
        let describe = |path: String| {
            let length = fs::metadata(&path).ok().filter(fs::Metadata::is_file)?.len();
            Some(PreexistingLog {
                fingerprint: fingerprint(path.as_ref(), length)?,
                path: path.into(),
                length,
            })
        };
        let paths = self.spec.log_patterns.iter().flat_map(|pattern| files::glob(pattern));
        files::save(
            &self.record_file("preexisting-logs"),
            &Vec::from_iter(paths.filter_map(describe)),
        )
    }

    /// Brings the log file up to date. Only that of a unit or a container can be behind.
    pub(super) fn export_log(&self) -> Result<()> {
        if let Some(container) = self.container() {
            return super::container::log::export(self, &container);
        }
        self.unit().map_or(Ok(()), |unit| unit.export_log())
    }

    /// Returns the last lines of the log file.
    pub(super) fn log_tail(&self) -> Result<String> {
        const LINES: usize = 8;
        self.export_log()?;
        let end =
            ReadFile { path: self.spec.log_file.clone(), offset: None, length: 1 << 20 }.read()?;
        let text = String::from_utf8_lossy(&end);
        let lines = Vec::from_iter(text.trim_end().lines());
        Ok(lines[lines.len().saturating_sub(LINES)..].join("\n"))
    }
}

/// Lists the logs that still begin with what they held before the setup, each with its length then.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListPreexistingLogs(pub ServiceId);

impl Request for ListPreexistingLogs {
    type Reply = Vec<(String, u64)>;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Self::Reply> {
        let file = self.0.record_directory().join("preexisting-logs");
        let mut logs: Vec<PreexistingLog> = files::read_json(&file).unwrap_or_default();
        logs.retain(|log| fingerprint(&log.path, log.length).as_ref() == Some(&log.fingerprint));
        Ok(logs.into_iter().map(|log| (log.path.to_string_lossy().into(), log.length)).collect())
    }
}

/// Reads the last lines of a service's log file.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReadLogTail(pub ServiceId);

impl Request for ReadLogTail {
    type Reply = String;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<String> {
        Service::load(&self.0).map_or(Ok(String::new()), |service| service.log_tail())
    }
}

/// Runs a service's command for stack dumps, which may end it. The reply has what the command and the
/// service then printed, or is `None` if there is no such command or no process.
#[derive(Debug, Serialize, Deserialize)]
pub struct DumpStacks(pub ServiceId);

impl Request for DumpStacks {
    type Reply = Option<String>;

    fn time_limit(&self) -> Duration {
        2 * (DUMP_TIME + DUMP_DELAY)
    }

    fn is_idempotent(&self) -> bool {
        false
    }

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<Option<String>> {
        let Some(service) = Service::load(&self.0) else { return Ok(None) };
        let main = service.processes()?.first().map(|process| process.pid);
        let Some((script, pid)) = service.spec.stacks.as_ref().zip(main) else { return Ok(None) };
        let dump = || {
            let logged_before = fs::metadata(&service.spec.log_file)?.len();
            let mut output = memory_file(b"")?;
            run_shell(Some(session), script, DUMP_TIME, |command: &mut Command| {
                command.env("MAINPID", pid.to_string()).stdin(Stdio::null());
                command.stdout(output.try_clone()?).stderr(output.try_clone()?);
                Ok(())
            })?;
            std::thread::sleep(DUMP_DELAY);
            let mut printed = Vec::new();
            output.rewind()?;
            output.take(DUMP_BYTES_MAX).read_to_end(&mut printed)?;
            Ok((printed, logged_before))
        };
        let (mut text, offset) =
            dump().map_err(|error: std::io::Error| service.error("dump the stacks of", error))?;
        let path = service.spec.log_file.clone();
        text.extend(ReadFile { path, offset: Some(offset), length: DUMP_BYTES_MAX }.read()?);
        let text = String::from_utf8_lossy(&text);
        Ok(Some(format!("The stacks of {}, process {pid}:\n{}", service.id.name, text.trim_end())))
    }
}
