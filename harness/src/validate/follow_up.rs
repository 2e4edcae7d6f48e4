//! The trials that follow a finding: they measure its rate, and reduce it to what it needs.
//!
//! The procedure is written as if it ran the trials itself. It looks up each result that it needs,
//! and stops at the first that is missing, which is then the next trial to run.

use std::time::Duration;

use deposed_core::FaultPlan;
use deposed_core::scenario::{self, Condition};
use deposed_report::HitRate;

use super::findings::Finding;
use super::trial::{End, Purpose, Recipe, Record, Trial};

/// The repetitions that precede a reduction, and that confirm its result.
const REPEATS: usize = 3;
/// The attempts at a simpler recipe, unless the finding is known to recur every time.
const ATTEMPTS: usize = 2;
/// The duration of a trial whose scenario is taken away.
const FAULTLESS_TIME: Duration = Duration::from_secs(10);
/// The time before the first fault of a part of a walk.
const WARM_UP: Duration = Duration::from_secs(1);

/// The state of the search for a finding's cause.
#[derive(Debug)]
pub(super) struct Investigation<'a> {
    /// A trial with the simplest recipe that is known to reproduce the finding.
    pub(super) simplest: &'a Record,
    /// The repetitions of that recipe after its first hit.
    pub(super) repeats: HitRate,
    /// The trials with the vendor's defaults for all options.
    pub(super) with_defaults: HitRate,
    /// Whether every simplification was tried.
    pub(super) reduced: bool,
    /// The number of follow-ups so far.
    pub(super) trials: usize,
    /// The next trial, unless the investigation is complete or waits for a running one.
    pub(super) next: Option<Trial>,
}

/// Evaluates the follow-ups of a finding.
pub(super) fn investigate<'a>(finding: &Finding<'a>, records: &'a [Record]) -> Investigation<'a> {
    let is_own = |record: &&Record| matches!(record.trial.purpose, Purpose::FollowUp { finding: key } if key == finding.key());
    let own: Vec<&Record> = records.iter().filter(is_own).collect();
    let mut procedure =
        Procedure { finding, own: &own, steps: vec![finding.first], reduced: false };
    let missing = procedure.run().err();

    // A single hit can be luck. The result is the last step that recurred after it was taken.
    let confirmed = procedure.steps.iter().rfind(|step| procedure.repeats(step).hits > 0);
    let simplest = confirmed.copied().unwrap_or(finding.first);
    let has_defaults = |record: &&Record| {
        let recipe = &record.trial.recipe;
        recipe.settings.is_empty()
            && procedure.steps.iter().any(|step| step.trial.recipe.faults == recipe.faults)
    };
    let idle = own.iter().all(|record| record.outcome.is_some());
    Investigation {
        simplest,
        repeats: procedure.repeats(simplest),
        with_defaults: procedure.rate(own.iter().copied().filter(has_defaults).collect()),
        reduced: procedure.reduced && procedure.last().number == simplest.number,
        trials: own.len(),
        next: missing.filter(|_| idle).map(|recipe| {
            let estimate = estimate(&recipe, finding.first);
            Trial::new(Purpose::FollowUp { finding: finding.key() }, *recipe, estimate)
        }),
    }
}

/// A step of the procedure. The error is the recipe whose result is missing.
type Step<T> = Result<T, Box<Recipe>>;

struct Procedure<'a, 'b> {
    finding: &'b Finding<'a>,
    /// The finding's follow-ups.
    own: &'b [&'a Record],
    /// The first sighting, and then the first hit of each simpler recipe.
    steps: Vec<&'a Record>,
    reduced: bool,
}

impl<'a> Procedure<'a, '_> {
    fn run(&mut self) -> Step<()> {
        // The answers that matter most come first, because the budget may end at any step.
        self.simplify(1, |recipe| {
            if recipe.faults.scenario.take().is_some() {
                (recipe.faults, recipe.time) = (FaultPlan::default(), FAULTLESS_TIME);
            }
        })?;
        if self.recipe().faults.scenario.is_some() && !self.cut_walk()? {
            // A miss says nothing about a simplification of so rare a finding.
            return Ok(());
        }
        self.confirm()?;
        if let Some(workload) = &self.finding.symptoms[0].workload {
            self.simplify(1, |recipe| recipe.workloads = vec![workload.clone()])?;
        }
        self.simplify(ATTEMPTS, |recipe| recipe.settings.clear())?;
        let rate = self.repeat()?;
        if rate.hits == 0 {
            return Ok(());
        }
        let attempts = if rate.hits == rate.runs { 1 } else { ATTEMPTS };
        let (mut variants, mut position) = (simpler_faults(&self.recipe().faults), 0);
        while let Some(faults) = variants.get(position).cloned() {
            if self.simplify(attempts, |recipe| recipe.faults = faults)? {
                // The variants before this one have failed in much the same form already.
                variants = simpler_faults(&self.recipe().faults);
                position = position.saturating_sub(1);
            } else {
                position += 1;
            }
        }
        for name in self.recipe().settings.clone().keys() {
            self.simplify(attempts, |recipe| drop(recipe.settings.remove(name)))?;
        }
        self.reduced = true;
        self.repeat().map(drop)
    }

    /// Replays the moves around the first sighting, and ever more of those before them, until the
    /// finding recurs. Returns whether it did.
    fn cut_walk(&mut self) -> Step<bool> {
        let Finding { first, symptoms, .. } = self.finding;
        for (earlier, attempts) in [(0, REPEATS), (1, ATTEMPTS), (4, ATTEMPTS), (usize::MAX, 1)] {
            let scenario = match earlier {
                usize::MAX => first.as_played(0..usize::MAX),
                _ => first.as_played(first.steps_around(symptoms[0], earlier)),
            };
            let Some(mut scenario) = scenario else { continue };
            // The clients need a moment to write something that can be lost.
            scenario.steps.insert(0, scenario::Step::wait(Condition::Time(WARM_UP)));
            let faults = FaultPlan { scenario: Some(scenario), ..FaultPlan::default() };
            // The time limit must not end a replay that goes a little slower.
            let time = first.trial.recipe.time * 2;
            if self.simplify(attempts, |recipe| (recipe.faults, recipe.time) = (faults, time))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Takes a simplification if the finding recurs with it within `attempts` trials.
    fn simplify(&mut self, attempts: usize, change: impl FnOnce(&mut Recipe)) -> Step<bool> {
        let mut recipe = self.recipe().clone();
        change(&mut recipe);
        if self.steps.iter().any(|step| step.trial.recipe == recipe) {
            return Ok(false);
        }
        let results = self.results(&recipe);
        match results.iter().find(|record| self.finding.recurs_in(record)) {
            Some(hit) => self.steps.push(hit),
            None if results.len() < attempts => return Err(recipe.into()),
            None => return Ok(false),
        }
        Ok(true)
    }

    /// Repeats the current recipe once, so that a report on the way can offer it.
    fn confirm(&self) -> Step<()> {
        if self.later_results(self.last()).is_empty() {
            Err(self.recipe().clone().into())
        } else {
            Ok(())
        }
    }

    /// Measures the rate of the current recipe.
    fn repeat(&self) -> Step<HitRate> {
        match self.later_results(self.last()).len() {
            ..REPEATS => Err(self.recipe().clone().into()),
            _ => Ok(self.repeats(self.last())),
        }
    }

    fn last(&self) -> &'a Record {
        self.steps[self.steps.len() - 1]
    }

    fn recipe(&self) -> &'a Recipe {
        &self.last().trial.recipe
    }

    /// The follow-ups with a recipe that have ended, other than by an interruption.
    fn results(&self, recipe: &Recipe) -> Vec<&'a Record> {
        let ended = self.own.iter().filter(|r| r.end().is_some_and(|end| *end != End::CutOff));
        ended.filter(|record| record.trial.recipe == *recipe).copied().collect()
    }

    fn later_results(&self, step: &Record) -> Vec<&'a Record> {
        let mut results = self.results(&step.trial.recipe);
        results.retain(|record| record.number > step.number);
        results
    }

    fn repeats(&self, step: &Record) -> HitRate {
        self.rate(self.later_results(step))
    }

    /// Counts hits. A trial that failed to run is neither a hit nor a miss.
    fn rate(&self, mut records: Vec<&Record>) -> HitRate {
        records.retain(|record| record.verdict().is_some());
        let hits = records.iter().filter(|record| self.finding.recurs_in(record)).count();
        HitRate { hits: hits as _, runs: records.len() as _ }
    }
}

/// Returns the plans that lack one part of the scenario.
fn simpler_faults(plan: &FaultPlan) -> Vec<FaultPlan> {
    let simpler = plan.scenario.iter().flat_map(|scenario| scenario.simpler());
    simpler.map(|scenario| FaultPlan { scenario: Some(scenario), ..plan.clone() }).collect()
}

/// Estimates the duration of a follow-up's workload from the pace of the first sighting.
fn estimate(recipe: &Recipe, first: &Record) -> Duration {
    let Some(scenario) = &recipe.faults.scenario else { return recipe.time };
    let taken = first.outcome.as_ref().map_or(1, |outcome| outcome.steps_taken.max(1));
    first.cost().mul_f64(scenario.steps.len() as f64 / taken as f64).min(recipe.time)
}
