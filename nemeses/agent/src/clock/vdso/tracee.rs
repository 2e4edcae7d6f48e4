//! Stopping a process and injecting system calls into one of its threads.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use libc::user_regs_struct as Registers;

use super::error::Error;
use crate::Process;
use crate::sys::procfs::{self, status_field, status_mask};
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
/// can be restored.
///
/// A thread that is frozen or starved would otherwise run the injected code after the tracer has
/// gone, and die of its SIGTRAP. So this has no time limit. It takes long only if the freezer has
/// struck between the trap and its report.
fn take_back(pid: u32, tid: Tid) -> io::Result<()> {
    ptrace::interrupt(tid)?;
    let mut owes_stop = false;
    loop {
        match wait(tid, CALL_TIMEOUT)? {
            None | Some(Wait::Running) => {}
            Some(Wait::Gone) => return Ok(()),
            Some(stop) => {
                owes_stop |= stop == Wait::Signal(libc::SIGSTOP);
                let pending = status_mask(tid, "SigPnd").unwrap_or(0);
                let has_pending_trap = pending & (1 << (libc::SIGTRAP - 1)) != 0;
                if !has_pending_trap {
                    break;
                }
                // The signal is reported before the thread executes anything.
                ptrace::resume(tid, 0)?;
            }
        }
    }
    if owes_stop { ptrace::signal(pid, tid, libc::SIGSTOP) } else { Ok(()) }
}

/// Stopped threads of a process. They resume on drop.
pub(in crate::clock) struct Stopped {
    pid: u32,
    threads: BTreeSet<Tid>,
}

impl Stopped {
    /// Stops every thread.
    pub(in crate::clock) fn all(pid: u32) -> Result<Self, Error> {
        let mut stopped = Self { pid, threads: BTreeSet::new() };
        let mut ended = BTreeSet::new();
        // Running threads can spawn more, so repeat until no new one appears.
        loop {
            let mut new = Vec::from_iter(procfs::threads(pid).map(u32::cast_signed));
            if new.is_empty() {
                return Err(Error::Gone { pid });
            }
            new.retain(|tid| !stopped.threads.contains(tid) && !ended.contains(tid));
            // The main thread comes first.
            new.sort_by_key(|tid| (*tid != pid as Tid, *tid));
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

    pub(in crate::clock) fn first_thread(&self) -> Tid {
        *self.threads.first().expect("a stopped process has a thread")
    }

    /// Goes on tracing the threads and all that they create. Each reports a new stop.
    pub(in crate::clock) fn keep_tracing(mut self) {
        for tid in std::mem::take(&mut self.threads) {
            // This fails only if the thread has been killed, which is reported as an event.
            let _ = ptrace::follow_descendants(tid).and_then(|()| ptrace::stop_again(tid));
        }
    }

    /// Stops a thread; `false` if it has ended.
    fn stop(&mut self, tid: Tid) -> Result<bool, Error> {
        let failed = failed(self.pid, "stop a thread");
        match ptrace::seize(tid) {
            Err(error) if error.raw_os_error() == Some(libc::ESRCH) => return Ok(false),
            // Zombie threads also give EPERM.
            Err(error) if error.raw_os_error() == Some(libc::EPERM) => {
                return if Process::of(tid.cast_unsigned()).is_none() {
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
}

pub(super) fn failed(pid: u32, attempted: &'static str) -> impl Fn(io::Error) -> Error {
    move |source| Error::Trace { pid, attempted, source }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        for tid in &self.threads {
            // One that was killed meanwhile is gone already.
            let _ = ptrace::detach(*tid, 0);
        }
    }
}

/// A thread that runs injected calls. Its registers and signal mask are restored on drop.
pub(super) struct Borrowed {
    pub(super) pid: u32,
    pub(super) tid: Tid,
    /// The address of a system call instruction in its process.
    instruction: u64,
    saved: Registers,
    blocked: u64,
    /// Unblockable signals that arrived meanwhile and are re-sent on drop.
    deferred: Vec<i32>,
}

impl Borrowed {
    /// Borrows a thread that is stopped outside a system call.
    pub(super) fn new(tid: Tid, instruction: u64) -> Result<Self, Error> {
        let pid = status_field(tid, "Tgid").and_then(|pid| pid.parse().ok());
        let pid = pid.ok_or(Error::Gone { pid: tid.cast_unsigned() })?;
        let failed = failed(pid, "borrow a thread");
        let saved = ptrace::registers(tid).map_err(&failed)?;
        let blocked = ptrace::blocked(tid).map_err(&failed)?;
        ptrace::set_blocked(tid, blocked | ASYNCHRONOUS).map_err(failed)?;
        Ok(Self { pid, tid, instruction, saved, blocked, deferred: Vec::new() })
    }

    /// Writes to the process's memory, even to read-only pages. The last word is padded with zeros.
    pub(super) fn write(&self, address: u64, bytes: &[u8]) -> Result<(), Error> {
        for (chunk, at) in bytes.chunks(8).zip((address..).step_by(8)) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            ptrace::poke(self.tid, at, u64::from_le_bytes(word))
                .map_err(failed(self.pid, "write into the memory"))?;
        }
        Ok(())
    }

    /// Injects a system call.
    pub(super) fn system_call(
        &mut self,
        name: &'static str,
        number: libc::c_long,
        arguments: &[u64],
    ) -> Result<u64, Error> {
        let pid = self.pid;
        // An `orig_rax` of -1 prevents the kernel from restarting an interrupted system call.
        let mut registers = Registers {
            orig_rax: u64::MAX,
            rip: self.instruction,
            rax: number as u64,
            ..self.saved
        };
        for (position, argument) in arguments.iter().enumerate() {
            *ptrace::argument(&mut registers, position) = *argument;
        }
        ptrace::set_registers(self.tid, &registers).map_err(failed(pid, "set registers"))?;
        self.step()?;
        let result = ptrace::registers(self.tid).map_err(failed(pid, "read registers"))?.rax as i64;
        if (-4095..0).contains(&result) {
            let source = io::Error::from_raw_os_error(-result as i32);
            return Err(Error::Call { pid, name, source });
        }
        Ok(result as u64)
    }

    /// Runs one instruction.
    fn step(&mut self) -> Result<(), Error> {
        let Self { pid, tid, .. } = *self;
        loop {
            ptrace::step(tid).map_err(failed(pid, "resume a thread"))?;
            match wait(tid, CALL_TIMEOUT).map_err(failed(pid, "wait for a thread"))? {
                Some(Wait::Signal(libc::SIGTRAP)) => return Ok(()),
                Some(Wait::Signal(signal)) if SYNCHRONOUS.contains(&signal) => {
                    return Err(Error::Faulted { pid, signal });
                }
                Some(Wait::Signal(signal)) => self.deferred.push(signal),
                // Finish the call even if the process has received SIGSTOP.
                Some(Wait::Stop) => {}
                Some(Wait::Gone) => return Err(Error::Gone { pid }),
                Some(Wait::Running) | None => {
                    take_back(pid, tid).map_err(failed(pid, "stop a thread"))?;
                    return Err(Error::Stuck { pid });
                }
            }
        }
    }
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        // These fail only if the thread has been killed.
        let _ = ptrace::set_registers(self.tid, &self.saved);
        let _ = ptrace::set_blocked(self.tid, self.blocked);
        for signal in &self.deferred {
            let _ = ptrace::signal(self.pid, self.tid, *signal);
        }
    }
}

/// Returns the pid of a process's tracer, or 0.
fn tracer(pid: u32) -> u32 {
    status_field(pid, "TracerPid").and_then(|text| text.parse().ok()).unwrap_or(0)
}
