//! Power loss on a store's disk: everything that was not synced is discarded, or a part of it.
//!
//! The store is killed, and its file system is shut down and at once remounted, which replays the
//! journal. The store stays down until the fault is undone. Two canary files verify the effect: the
//! synced one must survive, and the unsynced one must not.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use nix::errno::Errno;
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::filesystem::FileSystem;
use super::unsynced::{Inventory, summarize};
use crate::deployment::Steps;
use crate::sys::process::wait_until;
use crate::sys::{files, process_tree, procfs};
use crate::{AgentError, Observation, Primitive, Process, Result, StateDir};

/// Length of the file that is written and not synced.
const UNSYNCED: usize = 256 << 10;

/// The timeout for killed processes to release their files.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long the device is held open while its file system is not mounted, in seconds: some devices
/// (loop devices) vanish when nobody has them open.
const GUARD_S: &str = "60";

/// Cuts the power of the disk that holds a store's data, once it is [fired](Primitive::fire).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PowerCut {
    /// All processes of the store.
    pub processes: Vec<Process>,
    /// The store's data directory.
    pub data: PathBuf,
    /// The store's other data directories. A file outside these and `data` prevents the fault.
    pub owned: Vec<PathBuf>,
    /// An idempotent shell script that kills any processes forked since `processes` was listed.
    pub stop: Steps,
    /// An idempotent shell script that starts the store without waiting for it.
    pub start: Option<Steps>,
    /// The seed that chooses a part of the unsynced data to survive. Without one, none does.
    pub partial: Option<u64>,
}

/// The effect of a cut on the store's files.
#[derive(Default, Serialize, Deserialize)]
struct Outcome {
    /// The number of files of which unsynced data was saved.
    written_back: usize,
    /// A description of each file in the data directory that is gone or shorter.
    losses: Vec<String>,
}

/// The undo record of a [`PowerCut`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PowerCutUndo {
    file_system: FileSystem,
    processes: Vec<Process>,
    stop: Steps,
    start: Option<Steps>,
    /// Tells the canary files from those of another cut, which may be armed before this is undone.
    canaries: String,
    /// The file that holds the [`Outcome`], once the power has been cut.
    outcome: PathBuf,
}

impl PowerCutUndo {
    fn synced(&self) -> PathBuf {
        self.file_system.point.join(format!(".deposed-synced-{}", self.canaries))
    }

    fn unsynced(&self) -> PathBuf {
        self.file_system.point.join(format!(".deposed-unsynced-{}", self.canaries))
    }

    fn failed<E: std::fmt::Display>(&self, what: &str) -> impl Fn(E) -> AgentError {
        AgentError::at(what, &self.file_system.point)
    }

    /// Kills the store, and unmounts once nobody uses the disk any more.
    fn kill_and_unmount(&self) -> Result<()> {
        let deadline = Instant::now() + UNMOUNT_TIMEOUT;
        loop {
            self.processes.iter().try_for_each(|process| process.signal(Signal::SIGKILL))?;
            let alive = self.processes.iter().any(|process| process.is_alive());
            match if alive { Err(Errno::EBUSY) } else { self.file_system.unmount() } {
                Err(Errno::EBUSY) if Instant::now() < deadline => std::thread::sleep(POLL_INTERVAL),
                result => return result.map_err(self.failed("unmount")),
            }
            if !alive {
                self.stop.run()?;
            }
        }
    }

    /// Remounts the file system. A child process keeps the device open, even if the agent dies.
    fn remount(&self) -> Result<()> {
        let device =
            File::open(&self.file_system.device).map_err(self.failed("open the device of"))?;
        let guard = Command::new("sleep")
            .arg(GUARD_S)
            .stdin(device)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .current_dir("/")
            .process_group(0)
            .spawn();
        let mut guard = guard.map_err(self.failed("open the device of"))?;
        let mounted = (|| {
            if self.file_system.is_mounted() {
                self.kill_and_unmount()?;
            }
            // A mount namespace of the store outlives its processes for a moment. Until it has let
            // go, mounting would only bring back the file system that was shut down.
            if !wait_until(UNMOUNT_TIMEOUT, || !self.file_system.is_device_busy()) {
                return Err(self.failed("mount")("another mount namespace still has it mounted"));
            }
            self.file_system.mount().map_err(self.failed("mount"))
        })();
        if mounted.is_ok() {
            let _ = guard.kill();
            let _ = guard.wait();
        }
        mounted
    }
}

fn length(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |found| found.len())
}

/// Returns whether `store` runs in an image and `other` does so too, as a status query does. Its working
/// directory may be on the disk, but it soon lets go of it.
fn is_in_image_of(store: u32, other: u32) -> bool {
    let root =
        |pid: u32| fs::metadata(format!("/proc/{pid}/root")).map(|r| (r.dev(), r.ino())).ok();
    root(store)
        .is_some_and(|image| Some(image) != root(std::process::id()) && Some(image) == root(other))
}

impl PowerCut {
    /// SIGSTOP keeps the processes from reacting to each other's death, and after SIGKILL no thread
    /// returns to user space to see the disk fail. This waits for neither: a thread inside fsync takes
    /// a signal only when the sync is complete, which would hide lost writes.
    fn kill(&self) -> Result<()> {
        // A fast disk syncs in the time that it takes to read `/proc`, so all lookups come first.
        let processes = process_tree::with_descendants(&self.processes);
        let recipients = Vec::from_iter(processes.iter().filter_map(|process| process.recipient()));
        for signal in [Signal::SIGSTOP, Signal::SIGKILL] {
            recipients.iter().try_for_each(|recipient| recipient.send(signal))?;
        }
        Ok(())
    }
}

impl Primitive for PowerCut {
    type Undo = PowerCutUndo;

    fn plan(&self, state: &StateDir) -> Result<PowerCutUndo> {
        let refused = |reason: String| {
            AgentError::new(format!("cut the power of {}", self.data.display()), reason)
        };
        let file_system = FileSystem::dedicated(&self.data, &self.owned, state).map_err(refused)?;
        // The store may have forked since the controller listed its processes.
        let sessions =
            self.processes.iter().filter_map(|process| process_tree::session_of(*process));
        let sessions = sessions.collect();
        let known = |pid| {
            let is_member = |member: &Process| member.pid == pid;
            // A process may exit during the scan, so check that last.
            process_tree::members(&sessions).iter().any(is_member)
                || self.processes.iter().any(|store| is_in_image_of(store.pid, pid))
                || Process::of(pid).is_none()
        };
        // Without processes this is a check before setup, which cannot yet tell users apart.
        if !self.processes.is_empty()
            && let Some(pid) = file_system.foreign_user(known)
        {
            return Err(refused(format!("{} (pid {pid}) uses the same disk", procfs::name(pid))));
        }
        let canaries = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos().to_string();
        Ok(PowerCutUndo {
            file_system,
            processes: self.processes.clone(),
            stop: self.stop.clone(),
            start: self.start.clone(),
            outcome: state.volatile().join(format!("faults/{canaries}.cut")),
            canaries,
        })
    }

    fn apply(&self, undo: &PowerCutUndo) -> Result<()> {
        files::write_json(&undo.synced(), &true).map_err(undo.failed("write to"))
    }

    fn fire(&self, undo: &PowerCutUndo) -> Result<()> {
        let mut written_back = 0;
        if let Some(seed) = self.partial {
            self.kill()?;
            let root = &undo.file_system.point;
            let rng = &mut fastrand::Rng::with_seed(seed);
            written_back =
                Inventory::of(root).write_back_some(root, rng).map_err(undo.failed("write to"))?;
            // This commits the journal, so all names survive, whether or not their data does.
            files::write_json(&undo.synced(), &true).map_err(undo.failed("write to"))?;
        }
        // Not earlier: the kernel would write it back while a trigger is awaited.
        fs::write(undo.unsynced(), vec![0x55; UNSYNCED]).map_err(undo.failed("write to"))?;
        self.kill()?;
        undo.file_system.shut_down().map_err(undo.failed("shut down"))?;
        let cut = SystemTime::now();
        let before = Inventory::of(&self.data);
        undo.remount()?;
        let losses = before.losses(&Inventory::of(&self.data), cut);
        files::save(&undo.outcome, &Outcome { written_back, losses })
    }

    fn prove(&self, undo: &PowerCutUndo) -> Result<Observation> {
        let alive: Vec<u32> = self
            .processes
            .iter()
            .filter(|process| process.is_alive())
            .map(|process| process.pid)
            .collect();
        let synced = files::read_json(&undo.synced()) == Some(true);
        let left = length(&undo.unsynced());
        let mounted = undo.file_system.is_mounted();
        let problem = if !alive.is_empty() {
            Some(format!("processes still running: {alive:?}"))
        } else if !mounted {
            Some("the disk is not mounted".into())
        } else if !synced {
            Some("a file that was synced is gone, too".into())
        } else if left == UNSYNCED as u64 {
            Some("a file that was not synced is still there".into())
        } else {
            None
        };
        let lost = UNSYNCED as u64 - left;
        let Outcome { written_back, losses } = files::read_json(&undo.outcome).unwrap_or_default();
        let mut summary = format!("{lost} of {UNSYNCED} unsynced bytes gone, synced data intact");
        if self.partial.is_some() {
            summary += &format!(", files with unsynced data written back first: {written_back}");
        }
        Ok(Observation {
            holds: problem.is_none(),
            summary: problem.unwrap_or(summary + &summarize(&losses)),
            figures: json!({
                "unsynced": UNSYNCED, "lost": lost, "processes": self.processes, "losses": losses,
            }),
        })
    }

    fn undo(undo: &PowerCutUndo) -> Result<()> {
        if !undo.file_system.is_mounted() || !undo.file_system.is_writable() {
            undo.remount()?;
        }
        files::remove(&undo.synced())?;
        files::remove(&undo.unsynced())?;
        files::remove(&undo.outcome)?;
        // The store is still stopped if the injection failed halfway.
        undo.processes.iter().try_for_each(|process| process.signal(Signal::SIGCONT))?;
        undo.start.as_ref().map_or(Ok(()), Steps::run)
    }

    fn prove_undone(undo: &PowerCutUndo) -> Result<Observation> {
        let is_writable = undo.file_system.is_mounted() && undo.file_system.is_writable();
        let state = if is_writable { "is mounted and accepts writes" } else { "rejects writes" };
        Ok(Observation::new(is_writable, format!("the disk {state}")))
    }
}
