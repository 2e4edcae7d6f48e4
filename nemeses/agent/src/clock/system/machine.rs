//! Access to the kernel's clocks and adjtimex(2). This is the only code that sets a real clock.

use std::io;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use super::guard::{self, Environment};
use crate::sys::procfs::boot_id;
use crate::{AgentError, Result};

/// The number of attempts to read the clocks; the fastest is used.
const READINGS: u32 = 7;

/// The kernel's ticks a second as adjtimex(2) counts them: the same on every machine we run on.
const TICKS_PER_SECOND: i64 = 100;

/// A tick of a clock that runs at its own rate, in microseconds, and its limits.
const TICK_US: f64 = 10_000.0;
const TICK_US_MIN: f64 = 9_000.0;
const TICK_US_MAX: f64 = 11_000.0;

/// Parts per million, in the units of `timex.freq`.
const PPM: f64 = 65_536.0;

/// The clocks of a machine, read together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Clocks {
    /// The time of day, in nanoseconds since 1970.
    pub(super) real_ns: i64,
    /// `CLOCK_MONOTONIC_RAW`, which cannot be set or slewed, and stops during suspend.
    pub(super) raw_ns: i64,
    /// The total time spent in suspend.
    pub(super) slept_ns: i64,
    /// The time that reading the clocks took.
    pub(super) error_ns: u64,
}

/// The clock discipline parameters of adjtimex(2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Discipline {
    /// Microseconds a tick.
    pub(super) tick: i64,
    /// Parts per million, times 2^16.
    pub(super) freq: i64,
    /// `STA_*`.
    pub(super) status: i32,
    /// Microseconds.
    pub(super) maxerror: i64,
    /// Microseconds.
    pub(super) esterror: i64,
}

impl Discipline {
    /// Returns the wall clock's rate relative to the raw clock.
    pub(super) fn rate(&self) -> f64 {
        (self.tick * TICKS_PER_SECOND) as f64 / 1e6 + self.freq as f64 / PPM / 1e6
    }

    /// Speeds the clock up by `ppm` and marks it unsynchronized, so that the kernel does not copy
    /// the wrong time to the hardware clock. Fails beyond the kernel's limit of 10 %.
    pub(super) fn faster(&self, ppm: f64) -> Result<Self> {
        let rate = self.rate() * (1.0 + ppm / 1e6);
        let tick = (rate * TICK_US).round();
        if !(TICK_US_MIN..=TICK_US_MAX).contains(&tick) {
            let reason = "the clock of a machine runs at most 10 % too fast or too slow";
            return Err(AgentError::new(format!("make a clock drift by {ppm} ppm"), reason));
        }
        let freq = (rate - tick / TICK_US) * 1e6 * PPM;
        let status = self.status | libc::STA_UNSYNC;
        Ok(Self { tick: tick as i64, freq: freq.round() as i64, status, ..*self })
    }
}

/// A machine with a clock that can be set.
pub(super) trait Machine {
    fn boot_id(&self) -> Result<String>;

    fn clocks(&self) -> Result<Clocks>;

    fn discipline(&self) -> Result<Discipline>;

    fn set_discipline(&self, discipline: &Discipline) -> Result<()>;

    /// Steps the wall clock by `us` microseconds.
    fn step(&self, us: i64) -> Result<()>;
}

/// Permission to set this machine's clock. Both constructors check that it is safe.
pub(super) struct RealMachine(());

impl RealMachine {
    /// Fails unless the node has the kernel to itself and its boot id is not among `others`.
    pub(super) fn exclusive(others: &std::collections::BTreeSet<String>) -> Result<Self> {
        let refusal = guard::refusal(&Environment::detect()?, others);
        refusal.map_or(Ok(Self(())), |reason| Err(AgentError::new(guard::ATTEMPTED, reason)))
    }

    /// Grants access for restoring the clock, unless the machine has rebooted since `boot`.
    pub(super) fn same_boot(boot: &str) -> Result<Option<Self>> {
        Ok((boot_id()? == boot).then_some(Self(())))
    }
}

fn read(clock: ClockId) -> Result<i64> {
    let now = clock_gettime(clock).map_err(|errno| AgentError::new("read a clock", errno))?;
    Ok(Duration::from(now).as_nanos() as i64)
}

/// Calls adjtimex(2), which sets the fields selected by `modes` and returns all of them.
fn adjtimex(attempted: &str, mut request: libc::timex) -> Result<libc::timex> {
    // SAFETY: the pointer is to a live value of the layout the call defines, which it fills.
    #[expect(unsafe_code, reason = "adjtimex has no safe wrapper")]
    let state = unsafe { libc::adjtimex(&raw mut request) };
    match state {
        -1 => Err(AgentError::new(attempted, io::Error::last_os_error())),
        _ => Ok(request),
    }
}

fn zeroed_timex() -> libc::timex {
    // SAFETY: it consists of integers alone, for which zeros are values.
    #[expect(unsafe_code, reason = "libc has no constructor for it")]
    unsafe {
        std::mem::zeroed()
    }
}

impl Machine for RealMachine {
    fn boot_id(&self) -> Result<String> {
        boot_id()
    }

    fn clocks(&self) -> Result<Clocks> {
        let once = || {
            let before = read(ClockId::CLOCK_MONOTONIC_RAW)?;
            let real_ns = read(ClockId::CLOCK_REALTIME)?;
            let slept_ns = read(ClockId::CLOCK_BOOTTIME)? - read(ClockId::CLOCK_MONOTONIC)?;
            let after = read(ClockId::CLOCK_MONOTONIC_RAW)?;
            let error_ns = (after - before).unsigned_abs();
            Ok(Clocks { real_ns, raw_ns: before + (after - before) / 2, slept_ns, error_ns })
        };
        let mut best = once()?;
        for _ in 1..READINGS {
            let next = once()?;
            if next.error_ns < best.error_ns {
                best = next;
            }
        }
        Ok(best)
    }

    fn discipline(&self) -> Result<Discipline> {
        let timex = adjtimex("read the clock discipline", zeroed_timex())?;
        let libc::timex { tick, freq, status, maxerror, esterror, .. } = timex;
        Ok(Discipline { tick, freq, status, maxerror, esterror })
    }

    fn set_discipline(&self, discipline: &Discipline) -> Result<()> {
        let Discipline { tick, freq, status, maxerror, esterror } = *discipline;
        let modes = libc::ADJ_TICK
            | libc::ADJ_FREQUENCY
            | libc::ADJ_STATUS
            | libc::ADJ_MAXERROR
            | libc::ADJ_ESTERROR;
        let request =
            libc::timex { modes, tick, freq, status, maxerror, esterror, ..zeroed_timex() };
        adjtimex("change the rate of the clock", request).map(drop)
    }

    fn step(&self, us: i64) -> Result<()> {
        let time =
            libc::timeval { tv_sec: us.div_euclid(1_000_000), tv_usec: us.rem_euclid(1_000_000) };
        let request = libc::timex { modes: libc::ADJ_SETOFFSET, time, ..zeroed_timex() };
        adjtimex(&format!("move the clock by {us} µs"), request).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Discipline =
        Discipline { tick: 10_000, freq: -1_500_000, status: 1, maxerror: 7, esterror: 3 };

    /// A drift multiplies the existing rate, to a tenth of a part per billion.
    #[test]
    fn rates_are_split_into_ticks_and_frequency() {
        for ppm in [0.0, 1.0, -37.5, 100.0, -500.0, 12_345.6, 99_000.0, -99_000.0] {
            let faster = USUAL.faster(ppm).unwrap();
            let wanted = USUAL.rate() * (1.0 + ppm / 1e6);
            assert!((faster.rate() - wanted).abs() < 1e-10, "{ppm}: {faster:?}");
            assert!(faster.freq.abs() <= (500.0 * PPM) as i64, "{faster:?}");
            assert_eq!(faster.status, 1 | libc::STA_UNSYNC);
        }
        let refused = USUAL.faster(200_000.0).unwrap_err();
        assert!(refused.to_string().contains("at most 10 %"), "{refused}");
    }

    #[test]
    fn clocks_are_readable() {
        let this = RealMachine(());
        let first = this.clocks().unwrap();
        let then = this.clocks().unwrap();
        assert!(then.raw_ns >= first.raw_ns && first.real_ns > 1_600_000_000_000_000_000);
        assert!((0.8..1.2).contains(&this.discipline().unwrap().rate()));
        assert!(RealMachine::same_boot("another boot").unwrap().is_none());
        assert!(RealMachine::same_boot(&this.boot_id().unwrap()).unwrap().is_some());
    }
}
