//! Makes the deadlines that a thread gives to the kernel follow the thread's own clocks.
//!
//! Say that a process's monotonic clock is 3 s behind. At 100 s on that clock it asks `futex` to wait
//! until 101 s. The kernel is at 103 s, and would time out at once. So the call gets 104 s instead. On a
//! clock that runs at half its rate, a sleep of 1 s likewise becomes one of 2 s.
//!
//! The new value is written below the thread's stack, and the argument points there until the call
//! returns. When the clocks change, the tracer interrupts every call, and it is converted again.
//! A call that tells what is left of its wait does so by the thread's clock, too. Timers that are already
//! set, `alarm`, timeouts of sockets and io_uring are not converted.

use std::io;

use libc::{CLOCK_MONOTONIC, CLOCK_REALTIME, clockid_t};

use super::page::{ClockKind, ClockPage, Setting, kernel_ns};
use super::time_field::{Layout, TimeField};
use crate::sys::procfs;
use crate::sys::ptrace::{self, Tid};

const RESTART: u64 = libc::SYS_restart_syscall as u64;
/// The results with which the kernel marks a call that it may restart: `ERESTARTSYS` and the like.
const INTERRUPTED: std::ops::RangeInclusive<i64> = -516..=-512;
/// The distance of the converted value from the stack pointer, which clears the red zone of x86-64.
const SCRATCH_BELOW_STACK: u64 = 128 + 32;
/// The numbers of two calls that the libc crate lacks.
const FUTEX_WAITV: i64 = 449;
const FUTEX_WAIT: i64 = 455;

/// The argument of a system call that says how long it may wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Timeout {
    /// The argument's position.
    argument: usize,
    format: Format,
    clock: clockid_t,
    is_absolute: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    /// An `int`, which is negative for no limit.
    Milliseconds,
    /// A pointer, which is null for no limit.
    Pointer(Layout),
    /// A pointer to a period, which is followed by the first expiry.
    Timer(Layout),
}

const TIMESPEC: Format = Format::Pointer(Layout::Timespec);
const ITIMERSPEC: Format = Format::Timer(Layout::Timespec);

impl Timeout {
    /// Describes the timeout of a call, if it takes one on a clock that faults can move.
    fn of(tid: Tid, number: u64, arguments: [u64; 6]) -> Option<Self> {
        let relative = |argument, format| Self {
            argument,
            format,
            clock: CLOCK_MONOTONIC,
            is_absolute: false,
        };
        let absolute =
            |argument, format, clock| Self { argument, format, clock, is_absolute: true };
        let has_flag = arguments[1] & libc::TIMER_ABSTIME as u64 != 0;
        let by_flag = |format, clock| match clock {
            // Setting the wall clock does not affect a relative wait on it.
            CLOCK_REALTIME if !has_flag => relative(2, format),
            _ => Self { argument: 2, format, clock, is_absolute: has_flag },
        };
        let timeout = match number as i64 {
            libc::SYS_futex => {
                let is_wall = arguments[1] as i32 & libc::FUTEX_CLOCK_REALTIME != 0;
                let clock = if is_wall { CLOCK_REALTIME } else { CLOCK_MONOTONIC };
                match arguments[1] as i32 & libc::FUTEX_CMD_MASK {
                    libc::FUTEX_WAIT => relative(3, TIMESPEC),
                    libc::FUTEX_LOCK_PI => absolute(3, TIMESPEC, CLOCK_REALTIME),
                    libc::FUTEX_WAIT_BITSET
                    | libc::FUTEX_WAIT_REQUEUE_PI
                    | libc::FUTEX_LOCK_PI2 => absolute(3, TIMESPEC, clock),
                    _ => return None,
                }
            }
            FUTEX_WAITV => absolute(3, TIMESPEC, arguments[4] as clockid_t),
            FUTEX_WAIT => absolute(4, TIMESPEC, arguments[5] as clockid_t),
            libc::SYS_mq_timedsend | libc::SYS_mq_timedreceive => {
                absolute(4, TIMESPEC, CLOCK_REALTIME)
            }
            libc::SYS_clock_nanosleep => by_flag(TIMESPEC, arguments[0] as clockid_t),
            libc::SYS_timerfd_settime => by_flag(ITIMERSPEC, clock_of_timerfd(tid, arguments[0])?),
            libc::SYS_timer_settime => by_flag(ITIMERSPEC, clock_of_timer(tid, arguments[0])?),
            libc::SYS_setitimer if arguments[0] as i32 == libc::ITIMER_REAL => {
                relative(1, Format::Timer(Layout::Timeval))
            }
            libc::SYS_nanosleep => relative(0, TIMESPEC),
            libc::SYS_ppoll | libc::SYS_rt_sigtimedwait => relative(2, TIMESPEC),
            libc::SYS_epoll_pwait2 | libc::SYS_semtimedop => relative(3, TIMESPEC),
            libc::SYS_pselect6 | libc::SYS_io_getevents => relative(4, TIMESPEC),
            libc::SYS_epoll_pwait => relative(3, Format::Milliseconds),
            libc::SYS_epoll_wait => relative(3, Format::Milliseconds),
            libc::SYS_poll => relative(2, Format::Milliseconds),
            libc::SYS_select => relative(4, Format::Pointer(Layout::Timeval)),
            _ => return None,
        };
        ClockKind::has(timeout.clock).then_some(timeout)
    }

    /// Reads the time in nanoseconds. Returns `None` if the call does not wait, or has no limit.
    fn read(self, tid: Tid, argument: u64) -> Option<i64> {
        let time_ns = match self.format {
            Format::Milliseconds => i64::from(argument as i32) * 1_000_000,
            Format::Pointer(layout) => TimeField { tid, address: argument, layout }.read()?,
            Format::Timer(layout) => TimeField { tid, address: argument, layout }.next().read()?,
        };
        (time_ns > 0).then_some(time_ns)
    }

    /// Returns an argument like `argument` that stands for `time_ns`. It may point to `scratch`.
    fn write(
        self,
        tid: Tid,
        argument: u64,
        time_ns: i64,
        setting: Setting,
        scratch: u64,
    ) -> io::Result<u64> {
        let rounded_up = |layout: Layout, time_ns: i64| {
            TimeField { tid, address: scratch, layout }.words(time_ns + layout.unit_ns() - 1)
        };
        let words = match self.format {
            Format::Milliseconds => {
                return Ok((time_ns as u64).div_ceil(1_000_000).min(i32::MAX as u64));
            }
            Format::Pointer(layout) => rounded_up(layout, time_ns),
            Format::Timer(layout) => {
                let period_ns = TimeField { tid, address: argument, layout }.read().unwrap_or(0);
                let period = rounded_up(layout, setting.kernel_length_ns(period_ns));
                [period, rounded_up(layout, time_ns)].concat()
            }
        };
        for (word, at) in words.into_iter().zip((scratch..).step_by(8)) {
            ptrace::poke(tid, at, word as u64)?;
        }
        Ok(scratch)
    }
}

/// Returns the place where a call that has ended with `result` tells what is left of its relative wait.
fn remainder(tid: Tid, number: u64, arguments: [u64; 6], result: i64) -> Option<TimeField> {
    let is_interrupted = INTERRUPTED.contains(&result);
    let is_relative = arguments[1] & libc::TIMER_ABSTIME as u64 == 0;
    let (argument, layout) = match number as i64 {
        libc::SYS_ppoll => (2, Layout::Timespec),
        libc::SYS_pselect6 => (4, Layout::Timespec),
        libc::SYS_select => (4, Layout::Timeval),
        libc::SYS_nanosleep if is_interrupted => (1, Layout::Timespec),
        libc::SYS_clock_nanosleep if is_interrupted && is_relative => (3, Layout::Timespec),
        _ => return None,
    };
    let address = arguments[argument];
    (address != 0).then_some(TimeField { tid, address, layout })
}

fn clock_of_timerfd(tid: Tid, descriptor: u64) -> Option<clockid_t> {
    procfs::descriptor_field(tid, descriptor as i32, "clockid")?.parse().ok()
}

pub(super) fn clock_of_timer(tid: Tid, timer: u64) -> Option<clockid_t> {
    let timers = procfs::read(tid, "timers");
    let heading = format!("ID: {}", timer as i32);
    let mut lines = timers.lines().skip_while(|line| *line != heading);
    lines.find_map(|line| line.strip_prefix("ClockID:")?.trim().parse().ok())
}

/// A time on one of the thread's clocks.
#[derive(Clone, Copy)]
struct Deadline {
    clock: clockid_t,
    time_ns: i64,
}

/// The system call that one thread is in, or was last in.
pub(super) struct Waiter {
    /// The number of the call. It is [`RESTART`] if that is not known.
    number: u64,
    /// The arguments that the thread gave to it, if it has entered it under the tracer.
    arguments: Option<[u64; 6]>,
    /// The end of its wait, if it is one.
    deadline: Option<Deadline>,
    /// The position and the original value of the argument that was replaced.
    replaced: Option<(usize, u64)>,
    /// Whether the call was interrupted. The kernel restarts it, unless a signal handler runs.
    is_interrupted: bool,
}

impl Waiter {
    /// Begins with a thread that has been interrupted, perhaps in a call.
    pub(super) fn new(tid: Tid) -> io::Result<Self> {
        let number = ptrace::registers(tid)?.orig_rax;
        Ok(Self { number, arguments: None, deadline: None, replaced: None, is_interrupted: false })
    }

    /// Returns the number and the arguments of the call.
    pub(super) fn call(&self) -> Option<(u64, [u64; 6])> {
        self.arguments.map(|arguments| (self.number, arguments))
    }

    /// Returns whether the thread is about to resume a wait.
    pub(super) const fn is_restarting(&self) -> bool {
        self.is_interrupted && self.deadline.is_some()
    }

    /// Converts the timeout of the call that the thread is entering. Without `may_replace`, a call that
    /// is restarted only gets its original timeout back.
    pub(super) fn enter(
        &mut self,
        tid: Tid,
        number: u64,
        arguments: [u64; 6],
        page: &ClockPage,
        may_replace: bool,
    ) -> io::Result<()> {
        let is_restart = number == RESTART;
        let is_same_call = is_restart || self.call() == Some((number, arguments));
        let resumed = self.deadline.take().filter(|_| self.is_interrupted && is_same_call);
        self.arguments = Some(arguments);
        self.is_interrupted = false;
        if !is_restart {
            self.number = number;
        }
        if self.number == RESTART {
            return wake_if_futex(tid, arguments);
        }
        let Some(timeout) = Timeout::of(tid, self.number, arguments) else { return Ok(()) };
        let argument = arguments[timeout.argument];
        let Some(time_ns) = timeout.read(tid, argument) else { return Ok(()) };
        let setting = page.setting(timeout.clock)?;
        let kernel_now_ns = kernel_ns(timeout.clock);
        let now_ns = kernel_now_ns + setting.offset_at(kernel_now_ns);
        let deadline_ns = match resumed {
            _ if timeout.is_absolute => time_ns,
            Some(deadline) => deadline.time_ns,
            // The wait began before tracing did, so only the kernel knows what is left of it.
            None if is_restart && setting.is_true() => return Ok(()),
            None => now_ns + time_ns,
        };
        self.deadline = Some(Deadline { clock: timeout.clock, time_ns: deadline_ns });
        // A restart would use the deadline that the kernel has saved. The arguments are still in place.
        if is_restart {
            ptrace::change_syscall(tid, self.number)?;
        }
        let is_right = if timeout.is_absolute {
            setting.is_true()
        } else {
            setting.rate == 0 && resumed.is_none()
        };
        if is_right || !may_replace {
            return Ok(());
        }
        // Zero would turn a timer off.
        let left_ns = setting.kernel_length_ns(deadline_ns - now_ns).max(1);
        let time_ns = if timeout.is_absolute { kernel_now_ns + left_ns } else { left_ns };
        let mut registers = ptrace::registers(tid)?;
        let scratch = (registers.rsp & !7) - SCRATCH_BELOW_STACK;
        *ptrace::argument(&mut registers, timeout.argument) =
            timeout.write(tid, argument, time_ns, setting, scratch)?;
        self.replaced = Some((timeout.argument, argument));
        ptrace::set_registers(tid, &registers)
    }

    /// Restores the argument of the call that the thread is leaving, since compilers count on that.
    /// The kernel has counted down the replacement, so the original is counted down here.
    pub(super) fn leave(&mut self, tid: Tid, result: i64, page: &ClockPage) -> io::Result<()> {
        self.is_interrupted = INTERRUPTED.contains(&result);
        let Some((position, argument)) = self.replaced.take() else { return Ok(()) };
        let mut registers = ptrace::registers(tid)?;
        *ptrace::argument(&mut registers, position) = argument;
        ptrace::set_registers(tid, &registers)?;
        if let Some(deadline) = self.deadline
            && let Some((number, arguments)) = self.call()
            && let Some(remainder) = remainder(tid, number, arguments, result)
        {
            let has_timed_out = result == 0;
            let left_ns = deadline.time_ns - page.time_ns(deadline.clock)?;
            remainder.write(if has_timed_out { 0 } else { left_ns.max(0) })?;
        }
        Ok(())
    }
}

/// Ends a restarted call of unknown origin with `EINTR` if its arguments are those of a wait on a futex.
/// Every user of a futex then waits again, whereas a caller of `sleep` would not.
fn wake_if_futex(tid: Tid, arguments: [u64; 6]) -> io::Result<()> {
    let operation = arguments[1] & !(libc::FUTEX_CLOCK_REALTIME as u64);
    let waits = [
        libc::FUTEX_WAIT | libc::FUTEX_PRIVATE_FLAG,
        libc::FUTEX_WAIT_BITSET,
        libc::FUTEX_WAIT_BITSET | libc::FUTEX_PRIVATE_FLAG,
    ];
    if waits.iter().any(|&wait| wait as u64 == operation) {
        ptrace::skip_syscall(tid, -i64::from(libc::EINTR))?;
    }
    Ok(())
}
