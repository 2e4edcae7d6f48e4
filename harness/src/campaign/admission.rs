//! Lets as many trials run on one machine as its processors can carry for this store.
//!
//! A trial's need for CPU is known only from watching it: one store idles between heartbeats, and another keeps
//! two cores busy. So a validation starts more workers than it may need. One for each core begins at once.
//! Any other joins when the machine has had an average trial to spare, and a worker steps back
//! after a trial during which the machine had little to spare.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use deposed_agent::procfs::{CpuTicks, available_memory_bytes};
use deposed_core::OrchestratorKind;

use super::trial::{Purpose, Record};

/// The time for which the same trials must have run before their needs count. It outlasts a setup.
const WINDOW: Duration = Duration::from_secs(15);
/// The share of the processors' time that is idle, below which a machine is saturated.
const SATURATED_BELOW: f64 = 0.1;
/// The memory that a lab of five nodes may need, with its checkers.
const BYTES_PER_JOB: u64 = 3 << 30;
/// The memory that Kubernetes adds to that.
const KUBERNETES_BYTES: u64 = 1 << 30;
/// Kubernetes keeps a core busy while it starts and then idles, so watching a trial underrates it.
const KUBERNETES_LABS_PER_CORE: f64 = 1.0;
/// The labs of one machine share its disk and its kernel's limits, so more are started only on request.
const DEFAULT_JOBS_MAX: usize = 8;

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Returns a number of labs for each core of this machine, as far as its memory and their orchestrator allow.
pub(super) fn labs_that_fit(per_core: f64, orchestrator: Option<OrchestratorKind>) -> usize {
    let (per_core, bytes) = if orchestrator == Some(OrchestratorKind::Kubernetes) {
        (per_core.min(KUBERNETES_LABS_PER_CORE), BYTES_PER_JOB + KUBERNETES_BYTES)
    } else {
        (per_core, BYTES_PER_JOB)
    };
    ((cores() as f64 * per_core) as usize)
        .min((available_memory_bytes().unwrap_or(0) / bytes) as usize)
        .clamp(1, DEFAULT_JOBS_MAX)
}

/// The time that all processors of the machine have spent, in ticks.
#[derive(Debug, Clone, Copy, Default)]
struct CpuTimes {
    busy: u64,
    idle: u64,
}

impl CpuTimes {
    fn now() -> Self {
        let CpuTicks { busy, idle, stolen } = CpuTicks::now().unwrap_or_default();
        Self { busy: busy + stolen, idle }
    }

    /// Returns the idle share of the time since an earlier reading.
    fn idle_since(self, earlier: Self) -> f64 {
        let idle = self.idle.saturating_sub(earlier.idle) as f64;
        let busy = self.busy.saturating_sub(earlier.busy) as f64;
        if busy == 0.0 { 1.0 } else { idle / (idle + busy) }
    }
}

/// One worker's view of whether the machine has room for its next trial.
pub(super) struct Admission {
    /// The number of trials that begin without waiting.
    at_once: usize,
    state: State,
}

enum State {
    /// The worker neither runs a trial nor watches any.
    New,
    /// It has been running a trial since this reading.
    Admitted(CpuTimes),
    /// It is watching the trials with these numbers.
    Waiting { running: BTreeSet<usize>, since: Instant, times: CpuTimes },
}

impl Admission {
    const fn new(at_once: usize) -> Self {
        Self { at_once, state: State::New }
    }

    pub(super) fn per_core(at_once: usize) -> Self {
        Self::new(at_once * cores())
    }

    /// Returns whether this machine can carry another trial. The one that measures the store has it to itself, since
    /// the load of all later trials follows from that.
    pub(super) fn has_room(&mut self, running: &[&Record]) -> bool {
        let numbers = running.iter().map(|record| record.number).collect();
        running.iter().all(|record| record.trial.purpose != Purpose::Contention)
            && self.admits(numbers, Instant::now(), CpuTimes::now())
    }

    /// Decides whether the worker may start a trial beside those with the numbers in `running`.
    fn admits(&mut self, running: BTreeSet<usize>, now: Instant, times: CpuTimes) -> bool {
        let has_room = match &self.state {
            _ if running.is_empty() => true,
            State::New => running.len() < self.at_once,
            State::Admitted(start) => times.idle_since(*start) >= SATURATED_BELOW,
            State::Waiting { running: watched, since, times: start } if *watched == running => {
                let idle = times.idle_since(*start);
                let of_one_trial = (1.0 - idle) / running.len() as f64;
                // The window keeps growing. One of many short ones would meet a lull, such as a failover.
                if now < *since + WINDOW || idle < of_one_trial.max(SATURATED_BELOW) {
                    return false;
                }
                true
            }
            State::Waiting { .. } => false,
        };
        self.state = if has_room {
            State::Admitted(times)
        } else {
            State::Waiting { running, since: now, times }
        };
        has_room
    }

    /// Gives up an admission for which there was no trial. Otherwise all workers that have waited beside one
    /// trial would take the same spare room.
    pub(super) fn release(&mut self) {
        if matches!(self.state, State::Admitted(_)) {
            self.state = State::New;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates six workers on two cores for an hour, and returns the mean number of running trials. Each
    /// trial takes about 100 s, and would use `need` cores.
    fn mean_jobs(need: f64) -> f64 {
        let mut workers = Vec::from_iter((0..6).map(|_| (Admission::new(2), None::<(usize, u64)>)));
        let mut times = CpuTimes::default();
        let start = Instant::now();
        let mut trials = 0;
        let mut total = 0;
        for second in 0..3600 {
            for index in 0..workers.len() {
                workers[index].1.take_if(|(_, end)| *end <= second);
                let running =
                    BTreeSet::from_iter(workers.iter().filter_map(|(_, trial)| Some((*trial)?.0)));
                let (admission, trial) = &mut workers[index];
                if trial.is_none()
                    && admission.admits(running, start + Duration::from_secs(second), times)
                {
                    trials += 1;
                    *trial = Some((trials, second + 80 + trials as u64 * 7 % 40));
                }
            }
            let jobs = workers.iter().filter(|(_, trial)| trial.is_some()).count();
            let busy = ((jobs as f64 * need * 100.0) as u64).min(200);
            times = CpuTimes { busy: times.busy + busy, idle: times.idle + 200 - busy };
            total += jobs;
        }
        total as f64 / 3600.0
    }

    /// Asks for admission beside some trials, after so many busy and idle seconds.
    fn asker() -> impl Fn(&mut Admission, usize, u64, u64) -> bool {
        let start = Instant::now();
        move |admission, trials, busy, idle| {
            let now = start + Duration::from_secs(busy + idle);
            admission.admits((0..trials).collect(), now, CpuTimes { busy, idle })
        }
    }

    #[test]
    fn room_beside_a_trial_that_ran_alone_is_no_room_beside_the_next_ones() {
        let (asks, worker) = (asker(), &mut Admission::new(2));
        assert!(asks(worker, 1, 0, 0));
        worker.release();
        assert!(!asks(worker, 2, 1, 1));
    }

    #[test]
    fn a_lull_of_busy_trials_admits_no_further_one() {
        let (asks, worker) = (asker(), &mut Admission::new(2));
        for (busy, idle) in [(0, 0), (100, 0), (100, 20)] {
            assert!(!asks(worker, 2, busy, idle));
        }
        assert!(asks(worker, 2, 100, 100));
    }

    #[test]
    fn the_number_of_jobs_follows_what_a_trial_needs() {
        for (need, least, most) in
            [(0.1, 5.7, 6.0), (0.6, 2.8, 3.1), (0.8, 1.9, 2.1), (0.95, 1.5, 1.9), (3.0, 1.0, 1.1)]
        {
            let jobs = mean_jobs(need);
            assert!((least..=most).contains(&jobs), "{jobs} jobs of {need} cores");
        }
    }
}
