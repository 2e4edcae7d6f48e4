//! Reduces a finding to the faults, workloads, settings and nodes that it needs, and measures its rate.
//!
//! The procedure is written as if it ran the trials itself. It looks up each result that it needs,
//! and stops at the first that is missing, which is then the next trial to run. So it has no state,
//! and `deposed shrink` and the workers of `deposed validate` can drive it alike.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::time::Duration;

use deposed_analysis::{FindingRecord, HitRate};
use deposed_checkers::AnomalyKind;
use deposed_core::FaultPlan;
use deposed_core::scenario::{Condition, Experiment, Step};

use crate::campaign::{Played, TrialConfig};

/// The trials of a simpler configuration, unless the finding is known to recur every time.
const TRIALS: usize = 2;
/// The duration of a trial whose scenario is taken away.
const FAULTLESS_TIME: Duration = Duration::from_secs(10);
/// The rounds in which the faults before a rare finding are played in one trial.
const ROUNDS: usize = 10;
/// The time for those rounds, unless that has room for fewer than three.
const ROUNDS_TIME: Duration = Duration::from_secs(120);
/// The time before the first fault of a part of a longer run.
const WARM_UP: Duration = Duration::from_secs(1);

/// The run that first showed a finding, and the choices that its reduction has.
pub(crate) struct Origin<'a> {
    pub(crate) config: &'a TrialConfig,
    pub(crate) violation: &'a FindingRecord,
    pub(crate) played: Option<Played<'a>>,
    /// The names of the faults and of the settings without which other runs have shown it.
    pub(crate) unshared: Unshared,
    /// The sizes of cluster that can be tried.
    pub(crate) sizes: Vec<usize>,
    /// The number of runs that measure a rate.
    pub(crate) repeats: usize,
}

/// Parts of a configuration that a finding probably does not need.
#[derive(Default)]
pub(crate) struct Unshared {
    pub(crate) faults: BTreeSet<String>,
    pub(crate) settings: BTreeSet<String>,
}

impl Unshared {
    /// Returns a configuration without them, if it has any.
    fn take_from(&self, config: &TrialConfig) -> Option<TrialConfig> {
        let mut scenario = config.faults.scenario.clone()?;
        for experiment in &mut scenario.experiments {
            let is_kept =
                |step: &Step| step.fault().is_none_or(|fault| !self.faults.contains(&fault.kind));
            let kept = Vec::from_iter(experiment.steps().map(is_kept));
            *experiment = experiment.keeping(|position| kept[position]);
        }
        let mut rest = config.with_scenario(scenario);
        rest.settings.retain(|name, _| !self.settings.contains(name));
        (rest.injections() < config.injections() || rest.settings != config.settings)
            .then_some(rest)
    }
}

/// A trial's answer to whether the finding recurs.
#[derive(Clone, Copy)]
pub(crate) struct Answer<'a> {
    pub(crate) config: &'a TrialConfig,
    /// Whether the finding recurred, or `None` if the trial could not be run or could not tell.
    pub(crate) hit: Option<bool>,
}

/// The state of a reduction after the trials so far.
#[derive(Debug)]
pub(crate) struct Reduction {
    /// The position of the trial with the simplest configuration that has reproduced the finding once more
    /// after that. `None` stands for the origin.
    pub(crate) simplest: Option<usize>,
    /// Those later trials. The hit for which a configuration was chosen would bias its rate.
    pub(crate) repeats: HitRate,
    /// The rate for reports. It is `repeats`, but if those have no hit it includes the hits that were never confirmed.
    pub(crate) recurrences: HitRate,
    /// The trials without any of the settings.
    pub(crate) with_defaults: HitRate,
    /// Whether every simplification was tried.
    pub(crate) is_complete: bool,
    /// The next trial, unless the reduction has ended.
    pub(crate) next: Option<TrialConfig>,
    /// The next trial if there is only time to confirm what is known.
    pub(crate) confirmation: Option<TrialConfig>,
}

impl Origin<'_> {
    /// Evaluates the trials so far, which are in the order of their start.
    pub(crate) fn reduce(&self, trials: &[Answer<'_>]) -> Reduction {
        let cuts = &Cuts { origin: self, first: self.cuts().next(), all: OnceCell::new() };
        let mut procedure =
            Procedure { origin: self, cuts, trials, hits: vec![None], is_done: false };
        let missing = procedure.simplify_all().err();
        let confirmation = procedure.confirm().err();
        // A single hit can be luck.
        let simplest = procedure.hits.iter().rfind(|&&hit| procedure.repeats(hit).hits > 0);
        let simplest = simplest.copied().flatten();
        let has_defaults = |trial: &&Answer<'_>| {
            let has_faults = |&hit: &Hit| procedure.config_of(hit).faults == trial.config.faults;
            trial.config.settings.is_empty() && procedure.hits.iter().any(has_faults)
        };
        let mut repeats = procedure.repeats(simplest);
        if simplest.is_none() && self.is_cut() {
            // Such a run is played again in parts. A part that has shown the finding is judged by its own later trials.
            let is_miss =
                |trial: &&Answer<'_>| trial.hit == Some(false) && cuts.all().contains(trial.config);
            repeats.runs += trials.iter().filter(is_miss).count() as u32;
        }
        let unconfirmed = if repeats.hits == 0 { rate(trials.iter()).hits } else { 0 };
        Reduction {
            simplest,
            repeats,
            recurrences: HitRate {
                hits: repeats.hits + unconfirmed,
                runs: repeats.runs + unconfirmed,
            },
            with_defaults: rate(trials.iter().filter(has_defaults)),
            is_complete: procedure.is_done && procedure.last() == simplest && repeats.hits > 0,
            next: missing.or(confirmation.clone()).map(|config| *config),
            confirmation: confirmation.map(|config| *config),
        }
    }

    /// Estimates the duration of a configuration's workload, given that of the origin.
    pub(crate) fn estimate(&self, config: &TrialConfig, took: Duration) -> Duration {
        let Some((scenario, played)) = config.faults.scenario.as_ref().zip(self.played) else {
            return config.time;
        };
        let share = scenario.steps().count() as f64 / played.steps_begun().max(1) as f64;
        took.mul_f64(share).min(config.time)
    }

    /// Returns whether the run is played again in parts. A single experiment that the user wrote is not.
    fn is_cut(&self) -> bool {
        self.played.is_some_and(|played| played.run.experiments.len() > 1)
            || self.config.faults.faults_are_optional()
    }

    /// Returns the parts of a long run that are worth a try before the whole: the experiment in which the
    /// violation appeared, once and then in rounds, those at the end, and ever more of those before it.
    fn cuts(&self) -> impl Iterator<Item = TrialConfig> {
        let played = self.played.filter(|_| self.is_cut());
        played.into_iter().flat_map(|played| self.cuts_of(played))
    }

    fn cuts_of(&self, played: Played<'_>) -> impl Iterator<Item = TrialConfig> {
        let around = |earlier| played.experiments_around(self.violation, earlier);
        // A trial ends soon after its violation, whatever time the witness has.
        let last = played.experiment_at(self.violation.observed_ms.unwrap_or(u64::MAX));
        let parts = [
            (around(0), false),
            (around(0), true),
            (around(1), true),
            (last.saturating_sub(2)..last + 1, false),
            (around(4), false),
            (0..usize::MAX, false),
        ];
        let cut = move |(positions, is_repeated)| {
            let mut scenario = played.within(positions, Some(self.violation))?;
            if played.run.experiments.len() > 1 {
                scenario.experiments =
                    scenario.experiments.iter().map(without_start_time).collect();
            }
            // The clients need a moment to write something that can be lost.
            let setup = &mut scenario.experiments[0].setup;
            let after_selection = usize::from(matches!(setup.first(), Some(Step::Workloads(_))));
            setup.insert(after_selection, Step::wait(Condition::Time(WARM_UP)));
            // The time limit must not end a later trial that goes a little slower.
            let once = TrialConfig {
                faults: FaultPlan::of(scenario),
                time: self.config.time * 2,
                ..self.config.clone()
            };
            if is_repeated { self.in_rounds(&once) } else { Some(once) }
        };
        parts.into_iter().filter_map(cut)
    }

    /// Returns a configuration that plays a part of a long run many times, unless it does so already.
    fn in_rounds(&self, once: &TrialConfig) -> Option<TrialConfig> {
        let part =
            once.faults.scenario.as_ref().filter(|part| self.is_cut() && part.round().1 == 1)?;
        let round = Duration::from_secs(self.estimate(once, self.config.time).as_secs());
        let time = ROUNDS_TIME.max(round * 3);
        Some(TrialConfig { time, ..once.with_scenario(part.repeated(ROUNDS)?) })
    }
}

/// Removes the waits for a time since the start of the run, which mean nothing once other experiments are gone.
fn without_start_time(experiment: &Experiment) -> Experiment {
    experiment.map_steps(|_, step| {
        (!matches!(step.conditions(), [Condition::At(_)])).then(|| step.clone())
    })
}

/// The position of a trial in which the finding recurred, or `None` for the origin.
type Hit = Option<usize>;
/// The result of a part of the procedure. The error is the configuration whose result is missing.
type Progress<T> = Result<T, Box<TrialConfig>>;

/// The [cuts](Origin::cuts) of an origin. Most findings recur in the first, so the long ones are made on demand.
struct Cuts<'a> {
    origin: &'a Origin<'a>,
    first: Option<TrialConfig>,
    all: OnceCell<Vec<TrialConfig>>,
}

impl Cuts<'_> {
    fn all(&self) -> &[TrialConfig] {
        self.all.get_or_init(|| self.origin.cuts().collect())
    }
}

struct Procedure<'a> {
    origin: &'a Origin<'a>,
    cuts: &'a Cuts<'a>,
    trials: &'a [Answer<'a>],
    /// The origin, and then the first hit of each simpler configuration.
    hits: Vec<Hit>,
    is_done: bool,
}

impl<'a> Procedure<'a> {
    /// The answers that matter most come first, because the time may run out at any step.
    fn simplify_all(&mut self) -> Progress<()> {
        let cuts = self.cuts;
        let shared = cuts.first.as_ref().and_then(|cut| self.origin.unshared.take_from(cut));
        let has_recurred = self.try_cuts(shared.iter().chain(&cuts.first))?;
        if self.origin.violation.signature.anomaly != AnomalyKind::CannotRestart.as_str() {
            self.try_without_faults()?;
        }
        if !has_recurred
            && self.last().is_none()
            && self.origin.is_cut()
            && !self.try_cuts(cuts.all().iter())?
        {
            // A miss says nothing about a simplification of so rare a finding.
            return Ok(());
        }
        // A report on the way should be able to offer something.
        self.repeat(self.last(), 1)?;
        // Taking a fault away shows nothing unless the finding would otherwise recur.
        let is_rare = self.after(self.last()).next().is_some_and(|again| again.hit == Some(false));
        if let Some(often) = self.origin.in_rounds(self.config()).filter(|_| is_rare) {
            self.try_change(1, |config| *config = often)?;
        }
        if let Some(workload) = &self.origin.violation.workload {
            self.try_change(1, |config| config.narrow_to(workload))?;
        }
        self.try_change(TRIALS, |config| config.settings.clear())?;
        let rate = self.repeat(self.last(), self.origin.repeats.min(3))?;
        if rate.hits == 0 {
            return Ok(());
        }
        let trials = if rate.hits == rate.runs { 1 } else { TRIALS };
        self.reduce_faults(trials)?;
        for name in self.config().settings.keys() {
            self.try_change(trials, |config| drop(config.settings.remove(name)))?;
        }
        for &size in &self.origin.sizes {
            if size < self.config().nodes {
                self.try_change(trials, |smaller| {
                    (smaller.nodes, smaller.concurrency) = (size, 0)
                })?;
            }
        }
        self.is_done = true;
        Ok(())
    }

    fn try_without_faults(&mut self) -> Progress<bool> {
        self.try_change(1, |config| {
            if config.injections() > 0 {
                config.time = config.time.min(FAULTLESS_TIME);
                config.faults = FaultPlan::default();
            }
        })
    }

    fn try_cuts<'c>(&mut self, cuts: impl Iterator<Item = &'c TrialConfig>) -> Progress<bool> {
        for cut in cuts {
            if self.try_change(1, |config| config.clone_from(cut))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn reduce_faults(&mut self, trials: usize) -> Progress<()> {
        let mut variants = self.config().with_simpler_faults();
        let mut position = 0;
        while let Some(variant) = variants.get(position).cloned() {
            let experiments = count_experiments(self.config());
            if !self.try_change(trials, |config| *config = variant)? {
                position += 1;
                continue;
            }
            let count = variants.len();
            variants = self.config().with_simpler_faults();
            // The variants before this one have failed in much the same form already. Fewer
            // experiments, though, are cut into other halves.
            let is_cut_anew = count_experiments(self.config()) < experiments;
            position = if is_cut_anew {
                0
            } else {
                position.saturating_sub(count.saturating_sub(variants.len()))
            };
        }
        Ok(())
    }

    /// Measures the rate of the simplest configuration or, if it does not recur, of the one before it.
    fn confirm(&self) -> Progress<()> {
        for &hit in self.hits.iter().rev() {
            if hit.is_none() && self.origin.is_cut() {
                // The whole takes long. However little time there is, its first part is worth a try.
                let is_untried =
                    |cut: &TrialConfig| self.trials.iter().all(|trial| trial.config != cut);
                let first = self.cuts.first.clone().filter(is_untried);
                return first.map_or(Ok(()), |cut| Err(cut.into()));
            }
            if self.repeat(hit, self.origin.repeats)?.hits > 0 {
                break;
            }
        }
        Ok(())
    }

    /// Takes a simplification if the finding recurs with it within `trials` trials.
    fn try_change(
        &mut self,
        trials: usize,
        change: impl FnOnce(&mut TrialConfig),
    ) -> Progress<bool> {
        let mut config = self.config().clone();
        change(&mut config);
        if self.hits.iter().any(|&hit| *self.config_of(hit) == config) {
            return Ok(false);
        }
        let own = self.trials.iter().enumerate().filter(|(_, trial)| *trial.config == config);
        let own = Vec::from_iter(own);
        match own.iter().find(|(_, trial)| trial.hit == Some(true)) {
            Some(&(position, _)) => self.hits.push(Some(position)),
            None if own.len() < trials => return Err(config.into()),
            None => return Ok(false),
        }
        Ok(true)
    }

    /// Runs the configuration of a hit this often, and returns its rate.
    fn repeat(&self, hit: Hit, runs: usize) -> Progress<HitRate> {
        if self.after(hit).count() < runs {
            return Err(self.config_of(hit).clone().into());
        }
        Ok(self.repeats(hit))
    }

    fn repeats(&self, hit: Hit) -> HitRate {
        rate(self.after(hit))
    }

    /// The later trials with the configuration of a hit.
    fn after(&self, hit: Hit) -> impl Iterator<Item = &'a Answer<'a>> {
        let later = &self.trials[hit.map_or(0, |at| at + 1)..];
        let config = self.config_of(hit);
        later.iter().filter(move |trial| trial.config == config)
    }

    fn last(&self) -> Hit {
        self.hits[self.hits.len() - 1]
    }

    fn config(&self) -> &'a TrialConfig {
        self.config_of(self.last())
    }

    fn config_of(&self, hit: Hit) -> &'a TrialConfig {
        hit.map_or(self.origin.config, |position| self.trials[position].config)
    }
}

fn count_experiments(config: &TrialConfig) -> usize {
    config.faults.scenario.as_ref().map_or(0, |scenario| scenario.experiments.len())
}

/// Counts hits. A trial that could not be run is neither a hit nor a miss.
fn rate<'a>(trials: impl Iterator<Item = &'a Answer<'a>>) -> HitRate {
    let mut rate = HitRate::default();
    trials.filter_map(|trial| trial.hit).for_each(|hit| rate.record(hit));
    rate
}

#[cfg(test)]
mod tests {
    use deposed_analysis::validation::Injected;
    use deposed_analysis::{RunSummary, Severity, Signature};
    use deposed_core::scenario::{ExperimentPart, ExperimentRecord, Place, Scenario};
    use deposed_core::{Effect, FaultFamily, FaultSpec};

    use super::*;

    /// Returns twelve experiments of 5 s, each with a fault that is named by its index and a restart as its ending.
    fn storm() -> TrialConfig {
        let experiment = |index: u32| Experiment {
            strike: vec![
                Step::inject(FaultSpec::new(index.to_string())),
                Step::wait(Condition::Time(Duration::from_secs(4))),
            ],
            ending: vec![Step::inject(FaultSpec::new("99"))],
            ..Experiment::default()
        };
        let faults = FaultPlan::of(Scenario {
            experiments: (0..12).map(experiment).collect(),
            ..Scenario::default()
        });
        TrialConfig { faults, nodes: 5, time: Duration::from_secs(60), ..TrialConfig::default() }
    }

    /// Returns the summary of a run of [`storm`] in which every step was done.
    fn run_of_storm() -> RunSummary {
        let mut run = RunSummary::default();
        for experiment in 0..12 {
            let began_ms = experiment as u64 * 5000;
            let began_ns = began_ms * 1_000_000;
            let ended_ns = Some((began_ms + 5000) * 1_000_000);
            run.experiments.push(ExperimentRecord {
                experiment,
                began_ns,
                ended_ns,
                ..ExperimentRecord::default()
            });
            for (part, position, after_ms) in
                [(ExperimentPart::Strike, 0, 0), (ExperimentPart::Ending, 2, 4500)]
            {
                run.injections.push(Injected {
                    place: Place { experiment, part, position },
                    fault: String::new(),
                    family: FaultFamily::Other,
                    effect: Effect::Proven,
                    hit: None,
                    listed: None,
                    corruption: None,
                    overlapped: false,
                    challenged: [].into(),
                    begin_ms: began_ms + after_ms,
                });
            }
        }
        run
    }

    #[test]
    fn a_reduction_begins_with_the_experiment_of_the_violation_and_without_its_later_ending() {
        let config = &storm();
        let run = &run_of_storm();
        let played = config.faults.scenario.as_ref().map(|scenario| Played { scenario, run });
        for (time_ms, expected) in [(37_000, &["7"][..]), (39_800, &["7", "99"])] {
            let violation =
                FindingRecord::new(Signature::new("toy", "stale-read"), Severity::Violation);
            let violation =
                &FindingRecord { first_ms: Some(time_ms), observed_ms: Some(time_ms), ..violation };
            let origin = Origin {
                config,
                violation,
                unshared: Unshared::default(),
                played,
                sizes: Vec::new(),
                repeats: 3,
            };
            let Reduction { next, confirmation, .. } = origin.reduce(&[]);
            assert_eq!(next, confirmation);
            let first = next.unwrap();
            assert_eq!(
                Vec::from_iter(
                    first.faults.scenario.iter().flat_map(Scenario::faults).map(|spec| &spec.kind)
                ),
                expected
            );
            let missed = origin.reduce(&[Answer { config: &first, hit: Some(false) }]);
            assert_eq!(missed.repeats, HitRate { hits: 0, runs: 1 });
            let once =
                origin.reduce(&[true, false].map(|hit| Answer { config: &first, hit: Some(hit) }));
            assert_eq!((once.simplest, once.recurrences), (None, HitRate { hits: 1, runs: 2 }));
        }
    }

    /// Reduces to the end, and returns the simplest configuration if it has recurred.
    fn shrink(
        config: &TrialConfig,
        mut recurs: impl FnMut(&TrialConfig) -> bool,
    ) -> Option<TrialConfig> {
        let violation = FindingRecord::new(Signature::new("toy", "crash"), Severity::Violation);
        let violation = &FindingRecord { workload: Some("set".into()), ..violation };
        let origin = Origin {
            config,
            violation,
            unshared: Unshared::default(),
            played: None,
            sizes: vec![3, 1],
            repeats: 3,
        };
        let mut done: Vec<(TrialConfig, bool)> = Vec::new();
        loop {
            let trials = done.iter().map(|(config, hit)| Answer { config, hit: Some(*hit) });
            let reduction = origin.reduce(&Vec::from_iter(trials));
            let Some(next) = reduction.next else {
                let simplest = reduction.simplest.map_or(config, |position| &done[position].0);
                return (reduction.repeats.hits > 0).then(|| simplest.clone());
            };
            let hit = recurs(&next);
            done.push((next, hit));
        }
    }

    fn has(config: &TrialConfig, fault: u32, duration_ms: u64) -> bool {
        durations(config).iter().any(|&(own, time)| own == fault && time >= duration_ms)
    }

    /// Returns each fault with the milliseconds of the wait after it.
    fn durations(config: &TrialConfig) -> Vec<(u32, u64)> {
        let mut durations = Vec::new();
        for experiment in config.faults.scenario.iter().flat_map(|scenario| &scenario.experiments) {
            let steps = Vec::from_iter(experiment.steps());
            for (position, step) in steps.iter().enumerate() {
                let time = match steps.get(position + 1).map(|next| next.conditions()) {
                    Some([Condition::Time(time)]) => time.as_millis() as u64,
                    _ => 0,
                };
                durations
                    .extend(step.fault().map(|fault| (fault.kind.parse::<u32>().unwrap(), time)));
            }
        }
        durations
    }

    #[test]
    fn every_pair_of_necessary_faults_is_isolated_and_shortened() {
        for (a, b) in (0..12).flat_map(|b| (0..b).map(move |a| (a, b))) {
            let found =
                shrink(&storm(), |candidate| has(candidate, a, 1500) && has(candidate, b, 0))
                    .unwrap();
            assert_eq!(durations(&found), [(a, 2000), (b, 500)]);
        }
    }

    #[test]
    fn needing_no_fault_and_not_recurring_are_results() {
        assert_eq!(shrink(&storm(), |_| true).unwrap().injections(), 0);
        assert_eq!(shrink(&storm(), |_| false), None);
    }

    #[test]
    fn a_config_that_recurred_only_by_luck_gives_way_to_the_one_before() {
        let mut is_lucky = true;
        let found = shrink(&storm(), |config| {
            (0..3).all(|fault| has(config, fault, 0))
                || config.injections() == 2 && std::mem::take(&mut is_lucky)
        });
        assert!((0..3).all(|fault| has(found.as_ref().unwrap(), fault, 0)));
    }

    #[test]
    fn faults_workloads_settings_and_nodes_that_are_not_needed_go() {
        let move_of =
            |fault: &str| [Step::inject(fault.parse().unwrap()), Step::Heal { name: fault.into() }];
        let steps = ["pause:victim", "kill:leader", "partition:victim"].map(move_of).concat();
        let scenario = Some(Scenario::of_steps(steps));
        let config = TrialConfig {
            workloads: vec!["lock".into(), "set".into()],
            settings: ["a", "b"].map(|name| (name.into(), "1".into())).into(),
            faults: FaultPlan { scenario, ..FaultPlan::default() },
            ..storm()
        };
        let found = shrink(&config, |config| {
            let mut faults = config.faults.scenario.iter().flat_map(Scenario::faults);
            faults.any(|spec| spec.kind == "kill")
                && config.settings.contains_key("b")
                && config.nodes > 1
        });
        let TrialConfig { workloads, settings, nodes, faults, .. } = found.unwrap();
        assert_eq!(
            Vec::from_iter(faults.scenario.unwrap().steps().cloned()),
            move_of("kill:leader")
        );
        assert_eq!((workloads, nodes), (vec!["set".to_owned()], 3));
        assert_eq!(Vec::from_iter(settings.keys()), ["b"]);
    }
}
