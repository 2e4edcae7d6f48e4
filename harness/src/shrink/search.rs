//! The search for a small fault schedule: delta debugging (Zeller and Hildebrandt, 2002), followed
//! by halving the durations.

use deposed_core::Injection;

/// The fault-free time that a compacted schedule keeps at its start, in milliseconds.
const WARM_UP_MS: u64 = 2000;
/// The fault-free time that a compacted schedule keeps between faults and at its end.
const RECOVERY_MS: u64 = 5000;
const MIN_DURATION_MS: u64 = 500;
/// The number of replays of the original schedule before concluding that a finding does not recur.
const ORIGINAL_ATTEMPTS: u32 = 3;

/// A fault schedule ordered by start time, and the length of its run.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Candidate {
    pub(super) schedule: Vec<Injection>,
    pub(super) time_ms: u64,
}

impl Candidate {
    /// Shortens the idle periods. Overlapping faults keep their relative timing.
    fn compacted(mut self) -> Self {
        let (mut removed, mut horizon) = (0, WARM_UP_MS);
        for injection in &mut self.schedule {
            removed += (injection.at_ms - removed).saturating_sub(horizon);
            injection.at_ms -= removed;
            horizon = horizon.max(injection.at_ms + injection.duration_ms + RECOVERY_MS);
        }
        self.time_ms = self.time_ms.min(horizon);
        self
    }

    /// Returns each of `parts` slices of the schedule, then the complement of each.
    fn reductions(&self, parts: usize) -> Vec<Self> {
        let len = self.schedule.len();
        let select = |part, keep| {
            let indices = (0..len).filter(|index| (index * parts / len == part) == keep);
            Self { schedule: indices.map(|index| self.schedule[index].clone()).collect(), ..*self }
        };
        [true, false]
            .into_iter()
            .flat_map(|keep| (0..parts).map(move |part| select(part, keep)))
            .collect()
    }
}

/// The state of a search. `run(candidate, best)` returns whether the finding recurred, or an error
/// that ends the search.
pub(super) struct Search<F> {
    run: F,
    /// The smallest candidate that showed the finding.
    pub(super) best: Candidate,
    /// Whether any replay showed the finding.
    pub(super) recurred: bool,
    rejected: Vec<Candidate>,
}

impl<E, F: FnMut(&Candidate, &Candidate) -> Result<bool, E>> Search<F> {
    pub(super) fn new(original: Candidate, run: F) -> Self {
        Self { run, best: original, recurred: false, rejected: Vec::new() }
    }

    pub(super) fn minimize(&mut self) -> Result<(), E> {
        // Half a schedule is cheaper to replay than the whole, and often enough.
        if self.best.schedule.len() < 2 || !self.reduce(2, true)? {
            for _ in 0..ORIGINAL_ATTEMPTS {
                self.recurred = self.recurred || (self.run)(&self.best, &self.best)?;
            }
        }
        if !self.recurred {
            return Ok(());
        }
        // The second pass serves findings that need the original timing, or that were missed by chance.
        for compact in [true, false] {
            let mut parts = 2;
            while parts <= self.best.schedule.len() {
                let len = self.best.schedule.len();
                parts = match self.reduce(parts, compact)? {
                    true => 2,
                    false if parts == len => break,
                    false => (parts * 2).min(len),
                };
            }
            self.rejected.clear();
        }
        self.attempt(Candidate { schedule: Vec::new(), ..self.best }, 1)?;
        if !self.best.schedule.is_empty() {
            self.attempt(self.best.clone().compacted(), 1)?;
        }
        for index in 0..self.best.schedule.len() {
            while self.best.schedule[index].duration_ms >= 2 * MIN_DURATION_MS {
                let mut shorter = self.best.clone();
                shorter.schedule[index].duration_ms /= 2;
                // A shorter fault is not worth a much lower reproduction rate, so it must work twice.
                if !self.attempt(shorter, 2)? {
                    break;
                }
            }
        }
        Ok(())
    }

    fn reduce(&mut self, parts: usize, compact: bool) -> Result<bool, E> {
        for candidate in self.best.reductions(parts) {
            if self.attempt(if compact { candidate.compacted() } else { candidate }, 1)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Adopts a new candidate if it shows the finding in `runs` consecutive runs.
    fn attempt(&mut self, candidate: Candidate, runs: u32) -> Result<bool, E> {
        if candidate == self.best || self.rejected.contains(&candidate) {
            return Ok(false);
        }
        for _ in 0..runs {
            if !(self.run)(&candidate, &self.best)? {
                self.rejected.push(candidate);
                return Ok(false);
            }
        }
        (self.best, self.recurred) = (candidate, true);
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use deposed_core::Choice;

    use super::*;

    /// Returns twelve overlapping faults, named by their index.
    fn storm() -> Candidate {
        let injection = |index: u64| Injection {
            at_ms: 2000 + index * 3000,
            duration_ms: 4000,
            fault: index.to_string(),
            choice: Choice { nodes: Vec::new(), parameters: ().into() },
            primaries: Vec::new(),
        };
        Candidate { schedule: (0..12).map(injection).collect(), time_ms: 60_000 }
    }

    /// Returns the result as `(fault, at_ms, duration_ms)`, or `None` if nothing recurred.
    fn shrink(fails: impl Fn(&[Injection]) -> bool) -> Option<Vec<(u32, u64, u64)>> {
        let mut search = Search::new(storm(), |candidate: &Candidate, _: &Candidate| {
            Ok::<_, ()>(fails(&candidate.schedule))
        });
        search.minimize().unwrap();
        let faults =
            search.best.schedule.iter().map(|i| (i.fault.parse().unwrap(), i.at_ms, i.duration_ms));
        search.recurred.then(|| faults.collect())
    }

    #[test]
    fn every_pair_of_necessary_faults_is_isolated_and_shortened() {
        for (a, b) in (0..12).flat_map(|b| (0..b).map(move |a| (a, b))) {
            let has = |all: &[Injection], id: u32, ms| {
                all.iter().any(|i| i.fault == id.to_string() && i.duration_ms >= ms)
            };
            let found = shrink(|all| has(all, a, 1500) && has(all, b, 0)).unwrap();
            let offset = (u64::from(b - a) * 3000).min(4000 + RECOVERY_MS);
            assert_eq!(found, [(a, 2000, 2000), (b, 2000 + offset, 500)]);
        }
    }

    #[test]
    fn a_finding_that_depends_on_elapsed_time_keeps_its_start() {
        assert_eq!(
            shrink(|all| all.iter().any(|i| i.at_ms >= 35_000)),
            Some(vec![(11, 35_000, 500)])
        );
    }

    #[test]
    fn needing_no_fault_and_not_recurring_are_results() {
        assert_eq!(shrink(|_| true), Some(Vec::new()));
        assert_eq!(shrink(|_| false), None);
    }

    #[test]
    fn an_exhausted_budget_keeps_the_best_schedule_so_far() {
        let mut budget = [true].into_iter();
        let mut search =
            Search::new(storm(), |_: &Candidate, _: &Candidate| budget.next().ok_or(()));
        assert_eq!((search.minimize(), search.best.schedule.len()), (Err(()), 6));
    }
}
