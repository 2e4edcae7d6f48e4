//! The tracer process. Each service is traced by a thread of its own, which stops the service's
//! threads on entry to and return from every system call.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Instant;

use fastrand::Rng;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::{Pid, gettid};
use wildmatch::WildMatch;

use super::interference::Interference;
use super::listing::Listing;
use super::operation::{Decoder, Operation};
use super::{Action, Call, Hit, Point, Report, Trace, TracedService, Trigger, When, subject};
use crate::sys::procfs::{self, status_field};
use crate::sys::ptrace::{self, Event, SyscallStop, Tid};
use crate::sys::{files, process_tree};
use crate::{AgentError, Process, Result};

const SHELLS: [&str; 5] = ["sh", "ash", "bash", "busybox", "dash"];

/// Traces until SIGTERM. Creates `ready` once every service is traced or will be when it starts.
pub(super) fn run(trace: &Trace, report: &Path, ready: &Path) -> Result<()> {
    let failed = |error| AgentError::new("wait for SIGTERM", error);
    let terminate = SigSet::from(Signal::SIGTERM);
    terminate.thread_block().map_err(failed)?;
    let tracer = Arc::new(Tracer::new(trace, report));
    tracer.save(&tracer.state())?;
    let (sender, attached) = mpsc::channel();
    for service in &trace.services {
        let tracer = tracer.clone();
        let service = service.clone();
        let sender = sender.clone();
        std::thread::spawn(move || {
            if let Err(error) = tracer.follow(&service, || drop(sender.send(Ok(())))) {
                tracer.state().report.failure = Some(error.to_string());
                drop(sender.send(Err(error)));
                let _ = kill(Pid::this(), Signal::SIGTERM);
            }
        });
    }
    attached.iter().take(trace.services.len()).collect::<Result<()>>()?;
    fs::write(ready, "").map_err(AgentError::at("create", ready))?;
    terminate.wait().map_err(failed)?;
    let mut state = tracer.state();
    state.report.finished = state.report.failure.is_none();
    if state.report.hit.is_none() {
        state.report_points();
    }
    let saved = tracer.save(&state);
    // The state stays locked until the process exits, so that no trigger fires after this report.
    std::mem::forget(state);
    saved
}

struct Tracer {
    trace: Trace,
    trigger: Option<Trigger>,
    /// The compiled pattern of a trigger that has one.
    pattern: Option<WildMatch>,
    report: PathBuf,
    start: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    report: Report,
    listing: Listing,
    /// The number of calls that have matched the trigger.
    matches: u32,
    /// The traced threads of all services.
    threads: BTreeMap<Tid, Process>,
    /// The threads inside a call that fires the trigger if it succeeds.
    pending: BTreeMap<Tid, Hit>,
    /// The replacement for the call that was selected last, if the action changes it.
    interference: Option<Interference>,
    /// The threads whose sync is being delayed, by the pid of the timer at whose exit they go on.
    delayed: BTreeMap<Tid, Tid>,
}

impl State {
    /// Returns whether a thread is a shell, or descends from one within the services.
    fn is_in_script(&self, tid: Tid) -> bool {
        let parent = |tid: &Tid| status_field(*tid, "PPid")?.parse().ok();
        let lineage = std::iter::successors(Some(tid), parent);
        lineage.take_while(|tid| self.threads.contains_key(tid)).any(|tid| {
            let program = procfs::program(tid).unwrap_or_default();
            SHELLS.iter().any(|shell| program.ends_with(shell))
        })
    }

    fn report_points(&mut self) {
        self.report.crash_points = self.listing.points();
        self.report.uncounted = self.listing.uncounted;
    }
}

impl Tracer {
    fn new(trace: &Trace, report: &Path) -> Self {
        let trigger = match &trace.action {
            Action::List | Action::FailAll { .. } | Action::DelaySyncs { .. } => None,
            Action::Hold(trigger)
            | Action::HoldAll(trigger)
            | Action::Kill { trigger, .. }
            | Action::Fail { trigger, .. } => Some(trigger),
        };
        let mut state = State::default();
        state.report.tracer = Process::of(std::process::id());
        Self {
            trace: trace.clone(),
            trigger: trigger.cloned(),
            pattern: trigger.map(|trigger| WildMatch::new(&trigger.pattern)),
            report: report.to_owned(),
            start: Instant::now(),
            state: state.into(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn save(&self, state: &State) -> Result<()> {
        files::save(&self.report, &state.report)
    }

    /// Traces a service through its restarts, until the trigger has fired and no thread is held.
    fn follow(&self, service: &TracedService, ready: impl FnOnce()) -> Result<()> {
        let mut _gate = service.restarts.close_gate()?;
        self.attach(&service.processes)?;
        ready();
        // Nobody reads the points of these actions, so they are spared the cost of decoding other calls.
        let wanted = match &self.trace.action {
            Action::HoldAll(trigger) => Some(trigger.call),
            Action::DelaySyncs { .. } => Some(Call::Sync),
            _ => None,
        };
        loop {
            let decoder = Decoder::new(service, wanted);
            let failed = |error| AgentError::new("wait for traced threads", error);
            while let Some((tid, event)) = ptrace::next_event().map_err(failed)? {
                self.handle(tid, event, &decoder)?;
            }
            let processes = loop {
                if self.state().report.hit.is_some() {
                    return Ok(());
                }
                match service.restarts.poll() {
                    processes if processes.is_empty() => {}
                    processes => break processes,
                }
            };
            self.attach(&processes)?;
            // Replacing the gate lets this start through, and holds back the next.
            _gate = service.restarts.close_gate()?;
        }
    }

    /// Attaches to all threads of `roots` and of their descendants. The kernel attaches to those
    /// that they create from then on.
    fn attach(&self, roots: &[Process]) -> Result<()> {
        let mut seen = BTreeSet::new();
        loop {
            let before = seen.len();
            for process in process_tree::with_descendants(roots) {
                for tid in Vec::from_iter(procfs::threads(process.pid).map(u32::cast_signed)) {
                    if seen.insert(tid) {
                        self.attach_thread(tid)?;
                    }
                }
            }
            if seen.len() == before {
                return Ok(());
            }
        }
    }

    fn attach_thread(&self, tid: Tid) -> Result<()> {
        let pid = tid.cast_unsigned();
        if let Err(error) = ptrace::seize_with_descendants(tid) {
            let reason = match status_field(pid, "TracerPid").as_deref() {
                _ if Process::of(pid).is_none() => return Ok(()),
                Some(tracer) if tracer == gettid().to_string() => return Ok(()),
                None | Some("0") => error.to_string(),
                Some(tracer) => format!("process {tracer} already traces it"),
            };
            return Err(AgentError::new(format!("trace thread {tid}"), reason));
        }
        // This fails only if the thread has exited, which is reported as an event.
        let _ = ptrace::interrupt(tid);
        self.state().threads.extend(Process::of(pid).map(|thread| (tid, thread)));
        Ok(())
    }

    /// Handles one event. Requests may fail at any time because the thread has been killed; its
    /// exit is then the next event.
    fn handle(&self, tid: Tid, event: Event, decoder: &Decoder) -> Result<()> {
        let stop = (event == Event::Syscall).then(|| ptrace::syscall_stop(tid).ok()).flatten();
        let mut operation = None;
        let disturbed = self.trace.action.disturbed_io();
        if let Some(SyscallStop::Entry { number, arguments }) = stop {
            if disturbed.is_empty() {
                operation = decoder.decode(tid, number, arguments);
            } else if decoder
                .io_kinds(tid, number, arguments)
                .iter()
                .any(|kind| disturbed.contains(kind))
            {
                return self.disturb(tid);
            }
        }
        let mut state = self.state();
        if event == Event::Exit {
            state.threads.remove(&tid);
            state.pending.remove(&tid);
            let _ = ptrace::consume(tid);
            if let Some(thread) = state.delayed.remove(&tid) {
                let _ = ptrace::resume_to_syscall(thread, 0);
            }
            return Ok(());
        }
        let signal = if let Event::Signal(signal) = event { signal } else { 0 };
        if state.report.hit.is_some() && !matches!(self.trace.action, Action::HoldAll(_)) {
            let _ = match self.trace.action {
                // A process that was forked just before the trigger fired.
                Action::Kill { .. } => {
                    kill(Pid::from_raw(tid), Signal::SIGKILL).map_err(Into::into)
                }
                _ => ptrace::detach(tid, signal),
            };
            return Ok(());
        }
        if !state.threads.contains_key(&tid) {
            state.threads.extend(Process::of(tid.cast_unsigned()).map(|thread| (tid, thread)));
        }
        let hit = match (operation, stop) {
            (Some(_), _) if self.trace.ignores_scripts && state.is_in_script(tid) => None,
            (Some(operation), Some(entry)) => self.observe(&mut state, tid, entry, operation),
            (None, Some(SyscallStop::Exit { result })) => {
                state.pending.remove(&tid).filter(|_| result >= 0)
            }
            _ => None,
        };
        if let Some(hit) = hit {
            if state.report.hit.is_none() {
                return self.fire(&mut state, tid, hit);
            }
            let _ = ptrace::consume(tid);
            return Ok(());
        }
        let _ = match event {
            Event::GroupStop => ptrace::listen(tid),
            _ => ptrace::resume_to_syscall(tid, signal),
        };
        Ok(())
    }

    /// Fails or delays the call that a thread is entering.
    fn disturb(&self, tid: Tid) -> Result<()> {
        let mut state = self.state();
        state.report.affected += 1;
        // The undo needs the count to restart the service, so it is written first.
        self.save(&state)?;
        if let Action::DelaySyncs { delay_ms } = self.trace.action {
            // Only this thread can resume the other, and it wakes up only for events of its children.
            // So the timer is a child process.
            let timer = Command::new("sleep").arg((delay_ms as f64 / 1e3).to_string()).spawn();
            let timer = timer.map_err(|error| AgentError::new("run sleep", error))?;
            state.delayed.insert(timer.id().cast_signed(), tid);
            // Otherwise the stop would be reported again and again.
            let _ = ptrace::poll(tid);
        } else if ptrace::skip_syscall(tid, -i64::from(libc::EIO)).is_ok() {
            let _ = ptrace::resume_to_syscall(tid, 0);
        }
        Ok(())
    }

    /// Counts a call that a thread is entering. Returns a hit if the trigger fires now.
    fn observe(
        &self,
        state: &mut State,
        tid: Tid,
        entry: SyscallStop,
        operation: Operation,
    ) -> Option<Hit> {
        let is_data = operation.is_on_data();
        let Operation { call, text, absolute, renamed_from } = operation;
        let is_log = call == Call::Log;
        let subject = match is_log {
            true => subject::of_log_line(&text, &self.trace.nodes)?,
            false => subject::of_path(&text, &self.trace.nodes),
        };
        let point = Point { call, subject };
        state.listing.add(point.clone(), self.start.elapsed());
        let trigger = self.trigger.as_ref()?;
        let pattern = self.pattern.as_ref()?;
        let forms = [&*point.subject, &text, &absolute.to_string_lossy()];
        if call != trigger.call || !forms.iter().any(|form| pattern.matches(form)) {
            return None;
        }
        state.interference = match &self.trace.action {
            Action::Kill { tear: Some(_), .. } | Action::Fail { .. } if !is_data => return None,
            Action::Kill { tear: Some(seed), .. } => {
                Some(Interference::tear(tid, entry, &mut Rng::with_seed(*seed))?)
            }
            Action::Fail { failures, seed, .. } => {
                let rng = &mut Rng::with_seed(*seed);
                let threads = Vec::from_iter(state.threads.keys().copied());
                let possible =
                    |&failure| Interference::failure(failure, call, tid, entry, &threads, rng);
                Some(failures.iter().find_map(possible)?)
            }
            _ => None,
        };
        state.matches = state.matches.saturating_add(1);
        let when = if state.interference.is_some() { When::Before } else { trigger.when };
        let hit = Hit { when, point, path: (!is_log).then_some(text), renamed_from };
        match when {
            _ if state.matches < trigger.nth => None,
            When::Before => Some(hit),
            When::After => {
                state.pending.insert(tid, hit);
                None
            }
        }
    }

    /// Acts on a trigger. The thread `tid` is stopped at its call.
    fn fire(&self, state: &mut State, tid: Tid, hit: Hit) -> Result<()> {
        let kills = matches!(self.trace.action, Action::Kill { .. });
        let affected = state.threads.iter().filter(|(other, _)| kills || **other == tid);
        state.report.threads = affected.map(|(_, thread)| *thread).collect();
        let interference = state.interference.take();
        state.report.hit = Some(hit);
        state.report.interference = interference.as_ref().map(ToString::to_string);
        state.report_points();
        // The undo needs the report to start the service again, so it is written first. No thread
        // gets past its next system call meanwhile.
        self.save(state).inspect_err(|_| state.report.hit = None)?;
        let failed = |error| AgentError::new(format!("act on thread {tid}"), error);
        let interfered =
            interference.map_or(Ok(()), |interference| interference.apply(tid)).map_err(failed);
        match self.trace.action {
            Action::Kill { .. } => {
                for thread in &state.report.threads {
                    thread.signal_alone(Signal::SIGKILL)?;
                }
            }
            Action::Fail { .. } => ptrace::detach(tid, 0).map_err(failed)?,
            // Otherwise the stop would be reported again and again.
            _ => ptrace::consume(tid).map_err(failed)?,
        }
        interfered
    }
}
