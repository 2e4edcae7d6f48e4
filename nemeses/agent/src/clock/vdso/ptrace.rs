//! Wrappers for ptrace(2) and waitpid(2). Those of the nix crate would lose real-time signals.

#![expect(unsafe_code, reason = "ptrace takes untyped pointers; every call of it is in this file")]

use std::io;

use super::arch::Registers;

/// A thread id.
pub(super) type Tid = libc::pid_t;

/// The state of a traced thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    Running,
    /// A signal-delivery stop.
    Signal(i32),
    /// An interrupt stop or a group stop.
    Stop,
    Gone,
}

fn check(result: libc::c_long) -> io::Result<()> {
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// A request whose arguments are plain numbers.
fn request(request: libc::c_uint, tid: Tid, address: u64, data: u64) -> io::Result<()> {
    // SAFETY: the requests made through this function take numbers, or addresses of the other
    // process: nothing of this one is read or written.
    check(unsafe { libc::ptrace(request, tid, address, data) })
}

/// Attaches without stopping the thread. Tracing ends when the calling thread exits.
pub(super) fn seize(tid: Tid) -> io::Result<()> {
    request(libc::PTRACE_SEIZE, tid, 0, 0)
}

pub(super) fn interrupt(tid: Tid) -> io::Result<()> {
    request(libc::PTRACE_INTERRUPT, tid, 0, 0)
}

/// Resumes a thread, delivering `signal` unless it is 0.
pub(super) fn resume(tid: Tid, signal: i32) -> io::Result<()> {
    request(libc::PTRACE_CONT, tid, 0, signal as u64)
}

pub(super) fn step(tid: Tid) -> io::Result<()> {
    request(libc::PTRACE_SINGLESTEP, tid, 0, 0)
}

pub(super) fn detach(tid: Tid) -> io::Result<()> {
    request(libc::PTRACE_DETACH, tid, 0, 0)
}

/// Writes a word of memory, even to a read-only page.
pub(super) fn poke(tid: Tid, address: u64, word: u64) -> io::Result<()> {
    request(libc::PTRACE_POKEDATA, tid, address, word)
}

/// Polls a thread's state without blocking.
pub(super) fn poll(tid: Tid) -> io::Result<Wait> {
    let mut status = 0;
    // SAFETY: `status` outlives the call.
    match unsafe { libc::waitpid(tid, &raw mut status, libc::WNOHANG | libc::__WALL) } {
        0 => Ok(Wait::Running),
        -1 => match io::Error::last_os_error() {
            error if error.raw_os_error() == Some(libc::ECHILD) => Ok(Wait::Gone),
            error => Err(error),
        },
        _ if !libc::WIFSTOPPED(status) => Ok(Wait::Gone),
        _ if status >> 16 == 0 => Ok(Wait::Signal(libc::WSTOPSIG(status))),
        _ => Ok(Wait::Stop),
    }
}

/// The number of the kernel's set of general registers.
const NT_PRSTATUS: u64 = 1;

/// The registers of a stopped thread.
pub(super) fn registers(tid: Tid) -> io::Result<Registers> {
    // SAFETY: the registers are plain numbers, for which zero is a value.
    let mut registers: Registers = unsafe { std::mem::zeroed() };
    let mut part = libc::iovec {
        iov_base: (&raw mut registers).cast(),
        iov_len: std::mem::size_of::<Registers>(),
    };
    // SAFETY: the kernel writes at most `iov_len` bytes to `registers`, which outlives the call.
    check(unsafe { libc::ptrace(libc::PTRACE_GETREGSET, tid, NT_PRSTATUS, &raw mut part) })?;
    Ok(registers)
}

/// Sets the registers of a stopped thread.
pub(super) fn set_registers(tid: Tid, registers: &Registers) -> io::Result<()> {
    let mut part = libc::iovec {
        iov_base: std::ptr::from_ref(registers).cast_mut().cast(),
        iov_len: std::mem::size_of::<Registers>(),
    };
    // SAFETY: the kernel only reads `registers`.
    check(unsafe { libc::ptrace(libc::PTRACE_SETREGSET, tid, NT_PRSTATUS, &raw mut part) })
}

/// The signals a stopped thread has blocked, signal `n` as bit `n - 1`.
pub(super) fn blocked(tid: Tid) -> io::Result<u64> {
    let mut mask = 0_u64;
    let size = std::mem::size_of_val(&mask);
    // SAFETY: the kernel writes `size` bytes to `mask`, which outlives the call.
    check(unsafe { libc::ptrace(libc::PTRACE_GETSIGMASK, tid, size, &raw mut mask) })?;
    Ok(mask)
}

/// Sets the signals a stopped thread has blocked.
pub(super) fn set_blocked(tid: Tid, mask: u64) -> io::Result<()> {
    let size = std::mem::size_of_val(&mask);
    // SAFETY: the kernel reads `size` bytes of `mask`, which outlives the call.
    check(unsafe { libc::ptrace(libc::PTRACE_SETSIGMASK, tid, size, &raw const mask) })
}

/// Sends a signal to one thread of a process.
pub(super) fn signal(pid: u32, tid: Tid, signal: i32) -> io::Result<()> {
    // SAFETY: tgkill takes three integers and touches no memory.
    check(unsafe { libc::syscall(libc::SYS_tgkill, pid as libc::pid_t, tid, signal) })
}
