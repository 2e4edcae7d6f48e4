//! The facts about a store from which the search plans, and the plan of each trial.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_checkers::{Guarantee, Guarantees};
use deposed_core::plan::{Plan, WorkloadPlan};
use deposed_report::scorecard::Omission;

use super::episodes::{Episode, episodes};
use super::trial::Recipe;
use crate::plan::Test;

/// The failover time of a system that declares none.
const DEFAULT_FAILOVER_TIME: Duration = Duration::from_secs(4);
/// A scenario waits for writes, so its clients must not wait long for a node that is gone.
const SCENARIO_OP_TIMEOUT: Duration = Duration::from_secs(2);
/// An unfinished upgrade is inconclusive, so its trial may go on for this multiple of its time.
const UPGRADE_OVERTIME_FACTOR: u32 = 3;
const CLIENTS_PER_NODE: usize = 3;
/// Operations per second in trials that do not need a full load.
const RATE: f64 = 200.0;
const LOCK_RATE: f64 = 25.0;

/// A store on a given set of nodes, as its description presents it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Store {
    /// The workloads that the client supports, the system's default first.
    pub(super) workloads: Vec<StoreWorkload>,
    /// The stress values of the options that the user has not set.
    pub(super) stress: BTreeMap<String, String>,
    pub(super) nodes: usize,
    /// The size of the smallest cluster, if that is below `nodes`.
    pub(super) smallest: Option<usize>,
    pub(super) has_leader: bool,
    /// Whether the user has named a build to upgrade to.
    pub(super) has_second_build: bool,
    pub(super) failover_time: Duration,
    /// The names of the system's own faults, such as its administrative operations.
    pub(super) operations: Vec<String>,
    /// The episodes, each with the size of its cluster.
    pub(super) episodes: Vec<(usize, Episode)>,
    /// The workloads that cannot run.
    pub(super) left_out: Vec<Omission>,
}

/// A workload that a store supports.
#[derive(Debug, Clone)]
pub(super) struct StoreWorkload {
    pub(super) name: String,
    /// The guarantees that it exists to test.
    pub(super) guarantees: Vec<Guarantee>,
    /// Whether it can run many times on one deployment.
    pub(super) repeatable: bool,
}

impl StoreWorkload {
    fn can_check(&self, assignment: &str) -> bool {
        Guarantees::unchecked(assignment, &self.guarantees).is_none()
    }
}

impl Store {
    /// Describes the system of a test on the test's nodes.
    pub(crate) fn new(Test { plan, system, registry, .. }: &Test) -> Self {
        let (info, nodes) = (system.info(), plan.cluster.nodes.len());
        let (mut workloads, mut left_out) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for (&name, workload) in &registry.workloads {
            if !workload.requires().is_subset(&info.supports) {
                left_out
                    .entry("the client does not support their operations")
                    .or_default()
                    .push(name);
            } else if workload.needs_audit_log() && system.records().is_none() {
                left_out
                    .entry("the system has no resource with an audit log")
                    .or_default()
                    .push(name);
            } else {
                workloads.push(StoreWorkload {
                    name: name.to_owned(),
                    guarantees: workload.guarantees(&plan.system.guarantees),
                    repeatable: true,
                });
            }
        }
        workloads
            .sort_by_key(|workload| (workload.name != plan.workload.name, !workload.repeatable));

        // An attached store has the size and the configuration that its owner gave it.
        let smallest = info.min_nodes.filter(|&smallest| smallest < nodes && !info.attached);
        let mut stress = info.stress.clone();
        stress.retain(|name, _| !plan.system.set.contains_key(name) && !info.attached);
        let replicas = plan.cluster.nodes.iter().filter(|node| system.is_replica(node)).count();
        let of_size = |size: usize| {
            episodes(&**system, size.min(replicas)).into_iter().map(move |episode| (size, episode))
        };
        let omission = |(why, names): (&str, Vec<&str>)| Omission {
            what: format!("the workloads {}", names.join(", ")),
            why: why.to_owned(),
        };
        Self {
            workloads,
            stress,
            nodes,
            smallest,
            has_leader: system.primaries().is_some(),
            has_second_build: system.upgradable().is_some(),
            failover_time: info.failover_time.unwrap_or(DEFAULT_FAILOVER_TIME),
            operations: system.custom_faults().iter().map(|fault| fault.name.clone()).collect(),
            episodes: smallest.into_iter().chain([nodes]).flat_map(of_size).collect(),
            left_out: left_out.into_iter().map(omission).collect(),
        }
    }

    /// Returns whether some workload checks what a `--guarantee NAME=VALUE` asks for.
    pub(crate) fn can_check(&self, assignment: &str) -> bool {
        self.workloads.iter().any(|workload| workload.can_check(assignment))
    }

    /// Applies a recipe to the plan that holds the user's choices. The result is not yet resolved.
    pub(crate) fn plan(&self, recipe: &Recipe, base: &Plan, seed: u64) -> Plan {
        let mut plan = Plan { seed, faults: recipe.faults.clone(), ..base.clone() };
        if plan.faults.is_empty() {
            plan.faults.faults = vec!["none".into()];
        }
        if plan.has_upgrade() {
            plan.faults.overtime = Some(recipe.time * UPGRADE_OVERTIME_FACTOR);
        } else {
            plan.system.upgrade = None;
        }
        plan.system.set.extend(recipe.settings.clone());
        plan.workload = WorkloadPlan {
            name: recipe.workload.clone(),
            options: recipe.workload_options.clone(),
            ..WorkloadPlan::default()
        };
        let workload = self.workload(&recipe.workload);
        plan.system.guarantee_overrides.retain(|one| workload.is_some_and(|w| w.can_check(one)));
        plan.cluster.nodes.truncate(recipe.nodes);
        (plan.load.concurrency, plan.load.rate) = (recipe.concurrency, recipe.rate);
        plan.limits.time = recipe.time;
        if recipe.faults.scenario.is_some() {
            plan.limits.op_timeout = SCENARIO_OP_TIMEOUT;
        }
        // Many trials have faults that cause no failover. The scorecard shows which ones did.
        plan.required.failovers = Some(0);
        plan
    }

    pub(super) fn workload(&self, name: &str) -> Option<&StoreWorkload> {
        self.workloads.iter().find(|workload| workload.name == name)
    }

    /// Returns a recipe without faults or duration: a moderate load on all nodes, with the stress
    /// values of all options.
    pub(super) fn recipe(&self, workload: &StoreWorkload) -> Recipe {
        // A fault can only break a lock that is held. Small groups at a slow pace hold many for long.
        let has_locks = workload.name == "lock";
        Recipe {
            workload: workload.name.clone(),
            workload_options: has_locks
                .then(|| ("clients-per-key".into(), 2))
                .into_iter()
                .collect(),
            settings: self.stress.clone(),
            nodes: self.nodes,
            concurrency: CLIENTS_PER_NODE * self.nodes.max(2),
            rate: Some(if has_locks { LOCK_RATE } else { RATE }),
            ..Recipe::default()
        }
    }
}
