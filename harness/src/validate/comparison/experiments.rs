//! The experiments of a comparison. Each has one fault, so that a run's figures are those of that fault. Only a
//! protection can ask for another to come first.

use std::time::Duration;

use anyhow::anyhow;
use deposed_analysis::comparison::{ComparedDesign, ComparedExperiment, Layout};
use deposed_checkers::Guarantee;
use deposed_core::scenario::{Condition, Experiment, Scenario, Step};
use deposed_core::{FaultPlan, FaultSpec};

use super::designs::{guarantees_at_stake, switched_protections};
use crate::Failure;
use crate::campaign::TrialConfig;
use crate::plan::{self, Consent};
use crate::validate::target::Target;

/// The workload that can count lost writes and tell which leader acknowledged them.
const DEFAULT_WORKLOAD: &str = "failover-log";
/// The faults that depose a leader, those that leave it the most to do first.
const DEPOSING_FAULTS: [&str; 3] = ["partition", "pause", "kill"];
/// The operations per second under faults. Any store can follow, so all designs have as much to lose.
const RATE: f64 = 100.0;
/// The time before the fault, in which the latency is measured.
const WARM_UP: Duration = Duration::from_secs(3);
/// The most time for which the load goes on after the healing. The checkpoint waits for whatever takes longer.
const CALM_MAX: Duration = Duration::from_secs(10);
/// The length of a run at full load.
const FULL_LOAD_TIME: Duration = Duration::from_secs(4);
/// The fewest clients on each node.
const CLIENTS_PER_NODE: usize = 3;
/// The names of the injections in the steps.
const FAULT: &str = "fault";
const EARLIER_FAULT: &str = "earlier";

/// Returns the workload that all designs support, and that says the most about a failover.
pub(super) fn default_workload(targets: &[&Target]) -> Result<String, Failure> {
    let first = targets[0];
    let counting_losses = first.store.workloads.iter().filter(|workload| {
        workload.keeps_values && workload.guarantees.contains(&Guarantee::Durability)
    });
    let mut preferred = vec![DEFAULT_WORKLOAD];
    preferred.extend(counting_losses.map(|workload| workload.name.as_str()));
    preferred.push(&first.test.plan.workload.name);
    preferred.extend(first.store.workloads.iter().map(|workload| workload.name.as_str()));
    let common = preferred.into_iter().find(|name| is_common(targets, name));
    common.map(String::from).ok_or_else(|| {
        Failure::usage(anyhow!(
            "the designs have no workload in common; see `deposed list systems`"
        ))
    })
}

/// Returns the [default workload](default_workload), after those that can show a difference which it cannot.
pub(super) fn telling_workloads(targets: &[&Target]) -> Result<Vec<String>, Failure> {
    let usual = default_workload(targets)?;
    let mut common = Vec::from_iter(targets.iter().flat_map(|target| &target.store.workloads));
    common.retain(|workload| is_common(targets, &workload.name));
    let own = &targets[0].test.plan.workload.name;
    common.sort_by_key(|workload| (workload.name != *own, !workload.keeps_values));

    let mut chosen = vec![usual];
    for name in switched_protections(targets).filter_map(|protection| protection.workloads.first())
    {
        if is_common(targets, name) && !chosen.contains(name) {
            chosen.push(name.clone());
        }
    }
    for guarantee in guarantees_at_stake(targets) {
        let mut able = common.iter().filter(|workload| workload.guarantees.contains(&guarantee));
        if !able.clone().any(|workload| chosen.contains(&workload.name)) {
            chosen.extend(able.next().map(|workload| workload.name.clone()));
        }
    }
    chosen.rotate_left(1);
    Ok(chosen)
}

fn is_common(targets: &[&Target], workload: &str) -> bool {
    targets.iter().all(|target| target.store.workloads.iter().any(|own| own.name == workload))
}

/// Returns the faults that depose a leader and that all designs allow. Without a leader they hit any one node.
pub(super) fn default_faults(targets: &[&Target]) -> Result<Vec<FaultSpec>, Failure> {
    let clusters = Vec::from_iter(targets.iter().map(|target| &target.store.clusters[0]));
    let have_leaders = clusters.iter().all(|cluster| cluster.can_move_leader);
    let mut faults = Vec::new();
    for kind in DEPOSING_FAULTS {
        if clusters.iter().all(|cluster| cluster.faults.iter().any(|fault| fault.name == kind)) {
            let spec = format!("{kind}:{}", if have_leaders { "primaries" } else { "one" });
            faults.push(spec.parse().expect("the specification is valid"));
        }
    }
    if faults.is_empty() {
        return Err(Failure::usage(anyhow!(
            "none of {} works on all designs: name some with --faults",
            DEPOSING_FAULTS.join(", ")
        )));
    }
    Ok(faults)
}

/// Returns the faults that challenge a protection in which the designs differ, each with any that must come first.
/// Those that some design does not allow are left out.
pub(super) fn telling_faults<'t>(
    targets: &'t [&Target],
    workload: &str,
) -> Vec<(&'t FaultSpec, Option<&'t FaultSpec>)> {
    let is_allowed = |spec: &FaultSpec| {
        targets.iter().all(|target| {
            target.store.clusters[0].faults.iter().any(|fault| fault.name == spec.kind)
        })
    };
    let mut found = Vec::new();
    for protection in switched_protections(targets) {
        let after = protection.after.as_ref();
        if protection.workloads.first().is_none_or(|own| own == workload)
            && after.is_none_or(is_allowed)
        {
            found.extend(
                protection
                    .faults
                    .iter()
                    .filter(|fault| is_allowed(fault))
                    .map(|fault| (fault, after)),
            );
        }
    }
    found
}

/// Lets some designs play an experiment, which is added unless the layout has it. Returns its position.
pub(super) fn add(
    layout: &mut Layout,
    workload: &str,
    fault: Option<&FaultSpec>,
    after: Option<&FaultSpec>,
    designs: &[usize],
) -> usize {
    let experiments = &mut layout.experiments;
    let is_same = |own: &ComparedExperiment| {
        own.workload == workload && own.fault.as_ref() == fault && own.after.as_ref() == after
    };
    let position = experiments.iter().position(is_same).unwrap_or(experiments.len());
    if position == experiments.len() {
        experiments.push(ComparedExperiment {
            workload: workload.into(),
            fault: fault.cloned(),
            after: after.cloned(),
            length_ms: 0,
            clients: 0,
            rate: fault.map(|_| RATE),
            designs: Vec::new(),
        });
    }
    let players = &mut experiments[position].designs;
    players.extend(designs);
    players.sort_unstable();
    players.dedup();
    position
}

/// Completes an experiment with a length and a number of clients that suit all its players, and returns the
/// configuration of its trials.
pub(super) fn configure(experiment: &mut ComparedExperiment, players: &[&Target]) -> TrialConfig {
    experiment.clients = clients(&experiment.workload, players);
    let mut config = TrialConfig {
        workloads: vec![experiment.workload.clone()],
        concurrency: experiment.clients,
        rate: experiment.rate,
        time: FULL_LOAD_TIME,
        ..TrialConfig::default()
    };
    let Some(fault) = &experiment.fault else {
        experiment.length_ms = FULL_LOAD_TIME.as_millis() as u64;
        return config;
    };
    // The fault outlasts the timers of the slowest design.
    let timers = || players.iter().map(|target| target.store.timers);
    let length = timers().map(|timers| timers.long()).max().unwrap_or_default();
    let calm = timers().map(|timers| timers.calm()).max().unwrap_or_default().min(CALM_MAX);
    experiment.length_ms = length.as_millis() as u64;

    let sleep = |time| Step::wait(Condition::Time(time));
    let mut kinds = players.iter().flat_map(|target| &target.store.clusters[0].faults);
    let ends_by_itself = kinds.any(|kind| kind.name == fault.kind && kind.is_event);
    let end =
        if ends_by_itself { Step::wait(Condition::Done(FAULT.into())) } else { Step::heal(FAULT) };
    let inject = Step::inject_as(FAULT, fault.clone());
    let mut steps = vec![sleep(WARM_UP)];
    match &experiment.after {
        Some(earlier) => steps.extend([
            Step::inject_as(EARLIER_FAULT, earlier.clone()),
            sleep(length),
            inject,
            Step::heal(EARLIER_FAULT),
        ]),
        None => steps.push(inject),
    }
    steps.extend([sleep(length), end, sleep(calm)]);
    config.faults = FaultPlan::of(Scenario {
        name: "comparison".into(),
        sync_first: true,
        experiments: vec![Experiment::of_steps(steps)],
        ..Scenario::default()
    });
    // This limit is for a store that recovers slowly.
    config.time = load_time(&config) * 3 + Duration::from_secs(60);
    config
}

/// Returns the time that the load of a trial takes at least.
pub(super) fn load_time(config: &TrialConfig) -> Duration {
    let Some(scenario) = &config.faults.scenario else { return config.time };
    let mut total = Duration::ZERO;
    for condition in scenario.steps().flat_map(Step::conditions) {
        if let Condition::Time(time) = condition {
            total += *time;
        }
    }
    total
}

/// Returns a number of clients that is enough for every design, and that each can spread evenly.
fn clients(workload: &str, players: &[&Target]) -> usize {
    let workloads = players.iter().flat_map(|target| &target.store.workloads);
    let needs = workloads.filter(|own| own.name == workload).map(|own| own.clients_per_node);
    let per_node = needs.fold(CLIENTS_PER_NODE, usize::max);
    let sizes =
        Vec::from_iter(players.iter().map(|target| target.test.plan.cluster.client_nodes.len()));
    let least = per_node * sizes.iter().max().unwrap_or(&1);
    let is_even = |count: &usize| sizes.iter().all(|&size| count.is_multiple_of(size));
    (least..).find(is_even).expect("the sizes have a common multiple")
}

/// Fails unless a design can play an experiment.
pub(super) fn check(
    config: &TrialConfig,
    design: &ComparedDesign,
    target: &Target,
    consent: Consent,
) -> Result<(), Failure> {
    let config = TrialConfig { nodes: design.nodes, ..config.clone() };
    let plan = target.store.plan(&config, &target.base, 0);
    match plan::validate(plan, &target.test.registry, consent) {
        Ok(_) => Ok(()),
        Err(error) => Err(Failure::usage(anyhow!(
            "the design `{}` cannot be tested so: {error}",
            design.name
        ))),
    }
}
