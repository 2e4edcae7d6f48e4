//! The facts about a store from which the search plans, and the plan of each trial.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_checkers::{Guarantee, Guarantees};
use deposed_core::plan::{Plan, Protection, WorkloadPlan};
use deposed_core::{DEFAULT_FAILOVER_TIME, FaultFamily, Obstacle};
use deposed_report::scorecard::Omission;

use super::cluster::SizedCluster;
use super::probes::Probes;
use super::timers::Timers;
use crate::campaign::TrialConfig;
use crate::plan::{self, Consent, Search, Test};

/// A walk waits for writes, so most of its clients must not wait long for a node that is gone.
pub(super) const WALK_OP_TIMEOUT: Duration = Duration::from_secs(2);
/// The sizes of the smallest clusters that survive the loss of one node, and of two.
const USUAL_SIZES: [usize; 2] = [3, 5];

/// A store on a given set of nodes, as its description presents it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Store {
    /// The workloads that the client supports.
    pub(super) workloads: Vec<StoreWorkload>,
    /// The guarantees that it does not promise.
    pub(super) waived: BTreeSet<Guarantee>,
    /// Those that it does not promise under some faults.
    pub(super) probes: Probes,
    /// The stress values of the options that the user has not set.
    pub(super) stress: BTreeMap<String, String>,
    /// The alternative values of those options.
    pub(super) alternatives: BTreeMap<String, Vec<String>>,
    /// The alternatives with which reads may be stale, as far as a workload depends on that.
    pub(super) stale_alternatives: Vec<(String, String)>,
    /// Whether clients go through a Kubernetes Service, by default or with some alternative.
    pub(super) has_service: bool,
    /// Whether it powers its old leaders off.
    pub(super) uses_power_switch: bool,
    /// The protections that its options can switch on, and the values of those options.
    pub(super) protections: Vec<Protection>,
    pub(super) options: BTreeMap<String, String>,
    /// The clusters to test, that of the user's size first.
    pub(super) clusters: Vec<SizedCluster>,
    pub(super) timers: Timers,
    /// The workloads and faults that cannot be used.
    pub(super) left_out: Vec<Omission>,
}

/// The operations of the client protocol that add a value to a collection.
const ADDING_OPS: [&str; 6] =
    ["append", "set-add", "enqueue", "list-txn", "stream-send", "stream-txn"];

/// A workload that a store supports.
#[derive(Debug, Clone)]
pub(super) struct StoreWorkload {
    pub(super) name: String,
    /// The guarantees that it exists to test.
    pub(super) guarantees: Vec<Guarantee>,
    /// The number of clients that it needs on each node.
    pub(super) clients_per_node: usize,
    /// Whether it can run beside others.
    pub(super) mixes: bool,
    /// Whether its writes add values, and never replace one.
    pub(super) keeps_values: bool,
    /// Whether it writes to a resource outside the store that cannot check tokens.
    pub(super) ignores_tokens: bool,
    needs_fresh_reads: bool,
}

/// The workloads of a trial, and the options and the size of cluster with which it uses the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Variant {
    /// The name in the coverage.
    pub(super) name: String,
    pub(super) workloads: Vec<String>,
    pub(super) settings: BTreeMap<String, String>,
    pub(super) nodes: usize,
}

impl StoreWorkload {
    /// Whether it has the store keep leases or locks.
    pub(super) fn has_timers(&self) -> bool {
        let is_timed = |guarantee: &Guarantee| {
            matches!(guarantee, Guarantee::MutualExclusion | Guarantee::LeaseExpiry)
        };
        self.guarantees.iter().any(is_timed)
    }

    fn can_check(&self, assignment: &str) -> bool {
        Guarantees::unchecked(assignment, &self.guarantees).is_none()
    }
}

/// Returns the reason for which a scorecard says that some workloads were left out.
const fn reason_for(obstacle: &Obstacle) -> &'static str {
    match obstacle {
        Obstacle::Operations(_) => "the client does not support their operations",
        Obstacle::AuditLog => "the system has no resource with an audit log",
        Obstacle::StaleReads => "they need the guarantee `linearizable_reads`, which is waived",
    }
}

impl Store {
    /// Describes the system of a test, which was resolved from `base`. If `may_grow`, the lab can
    /// have more nodes than the test has.
    pub(crate) fn new(test: &Test, base: &Plan, consent: Consent, may_grow: bool) -> Self {
        let Test { plan, system, registry, .. } = test;
        let info = system.info();
        let nodes = plan.cluster.nodes.len();
        let mut workloads = Vec::new();
        let mut no_workloads = BTreeMap::<String, Vec<_>>::new();
        let mut longest = info.longest_timer.unwrap_or_default();
        for (&name, workload) in &registry.workloads {
            if let Some(obstacle) = Obstacle::of(&**workload, &**system, &plan.system.guarantees) {
                no_workloads.entry(reason_for(&obstacle).into()).or_default().push(name.to_owned());
                continue;
            }
            longest = longest.max(workload.longest_timer());
            let guarantees = workload.guarantees(&plan.system.guarantees);
            workloads.push(StoreWorkload {
                name: name.into(),
                ignores_tokens: workload.needs_audit_log()
                    && !guarantees.contains(&Guarantee::Fencing),
                guarantees,
                clients_per_node: workload.clients_per_node(),
                mixes: workload.mixes(),
                needs_fresh_reads: workload.needs_fresh_reads(),
                keeps_values: ADDING_OPS.iter().any(|&op| workload.requires().contains(op)),
            });
        }

        let mut no_faults = BTreeMap::new();
        let mut clusters = vec![SizedCluster::new(test, &mut no_faults)];
        // Only a cluster of equal nodes is sure to work at another of the usual sizes.
        let is_uniform = clusters[0].replicas == nodes && USUAL_SIZES.contains(&nodes);
        let usual =
            USUAL_SIZES.into_iter().filter(|&size| is_uniform && (may_grow || size < nodes));
        // An attached store has the size and the configuration that its owner gave it.
        let has_fixed_size = info.attached || info.containers.is_some();
        for size in usual.chain(info.min_nodes).filter(|_| !has_fixed_size) {
            if clusters.iter().all(|cluster| cluster.nodes != size)
                && let Ok(test) = plan::validate(resized(base, size), registry, consent)
            {
                clusters.push(SizedCluster::new(&test, &mut BTreeMap::new()));
            }
        }
        let is_free = |name: &String| !plan.system.set.contains_key(name) && !info.attached;
        let mut stress = info.stress.clone();
        let mut alternatives = info.alternatives.clone();
        stress.retain(|name, _| is_free(name));
        alternatives.retain(|name, _| is_free(name));
        let mut stale_alternatives = Vec::new();
        if workloads.iter().any(|workload| workload.needs_fresh_reads) {
            let is_stale = |plan: &Plan| !plan.system.guarantees.linearizable_reads;
            stale_alternatives =
                alternatives_where(is_stale, &alternatives, base, registry, consent);
        }
        let is_routed = |plan: &Plan| plan.system.service.is_some();
        let has_service = is_routed(plan)
            || plan.system.orchestrator.is_some()
                && !alternatives_where(is_routed, &alternatives, base, registry, consent)
                    .is_empty();
        let mut left_out = Vec::new();
        for (noun, reasons) in [("workload", no_workloads), ("fault", no_faults)] {
            left_out
                .extend(reasons.into_iter().map(|(why, names)| Omission::of(noun, &names, why)));
        }
        let services = plan.cluster.nodes.iter().flat_map(|node| system.services(node));
        let spared = BTreeSet::from_iter(services.flat_map(|service| service.unverified));
        let has_damage = clusters[0].faults.iter().any(|fault| fault.family == FaultFamily::Damage);
        if has_damage && !spared.is_empty() {
            let what = format!("damage to {}", Vec::from_iter(spared).join(", "));
            left_out.push(Omission { what, why: "the store does not verify these files".into() });
        }
        if clusters[0].replicas > 1 && system.state_source().is_none() {
            let why = "the description has no [state]".into();
            left_out.push(Omission { what: "the positions and digests of replicas".into(), why });
        }
        let timers = Timers {
            failover: info.failover_time.unwrap_or(DEFAULT_FAILOVER_TIME),
            longest,
            clock_error: Duration::from_millis(plan.system.guarantees.clock_error_ms),
        };
        let settings = &plan.system.guarantees;
        let waived = settings.waived_always().guarantees().collect();
        let tested = workloads.iter().flat_map(|workload| workload.guarantees.clone()).collect();
        let shows_lag = system.primaries().is_some() || system.state_source().is_some();
        let probes = Probes::new(settings, &clusters[0], timers, &tested, shows_lag);
        let protections = if info.attached { Vec::new() } else { plan.system.protections.clone() };
        let options = plan.system.options.clone();
        Self {
            workloads,
            waived,
            probes,
            stress,
            alternatives,
            stale_alternatives,
            has_service,
            uses_power_switch: info.uses_power_switch,
            protections,
            options,
            clusters,
            timers,
            left_out,
        }
    }

    /// Returns the guarantees that the workloads exist to test.
    pub(super) fn guarantees(&self) -> BTreeSet<Guarantee> {
        let all = self.workloads.iter().flat_map(|workload| workload.guarantees.clone());
        // A guarantee that needs a failover cannot be tested where none can be seen.
        all.filter(|&guarantee| {
            guarantee != Guarantee::OneLeader || self.clusters[0].can_move_leader
        })
        .collect()
    }

    /// Returns the names of the workloads that can run together, then of each that runs alone.
    pub(super) fn groups(&self) -> Vec<Vec<String>> {
        let (mixing, solitary): (Vec<_>, Vec<_>) =
            self.workloads.iter().partition(|workload| workload.mixes);
        let mut groups = vec![Vec::from_iter(mixing.iter().map(|workload| workload.name.clone()))];
        groups.extend(solitary.iter().map(|workload| vec![workload.name.clone()]));
        groups.retain(|group| !group.is_empty());
        groups
    }

    /// Returns the variants of the baseline: each group of workloads, and the first again with alternatives. All options that
    /// have only one change together. Of the others, each value gets a turn, apart from those, lest it waive what they promise.
    pub(super) fn variants(&self) -> Vec<Variant> {
        let setup = |workloads: Vec<String>| Variant {
            name: workloads[0].clone(),
            workloads,
            settings: self.stress.clone(),
            nodes: self.clusters[0].nodes,
        };
        let mut variants = Vec::from_iter(self.groups().into_iter().map(setup));
        let Some(main) = variants.first().cloned() else { return variants };
        let mut others = BTreeMap::new();
        for (option, values) in &self.alternatives {
            for (number, value) in (1..).zip(values) {
                let name = match values.len() {
                    1 => "alternatives".into(),
                    _ => format!("alternatives-{number}"),
                };
                let other = others.entry(name.clone()).or_insert(Variant { name, ..main.clone() });
                other.settings.insert(option.clone(), value.clone());
            }
        }
        variants.extend(others.into_values());
        variants
    }

    /// Describes the faults, sizes and options that trials may have, for a dry run.
    pub(crate) fn search(&self) -> Search {
        let faults = self.clusters.iter().flat_map(|cluster| &cluster.faults);
        let sizes = BTreeSet::from_iter(self.clusters.iter().map(|cluster| cluster.nodes));
        let sizes = Vec::from_iter(sizes.iter().map(usize::to_string));
        let mut variations = vec![format!("use clusters of size {}", sizes.join(" or "))];
        let mut options = self.alternatives.clone();
        for (name, value) in &self.stress {
            options.entry(name.clone()).or_default().push(value.clone());
        }
        for (name, values) in options {
            variations.push(format!("may set the option {name} to {}", values.join(" or ")));
        }
        Search { faults: faults.map(|fault| fault.name.clone()).collect(), variations }
    }

    /// Returns whether some workload checks what a `--guarantee NAME=VALUE` asks for.
    pub(crate) fn can_check(&self, assignment: &str) -> bool {
        self.workloads.iter().any(|workload| workload.can_check(assignment))
    }

    /// Applies a configuration to the plan that holds the user's choices. The result is not yet resolved.
    pub(crate) fn plan(&self, config: &TrialConfig, base: &Plan, seed: u64) -> Plan {
        let mut plan = Plan { seed, faults: config.faults.clone(), ..resized(base, config.nodes) };
        if plan.faults.scenario.is_none() {
            plan.faults.faults = deposed_core::FaultPlan::none().faults;
        } else if !plan.faults.is_empty() {
            plan.limits.op_timeout = config.op_timeout.unwrap_or(WALK_OP_TIMEOUT);
            plan.limits.patience = Some(self.timers.long() * 2);
        }
        if !plan.has_upgrade() {
            plan.system.upgrade = None;
        }
        plan.system.set.extend(config.settings.clone());
        plan.workload =
            WorkloadPlan { name: config.workloads.join(","), ..WorkloadPlan::default() };
        let workloads =
            || self.workloads.iter().filter(|workload| config.workloads.contains(&workload.name));
        plan.system
            .guarantee_overrides
            .retain(|one| workloads().any(|workload| workload.can_check(one)));
        (plan.load.concurrency, plan.load.rate) = (config.concurrency, config.rate);
        (plan.limits.time, plan.fail_fast) = (config.time, true);
        plan.earlier_stalls.clone_from(&config.earlier_stalls);
        // Many trials have faults that cause no failover. The scorecard shows which ones did.
        plan.required.failovers = Some(0);
        plan
    }

    /// Drops the workloads that take every read to be fresh if a trial's settings waive that, or else those settings.
    pub(super) fn reconcile(&self, config: &mut TrialConfig) {
        let is_stale = |name: &String, value: &String| {
            self.stale_alternatives.contains(&(name.clone(), value.clone()))
        };
        let needs_fresh_reads = |name: &String| {
            self.workloads.iter().any(|own| own.name == *name && own.needs_fresh_reads)
        };
        if config.workloads.iter().all(needs_fresh_reads) {
            config.settings.retain(|name, value| !is_stale(name, value));
        } else if config.settings.iter().any(|(name, value)| is_stale(name, value)) {
            config.workloads.retain(|name| !needs_fresh_reads(name));
        }
    }

    /// Whether a size of cluster has one replica, although the user's has more.
    pub(super) fn is_unreplicated(&self, nodes: usize) -> bool {
        let is_lone =
            self.clusters.iter().any(|cluster| cluster.nodes == nodes && cluster.replicas == 1);
        is_lone && self.clusters[0].replicas > 1
    }

    /// Whether some settings give an option one of its alternatives.
    pub(super) fn has_alternatives(&self, settings: &BTreeMap<String, String>) -> bool {
        settings.iter().any(|(name, value)| self.is_alternative(name, value))
    }

    pub(super) fn is_alternative(&self, option: &str, value: &String) -> bool {
        self.alternatives.get(option).is_some_and(|all| all.contains(value))
    }

    /// Whether a fault is an operation that only adds load.
    pub(super) fn is_bulk_load(&self, fault: &str) -> bool {
        let mut faults = self.clusters.iter().flat_map(|cluster| &cluster.faults);
        faults.any(|usable| {
            usable.name == fault && usable.operation == Some(deposed_core::Operation::Load)
        })
    }

    pub(super) fn family_of(&self, fault: &str) -> FaultFamily {
        let mut faults = self.clusters.iter().flat_map(|cluster| &cluster.faults);
        faults
            .find(|usable| usable.name == fault)
            .map_or(FaultFamily::Other, |usable| usable.family)
    }
}

/// Returns each option and alternative with which the resolved plan meets a condition.
fn alternatives_where(
    condition: impl Fn(&Plan) -> bool,
    alternatives: &BTreeMap<String, Vec<String>>,
    base: &Plan,
    registry: &crate::Registry,
    consent: Consent,
) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for (name, values) in alternatives {
        for value in values {
            let mut plan = base.clone();
            plan.system.set.insert(name.clone(), value.clone());
            let test = plan::validate(plan, registry, consent);
            if test.is_ok_and(|test| condition(&test.plan)) {
                found.push((name.clone(), value.clone()));
            }
        }
    }
    found
}

/// Returns a plan with this many nodes: a lab of that size, or the first nodes of a cluster.
fn resized(base: &Plan, nodes: usize) -> Plan {
    let mut plan = base.clone();
    // A store in containers has the members that its description names, on all the hosts.
    if !plan.cluster.hosts.is_empty() {
        return plan;
    }
    match u8::try_from(nodes) {
        Ok(nodes) if plan.cluster.is_embedded() => plan.cluster = plan::embedded_lab(nodes),
        _ => plan.cluster.nodes.truncate(nodes),
    }
    plan
}
