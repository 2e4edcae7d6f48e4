//! Tests of the search against a simulated store, in simulated time.
//!
//! The search is random, so a test of what it achieves must hold for each of [`SEEDS`], within the
//! default budget of a machine with two cores.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::LazyLock;
use std::time::Duration;

use deposed_analysis::validation::{Column, EntryResult, Injected};
use deposed_analysis::{
    FindingRecord, Gap, GapCause, GuaranteeResult, GuaranteeStatus, Impact, RunSummary, Severity,
    Signature,
};
use deposed_checkers::{Guarantee, Verdict};
use deposed_core::scenario::{
    Condition, ExperimentPart, ExperimentRecord, Place, Step, StepRecord, StepResult,
};
use deposed_core::{CrashPoint, Effect, FaultFamily, PointCall};
use deposed_report::scorecard::Scorecard;

use super::baseline;
use super::cluster::TargetRule;
use super::coverage::Coverage;
use super::findings::{FindingGroup, group};
use super::manifest::Manifest;
use super::reduction::investigate;
use super::scorecard::Scoring;
use super::search::Search;
use super::store::Store;
use crate::Registry;
use crate::campaign::TrialConfig;
use crate::campaign::trial::{
    End, FindingKey, Focus, Goal, Outcome, Purpose, Record, Topic, Trial,
};
use crate::plan::{self, Consent, Plan, Test};

const MINUTE: Duration = Duration::from_secs(60);
const SEEDS: std::ops::Range<u64> = 0..20;
const JOBS: usize = 2;

/// A description that offers everything the search can use.
const TOY: &str = r#"
schema = 2
name = "toy"
supports = ["read", "write", "cas", "append", "acquire", "renew", "release", "fenced-write"]
failover_time = "3s"
min_nodes = 1
options.batch = { about = "writes in a batch", default = "100", stress = "1" }
options.segment = { about = "writes in a segment", default = "100", stress = "2" }
options.session = { about = "client option", default = "no", alternatives = ["yes"] }
service = { start = "exec toy", ports = { client = 7000 }, ready = { port = "client" } }
primaries.run = "true"
client.run = ["toy-client"]
membership = { list = "toy members", remove = "toy remove {{ member.name }}" }
faults.vacuum = { about = "free space", operation = "maintenance", inject = "true", verify = "true" }
"#;

fn test_of(system: &str) -> Test {
    let registry = Registry::builtin().with_system_toml("toy", TOY);
    let smallest = registry.system(system).unwrap().summary().unwrap().info.min_nodes;
    let nodes = smallest.unwrap_or(0).max(3).try_into().unwrap();
    let plan = Plan { cluster: plan::embedded_lab(nodes), ..Plan::new(system, 1) };
    plan::validate(plan, &registry, Consent::default()).unwrap()
}

fn store_of(system: &str) -> Store {
    let test = test_of(system);
    let mut base = Plan { cluster: test.plan.cluster.clone(), ..Plan::new(system, 1) };
    base.faults.faults = deposed_core::FaultPlan::none().faults;
    Store::new(&test, &base, Consent::default(), true)
}

static TOY_STORE: LazyLock<Store> = LazyLock::new(|| store_of("toy"));

/// The steps that a walk gets through in a second, as measured on a store with the timers of [`TOY`].
const STEPS_PER_SECOND: usize = 3;
/// The log lines and the files that the simulated store writes in every phase.
const LOG_LINES: usize = 3;
const FILES: usize = 2;

/// The points that the simulated store passes in every phase. The one that matters most comes last, and
/// not in its first start.
fn crash_points() -> Vec<CrashPoint> {
    let numbered = |call, count| (0..count).map(move |n| (call, format!("f{n}")));
    let points = numbered(PointCall::Log, LOG_LINES).chain(numbered(PointCall::Write, FILES));
    let points = points.chain([(PointCall::Rename, "snapshot".into())]);
    points.map(|(call, subject)| CrashPoint { call, subject }).collect()
}

fn is_at_rename(injection: &Injected) -> bool {
    injection.point().is_some_and(|point| point.call == PointCall::Rename)
}

/// The simulated store misses one step in this many: it skips a fault, or lets a wait time out.
const STEPS_PER_MISS: u64 = 150;
const NS_PER_MS: u64 = 1_000_000;

/// Plays a configuration on a store that sometimes misses a step. A simulated step takes a second.
fn play(store: &Store, config: &TrialConfig, seed: u64) -> Outcome {
    let mut rng = <deposed_core::ChaCha8Rng as rand::SeedableRng>::seed_from_u64(seed);
    play_with(store, config, |_, step| {
        let can_miss = matches!(step, Step::Inject { .. } | Step::Wait { .. });
        can_miss && rand::RngExt::random_range(&mut rng, 0..STEPS_PER_MISS) == 0
    })
}

/// Plays a configuration. `misses` selects the steps that are skipped or time out.
fn play_with(
    store: &Store,
    config: &TrialConfig,
    mut misses: impl FnMut(ExperimentPart, &Step) -> bool,
) -> Outcome {
    let status = || GuaranteeStatus::Held { challenges: BTreeMap::new(), missed: BTreeMap::new() };
    let held = Guarantee::ALL.map(|guarantee| GuaranteeResult { guarantee, status: status() });
    let mut run = RunSummary { complete: true, guarantees: held.into(), ..RunSummary::default() };
    let end_ms = config.time.as_secs() * STEPS_PER_SECOND as u64 * 1000;
    let mut now_ms = 0;
    for (experiment, planned) in
        config.faults.scenario.iter().flat_map(|scenario| &scenario.experiments).enumerate()
    {
        if now_ms >= end_ms {
            break;
        }
        let mut record = ExperimentRecord {
            experiment,
            began_ns: now_ms * NS_PER_MS,
            ..ExperimentRecord::default()
        };
        let mut is_given_up = false;
        for (position, (part, step)) in planned.steps_in_parts().enumerate() {
            let place = Place { experiment, part, position };
            record.is_cut_off |= now_ms >= end_ms;
            let is_reached = !record.is_cut_off && !is_given_up;
            now_ms += 1000 * u64::from(is_reached);
            if is_reached && !misses(part, step) {
                let overlapped =
                    run.injections.last().is_some_and(|last| last.begin_ms + 1000 == now_ms);
                run.injections.extend(
                    step.fault()
                        .map(|spec| Injected { overlapped, ..inject(store, spec, place, now_ms) }),
                );
                continue;
            }
            let has_timed_out = is_reached && step.fault().is_none();
            let result = if has_timed_out {
                StepResult::TimedOut
            } else {
                StepResult::Skipped { why: String::new() }
            };
            let is_required = step.is_required();
            is_given_up |= is_required;
            record.missed.push(StepRecord {
                place,
                step: step.to_string(),
                is_required,
                result,
                turn_after: None,
            });
        }
        now_ms += 1;
        record.ended_ns = Some(now_ms * NS_PER_MS);
        run.experiments.push(record);
    }
    Outcome { end: End::Checked { verdict: Verdict::Valid }, run, ..Outcome::default() }
}

fn inject(store: &Store, spec: &deposed_core::FaultSpec, place: Place, begin_ms: u64) -> Injected {
    let mut injected = Injected {
        place,
        fault: spec.kind.clone(),
        family: store.family_of(&spec.kind),
        effect: Effect::Proven,
        hit: None,
        listed: None,
        corruption: None,
        overlapped: false,
        challenged: Guarantee::ALL.into(),
        begin_ms,
    };
    if let Some(trigger) = &spec.trigger {
        let mut points = crash_points();
        points.retain(|point| point.call != PointCall::Rename || !spec.is_at_first_start());
        injected.listed = Some(points);
        if trigger.pattern == "/" {
            injected.effect = Effect::Skipped;
            injected.challenged.clear();
        } else {
            injected.hit = Some(deposed_core::Trigger {
                pattern: trigger.pattern.replace('*', "f0"),
                ..trigger.clone()
            });
        }
    }
    injected
}

/// Ends a run at a time, as its first violation does.
fn cut_off(run: &mut RunSummary, time_ms: u64) {
    run.injections.retain(|injection| injection.begin_ms <= time_ms);
    run.experiments.retain(|record| record.began_ns <= time_ms * NS_PER_MS);
    if let Some(last) = run.experiments.last_mut() {
        last.is_cut_off = true;
        let place = Place {
            experiment: last.experiment,
            part: ExperimentPart::Ending,
            position: usize::MAX,
        };
        let result = StepResult::Skipped { why: String::new() };
        last.missed.push(StepRecord {
            place,
            step: String::new(),
            is_required: true,
            result,
            turn_after: None,
        });
    }
}

fn applied(record: &Record) -> impl Iterator<Item = &Injected> {
    record.outcome.iter().flat_map(|outcome| outcome.run.applied())
}

/// Gives a trial a violation at the first injection that `is_cause` selects, if there is one.
fn violate(outcome: &mut Outcome, anomaly: &str, is_cause: impl Fn(&Injected) -> bool) {
    let proven = |injection: &Injected| injection.effect == Effect::Proven;
    let Some(at) = outcome
        .run
        .injections
        .iter()
        .position(|injection| proven(injection) && is_cause(injection))
    else {
        return;
    };
    let time_ms = outcome.run.injections[at].begin_ms;
    cut_off(&mut outcome.run, time_ms);
    let found = FindingRecord::new(Signature::new("toy", anomaly), Severity::Violation);
    outcome.run.findings =
        vec![FindingRecord { first_ms: Some(time_ms), observed_ms: Some(time_ms), ..found }];
    let status = GuaranteeStatus::Violated { anomalies: vec![anomaly.into()] };
    let guarantee = deposed_checkers::AnomalyKind::from(anomaly).main_guarantee();
    outcome.run.guarantees = vec![GuaranteeResult { guarantee, status }];
    outcome.end = End::Checked { verdict: Verdict::Invalid };
}

/// Runs a test with each seed, and names all those with which it fails.
fn for_each_seed(test: impl Fn(u64)) {
    let fails = |&seed: &u64| catch_unwind(AssertUnwindSafe(|| test(seed))).is_err();
    let failed = Vec::from_iter(SEEDS.filter(fails));
    assert!(failed.is_empty(), "failed with the seeds {failed:?}");
}

fn default_budget(store: &Store) -> Duration {
    baseline::estimate(store, JOBS).default_budget()
}

/// Runs a validation with the default budget. `react` may change each trial's outcome.
fn simulate_with(
    seed: u64,
    store: &Store,
    earlier: &Coverage,
    react: impl Fn(&Trial, &mut Outcome),
) -> Vec<Record> {
    simulate_for(default_budget(store), seed, store, earlier, react)
}

fn simulate_for(
    budget: Duration,
    seed: u64,
    store: &Store,
    earlier: &Coverage,
    react: impl Fn(&Trial, &mut Outcome),
) -> Vec<Record> {
    simulate_stage(Vec::new(), None, budget, seed, store, earlier, react)
}

/// Continues a validation that has some records, until its `budget` ends.
fn simulate_stage(
    mut records: Vec<Record>,
    focus: Option<Focus>,
    budget: Duration,
    seed: u64,
    store: &Store,
    earlier: &Coverage,
    react: impl Fn(&Trial, &mut Outcome),
) -> Vec<Record> {
    let ends = records.iter().flat_map(|record| &record.outcome).map(|outcome| outcome.ended_after);
    let mut now = ends.max().unwrap_or_default();
    // The outcome that each running trial will have, with its position among the records.
    let mut running: Vec<(usize, Outcome)> = Vec::new();
    loop {
        let remaining = budget.saturating_sub(now);
        let search = Search { store, seed, records: &records, earlier, budget, remaining, focus };
        let next = if running.len() < JOBS { search.next() } else { None };
        if let Some(trial) = next {
            let mut outcome = play(store, &trial.config, seed << 16 | records.len() as u64);
            if matches!(trial.purpose, Purpose::Reduction { .. }) {
                // Each test says by itself how reliably its finding recurs.
                outcome = play_with(store, &trial.config, |_, _| false);
            }
            let planned = outcome.run.experiments.len();
            react(&trial, &mut outcome);
            // A violation ends the trial.
            let share = if planned == 0 {
                1.0
            } else {
                outcome.run.experiments.len() as f64 / planned as f64
            };
            outcome.took = trial.estimate.mul_f64(share) + Duration::from_secs(2);
            outcome.ended_after = now + outcome.took;
            running.push((records.len(), outcome));
            records.push(Record { number: records.len() + 1, trial, outcome: None });
            continue;
        }
        running.sort_by_key(|(_, outcome)| Reverse(outcome.ended_after));
        let Some((position, outcome)) = running.pop() else { return records };
        now = outcome.ended_after;
        records[position].outcome = Some(outcome);
    }
}

/// Runs a first validation of [`TOY`].
fn simulate(seed: u64, react: impl Fn(&Trial, &mut Outcome)) -> Vec<Record> {
    simulate_with(seed, &TOY_STORE, &Coverage::default(), react)
}

/// Returns the trials of a first validation of [`TOY`] in which nothing goes wrong.
fn healthy(seed: u64) -> &'static [Record] {
    static ALL: LazyLock<Vec<Vec<Record>>> =
        LazyLock::new(|| SEEDS.map(|seed| simulate(seed, |_, _| {})).collect());
    &ALL[seed as usize]
}

/// Returns the record of some walk, for tests that make up their own outcomes.
fn any_walk() -> Record {
    healthy(0).iter().find(|record| record.trial.purpose == Purpose::Walk).unwrap().clone()
}

fn scorecard(records: &[Record]) -> Scorecard {
    let plan = test_of("toy").plan;
    let store = &*TOY_STORE;
    let manifest = &Manifest::new(plan, MINUTE);
    Scoring { store, manifest, records, path: "".as_ref(), run_flags: &[], controls: None }
        .scorecard(MINUTE, None)
}

fn findings_of(records: &[Record]) -> Vec<FindingGroup<'_>> {
    group(records, &TOY_STORE)
}

fn is_reduction(record: &&Record) -> bool {
    matches!(record.trial.purpose, Purpose::Reduction { .. })
}

#[test]
fn the_last_extension_of_a_budget_is_for_empty_entries_and_findings_of_safety_only() {
    let (store, earlier, budget) = (&*TOY_STORE, &Coverage::default(), 10 * MINUTE);
    let next = |records: &[Record]| {
        let focus = Some(Focus::Columns);
        let search = Search { store, seed: 0, records, earlier, budget, remaining: budget, focus };
        search.next().map(|trial| trial.purpose)
    };
    let early = next(&healthy(0)[..3]).expect("most columns are empty");
    assert!(!matches!(early, Purpose::Baseline | Purpose::Challenges), "{early:?}");
    assert_eq!(next(healthy(0)), None);

    let after_a_finding_of = |impact, gaps: &[Gap]| {
        let mut late = Record { number: healthy(0).len() + 1, ..any_walk() };
        let outcome = late.outcome.as_mut().unwrap();
        violate(outcome, "stale-read", |_| true);
        outcome.run.findings[0].impact = impact;
        outcome.run.unjudged = gaps.to_vec();
        next(&[healthy(0), &[late]].concat())
    };
    let odd = &[Gap::new("odd").of(Guarantee::NoCrash)];
    assert!(matches!(after_a_finding_of(Impact::Safety, odd), Some(Purpose::Reduction { .. })));
    assert!(matches!(after_a_finding_of(Impact::Operations, odd), Some(Purpose::Replay { .. })));
    assert_eq!(after_a_finding_of(Impact::Operations, &[]), None);
}

#[test]
fn an_extension_gives_back_the_time_that_a_slow_baseline_took_from_the_other_trials() {
    let (store, earlier, budget) = (&*TOY_STORE, &Coverage::default(), 10 * MINUTE);
    let next_after_slow = |purpose| {
        let mut records = healthy(0).to_vec();
        for record in records.iter_mut().filter(|record| record.trial.purpose == purpose) {
            record.outcome.as_mut().unwrap().took *= 10;
        }
        let (records, focus) = (&records, Some(Focus::Verdict));
        let search = Search { store, seed: 0, records, earlier, budget, remaining: budget, focus };
        search.next().map(|trial| trial.purpose)
    };
    assert_eq!(next_after_slow(Purpose::Walk), None);
    assert!(next_after_slow(Purpose::Baseline).is_some());
}

#[test]
fn every_trial_for_every_bundled_store_has_a_valid_plan() {
    let registry = Registry::builtin();
    for name in registry.systems.keys() {
        let base = Plan { cluster: test_of(name).plan.cluster, ..Plan::new(name, 1) };
        let store = store_of(name);
        for Record { trial, .. } in
            simulate_for(8 * MINUTE, 1, &store, &Coverage::default(), |_, _| {})
        {
            let plan = store.plan(&trial.config, &base, 1);
            if let Err(error) = plan::validate(plan, &registry, Consent::default()) {
                panic!("{name}, {:?}: {error}", trial.purpose);
            }
        }
    }
}

/// Returns the specification of each fault in some trials, with the rule for its victim, if it stays
/// for at least `time` without a change of the load.
fn faults_longer_than(time: Duration, records: &[Record]) -> Vec<String> {
    let mut found = Vec::new();
    let scenarios =
        records.iter().filter_map(|record| record.trial.config.faults.scenario.as_ref());
    for experiment in scenarios.flat_map(|scenario| &scenario.experiments) {
        let mut victim = "";
        let mut active = Vec::new();
        for step in experiment.steps() {
            match step {
                Step::Victim(rule) => victim = TargetRule::Node(*rule).name(),
                Step::Inject { fault, .. } => {
                    active.push(fault.to_string().replace("victim", victim))
                }
                Step::Heal { .. } | Step::Load(_) => active.clear(),
                Step::Wait { any, .. } if matches!(any[..], [Condition::Time(it)] if it >= time) => {
                    found.extend((!active.is_empty()).then(|| active.join(" + ")));
                }
                _ => {}
            }
        }
    }
    found
}

#[test]
fn a_guarantee_gets_trials_without_the_faults_under_which_it_is_waived() {
    let mut test = test_of("etcd");
    test.plan.system.guarantees.apply("durability=except crash").unwrap();
    let base = Plan { cluster: test.plan.cluster.clone(), ..Plan::new("etcd", 1) };
    let store = Store::new(&test, &base, Consent::default(), false);
    let flawless = |trial: &Trial, outcome: &mut Outcome| {
        outcome.run = play_with(&store, &trial.config, |_, _| false).run;
    };
    let records = simulate_for(default_budget(&store), 1, &store, &Coverage::default(), flawless);
    let is_judged_throughout = |record: &Record| {
        let faults =
            record.trial.config.faults.scenario.iter().flat_map(|scenario| scenario.faults());
        let families = faults.map(|fault| (store.family_of(&fault.kind), None));
        !store.probes.ended_by(families).contains(&deposed_checkers::Guarantee::Durability)
    };
    let judged = |purpose| {
        let own = records.iter().filter(|record| record.trial.purpose == purpose);
        Vec::from_iter(own.map(is_judged_throughout))
    };
    assert!(
        judged(Purpose::Baseline).starts_with(&[true; 3])
            && judged(Purpose::Baseline).contains(&false)
    );
    assert!(judged(Purpose::Walk).contains(&true) && judged(Purpose::Walk).contains(&false));
}

#[test]
fn no_experiment_needs_more_crashes_than_the_store_tolerates() {
    let mut test = test_of("toy");
    test.plan.system.guarantees.apply("tolerates_crashes=minority").unwrap();
    let base = Plan { cluster: test.plan.cluster.clone(), ..Plan::new("toy", 1) };
    let mut store = Store::new(&test, &base, Consent::default(), false);
    store.clusters.truncate(1);
    let records = simulate_with(1, &store, &Coverage::default(), |_, _| {});
    let scenarios = records.iter().flat_map(|record| &record.trial.config.faults.scenario);
    let crashes = scenarios.flat_map(|scenario| scenario.faults()).filter(|spec| {
        matches!(store.family_of(&spec.kind), FaultFamily::Crash | FaultFamily::PowerLoss)
    });
    let targets = crashes.filter(|spec| !spec.is_at_first_start()).flat_map(|spec| &spec.target);
    assert_eq!(BTreeSet::from_iter(targets.map(ToString::to_string)), ["victim".into()].into());
}

#[test]
fn a_store_that_is_slow_to_set_up_gets_longer_trials() {
    const SETUP: Duration = Duration::from_secs(30);
    let budget = MINUTE * 120;
    let store = &*TOY_STORE;
    let earlier = &Coverage::default();
    let mut records = Vec::new();
    let mut remaining = budget;
    while let Some(trial) =
        (Search { store, seed: 1, records: &records, earlier, budget, remaining, focus: None })
            .next()
    {
        let mut outcome = play_with(store, &trial.config, |_, _| false);
        for experiment in &mut outcome.run.experiments {
            experiment.ended_ns = Some(trial.estimate.as_nanos() as u64);
        }
        outcome.run.throughput = Some(1000.0);
        outcome.took = trial.estimate + SETUP;
        remaining = remaining.saturating_sub(outcome.took);
        records.push(Record { number: records.len() + 1, trial, outcome: Some(outcome) });
    }
    let trials = Vec::from_iter(records.iter().map(|record| (record.trial.purpose, record.cost())));
    assert!(SETUP * trials.len() as u32 <= budget / 8, "{trials:?}");
}

#[test]
fn any_seed_covers_the_baseline_in_the_first_half_of_the_default_budget() {
    let mut store = store_of("etcd");
    store.timers.clock_error = Duration::from_millis(100);
    // etcd fails over in 3 s, and a lease of 3 s may end 5 s late.
    let timers = Duration::from_secs(11);
    let budget = default_budget(&store);
    let families = ["pause", "partition", "kill", "disk-power-loss", "packets", "disk-full"];
    let mut expected = vec!["disk-power-loss:all".to_owned()];
    for fault in families.into_iter().chain(["clock:jump=-125000ms", "clock:jump=125000ms"]) {
        expected.extend(["leader", "follower"].map(|node| format!("{fault}:{node}")));
    }
    let on_leader = [
        "clock:jump=-100ms",
        "clock:jump=100ms",
        "clock:drift=-90%",
        "clock:drift=90%",
        "clock:jump=-125000ms:leader + partition",
        "clock:drift=-90%:leader + pause",
        deposed_core::MEMBERSHIP_FAULT,
    ];
    expected.extend(on_leader.map(|fault| format!("{fault}:leader")));
    for seed in SEEDS {
        let flawless = |trial: &Trial, outcome: &mut Outcome| {
            outcome.run = play_with(&store, &trial.config, |_, _| false).run
        };
        let mut records = simulate_for(budget, seed, &store, &Coverage::default(), flawless);
        records.retain(|record| record.outcome.as_ref().unwrap().ended_after <= budget / 2);
        let played = faults_longer_than(timers, &records);
        assert_eq!(played[0], "pause:leader");
        for fault in &expected {
            assert!(played.contains(fault), "seed {seed}: {fault} is not in {played:#?}");
        }
    }
}

#[test]
fn a_default_budget_exceeds_an_hour_only_if_its_baseline_needs_that() {
    for (baseline, budget) in [(1, 20), (10, 30), (20, 60), (40, 60), (60, 90)] {
        let estimate =
            baseline::Estimate { experiments: 1, length: MINUTE, time: baseline * MINUTE };
        assert_eq!(estimate.default_budget(), budget * MINUTE);
    }
}

#[test]
fn a_default_budget_that_is_too_short_for_the_baseline_finishes_it_in_its_first_extension() {
    let (store, earlier) = (&store_of("patroni"), &Coverage::default());
    let estimate = baseline::estimate(store, JOBS);
    let budget = estimate.default_budget();
    assert!(budget < estimate.budget());
    let flawless = |trial: &Trial, outcome: &mut Outcome| {
        outcome.run = play_with(store, &trial.config, |_, _| false).run;
    };
    let first = simulate_for(budget, 1, store, earlier, flawless);
    let all =
        simulate_stage(first, Some(Focus::Verdict), budget * 3 / 2, 1, store, earlier, flawless);
    let coverage = Coverage::default().with(&all);
    assert_eq!(coverage.counts[&Topic::Baseline].len(), estimate.experiments);
}

#[test]
fn a_full_table_is_not_valid_until_the_baseline_is_finished() {
    assert_eq!(scorecard(healthy(0)).verdict(), Verdict::Valid);

    // The same faults fill the table, but those of one trial are not the baseline's.
    let mut records = healthy(0).to_vec();
    let part = records.iter_mut().find(|record| record.trial.purpose == Purpose::Baseline);
    part.unwrap().trial.credits.clear();
    let card = scorecard(&records);
    assert_eq!((card.verdict(), card.judgement.unchallenged().next()), (Verdict::Unknown, None));
    assert!(card.files().iter().any(|file| file.text.contains("The search did not reach")));

    let (store, earlier, budget) = (&*TOY_STORE, &Coverage::default(), 10 * MINUTE);
    let (records, focus) = (&records, Some(Focus::Columns));
    let last = Search { store, seed: 0, records, earlier, budget, remaining: budget, focus };
    assert_eq!(last.next().map(|trial| trial.purpose), Some(Purpose::Baseline));
}

#[test]
fn a_baseline_whose_trials_fail_is_not_finished() {
    let failed = End::Failed { reason: "no space left".into() };
    let unsupported = End::Unsupported { reason: "no device mapper".into() };
    for (purpose, end) in [
        (Purpose::Baseline, &failed),
        (Purpose::Baseline, &unsupported),
        (Purpose::Timers, &failed),
    ] {
        let records = simulate(0, |trial, outcome| {
            if trial.purpose == purpose {
                outcome.end = end.clone();
            }
        });
        let card = scorecard(&records);
        assert!(card.judgement.unplayed_baseline.failed > 0, "{purpose:?}");
        assert_eq!(card.verdict(), Verdict::Unknown);
    }
}

#[test]
fn an_experiment_that_outlasts_its_trial_gets_a_longer_one() {
    let records = simulate(0, |trial, outcome| {
        if trial.purpose == Purpose::Baseline && trial.config.time <= trial.estimate * 3 {
            outcome.run.experiments.truncate(1);
            outcome.run.experiments[0].is_cut_off = true;
        }
    });
    let longer = |record: &Record| {
        record.trial.purpose == Purpose::Baseline
            && record.trial.config.time > record.trial.estimate * 3
    };
    assert!(records.iter().any(longer));
}

#[test]
fn the_baseline_follows_the_timers_and_is_shared_by_the_workers() {
    let mut store = store_of("toy");
    let quick = baseline::estimate(&store, 1);
    assert!(baseline::estimate(&store, 2).time < quick.time.mul_f64(0.6));
    (store.timers.failover, store.timers.longest) = (MINUTE, 2 * MINUTE);
    let slow = baseline::estimate(&store, 1);
    let faults = slow.experiments - store.workloads.len();
    assert!(slow.length > 3 * MINUTE && slow.budget() >= slow.length * faults as u32 * 3);

    // The first trials are still running when the next is chosen.
    let mut records = Vec::new();
    let earlier = &Coverage::default();
    let budget = slow.budget();
    let others = |records: &[Record]| {
        records.iter().filter(|record| record.trial.purpose != Purpose::Challenges).count()
    };
    while others(&records) < store.groups().len() + 2 {
        let number = records.len() + 1;
        let store = &store;
        let remaining = budget;
        let search =
            Search { store, seed: 1, records: &records, earlier, budget, remaining, focus: None };
        records.push(Record { number, trial: search.next().unwrap(), outcome: None });
    }
    let (alone, with_faults) = records.split_at(store.groups().len());
    assert!(alone.iter().all(|record| record.trial.purpose == Purpose::Contention));
    let baseline = Vec::from_iter(
        with_faults.iter().filter(|record| record.trial.purpose != Purpose::Challenges),
    );
    assert!(baseline.iter().all(|record| record.trial.purpose == Purpose::Baseline));
    assert_ne!(baseline[0].trial.credits, baseline[1].trial.credits);
}

#[test]
fn a_validation_begins_with_each_workload_alone_and_without_faults() {
    let config = &healthy(0)[0].trial.config;
    assert!(config.injections() == 0 && config.rate.is_none() && config.workloads.len() > 1);
    assert!(config.concurrency >= 30 * config.workloads.len());
    let experiments = &config.faults.scenario.as_ref().unwrap().experiments;
    let first_steps =
        Vec::from_iter(experiments.iter().map(|experiment| experiment.setup[0].clone()));
    assert_eq!(
        first_steps,
        Vec::from_iter(config.workloads.iter().map(|name| Step::Workloads(vec![name.clone()])))
    );
}

#[test]
fn the_experiments_on_a_slow_store_take_a_few_workloads_in_turn() {
    let turns_at = |throughput| {
        let records = simulate(0, |_, outcome| outcome.run.throughput = Some(throughput));
        let walks = records.into_iter().filter(|record| record.trial.purpose == Purpose::Walk);
        let mut turns = BTreeSet::new();
        for scenario in walks.filter_map(|record| record.trial.config.faults.scenario) {
            for step in scenario.steps() {
                if let Step::Workloads(names) = step {
                    turns.insert(names.clone());
                }
            }
        }
        turns
    };
    assert!(turns_at(1000.0).is_empty());
    let turns = turns_at(45.0);
    assert!(turns.iter().all(|names| names.len() == 2), "{turns:?}");
    assert_eq!(
        BTreeSet::from_iter(turns.iter().flatten()),
        BTreeSet::from_iter(&TOY_STORE.groups()[0])
    );
}

#[test]
fn an_experiment_that_misses_a_required_step_is_not_finished() {
    let skips_endings: fn(ExperimentPart, &Step) -> bool = |part, _| part == ExperimentPart::Ending;
    let skips_faults: fn(ExperimentPart, &Step) -> bool =
        |part, step| part == ExperimentPart::Strike && step.fault().is_some();
    for misses in [skips_endings, skips_faults] {
        let records =
            finish_table(|trial, outcome| *outcome = play_with(&TOY_STORE, &trial.config, misses));
        assert_eq!(rows_played(&records), [""; 0]);
        assert_eq!(scorecard(&records).depth.crash_points.rows_done, 0);
    }

    let misses = |record: &ExperimentRecord, result: &StepResult| {
        let is_like = |step: &StepRecord| {
            std::mem::discriminant(&step.result) == std::mem::discriminant(result)
        };
        !record.is_cut_off
            && record.missed.iter().find(|step| step.is_required).is_some_and(is_like)
    };
    let all =
        || SEEDS.flat_map(healthy).filter_map(Record::checked_run).flat_map(|run| &run.experiments);
    assert!(all().any(|record| misses(record, &StepResult::TimedOut)));
    assert!(all().any(|record| misses(record, &StepResult::Skipped { why: String::new() })));
    for seed in SEEDS {
        let experiments =
            healthy(seed).iter().filter_map(Record::checked_run).flat_map(|run| &run.experiments);
        let complete =
            experiments.filter(|record| record.missed.iter().all(|step| !step.is_required));
        assert_eq!(scorecard(healthy(seed)).depth.experiments, complete.count() as u64);
    }
}

#[test]
fn the_quorum_is_tested_after_the_largest_minority_was_out() {
    let scenarios = healthy(0).iter().filter(|record| record.trial.config.nodes == 5);
    let mut experiments = scenarios
        .flat_map(|record| &record.trial.config.faults.scenario)
        .flat_map(|scenario| &scenario.experiments);
    assert!(experiments.any(|experiment| {
        let removals =
            experiment.faults().filter(|spec| spec.kind == deposed_core::MEMBERSHIP_FAULT);
        let mut checks = experiment.checkpoint.iter().filter_map(Step::fault);
        removals.count() == 2 && checks.any(|spec| spec.to_string() == "partition:partners")
    }));
}

#[test]
fn the_baseline_gets_past_a_finding_and_comes_before_its_reductions() {
    for_each_seed(|seed| {
        let records = simulate(seed, |_, outcome| {
            violate(outcome, "lease-overlap", |injection| injection.family == FaultFamily::Pause);
        });
        let before = records.iter().position(|record| is_reduction(&record)).unwrap();
        let coverage = Coverage::default().with(&records[..before]);
        assert_eq!(
            coverage.counts[&Topic::Baseline].len(),
            baseline::estimate(&TOY_STORE, 1).experiments
        );
    });
}

#[test]
fn only_a_store_in_containers_meets_the_faults_of_an_orchestrator() {
    let description = include_str!("../../tests/end_to_end/containers/operator/system.toml");
    let registry = Registry::builtin().with_system_toml("kv-operator", description);
    let mut base = Plan { cluster: plan::embedded_lab(4), ..Plan::new("kv-operator", 1) };
    base.faults.faults = deposed_core::FaultPlan::none().faults;
    let test = plan::validate(base.clone(), &registry, Consent::default()).unwrap();
    let store = Store::new(&test, &base, Consent::default(), true);
    assert!(store.left_out.iter().any(|omission| omission.what.contains("disk-full")));

    let records = simulate_with(0, &store, &Coverage::default(), |_, _| {});
    let faults_of = |purpose: Purpose| {
        let own = records.iter().filter(move |record| record.trial.purpose == purpose);
        let scenarios = own.flat_map(|record| &record.trial.config.faults.scenario);
        BTreeSet::from_iter(
            scenarios.flat_map(|scenario| scenario.faults()).map(|spec| &*spec.kind),
        )
    };
    assert!(faults_of(Purpose::Baseline).contains("partition"));
    for kind in registry.nemeses.kinds().iter().filter(|kind| kind.abilities.needs_orchestrator) {
        let name = &*kind.name;
        let is_declined = test.plan.system.declined_faults.contains_key(name);
        for purpose in [Purpose::Baseline, Purpose::Walk] {
            let played = faults_of(purpose);
            assert_eq!(played.contains(name), !is_declined, "{name} in {played:?}");
        }
        assert!(!TOY_STORE.search().faults.contains(name));
        assert!(TOY_STORE.left_out.iter().all(|omission| !omission.what.contains(name)));
    }
    for record in &records {
        plan::validate(
            store.plan(&record.trial.config, &test.plan, 1),
            &registry,
            Consent::default(),
        )
        .unwrap();
    }
}

#[test]
fn most_walks_get_past_a_finding_that_needs_no_fault() {
    for_each_seed(|seed| {
        let records = simulate(seed, |trial, outcome| {
            if trial.config.workloads.iter().any(|name| name == "register") {
                let found =
                    FindingRecord::new(Signature::new("toy", "stale-read"), Severity::Violation);
                let workload = Some("register".into());
                let first_ms = Some(0);
                outcome.run.findings =
                    vec![FindingRecord { workload, first_ms, observed_ms: first_ms, ..found }];
                outcome.end = End::Checked { verdict: Verdict::Invalid };
                if !trial.goes_on {
                    cut_off(&mut outcome.run, 0);
                }
            }
        });
        let walks =
            Vec::from_iter(records.iter().filter(|record| record.trial.purpose == Purpose::Walk));
        let valid = walks.iter().filter(|record| record.verdict() == Some(Verdict::Valid)).count();
        assert!(valid * 2 > walks.len(), "{valid} of {}", walks.len());
        assert!(walks.iter().all(|record| applied(record).count() > 0));
    });
}

#[test]
fn a_fault_that_breaks_one_workload_still_challenges_the_others() {
    for_each_seed(|seed| {
        let store = &*TOY_STORE;
        let earlier = &Coverage::default();
        let records = simulate_with(seed, store, earlier, |trial, outcome| {
            if trial.config.workloads.iter().any(|name| name == "lock") {
                violate(outcome, "lease-overlap", |injection| {
                    injection.family == FaultFamily::Pause
                });
                outcome
                    .run
                    .findings
                    .iter_mut()
                    .for_each(|finding| finding.workload = Some("lock".into()));
            }
        });
        let mut mixed = records.iter().filter(|record| record.trial.config.workloads.len() > 1);
        let pauses = Column::Family(FaultFamily::Pause);
        assert!(mixed.any(|record| record.verdict() == Some(Verdict::Valid)
            && applied(record).any(|injection| injection.column() == pauses)));
    });
}

#[test]
fn walks_begin_with_the_column_that_lacks_a_challenge() {
    for_each_seed(|seed| {
        let mut store = store_of("toy");
        store.clusters.truncate(1);
        let records = simulate_with(seed, &store, &Coverage::default(), |_, outcome| {
            for injection in outcome
                .run
                .injections
                .iter_mut()
                .filter(|injection| injection.family == FaultFamily::Packets)
            {
                injection.challenged.remove(&Guarantee::Durability);
            }
        });
        let walks = records.iter().filter(|record| record.trial.purpose == Purpose::Walk);
        // The earlier walks still have other entries to fill.
        let later = walks.clone().skip(walks.count() / 2);
        for walk in later.filter(|record| record.trial.config.workloads.len() > 1) {
            let first = walk
                .trial
                .config
                .faults
                .scenario
                .iter()
                .flat_map(|scenario| scenario.faults())
                .next()
                .unwrap();
            assert_eq!(store.family_of(&first.kind), FaultFamily::Packets, "trial {}", walk.number);
        }
    });
}

#[test]
fn only_the_trials_with_an_upgrade_get_the_second_build() {
    for_each_seed(|seed| {
        let registry = Registry::builtin();
        let consent = Consent::default();
        let mut base = Plan { cluster: plan::embedded_lab(3), ..Plan::new("etcd", 1) };
        base.system.upgrade = Some(deposed_core::BuildChoice::Version("3.5".into()).into());
        let test = plan::validate(base.clone(), &registry, consent).unwrap();
        let store = Store::new(&test, &base, consent, true);
        let mut seen = BTreeSet::new();
        for record in simulate_with(seed, &store, &Coverage::default(), |_, _| {}) {
            let plan = store.plan(&record.trial.config, &base, 1);
            assert_eq!(plan.system.upgrade.is_some(), plan.has_upgrade());
            if seen.insert(plan.has_upgrade()) {
                plan::validate(plan, &registry, consent).unwrap();
            }
        }
        assert_eq!(seen.len(), 2);
    });
}

#[test]
fn a_validation_tries_every_family_and_size_and_surveys_every_site() {
    for_each_seed(|seed| {
        let card = scorecard(healthy(seed));
        assert_eq!(card.judgement.untested_families, [""; 0]);
        assert_eq!(card.judgement.unchallenged().next(), None);
        assert_eq!(card.depth.cluster_sizes, [1, 3, 5]);
        let table = card.depth.crash_points;
        assert_eq!((table.points, table.unsurveyed.len()), (crash_points().len() as u64, 0));
        assert!(table.rows_done > 0 && card.depth.experiments > table.rows_done, "{table:?}");
    });
}

#[test]
fn storms_and_the_table_of_damage_get_trials_and_no_storm_restarts_a_node_that_leaves() {
    for_each_seed(|seed| {
        let of = |purpose| {
            let own = healthy(seed).iter().filter(move |record| record.trial.purpose == purpose);
            let scenarios = own.flat_map(|record| &record.trial.config.faults.scenario);
            Vec::from_iter(scenarios.flat_map(|scenario| &scenario.experiments))
        };
        assert!(!of(Purpose::Storms).is_empty() && !of(Purpose::Damage).is_empty());
        for episode in of(Purpose::Storms) {
            let faults = Vec::from_iter(episode.faults().map(ToString::to_string));
            let changes_members = faults.contains(&"remove-member:victim".into());
            let expected = if changes_members { "storm:without=restart:all" } else { "storm:all" };
            assert_eq!(faults[0], expected);
        }
    });
}

#[test]
fn a_validation_tries_most_moves() {
    for_each_seed(|seed| {
        let records = healthy(seed);
        let depth = scorecard(records).depth;
        assert!(depth.moves_tried * 2 >= depth.moves, "{depth:?}");
    });
}

#[test]
fn walks_damage_data_only_as_far_as_the_system_promises_to_survive_it() {
    for_each_seed(|seed| {
        let specs = |settings: &[&str]| {
            let mut test = test_of("toy");
            settings.iter().for_each(|setting| test.plan.system.guarantees.apply(setting).unwrap());
            let base = Plan { cluster: test.plan.cluster.clone(), ..Plan::new("toy", 1) };
            let mut store = Store::new(&test, &base, Consent::default(), false);
            store.clusters.truncate(1);
            let records = simulate_with(seed, &store, &Coverage::default(), |_, _| {});
            let scenarios =
                records.iter().filter_map(|record| record.trial.config.faults.scenario.as_ref());
            let mut specs = BTreeSet::from_iter(
                scenarios.flat_map(|scenario| scenario.faults().map(ToString::to_string)),
            );
            specs.retain(|spec| spec.starts_with("corrupt") || spec.starts_with("wipe"));
            Vec::from_iter(specs)
        };
        assert_eq!(specs(&["damage=false"]), [""; 0]);
        assert_eq!(specs(&[]), ["corrupt:flip:victim", "corrupt:victim", "wipe:victim"]);
        assert!(
            specs(&["tolerates_lost_disks=1 at any time"]).contains(&"wipe:at-once:victim".into())
        );
    });
}

#[test]
fn the_baseline_reads_in_each_way_that_a_description_offers() {
    let variants = store_of("patroni").variants();
    let ways = Vec::from_iter(
        variants.iter().map(|variant| variant.settings.get("reads").map(String::as_str)),
    );
    assert_eq!(ways, [None, None, Some("own-node"), Some("replicas")]);
    // This promises fresh reads only on the primary.
    assert_eq!(variants[1].settings["synchronous_mode_strict"], "true");
}

#[test]
fn a_store_without_a_leader_or_cas_runs_its_workloads_and_owes_no_failover() {
    let description = TOY.replace("primaries.run = \"true\"", "").replace("\"cas\", ", "");
    let registry = Registry::builtin().with_system_toml("toy", &description);
    let mut plan = Plan { cluster: plan::embedded_lab(3), ..Plan::new("toy", 1) };
    plan.workload.name = "register,failover-log".into();
    let test = plan::validate(plan.clone(), &registry, Consent::default()).unwrap();
    assert!(test.plan.system.is_leaderless);
    let left_out = Store::new(&test, &plan, Consent::default(), true).left_out;
    assert!(left_out.iter().all(|omission| !omission.why.contains("[primaries]")), "{left_out:?}");
}

#[test]
fn walks_use_both_the_default_and_the_alternative_of_an_option() {
    for_each_seed(|seed| {
        let records = healthy(seed);
        let walks = records.iter().filter(|record| record.trial.purpose == Purpose::Walk);
        let uses = Vec::from_iter(
            walks.map(|record| record.trial.config.settings.contains_key("session")),
        );
        assert!(uses[0] != uses[1], "{uses:?}");
    });
}

/// Returns the names of the rows of the table of crash points that some trials have played, in order.
fn rows_played(records: &[Record]) -> Vec<&str> {
    let mut names = Vec::new();
    for record in records {
        let experiments = record.checked_run().into_iter().flat_map(|run| &run.experiments);
        for (credits, experiment) in record.trial.credits.iter().zip(experiments) {
            for credit in credits.iter().filter(|_| record.has_finished(experiment)) {
                if let Goal::Row { name, .. } = &credit.goal {
                    names.push(name.as_str());
                }
            }
        }
    }
    names
}

/// Runs nothing but the table of crash points, as `--budget full` does.
fn finish_table(react: impl Fn(&Trial, &mut Outcome)) -> Vec<Record> {
    let store = &*TOY_STORE;
    let earlier = &Coverage::default();
    let budget = 600 * MINUTE;
    let mut records = Vec::new();
    let focus = Some(Focus::CrashPoints);
    loop {
        let search =
            Search { store, seed: 1, records: &records, earlier, budget, remaining: budget, focus };
        let Some(trial) = search.next() else { return records };
        let mut outcome = play_with(store, &trial.config, |_, _| false);
        react(&trial, &mut outcome);
        records.push(Record { number: records.len() + 1, trial, outcome: Some(outcome) });
    }
}

#[test]
fn a_full_budget_plays_every_row_once_and_renames_before_writes_and_log_lines() {
    let records = finish_table(|_, _| {});
    let played = rows_played(&records);
    let table = scorecard(&records).depth.crash_points;
    assert_eq!((table.rows_done, table.rows_open), (table.rows, 0));
    assert_eq!(played.len() as u64, table.rows);
    for action in
        ["kill after", "hold before", "torn-write before", "disk-power-loss-on-all before"]
    {
        assert!(played.iter().any(|row| row.starts_with(action)), "{action}: {played:#?}");
    }
    assert!(played.iter().any(|row| row.contains("first start")), "{played:#?}");

    let kills = played.iter().filter(|row| row.starts_with("kill") && !row.contains("first start"));
    let mut calls = Vec::from_iter(kills.filter_map(|row| row.split(' ').nth(2)));
    calls.dedup();
    assert_eq!(calls, ["rename", "write", "log"]);
}

#[test]
fn a_row_does_not_count_if_its_trial_was_inconclusive_or_ended_before_its_ending() {
    let inconclusive: fn(&mut Outcome) =
        |outcome| outcome.end = End::Checked { verdict: Verdict::Unknown };
    let cut_short: fn(&mut Outcome) = |outcome| {
        let time_ms = outcome
            .run
            .injections
            .iter()
            .find(|injection| is_at_rename(injection))
            .unwrap()
            .begin_ms;
        cut_off(&mut outcome.run, time_ms);
    };
    for spoil in [inconclusive, cut_short] {
        let records = finish_table(|_, outcome| {
            if outcome.run.injections.iter().any(is_at_rename) {
                spoil(outcome);
            }
        });
        assert!(rows_played(&records).iter().all(|row| !row.contains("rename")));
        let table = scorecard(&records).depth.crash_points;
        assert!(table.rows_done < table.rows && table.rows_open == 0, "{table:?}");
    }
}

#[test]
fn the_next_validation_and_that_of_a_new_build_begin_with_the_rows_that_were_left() {
    let done = rows_played(healthy(0));
    let earlier = Coverage::default().with(healthy(0));
    for earlier in [earlier.clone(), earlier.for_new_build()] {
        let records = simulate_with(1, &TOY_STORE, &earlier, |_, _| {});
        let mut next = rows_played(&records);
        // The first fills the scorecard's column, and the few rows of the first start have a queue of their own.
        next.retain(|row| !row.contains("first start"));
        assert!(next.len() > 5 && next[2..].iter().all(|row| !done.contains(row)), "{next:#?}");
    }
}

#[test]
fn one_long_trial_has_many_leases_and_no_fault() {
    for_each_seed(|seed| {
        let timed = healthy(seed).iter().filter(|record| record.trial.purpose == Purpose::Timers);
        let [Record { trial, .. }] = Vec::from_iter(timed)[..] else { panic!("expected one") };
        assert!(trial.config.injections() == 0 && trial.config.concurrency >= 20);
        assert!(trial.config.time >= TOY_STORE.timers.longest * 10);
        assert!(trial.config.workloads.iter().any(|name| name == "lock"));
    });
}

#[test]
fn a_finding_is_named_after_the_worse_symptom_that_its_reduction_shows() {
    let mut records = simulate(0, |_, outcome| {
        violate(outcome, "stuck-replica", |injection| injection.fault == "kill");
    });
    let title = |records: &[Record]| scorecard(records).findings[0].title.clone();
    assert!(title(&records).contains("does not catch up"), "{}", title(&records));
    for record in records.iter_mut().filter(|record| is_reduction(&&**record)) {
        let outcome = record.outcome.as_mut().unwrap();
        violate(outcome, "digest-mismatch", |injection| injection.fault == "kill");
    }
    assert!(title(&records).contains("replicas that disagree"), "{}", title(&records));
}

#[test]
fn a_rare_finding_is_made_frequent_and_then_reduced() {
    for_each_seed(|seed| {
        let is_first = std::cell::Cell::new(true);
        let records = simulate(seed, |trial, outcome| {
            let is_cause = |injection: &Injected| injection.family == FaultFamily::Partition;
            let rounds =
                trial.config.faults.scenario.as_ref().map_or(0, |scenario| scenario.round().1);
            if outcome.run.injections.iter().any(is_cause) && (is_first.take() || rounds > 3) {
                violate(outcome, "duplicate-apply", is_cause);
            }
        });
        let [finding] = &scorecard(&records).findings[..] else { panic!("expected one finding") };
        assert!(finding.rounds > 3 && finding.repeats.hits > 0, "{finding:?}");
    });
}

#[test]
fn the_scorecard_says_so_if_no_walk_could_force_a_snapshot() {
    for_each_seed(|seed| {
        let is_left_out = |records: &[Record]| {
            scorecard(records)
                .left_out
                .iter()
                .any(|omission| omission.what == "catching up from a snapshot")
        };
        assert!(!is_left_out(healthy(seed)));
        let give_up = |trial: &Trial, outcome: &mut Outcome| {
            outcome.run = play_with(&TOY_STORE, &trial.config, |_, step| {
                step.conditions() == [Condition::Snapshot]
            })
            .run;
        };
        assert!(is_left_out(&simulate(seed, give_up)));
    });
}

#[test]
fn a_scorecard_names_the_build_that_its_trials_found() {
    for_each_seed(|seed| {
        let records = simulate(seed, |_, outcome| outcome.run.build = Some("5d41402a".into()));
        assert_eq!(scorecard(&records).build.as_deref(), Some("5d41402a"));
    });
}

#[test]
fn a_frequent_finding_neither_uses_up_the_budget_nor_hides_a_rare_one() {
    for_each_seed(|seed| {
        let records = simulate(seed, |_, outcome| {
            violate(outcome, "lost-element", |injection| {
                injection.family == FaultFamily::Partition
            });
            violate(outcome, "replica-divergence", is_at_rename);
        });
        let findings = findings_of(&records);
        let names =
            BTreeSet::from_iter(findings.iter().map(|finding| &*finding.main.signature.anomaly));
        assert_eq!(names, ["lost-element", "replica-divergence"].into());
        let spent: Duration = records.iter().filter(is_reduction).map(Record::cost).sum();
        assert!(spent < records.iter().map(Record::cost).sum::<Duration>() / 2, "{spent:?}");
    });
}

#[test]
fn a_finding_that_needs_no_fault_does_not_take_in_another_workloads_that_needs_one() {
    for_each_seed(|seed| {
        let records = simulate(seed, |trial, outcome| {
            if trial.config.workloads.iter().any(|name| name == "failover-log") {
                let found = FindingRecord::new(
                    Signature::new("toy", "lost-acked-write"),
                    Severity::Violation,
                );
                let workload = Some("failover-log".into());
                outcome.run.findings = vec![FindingRecord {
                    workload,
                    first_ms: Some(0),
                    observed_ms: Some(0),
                    ..found
                }];
                outcome.end = End::Checked { verdict: Verdict::Invalid };
            }
            violate_in((trial, outcome), "register", "lost-acked-write", |injection| {
                injection.family == FaultFamily::Crash && injection.hit.is_none()
            });
        });
        let [faultless, other] = &Vec::from_iter(causes(&records))[..] else {
            panic!("expected two")
        };
        assert_eq!(faultless, "lost-acked-write: ");
        // The budget may end before the reduction does.
        assert!(other.contains("crashes"), "{other}");
    });
}

#[test]
fn a_crash_and_a_loss_in_one_trial_are_two_findings_and_the_loss_comes_first() {
    let mut walk = any_walk();
    let outcome = walk.outcome.as_mut().unwrap();
    violate(outcome, "lost-element", |_| true);
    let crash = Signature::new("toy", "crash").with_message("panic", &[]);
    outcome.run.findings.insert(0, FindingRecord::new(crash, Severity::Violation));
    let findings = scorecard(&[walk]).findings;
    let impacts = Vec::from_iter(findings.iter().map(|finding| finding.impact.as_str()));
    assert_eq!(impacts, ["safety", "operations"]);
}

#[test]
fn symptoms_that_were_only_seen_together_are_one_finding() {
    let with = |number, anomalies: &[&str]| {
        let mut walk = Record { number, ..any_walk() };
        let outcome = walk.outcome.as_mut().unwrap();
        let mut findings = Vec::new();
        for anomaly in anomalies {
            violate(outcome, anomaly, |_| true);
            findings.append(&mut outcome.run.findings);
        }
        outcome.run.findings = findings;
        walk
    };
    let both = ["lost-element", "lease-overlap"];
    assert_eq!(findings_of(&[with(1, &both), with(2, &both)]).len(), 1);
    assert_eq!(findings_of(&[with(1, &both), with(2, &both[1..])]).len(), 2);
    // The milder symptom must not lend its title to the worse one.
    let records = [with(1, &["no-catch-up", "lost-element"])];
    assert_eq!(findings_of(&records)[0].main.signature.anomaly, "lost-element");
}

#[test]
fn an_entry_and_its_reduction_begin_with_the_faults_that_all_sightings_share() {
    let follows_another = |run: &RunSummary, own: &Injected| {
        run.applied().any(|other| {
            other.place.experiment == own.place.experiment
                && other.begin_ms < own.begin_ms
                && other.family != own.family
        })
    };
    let mut first = Record { number: 1, ..any_walk() };
    let run = first.checked_run().unwrap();
    let cause = run
        .applied()
        .find(|own| own.effect == Effect::Proven && follows_another(run, own))
        .unwrap()
        .clone();
    violate(first.outcome.as_mut().unwrap(), "stale-read", |injection| *injection == cause);
    let mut second = Record { number: 2, ..first.clone() };
    second.outcome.as_mut().unwrap().run.injections = vec![cause.clone()];
    let records = &[first, second];

    let is_shared =
        |fault: &deposed_core::FaultSpec| TOY_STORE.family_of(&fault.kind) == cause.family;
    let [entry] = &scorecard(records).findings[..] else { panic!("expected one finding") };
    assert!(
        entry.sightings == 2 && !entry.faults.is_empty() && entry.faults.iter().all(is_shared),
        "{entry:?}"
    );
    let next = investigate(&findings_of(records)[0], records, &TOY_STORE).next.unwrap();
    assert!(next.config.faults.scenario.unwrap().faults().all(is_shared));
}

#[test]
fn one_symptom_under_unrelated_faults_is_two_findings() {
    for_each_seed(|seed| {
        let families = [FaultFamily::Pause, FaultFamily::Clock];
        let records = simulate(seed, |_, outcome| {
            violate(outcome, "lease-overlap", |injection| {
                injection.hit.is_none() && families.contains(&injection.family)
            });
        });
        let card = scorecard(&records);
        let ids = Vec::from_iter(card.findings.iter().map(|finding| finding.id()));
        let id = |family: FaultFamily| {
            let needs = Some(vec![family.title().into()]);
            Signature { needs, ..Signature::new("toy", "lease-overlap") }.id()
        };
        assert_eq!(BTreeSet::from_iter(ids.clone()), families.map(id).into());
        let blamed = families.map(|family| {
            let title = Column::Family(family).title();
            match card.judgement.guarantees.entry(Guarantee::MutualExclusion, title) {
                Some(EntryResult::Violated { findings }) => {
                    findings.iter().cloned().collect::<String>()
                }
                other => panic!("{title}: {other:?}"),
            }
        });
        assert_eq!(BTreeSet::from(blamed), BTreeSet::from_iter(ids));
    });
}

/// Gives a trial a violation in one workload, if it runs that workload and has had no violation.
fn violate_in(
    (trial, outcome): (&Trial, &mut Outcome),
    workload: &str,
    anomaly: &str,
    is_cause: impl Fn(&Injected) -> bool,
) {
    if outcome.run.findings.is_empty() && trial.config.workloads.iter().any(|name| name == workload)
    {
        violate(outcome, anomaly, is_cause);
        outcome
            .run
            .findings
            .iter_mut()
            .for_each(|finding| finding.workload = Some(workload.into()));
    }
}

/// The main anomaly and the needs of each finding.
fn causes(records: &[Record]) -> BTreeSet<String> {
    let findings = findings_of(records).into_iter().map(|finding| finding.signature());
    findings
        .map(|signature| {
            format!("{}: {}", signature.anomaly, signature.needs.unwrap_or_default().join(", "))
        })
        .collect()
}

#[test]
fn a_duplicate_under_any_absence_is_one_finding_and_a_loss_is_one_for_each_cause() {
    for_each_seed(|seed| {
        let under_any_absence = |anomaly| {
            causes(&simulate(seed, |trial, outcome| {
                violate_in((trial, outcome), "failover-log", anomaly, |injection| {
                    use FaultFamily::{Partition, Pause, PowerLoss};
                    injection.hit.is_none()
                        && matches!(injection.family, Partition | Pause | PowerLoss)
                });
            }))
        };
        assert_eq!(under_any_absence("duplicate-apply").len(), 1);
        let losses = under_any_absence("lost-acked-write");
        assert!(losses.len() == 2 && losses.contains("lost-acked-write: power loss"), "{losses:?}");
    });
}

#[test]
fn a_finding_is_seen_under_a_family_of_each_occurrence() {
    let records = simulate(0, |trial, outcome| {
        violate_in((trial, outcome), "failover-log", "duplicate-apply", |injection| {
            matches!(injection.family, FaultFamily::Partition | FaultFamily::Pause)
        });
    });
    let card = scorecard(&records);
    for (record, _) in findings_of(&records)[0].later_occurrences() {
        let mut seen_under = card.findings[0].seen_under.iter();
        assert!(
            seen_under
                .any(|seen| applied(record).any(|own| seen.has_fault_like(&own.fault, own.family)))
        );
    }
}

#[test]
fn a_reduction_does_not_clear_the_faults_of_a_sighting_that_it_does_not_explain() {
    let crash = |outcome: &mut Outcome, is_cause: &dyn Fn(&Injected) -> bool| {
        violate(outcome, "crash", is_cause);
        for found in &mut outcome.run.findings {
            found.signature.message = Some("assertion failed".into());
        }
    };
    let mut records = simulate(0, |_, outcome| {
        crash(outcome, &|injection| injection.family == FaultFamily::Disk);
    });
    let under_pauses = |records: &[Record]| {
        let card = scorecard(records);
        assert!(matches!(&card.findings[..], [only] if only.reduced), "{:?}", card.findings);
        let pauses = Column::Family(FaultFamily::Pause).title();
        card.judgement.guarantees.entry(Guarantee::NoCrash, pauses).unwrap().label()
    };
    assert_eq!(under_pauses(&records), "held");

    let ends_a_mix = |run: &RunSummary, own: &Injected| {
        let mut before = run.applied().filter(|other| other.begin_ms < own.begin_ms);
        (own.family, own.effect, &own.hit) == (FaultFamily::Pause, Effect::Proven, &None)
            && before.clone().any(|other| other.family != own.family)
            && before.all(|other| other.family != FaultFamily::Disk)
    };
    let mix = healthy(0).iter().find_map(|record| {
        let run = record.checked_run()?;
        Some((record, run.applied().find(|own| ends_a_mix(run, own))?))
    });
    let (record, pause) = mix.unwrap();
    let mut later = Record { number: records.len() + 1, ..record.clone() };
    crash(later.outcome.as_mut().unwrap(), &|injection| injection == pause);
    records.push(later);
    assert_eq!(under_pauses(&records), "in doubt");
}

/// Returns a walk whose experiments have only some proven faults, followed by a stale read.
/// Each fault is given by its family, and by whether it struck at a crash point.
fn stale_read_after(number: usize, experiments: &[&[(FaultFamily, bool)]]) -> Record {
    let is_long = |record: &&Record| {
        let length = record.checked_run().map_or(0, |run| run.experiments.len());
        record.trial.purpose == Purpose::Walk && length >= experiments.len()
    };
    let mut record = Record { number, ..healthy(0).iter().find(is_long).unwrap().clone() };
    let outcome = record.outcome.as_mut().unwrap();
    let proven = || healthy(0).iter().flat_map(applied).filter(|own| own.effect == Effect::Proven);
    let hit = proven().find_map(|own| own.hit.clone());
    let mut injections = Vec::new();
    for (played, faults) in outcome.run.experiments.iter().zip(experiments) {
        for &(family, is_at_crash_point) in *faults {
            let like = proven().find(|own| own.family == family).unwrap();
            injections.push(Injected {
                place: Place { experiment: played.experiment, ..like.place },
                begin_ms: played.began_ns / 1_000_000 + injections.len() as u64,
                hit: hit.clone().filter(|_| is_at_crash_point),
                ..like.clone()
            });
        }
    }
    let last = injections.last().unwrap().clone();
    outcome.run.injections = injections;
    violate(outcome, "stale-read", |injection| *injection == last);
    record
}

#[test]
fn a_fault_at_a_crash_point_puts_its_family_in_doubt_until_the_finding_is_reduced() {
    use FaultFamily::{Crash, PowerLoss};
    let under_power_loss = |records: &[Record]| {
        let table = scorecard(records).judgement.guarantees;
        table.entry(Guarantee::LinearizableReads, PowerLoss.title()).unwrap().label()
    };
    let mut records = healthy(0).to_vec();
    assert_eq!(under_power_loss(&records), "held");
    records.push(stale_read_after(records.len() + 1, &[&[(Crash, false), (PowerLoss, true)]]));
    assert_eq!(under_power_loss(&records), "in doubt");
}

#[test]
fn a_failed_restart_in_a_probe_puts_recovery_in_doubt_under_the_faults_before_it() {
    use FaultFamily::{Crash, Damage, Pause};
    let recovery = |status| {
        let mut records = healthy(0).to_vec();
        let mut probe = stale_read_after(records.len() + 1, &[&[(Damage, false), (Crash, false)]]);
        let outcome = probe.outcome.as_mut().unwrap();
        violate(outcome, "cannot-restart", |injection| injection.family == Crash);
        outcome.run.guarantees.push(GuaranteeResult { guarantee: Guarantee::Recovery, status });
        records.push(probe);
        let table = scorecard(&records).judgement.guarantees;
        [Crash, Pause].map(|own| table.entry(Guarantee::Recovery, own.title()).unwrap().label())
    };
    let waived = |from_ms| GuaranteeStatus::Waived {
        anomalies: vec!["cannot-restart".into()],
        from_ms,
        is_undecided: false,
        challenges: Default::default(),
    };
    assert_eq!(recovery(waived(Some(0))), ["in doubt", "held"]);
    let violated_earlier = GuaranteeStatus::Violated { anomalies: vec!["no-recovery".into()] };
    assert_eq!(recovery(violated_earlier), ["in doubt", "held"]);
    // A trial whose settings never promised recovery says nothing about those that do.
    assert_eq!(recovery(waived(None)), ["held"; 2]);
}

#[test]
fn sightings_share_a_power_loss_although_one_had_it_at_a_crash_point() {
    use FaultFamily::{Crash, PowerLoss};
    let records = [(1, false), (2, true)].map(|(number, is_at_crash_point)| {
        stale_read_after(number, &[&[(Crash, false), (PowerLoss, is_at_crash_point)]])
    });
    let card = scorecard(&records);
    assert_eq!(card.findings.len(), 1);
    let under_crashes =
        card.judgement.guarantees.entry(Guarantee::LinearizableReads, Crash.title());
    assert_eq!(under_crashes.unwrap().label(), "in doubt");
}

#[test]
fn a_finding_that_recurs_without_its_crash_point_does_not_need_one() {
    let mut records = [(1, true), (2, true), (3, false)].map(|(number, is_at_crash_point)| {
        stale_read_after(number, &[&[(FaultFamily::PowerLoss, is_at_crash_point)]])
    });
    for record in &mut records[1..] {
        record.trial.purpose = Purpose::Reduction { finding: FindingKey { trial: 1, position: 0 } };
    }
    let findings = findings_of(&records);
    let finding = findings.iter().find(|finding| finding.key().trial == 1).unwrap();
    assert_eq!(finding.columns(), [Column::Family(FaultFamily::PowerLoss)].into());
    // But nothing that it breaks has held under crash points.
    assert_eq!(finding.possible_columns(true)[0], (1, [Column::CrashPoints].into()));
}

#[test]
fn a_kill_long_before_a_sighting_says_little_about_its_cause() {
    use FaultFamily::{Clock, Crash, Damage, PowerLoss};
    let families_with = |last: FaultFamily| {
        let first = stale_read_after(1, &[&[(Crash, false), (PowerLoss, false)]]);
        let later = stale_read_after(2, &[&[(Crash, false)], &[(last, false)]]);
        let findings = scorecard(&[first, later]).findings.into_iter();
        BTreeSet::from_iter(findings.map(|finding| Vec::from_iter(finding.families).join(", ")))
    };
    // It does not clear the power loss, and does not hide that a damaged file may be a second cause.
    assert_eq!(families_with(Clock), ["crashes, power loss".into()].into());
    assert_eq!(families_with(Damage), ["crashes, power loss".into(), "damaged data".into()].into());
}

#[test]
fn a_reduction_to_a_kill_does_not_clear_the_faults_that_came_long_after_one() {
    use FaultFamily::{Clock, Crash};
    let mut records = simulate(0, |_, outcome| {
        violate(outcome, "stale-read", |own| own.family == Crash && own.hit.is_none());
    });
    let doubts = |records: &[Record]| {
        let [finding] = &findings_of(records)[..] else { panic!("expected one finding") };
        let by_trial = finding.possible_columns(true).into_iter();
        Vec::from_iter(by_trial.filter(|(_, columns)| !columns.is_empty()))
    };
    assert_eq!(doubts(&records), []);
    let number = records.len() + 1;
    let mut later = stale_read_after(number, &[&[(Crash, false)], &[(Clock, false)]]);
    // Nor does it matter what the trial was for.
    later.trial.purpose = Purpose::Reduction { finding: FindingKey { trial: 0, position: 0 } };
    records.push(later);
    assert_eq!(doubts(&records), [(number, [Column::Family(Clock)].into())]);
}

#[test]
fn a_sighting_with_another_symptom_puts_its_own_faults_in_doubt() {
    use FaultFamily::{Crash, Pause};
    let in_register = |anomaly, mut record: Record| {
        record.trial.config.workloads = vec!["register".into()];
        let outcome = record.outcome.as_mut().unwrap();
        let last = outcome.run.injections.last().unwrap().clone();
        outcome.run.findings.clear();
        violate_in((&record.trial, outcome), "register", anomaly, |own| *own == last);
        record
    };
    let mut records = healthy(0).to_vec();
    let number = records.len() + 1;
    records.push(in_register("lost-acked-write", stale_read_after(number, &[&[(Crash, false)]])));
    let under_pauses = |records: &[Record]| {
        let card = scorecard(records);
        assert_eq!(card.findings.len(), 1);
        card.judgement
            .guarantees
            .entry(Guarantee::LinearizableReads, Pause.title())
            .unwrap()
            .label()
    };
    assert_eq!(under_pauses(&records), "held");
    let later = stale_read_after(number + 1, &[&[(Crash, false), (Pause, false)]]);
    records.push(in_register("stale-read", later));
    assert_eq!(under_pauses(&records), "in doubt");
}

#[test]
fn a_finding_takes_in_only_what_breaks_its_guarantee_or_follows_in_its_workload() {
    let assert_causes = |mut symptoms: [(&str, &str); 2], expected: &[&str]| {
        let walk = any_walk();
        // It must not matter which was seen first.
        for _ in 0..symptoms.len() {
            symptoms.rotate_left(1);
            let mut records = Vec::new();
            for (workload, anomaly) in symptoms {
                let mut record = Record { number: records.len() + 1, ..walk.clone() };
                let outcome = record.outcome.as_mut().unwrap();
                violate_in((&record.trial, outcome), workload, anomaly, |_| true);
                records.push(record);
            }
            let expected = BTreeSet::from_iter(expected.iter().map(|name| format!("{name}: ")));
            assert_eq!(causes(&records), expected, "{symptoms:?}");
        }
    };
    let loss = ("register", "lost-acked-write");
    assert_causes([loss, ("register", "stale-read")], &["lost-acked-write"]);
    assert_causes([loss, ("lease-reads", "stale-read")], &["lost-acked-write", "stale-read"]);
    assert_causes([loss, ("lock", "lease-overlap")], &["lost-acked-write", "lease-overlap"]);
    let duplicate = ("failover-log", "duplicate-apply");
    assert_causes([loss, duplicate], &["lost-acked-write", "duplicate-apply"]);
}

#[test]
fn a_loss_without_faults_does_not_take_in_one_that_faults_cause_in_another_workload() {
    let mut records = [(1, "failover-log"), (2, "register")].map(|(number, workload)| {
        let mut record = Record { number, ..any_walk() };
        let outcome = record.outcome.as_mut().unwrap();
        violate_in((&record.trial, outcome), workload, "lost-acked-write", |_| true);
        record
    });
    records[0].outcome.as_mut().unwrap().run.injections.clear();
    assert_eq!(scorecard(&records).findings.len(), 2);
}

#[test]
fn an_anomaly_under_a_load_alone_is_not_put_down_to_another_that_needs_faults() {
    for_each_seed(|seed| {
        let records = simulate(seed, |trial, outcome| match trial.purpose {
            Purpose::FullLoad => {
                violate(outcome, "G-nonadjacent-item", |injection| injection.fault == "vacuum")
            }
            Purpose::Reduction { .. } => {}
            _ => {
                violate(outcome, "G2-item", |injection| injection.family == FaultFamily::Partition)
            }
        });
        let names = BTreeSet::from_iter(
            findings_of(&records).iter().map(|finding| &*finding.main.signature.anomaly),
        );
        assert!(names.contains("G-nonadjacent-item"), "{names:?}");
    });
}

#[test]
fn a_finding_is_reduced_to_the_fault_and_the_settings_that_it_needs() {
    for_each_seed(|seed| {
        let records = simulate(seed, |trial, outcome| {
            if trial.config.settings.contains_key("segment") {
                violate(outcome, "lost-element", |injection| injection.fault == "vacuum");
            }
        });
        let [finding] = &findings_of(&records)[..] else { panic!("expected one finding") };
        let known = investigate(finding, &records, &TOY_STORE);
        assert!(known.reduction.is_complete && known.next.is_none());
        assert_eq!(Vec::from_iter(known.simplest.trial.config.settings.keys()), ["segment"]);
        assert_eq!(
            Vec::from_iter(applied(known.simplest).map(|injection| &injection.fault)),
            ["vacuum"]
        );
        assert_eq!((known.reduction.repeats.hits, known.reduction.repeats.runs), (3, 3));
        assert!(known.reduction.with_defaults.hits == 0 && known.reduction.with_defaults.runs >= 2);
    });
}

#[test]
fn a_finding_whose_first_occurrence_was_luck_is_reduced_from_a_later_one() {
    for_each_seed(|seed| {
        let is_first = std::cell::Cell::new(true);
        let records = simulate(seed, |trial, outcome| {
            if trial.purpose == Purpose::CrashPoints && is_first.take() {
                outcome.run.injections.truncate(3);
                violate(outcome, "lost-element", |_| true);
            } else {
                violate(outcome, "lost-element", is_at_rename);
            }
        });
        let known = investigate(&findings_of(&records)[0], &records, &TOY_STORE);
        assert!(known.reduction.repeats.hits > 0);
        let steps = Vec::from_iter(
            known.simplest.trial.config.faults.scenario.as_ref().unwrap().steps().cloned(),
        );
        assert!(steps.iter().any(|step| step.to_string().contains("rename snapshot")), "{steps:?}");
        let is_patient = |step: &Step| {
            matches!(step, Step::Wait { any, within: Some(time), .. }
            if matches!(any[..], [Condition::Fired(_)]) && time.as_secs() >= 10)
        };
        assert!(steps.iter().any(is_patient), "{steps:?}");
    });
}

#[test]
fn a_simplification_that_recurred_only_once_is_not_offered() {
    for_each_seed(|seed| {
        let lucky = std::cell::Cell::new(true);
        let records = simulate(seed, |trial, outcome| {
            if !trial.config.settings.is_empty() || lucky.take() {
                violate(outcome, "lost-element", |injection| {
                    injection.family == FaultFamily::Partition
                });
            }
        });
        let known = investigate(&findings_of(&records)[0], &records, &TOY_STORE);
        assert!(
            !known.simplest.trial.config.settings.is_empty() && known.reduction.repeats.hits > 0
        );
    });
}

#[test]
fn a_fault_that_cannot_work_is_not_planned_again() {
    for_each_seed(|seed| {
        let records = simulate(seed, |_, outcome| {
            if outcome.run.injections.extract_if(.., |injection| injection.fault == "clock").count()
                > 0
            {
                outcome.run.unsupported.insert("clock".into(), "no vDSO".into());
            }
        });
        let outcomes = records.iter().filter_map(|record| record.outcome.as_ref());
        let planned = outcomes.filter(|outcome| !outcome.run.unsupported.is_empty()).count();
        // The trials that run at the same time do not know of each other's results.
        assert!((1..=TOY_STORE.clusters.len() * JOBS).contains(&planned), "{planned}");
        assert!(scorecard(&records).left_out.iter().any(|omission| omission.why == "no vDSO"));
    });
}

#[test]
fn a_resource_that_ignores_tokens_does_not_waive_the_fencing_of_the_store() {
    let store = &store_of("standby");
    let manifest = &Manifest::new(test_of("standby").plan, MINUTE);
    for (workload, is_waived) in [("external-calls", false), ("fenced-register", true)] {
        let mut record = Record { number: 1, ..any_walk() };
        record.trial.config.settings.clear();
        record.trial.config.workloads = vec![workload.into()];
        let outcome = record.outcome.as_mut().unwrap();
        violate(outcome, "stale-token-accepted", |_| true);
        outcome.end = End::Checked { verdict: Verdict::Valid };
        outcome.run.guarantees[0].status = GuaranteeStatus::Waived {
            anomalies: vec!["stale-token-accepted".into()],
            from_ms: None,
            is_undecided: false,
            challenges: Default::default(),
        };
        let found = &mut outcome.run.findings[0];
        (found.severity, found.waiver) = (Severity::Waived, Some("fencing".into()));

        let (records, path) = (&[record], "".as_ref());
        let card = Scoring { store, manifest, records, path, run_flags: &[], controls: None }
            .scorecard(MINUTE, None);
        let is_broken =
            |entry: &EntryResult| matches!(entry, EntryResult::Waived { anomalies: 1.. });
        assert_eq!(
            card.judgement.guarantees.entries().any(|(.., entry)| is_broken(entry)),
            is_waived
        );
        assert_eq!(card.waived_anomalies.contains_key("fencing"), is_waived);
    }
}

fn store_with_a_remedy() -> Store {
    let protection = deposed_core::plan::Protection {
        name: "sync".into(),
        prevents: vec!["durability".into()],
        on: [("sync".into(), "always".into())].into(),
        off: [("sync".into(), "never".into())].into(),
        ..Default::default()
    };
    Store { protections: vec![protection], ..TOY_STORE.clone() }
}

#[test]
fn a_remedy_is_tried_once_its_finding_recurs_and_its_trials_count_for_nothing_else() {
    let store = &store_with_a_remedy();
    for_each_seed(|seed| {
        let records = simulate_with(seed, store, &Coverage::default(), |trial, outcome| {
            let syncs = trial.config.settings.contains_key("sync");
            outcome.run.throughput = Some(if syncs { 400.0 } else { 900.0 });
            if !syncs {
                violate(outcome, "lost-acked-write", |injection| injection.fault == "kill");
            }
        });
        let manifest = &Manifest::new(test_of("toy").plan, MINUTE);
        let validation = Scoring {
            store,
            manifest,
            records: &records,
            path: "".as_ref(),
            run_flags: &[],
            controls: None,
        };
        let card = validation.scorecard(MINUTE, None);
        let text = Vec::from_iter(card.terminal().split_whitespace()).join(" ");
        assert!(
            text.contains("With sync (sync=always) it recurred in 0 of 5 runs, and without it in"),
            "{text}"
        );
        assert!(
            text.contains(
                "is 400/s (in all 5 runs) with it and 900/s (in all 5 runs) without: worse"
            ),
            "{text}"
        );
        let has_remedy = |record: &&Record| record.trial.config.settings.contains_key("sync");
        assert!(records.iter().filter(has_remedy).all(|record| record.verdict().is_none()));
    });
}

#[test]
fn a_reduction_that_goes_on_keeps_the_trials_of_its_remedy() {
    let store = &store_with_a_remedy();
    let mut records = simulate_with(0, store, &Coverage::default(), |trial, outcome| {
        if !trial.config.settings.contains_key("sync") {
            violate(outcome, "lost-acked-write", |injection| injection.fault == "kill");
        }
    });
    let tried = |records: &[Record]| {
        let finding = &group(records, store)[0];
        let known = investigate(finding, records, store);
        let remedy = known.remedy(finding, records, store).unwrap();
        (known.simplest.trial.config.clone(), remedy.config.clone(), remedy.next())
    };
    // The remedy is begun as soon as the finding has recurred, as if the time were running out.
    let mut ends = 1..records.len();
    let (end, trial) = ends
        .find_map(|end| {
            let is_found = !group(&records[..end], store).is_empty();
            Some((end, is_found.then(|| tried(&records[..end]).2)??))
        })
        .unwrap();
    let (early, ..) = tried(&records[..end]);
    records.insert(end, Record { number: records.len() + 1, trial, outcome: None });
    let (simplest, with_remedy, _) = tried(&records);
    assert!(simplest != early && with_remedy == early);
}

#[test]
fn the_faults_that_people_come_for_get_a_handful_of_challenges_early() {
    for_each_seed(|seed| {
        let half = default_budget(&TOY_STORE) / 2;
        let mut early = healthy(seed).to_vec();
        early.retain(|record| {
            record.outcome.as_ref().is_some_and(|outcome| outcome.ended_after <= half)
        });
        let table = scorecard(&early).judgement.guarantees;
        for family in
            [FaultFamily::Partition, FaultFamily::Crash, FaultFamily::Pause, FaultFamily::Clock]
        {
            let entry = table.entry(Guarantee::Durability, family.title()).unwrap();
            assert!(entry.challenges() >= 5, "{family:?}: {entry:?}");
        }
    });
}

/// Runs a validation whose first part of the baseline has a gap in its second experiment. Returns the replays too.
fn with_one_gap(cause: GapCause, end: &End) -> (Vec<Record>, Vec<Record>) {
    with_gaps(&[(1, Guarantee::Recovery)], cause, end)
}

/// The same, with a gap for some guarantee in each of some experiments.
fn with_gaps(
    gaps: &[(usize, Guarantee)],
    cause: GapCause,
    end: &End,
) -> (Vec<Record>, Vec<Record>) {
    let is_first = std::cell::Cell::new(true);
    let records = simulate(0, |trial, outcome| {
        if trial.purpose == Purpose::Baseline && is_first.take() {
            for &(experiment, guarantee) in gaps {
                let began_ns = outcome.run.experiments[experiment].began_ns;
                let gap = Gap::new("late").of(guarantee).caused_by(cause).at(began_ns);
                outcome.run.gaps.push(Gap { impact: Impact::Operations, ..gap });
            }
            if gaps.iter().any(|&(_, guarantee)| guarantee == Guarantee::Progress) {
                outcome.run.stall_kinds.insert("no-progress".into());
            }
            outcome.run.unjudged = outcome.run.gaps.clone();
            outcome.end = end.clone();
        } else if matches!(trial.purpose, Purpose::Replay { .. }) {
            *outcome = play_with(&TOY_STORE, &trial.config, |_, _| false);
        }
    });
    let replays = records.iter().filter(|record| record.replay_of().is_some()).cloned().collect();
    (records, replays)
}

#[test]
fn an_oddity_is_played_again_and_then_leaves_no_doubt() {
    let (records, replays) =
        with_one_gap(GapCause::Store, &End::Checked { verdict: Verdict::Unknown });
    let [replay] = &replays[..] else { panic!("{} replays", replays.len()) };
    assert_eq!(replay.round(), (2, 3));
    let base = Plan { cluster: test_of("toy").plan.cluster, ..Plan::new("toy", 1) };
    let plan = TOY_STORE.plan(&replay.trial.config, &base, 1);
    let registry = Registry::builtin().with_system_toml("toy", TOY);
    plan::validate(plan, &registry, Consent::default()).unwrap();
    let judgement = scorecard(&records).judgement;
    assert_eq!((judgement.doubts.len(), judgement.seen_once[0].once_in), (0, Some(4)));
}

#[test]
fn an_oddity_is_played_again_alone_only_if_the_machine_may_be_the_reason() {
    let (mut records, replays) =
        with_one_gap(GapCause::Store, &End::Checked { verdict: Verdict::Unknown });
    let odd = replays[0].replay_of().unwrap();
    records.truncate(replays[0].number - 1);
    let next_replay = |records: &[Record]| {
        let (store, earlier) = (&*TOY_STORE, &Coverage::default());
        // Late in the budget, a replay comes first whatever the earlier ones have cost.
        let (budget, remaining) = (60 * MINUTE, 10 * MINUTE);
        let search = Search { store, seed: 0, records, earlier, budget, remaining, focus: None };
        let trial = search.next().unwrap();
        assert!(matches!(trial.purpose, Purpose::Replay { trial, .. } if trial == odd));
        trial
    };
    assert!(!next_replay(&records).is_alone);

    let mut busy = records.clone();
    busy[odd - 1].outcome.as_mut().unwrap().run.unjudged[0].had_busy_machine = true;
    assert!(next_replay(&busy).is_alone);

    // A replay that was starved beside the others has settled nothing.
    let mut starved = replays[0].clone();
    let late = Gap::new("late").of(Guarantee::Progress).caused_by(GapCause::Starved);
    starved.outcome.as_mut().unwrap().run.unjudged = vec![late];
    records.push(starved);
    assert_eq!(scorecard(&records).judgement.doubts.len(), 1);
    assert!(next_replay(&records).is_alone);
}

#[test]
fn the_trials_after_a_single_stall_are_told_of_it() {
    let end = End::Checked { verdict: Verdict::Valid };
    let (records, replays) = with_gaps(&[(1, Guarantee::Progress)], GapCause::Store, &end);
    assert!(!replays.is_empty());
    let base = Plan { cluster: test_of("toy").plan.cluster, ..Plan::new("toy", 1) };
    for record in &records {
        let plan = TOY_STORE.plan(&record.trial.config, &base, 1);
        assert_eq!(plan.earlier_stalls.contains("no-progress"), record.number >= replays[0].number);
    }

    // Once another trial has had such a stall, the first is no longer "seen once".
    assert_eq!(scorecard(&records).judgement.seen_once.len(), 1);
    let mut later = any_walk();
    later.number = records.len() + 1;
    later.outcome.as_mut().unwrap().run.stall_kinds.insert("no-progress".into());
    let judgement = scorecard(&[records, vec![later]].concat()).judgement;
    assert_eq!((judgement.doubts.len(), judgement.seen_once.len()), (1, 0));
}

#[test]
fn a_stall_that_its_replay_has_made_a_finding_is_not_played_a_third_time() {
    let is_first = std::cell::Cell::new(true);
    let records = simulate(0, |trial, outcome| {
        if trial.purpose == Purpose::Baseline && is_first.take() {
            let at_ms = Some(outcome.run.injections[0].begin_ms);
            let gap = Gap::new("stalled").of(Guarantee::Progress);
            outcome.run.unjudged = vec![Gap { impact: Impact::Availability, at_ms, ..gap }];
        } else if matches!(trial.purpose, Purpose::Replay { .. }) {
            violate(outcome, "no-progress", |_| true);
        }
    });
    assert_eq!(records.iter().filter(|record| record.replay_of().is_some()).count(), 1);
    assert!(scorecard(&records).judgement.doubts.is_empty());
}

#[test]
fn one_stall_is_enough_in_the_reduction_of_several() {
    let mut walk = any_walk();
    let outcome = walk.outcome.as_mut().unwrap();
    violate(outcome, "no-catch-up", |_| true);
    outcome.run.stall_kinds.insert("no-catch-up".into());
    let records = [walk];
    let next = investigate(&findings_of(&records)[0], &records, &TOY_STORE).next;
    assert!(next.unwrap().config.earlier_stalls.contains("no-catch-up"));
}

#[test]
fn each_experiment_with_a_gap_has_its_own_replay() {
    let gaps = [(0, Guarantee::Progress), (3, Guarantee::Recovery)];
    let (records, replays) =
        with_gaps(&gaps, GapCause::Store, &End::Checked { verdict: Verdict::Unknown });
    assert_eq!(Vec::from_iter(replays.iter().map(Record::round)), [(1, 3), (2, 3)]);
    let doubts = |records: &[Record]| scorecard(records).judgement.doubts.len();
    assert_eq!(doubts(&records), 0);

    // Not even the same faults settle the gap of another experiment.
    let mut mistaken = records;
    let trial = replays[1].replay_of().unwrap();
    mistaken[replays[1].number - 1].trial.purpose = Purpose::Replay { trial, experiment: Some(0) };
    assert_eq!(doubts(&mistaken), 1);
}

#[test]
fn data_that_an_outage_has_put_out_of_reach_stays_in_doubt_without_a_replay() {
    let records = simulate(0, |_, outcome| {
        violate(outcome, "cannot-restart", is_at_rename);
        let Some(found) = outcome.run.findings.first_mut() else { return };
        found.impact = Impact::Availability;
        let unread = Gap::new("unread").of(Guarantee::Durability);
        outcome.run.unjudged = vec![Gap { at_ms: found.observed_ms, ..unread }];
    });
    assert!(records.iter().all(|record| record.replay_of().is_none()));
    assert!(!scorecard(&records).judgement.doubts.is_empty());
}

#[test]
fn a_trial_that_is_cut_off_keeps_what_was_odd() {
    let (records, replays) = with_one_gap(GapCause::Suspicious, &End::CutOff);
    assert_eq!(scorecard(&records).judgement.seen_once.len(), 1);
    let before_replay = &records[..replays[0].number - 1];
    assert_eq!(scorecard(before_replay).judgement.doubts.len(), 1);
}

#[test]
fn a_starved_trial_is_played_again_alone_and_with_less_load() {
    let (records, replays) =
        with_one_gap(GapCause::Starved, &End::Checked { verdict: Verdict::Unknown });
    let [replay] = &replays[..] else { panic!("{} replays", replays.len()) };
    let first = &records[replay.replay_of().unwrap() - 1].trial.config;
    assert!(replay.trial.config.faults == first.faults && replay.trial.config.rate < first.rate);
    let span = |record: &Record| {
        let outcome = record.outcome.as_ref().unwrap();
        outcome.ended_after - outcome.took..outcome.ended_after
    };
    let own = span(replay);
    let overlapping =
        records.iter().map(span).filter(|other| other.start < own.end && own.start < other.end);
    assert_eq!(overlapping.count(), 1);
    let judgement = scorecard(&records).judgement;
    assert!(judgement.doubts.is_empty() && judgement.seen_once.is_empty());
}

#[test]
fn rates_and_timeouts_follow_what_the_store_served_without_faults() {
    let records = simulate(0, |trial, outcome| {
        if trial.purpose == Purpose::Contention {
            (outcome.run.throughput, outcome.run.healthy_write_latency_ns) =
                (Some(80.0), Some(400 * NS_PER_MS));
        }
    });
    let last_walk = records.iter().rfind(|record| record.trial.purpose == Purpose::Walk).unwrap();
    let TrialConfig { rate, op_timeout, .. } = last_walk.trial.config;
    assert_eq!((rate, op_timeout), (Some(20.0), Some(Duration::from_secs(4))));
}
