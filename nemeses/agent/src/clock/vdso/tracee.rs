//! Stopping a process and running injected calls on one of its threads.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use super::arch::{self, Registers};
use super::error::Error;
use crate::sys::process::status_field;
use crate::sys::ptrace::{self, Tid, Wait};

/// The timeout for a thread to stop, which disk I/O or vfork can delay.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for an injected call.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// Signals caused by the thread's own instructions, which must not be blocked.
const SYNCHRONOUS: [i32; 6] =
    [libc::SIGILL, libc::SIGTRAP, libc::SIGBUS, libc::SIGFPE, libc::SIGSEGV, libc::SIGSYS];

/// The mask of all other signals, with signal `n` at bit `n - 1`.
const ASYNCHRONOUS: u64 = {
    let mut mask = u64::MAX;
    let mut index = 0;
    while index < SYNCHRONOUS.len() {
        mask &= !(1 << (SYNCHRONOUS[index] - 1));
        index += 1;
    }
    mask
};

/// Runs `work` on a temporary thread, whose exit makes the kernel detach any remaining tracees.
pub(super) fn as_tracer<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| match scope.spawn(work).join() {
        Ok(result) => result,
        Err(panic) => std::panic::resume_unwind(panic),
    })
}

/// Waits for a thread to stop or exit. Returns `None` on timeout.
fn wait(tid: Tid, within: Duration) -> io::Result<Option<Wait>> {
    /// A stop takes only microseconds, so spin before sleeping.
    const SPINS: u32 = 2000;
    let deadline = Instant::now() + within;
    let mut polls = 0;
    loop {
        match ptrace::poll(tid)? {
            Wait::Running if Instant::now() >= deadline => return Ok(None),
            Wait::Running if polls < SPINS => std::hint::spin_loop(),
            Wait::Running => std::thread::sleep(Duration::from_micros(100)),
            other => return Ok(Some(other)),
        }
        polls += 1;
    }
}

/// Brings a thread that was resumed, and did not trap as expected, to a stop in which its registers
/// can be restored. `state` is the result of the last [`wait`].
///
/// A thread that is frozen or starved would otherwise run the injected code after the tracer has
/// gone, and die of its SIGTRAP. So this has no time limit. It takes long only if the freezer has
/// struck between the trap and its report.
fn take_back(pid: u32, tid: Tid, mut state: Option<Wait>) -> io::Result<()> {
    if state.is_none() {
        ptrace::interrupt(tid)?;
    }
    let mut owes_stop = false;
    loop {
        match state {
            None | Some(Wait::Running) => {}
            Some(Wait::Gone) => return Ok(()),
            Some(stop) => {
                owes_stop |= stop == Wait::Signal(libc::SIGSTOP);
                if !has_pending_trap(pid, tid) {
                    break;
                }
                // The signal is reported before the thread executes anything.
                ptrace::resume(tid, 0)?;
            }
        }
        state = wait(tid, CALL_TIMEOUT)?;
    }
    if owes_stop { ptrace::signal(pid, tid, libc::SIGSTOP) } else { Ok(()) }
}

fn has_pending_trap(pid: u32, tid: Tid) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/task/{tid}/status")).unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigPnd:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (libc::SIGTRAP - 1)) != 0)
}

/// Stopped threads of a process. They resume on drop.
pub(super) struct Stopped {
    pid: u32,
    threads: BTreeSet<Tid>,
}

impl Stopped {
    /// Stops every thread.
    pub(super) fn all(pid: u32) -> Result<Self, Error> {
        let mut stopped = Self { pid, threads: BTreeSet::new() };
        let mut ended = BTreeSet::new();
        // Running threads can spawn more, so repeat until no new one appears.
        loop {
            let new: Vec<Tid> = tids(pid)?
                .into_iter()
                .filter(|tid| !stopped.threads.contains(tid) && !ended.contains(tid))
                .collect();
            if new.is_empty() {
                break;
            }
            for tid in new {
                if !stopped.stop(tid)? {
                    ended.insert(tid);
                }
            }
        }
        if stopped.threads.is_empty() { Err(Error::Gone { pid }) } else { Ok(stopped) }
    }

    /// Stops one thread, the first if possible.
    pub(super) fn one(pid: u32) -> Result<Self, Error> {
        let mut stopped = Self { pid, threads: BTreeSet::new() };
        for tid in tids(pid)? {
            if stopped.stop(tid)? {
                return Ok(stopped);
            }
        }
        Err(Error::Gone { pid })
    }

    /// Stops a thread; `false` if it has ended.
    fn stop(&mut self, tid: Tid) -> Result<bool, Error> {
        let failed = self.failed("stop a thread");
        match ptrace::seize(tid) {
            Err(error) if error.raw_os_error() == Some(libc::ESRCH) => return Ok(false),
            // Zombie threads also give EPERM.
            Err(error) if error.raw_os_error() == Some(libc::EPERM) => {
                return if is_zombie(self.pid, tid) {
                    Ok(false)
                } else {
                    Err(Error::NotAllowed { pid: self.pid, tracer: tracer(self.pid) })
                };
            }
            other => other.map_err(&failed)?,
        }
        ptrace::interrupt(tid).map_err(&failed)?;
        loop {
            match wait(tid, STOP_TIMEOUT).map_err(&failed)? {
                Some(Wait::Stop) => break,
                // A signal was on its way: it is delivered, and the stop comes next.
                Some(Wait::Signal(signal)) => ptrace::resume(tid, signal).map_err(&failed)?,
                Some(Wait::Gone) => return Ok(false),
                Some(Wait::Running) | None => return Err(Error::Stuck { pid: self.pid }),
            }
        }
        self.threads.insert(tid);
        Ok(true)
    }

    /// Moves all threads out of `ranges`, so that the code there can be changed. Returns `false` if
    /// that is not possible now.
    pub(super) fn clear(&self, ranges: &[Range<u64>]) -> Result<bool, Error> {
        for tid in &self.threads {
            if !self.step_out(*tid, ranges).map_err(self.failed("inspect a thread"))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Single-steps a thread out of `ranges`. Returns `false` if that takes too long, or if a
    /// signal frame on its stack would return there.
    fn step_out(&self, tid: Tid, ranges: &[Range<u64>]) -> io::Result<bool> {
        /// Reading the clock takes a few hundred instructions.
        const STEPS_MAX: u32 = 5000;
        /// Enough for the largest signal frame and a handler's own frames.
        const STACK_SCAN_BYTES: usize = 16 << 10;
        let hit = |address: u64| ranges.iter().any(|range| range.contains(&address));
        let (at, _) = arch::position(&ptrace::registers(tid)?);
        if hit(at) {
            let blocked = ptrace::blocked(tid)?;
            ptrace::set_blocked(tid, blocked | ASYNCHRONOUS)?;
            let left = (|| {
                for _ in 0..STEPS_MAX {
                    ptrace::step(tid)?;
                    let state = wait(tid, CALL_TIMEOUT)?;
                    if state != Some(Wait::Signal(libc::SIGTRAP)) {
                        return take_back(self.pid, tid, state).map(|()| false);
                    }
                    if !hit(arch::position(&ptrace::registers(tid)?).0) {
                        return Ok(true);
                    }
                }
                Ok(false)
            })();
            ptrace::set_blocked(tid, blocked)?;
            if !matches!(left, Ok(true)) {
                return left;
            }
        }
        let (_, stack) = arch::position(&ptrace::registers(tid)?);
        let memory = File::open(format!("/proc/{}/mem", self.pid))?;
        let mut words = vec![0; STACK_SCAN_BYTES];
        let read = memory.read_at(&mut words, stack & !7).unwrap_or(0);
        let words = words[..read].chunks_exact(8).filter_map(|word| word.try_into().ok());
        let words: Vec<u64> = words.map(u64::from_le_bytes).collect();
        let interrupted = |index| hit(words[index]) && arch::is_saved_position(&words[index..]);
        Ok(!(0..words.len()).any(interrupted))
    }

    fn failed(&self, attempted: &'static str) -> impl Fn(io::Error) -> Error + use<> {
        let pid = self.pid;
        move |source| Error::Trace { pid, attempted, source }
    }

    /// Borrows a stopped thread.
    pub(super) fn borrow(&mut self) -> Result<Borrowed<'_>, Error> {
        let tid = *self.threads.first().ok_or(Error::Gone { pid: self.pid })?;
        let failed = self.failed("borrow a thread");
        let saved = ptrace::registers(tid).map_err(&failed)?;
        let blocked = ptrace::blocked(tid).map_err(&failed)?;
        ptrace::set_blocked(tid, blocked | ASYNCHRONOUS).map_err(failed)?;
        Ok(Borrowed { stopped: self, tid, saved, blocked, deferred: Vec::new() })
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        for tid in &self.threads {
            // One that was killed meanwhile is gone already.
            let _ = ptrace::detach(*tid);
        }
    }
}

/// A thread that runs injected calls. Its registers and signal mask are restored on drop.
pub(super) struct Borrowed<'a> {
    stopped: &'a mut Stopped,
    tid: Tid,
    saved: Registers,
    blocked: u64,
    /// Unblockable signals that arrived meanwhile and are re-sent on drop.
    deferred: Vec<i32>,
}

/// Clock readings from just before and just after a call.
pub(super) struct Span<T> {
    pub(super) before: T,
    pub(super) after: T,
}

impl Borrowed<'_> {
    fn failed(&self, attempted: &'static str) -> impl Fn(io::Error) -> Error + use<> {
        self.stopped.failed(attempted)
    }

    /// Writes to the process's memory, even to read-only pages.
    pub(super) fn write(&self, address: u64, bytes: &[u8]) -> Result<(), Error> {
        let failed = self.failed("write into the memory");
        for (index, chunk) in bytes.chunks(8).enumerate() {
            let at = address + 8 * index as u64;
            let mut word = [0; 8];
            if chunk.len() < 8 {
                word = self.read(at)?;
            }
            word[..chunk.len()].copy_from_slice(chunk);
            ptrace::poke(self.tid, at, u64::from_le_bytes(word)).map_err(&failed)?;
        }
        Ok(())
    }

    /// Reads bytes of the process.
    pub(super) fn read<const N: usize>(&self, address: u64) -> Result<[u8; N], Error> {
        let failed = self.failed("read the memory");
        let memory = File::open(format!("/proc/{}/mem", self.stopped.pid));
        let mut bytes = [0; N];
        let memory = memory.map_err(&failed)?;
        memory.read_exact_at(&mut bytes, address).map_err(failed)?;
        Ok(bytes)
    }

    /// Injects a system call through the instruction at `instruction`.
    pub(super) fn system_call(
        &mut self,
        instruction: u64,
        name: &'static str,
        number: libc::c_long,
        arguments: [u64; 6],
    ) -> Result<u64, Error> {
        let mut registers = self.saved;
        arch::prepare_system_call(&mut registers, instruction, number, arguments);
        ptrace::set_registers(self.tid, &registers).map_err(self.failed("set registers"))?;
        self.run_to_trap(ptrace::step)?;
        let registers = ptrace::registers(self.tid).map_err(self.failed("read registers"))?;
        let result = arch::returned(&registers);
        if (-4095..0).contains(&result) {
            let source = io::Error::from_raw_os_error(-result as i32);
            return Err(Error::Call { pid: self.stopped.pid, name, source });
        }
        Ok(result as u64)
    }

    /// Has the thread call a function, on a stack that ends at `stack_end`, to return to a
    /// breakpoint at `return_to`. `clock` is read just before and just after.
    pub(super) fn call<T>(
        &mut self,
        function: u64,
        arguments: [u64; 2],
        stack_end: u64,
        return_to: u64,
        clock: impl Fn() -> T,
    ) -> Result<(i64, Span<T>), Error> {
        let mut registers = self.saved;
        arch::prepare_call(&mut registers, function, arguments, stack_end, return_to);
        if let Some(at) = arch::return_on_stack(stack_end) {
            self.write(at, &return_to.to_le_bytes())?;
        }
        ptrace::set_registers(self.tid, &registers).map_err(self.failed("set registers"))?;
        let before = clock();
        self.run_to_trap(|tid| ptrace::resume(tid, 0))?;
        let after = clock();
        let registers = ptrace::registers(self.tid).map_err(self.failed("read registers"))?;
        let (at, _) = arch::position(&registers);
        if !(return_to..=return_to + 4).contains(&at) {
            return Err(Error::UnexpectedStop { pid: self.stopped.pid, at });
        }
        Ok((arch::returned(&registers), Span { before, after }))
    }

    /// Runs the thread until its next SIGTRAP.
    fn run_to_trap(&mut self, start: impl Fn(Tid) -> io::Result<()>) -> Result<(), Error> {
        start(self.tid).map_err(self.failed("resume a thread"))?;
        loop {
            match wait(self.tid, CALL_TIMEOUT).map_err(self.failed("wait for a thread"))? {
                Some(Wait::Signal(libc::SIGTRAP)) => return Ok(()),
                Some(Wait::Signal(signal)) if SYNCHRONOUS.contains(&signal) => {
                    return Err(Error::Faulted { pid: self.stopped.pid, signal });
                }
                Some(Wait::Signal(signal)) => self.deferred.push(signal),
                // Finish the call even if the process has received SIGSTOP.
                Some(Wait::Stop) => {}
                Some(Wait::Gone) => return Err(Error::Gone { pid: self.stopped.pid }),
                Some(Wait::Running) | None => {
                    let pid = self.stopped.pid;
                    take_back(pid, self.tid, None).map_err(self.failed("stop a thread"))?;
                    return Err(Error::Stuck { pid });
                }
            }
            start(self.tid).map_err(self.failed("resume a thread"))?;
        }
    }
}

impl Drop for Borrowed<'_> {
    fn drop(&mut self) {
        // These fail only if the thread has been killed.
        let _ = ptrace::set_registers(self.tid, &self.saved);
        let _ = ptrace::set_blocked(self.tid, self.blocked);
        for signal in &self.deferred {
            let _ = ptrace::signal(self.stopped.pid, self.tid, *signal);
        }
    }
}

/// Lists a process's threads, starting with the main thread.
fn tids(pid: u32) -> Result<Vec<Tid>, Error> {
    let gone = |_| Error::Gone { pid };
    let entries = fs::read_dir(format!("/proc/{pid}/task")).map_err(gone)?;
    let mut tids: Vec<Tid> =
        entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    tids.sort_by_key(|tid| (*tid != pid as Tid, *tid));
    Ok(tids)
}

fn is_zombie(pid: u32, tid: Tid) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/task/{tid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_none_or(|(_, rest)| rest.starts_with(['Z', 'X']))
}

/// Returns the pid of a process's tracer, or 0.
fn tracer(pid: u32) -> u32 {
    status_field(pid, "TracerPid").and_then(|text| text.parse().ok()).unwrap_or(0)
}
