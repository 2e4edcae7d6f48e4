//! Makes the times of files those that the store's wall clock showed when they were written.
//!
//! Say that the clock jumps 600 s ahead at the kernel's time 100, and is set right at 130. The kernel stamps
//! files with 90, 110 and 140. On a machine whose clock was really set, they would have 90, 710 and 140,
//! and keep that. So `stat` adds the offset that was in force at the time of the stamp. A time that the
//! store has itself given to a file is already one of its clock, and stays as it is.

use std::collections::BTreeSet;
use std::io;
use std::mem::offset_of;

use super::page::{ClockPage, now_ns};
use super::readings::Returned;
use super::time_field::{Layout, TimeField};

/// The positions of the times of access, birth, change and modification in a `struct statx`.
const STATX_TIMES: [usize; 4] = [64, 80, 96, 112];
const STAT_TIMES: [usize; 3] = [
    offset_of!(libc::stat, st_atime),
    offset_of!(libc::stat, st_mtime),
    offset_of!(libc::stat, st_ctime),
];

/// The converter of file times, which all traced threads share.
#[derive(Default)]
pub(super) struct FileTimes {
    /// The times that the store has given to files, in nanoseconds.
    given: BTreeSet<i64>,
}

impl FileTimes {
    /// Converts the times of a file that a call returns, or notes those that it has set.
    pub(super) fn convert(&mut self, call: Returned, page: &ClockPage) -> io::Result<()> {
        let Returned { tid, number, arguments, .. } = call;
        let field =
            |argument: usize, layout| TimeField { tid, address: arguments[argument], layout };
        let timespecs = |argument: usize, positions: &[usize]| {
            let at = |&position: &usize| TimeField {
                address: arguments[argument] + position as u64,
                ..field(argument, Layout::Timespec)
            };
            Vec::from_iter(positions.iter().map(at))
        };
        match number as i64 {
            libc::SYS_fstat => self.show(&timespecs(1, &STAT_TIMES), page)?,
            libc::SYS_stat | libc::SYS_lstat => self.show(&timespecs(1, &STAT_TIMES), page)?,
            libc::SYS_newfstatat => self.show(&timespecs(2, &STAT_TIMES), page)?,
            libc::SYS_statx => self.show(&timespecs(4, &STATX_TIMES), page)?,
            libc::SYS_utimensat => self.remember(field(2, Layout::Timespec)),
            libc::SYS_futimesat => self.remember(field(2, Layout::Timeval)),
            libc::SYS_utimes => self.remember(field(1, Layout::Timeval)),
            libc::SYS_utime => self.remember(field(1, Layout::Seconds)),
            _ => {}
        }
        Ok(())
    }

    /// Notes a time of access and the time of modification that follows it.
    fn remember(&mut self, access: TimeField) {
        self.given.extend([access, access.next()].into_iter().filter_map(TimeField::read));
    }

    fn show(&self, fields: &[TimeField], page: &ClockPage) -> io::Result<()> {
        let history = page.wall_history()?;
        for field in fields {
            let Some(time_ns) = field.read() else { continue };
            let is_stamp = time_ns <= now_ns() && !self.given.contains(&time_ns);
            let offset_ns = history.offset_at(time_ns);
            if is_stamp && offset_ns != 0 {
                page.note_moved_file_time()?;
                field.write(time_ns + offset_ns)?;
            }
        }
        Ok(())
    }
}
