//! Changes to the real system clock, on machines that do not share their kernel.
//!
//! Time-sync daemons are paused during the fault. Jumps use `ADJ_SETOFFSET`, and drift uses the
//! tick and frequency of adjtimex(2), so kernel timers are affected as well.
//!
//! The true time is derived from a baseline reading plus the raw monotonic time elapsed since, so
//! any process can restore it at any later moment. A reboot restores it from the hardware clock,
//! which the kernel does not update while the system clock is marked unsynchronized.

mod guard;
mod machine;
mod sync;

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::clock::{ClockChange, ClockKind, Setting, now_ns};
use crate::process::stop::stop;
use crate::sys::{files, procfs};
use crate::{AgentError, Observation, Primitive, Process, ProcessStatus, Result, StateDir};
use machine::{Clocks, Discipline, Machine, RealMachine};

/// Tolerances for the granularity of steps and rates.
const STEP_NS: u64 = 500_000;
const RATE_ERROR: f64 = 2e-5;

/// The kernel's rounding of `timex.freq`.
const FREQ: u64 = 2;

/// The tolerance for a restored clock.
const RESTORED_TOLERANCE_NS: u64 = 5_000_000;

/// Restoring is retried, because preemption can make a reading inaccurate.
const RESTORE_TRIES: u32 = 3;

/// The timeout for observing the requested offset.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Moves the clock of the machine.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SystemClock {
    /// The boot ids of the controller and all other nodes, whose clocks must not change.
    pub others: BTreeSet<String>,
    /// The change to apply.
    #[serde(flatten)]
    pub change: ClockChange,
}

/// The undo record of a [`SystemClock`]: the state of the clock before the fault.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Baseline {
    boot_id: String,
    clocks: Clocks,
    discipline: Discipline,
    daemons: Vec<Process>,
    /// The file that holds the requested setting.
    setting: PathBuf,
}

/// A measurement of the clock's offset from the true time.
#[derive(Debug, Clone, Copy)]
struct Reading {
    /// The true time of the measurement, in nanoseconds since 1970.
    at_ns: i64,
    /// The offset in nanoseconds; positive is ahead.
    offset_ns: i64,
    /// The maximum measurement error, in nanoseconds.
    error_ns: u64,
}

impl fmt::Display for Reading {
    /// `-600.000 s ± 0.1 ms`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = (self.error_ns as f64 / 1e6).max(0.01);
        match self.offset_ns {
            ns if ns.unsigned_abs() < 1_000_000_000 => write!(f, "{:+.3} ms", ns as f64 / 1e6)?,
            ns => write!(f, "{:+.3} s", ns as f64 / 1e9)?,
        }
        write!(f, " ± {ms:.2} ms")
    }
}

impl Baseline {
    fn new(machine: &impl Machine, setting: PathBuf) -> Result<Self> {
        Ok(Self {
            boot_id: machine.boot_id()?,
            clocks: machine.clocks()?,
            discipline: machine.discipline()?,
            daemons: Vec::new(),
            setting,
        })
    }

    /// The true time of day.
    fn true_ns(&self, now: &Clocks) -> i64 {
        let raw = now.raw_ns - self.clocks.raw_ns;
        let gained = raw as f64 * (self.discipline.rate() - 1.0);
        self.clocks.real_ns + raw + gained as i64 + (now.slept_ns - self.clocks.slept_ns)
    }

    /// Measures the clock's offset from the true time.
    fn read(&self, machine: &impl Machine) -> Result<Reading> {
        let now = machine.clocks()?;
        let at_ns = self.true_ns(&now);
        let error_ns = now.error_ns + self.clocks.error_ns;
        Ok(Reading { at_ns, offset_ns: now.real_ns - at_ns, error_ns })
    }

    /// Records the setting that `change` asks for, and sets the clock to it.
    fn change(&self, machine: &impl Machine, change: &ClockChange) -> Result<()> {
        let now = Setting { base_ns: self.read(machine)?.at_ns, ..Setting::default() };
        let setting = change.applied_to(ClockKind::Wall, now);
        files::save(&self.setting, &setting)?;
        self.set(machine, setting)
    }

    fn set(&self, machine: &impl Machine, setting: Setting) -> Result<()> {
        machine.set_discipline(&self.discipline.faster(setting.ppm())?)?;
        let now = self.read(machine)?;
        machine.step((setting.offset_at(now.at_ns) - now.offset_ns) / 1000)
    }

    fn restore(&self, machine: &impl Machine) -> Result<()> {
        for _ in 0..RESTORE_TRIES {
            self.set(machine, Setting::default())?;
            let now = self.read(machine)?;
            if now.offset_ns.unsigned_abs() <= now.error_ns + STEP_NS {
                // A step clears the synchronized flag, so restore the discipline last.
                return machine.set_discipline(&self.discipline);
            }
        }
        Err(AgentError::new("restore the clock", format!("it is still {}", self.read(machine)?)))
    }

    /// Returns a reading, the requested setting and any discrepancy between them.
    fn check(&self, machine: &impl Machine) -> Result<(Reading, Setting, Option<String>)> {
        let setting: Setting = files::read_json(&self.setting).unwrap_or_default();
        let reading = self.read(machine)?;
        let discipline = machine.discipline()?;
        let asked = setting.offset_at(reading.at_ns);
        let lasted = (reading.at_ns - self.clocks.real_ns).unsigned_abs();
        let allowed = reading.error_ns + STEP_NS + (lasted as f64 * RATE_ERROR) as u64;
        let wanted = self.discipline.faster(setting.ppm())?;
        let problem = if reading.offset_ns.abs_diff(asked) > allowed {
            Some(format!("the clock is {reading}, not {asked} ns"))
        } else if discipline.tick != wanted.tick || discipline.freq.abs_diff(wanted.freq) > FREQ {
            Some(format!("the clock runs at {:.9} of its rate", discipline.rate()))
        } else if setting == Setting::default() {
            Some(format!("no offset is set: clock {reading}"))
        } else {
            None
        };
        Ok((reading, setting, problem))
    }
}

impl Primitive for SystemClock {
    type Undo = Baseline;

    fn plan(&self, state: &StateDir) -> Result<Baseline> {
        let machine = RealMachine::exclusive(&self.others)?;
        let name = format!("wall-{}-{}", std::process::id(), now_ns());
        let baseline = Baseline::new(&machine, state.volatile().join(name).with_extension("json"))?;
        if let ClockChange::Drift { rate_ppm } = self.change {
            baseline.discipline.faster(rate_ppm)?;
        }
        let running = |daemon: &Process| daemon.status() == ProcessStatus::Running;
        Ok(Baseline { daemons: sync::daemons().into_iter().filter(running).collect(), ..baseline })
    }

    fn apply(&self, undo: &Baseline) -> Result<()> {
        let machine = RealMachine::exclusive(&self.others)?;
        stop(&undo.daemons)?;
        undo.change(&machine, &self.change)
    }

    fn prove(&self, undo: &Baseline) -> Result<Observation> {
        let machine = same_boot(undo)?;
        let deadline = Instant::now() + VERIFY_TIMEOUT;
        let (reading, setting, problem) = loop {
            let (reading, setting, problem) = undo.check(&machine)?;
            if problem.is_none() || Instant::now() > deadline {
                break (reading, setting, problem);
            }
            std::thread::sleep(POLL_INTERVAL);
        };
        let running =
            sync::daemons().into_iter().find(|daemon| daemon.status() == ProcessStatus::Running);
        let running = running.map(|daemon| {
            format!(
                "{} (pid {}) is running and may correct the clock",
                procfs::name(daemon.pid),
                daemon.pid
            )
        });
        let problem = running.or(problem);
        let stopped = match undo.daemons.len() {
            0 => String::new(),
            n => format!(", {n} time-sync processes paused"),
        };
        let summary = problem
            .clone()
            .unwrap_or_else(|| format!("{}: the machine's clock {reading}{stopped}", self.change));
        let figures = json!({
            "asked": self.change,
            "asked_ns": setting.offset_at(reading.at_ns),
            "offset_ns": reading.offset_ns,
            "error_ns": reading.error_ns,
            "stopped": undo.daemons,
        });
        Ok(Observation { holds: problem.is_none(), summary, figures })
    }

    fn undo(undo: &Baseline) -> Result<()> {
        // Without a setting, the clock was never changed.
        if let (Some(machine), true) =
            (RealMachine::same_boot(&undo.boot_id)?, undo.setting.exists())
        {
            undo.restore(&machine)?;
        }
        undo.daemons.iter().try_for_each(|daemon| daemon.signal(Signal::SIGCONT))?;
        files::remove(&undo.setting)
    }

    fn prove_undone(undo: &Baseline) -> Result<Observation> {
        let Some(machine) = RealMachine::same_boot(&undo.boot_id)? else {
            let summary = "the machine has rebooted and taken the time from its hardware clock";
            return Ok(Observation::new(true, summary));
        };
        let reading = undo.read(&machine)?;
        let paused = undo.daemons.iter().find(|d| d.is_stopped());
        // `undo` verified the time before it resumed the daemons, which may have corrected it since.
        let wrong = undo.daemons.is_empty()
            && reading.offset_ns.unsigned_abs() > reading.error_ns + RESTORED_TOLERANCE_NS;
        let summary = match paused {
            _ if wrong => format!("the machine's clock is still {reading}"),
            Some(daemon) => format!("{} is still stopped", procfs::name(daemon.pid)),
            None => format!("the machine's clock {reading}"),
        };
        let figures = json!({ "offset_ns": reading.offset_ns, "error_ns": reading.error_ns });
        Ok(Observation { holds: !wrong && paused.is_none(), summary, figures })
    }
}

/// Returns the machine, or fails if it has rebooted.
fn same_boot(undo: &Baseline) -> Result<RealMachine> {
    let gone = || AgentError::new("read the machine's clock", "the machine has rebooted");
    RealMachine::same_boot(&undo.boot_id)?.ok_or_else(gone)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// A simulated clock, since tests must never set the real one.
    struct SimulatedClock {
        clocks: RefCell<Clocks>,
        discipline: RefCell<Discipline>,
    }

    impl SimulatedClock {
        fn new() -> Self {
            let clocks =
                Clocks { real_ns: 1_700_000_000 * S, raw_ns: 5 * S, slept_ns: 0, error_ns: 100 };
            let discipline = Discipline {
                tick: 10_000,
                freq: 3_000_000,
                status: 0x2001,
                maxerror: 9,
                esterror: 4,
            };
            Self { clocks: clocks.into(), discipline: discipline.into() }
        }

        fn pass(&self, ns: i64) {
            let mut clocks = self.clocks.borrow_mut();
            clocks.raw_ns += ns;
            clocks.real_ns += (ns as f64 * self.discipline.borrow().rate()) as i64;
        }

        fn sleep(&self, ns: i64) {
            let mut clocks = self.clocks.borrow_mut();
            clocks.slept_ns += ns;
            clocks.real_ns += ns;
        }
    }

    impl Machine for SimulatedClock {
        fn boot_id(&self) -> Result<String> {
            Ok("b".into())
        }

        fn clocks(&self) -> Result<Clocks> {
            Ok(*self.clocks.borrow())
        }

        fn discipline(&self) -> Result<Discipline> {
            Ok(*self.discipline.borrow())
        }

        fn set_discipline(&self, discipline: &Discipline) -> Result<()> {
            *self.discipline.borrow_mut() = *discipline;
            Ok(())
        }

        fn step(&self, us: i64) -> Result<()> {
            self.clocks.borrow_mut().real_ns += us * 1000;
            let mut discipline = self.discipline.borrow_mut();
            (discipline.maxerror, discipline.esterror) = (16_000_000, 16_000_000);
            discipline.status |= libc::STA_UNSYNC;
            Ok(())
        }
    }

    const S: i64 = 1_000_000_000;

    fn off_ms(baseline: &Baseline, machine: &SimulatedClock) -> i64 {
        let ns = baseline.read(machine).unwrap().offset_ns;
        (ns as f64 / 1e6).round() as i64
    }

    #[test]
    fn every_change_is_restored_exactly() {
        let motions =
            [ClockChange::Jump { offset_ms: -600_000 }, ClockChange::Drift { rate_ppm: 50_000.0 }];
        for change in motions {
            let machine = SimulatedClock::new();
            let before = machine.discipline().unwrap();
            let dir = tempfile::tempdir().unwrap();
            let baseline = Baseline::new(&machine, dir.path().join("wall.json")).unwrap();
            machine.pass(S);
            baseline.change(&machine, &change).unwrap();
            for second in 0..5 {
                machine.pass(S);
                let (reading, _, problem) = baseline.check(&machine).unwrap();
                assert_eq!(problem, None, "{change} {second}: {reading}");
                assert_ne!(machine.discipline().unwrap().status & libc::STA_UNSYNC, 0);
            }
            machine.sleep(3600 * S);
            machine.pass(100 * S);
            baseline.restore(&machine).unwrap();
            assert_eq!(off_ms(&baseline, &machine), 0, "{change}");
            assert_eq!(machine.discipline().unwrap(), before);
            let elapsed = machine.clocks().unwrap().real_ns - 1_700_000_000 * S;
            assert_eq!((elapsed as f64 / 1e9).round() as i64 - 3700, 6, "{change}");
        }
    }

    #[test]
    fn outside_changes_are_detected() {
        let machine = SimulatedClock::new();
        let dir = tempfile::tempdir().unwrap();
        let baseline = Baseline::new(&machine, dir.path().join("wall.json")).unwrap();
        let drift = ClockChange::Drift { rate_ppm: -100_000.0 + 500.0 };
        baseline.change(&machine, &drift).unwrap();
        machine.pass(10 * S);
        assert_eq!(off_ms(&baseline, &machine), -995);
        let problem = || baseline.check(&machine).unwrap().2;
        assert_eq!(problem(), None);
        machine.step(995_000).unwrap();
        assert!(problem().unwrap().contains("the clock is"), "{:?}", problem());
        machine.step(-995_000).unwrap();
        let slower = baseline.discipline.faster(-90_000.0).unwrap();
        machine.set_discipline(&slower).unwrap();
        assert!(problem().unwrap().contains("of its rate"), "{:?}", problem());
    }

    #[test]
    fn controller_machine_is_refused() {
        let others = BTreeSet::from([procfs::boot_id().unwrap()]);
        let wall = SystemClock { others, change: ClockChange::Jump { offset_ms: 1 } };
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::new(dir.path().join("run"), dir.path().join("lib"));
        let refused = wall.plan(&state).unwrap_err();
        assert!(refused.reason.contains("on the same machine"), "{refused}");
    }
}
