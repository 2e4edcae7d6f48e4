//! Giving processes clocks of their own, and taking them away again.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::page::{ClockKind, ClockPage, Setting};
use super::{tracer, vdso};
use crate::member::{Container, Search};
use crate::sys::pid_file::PidFile;
use crate::sys::process::wait_until;
use crate::sys::{files, permission, process_tree};
use crate::{AgentError, Observation, Primitive, Process, Result, StateDir};

/// The time that the tracer gets to detach from all threads, and the undo to restore all processes.
const TRACER_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest time for which a clock that is ahead runs slowly before it is given up.
const CATCH_UP_MAX: Duration = Duration::from_secs(20);

/// Gives processes, and all that they start, clocks that a [`Clock`](super::Clock) fault can move.
///
/// It outlasts such a fault if that leaves the monotonic clock or the time of a file wrong, and traces the processes all the
/// while. Its undo gives them the kernel's clocks again.
///
/// It also takes on each process whose pid is written as a line to the FIFO `NAME.queue`, in the agent's
/// volatile directory. It ends by itself once no process is left and no fault is active.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Timekeeper {
    /// The name of the injection.
    pub name: String,
    /// The processes.
    pub processes: Vec<Process>,
    /// An environment variable that marks further ones.
    pub marker: Option<String>,
}

/// The files of a [`Timekeeper`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptClocks {
    page: PathBuf,
}

impl KeptClocks {
    pub(super) fn new(state: &StateDir, timekeeper: &str) -> Self {
        Self { page: state.volatile().join(format!("{timekeeper}.cell")) }
    }

    pub(super) fn exist(&self) -> bool {
        self.page.exists()
    }

    fn open(&self) -> Result<ClockPage> {
        ClockPage::open(&self.page).map_err(AgentError::at("open", &self.page))
    }

    fn tracer(&self) -> PidFile {
        PidFile(self.page.with_extension("tracer"))
    }

    fn queue(&self) -> PathBuf {
        self.page.with_extension("queue")
    }

    fn signal_tracer(&self, signal: Signal) -> Result<()> {
        self.tracer().process().map_or(Ok(()), |tracer| tracer.signal_alone(signal))
    }

    /// Changes the clocks as [`ClockPage::update`] does, and with them the waits that are under way.
    pub(super) fn update(&self, change: impl Fn(ClockKind, Setting) -> Setting) -> Result<()> {
        self.open()?.update(change).map_err(AgentError::at("write", &self.page))?;
        self.signal_tracer(tracer::CLOCKS_CHANGED)
    }

    pub(super) fn setting(&self, kind: ClockKind) -> Result<Setting> {
        self.open()?.setting(kind.ids()[0]).map_err(AgentError::at("read", &self.page))
    }

    pub(super) fn offset_ns(&self, kind: ClockKind) -> Result<i64> {
        self.open()?.offset_ns(kind).map_err(AgentError::at("read", &self.page))
    }

    /// Returns whether the time of a file would change without a write if these clocks were taken away.
    pub(super) fn have_moved_file_time(&self) -> Result<bool> {
        self.open()?.has_moved_file_time().map_err(AgentError::at("read", &self.page))
    }

    /// Lists the processes that read these clocks.
    pub(super) fn processes(&self) -> Vec<Process> {
        let mut processes = process_tree::all_processes();
        processes.retain(|process| vdso::is_patched(process.pid, &self.page));
        processes
    }

    /// Returns whether a process got a wrong time when it last read one of the clocks of a kind.
    pub(super) fn was_misled(&self, pid: u32, kind: ClockKind) -> bool {
        kind.ids().iter().any(|&id| vdso::last_offset_ns(pid, id).is_some_and(|ns| ns != 0))
    }

    /// Queues each main process of a container after `main`, since that cannot ask to be taken on. It may have read
    /// the monotonic clock by then, so it is left alone if that would go back.
    fn follow_restarts(&self, container: &Container, mut main: Option<Process>) -> Result<()> {
        let mut search = Search::new(container.id());
        loop {
            search.pause();
            if main.is_some_and(Process::is_alive) {
                continue;
            }
            main = search.look();
            if let Some(Process { pid, .. }) = main
                && self.offset_ns(ClockKind::Monotonic)? >= 0
            {
                let queue = fs::File::options().write(true).open(self.queue());
                let queued = queue.and_then(|mut queue| writeln!(queue, "{pid}"));
                queued.map_err(AgentError::at("write", &self.queue()))?;
            }
        }
    }

    /// Makes the clocks true. A monotonic clock that is ahead first runs at half its rate
    /// until the kernel's has caught up.
    fn reset(&self) -> Result<()> {
        let lead = Duration::from_nanos(self.offset_ns(ClockKind::Monotonic)?.max(0) as u64);
        if !lead.is_zero() && !self.processes().is_empty() {
            self.update(|_, now| Setting { rate: Setting::rate_of_ppm(-5e5), ..now })?;
            std::thread::sleep((2 * lead).min(CATCH_UP_MAX));
        }
        self.update(|_, _| Setting::default())
    }
}

impl Primitive for Timekeeper {
    type Undo = KeptClocks;

    const HELD: bool = true;

    fn plan(&self, state: &StateDir) -> Result<KeptClocks> {
        permission::check().map_err(|reason| AgentError::new("ptrace", reason))?;
        Ok(KeptClocks::new(state, &self.name))
    }

    fn apply(&self, clocks: &KeptClocks) -> Result<()> {
        let create = |path: &Path| {
            let dir = path.parent().unwrap_or(Path::new("/"));
            // The store opens the page with its own user's permissions.
            let mode = fs::metadata(dir)?.permissions().mode();
            fs::set_permissions(dir, fs::Permissions::from_mode(mode | 0o111))?;
            ClockPage::create(path).map(drop)
        };
        create(&clocks.page).map_err(AgentError::at("make", &clocks.page))
    }

    fn hold(&self, clocks: &KeptClocks, ready: &Path) -> Result<()> {
        // The queue comes first, so that a process that starts meanwhile is found in one way or the other.
        let mut tracer = tracer::Tracer::new(&clocks.page, &clocks.queue())?;
        let marked = self.marker.as_deref().map(process_tree::with_variable).unwrap_or_default();
        let count = tracer.attach(&[self.processes.clone(), marked].concat())?;
        if count == 0 && self.marker.is_none() {
            return Err(AgentError::new("patch the store's clocks", "it is no longer running"));
        }
        clocks.tracer().register()?;
        fs::write(ready, "").map_err(AgentError::at("create", ready))?;
        if let Some(container) = Container::current() {
            let (clocks, main) = (clocks.clone(), self.processes.first().copied());
            std::thread::spawn(move || clocks.follow_restarts(&container, main));
        }
        tracer.run()
    }

    /// The tracer has changed the registers of waiting threads, and must not be killed before it has
    /// restored them.
    fn release(clocks: &KeptClocks) -> Result<()> {
        let reset = clocks.reset();
        clocks.signal_tracer(Signal::SIGTERM)?;
        wait_until(TRACER_TIMEOUT, || clocks.tracer().process().is_none());
        reset
    }

    /// The figure `processes` lists the processes that have these clocks.
    fn prove(&self, clocks: &KeptClocks) -> Result<Observation> {
        let processes = clocks.processes();
        let summary = format!("{} processes have clocks of their own", processes.len());
        let figures = json!({ "processes": processes });
        Ok(Observation { holds: !processes.is_empty(), summary, figures })
    }

    fn undo(clocks: &KeptClocks) -> Result<()> {
        if clocks.exist() {
            clocks.reset()?;
        }
        // A patched process may fork meanwhile.
        wait_until(TRACER_TIMEOUT, || {
            let patched = clocks.processes();
            // `prove_undone` reports the processes on which this fails.
            patched.iter().for_each(|process| drop(vdso::restore(process.pid)));
            patched.is_empty()
        });
        files::remove(&clocks.queue())?;
        files::remove(&clocks.tracer().0)
    }

    fn prove_undone(clocks: &KeptClocks) -> Result<Observation> {
        let (holds, summary) = match clocks.processes().first() {
            Some(Process { pid, .. }) => (false, format!("pid {pid} is still patched")),
            None => (true, "no process is patched".into()),
        };
        if holds {
            files::remove(&clocks.page)?;
        }
        Ok(Observation::new(holds, summary))
    }
}
