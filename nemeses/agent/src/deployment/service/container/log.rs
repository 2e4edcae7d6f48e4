//! Copying a container's output, and its further logs, to the log file of its service.
//!
//! The process that serves the controller keeps a pod's logs open, so it can read them to their end after the
//! kubelet has deleted them. Lines from before the run are skipped by their timestamps, and so are those that the
//! agent of an earlier connection has copied.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;

use super::engine::Engine;
use crate::deployment::Service;
use crate::member::{Container, in_host_network};
use crate::sys::files;
use crate::{AgentError, Process, Result, StateDir, claim};

/// The most bytes that are read of a file at once.
const PART_BYTES: u64 = 16 << 20;
/// The time between two requests for the output of an engine's container that is not running.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The device and the inode.
type FileId = (u64, u64);

/// The state of one service's logs. Times count from the Unix epoch.
#[derive(Default)]
struct Copier {
    /// The time up to which lines are skipped.
    since: Duration,
    /// The time of the newest line that has been copied.
    until: Duration,
    /// The logs of pods, the oldest first, each with the position of its next line.
    pod_logs: Vec<(FileId, File, u64)>,
    /// The same positions for the files in the container. An open one would keep its volume busy.
    inner_logs: BTreeMap<FileId, u64>,
    follower: Option<Follower>,
}

/// Returns the copiers, by the log file of their service.
fn copiers() -> MutexGuard<'static, BTreeMap<PathBuf, Copier>> {
    static COPIERS: Mutex<BTreeMap<PathBuf, Copier>> = Mutex::new(BTreeMap::new());
    COPIERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Appends all new lines to the service's log file.
pub(in crate::deployment) fn export(service: &Service, container: &Container) -> Result<()> {
    let cursor = service.record_file("cursor");
    let host = StateDir::of(container)?.host();
    let mut copiers = copiers();
    let copier = copiers.entry(service.spec.log_file.clone()).or_insert_with(|| {
        let since = claim::run_began(&host).map(since_epoch).max(files::read_json(&cursor));
        let since = since.unwrap_or_default();
        Copier { since, until: since, ..Copier::default() }
    });
    let mut text = match Engine::of(container) {
        Some(engine) => copier.read_engine(&engine)?,
        None => copier.read_pod(container),
    };
    let patterns = &service.spec.log_patterns;
    if !patterns.is_empty() {
        text.extend(container.with_files(|| Ok(copier.read_inner(patterns))).unwrap_or_default());
    }
    if text.is_empty() {
        return Ok(());
    }
    let appended = service.log().and_then(|mut log| log.write_all(&text));
    appended.map_err(AgentError::at("write", &service.spec.log_file))?;
    // Not synced, because a sync for every poll would slow the store's own.
    fs::write(&cursor, serde_json::json!(copier.until).to_string())
        .map_err(AgentError::at("write", &cursor))
}

/// Closes the logs of a service.
pub(in crate::deployment) fn close(service: &Service) {
    copiers().remove(&service.spec.log_file);
}

impl Copier {
    /// Returns the rest of a line that begins with a timestamp, unless it is to be skipped.
    fn admit<'a>(&mut self, line: &'a [u8]) -> Option<&'a [u8]> {
        let end = line.iter().position(|&byte| byte == b' ')?;
        let time = parse_time(str::from_utf8(&line[..end]).ok()?)?;
        self.until = self.until.max(time);
        (time > self.since).then(|| &line[end + 1..])
    }

    /// Reads lines `TIME STREAM TAG TEXT`. The tag `P` marks a text that the next line continues.
    fn read_pod(&mut self, container: &Container) -> Vec<u8> {
        let mut paths = super::pod_logs(container.id());
        paths.retain(|path| path.extension().is_some_and(|end| end != "gz" && end != "tmp"));
        paths.sort_by_cached_key(|path| path.metadata().and_then(|found| found.modified()).ok());
        for (id, file) in paths.into_iter().filter_map(open) {
            if self.pod_logs.iter().all(|(known, ..)| *known != id) {
                self.pod_logs.push((id, file, 0));
            }
        }
        let mut lines = Vec::new();
        self.pod_logs.retain_mut(|(_, file, position)| {
            let exists = file.metadata().is_ok_and(|found| found.nlink() > 0);
            let part = read_lines(file, position);
            lines.extend(&part);
            exists || !part.is_empty()
        });
        let mut text = Vec::new();
        for line in lines.split(|&byte| byte == b'\n').filter_map(|line| self.admit(line)) {
            let mut fields = line.splitn(3, |&byte| byte == b' ');
            let is_partial = fields.nth(1) == Some(b"P");
            text.extend(fields.next().unwrap_or_default());
            text.extend((!is_partial).then_some(b'\n'));
        }
        text
    }

    /// Reads lines `TIME TEXT`.
    fn read_engine(&mut self, engine: &Engine) -> Result<Vec<u8>> {
        let mut text = Vec::new();
        while let Some(follower) = &self.follower {
            match follower.lines.try_recv() {
                Ok(line) => text.extend(self.admit(&line).unwrap_or_default()),
                Err(TryRecvError::Disconnected) if follower.began.elapsed() > RETRY_INTERVAL => {
                    break;
                }
                Err(_) => return Ok(text),
            }
        }
        self.since = self.until;
        self.follower = Some(in_host_network(|| Follower::start(engine, self.since))?);
        Ok(text)
    }

    /// Reads the files that match some patterns. One that is older than the run is read from its present end.
    fn read_inner(&mut self, patterns: &[String]) -> Vec<u8> {
        let mut text = Vec::new();
        let paths = patterns.iter().flat_map(|pattern| files::glob(pattern));
        for (id, file) in paths.filter_map(|path| open(path.into())) {
            let Ok(found) = file.metadata() else { continue };
            let is_new = found.created().is_ok_and(|born| since_epoch(born) > self.since);
            let position =
                self.inner_logs.entry(id).or_insert(if is_new { 0 } else { found.len() });
            text.extend(read_lines(&file, position));
        }
        text
    }
}

/// Opens a regular file.
fn open(path: PathBuf) -> Option<(FileId, File)> {
    path.is_file().then_some(())?;
    let file = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path).ok()?;
    file.metadata().ok().map(|found| ((found.dev(), found.ino()), file))
}

/// Reads the whole lines from a position on, and advances it. A file that has been truncated begins anew.
fn read_lines(mut file: &File, position: &mut u64) -> Vec<u8> {
    if file.metadata().is_ok_and(|found| found.len() < *position) {
        *position = 0;
    }
    let mut bytes = Vec::new();
    if file.seek(SeekFrom::Start(*position)).is_ok() {
        // After an error, the next call goes on from there.
        let _ = file.take(PART_BYTES).read_to_end(&mut bytes);
    }
    bytes.truncate(bytes.iter().rposition(|&byte| byte == b'\n').map_or(0, |end| end + 1));
    *position += bytes.len() as u64;
    bytes
}

/// An engine's command that prints a container's output until that ends. It dies with this value or this process.
struct Follower {
    process: Option<Process>,
    lines: Receiver<Vec<u8>>,
    began: Instant,
}

impl Follower {
    #[expect(unsafe_code, reason = "only the child can ask to die with its parent")]
    fn start(engine: &Engine, since: Duration) -> Result<Self> {
        let failed = |error: io::Error| AgentError::at("run", &engine.program)(error);
        let (output, input) = io::pipe().map_err(failed)?;
        let mut command = Command::new(&engine.program);
        let since = since.as_secs().to_string();
        command.args(["logs", "--follow", "--timestamps", "--since", &since, engine.id]);
        command.stdin(Stdio::null()).stdout(input.try_clone().map_err(failed)?).stderr(input);
        // SAFETY: the closure makes one system call, and allocates nothing.
        unsafe { command.pre_exec(|| Ok(set_pdeathsig(Signal::SIGKILL)?)) };
        let (line_sender, lines) = mpsc::channel();
        let (start_sender, started) = mpsc::channel();
        // The signal comes when the thread ends that has started the child.
        std::thread::spawn(move || {
            let mut child = match command.spawn() {
                Ok(child) => child,
                Err(error) => return drop(start_sender.send(Err(error))),
            };
            drop((command, start_sender.send(Ok(Process::of(child.id())))));
            for mut line in BufReader::new(output).split(b'\n').map_while(io::Result::ok) {
                line.push(b'\n');
                let _ = line_sender.send(line);
            }
            let _ = child.wait();
        });
        let process = started.recv().unwrap_or(Ok(None)).map_err(failed)?;
        Ok(Self { process, lines, began: Instant::now() })
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.process.map(|process| process.signal_alone(Signal::SIGKILL));
    }
}

fn since_epoch(time: SystemTime) -> Duration {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// Parses a time of RFC 3339, such as `2026-01-02T03:04:05.678+01:00`.
fn parse_time(text: &str) -> Option<Duration> {
    let (local, zone) = text.split_at(text.rfind(['Z', '+', '-'])?);
    let (whole, fraction) = local.split_once('.').unwrap_or((local, ""));
    let numbers =
        |text: &str| Vec::from_iter(text.split(['-', 'T', ':']).flat_map(str::parse::<i64>));
    let [year, month, day, hour, minute, second] = numbers(whole)[..] else { return None };
    let minutes_ahead = match numbers(&zone[1..])[..] {
        [hours, minutes] if zone.starts_with('-') => -(60 * hours + minutes),
        [hours, minutes] => 60 * hours + minutes,
        _ => 0,
    };
    // In a year that begins with March, the leap day comes last, and five months have 153 days.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let leap_days = year / 4 - year / 100 + year / 400;
    let days = 365 * year + leap_days + (153 * month + 2) / 5 + day - 719_469;
    let seconds = ((24 * days + hour) * 60 + minute - minutes_ahead) * 60 + second;
    Some(Duration::new(seconds.try_into().ok()?, format!("{fraction:0<9.9}").parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_in_any_zone_and_precision() {
        for (text, expected) in [
            ("1970-01-01T00:00:00Z", Some(Duration::ZERO)),
            ("2024-02-29T23:59:59.5Z", Some(Duration::new(1_709_251_199, 500_000_000))),
            ("2024-03-01T05:30:00.000000001+05:30", Some(Duration::new(1_709_251_200, 1))),
            ("2024-02-29T16:00:00-08:00", Some(Duration::from_secs(1_709_251_200))),
            ("2024-02-29", None),
            ("Error:", None),
        ] {
            assert_eq!(parse_time(text), expected, "{text}");
        }
    }
}
