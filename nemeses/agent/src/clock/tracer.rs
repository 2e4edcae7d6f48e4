//! The timekeeper's tracer. It patches every program that the store starts before its first
//! instruction, and stops every thread at its system calls to convert the times in them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};

use nix::sys::signal::{SigSet, Signal, kill, raise};
use nix::sys::stat::Mode;
use nix::unistd::{Pid, mkfifo};

use super::deadlines::Waiter;
use super::file_times::FileTimes;
use super::page::{ClockPage, Setting};
use super::readings::Returned;
use super::vdso::{self, Stopped};
use crate::sys::ptrace::{self, Event, SyscallStop, Tid};
use crate::sys::{files, process_tree};
use crate::{AgentError, Process, Result};

/// The signal after which the waits that are under way are converted again. SIGTERM ends the tracer.
pub(super) const CLOCKS_CHANGED: Signal = Signal::SIGUSR1;
/// The number of events after which a busy tracer gives every thread a turn, and looks for those signals.
const BATCH: usize = 64;

pub(super) struct Tracer {
    page: ClockPage,
    page_path: PathBuf,
    queue_path: PathBuf,
    signals: SigSet,
    /// The processes that have asked to be taken on.
    newcomers: Receiver<Process>,
    /// The threads that have stopped since they were attached or last ran a new program. One whose
    /// process could not be patched has no waiter, since its deadlines are the kernel's.
    threads: BTreeMap<Tid, Option<Waiter>>,
    /// The threads that wait for their clock to run again, each with the signal that it is owed.
    held: Vec<(Tid, i32)>,
    file_times: FileTimes,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// A fault is active, or the first is about to be.
    Disturbed,
    /// The monotonic clock stands still, and so no thread may run.
    StandingStill,
    /// The clocks run at their true rate.
    Healed,
    Detaching,
}

impl Tracer {
    /// Makes the calling thread a tracer, and opens the queue for newcomers.
    pub(super) fn new(page_path: &Path, queue_path: &Path) -> Result<Self> {
        let signals = SigSet::from_iter([CLOCKS_CHANGED, Signal::SIGTERM, Signal::SIGCHLD]);
        signals.thread_block().map_err(|errno| AgentError::new("block signals", errno))?;
        files::remove(queue_path)?;
        Ok(Self {
            page: ClockPage::open(page_path).map_err(AgentError::at("open", page_path))?,
            newcomers: open_queue(queue_path).map_err(AgentError::at("create", queue_path))?,
            page_path: page_path.to_owned(),
            queue_path: queue_path.to_owned(),
            signals,
            threads: BTreeMap::new(),
            held: Vec::new(),
            file_times: FileTimes::default(),
            state: State::Disturbed,
        })
    }

    /// Patches and traces `roots` and their descendants, and returns their number. They stand still
    /// until [`Self::run`] gets to them.
    pub(super) fn attach(&mut self, roots: &[Process]) -> Result<usize> {
        let mut attached = BTreeMap::<Process, Option<Stopped>>::new();
        // A stopped process cannot fork, so the set soon stops growing.
        loop {
            let mut new = process_tree::with_descendants(roots);
            new.retain(|process| !attached.contains_key(process));
            if new.is_empty() {
                break;
            }
            for process in new {
                let patched = Stopped::all(process.pid).and_then(|stopped| {
                    vdso::patch(stopped.first_thread(), &self.page_path).map(|()| stopped)
                });
                match patched {
                    Err(error) if process.is_alive() => {
                        return Err(AgentError::new("patch the store's clocks", error));
                    }
                    patched => attached.insert(process, patched.ok()),
                };
            }
        }
        let stopped = Vec::from_iter(attached.into_values().flatten());
        let count = stopped.len();
        stopped.into_iter().for_each(Stopped::keep_tracing);
        Ok(count)
    }

    /// Traces until no thread is left, and no fault is active that a newcomer would have to meet.
    pub(super) fn run(mut self) -> Result<()> {
        let failed = |error: io::Error| AgentError::new("wait for traced threads", error);
        while self.handle_events().map_err(failed)?
            || matches!(self.state, State::Disturbed | State::StandingStill)
        {
            match self.signals.wait().map_err(|errno| failed(errno.into()))? {
                Signal::SIGTERM => self.enter(State::Detaching),
                CLOCKS_CHANGED => self.enter(self.state_of_clocks().map_err(failed)?),
                _ => {}
            }
            while self.state != State::Detaching
                && let Ok(newcomer) = self.newcomers.try_recv()
            {
                // The evidence of the fault shows a process that was missed.
                let _ = self.attach(&[newcomer]);
            }
        }
        files::remove(&self.queue_path)
    }

    fn state_of_clocks(&self) -> io::Result<State> {
        let monotonic = self.page.setting(libc::CLOCK_MONOTONIC)?;
        Ok(if self.state == State::Detaching {
            State::Detaching
        } else if monotonic.rate == Setting::STANDSTILL {
            State::StandingStill
        } else if monotonic.rate == 0 && self.page.setting(libc::CLOCK_REALTIME)?.is_true() {
            State::Healed
        } else {
            State::Disturbed
        })
    }

    /// Makes every thread stop once, so that it is treated as the new state demands.
    fn enter(&mut self, state: State) {
        self.state = state;
        if state == State::Detaching {
            let _ = fs::remove_file(&self.queue_path);
        }
        // A thread that has exited, or has taken over another's id in exec, fails these.
        self.threads.retain(|&tid, _| ptrace::interrupt(tid).is_ok());
        for (tid, signal) in self.held.drain(..) {
            let _ = ptrace::resume_to_syscall(tid, signal);
        }
    }

    /// Handles a batch of the pending events. Returns false if no thread is left.
    fn handle_events(&mut self) -> io::Result<bool> {
        for _ in 0..BATCH {
            match ptrace::pending_event() {
                // A request fails if the thread has been killed. Its exit is then the next event.
                Ok(Some((tid, event))) => drop(self.handle(tid, event)),
                Ok(None) => return Ok(true),
                Err(error) if error.raw_os_error() == Some(libc::ECHILD) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        self.give_each_a_turn();
        raise(Signal::SIGCHLD)?;
        Ok(true)
    }

    /// Handles one event of each thread that has any.
    ///
    /// The kernel reports the thread that was attached last first. So while the newer threads keep the tracer busy, an
    /// older one would never run, and the store would be blamed for that.
    fn give_each_a_turn(&mut self) {
        for tid in Vec::from_iter(self.threads.keys().copied()) {
            if let Some(event) = ptrace::pending_event_of(tid) {
                let _ = self.handle(tid, event);
            }
        }
    }

    fn handle(&mut self, tid: Tid, event: Event) -> io::Result<()> {
        match event {
            Event::Exit => {
                self.threads.remove(&tid);
                return ptrace::consume(tid);
            }
            // Code can be injected only once the thread has left the call.
            Event::Exec => {
                self.threads.remove(&tid);
                return ptrace::stop_again(tid);
            }
            Event::Interrupted | Event::GroupStop if !self.threads.contains_key(&tid) => {
                return self.take_on(tid);
            }
            _ => {}
        }
        let is_detaching = self.state == State::Detaching;
        let mut is_restarting = false;
        if let Some(Some(waiter)) = self.threads.get_mut(&tid) {
            let stop = if event == Event::Syscall {
                ptrace::syscall_stop(tid)?
            } else {
                SyscallStop::None
            };
            // If that fails, the call goes ahead as it is.
            let _ = match stop {
                SyscallStop::Entry { number, arguments } => {
                    waiter.enter(tid, number, arguments, &self.page, !is_detaching)
                }
                SyscallStop::Exit { result } => {
                    waiter.leave(tid, result, &self.page).and_then(|()| match waiter.call() {
                        Some((number, arguments)) if result >= 0 => {
                            let returned = Returned { tid, number, arguments, result };
                            self.file_times.convert(returned, &self.page)?;
                            returned.convert(&self.page)
                        }
                        _ => Ok(()),
                    })
                }
                SyscallStop::None => Ok(()),
            };
            is_restarting = waiter.is_restarting();
        }
        let signal = if let Event::Signal(signal) = event { signal } else { 0 };
        match event {
            // The kernel would restart a wait with the deadline that was converted earlier.
            _ if is_detaching && (!is_restarting || event == Event::GroupStop) => {
                self.threads.remove(&tid);
                ptrace::detach(tid, signal)
            }
            Event::GroupStop => ptrace::listen(tid),
            _ if self.state == State::StandingStill => {
                self.held.push((tid, signal));
                ptrace::consume(tid)
            }
            _ => ptrace::resume_to_syscall(tid, signal),
        }
    }

    /// Begins to follow a thread that is new or runs a new program.
    fn take_on(&mut self, tid: Tid) -> io::Result<()> {
        let pid = tid.cast_unsigned();
        let is_patched = vdso::is_patched(pid, &self.page_path)
            || self.state != State::Detaching && vdso::patch(tid, &self.page_path).is_ok();
        self.threads.insert(tid, Waiter::new(tid).ok().filter(|_| is_patched));
        // The next stop shows whether its process has been paused meanwhile.
        ptrace::stop_again(tid)
    }
}

/// Creates a FIFO, and reads pids from it in a thread that wakes the tracer for each.
fn open_queue(path: &Path) -> io::Result<Receiver<Process>> {
    mkfifo(path, Mode::S_IRUSR | Mode::S_IWUSR)?;
    // A FIFO that is also open for writing never reports its end.
    let queue = BufReader::new(File::options().read(true).write(true).open(path)?);
    let (sender, receiver) = channel();
    std::thread::spawn(move || {
        for line in queue.lines().map_while(io::Result::ok) {
            if let Some(process) = line.parse().ok().and_then(Process::of) {
                let _ = (sender.send(process), kill(Pid::this(), Signal::SIGCHLD));
            }
        }
    });
    Ok(receiver)
}
