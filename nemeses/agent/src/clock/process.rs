//! Clock skew for selected processes, on nodes whose system clock must not be changed.
//!
//! The processes are patched (see [`vdso`]) to add the offset in a shared [`ClockCell`] to the kernel's
//! time. The holder sets the cell and patches new processes. Undoing resets the cell,
//! which corrects all clocks at once, and then unpatches every process that maps it.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::cell::{ClockCell, Setting, now_ns};
use super::change::ClockChange;
use super::vdso::{self, Reading};
use crate::sys::process_tree::{self, Member};
use crate::{AgentError, Observation, Primitive, Process, Result, StateDir};

/// The minimum interval between scans for new processes. It is stretched to [`IDLE_RATIO`] times
/// the duration of a scan, to bound CPU use.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const IDLE_RATIO: u32 = 25;

/// The timeout for observing the requested offset in every process.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for the holder to detach from the store's threads.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// Unpatching is retried, because patched processes may fork, exec or exit meanwhile.
const UNDO_TIMEOUT: Duration = Duration::from_secs(2);
const UNDO_INTERVAL: Duration = Duration::from_millis(2);

/// Moves the clock of the store's processes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Clock {
    /// The store's processes. All of their sessions are meant, and what descends from those.
    pub processes: Vec<Process>,
    /// The change to apply.
    #[serde(flatten)]
    pub change: ClockChange,
}

/// The undo record of a [`Clock`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockUndo {
    cell: PathBuf,
    sessions: BTreeSet<u32>,
}

impl ClockUndo {
    /// Returns the file that must be locked while tracing the store. Removing it forbids further
    /// tracing.
    fn trace_lock(&self) -> PathBuf {
        self.cell.with_extension("lock")
    }

    /// Takes the trace lock. Returns `None` if the holder is about to be killed.
    fn lock_tracing(&self) -> Option<Flock<File>> {
        let path = self.trace_lock();
        let trace_lock = Flock::lock(File::open(&path).ok()?, FlockArg::LockExclusive).ok()?;
        // The file may have been removed during the wait.
        path.exists().then_some(trace_lock)
    }
}

fn failed(attempted: &str) -> impl Fn(io::Error) -> AgentError {
    let attempted = attempted.to_owned();
    move |error| AgentError::new(&attempted, error)
}

fn refused(error: vdso::Error) -> AgentError {
    AgentError::new("move the clock of the store's processes", error)
}

/// Turns the error for an exited process into `None`.
fn unless_gone<T>(result: std::result::Result<T, vdso::Error>) -> Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(vdso::Error::Gone { .. }) => Ok(None),
        Err(error) => Err(refused(error)),
    }
}

impl Primitive for Clock {
    type Undo = ClockUndo;

    const HELD: bool = true;

    fn plan(&self, state: &StateDir) -> Result<ClockUndo> {
        let attempted = "move the clock of the store's processes";
        let sessions: BTreeSet<u32> = self
            .processes
            .iter()
            .filter_map(|process| process_tree::session_of(*process))
            .collect();
        let members = process_tree::members(&sessions);
        if members.is_empty() {
            return Err(AgentError::new(attempted, "none of them runs any more"));
        }
        let strangers = [1, std::process::id()];
        if members.iter().any(|member| strangers.contains(&member.process.pid)) {
            let reason = "they share their session with the rest of the node: start the store with \
                          setsid, or as a service";
            return Err(AgentError::new(attempted, reason));
        }
        for member in &members {
            unless_gone(vdso::check(member.process.pid))?;
        }
        let name = format!("clock-{}-{}", std::process::id(), now_ns());
        Ok(ClockUndo { cell: state.volatile().join(name).with_extension("cell"), sessions })
    }

    fn apply(&self, undo: &ClockUndo) -> Result<()> {
        let action = format!("make {}", undo.cell.display());
        if let Some(dir) = undo.cell.parent() {
            fs::create_dir_all(dir).map_err(failed(&action))?;
            // The store opens the cell with its own user's permissions.
            let mut permissions = fs::metadata(dir).map_err(failed(&action))?.permissions();
            permissions.set_mode(permissions.mode() | 0o111);
            fs::set_permissions(dir, permissions).map_err(failed(&action))?;
        }
        ClockCell::create(&undo.cell).map_err(failed(&action))?;
        File::create(undo.trace_lock()).map_err(failed(&action))?;
        let mut patched = BTreeSet::new();
        while patch_new(undo, &mut patched)? > 0 {}
        Ok(())
    }

    fn hold(&self, undo: &ClockUndo, ready: &Path) -> Result<()> {
        let setting = format!("set {}", undo.cell.display());
        let mut cell = ClockCell::open(&undo.cell).map_err(failed(&setting))?;
        cell.set(self.change.setting(now_ns())).map_err(failed(&setting))?;
        File::create(ready).map_err(failed("signal readiness"))?;
        let mut known = BTreeSet::new();
        while let Some(trace_lock) = undo.lock_tracing() {
            let scanned = Instant::now();
            // A failure is retried at the next scan, and reported by `prove`.
            let _ = patch_new(undo, &mut known);
            drop(trace_lock);
            std::thread::sleep(POLL_INTERVAL.max(scanned.elapsed() * IDLE_RATIO));
        }
        Ok(())
    }

    /// Stops the holder from tracing. If it were killed while borrowing a thread, that thread would
    /// resume with the wrong registers.
    fn release(undo: &ClockUndo) -> Result<()> {
        let path = undo.trace_lock();
        let end = Instant::now() + RELEASE_TIMEOUT;
        while let Ok(file) = File::open(&path) {
            // Kept until the file is gone.
            let trace_lock = Flock::lock(file, FlockArg::LockExclusiveNonblock);
            if trace_lock.is_ok() || Instant::now() > end {
                return fs::remove_file(&path).map_err(failed("remove the trace lock"));
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    fn prove(&self, undo: &ClockUndo) -> Result<Observation> {
        let deadline = Instant::now() + VERIFY_TIMEOUT;
        loop {
            let checks = check(undo)?;
            let problems: Vec<&String> =
                checks.iter().filter_map(|check| check.as_ref().err()).collect();
            let verified: Vec<Verified> =
                checks.iter().filter_map(|check| check.as_ref().ok()).copied().collect();
            let has_offset = verified.iter().any(|verified| verified.setting != Setting::default());
            let holds = problems.is_empty() && has_offset;
            if !holds && Instant::now() < deadline {
                std::thread::sleep(POLL_INTERVAL / 2);
                continue;
            }
            let summary =
                match (problems.first(), largest(verified.iter().map(|verified| verified.reading)))
                {
                    (Some(problem), _) => (*problem).clone(),
                    (None, Some(reading)) if has_offset => {
                        format!("{}: clock {reading} in {}", self.change, count(verified.len()))
                    }
                    (None, Some(reading)) => {
                        format!("no offset is set: clock {} in {}", reading, count(verified.len()))
                    }
                    (None, None) => "the store is not running".into(),
                };
            let processes: Vec<Value> = verified.iter().map(Verified::figures).collect();
            let figures = json!({ "asked": self.change, "processes": processes });
            return Ok(Observation { holds, summary, figures });
        }
    }

    fn undo(undo: &ClockUndo) -> Result<()> {
        let removing = format!("reset {}", undo.cell.display());
        match ClockCell::open(&undo.cell) {
            Ok(mut cell) => cell.set(Setting::default()).map_err(failed(&removing))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(failed(&removing)(error)),
        }
        let end = Instant::now() + UNDO_TIMEOUT;
        loop {
            let patched = patched(undo);
            for pid in &patched {
                unless_gone(vdso::restore(*pid, &undo.cell))?;
            }
            // Checked last: on a busy node the scan alone can exceed the timeout.
            if patched.is_empty() || Instant::now() > end {
                break;
            }
            std::thread::sleep(UNDO_INTERVAL);
        }
        crate::sys::files::remove(&undo.cell)
    }

    fn prove_undone(undo: &ClockUndo) -> Result<Observation> {
        let patched = patched(undo);
        let mut readings = Vec::new();
        for member in process_tree::members(&undo.sessions) {
            if let Some(reading) = unless_gone(vdso::read_clock(member.process.pid))? {
                readings.push((member.process.pid, reading));
            }
        }
        let wrong = readings.iter().find(|(_, r)| r.offset_ns.unsigned_abs() > r.error_ns);
        let summary = match (patched.first(), wrong) {
            (Some(pid), _) => format!("pid {pid} is still patched"),
            (None, Some((pid, reading))) => format!("the clock of pid {pid} is still {reading}"),
            (None, None) => match largest(readings.iter().map(|(_, reading)| *reading)) {
                Some(reading) => format!("clock {} in {}", reading, count(readings.len())),
                None => "the store is not running, and no process is patched".into(),
            },
        };
        let figures: Vec<Value> = readings.iter().map(|(pid, r)| process(*pid, r)).collect();
        Ok(Observation {
            holds: patched.is_empty() && wrong.is_none(),
            summary,
            figures: json!({ "processes": figures }),
        })
    }
}

fn count(processes: usize) -> String {
    format!("{processes} process{}", if processes == 1 { "" } else { "es" })
}

/// Returns the reading with the largest absolute offset.
fn largest(readings: impl Iterator<Item = Reading>) -> Option<Reading> {
    readings.max_by_key(|reading| reading.offset_ns.unsigned_abs())
}

fn process(pid: u32, reading: &Reading) -> Value {
    json!({ "pid": pid, "offset_ns": reading.offset_ns, "error_ns": reading.error_ns })
}

/// Patches the target processes that are not in `known` and returns their number.
fn patch_new(undo: &ClockUndo, known: &mut BTreeSet<Member>) -> Result<usize> {
    let members = process_tree::members(&undo.sessions);
    known.retain(|member| members.contains(member));
    let new: Vec<Member> = members.into_iter().filter(|member| !known.contains(member)).collect();
    for member in &new {
        unless_gone(vdso::patch(member.process.pid, &undo.cell))?;
        known.insert(*member);
    }
    Ok(new.len())
}

/// A clock reading that matches the cell's setting.
#[derive(Clone, Copy)]
struct Verified {
    pid: u32,
    reading: Reading,
    setting: Setting,
}

impl Verified {
    fn figures(&self) -> Value {
        let mut figures = process(self.pid, &self.reading);
        figures["asked_ns"] = json!(self.setting.offset_at(self.reading.at_ns));
        figures
    }
}

/// Reads the clock of each target process and compares it with the cell.
fn check(undo: &ClockUndo) -> Result<Vec<std::result::Result<Verified, String>>> {
    let setting = ClockCell::open(&undo.cell).and_then(|cell| cell.setting());
    let setting = setting.map_err(failed(&format!("read {}", undo.cell.display())))?;
    // A process can have only one tracer.
    let _lock = undo.lock_tracing();
    let mut checks = Vec::new();
    for member in process_tree::members(&undo.sessions) {
        let pid = member.process.pid;
        match unless_gone(vdso::is_patched(pid, &undo.cell))? {
            None => continue,
            Some(false) => {
                checks.push(Err(format!("pid {pid} sees the true time")));
                continue;
            }
            Some(true) => {}
        }
        let Some(reading) = unless_gone(vdso::read_clock(pid))? else { continue };
        let asked = setting.offset_at(reading.at_ns);
        // While it was read, a clock that runs at another rate went that much further.
        let gained =
            ((i128::from(setting.rate) * i128::from(reading.error_ns)) >> 32).unsigned_abs();
        let allowed = u128::from(reading.error_ns) + gained + 2;
        checks.push(if u128::from(reading.offset_ns.abs_diff(asked)) <= allowed {
            Ok(Verified { pid, reading, setting })
        } else {
            Err(format!("the clock of pid {pid} is {reading}, not {asked} ns"))
        });
    }
    Ok(checks)
}

/// Lists all processes that map the cell.
fn patched(undo: &ClockUndo) -> Vec<u32> {
    let has = |pid: &u32| vdso::has_cell(*pid, &undo.cell).unwrap_or(false);
    process_tree::all_pids().into_iter().filter(has).collect()
}
