//! Turns the readings of a node's machine into samples, and notices kills for lack of memory.

use deposed_agent::watch::MachineReading;
use deposed_core::{Death, ExitStatus, MachineSample, Span};

/// The least time between two readings that are kept, at first.
const INTERVAL_NS: i64 = 1_000_000_000;
/// With more readings than this, every second one is dropped and the interval doubles.
const READINGS_MAX: usize = 600;
const SIGKILL: ExitStatus = ExitStatus::Signal(9);

/// The readings of one machine.
#[derive(Default)]
pub(super) struct MachineMeter {
    readings: Vec<(i64, MachineReading)>,
    /// The number of times that the interval has doubled.
    thinnings: u32,
    oom_kills: Option<u64>,
    /// The time since which the kernel has last killed for lack of memory, and by which it had.
    oom_kill: Option<Span>,
}

impl MachineMeter {
    /// Adds a reading. The one before it still held at the beginning of `since_previous`.
    pub(super) fn add(&mut self, reading: MachineReading, since_previous: Span) {
        if self.oom_kills.is_some() && reading.oom_kills > self.oom_kills {
            self.oom_kill = Some(since_previous);
        }
        self.oom_kills = reading.oom_kills;
        let now_ns = since_previous.to_ns;
        if self
            .readings
            .last()
            .is_none_or(|(then_ns, _)| now_ns - then_ns >= INTERVAL_NS << self.thinnings)
        {
            self.readings.push((now_ns, reading));
        }
        if self.readings.len() > READINGS_MAX {
            self.readings = self.readings.iter().copied().step_by(2).collect();
            self.thinnings += 1;
        }
    }

    /// Returns whether a death is a kill for lack of memory: the kernel counted one when it happened.
    pub(super) fn explains(&self, death: &Death) -> bool {
        death.status.is_none_or(|status| status == SIGKILL)
            && self.oom_kill.is_some_and(|kill| kill.overlaps(death.at))
    }

    pub(super) fn samples(&self) -> Vec<MachineSample> {
        let sample = |&[(from_ns, before), (to_ns, after)]: &[(i64, MachineReading); 2]| {
            // A counter begins anew when the node reboots.
            let percent = |counter_us: fn(&MachineReading) -> Option<u64>| {
                let grown_us = counter_us(&after)?.checked_sub(counter_us(&before)?)?;
                Some((grown_us * 100_000 / to_ns.abs_diff(from_ns)) as u32)
            };
            MachineSample {
                during: Span { from_ns, to_ns },
                cpu_percent: percent(|reading| reading.cpu_us),
                store_memory_bytes: after.store_memory_bytes,
                free_memory_bytes: after.free_memory_bytes,
                free_disk_bytes: after.free_disk_bytes,
                cpu_pressure_percent: percent(|reading| reading.cpu_pressure_us),
                memory_pressure_percent: percent(|reading| reading.memory_pressure_us),
                io_pressure_percent: percent(|reading| reading.io_pressure_us),
            }
        };
        self.readings.array_windows().map(sample).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(number: i64) -> Span {
        Span { from_ns: (number - 1) * INTERVAL_NS, to_ns: number * INTERVAL_NS }
    }

    #[test]
    fn a_long_run_keeps_a_bounded_number_of_samples_with_the_same_rates() {
        let mut meter = MachineMeter::default();
        for number in 1..=10_000 {
            let reading =
                MachineReading { cpu_us: Some(number as u64 * 250_000), ..Default::default() };
            meter.add(reading, second(number));
        }
        let samples = meter.samples();
        assert!((READINGS_MAX / 2..READINGS_MAX).contains(&samples.len()), "{}", samples.len());
        assert!(samples.iter().all(|sample| sample.cpu_percent == Some(25)));
    }

    #[test]
    fn only_a_sigkill_at_the_time_of_a_counted_kill_is_one_for_lack_of_memory() {
        let mut meter = MachineMeter::default();
        for (number, kills) in [(1, 7), (3, 7), (5, 8), (7, 8)] {
            meter.add(
                MachineReading { oom_kills: Some(kills), ..Default::default() },
                second(number),
            );
        }
        let explains = |number, status| {
            meter.explains(&Death { at: second(number), status, ..Death::default() })
        };
        assert!(explains(5, Some(SIGKILL)) && explains(5, None));
        assert!(!explains(5, Some(ExitStatus::Code(1))));
        assert!(!explains(1, Some(SIGKILL)) && !explains(7, Some(SIGKILL)));
    }
}
