//! Measures for how long the store and the clients wait for a processor.
//!
//! The measure is the thread that waited longest. A sum over all threads would exceed the time itself
//! in any busy store, and the load average counts tasks that the store does not wait behind. A store
//! whose threads wait for each other is not starved, so the time for which they ran is taken off.

use deposed_agent::procfs;
use deposed_agent::watch::{CpuWaits, cpu_waits};
use deposed_analysis::CpuWait;
use deposed_core::Span;

/// Shorter waits, as a part of the time between two samples, are not worth recording.
const NOTABLE_PARTS: u64 = 20;

/// Turns the samples of one machine into waits.
#[derive(Default)]
pub(super) struct CpuMeter {
    previous: CpuWaits,
    previous_ns: i64,
    /// `None` until a sample has shown that the kernel reports waits.
    pub(super) waits: Option<Vec<CpuWait>>,
}

impl CpuMeter {
    /// Adds a sample from a node, or from the controller, that was complete at `now_ns`.
    pub(super) fn add(&mut self, node: Option<&str>, sample: CpuWaits, now_ns: i64) {
        let mut waited_ns = 0;
        let mut ran_ns = 0;
        for (thread, now) in &sample {
            let Some(before) = self.previous.get(thread) else { continue };
            waited_ns = now.waited_ns.saturating_sub(before.waited_ns).max(waited_ns);
            ran_ns += now.ran_ns.saturating_sub(before.ran_ns);
        }
        if node.is_some() {
            waited_ns = waited_ns.saturating_sub(ran_ns);
        }
        // The kernel adds a wait when it ends, so it may have begun before the previous sample.
        let from_ns = self.previous_ns.min(now_ns - waited_ns as i64);
        if !sample.is_empty() {
            let waits = self.waits.get_or_insert_default();
            if waited_ns * NOTABLE_PARTS > now_ns.abs_diff(from_ns) {
                let during = Span { from_ns, to_ns: now_ns };
                waits.push(CpuWait { node: node.map(Into::into), during, waited_ns });
            }
        }
        (self.previous, self.previous_ns) = (sample, now_ns);
    }
}

/// Samples this process, which has the built-in clients, and its children, among which are the others.
pub(super) fn sample_clients() -> CpuWaits {
    let mut pids = procfs::children(std::process::id());
    pids.push(std::process::id());
    cpu_waits(&pids)
}

#[cfg(test)]
mod tests {
    use deposed_agent::watch::ThreadTimes;

    use super::*;

    /// Builds a sample from the times for which each thread has run and waited.
    fn sample(threads: &[(u64, u64)]) -> CpuWaits {
        let times = threads.iter().map(|&(ran_ns, waited_ns)| ThreadTimes { ran_ns, waited_ns });
        (1..).zip(times).collect()
    }

    #[test]
    fn a_wait_is_that_of_the_slowest_thread_and_may_reach_back() {
        let mut meter = CpuMeter::default();
        meter.add(None, CpuWaits::new(), 0);
        assert_eq!(meter.waits, None);
        meter.add(None, sample(&[(0, 9000), (0, 0)]), 1000);
        meter.add(None, sample(&[(0, 9300), (0, 200), (0, 900)]), 2000);
        meter.add(None, sample(&[(0, 9301)]), 3000);
        meter.add(None, sample(&[(0, 10_801)]), 4000);
        let waits =
            meter.waits.unwrap().into_iter().map(|wait| (wait.during.from_ns, wait.waited_ns));
        assert_eq!(Vec::from_iter(waits), [(1000, 300), (2500, 1500)]);
    }

    #[test]
    fn a_store_that_waits_behind_its_own_threads_is_not_starved() {
        let mut meter = CpuMeter::default();
        meter.add(Some("n1"), sample(&[(0, 0), (0, 0)]), 0);
        meter.add(Some("n1"), sample(&[(980, 20), (20, 980)]), 1000);
        assert_eq!(meter.waits, Some(Vec::new()));
    }
}
