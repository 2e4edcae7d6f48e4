//! The facts about a store from which the search plans, and the plan of each trial.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_checkers::{Guarantee, Guarantees};
use deposed_core::plan::{Plan, WorkloadPlan};
use deposed_core::scenario::{Scenario, Step, Victim};
use deposed_core::{FaultFamily, FaultPlan};
use deposed_nemeses::{NemesisKind, Usage};
use deposed_report::scorecard::Omission;

use super::walk::{Fault, Target};
use crate::plan::{self, Consent, Test};
use crate::shrink::Recipe;

/// The failover time of a system that declares none.
const DEFAULT_FAILOVER_TIME: Duration = Duration::from_secs(4);
/// A walk waits for writes, so its clients must not wait long for a node that is gone.
const WALK_OP_TIMEOUT: Duration = Duration::from_secs(2);
/// The sizes of the smallest clusters that survive the loss of one node, and of two.
const USUAL_SIZES: [usize; 2] = [3, 5];

/// A store on a given set of nodes, as its description presents it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Store {
    /// The workloads that the client supports.
    pub(super) workloads: Vec<StoreWorkload>,
    /// The stress values of the options that the user has not set.
    pub(super) stress: BTreeMap<String, String>,
    /// The alternative values of those options.
    pub(super) alternatives: BTreeMap<String, Vec<String>>,
    /// The clusters to test, that of the user's size first.
    pub(super) layouts: Vec<Layout>,
    pub(super) failover_time: Duration,
    /// The workloads and faults that cannot be used.
    pub(super) left_out: Vec<Omission>,
}

/// The operations of the client protocol that add a value to a collection.
const ADDING_OPS: [&str; 4] = ["append", "set-add", "enqueue", "list-txn"];

/// A workload that a store supports.
#[derive(Debug, Clone)]
pub(super) struct StoreWorkload {
    pub(super) name: String,
    /// The guarantees that it exists to test.
    pub(super) guarantees: Vec<Guarantee>,
    /// Whether it can run beside others.
    pub(super) mixes: bool,
    /// Whether it can be `valid` under faults. A dequeue that times out may have taken any element,
    /// unless dequeues are acknowledged.
    pub(super) is_conclusive: bool,
    /// Whether its writes add values, and never replace one.
    pub(super) keeps_values: bool,
}

/// The store on a cluster of one size.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    pub(super) nodes: usize,
    /// The number of nodes that run the store itself.
    pub(super) replicas: usize,
    pub(super) has_leader: bool,
    /// The time within which the store must make progress, if it promises to.
    pub(super) progress_bound: Option<Duration>,
    /// As [`Guarantees::survives_amnesia`].
    pub(super) survives_amnesia: bool,
    pub(super) faults: Vec<Fault>,
}

impl StoreWorkload {
    fn can_check(&self, assignment: &str) -> bool {
        Guarantees::unchecked(assignment, &self.guarantees).is_none()
    }
}

impl Layout {
    /// Finds the faults that a test's cluster allows. Each of the others gets an entry in `left_out`.
    fn new(test: &Test, left_out: &mut BTreeMap<String, Vec<String>>) -> Self {
        let Test { plan, system, registry, .. } = test;
        let replicas = plan.cluster.nodes.iter().filter(|node| system.is_replica(node)).count();
        let has_leader = system.primaries().is_some();
        let progress_bound = plan.progress_bound().filter(|_| plan.system.guarantees.progress);
        let mut layout = Self {
            nodes: plan.cluster.nodes.len(),
            replicas,
            has_leader,
            progress_bound,
            survives_amnesia: plan.system.guarantees.survives_amnesia,
            faults: Vec::new(),
        };
        for kind in registry.nemeses.kinds_for(&**system) {
            match layout.describe(test, &kind) {
                Ok(fault) => layout.faults.extend(fault),
                Err(reason) => left_out.entry(reason).or_default().push(kind.name),
            }
        }
        layout
    }

    /// Tries the specifications that a walk would use. The error is the reason why none is accepted.
    fn describe(&self, test: &Test, kind: &NemesisKind) -> Result<Option<Fault>, String> {
        let Test { plan, system, registry, .. } = test;
        let check = |spec: &str, victim: Option<Victim>| {
            let (steps, victim) = (vec![Step::inject(spec)], victim.unwrap_or_default());
            let scenario = Some(Scenario { steps, victim, ..Scenario::default() });
            let faults = FaultPlan { scenario, ..FaultPlan::default() };
            let checked = registry.nemeses.validate(
                &faults,
                &plan.cluster.nodes,
                &**system,
                plan.limits.time,
            );
            checked.map(drop).map_err(|error| {
                let message = &error.messages()[0];
                message.strip_prefix(&format!("`{spec}`: ")).unwrap_or(message).to_owned()
            })
        };
        let accepts = |target: &Target| check(&target.spec(&kind.name), target.victim());
        let own = system.custom_faults().iter().find(|fault| fault.name == kind.name);
        let mut targets = match own {
            Some(own) if own.target.as_deref() == Some("primaries") && self.replicas == 1 => {
                return Err("a lone node has nobody to hand its leadership to".into());
            }
            Some(own) if own.destructive && self.replicas == 1 => {
                return Err("a lone node has the only copy of the data".into());
            }
            Some(own) if own.target.as_deref() == Some("primaries") => {
                vec![Target::Node(Victim::Leader)]
            }
            Some(own) if own.scripts.len() < self.replicas => vec![Target::Default],
            _ => Target::all_for(kind.usage, self.replicas),
        };
        let operation = own.and_then(|own| own.operation).filter(|_| kind.instantaneous);
        if operation.is_some() && targets.contains(&Target::Node(Victim::Follower)) {
            targets.push(Target::SameNode);
        }
        let at_crash_points = check(&format!("{}:victim after untried any", kind.name), None);
        match kind.usage {
            Usage::NoFault => return Ok(None),
            Usage::Damage if !plan.system.guarantees.damage => {
                return Err("the guarantee `damage` is waived".into());
            }
            Usage::Damage if self.replicas < 3 => {
                return Err("only a minority is damaged, which takes three replicas".into());
            }
            Usage::Series => check(&kind.name, None)?,
            Usage::AtCrashPoints => at_crash_points.clone()?,
            _ if targets.iter().any(|target| accepts(target).is_ok()) => {}
            _ => targets.iter().rev().try_for_each(accepts)?,
        }
        targets.retain(|target| accepts(target).is_ok());
        Ok(Some(Fault {
            name: kind.name.clone(),
            family: kind.family,
            usage: kind.usage,
            targets,
            is_event: kind.instantaneous,
            operation,
            at_crash_points: at_crash_points.is_ok(),
            at_first_start: check(&format!("{}:first-start after untried any", kind.name), None)
                .is_ok(),
        }))
    }

    /// Returns the first fault of a family that can hit any one node.
    pub(super) fn plain(&self, family: FaultFamily) -> Option<&Fault> {
        self.faults.iter().find(|fault| fault.is_plain() && fault.family == family)
    }

    pub(super) const fn can_move_leader(&self) -> bool {
        self.has_leader && self.replicas > 1
    }
}

impl Store {
    /// Describes the system of a test, which was resolved from `base`. If `may_grow`, the lab can
    /// have more nodes than the test has.
    pub(crate) fn new(test: &Test, base: &Plan, consent: Consent, may_grow: bool) -> Self {
        let Test { plan, system, registry, .. } = test;
        let (info, nodes) = (system.info(), plan.cluster.nodes.len());
        let (mut workloads, mut no_workloads) = (Vec::new(), BTreeMap::<String, Vec<_>>::new());
        for (&name, workload) in &registry.workloads {
            let obstacle = if !workload.requires().is_subset(&info.supports) {
                "the client does not support their operations"
            } else if workload.needs_audit_log() && system.records().is_none() {
                "the system has no resource with an audit log"
            } else {
                let guarantees = workload.guarantees(&plan.system.guarantees);
                workloads.push(StoreWorkload {
                    name: name.into(),
                    guarantees,
                    mixes: workload.mixes(),
                    is_conclusive: !workload.requires().contains("dequeue")
                        || info.supports.contains("ack"),
                    keeps_values: ADDING_OPS.iter().any(|&op| workload.requires().contains(op)),
                });
                continue;
            };
            no_workloads.entry(obstacle.into()).or_default().push(name.to_owned());
        }

        let mut no_faults = BTreeMap::new();
        let mut layouts = vec![Layout::new(test, &mut no_faults)];
        // Only a cluster of equal nodes is sure to work at another of the usual sizes.
        let is_uniform = layouts[0].replicas == nodes && USUAL_SIZES.contains(&nodes);
        let usual =
            USUAL_SIZES.into_iter().filter(|&size| is_uniform && (may_grow || size < nodes));
        // An attached store has the size and the configuration that its owner gave it.
        for size in usual.chain(info.min_nodes).filter(|_| !info.attached) {
            if layouts.iter().all(|layout| layout.nodes != size)
                && let Ok(test) = plan::validate(resized(base, size), registry, consent)
            {
                layouts.push(Layout::new(&test, &mut BTreeMap::new()));
            }
        }
        let is_free = |name: &String| !plan.system.set.contains_key(name) && !info.attached;
        let (mut stress, mut alternatives) = (info.stress.clone(), info.alternatives.clone());
        stress.retain(|name, _| is_free(name));
        alternatives.retain(|name, _| is_free(name));
        let mut left_out = Vec::new();
        for (noun, reasons) in [("workload", no_workloads), ("fault", no_faults)] {
            left_out
                .extend(reasons.into_iter().map(|(why, names)| Omission::of(noun, &names, why)));
        }
        let services = plan.cluster.nodes.iter().flat_map(|node| system.services(node));
        let spared = BTreeSet::from_iter(services.flat_map(|service| service.unverified));
        if !spared.is_empty() && layouts[0].faults.iter().any(|it| it.usage == Usage::Damage) {
            let what = format!("damage to {}", Vec::from_iter(spared).join(", "));
            left_out.push(Omission { what, why: "the store does not verify these files".into() });
        }
        let failover_time = info.failover_time.unwrap_or(DEFAULT_FAILOVER_TIME);
        Self { workloads, stress, alternatives, layouts, failover_time, left_out }
    }

    /// The number of nodes that the trials need.
    pub(crate) fn nodes_max(&self) -> usize {
        self.layouts.iter().map(|layout| layout.nodes).max().unwrap_or(0)
    }

    /// Returns whether some workload checks what a `--guarantee NAME=VALUE` asks for.
    pub(crate) fn can_check(&self, assignment: &str) -> bool {
        self.workloads.iter().any(|workload| workload.can_check(assignment))
    }

    /// Applies a recipe to the plan that holds the user's choices. The result is not yet resolved.
    pub(crate) fn plan(&self, recipe: &Recipe, base: &Plan, seed: u64) -> Plan {
        let mut plan = Plan { seed, faults: recipe.faults.clone(), ..resized(base, recipe.nodes) };
        if plan.faults.scenario.is_none() {
            plan.faults.faults = vec!["none".into()];
        } else {
            plan.limits.op_timeout = WALK_OP_TIMEOUT;
        }
        if !plan.has_upgrade() {
            plan.system.upgrade = None;
        }
        plan.system.set.extend(recipe.settings.clone());
        plan.workload =
            WorkloadPlan { name: recipe.workloads.join(","), ..WorkloadPlan::default() };
        let workloads = || self.workloads.iter().filter(|it| recipe.workloads.contains(&it.name));
        plan.system.guarantee_overrides.retain(|one| workloads().any(|it| it.can_check(one)));
        (plan.load.concurrency, plan.load.rate) = (recipe.concurrency, recipe.rate);
        (plan.limits.time, plan.fail_fast) = (recipe.time, true);
        // Many trials have faults that cause no failover. The scorecard shows which ones did.
        plan.required.failovers = Some(0);
        plan
    }

    pub(super) fn family_of(&self, fault: &str) -> FaultFamily {
        let mut faults = self.layouts.iter().flat_map(|layout| &layout.faults);
        faults.find(|it| it.name == fault).map_or(FaultFamily::Other, |it| it.family)
    }
}

/// Returns a plan with this many nodes: a lab of that size, or the first nodes of a cluster.
fn resized(base: &Plan, nodes: usize) -> Plan {
    let mut plan = base.clone();
    match u8::try_from(nodes) {
        Ok(nodes) if plan.cluster.is_embedded() => plan.cluster = plan::embedded_lab(nodes),
        _ => plan.cluster.nodes.truncate(nodes),
    }
    plan
}
