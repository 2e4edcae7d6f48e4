//! Wrappers for ptrace(2) and waitpid(2). Those of the nix crate would lose real-time signals.

#![expect(unsafe_code, reason = "ptrace takes untyped pointers; every call of it is in this file")]

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use std::time::Duration;

use libc::user_regs_struct as Registers;

use super::process::{Process, wait_until};
use super::procfs::status_field;

/// A thread id.
pub(crate) type Tid = libc::pid_t;

/// The state of a traced thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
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
pub(crate) fn seize(tid: Tid) -> io::Result<()> {
    request(libc::PTRACE_SEIZE, tid, 0, 0)
}

pub(crate) fn interrupt(tid: Tid) -> io::Result<()> {
    request(libc::PTRACE_INTERRUPT, tid, 0, 0)
}

/// Resumes a thread, delivering `signal` unless it is 0.
pub(crate) fn resume(tid: Tid, signal: i32) -> io::Result<()> {
    request(libc::PTRACE_CONT, tid, 0, signal as u64)
}

pub(crate) fn step(tid: Tid) -> io::Result<()> {
    request(libc::PTRACE_SINGLESTEP, tid, 0, 0)
}

/// Detaches from a stopped thread, delivering `signal` unless it is 0.
pub(crate) fn detach(tid: Tid, signal: i32) -> io::Result<()> {
    request(libc::PTRACE_DETACH, tid, 0, signal as u64)
}

/// Writes a word of memory, even to a read-only page.
pub(crate) fn poke(tid: Tid, address: u64, word: u64) -> io::Result<()> {
    request(libc::PTRACE_POKEDATA, tid, address, word)
}

/// Polls a thread's state without blocking.
pub(crate) fn poll(tid: Tid) -> io::Result<Wait> {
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
pub(crate) fn registers(tid: Tid) -> io::Result<Registers> {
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
pub(crate) fn set_registers(tid: Tid, registers: &Registers) -> io::Result<()> {
    let mut part = libc::iovec {
        iov_base: std::ptr::from_ref(registers).cast_mut().cast(),
        iov_len: std::mem::size_of::<Registers>(),
    };
    // SAFETY: the kernel only reads `registers`.
    check(unsafe { libc::ptrace(libc::PTRACE_SETREGSET, tid, NT_PRSTATUS, &raw mut part) })
}

/// Returns the register of one of the six arguments of a system call.
pub(crate) fn argument(registers: &mut Registers, position: usize) -> &mut u64 {
    let Registers { rdi, rsi, rdx, r10, r8, r9, .. } = registers;
    [rdi, rsi, rdx, r10, r8, r9].into_iter().nth(position).expect("one of six")
}

/// The signals a stopped thread has blocked, signal `n` as bit `n - 1`.
pub(crate) fn blocked(tid: Tid) -> io::Result<u64> {
    let mut mask = 0_u64;
    let size = std::mem::size_of_val(&mask);
    // SAFETY: the kernel writes `size` bytes to `mask`, which outlives the call.
    check(unsafe { libc::ptrace(libc::PTRACE_GETSIGMASK, tid, size, &raw mut mask) })?;
    Ok(mask)
}

/// Sets the signals a stopped thread has blocked.
pub(crate) fn set_blocked(tid: Tid, mask: u64) -> io::Result<()> {
    let size = std::mem::size_of_val(&mask);
    // SAFETY: the kernel reads `size` bytes of `mask`, which outlives the call.
    check(unsafe { libc::ptrace(libc::PTRACE_SETSIGMASK, tid, size, &raw const mask) })
}

/// Sends a signal to one thread of a process.
pub(crate) fn signal(pid: u32, tid: Tid, signal: i32) -> io::Result<()> {
    // SAFETY: tgkill takes three integers and touches no memory.
    check(unsafe { libc::syscall(libc::SYS_tgkill, pid as libc::pid_t, tid, signal) })
}

/// An event of a thread that is traced with [`seize_with_descendants`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    /// The thread is entering or leaving a system call.
    Syscall,
    /// A signal is about to be delivered.
    Signal(i32),
    /// Its process was stopped by a signal such as SIGSTOP.
    GroupStop,
    /// It was interrupted or continued, or is new.
    Interrupted,
    /// It has created a thread or a process.
    Fork,
    /// It is about to return to a new program.
    Exec,
    Exit,
}

/// The place of a thread in a system call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SyscallStop {
    Entry {
        number: u64,
        arguments: [u64; 6],
    },
    Exit {
        /// A negated `errno` for an error.
        result: i64,
    },
    /// The thread is not at a system call.
    None,
}

const FOLLOW_DESCENDANTS: i32 = libc::PTRACE_O_TRACESYSGOOD
    | libc::PTRACE_O_TRACECLONE
    | libc::PTRACE_O_TRACEFORK
    | libc::PTRACE_O_TRACEVFORK
    | libc::PTRACE_O_TRACEEXEC;

/// Like [`seize`], and also attaches to all threads and processes that the thread creates.
pub(crate) fn seize_with_descendants(tid: Tid) -> io::Result<()> {
    request(libc::PTRACE_SEIZE, tid, 0, FOLLOW_DESCENDANTS as u64)
}

/// Does the same for a thread that has been seized and is stopped.
pub(crate) fn follow_descendants(tid: Tid) -> io::Result<()> {
    request(libc::PTRACE_SETOPTIONS, tid, 0, FOLLOW_DESCENDANTS as u64)
}

/// Resumes a thread so that it reports [`Event::Interrupted`] or [`Event::GroupStop`] before it runs
/// any instruction.
pub(crate) fn stop_again(tid: Tid) -> io::Result<()> {
    interrupt(tid).and_then(|()| resume(tid, 0))
}

/// Like [`resume`], but the thread stops again when it enters or leaves a system call.
pub(crate) fn resume_to_syscall(tid: Tid, signal: i32) -> io::Result<()> {
    request(libc::PTRACE_SYSCALL, tid, 0, signal as u64)
}

/// Leaves a thread in its group stop, which SIGCONT ends as usual.
pub(crate) fn listen(tid: Tid) -> io::Result<()> {
    request(libc::PTRACE_LISTEN, tid, 0, 0)
}

/// Waits for an event of any thread that the calling thread traces; `None` if there are none.
///
/// The event is reported again until the thread is resumed or [`consume`] is called. That way the
/// kernel still delivers a pending signal if the tracer is killed.
pub(crate) fn next_event() -> io::Result<Option<(Tid, Event)>> {
    match event(None, 0) {
        Err(error) if error.raw_os_error() == Some(libc::ECHILD) => Ok(None),
        result => result,
    }
}

/// Like [`next_event`], but returns `None` rather than wait, and fails with `ECHILD` if there are no threads.
pub(crate) fn pending_event() -> io::Result<Option<(Tid, Event)>> {
    event(None, libc::WNOHANG)
}

/// Returns the pending event of one thread, if it has any.
pub(crate) fn pending_event_of(tid: Tid) -> Option<Event> {
    Some(event(Some(tid), libc::WNOHANG).ok()??.1)
}

fn event(of: Option<Tid>, flags: i32) -> io::Result<Option<(Tid, Event)>> {
    let (selector, id) = of.map_or((libc::P_ALL, 0), |tid| (libc::P_PID, tid.cast_unsigned()));
    // SAFETY: the structure consists of plain numbers, for which zero is a value.
    let mut info: libc::siginfo_t = unsafe { std::mem::zeroed() };
    let flags = flags | libc::WEXITED | libc::WNOWAIT | libc::__WALL | libc::__WNOTHREAD;
    // SAFETY: `info` outlives the call.
    while unsafe { libc::waitid(selector, id, &raw mut info, flags) } == -1 {
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }
    // SAFETY: waitid has filled in the fields of a SIGCHLD.
    let (tid, status) = unsafe { (info.si_pid(), info.si_status()) };
    let event = match (status >> 8, status & 0xff) {
        _ if tid == 0 => return Ok(None),
        _ if info.si_code != libc::CLD_TRAPPED => Event::Exit,
        (0, signal) if signal == libc::SIGTRAP | 0x80 => Event::Syscall,
        (0, signal) => Event::Signal(signal),
        (libc::PTRACE_EVENT_STOP, libc::SIGTRAP) => Event::Interrupted,
        (libc::PTRACE_EVENT_STOP, _) => Event::GroupStop,
        (libc::PTRACE_EVENT_EXEC, _) => Event::Exec,
        _ => Event::Fork,
    };
    Ok(Some((tid, event)))
}

/// Waits for the next event of a thread and discards it. A stopped thread stays stopped.
pub(crate) fn consume(tid: Tid) -> io::Result<()> {
    // SAFETY: a null pointer asks for no status.
    check(unsafe { libc::waitpid(tid, std::ptr::null_mut(), libc::__WALL) }.into())
}

/// Returns the system call at which a thread is stopped.
pub(crate) fn syscall_stop(tid: Tid) -> io::Result<SyscallStop> {
    // SAFETY: the structure consists of plain numbers, for which zero is a value.
    let mut info: libc::ptrace_syscall_info = unsafe { std::mem::zeroed() };
    let size = std::mem::size_of_val(&info);
    // SAFETY: the kernel writes at most `size` bytes to `info`, which outlives the call.
    check(unsafe { libc::ptrace(libc::PTRACE_GET_SYSCALL_INFO, tid, size, &raw mut info) })?;
    // SAFETY: any bytes are a value of either variant, and `op` tells which one is meaningful.
    let (entry, exit) = unsafe { (info.u.entry, info.u.exit) };
    Ok(match info.op {
        libc::PTRACE_SYSCALL_INFO_ENTRY => {
            SyscallStop::Entry { number: entry.nr, arguments: entry.args }
        }
        libc::PTRACE_SYSCALL_INFO_EXIT => SyscallStop::Exit { result: exit.sval },
        _ => SyscallStop::None,
    })
}

/// Reads up to `length` bytes of a thread's memory, stopping at the first page that is not mapped.
pub(crate) fn read_memory(tid: Tid, address: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0_u8; length];
    let local = libc::iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: length };
    let remote = libc::iovec { iov_base: address as *mut libc::c_void, iov_len: length };
    // SAFETY: the kernel writes at most `length` bytes to `bytes`. `remote` is never dereferenced
    // in this process.
    let read = unsafe { libc::process_vm_readv(tid, &raw const local, 1, &raw const remote, 1, 0) };
    bytes.truncate(usize::try_from(read).unwrap_or(0));
    bytes
}

/// Writes to a thread's memory, where the thread itself could.
pub(crate) fn write_memory(tid: Tid, address: u64, bytes: &[u8]) -> io::Result<()> {
    let local = libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
    let remote = libc::iovec { iov_base: address as *mut libc::c_void, iov_len: bytes.len() };
    // SAFETY: the kernel only reads `bytes`. `remote` is never dereferenced in this process.
    let written =
        unsafe { libc::process_vm_writev(tid, &raw const local, 1, &raw const remote, 1, 0) };
    check(written as libc::c_long)
}

/// Makes the system call that a stopped thread is entering do nothing and return `result`, which is
/// a negated `errno` for an error. That holds even if the tracer then dies.
///
/// A seccomp filter, which most containers have, sees the skipped call as an unknown one, and sets an error of
/// its own. Such a thread is taken to the end of the call, and gets the result there.
pub(crate) fn skip_syscall(tid: Tid, result: i64) -> io::Result<()> {
    const EXIT_TIME: Duration = Duration::from_secs(10);
    let pid = tid.cast_unsigned();
    replace_syscall(tid, result)?;
    let is_filtered = status_field(pid, "Seccomp").is_some_and(|mode| mode != "0");
    if !is_filtered || !matches!(syscall_stop(tid)?, SyscallStop::Entry { .. }) {
        return Ok(());
    }
    resume_to_syscall(tid, 0)?;
    wait_until(EXIT_TIME, || pending_event_of(tid).is_some() || Process::of(pid).is_none());
    replace_syscall(tid, result)
}

fn replace_syscall(tid: Tid, result: i64) -> io::Result<()> {
    set_registers(tid, &Registers { orig_rax: u64::MAX, rax: result as u64, ..registers(tid)? })
}

/// Makes a stopped thread enter another system call, with the same arguments.
pub(crate) fn change_syscall(tid: Tid, number: u64) -> io::Result<()> {
    set_registers(tid, &Registers { orig_rax: number, ..registers(tid)? })
}

/// Duplicates a descriptor of a traced thread, as dup(2) would there. Needs Linux 5.6.
pub(crate) fn duplicate_descriptor(tid: Tid, fd: u64) -> io::Result<File> {
    // SAFETY: a result that is no error is a new descriptor, which nothing else owns.
    let own = |result| check(result).map(|()| unsafe { File::from_raw_fd(result as RawFd) });
    let pid = status_field(tid, "Tgid").and_then(|pid| pid.parse::<Tid>().ok());
    // SAFETY: pidfd_open takes two numbers and touches no memory.
    let process = own(unsafe { libc::syscall(libc::SYS_pidfd_open, pid.unwrap_or(tid), 0) })?;
    // SAFETY: pidfd_getfd takes three numbers and touches no memory.
    own(unsafe { libc::syscall(libc::SYS_pidfd_getfd, process.as_raw_fd(), fd as RawFd, 0) })
}
