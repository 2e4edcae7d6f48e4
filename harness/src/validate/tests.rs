//! Tests of the search against a simulated store, in simulated time.
//!
//! The search is random, so a test of what it achieves must hold for each of [`SEEDS`], within the
//! default budget of a machine with two cores.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::LazyLock;
use std::time::Duration;

use deposed_analysis::validation::{Cell, Column, Injected};
use deposed_analysis::{FindingRecord, GuaranteeResult, Severity, Signature, Standing};
use deposed_checkers::{Guarantee, Verdict};
use deposed_core::scenario::{Condition, Step};
use deposed_core::{CrashPoint, Effect, FaultFamily, PointCall, When};
use deposed_report::scorecard::Scorecard;

use super::dir::Manifest;
use super::findings::{FindingGroup, group};
use super::floor;
use super::follow_up::investigate;
use super::layout::Target;
use super::ledger::Ledger;
use super::scorecard::Validation;
use super::search::Search;
use super::store::Store;
use super::trial::{End, Outcome, Purpose, Record, Topic, Trial};
use super::walk::Phase;
use crate::Registry;
use crate::plan::{self, Consent, Plan, Test};
use crate::shrink::Recipe;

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
    base.faults.faults = vec!["none".into()];
    Store::new(&test, &base, Consent::default(), true)
}

static TOY_STORE: LazyLock<Store> = LazyLock::new(|| store_of("toy"));

/// The number of steps that a simulated trial gets through, at one a second.
const STEPS_MAX: usize = 250;
/// The files that the simulated store writes in every phase.
const FILES: usize = 12;

/// Plays a recipe on a store on which every fault works.
fn play(store: &Store, Recipe { faults, .. }: &Recipe) -> Outcome {
    let steps = faults.scenario.iter().flat_map(|scenario| &scenario.steps).take(STEPS_MAX);
    let points =
        (0..FILES).map(|n| CrashPoint { call: PointCall::Write, subject: format!("f{n}") });
    let (mut tried, mut injections) = (faults.tried.clone(), Vec::new());
    for (step, taken) in steps.clone().enumerate() {
        let Step::Inject { fault: spec, .. } = taken else { continue };
        let (mut effect, mut hit) = (Effect::Proven, None);
        if let Some((_, list)) = spec.split_once(" untried ") {
            let list = tried.entry(list.into()).or_default();
            match points.clone().find(|point| list.insert(point.clone())) {
                Some(point) => hit = Some(point.trigger(When::Before, 1)),
                None => effect = Effect::Skipped,
            }
        } else if let Some((_, trigger)) = spec.split_once(' ') {
            hit = Some(trigger.replace('*', "f0").parse().unwrap());
        }
        let fault = spec.split([':', ' ']).next().unwrap().to_owned();
        let (family, begin_ms) = (store.family_of(&fault), step as u64 * 1000);
        let overlapped = injections.last().is_some_and(|it: &Injected| it.step + 1 == step);
        injections.push(Injected {
            step,
            fault,
            family,
            effect,
            hit,
            corruption: None,
            overlapped,
            challenged: BTreeSet::from_iter(
                Guarantee::ALL.into_iter().filter(|_| effect == Effect::Proven),
            ),
            begin_ms,
        });
    }
    let (end, crash_points) = (End::Checked { verdict: Verdict::Valid }, points.collect());
    let standing = || Standing::Held { challenges: BTreeMap::new(), missed: BTreeMap::new() };
    let held = Guarantee::ALL.map(|guarantee| GuaranteeResult { guarantee, standing: standing() });
    let (guarantees, steps_taken) = (held.into(), steps.count());
    Outcome { end, guarantees, injections, steps_taken, crash_points, ..Outcome::default() }
}

/// Gives a trial a violation at the first injection that `is_cause` selects, if there is one.
fn violate(outcome: &mut Outcome, anomaly: &str, is_cause: impl Fn(&Injected) -> bool) {
    let proven = |it: &Injected| it.effect == Effect::Proven;
    let Some(at) = outcome.injections.iter().position(|it| proven(it) && is_cause(it)) else {
        return;
    };
    outcome.injections.truncate(at + 1);
    let first_ms = Some(outcome.injections[at].begin_ms);
    let found = FindingRecord::new(Signature::new("toy", anomaly), Severity::Violation);
    outcome.findings = vec![FindingRecord { first_ms, ..found }];
    let standing = Standing::Violated { anomalies: vec![anomaly.into()] };
    let guarantee = deposed_checkers::AnomalyKind::from(anomaly).guarantees()[0];
    outcome.guarantees = vec![GuaranteeResult { guarantee, standing }];
    outcome.end = End::Checked { verdict: Verdict::Invalid };
}

/// Runs a test with each seed, and names all those with which it fails.
fn for_each_seed(test: impl Fn(u64)) {
    let fails = |&seed: &u64| catch_unwind(AssertUnwindSafe(|| test(seed))).is_err();
    let failed = Vec::from_iter(SEEDS.filter(fails));
    assert!(failed.is_empty(), "failed with the seeds {failed:?}");
}

fn default_budget(store: &Store) -> Duration {
    floor::estimate(store, JOBS).default_budget()
}

/// Runs a validation with the default budget. `react` may change each trial's outcome.
fn simulate_with(
    seed: u64,
    store: &Store,
    earlier: &Ledger,
    react: impl Fn(&Trial, &mut Outcome),
) -> Vec<Record> {
    simulate_for(default_budget(store), seed, store, earlier, react)
}

fn simulate_for(
    budget: Duration,
    seed: u64,
    store: &Store,
    earlier: &Ledger,
    react: impl Fn(&Trial, &mut Outcome),
) -> Vec<Record> {
    let (mut records, mut now) = (Vec::<Record>::new(), Duration::ZERO);
    // The outcome that each running trial will have, with its position among the records.
    let mut running: Vec<(usize, Outcome)> = Vec::new();
    loop {
        let remaining = budget.saturating_sub(now);
        let search =
            Search { store, seed, records: &records, earlier, budget, remaining, focus: None };
        let next = if running.len() < JOBS { search.next() } else { None };
        if let Some(trial) = next {
            let took = trial.estimate + Duration::from_secs(2);
            let mut outcome =
                Outcome { took, ended_after: now + took, ..play(store, &trial.recipe) };
            react(&trial, &mut outcome);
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
    simulate_with(seed, &TOY_STORE, &Ledger::default(), react)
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
    let (plan, store) = (test_of("toy").plan, &*TOY_STORE);
    let (deadline, earlier) = (plan.created, Ledger::default());
    let manifest =
        &Manifest { plan, budget: MINUTE, deadline, earlier, target: Vec::new(), focus: None };
    Validation { store, manifest, records, path: "".as_ref(), run_flags: &[] }
        .scorecard(MINUTE, None)
}

fn findings_of(records: &[Record]) -> Vec<FindingGroup<'_>> {
    group(records, &TOY_STORE)
}

fn is_follow_up(record: &&Record) -> bool {
    matches!(record.trial.purpose, Purpose::FollowUp { .. })
}

#[test]
fn every_trial_for_every_bundled_store_has_a_valid_plan() {
    let registry = Registry::builtin();
    for name in registry.systems.keys() {
        let base = Plan { cluster: test_of(name).plan.cluster, ..Plan::new(name, 1) };
        let store = store_of(name);
        for Record { trial, .. } in
            simulate_for(8 * MINUTE, 1, &store, &Ledger::default(), |_, _| {})
        {
            let plan = store.plan(&trial.recipe, &base, 1);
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
    for scenario in records.iter().filter_map(|it| it.trial.recipe.faults.scenario.as_ref()) {
        let (mut victim, mut active) = ("", Vec::new());
        for step in &scenario.steps {
            match step {
                Step::Victim(rule) => victim = Target::Node(*rule).name(),
                Step::Inject { fault, .. } => active.push(fault.replace("victim", victim)),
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
fn any_seed_covers_the_floor_in_the_first_third_of_the_default_budget() {
    let mut store = store_of("etcd");
    store.timers.clock_error = Duration::from_millis(100);
    // etcd fails over in 3 s, and a lease of 3 s may end 5 s late.
    let (timers, budget) = (Duration::from_secs(11), default_budget(&store));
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
        let mut records = simulate_for(budget, seed, &store, &Ledger::default(), |_, _| {});
        records.retain(|it| it.outcome.as_ref().unwrap().ended_after <= budget / 3);
        let played = faults_longer_than(timers, &records);
        assert_eq!(played[0], "pause:leader");
        for fault in &expected {
            assert!(played.contains(fault), "seed {seed}: {fault} is not in {played:#?}");
        }
    }
}

#[test]
fn the_floor_follows_the_timers_and_is_shared_by_the_workers() {
    let mut store = store_of("toy");
    let quick = floor::estimate(&store, 1);
    assert!(floor::estimate(&store, 2).time < quick.time.mul_f64(0.6));
    (store.timers.failover, store.timers.longest) = (MINUTE, 2 * MINUTE);
    let slow = floor::estimate(&store, 1);
    assert!(slow.length > 3 * MINUTE && slow.budget() >= slow.length * slow.faults as u32 * 3);

    // The first trial is still running when the second is chosen.
    let (mut records, earlier, budget) = (Vec::new(), &Ledger::default(), slow.budget());
    for number in 1..=2 {
        let (store, remaining) = (&store, budget);
        let search =
            Search { store, seed: 1, records: &records, earlier, budget, remaining, focus: None };
        records.push(Record { number, trial: search.next().unwrap(), outcome: None });
    }
    assert!(records.iter().all(|it| it.trial.purpose == Purpose::Floor));
    assert_ne!(records[0].trial.entries, records[1].trial.entries);
}

#[test]
fn the_floor_gets_past_a_finding_and_comes_before_its_follow_ups() {
    for_each_seed(|seed| {
        let records = simulate(seed, |_, outcome| {
            violate(outcome, "lease-overlap", |it| it.family == FaultFamily::Pause);
            if let Some(last) = outcome.injections.last().filter(|_| !outcome.findings.is_empty()) {
                outcome.steps_taken = last.step + 1;
            }
        });
        let before = records.iter().position(|it| is_follow_up(&it)).unwrap();
        let ledger = Ledger::default().with(&records[..before]);
        assert_eq!(ledger.tallies[&Topic::Floor].len(), floor::estimate(&TOY_STORE, 1).faults);
    });
}

#[test]
fn most_walks_get_past_a_finding_that_needs_no_fault() {
    for_each_seed(|seed| {
        let records = simulate(seed, |trial, outcome| {
            if trial.recipe.workloads.iter().any(|it| it == "register") {
                let found =
                    FindingRecord::new(Signature::new("toy", "stale-read"), Severity::Violation);
                let (workload, first_ms) = (Some("register".into()), Some(0));
                outcome.findings = vec![FindingRecord { workload, first_ms, ..found }];
                outcome.end = End::Checked { verdict: Verdict::Invalid };
                if !trial.goes_on {
                    (outcome.injections, outcome.steps_taken) = (Vec::new(), 1);
                }
            }
        });
        let walks = Vec::from_iter(records.iter().filter(|it| it.trial.purpose == Purpose::Walk));
        let valid = walks.iter().filter(|it| it.verdict() == Some(Verdict::Valid)).count();
        assert!(valid * 2 > walks.len(), "{valid} of {}", walks.len());
        assert!(walks.iter().all(|it| it.applied().count() > 0));
    });
}

#[test]
fn a_fault_that_breaks_one_workload_still_challenges_the_others() {
    for_each_seed(|seed| {
        let (store, earlier) = (&*TOY_STORE, &Ledger::default());
        let records = simulate_with(seed, store, earlier, |trial, outcome| {
            if trial.recipe.workloads.iter().any(|it| it == "lock") {
                violate(outcome, "lease-overlap", |it| it.family == FaultFamily::Pause);
                outcome.findings.iter_mut().for_each(|it| it.workload = Some("lock".into()));
            }
        });
        let mut mixed = records.iter().filter(|it| it.trial.recipe.workloads.len() > 1);
        let pauses = Column::Family(FaultFamily::Pause);
        assert!(
            mixed.any(|it| it.verdict() == Some(Verdict::Valid) && it.columns().contains(&pauses))
        );
    });
}

#[test]
fn walks_begin_with_the_column_that_lacks_a_challenge() {
    for_each_seed(|seed| {
        let mut store = store_of("toy");
        store.layouts.truncate(1);
        let records = simulate_with(seed, &store, &Ledger::default(), |_, outcome| {
            for injection in
                outcome.injections.iter_mut().filter(|it| it.family == FaultFamily::Packets)
            {
                injection.challenged.remove(&Guarantee::Durability);
            }
        });
        let walks = records.iter().filter(|it| it.trial.purpose == Purpose::Walk);
        // The earlier walks still have other cells to fill.
        let later = walks.clone().skip(walks.count() / 2);
        for walk in later.filter(|it| it.trial.recipe.workloads.len() > 1) {
            let first = walk.applied().find(|it| it.step > 0).unwrap();
            assert_eq!(first.family, FaultFamily::Packets, "trial {}", walk.number);
        }
    });
}

#[test]
fn only_the_trials_with_an_upgrade_get_the_second_build() {
    for_each_seed(|seed| {
        let (registry, consent) = (Registry::builtin(), Consent::default());
        let mut base = Plan { cluster: plan::embedded_lab(3), ..Plan::new("etcd", 1) };
        base.system.upgrade = Some(deposed_core::BuildChoice::Version("3.5".into()).into());
        let test = plan::validate(base.clone(), &registry, consent).unwrap();
        let (store, mut seen) = (Store::new(&test, &base, consent, true), BTreeSet::new());
        for record in simulate_with(seed, &store, &Ledger::default(), |_, _| {}) {
            let plan = store.plan(&record.trial.recipe, &base, 1);
            assert_eq!(plan.system.upgrade.is_some(), plan.has_upgrade());
            if seen.insert(plan.has_upgrade()) {
                plan::validate(plan, &registry, consent).unwrap();
            }
        }
        assert_eq!(seen.len(), 2);
    });
}

#[test]
fn a_validation_tries_every_family_size_and_crash_point() {
    for_each_seed(|seed| {
        let card = scorecard(healthy(seed));
        assert_eq!(card.judgement.untested_families, [""; 0]);
        assert_eq!(card.judgement.unchallenged().next(), None);
        assert_eq!(card.depth.cluster_sizes, [1, 3, 5]);
        assert_eq!(card.depth.crash_points_tried, card.depth.crash_points_seen);
        assert!(card.depth.crash_points_tried >= FILES as u64);
    });
}

#[test]
fn a_validation_tries_most_moves() {
    for_each_seed(|seed| {
        let records = healthy(seed);
        let depth = scorecard(records).depth;
        assert!(depth.moves_tried * 3 > depth.moves * 2, "{depth:?}");
    });
}

#[test]
fn walks_damage_data_only_as_far_as_the_system_claims_to_survive_it() {
    for_each_seed(|seed| {
        let specs = |settings: &[&str]| {
            let mut test = test_of("toy");
            settings.iter().for_each(|setting| test.plan.system.guarantees.apply(setting).unwrap());
            let base = Plan { cluster: test.plan.cluster.clone(), ..Plan::new("toy", 1) };
            let mut store = Store::new(&test, &base, Consent::default(), false);
            store.layouts.truncate(1);
            let records = simulate_with(seed, &store, &Ledger::default(), |_, _| {});
            let scenarios =
                records.iter().filter_map(|it| it.trial.recipe.faults.scenario.as_ref());
            let mut specs =
                BTreeSet::from_iter(scenarios.flat_map(|it| it.faults().map(String::from)));
            specs.retain(|spec| spec.starts_with("corrupt") || spec.starts_with("wipe"));
            Vec::from_iter(specs)
        };
        assert_eq!(specs(&["damage=false"]), [""; 0]);
        assert_eq!(specs(&[]), ["corrupt:victim", "wipe:victim"]);
        assert!(specs(&["survives_amnesia=true"]).contains(&"wipe:at-once:victim".into()));
    });
}

#[test]
fn walks_use_both_the_default_and_the_alternative_of_an_option() {
    for_each_seed(|seed| {
        let records = healthy(seed);
        let walks = records.iter().filter(|record| record.trial.purpose == Purpose::Walk);
        let uses = Vec::from_iter(walks.map(|it| it.trial.recipe.settings.contains_key("session")));
        assert!(uses[0] != uses[1], "{uses:?}");
    });
}

#[test]
fn a_sweep_passes_over_the_crash_points_of_earlier_validations() {
    for_each_seed(|seed| {
        let earlier = Ledger::default().with(healthy(seed));
        let kills = earlier.sweeps.iter().filter(|sweep| sweep.site.fault == "kill");
        let struck = BTreeSet::from_iter(kills.flat_map(|sweep| sweep.hits.clone()));
        assert_eq!(struck.len(), FILES);
        let records = simulate_with(seed, &TOY_STORE, &earlier, |_, _| {});
        let lists =
            records.iter().filter_map(|record| record.trial.recipe.faults.tried.get("kill"));
        assert!(lists.into_iter().all(|passed_over| *passed_over == struck));
    });
}

#[test]
fn nearly_every_action_is_tried_at_crash_points_and_the_first_start_is_swept() {
    for_each_seed(|seed| {
        let sweeps = Ledger::default().with(healthy(seed)).sweeps;
        let sites =
            Vec::from_iter(sweeps.iter().filter(|it| !it.hits.is_empty()).map(|it| &it.site));
        let mut missed =
            vec!["kill", "hold", "torn-write", "failed-call", "disk-power-loss-on-all"];
        missed.retain(|action| sites.iter().all(|site| site.fault != *action));
        assert!(missed.len() <= 1, "{missed:?}");
        assert!(sites.iter().any(|site| site.phase == "first-start"));
    });
}

#[test]
fn a_sweep_gets_to_nearly_every_phase_although_none_runs_out_of_points() {
    for_each_seed(|seed| {
        let mut store = store_of("toy");
        store.layouts.truncate(1);
        let records = simulate_with(seed, &store, &Ledger::default(), |trial, outcome| {
            for injection in outcome.injections.iter_mut().filter(|it| it.effect == Effect::Skipped)
            {
                let subject = format!("{:?} {}", trial.estimate, injection.step);
                injection.hit =
                    Some(CrashPoint { call: PointCall::Log, subject }.trigger(When::After, 1));
                injection.effect = Effect::Proven;
            }
        });
        let ledger = Ledger::default().with(&records);
        let mut missed = Vec::from_iter(Phase::all(&store.layouts[0]).into_iter().map(Phase::name));
        missed.retain(|phase| ledger.tally(Topic::Variant, &format!("kill in {phase}")).tried == 0);
        assert!(missed.len() <= 1, "{missed:?}");
    });
}

#[test]
fn a_crash_point_whose_trials_were_inconclusive_does_not_count_as_tried() {
    for_each_seed(|seed| {
        let records = simulate(seed, |_, outcome| {
            if outcome.injections.iter().filter_map(Injected::point).any(|it| it.subject == "f0") {
                outcome.end = End::Checked { verdict: Verdict::Unknown };
            }
        });
        let depth = scorecard(&records).depth;
        assert!(depth.crash_points_tried < depth.crash_points_seen, "{depth:?}");
    });
}

#[test]
fn the_scorecard_says_so_if_no_walk_could_force_a_snapshot() {
    for_each_seed(|seed| {
        let is_left_out = |records: &[Record]| {
            scorecard(records).left_out.iter().any(|it| it.what == "catching up from a snapshot")
        };
        assert!(!is_left_out(healthy(seed)));
        let give_up = |_: &Trial, it: &mut Outcome| it.steps_skipped.extend(0..it.steps_taken);
        assert!(is_left_out(&simulate(seed, give_up)));
    });
}

#[test]
fn a_scorecard_names_the_build_that_its_trials_found() {
    for_each_seed(|seed| {
        let records = simulate(seed, |_, outcome| outcome.build = Some("5d41402a".into()));
        assert_eq!(scorecard(&records).build.as_deref(), Some("5d41402a"));
    });
}

#[test]
fn the_steps_before_a_single_lapse_of_progress_are_played_again_and_again() {
    for_each_seed(|seed| {
        let is_first = std::cell::Cell::new(true);
        let records = simulate(seed, |_, outcome| {
            if outcome.injections.len() > 10 && is_first.take() {
                outcome.single_lapse_ms = Some(outcome.injections[10].begin_ms);
            }
        });
        let repeating = Vec::from_iter(records.iter().filter(|it| it.trial.repeats.is_some()));
        let [again] = repeating[..] else { panic!("expected one repetition") };
        let scenario = again.trial.recipe.faults.scenario.as_ref().unwrap();
        let (first, second) = scenario.steps.split_at(scenario.steps.len() / 2);
        assert!(first == second && scenario.faults().count() > 0);
        let base = Plan { cluster: test_of("toy").plan.cluster, ..Plan::new("toy", 1) };
        let plan = store_of("toy").plan(&again.trial.recipe, &base, 1);
        let registry = Registry::builtin().with_system_toml("toy", TOY);
        plan::validate(plan, &registry, Consent::default()).unwrap();
    });
}

#[test]
fn a_frequent_finding_neither_uses_up_the_budget_nor_hides_a_rare_one() {
    for_each_seed(|seed| {
        let records = simulate(seed, |_, outcome| {
            violate(outcome, "lost-element", |it| it.family == FaultFamily::Partition);
            violate(outcome, "replica-divergence", |it| {
                it.point().is_some_and(|it| it.subject == "f9")
            });
        });
        let findings = findings_of(&records);
        let names = BTreeSet::from_iter(findings.iter().map(|it| &*it.main.signature.anomaly));
        assert_eq!(names, ["lost-element", "replica-divergence"].into());
        let spent: Duration = records.iter().filter(is_follow_up).map(Record::cost).sum();
        assert!(spent < records.iter().map(Record::cost).sum::<Duration>() / 2, "{spent:?}");
    });
}

#[test]
fn a_finding_that_needs_no_fault_does_not_take_in_another_workloads_that_needs_one() {
    for_each_seed(|seed| {
        let records = simulate(seed, |trial, outcome| {
            if trial.recipe.workloads.iter().any(|it| it == "failover-log") {
                let found = FindingRecord::new(
                    Signature::new("toy", "lost-acked-write"),
                    Severity::Violation,
                );
                let workload = Some("failover-log".into());
                outcome.findings = vec![FindingRecord { workload, first_ms: Some(0), ..found }];
                outcome.end = End::Checked { verdict: Verdict::Invalid };
            }
            violate_in((trial, outcome), "register", "lost-acked-write", |it| {
                it.family == FaultFamily::Crash && it.hit.is_none()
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
    outcome.findings.insert(0, FindingRecord::new(crash, Severity::Violation));
    let findings = scorecard(&[walk]).findings;
    let impacts = Vec::from_iter(findings.iter().map(|finding| finding.impact.as_str()));
    assert_eq!(impacts, ["safety", "operations"]);
}

#[test]
fn one_symptom_under_unrelated_faults_is_two_findings() {
    for_each_seed(|seed| {
        let families = [FaultFamily::Pause, FaultFamily::Clock];
        let records = simulate(seed, |_, outcome| {
            violate(outcome, "lease-overlap", |it| {
                it.hit.is_none() && families.contains(&it.family)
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
            match card.judgement.guarantees.cell(Guarantee::MutualExclusion, title) {
                Some(Cell::Violated { findings }) => findings.iter().cloned().collect::<String>(),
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
    if outcome.findings.is_empty() && trial.recipe.workloads.iter().any(|it| it == workload) {
        violate(outcome, anomaly, is_cause);
        outcome.findings.iter_mut().for_each(|it| it.workload = Some(workload.into()));
    }
}

/// The main anomaly and the needs of each finding.
fn causes(records: &[Record]) -> BTreeSet<String> {
    let findings = findings_of(records).into_iter().map(|it| it.signature());
    findings
        .map(|it| format!("{}: {}", it.anomaly, it.needs.unwrap_or_default().join(", ")))
        .collect()
}

#[test]
fn a_duplicate_under_any_absence_is_one_finding_and_a_loss_is_one_for_each_cause() {
    for_each_seed(|seed| {
        let under_any_absence = |anomaly| {
            causes(&simulate(seed, |trial, outcome| {
                violate_in((trial, outcome), "failover-log", anomaly, |it| {
                    use FaultFamily::{Partition, Pause, PowerLoss};
                    it.hit.is_none() && matches!(it.family, Partition | Pause | PowerLoss)
                });
            }))
        };
        assert_eq!(under_any_absence("duplicate-apply").len(), 1);
        let losses = under_any_absence("lost-acked-write");
        assert!(losses.len() == 2 && losses.contains("lost-acked-write: power loss"), "{losses:?}");
    });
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
fn an_anomaly_under_a_load_alone_is_not_put_down_to_another_that_needs_faults() {
    for_each_seed(|seed| {
        let records = simulate(seed, |trial, outcome| match trial.purpose {
            Purpose::FullLoad => violate(outcome, "G-nonadjacent-item", |it| it.fault == "vacuum"),
            Purpose::Floor | Purpose::Walk => {
                violate(outcome, "G2-item", |it| it.family == FaultFamily::Partition);
            }
            Purpose::FollowUp { .. } => {}
        });
        let names =
            BTreeSet::from_iter(findings_of(&records).iter().map(|it| &*it.main.signature.anomaly));
        assert!(names.contains("G-nonadjacent-item"), "{names:?}");
    });
}

#[test]
fn a_finding_is_reduced_to_the_fault_and_the_settings_that_it_needs() {
    for_each_seed(|seed| {
        let records = simulate(seed, |trial, outcome| {
            if trial.recipe.settings.contains_key("segment") {
                violate(outcome, "lost-element", |it| it.fault == "vacuum");
            }
        });
        let [finding] = &findings_of(&records)[..] else { panic!("expected one finding") };
        let known = investigate(finding, &records, &TOY_STORE);
        assert!(known.reduction.is_complete && known.next.is_none());
        assert_eq!(Vec::from_iter(known.simplest.trial.recipe.settings.keys()), ["segment"]);
        assert_eq!(Vec::from_iter(known.simplest.applied().map(|it| &it.fault)), ["vacuum"]);
        assert_eq!((known.reduction.repeats.hits, known.reduction.repeats.runs), (3, 3));
        assert!(known.reduction.with_defaults.hits == 0 && known.reduction.with_defaults.runs >= 2);
    });
}

#[test]
fn a_finding_whose_first_sighting_was_luck_is_reduced_from_a_later_one() {
    for_each_seed(|seed| {
        let is_first = std::cell::Cell::new(true);
        let records = simulate(seed, |trial, outcome| {
            if trial.sweeps && is_first.take() {
                outcome.injections.truncate(3);
                violate(outcome, "lost-element", |_| true);
            } else {
                violate(outcome, "lost-element", |it| {
                    it.point().is_some_and(|it| it.subject == "f9")
                });
            }
        });
        let known = investigate(&findings_of(&records)[0], &records, &TOY_STORE);
        assert!(known.reduction.repeats.hits > 0);
        let steps = &known.simplest.trial.recipe.faults.scenario.as_ref().unwrap().steps;
        assert!(steps.iter().any(|step| step.to_string().contains("write f9")), "{steps:?}");
        let is_patient = |step: &Step| {
            matches!(step, Step::Wait { any, within: Some(time) }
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
            if !trial.recipe.settings.is_empty() || lucky.take() {
                violate(outcome, "lost-element", |it| it.family == FaultFamily::Partition);
            }
        });
        let known = investigate(&findings_of(&records)[0], &records, &TOY_STORE);
        assert!(
            !known.simplest.trial.recipe.settings.is_empty() && known.reduction.repeats.hits > 0
        );
    });
}

#[test]
fn a_fault_that_cannot_work_is_not_planned_again() {
    for_each_seed(|seed| {
        let records = simulate(seed, |_, outcome| {
            if outcome.injections.extract_if(.., |it| it.fault == "clock").count() > 0 {
                outcome.unsupported.insert("clock".into(), "no vDSO".into());
            }
        });
        let outcomes = records.iter().filter_map(|record| record.outcome.as_ref());
        let planned = outcomes.filter(|outcome| !outcome.unsupported.is_empty()).count();
        // The trials that run at the same time do not know of each other's results.
        assert!((1..=TOY_STORE.layouts.len() * JOBS).contains(&planned), "{planned}");
        assert!(scorecard(&records).left_out.iter().any(|omission| omission.why == "no vDSO"));
    });
}
