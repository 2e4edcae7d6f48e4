//! The search for a small fault schedule: delta debugging (Zeller and Hildebrandt, 2002), followed
//! by halving the durations. A scenario is instead replaced by simpler ones for as long as one works.

use deposed_core::Injection;
use deposed_core::scenario::Scenario;
use deposed_report::HitRate;

/// The fault-free time that a compacted schedule keeps at its start, in milliseconds.
const WARM_UP_MS: u64 = 2000;
/// The fault-free time that a compacted schedule keeps between faults and at its end.
const RECOVERY_MS: u64 = 5000;
const MIN_DURATION_MS: u64 = 500;
/// The number of replays of the original schedule before concluding that a finding does not recur.
const ORIGINAL_ATTEMPTS: u32 = 3;

/// A fault schedule ordered by start time, or else a scenario, and the length of its run.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Candidate {
    pub(super) schedule: Vec<Injection>,
    pub(super) scenario: Option<Scenario>,
    pub(super) time_ms: u64,
}

impl Candidate {
    /// Counts the injections.
    pub(super) fn faults(&self) -> usize {
        self.schedule.len() + self.scenario.iter().flat_map(Scenario::faults).count()
    }

    fn with_schedule(&self, schedule: Vec<Injection>) -> Self {
        Self { schedule, scenario: None, time_ms: self.time_ms }
    }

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
            self.with_schedule(indices.map(|index| self.schedule[index].clone()).collect())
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
    best: Candidate,
    /// The candidates that were the best before it, starting with the original.
    superseded: Vec<Candidate>,
    /// Whether any replay showed the finding.
    recurred: bool,
    rejected: Vec<Candidate>,
}

impl<E, F: FnMut(&Candidate, &Candidate) -> Result<bool, E>> Search<F> {
    pub(super) fn new(original: Candidate, run: F) -> Self {
        Self { run, best: original, superseded: Vec::new(), recurred: false, rejected: Vec::new() }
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
        while self.simplify_scenario()? {}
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
        self.attempt(self.best.with_schedule(Vec::new()), 1)?;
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

    /// Returns the candidates that are worth confirming, smallest first.
    pub(super) fn finalists(self) -> Vec<Candidate> {
        let all = [self.best].into_iter().chain(self.superseded.into_iter().rev());
        all.filter(|_| self.recurred).collect()
    }

    fn simplify_scenario(&mut self) -> Result<bool, E> {
        for simpler in self.best.scenario.as_ref().map(Scenario::simpler).unwrap_or_default() {
            if self.attempt(Candidate { scenario: Some(simpler), ..self.best.clone() }, 1)? {
                return Ok(true);
            }
        }
        Ok(false)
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
        self.superseded.push(std::mem::replace(&mut self.best, candidate));
        self.recurred = true;
        Ok(true)
    }
}

/// Returns the first finalist that shows the finding in any of `runs` new runs, with its rate. The
/// search may have adopted a finalist after one lucky run, so its own runs prove too little. Also
/// returns the error that cut the runs short, if any.
pub(super) fn confirm<E>(
    finalists: Vec<Candidate>,
    runs: u32,
    mut run: impl FnMut(&Candidate) -> Result<bool, E>,
) -> (Option<(Candidate, HitRate)>, Option<E>) {
    for candidate in finalists {
        let mut rate = HitRate::default();
        let error = (0..runs).try_for_each(|_| run(&candidate).map(|hit| rate.record(hit))).err();
        if rate.hits > 0 || error.is_some() {
            return ((rate.hits > 0).then_some((candidate, rate)), error);
        }
    }
    (None, None)
}

#[cfg(test)]
mod tests {
    use deposed_core::Choice;
    use deposed_core::scenario::{Step, Victim};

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
        Candidate { schedule: (0..12).map(injection).collect(), scenario: None, time_ms: 60_000 }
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
    fn a_schedule_that_recurred_only_by_luck_gives_way_to_the_smallest_that_reproduces() {
        let needs_three = |candidate: &Candidate| {
            ["0", "1", "2"].iter().all(|id| candidate.schedule.iter().any(|i| i.fault == *id))
        };
        let mut is_lucky = true;
        let mut search = Search::new(storm(), |candidate: &Candidate, _: &Candidate| {
            let luck = candidate.faults() == 1 && std::mem::take(&mut is_lucky);
            Ok::<_, ()>(luck || needs_three(candidate))
        });
        search.minimize().unwrap();
        let finalists = search.finalists();
        assert_eq!(finalists[0].faults(), 1);
        let (confirmed, _) = confirm(finalists.clone(), 5, |one| Ok::<_, ()>(needs_three(one)));
        let (candidate, rate) = confirmed.unwrap();
        assert_eq!((candidate.faults(), rate), (3, HitRate { hits: 5, runs: 5 }));
        assert_eq!(confirm(finalists.clone(), 5, |_| Ok::<_, ()>(false)), (None, None));
        assert_eq!(confirm(finalists, 5, |_| Err(())), (None, Some(())));
    }

    #[test]
    fn a_scenario_loses_the_faults_that_the_finding_does_not_need() {
        let episode = |fault: &str| [Step::inject(fault), Step::Heal { name: fault.into() }];
        let scenario = Scenario {
            name: "three".into(),
            victim: Victim::Follower,
            steps: ["pause:victim", "kill:leader", "partition:victim"].map(episode).concat(),
            ..Scenario::default()
        };
        let original = Candidate { scenario: Some(scenario), ..Candidate::default() };
        let mut search = Search::new(original, |candidate: &Candidate, _: &Candidate| {
            let mut faults = candidate.scenario.iter().flat_map(Scenario::faults);
            Ok::<_, ()>(faults.any(|fault| fault == "kill:leader"))
        });
        search.minimize().unwrap();
        assert_eq!(search.best.scenario.unwrap().steps, episode("kill:leader"));
    }

    #[test]
    fn an_exhausted_budget_keeps_the_best_schedule_so_far() {
        let mut budget = [true].into_iter();
        let mut search =
            Search::new(storm(), |_: &Candidate, _: &Candidate| budget.next().ok_or(()));
        assert_eq!((search.minimize(), search.best.schedule.len()), (Err(()), 6));
    }
}
