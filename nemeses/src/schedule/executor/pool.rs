//! The nemeses of a run. Each serves one injection at a time, and checks the nodes only once.

use std::collections::BTreeMap;

use deposed_core::scenario::{Experiment, ExperimentPart, Role, Scenario, Step};
use deposed_core::{FaultContext, FaultError, FaultFamily, FaultSpec, Guarantees, InputError};
use deposed_history::Disturbance;
use futures_util::future::join_all;
use tokio::sync::Mutex;

use crate::Result;
use crate::footprint::Footprint;
use crate::memo::memoized;
use crate::schedule::fault::Fault;

/// The elections that a `lead` step may cause. Among three nodes, it then fails one time in eight.
const LEAD_ROUNDS: usize = 3;
/// The most nemeses for one specification. No cluster has so many nodes that more could be active at once.
const COPIES_MAX: usize = 16;

/// An injection that an experiment may make.
pub(crate) struct PlannedInjection<'a> {
    pub(crate) spec: FaultSpec,
    pub(super) name: &'a str,
    pub(super) part: ExperimentPart,
    pub(super) position: usize,
    pub(super) is_required: bool,
}

/// Returns the injections that an experiment may make, in order.
pub(crate) fn injections(
    experiment: &Experiment,
) -> impl Iterator<Item = PlannedInjection<'_>> + Send {
    let mut all = Vec::new();
    for (position, (part, step)) in experiment.steps_in_parts().enumerate() {
        let (spec, name, count) = match step {
            Step::Inject { fault, name, .. } => (fault.clone(), name.as_str(), 1),
            Step::Lead { .. } => {
                (FaultSpec::new(Step::LEAD_FAULT).on(Role::Successor), "", LEAD_ROUNDS)
            }
            _ => continue,
        };
        let is_required = step.is_required();
        for spec in std::iter::repeat_n(spec, count) {
            all.push(PlannedInjection { spec, name, part, position, is_required });
        }
    }
    all.into_iter()
}

/// The nemeses for each specification of a scenario.
#[derive(Default)]
pub(crate) struct Pool {
    entries: BTreeMap<FaultSpec, Entry>,
    /// The reason why a fault cannot work on these nodes, by what it [needs](Fault::need).
    pub(super) unsupported: BTreeMap<String, String>,
}

struct Entry {
    need: String,
    footprint: Footprint,
    hits_cluster: bool,
    copies: Vec<Mutex<Fault>>,
}

/// The two checks of the nodes that precede a run's first fault.
#[derive(Clone, Copy)]
pub(super) enum NodeCheck {
    /// The check before the system is set up.
    Prepare,
    /// The check of the running system.
    Baseline,
}

impl Pool {
    /// Builds as many nemeses for each specification as any one experiment may have active together.
    pub(crate) fn new(
        scenario: &Scenario,
        build: impl Fn(&FaultSpec) -> Result<Fault, InputError>,
    ) -> Result<Self, InputError> {
        let mut needed = BTreeMap::<FaultSpec, usize>::new();
        for experiment in &scenario.experiments {
            let mut uses = BTreeMap::<FaultSpec, usize>::new();
            injections(experiment).for_each(|planned| *uses.entry(planned.spec).or_default() += 1);
            for (spec, count) in uses {
                let most = needed.entry(spec).or_default();
                *most = count.max(*most);
            }
        }
        let mut pool = Self::default();
        for (spec, count) in needed {
            let first = build(&spec)?;
            let need = first.need();
            let footprint = first.footprint();
            let hits_cluster = first.kind.abilities.hits_cluster;
            let mut copies = vec![Mutex::new(first)];
            while copies.len() < count.min(COPIES_MAX) {
                copies.push(Mutex::new(build(&spec)?));
            }
            pool.entries.insert(spec, Entry { need, footprint, hits_cluster, copies });
        }
        Ok(pool)
    }

    /// Returns the nemesis for a specification that has had `earlier_uses` since all were last idle.
    pub(super) fn get(&self, spec: &FaultSpec, earlier_uses: usize) -> &Mutex<Fault> {
        let copies = &self.entries[spec].copies;
        &copies[earlier_uses % copies.len()]
    }

    /// Returns the reason why a fault cannot work on these nodes, if there is one.
    pub(super) fn obstacle(&self, spec: &FaultSpec) -> Option<&str> {
        self.unsupported.get(&self.entries[spec].need).map(String::as_str)
    }

    /// Returns what a fault does to its nodes.
    pub(super) fn effect(&self, spec: &FaultSpec) -> Disturbance {
        self.entries[spec].footprint.effect
    }

    /// Returns whether a fault affects every node without naming a target.
    pub(super) fn hits_cluster(&self, spec: &FaultSpec) -> bool {
        self.entries[spec].hits_cluster
    }

    /// Returns whether an experiment has a fault that cannot share a process with a clock fault's tracer.
    pub(super) fn needs_tracer(&self, experiment: &Experiment) -> bool {
        experiment.faults().any(|spec| {
            let footprint = self.entries[spec].footprint;
            footprint.traces
                && !matches!(footprint.family(), FaultFamily::Clock | FaultFamily::Suspend)
        })
    }

    /// Lets the faults check the nodes. The run goes without one that cannot work there, unless it is `demanded`.
    pub(super) async fn check_nodes(
        &mut self,
        check: NodeCheck,
        cx: &FaultContext,
        demanded: &[FaultSpec],
    ) -> Result<()> {
        let cx = &memoized(cx);
        let mut checking = Vec::new();
        for (spec, entry) in &mut self.entries {
            if self.unsupported.contains_key(&entry.need) {
                continue;
            }
            for fault in entry.copies.iter_mut().map(Mutex::get_mut) {
                checking.push(async move {
                    let result = match check {
                        NodeCheck::Prepare => fault.prepare(cx).await,
                        NodeCheck::Baseline => fault.nemesis.baseline(cx).await,
                    };
                    let result = result.map_err(|error| fault.qualify(error));
                    (demanded.contains(spec), fault.need(), result)
                });
            }
        }
        for (is_demanded, need, result) in join_all(checking).await {
            match result {
                Err(error @ (FaultError::Unsupported(_) | FaultError::TracingForbidden { .. }))
                    if !is_demanded =>
                {
                    self.unsupported.insert(need, error.to_string());
                }
                other => other?,
            }
        }
        Ok(())
    }

    /// Takes over the effects that the faults have turned out to have. If one costs a member its data unasked,
    /// the run goes without it, unless the store tolerates that at any time.
    pub(super) fn revise_effects(&mut self, tolerated: &Guarantees, demanded: &[FaultSpec]) {
        for (spec, entry) in &mut self.entries {
            let fault = entry.copies[0].get_mut();
            let declared = std::mem::replace(&mut entry.footprint, fault.footprint());
            let loses_data =
                entry.footprint.effect.damages_data() && !declared.effect.damages_data();
            let is_tolerated =
                tolerated.tolerates_lost_disks.at_any_time && !fault.hits_all_nodes();
            if loses_data && !is_tolerated && !demanded.iter().any(|own| own.kind == spec.kind) {
                let reason = "a member that is replaced would lose its data, which is beyond tolerates_lost_disks; \
                              put `data` on a persistent volume";
                self.unsupported.insert(entry.need.clone(), reason.into());
            }
        }
    }
}
