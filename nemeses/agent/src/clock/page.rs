//! The clock page: a shared page that holds the offset and rate of each clock.
//!
//! Patched processes map it from a file, so a single update changes all their clocks. It is a seqlock:
//! byte 0 is odd during an update, and a reader starts again if that byte has changed since before it
//! read the kernel's clock. So no reading mixes an old time with a new setting.
//!
//! In the file, the page is followed by every setting that the wall clock has had.

use std::fs::{File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path;
use std::sync::atomic::{Ordering, fence};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::sys::process::wait_until;

/// A limit on the wait for a tick of the kernel, of which there are at least 100 in a second.
const TICK_TIMEOUT: Duration = Duration::from_millis(100);
/// Size of the page, in bytes.
const SIZE: usize = 4096;
/// The position of a byte that is 1 once a process has been told a moved time of a file.
const MOVED_FILE_TIME_AT: u64 = 8;
/// The position of the settings, which are indexed by the id of their clock, and the size of each.
const SETTINGS_AT: u64 = 64;
const SETTING_SIZE: u64 = 32;

/// A group of the kernel's clocks that move together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClockKind {
    /// The time of day, which can be set.
    Wall,
    /// The time for which the machine has been awake.
    Monotonic,
    /// The time since the machine booted.
    Boot,
}

impl ClockKind {
    /// All kinds.
    pub(super) const ALL: [Self; 3] = [Self::Wall, Self::Monotonic, Self::Boot];

    /// Returns the ids of its clocks, the usual one first.
    pub(super) const fn ids(self) -> &'static [libc::clockid_t] {
        use libc::{CLOCK_MONOTONIC, CLOCK_MONOTONIC_COARSE, CLOCK_MONOTONIC_RAW};
        match self {
            Self::Wall => &[libc::CLOCK_REALTIME, libc::CLOCK_REALTIME_COARSE, libc::CLOCK_TAI],
            Self::Monotonic => &[CLOCK_MONOTONIC, CLOCK_MONOTONIC_RAW, CLOCK_MONOTONIC_COARSE],
            Self::Boot => &[libc::CLOCK_BOOTTIME],
        }
    }

    /// Returns whether a clock is of any kind, and so can be moved.
    pub(super) fn has(id: libc::clockid_t) -> bool {
        Self::ALL.iter().any(|kind| kind.ids().contains(&id))
    }

    /// Returns the word that reports use: `monotonic`.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Wall => "wall",
            Self::Monotonic => "monotonic",
            Self::Boot => "boot",
        }
    }
}

/// How a clock differs from the kernel's: at the kernel's time `t` it shows
/// `t + offset + (t - base) * rate`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Setting {
    /// The offset at `base_ns`, in nanoseconds.
    pub(super) offset_ns: i64,
    /// A time of the kernel's clock, in nanoseconds.
    pub(super) base_ns: i64,
    /// The rate difference, in units of 2^-32.
    pub(super) rate: i64,
}

/// Returns this process's wall clock, in nanoseconds since 1970.
pub fn now_ns() -> i64 {
    kernel_ns(libc::CLOCK_REALTIME)
}

/// Reads one of the [`ClockKind::ids`], in nanoseconds.
pub(super) fn kernel_ns(id: libc::clockid_t) -> i64 {
    clock_gettime(ClockId::from_raw(id)).map_or(0, |time| Duration::from(time).as_nanos() as i64)
}

impl Setting {
    /// The [`Setting::rate`] of a clock that stands still.
    pub(super) const STANDSTILL: i64 = -(1 << 32);

    /// Converts parts per million to the unit of [`Setting::rate`].
    pub(super) fn rate_of_ppm(ppm: f64) -> i64 {
        (ppm / 1e6 * 2_f64.powi(32)) as i64
    }

    /// Returns the rate difference in parts per million.
    pub(super) fn ppm(&self) -> f64 {
        self.rate as f64 / 2_f64.powi(32) * 1e6
    }

    /// Returns whether the clock shows the kernel's time, and goes on doing so.
    pub(super) const fn is_true(&self) -> bool {
        self.offset_ns == 0 && self.rate == 0
    }

    /// Returns the offset in nanoseconds at the kernel time `at_ns`.
    pub(super) fn offset_at(&self, at_ns: i64) -> i64 {
        let gained = (i128::from(at_ns - self.base_ns) * i128::from(self.rate)) >> 32;
        self.offset_ns + gained as i64
    }

    /// Returns the kernel's time in which this clock advances by `length_ns`, rounded up. That is
    /// centuries for a clock that stands still.
    pub(super) fn kernel_length_ns(&self, length_ns: i64) -> i64 {
        let speed = u128::try_from(self.rate + (1 << 32)).unwrap_or(0).max(1);
        let length = (u128::try_from(length_ns).unwrap_or(0) << 32).div_ceil(speed);
        length.min(1 << 62) as i64
    }

    /// Returns the time by which this clock advances in `length_ns` of the kernel's, rounded down.
    pub(super) fn own_length_ns(&self, length_ns: i64) -> i64 {
        length_ns + ((i128::from(length_ns) * i128::from(self.rate)) >> 32) as i64
    }

    fn to_bytes(self) -> [[u8; 8]; 3] {
        [self.offset_ns, self.base_ns, self.rate].map(i64::to_le_bytes)
    }

    fn from_bytes(words: [[u8; 8]; 3]) -> Self {
        let [offset_ns, base_ns, rate] = words.map(i64::from_le_bytes);
        Self { offset_ns, base_ns, rate }
    }
}

/// The settings of the wall clock, the oldest first. Each was in force from its base on.
pub(super) struct WallHistory(Vec<Setting>);

impl WallHistory {
    /// Returns the offset that the wall clock had at the kernel time `at_ns`, in nanoseconds.
    pub(super) fn offset_at(&self, at_ns: i64) -> i64 {
        let in_force = self.0.iter().rfind(|setting| setting.base_ns < at_ns);
        in_force.map_or(0, |setting| setting.offset_at(at_ns))
    }
}

/// An open page. Several processes may use one at a time.
#[derive(Debug)]
pub(super) struct ClockPage(File);

impl ClockPage {
    /// Creates a page whose clocks are true. It is world-readable, because patched processes open it
    /// themselves.
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(path)?;
        file.set_permissions(Permissions::from_mode(0o644))?;
        // Allocate the page now: a failed allocation later would kill the reader with SIGBUS.
        file.write_all_at(&[0; SIZE], 0)?;
        Ok(Self(file))
    }

    /// Opens an existing page.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        OpenOptions::new().read(true).write(true).open(path).map(Self)
    }

    /// Moves the clocks of all processes that are patched with the page, at once. `change` gets each
    /// clock's setting, with the present moment as its base, and returns the new one.
    pub(super) fn update(&self, change: impl Fn(ClockKind, Setting) -> Setting) -> io::Result<()> {
        self.0.lock()?;
        let mut sequence = [0_u8];
        self.0.read_exact_at(&mut sequence, 0)?;
        // It is odd already if an earlier writer was killed.
        let updating = sequence[0] | 1;
        self.0.write_all_at(&[updating], 0)?;
        fence(Ordering::SeqCst);
        let written = self.write_settings(change);
        fence(Ordering::SeqCst);
        self.0.write_all_at(&[updating.wrapping_add(1)], 0)?;
        written.and(self.0.unlock())
    }

    fn write_settings(&self, change: impl Fn(ClockKind, Setting) -> Setting) -> io::Result<()> {
        let mut wall = None;
        for kind in ClockKind::ALL {
            for &id in kind.ids() {
                let old = self.read(id)?;
                let base_ns = kernel_ns(id);
                let new =
                    change(kind, Setting { offset_ns: old.offset_at(base_ns), base_ns, ..old });
                self.0.write_all_at(new.to_bytes().as_flattened(), position(id))?;
                if id == libc::CLOCK_REALTIME && !(old.is_true() && new.is_true()) {
                    wall = Some(Setting { offset_ns: new.offset_at(base_ns), base_ns, ..new });
                }
            }
        }
        wall.map_or(Ok(()), |wall| self.extend_history(wall))
    }

    fn extend_history(&self, wall: Setting) -> io::Result<()> {
        self.0.write_all_at(wall.to_bytes().as_flattened(), self.0.metadata()?.len())?;
        // Files are stamped with the coarse clock. Until its next tick, a file that is written after
        // the change could not be told from one that was written before, so the readers wait for that.
        wait_until(TICK_TIMEOUT, || kernel_ns(libc::CLOCK_REALTIME_COARSE) > wall.base_ns);
        Ok(())
    }

    pub(super) fn wall_history(&self) -> io::Result<WallHistory> {
        let bytes = self.while_locked(|| {
            let mut bytes = vec![0; (self.0.metadata()?.len() as usize).saturating_sub(SIZE)];
            self.0.read_exact_at(&mut bytes, SIZE as u64).map(|()| bytes)
        })?;
        let (words, _) = bytes.as_chunks::<8>();
        let (settings, _) = words.as_chunks::<3>();
        Ok(WallHistory(settings.iter().copied().map(Setting::from_bytes).collect()))
    }

    pub(super) fn note_moved_file_time(&self) -> io::Result<()> {
        self.0.write_all_at(&[1], MOVED_FILE_TIME_AT)
    }

    /// Returns whether a process has been told a time of a file that differs from the kernel's.
    pub(super) fn has_moved_file_time(&self) -> io::Result<bool> {
        let mut byte = [0];
        self.0.read_exact_at(&mut byte, MOVED_FILE_TIME_AT).map(|()| byte[0] == 1)
    }

    /// Reads one of the [`ClockKind::ids`] as a patched process does, in nanoseconds.
    pub(super) fn time_ns(&self, id: libc::clockid_t) -> io::Result<i64> {
        self.while_locked(|| {
            let kernel_now_ns = kernel_ns(id);
            Ok(kernel_now_ns + self.read(id)?.offset_at(kernel_now_ns))
        })
    }

    fn while_locked<T>(&self, read: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.0.lock_shared()?;
        let result = read();
        self.0.unlock().and(result)
    }

    /// Returns the setting of one of the [`ClockKind::ids`].
    pub(super) fn setting(&self, id: libc::clockid_t) -> io::Result<Setting> {
        self.while_locked(|| self.read(id))
    }

    /// Returns the present offset of a kind of clock, in nanoseconds.
    pub(super) fn offset_ns(&self, kind: ClockKind) -> io::Result<i64> {
        let id = kind.ids()[0];
        Ok(self.setting(id)?.offset_at(kernel_ns(id)))
    }

    fn read(&self, id: libc::clockid_t) -> io::Result<Setting> {
        let mut words = [[0; 8]; 3];
        self.0.read_exact_at(words.as_flattened_mut(), position(id))?;
        Ok(Setting::from_bytes(words))
    }
}

const fn position(id: libc::clockid_t) -> u64 {
    SETTINGS_AT + SETTING_SIZE * id as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_starts_from_the_offset_that_a_clock_has_reached() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("page");
        let page = ClockPage::create(&path).unwrap();
        page.update(|_, now| Setting { rate: Setting::rate_of_ppm(-1e6), ..now }).unwrap();
        std::thread::sleep(Duration::from_millis(20));
        page.update(|_, now| Setting { rate: 0, ..now }).unwrap();
        let setting = ClockPage::open(&path).unwrap().setting(libc::CLOCK_BOOTTIME).unwrap();
        assert!(setting.offset_ns <= -20_000_000 && setting.rate == 0, "{setting:?}");
        assert!(ClockPage::create(&path).is_err(), "a page in use must not be replaced");
    }

    #[test]
    fn offset_and_rate_add_up() {
        let ten_percent =
            Setting { offset_ns: 5_000, base_ns: 1_000_000, rate: Setting::rate_of_ppm(100_000.0) };
        assert_eq!(ten_percent.offset_at(1_000_000), 5_000);
        assert!((ten_percent.offset_at(2_000_000) - 105_000).abs() <= 1);
        let slow = Setting { rate: Setting::rate_of_ppm(-500_000.0), ..ten_percent };
        assert_eq!(slow.offset_at(1_002_000), 4_000);
        assert_eq!([3, 0, -3].map(|length| slow.kernel_length_ns(length)), [6, 0, 0]);
    }
}
