//! Chooses the next trial from the trials so far.
//!
//! The survey comes first, but gets only a share of the time before the first pass of the sweep.
//! After that, the rest of the survey, the rest of the sweep and random combinations share the time
//! equally. Follow-ups of findings run in between, within a share of their own, so that a frequent
//! finding cannot use up the budget.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::findings::{Finding, group, guarantee};
use super::follow_up::investigate;
use super::store::{Store, StoreWorkload};
use super::trial::{End, Purpose, Recipe, Record, Trial, Window};
use super::{random, survey, sweep};

/// The part of the budget after which the survey gives way to the sweep.
const SURVEY_UNTIL: f64 = 0.3;
/// The same for a family of faults or a workload that has had no trial yet.
const UNTRIED_UNTIL: f64 = 0.5;
/// The part of the budget after which follow-ups come before everything else.
const SEARCH_UNTIL: f64 = 0.85;
/// The part of the time that follow-ups may take until then.
const FOLLOW_UP_SHARE: f64 = 0.15;
/// The number of sightings after which trials that would only show a finding again come last.
const SIGHTINGS_MAX: usize = 3;
/// The lead in time that a window may gain over others because it needs no new deployment.
const DEPLOYMENT_BONUS: Duration = Duration::from_secs(20);
/// The time that a trial needs beyond its workload.
const OVERHEAD: Duration = Duration::from_secs(3);
/// The number of random draws that may be unsuitable in a row.
const DRAWS_MAX: u64 = 30;

/// The inputs of a choice.
pub(crate) struct Search<'a> {
    pub(crate) store: &'a Store,
    pub(crate) seed: u64,
    /// All trials of this validation, including running ones.
    pub(crate) records: &'a [Record],
    /// The crash-point trials of earlier validations of the same store.
    pub(crate) tried_earlier: &'a BTreeSet<Purpose>,
    pub(crate) budget: Duration,
    pub(crate) remaining: Duration,
    /// The last recipe of the worker that asks, whose deployment it may still have.
    pub(crate) deployed: Option<&'a Recipe>,
}

impl Search<'_> {
    /// Returns the next trial, or `None` if none fits into the remaining time.
    pub(crate) fn next(&self) -> Option<Trial> {
        let findings = group(self.records);
        let progress = self.progress();
        let surveying = self.spent(|purpose| matches!(purpose, Purpose::Survey { .. }));
        let sweeping = self.spent(|purpose| window_of(purpose).is_some());
        let drawing = self.spent(|purpose| matches!(purpose, Purpose::Random { .. }));
        let following = self.spent(|purpose| matches!(purpose, Purpose::FollowUp { .. }));

        let may_follow_up =
            progress > SEARCH_UNTIL || following < self.spent(|_| true).mul_f64(FOLLOW_UP_SHARE);
        let urgent = (may_follow_up.then(|| self.follow_up(&findings)).flatten())
            .or_else(|| {
                let trial = (progress < UNTRIED_UNTIL).then(|| self.survey(&findings))??;
                (progress < self.survey_until(&trial)).then_some(trial)
            })
            .or_else(|| self.sweep(&findings, true));
        urgent.or_else(|| {
            let mut rest: [(Duration, &dyn Fn() -> Option<Trial>); 3] = [
                (surveying, &|| self.survey(&findings)),
                (sweeping / 2, &|| self.sweep(&findings, false)),
                (drawing * 2, &|| self.random(&findings)),
            ];
            rest.sort_by_key(|(spent, _)| *spent);
            rest.iter().find_map(|(_, offer)| offer())
        })
    }

    /// The part of the budget that is used, from 0 to 1.
    fn progress(&self) -> f64 {
        1.0 - self.remaining.div_duration_f64(self.budget)
    }

    /// The part of the budget up to which a trial of the survey comes before the sweep.
    fn survey_until(&self, trial: &Trial) -> f64 {
        let lacks = |has: &dyn Fn(&Trial) -> bool| !self.records.iter().any(|r| has(&r.trial));
        let is_new = lacks(&|other| other.family == trial.family)
            || lacks(&|other| other.recipe.workload == trial.recipe.workload);
        if is_new { UNTRIED_UNTIL } else { SURVEY_UNTIL }
    }

    /// The next follow-up of the finding that has had the fewest.
    fn follow_up(&self, findings: &[Finding<'_>]) -> Option<Trial> {
        let open = findings.iter().map(|finding| investigate(finding, self.records));
        let open = open.filter_map(|open| Some((open.trials, open.next.filter(|t| self.fits(t))?)));
        open.min_by_key(|(trials, _)| *trials).map(|(_, trial)| trial)
    }

    fn survey(&self, findings: &[Finding<'_>]) -> Option<Trial> {
        let taken = self.taken();
        let mut trials = survey::trials(self.store, self.budget);
        trials.retain(|trial| !taken.contains(&trial.purpose) && self.can_run(trial));
        // Once its own share is used, the survey first closes the gaps that it would leave.
        let is_late = |trial: &Trial| self.progress() >= self.survey_until(trial);
        trials.into_iter().min_by_key(|trial| (is_late(trial), self.would_repeat(trial, findings)))
    }

    /// The next trial of the window that has had the least time.
    fn sweep(&self, findings: &[Finding<'_>], first_pass_only: bool) -> Option<Trial> {
        let taken = self.taken();
        let mut spent = BTreeMap::<&Window, Duration>::new();
        let mut listing = BTreeSet::new();
        for record in self.records {
            let Some(window) = window_of(&record.trial.purpose) else { continue };
            *spent.entry(window).or_default() += record.cost();
            let is_list = matches!(record.trial.purpose, Purpose::List { .. });
            listing.extend((is_list && record.outcome.is_none()).then_some(window));
        }
        let queues = sweep::queues(self.store, self.records);
        let offers = queues.iter().filter_map(|queue| {
            let open = queue.trials.iter().filter(|(purpose, _)| !taken.contains(purpose));
            let (purpose, first_pass) = open.min_by_key(|(p, _)| self.tried_earlier.contains(p))?;
            let (again, window) = (self.tried_earlier.contains(purpose), &queue.window);
            let repeats =
                findings.iter().any(|finding| sightings_in(finding, window) >= SIGHTINGS_MAX);
            if listing.contains(window) || first_pass_only && (!first_pass || again || repeats) {
                return None;
            }
            // The smallest cluster is quick to deploy, and its trials are the shortest.
            let deployed = Some(window.nodes) == self.store.smallest
                || self.deployed.is_some_and(|last| last.nodes == window.nodes);
            let time = spent.get(window).copied().unwrap_or_default()
                + if deployed { Duration::ZERO } else { DEPLOYMENT_BONUS };
            Some(((repeats, again, window.after.is_some(), time), queue, purpose))
        });
        let mut offers = Vec::from_iter(offers);
        offers.sort_by_key(|(rank, ..)| *rank);
        let mut trials =
            offers.into_iter().filter_map(|(_, queue, purpose)| queue.trial(self.store, purpose));
        trials.find(|trial| self.can_run(trial))
    }

    fn random(&self, findings: &[Finding<'_>]) -> Option<Trial> {
        let draws = self.records.iter().filter_map(|record| match record.trial.purpose {
            Purpose::Random { draw } => Some(draw + 1),
            _ => None,
        });
        let first = draws.max().unwrap_or(0);
        let trials =
            (first..first + DRAWS_MAX).filter_map(|d| random::trial(self.store, self.seed, d));
        trials.filter(|t| self.can_run(t)).min_by_key(|trial| self.would_repeat(trial, findings))
    }

    /// Whether a trial has all the faults of a finding that has been seen often enough.
    fn would_repeat(&self, trial: &Trial, findings: &[Finding<'_>]) -> bool {
        let workload = self.store.workload(&trial.recipe.workload);
        findings.iter().any(|finding| {
            let tests_it =
                |w: &StoreWorkload| w.guarantees.contains(&guarantee(finding.symptoms[0]));
            finding.sightings.len() >= SIGHTINGS_MAX
                && finding.is_covered_by(&trial.recipe.fault_names())
                && workload.is_some_and(tests_it)
        })
    }

    /// Whether a trial fits into the remaining time, and avoids the faults that cannot work here.
    fn can_run(&self, trial: &Trial) -> bool {
        let faults = trial.recipe.fault_names();
        let refused_like = |record: &Record| {
            matches!(record.end(), Some(End::Unsupported { .. }))
                && record.trial.recipe.nodes >= trial.recipe.nodes
                && record.trial.recipe.fault_names().is_subset(&faults)
        };
        self.fits(trial) && !self.records.iter().any(refused_like)
    }

    fn fits(&self, trial: &Trial) -> bool {
        trial.recipe.estimate() + OVERHEAD <= self.remaining
    }

    /// The purposes that need no further trial.
    fn taken(&self) -> BTreeSet<&Purpose> {
        let records = self.records.iter().filter(|record| record.end() != Some(&End::CutOff));
        records.map(|record| &record.trial.purpose).collect()
    }

    fn spent(&self, on: impl Fn(&Purpose) -> bool) -> Duration {
        self.records.iter().filter(|record| on(&record.trial.purpose)).map(Record::cost).sum()
    }
}

/// The window of a trial of the sweep.
pub(super) fn window_of(purpose: &Purpose) -> Option<&Window> {
    match purpose {
        Purpose::List { window, .. } | Purpose::Crash { window, .. } => Some(window),
        _ => None,
    }
}

fn sightings_in(finding: &Finding<'_>, window: &Window) -> usize {
    finding
        .sightings
        .iter()
        .filter(|record| window_of(&record.trial.purpose) == Some(window))
        .count()
}
