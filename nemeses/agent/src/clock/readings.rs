//! Makes the times that system calls return those of the thread's own clocks.
//!
//! These are readings of a clock that bypass the vDSO, the times at which packets arrived, and the time
//! that is left on a timer. `file_times.rs` has the times of files, and `deadlines.rs` the time that is
//! left of a wait.

use std::io;
use std::mem::offset_of;

use libc::{CLOCK_BOOTTIME, CLOCK_MONOTONIC, CLOCK_REALTIME, clockid_t};

use super::page::{ClockKind, ClockPage};
use super::time_field::{Layout, SECOND_NS, TimeField, read_word};
use super::vdso;
use crate::sys::ptrace::{self, Tid};

/// The unit of `times`, which is `USER_HZ`.
const TICK_NS: i64 = 10_000_000;

/// A system call that has returned without an error.
#[derive(Clone, Copy)]
pub(super) struct Returned {
    pub(super) tid: Tid,
    pub(super) number: u64,
    pub(super) arguments: [u64; 6],
    pub(super) result: i64,
}

impl Returned {
    /// Converts the times that the call returns, if any.
    pub(super) fn convert(self, page: &ClockPage) -> io::Result<()> {
        let [first, second, ..] = self.arguments;
        let field = |argument: usize, layout| self.field(self.arguments[argument], layout);
        match self.number as i64 {
            libc::SYS_clock_gettime => {
                self.convert_reading(field(1, Layout::Timespec), first as clockid_t, page)
            }
            libc::SYS_gettimeofday => {
                self.convert_reading(field(0, Layout::Timeval), CLOCK_REALTIME, page)
            }
            libc::SYS_time => {
                let seconds = page.time_ns(libc::CLOCK_REALTIME_COARSE)?.div_euclid(SECOND_NS);
                field(0, Layout::Seconds).convert(|_| seconds * SECOND_NS)?;
                self.set_result(seconds)
            }
            libc::SYS_adjtimex => self.convert_timex(first, page),
            libc::SYS_clock_adjtime if first as clockid_t == CLOCK_REALTIME => {
                self.convert_timex(second, page)
            }
            libc::SYS_sysinfo => {
                // The kernel rounds the uptime up.
                let uptime_ns = page.time_ns(CLOCK_BOOTTIME)? + SECOND_NS - 1;
                field(0, Layout::Seconds).write(uptime_ns)
            }
            libc::SYS_times => {
                let offset_ns = page.offset_ns(ClockKind::Monotonic)?;
                self.set_result(self.result + offset_ns / TICK_NS)
            }
            libc::SYS_timerfd_gettime => convert_timer(field(1, Layout::Timespec), page),
            libc::SYS_timerfd_settime => convert_timer(field(3, Layout::Timespec), page),
            libc::SYS_timer_gettime if self.is_on_moved_clock() => {
                convert_timer(field(1, Layout::Timespec), page)
            }
            libc::SYS_timer_settime if self.is_on_moved_clock() => {
                convert_timer(field(3, Layout::Timespec), page)
            }
            libc::SYS_getitimer if first as i32 == libc::ITIMER_REAL => {
                convert_timer(field(1, Layout::Timeval), page)
            }
            libc::SYS_setitimer if first as i32 == libc::ITIMER_REAL => {
                convert_timer(field(2, Layout::Timeval), page)
            }
            libc::SYS_recvmsg => self.convert_arrival(second, page),
            libc::SYS_recvmmsg => (0..self.result as u64).try_for_each(|index| {
                self.convert_arrival(second + index * size_of::<libc::mmsghdr>() as u64, page)
            }),
            _ => Ok(()),
        }
    }

    const fn field(self, address: u64, layout: Layout) -> TimeField {
        TimeField { tid: self.tid, address, layout }
    }

    /// Reads a member of the structure at `address`.
    fn member(self, address: u64, position: usize) -> i64 {
        read_word(self.tid, address + position as u64).unwrap_or(0)
    }

    fn set_result(self, result: i64) -> io::Result<()> {
        let mut registers = ptrace::registers(self.tid)?;
        registers.rax = result as u64;
        ptrace::set_registers(self.tid, &registers)
    }

    /// Returns whether the POSIX timer in the first argument is not on a clock of CPU time.
    fn is_on_moved_clock(self) -> bool {
        super::deadlines::clock_of_timer(self.tid, self.arguments[0]).is_some_and(ClockKind::has)
    }

    fn convert_reading(
        self,
        field: TimeField,
        clock: clockid_t,
        page: &ClockPage,
    ) -> io::Result<()> {
        // With some clock sources the vDSO makes this call, and its wrapper adds the offset.
        if !ClockKind::has(clock) || vdso::is_running_in(self.tid)? {
            return Ok(());
        }
        // The clocks may have changed since the kernel's reading, so this takes a new one.
        let now_ns = page.time_ns(clock)?;
        field.convert(|_| now_ns)
    }

    fn convert_timex(self, address: u64, page: &ClockPage) -> io::Result<()> {
        let status = self.member(address, offset_of!(libc::timex, status)) as i32;
        let layout = if status & libc::STA_NANO == 0 { Layout::Timeval } else { Layout::Timespec };
        let field = self.field(address + offset_of!(libc::timex, time) as u64, layout);
        field.write(page.time_ns(CLOCK_REALTIME)?)
    }

    /// Converts the control messages of `SO_TIMESTAMP` and `SO_TIMESTAMPNS` in a `struct msghdr`.
    fn convert_arrival(self, header: u64, page: &ClockPage) -> io::Result<()> {
        const HEADER_SIZE: u64 = size_of::<libc::cmsghdr>() as u64;
        let mut message = self.member(header, offset_of!(libc::msghdr, msg_control)) as u64;
        if message == 0 {
            return Ok(());
        }
        let end = message + self.member(header, offset_of!(libc::msghdr, msg_controllen)) as u64;
        while message + HEADER_SIZE <= end {
            let length = (self.member(message, 0) as u64).clamp(HEADER_SIZE, end - message);
            let level = self.member(message, offset_of!(libc::cmsghdr, cmsg_level)) as i32;
            let kind = self.member(message, offset_of!(libc::cmsghdr, cmsg_type)) as i32;
            let layout = match (level, kind) {
                (libc::SOL_SOCKET, libc::SO_TIMESTAMP) => Some(Layout::Timeval),
                (libc::SOL_SOCKET, libc::SO_TIMESTAMPNS) => Some(Layout::Timespec),
                _ => None,
            };
            if let Some(layout) = layout {
                let history = page.wall_history()?;
                let field = self.field(message + HEADER_SIZE, layout);
                field.convert(|time_ns| time_ns + history.offset_at(time_ns))?;
            }
            message += length.next_multiple_of(8);
        }
        Ok(())
    }
}

/// Converts the period of a timer, and the time until its expiry, which follows it. All clocks run at the
/// same rate while a thread runs.
fn convert_timer(period: TimeField, page: &ClockPage) -> io::Result<()> {
    if period.address == 0 {
        return Ok(());
    }
    let setting = page.setting(CLOCK_MONOTONIC)?;
    // Zero means that the timer is off.
    let to_own = |length_ns| match length_ns {
        0 => 0,
        _ => setting.own_length_ns(length_ns).max(period.layout.unit_ns()),
    };
    period.convert(to_own)?;
    period.next().convert(to_own)
}
