//! The registry of fault kinds, which validates a fault plan and builds its lanes.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use deposed_core::scenario::{Scenario, Step, Victim};
use deposed_core::{
    FaultContext, FaultError, FaultPlan, FaultSpec, InputError, Lane, NemesisHooks, Node,
    SCHEDULE_FILE, System,
};
use rand::SeedableRng;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;

use crate::kind::{FaultArgs, NemesisKind};
use crate::schedule::coordinator::Coordinator;
use crate::schedule::fault::Fault;
use crate::schedule::lane::FaultLane;
use crate::schedule::own_outages::OwnOutages;
use crate::schedule::scenario::{self, ScenarioLane};
use crate::schedule::timing::Timing;
use crate::shared::SharedState;
use crate::syntax::unknown;
use crate::{Result, clock, command, disk, machine, membership, network, process};

/// The fault kinds that a run can name, in addition to those that its system defines.
#[derive(Clone)]
pub struct Nemeses {
    kinds: Vec<NemesisKind>,
}

/// The sources of a run's faults and outages.
pub struct Lanes {
    /// The lanes of the faults in the plan.
    pub faults: Vec<Box<dyn Lane>>,
    /// The outages that the store brings about itself. They go on after those lanes have stopped.
    pub own_outages: Arc<OwnOutages>,
}

impl Default for Nemeses {
    fn default() -> Self {
        Self::builtin()
    }
}

impl Nemeses {
    /// Returns a registry of the built-in faults.
    pub fn builtin() -> Self {
        let kinds = [
            network::kinds(),
            process::kinds(),
            clock::kinds(),
            disk::kinds(),
            vec![machine::kind(), membership::kind()],
        ];
        Self { kinds: kinds.concat() }
    }

    /// Adds a kind of fault, replacing any with the same name.
    pub fn register(&mut self, kind: NemesisKind) {
        self.kinds.retain(|known| known.name != kind.name);
        self.kinds.push(kind);
    }

    /// Returns the registered kinds.
    pub fn kinds(&self) -> &[NemesisKind] {
        &self.kinds
    }

    /// Returns the kinds that a system defines, and the registered ones that those do not replace.
    pub fn kinds_for(&self, system: &dyn System) -> Vec<NemesisKind> {
        let mut kinds = Vec::from_iter(system.custom_faults().iter().map(command::kind));
        let is_replaced = |name: &str| system.custom_faults().iter().any(|it| it.name == name);
        kinds.extend(self.kinds.iter().filter(|kind| !is_replaced(&kind.name)).cloned());
        kinds
    }

    fn trigger_takers(&self) -> String {
        let kinds = self.kinds.iter().filter(|kind| !kind.abilities.calls.is_empty());
        Vec::from_iter(kinds.map(|kind| format!("`{}`", kind.name))).join(" or ")
    }

    /// Checks a plan without touching any node, and returns the names of its faults.
    ///
    /// # Errors
    /// If the plan's specifications, timing or schedule have mistakes, with a message for each.
    pub fn validate(
        &self,
        plan: &FaultPlan,
        nodes: &[Node],
        system: &dyn System,
        time_limit: Duration,
    ) -> Result<Vec<String>, InputError> {
        let (faults, _) = self.resolve(plan, nodes, system, time_limit, &SharedState::default())?;
        Ok(faults.into_iter().map(|fault| fault.kind.name).collect())
    }

    /// Checks that a scenario could inject one fault, on a victim that the rule `victim` selects.
    ///
    /// # Errors
    /// The reasons why the system or the cluster does not allow that.
    pub fn check(
        &self,
        spec: &FaultSpec,
        victim: Victim,
        nodes: &[Node],
        system: &dyn System,
    ) -> Result<(), InputError> {
        let fault = self.build(spec, nodes, system, &SharedState::default())?;
        let steps = vec![Step::inject(spec.clone())];
        let scenario = Scenario { steps, victim, ..Scenario::default() };
        InputError::check(scenario::errors(&scenario, &[fault], nodes, system))
    }

    /// Builds and prepares the lanes of a run, which record their schedule in `run_dir`. Call this
    /// after [`heal_all`](crate::heal_all) and before the system is set up.
    ///
    /// # Errors
    /// If a node is unreachable, or [`FaultError::Unsupported`] if a fault cannot work here.
    pub async fn lanes(
        &self,
        plan: &FaultPlan,
        cx: &FaultContext,
        seed: u64,
        time_limit: Duration,
        run_dir: &Path,
    ) -> Result<Lanes> {
        let damage = crate::DamageLog::new(plan.corruptions.clone());
        let is_walk = plan.scenario.as_ref().is_some_and(|scenario| scenario.walk);
        let shared = SharedState { damage, is_walk, ..SharedState::default() };
        let nodes: Vec<Node> = cx.cluster.nodes().cloned().collect();
        let (mut faults, timing) = self
            .resolve(plan, &nodes, &*cx.system, time_limit, &shared)
            .map_err(|error| FaultError::Unsupported(error.to_string()))?;
        if plan.schedule.is_none() && plan.scenario.is_none() && timing.takes_turns() {
            shuffle_turns(&mut faults, seed);
        }
        if plan.scenario.is_none() {
            // An upgrade begins first, so that the other faults meet a mixed cluster.
            faults.sort_by_key(|fault| fault.nemesis.series().is_none());
        }
        let path = run_dir.join(SCHEDULE_FILE);
        let file = std::fs::File::create(&path).map_err(|error| {
            FaultError::Unsupported(format!("cannot create {}: {error}", path.display()))
        })?;
        let replay = plan.schedule.clone();
        let coordinator =
            Arc::new(Coordinator::new(cx.clone(), shared.clone(), timing, replay, file));
        let own_outages = Arc::new(OwnOutages::new(coordinator.clone(), shared).await?);
        let cx = &crate::memo::memoized(cx);
        let mut lanes: Vec<Box<dyn Lane>> = Vec::new();
        if let Some(scenario) = plan.scenario.clone() {
            lanes.push(Box::new(ScenarioLane::new(scenario, faults, coordinator, seed).await?));
        } else {
            for (index, mut fault) in (0..).zip(faults) {
                fault.prepare(cx).await?;
                lanes.push(Box::new(FaultLane::new(fault, coordinator.clone(), index, seed)));
            }
        }
        Ok(Lanes { faults: lanes, own_outages })
    }

    /// Builds and prepares the nemesis for one specification, for use without a lane.
    ///
    /// # Errors
    /// The reason why the fault is not available on this cluster and system.
    pub async fn prepare(
        &self,
        spec: &FaultSpec,
        cx: &FaultContext,
        shared: &SharedState,
    ) -> Result<Box<dyn NemesisHooks>> {
        let nodes: Vec<Node> = cx.cluster.nodes().cloned().collect();
        let mut fault = self
            .build(spec, &nodes, &*cx.system, shared)
            .map_err(|error| FaultError::Unsupported(error.to_string()))?;
        fault.nemesis.prepare(cx).await?;
        Ok(fault.nemesis)
    }

    fn resolve(
        &self,
        plan: &FaultPlan,
        nodes: &[Node],
        system: &dyn System,
        time_limit: Duration,
        shared: &SharedState,
    ) -> Result<(Vec<Fault>, Timing), InputError> {
        if let Some(scenario) = &plan.scenario {
            let timing = Timing::new(plan, 1, time_limit, system.info().failover_time);
            return Ok((self.resolve_scenario(scenario, nodes, system, shared)?, timing));
        }
        let specs: Vec<&FaultSpec> = match &plan.schedule {
            _ if plan.is_empty() => Vec::new(),
            Some(schedule) => schedule.iter().map(|injection| &injection.fault).collect(),
            None => plan.faults.iter().collect(),
        };
        let upgrades = Vec::from_iter(specs.iter().filter(|spec| spec.is_upgrade()));
        let (mut faults, mut errors) = (Vec::new(), Vec::new());
        if let [first, second, ..] = upgrades[..]
            && plan.schedule.is_none()
            && first != second
        {
            errors.push(format!("a run has one upgrade; choose `{first}` or `{second}`"));
        }
        for (index, spec) in specs.iter().enumerate() {
            if specs[..index].contains(spec) {
                errors.extend(plan.schedule.is_none().then(|| format!("`{spec}` is listed twice")));
                continue;
            }
            match self.build(spec, nodes, system, shared) {
                Ok(fault) if !fault.spec.roles().is_empty() => errors.push(format!(
                    "`{spec}`: `{}` is a role, which only a --scenario can use; the leader of the \
                     moment is `primaries`",
                    fault.spec.roles()[0]
                )),
                Ok(fault) => faults.push(fault),
                Err(error) => errors.push(format!("`{spec}`: {error}")),
            }
        }
        let mut scheduled = plan.schedule.iter().flatten().flat_map(|entry| &entry.choice.nodes);
        if let Some(name) = scheduled.find(|name| nodes.iter().all(|node| *node.name != **name)) {
            errors.push(format!("the schedule names {name}, which is not a node of this cluster"));
        }
        let turns = |fault: &Fault| fault.nemesis.series().map_or(1, |series| series.length as u32);
        let turns = faults.iter().map(turns).sum();
        let timing = Timing::new(plan, turns, time_limit, system.info().failover_time);
        if plan.schedule.is_none() && !faults.is_empty() {
            errors.extend(timing.validate().err());
        }
        InputError::check(errors).map(|()| (faults, timing))
    }

    /// Returns the fault of each injection, or all errors in the scenario.
    fn resolve_scenario(
        &self,
        scenario: &Scenario,
        nodes: &[Node],
        system: &dyn System,
        shared: &SharedState,
    ) -> Result<Vec<Fault>, InputError> {
        let (mut faults, mut errors) = (Vec::new(), Vec::new());
        for (_, spec) in scenario::injections(scenario) {
            match self.build(&spec, nodes, system, shared) {
                Ok(fault) => faults.push(fault),
                Err(error) => errors.push(format!("`{spec}`: {error}")),
            }
        }
        errors.extend(scenario::errors(scenario, &faults, nodes, system));
        InputError::check(errors).map(|()| faults)
    }

    fn build(
        &self,
        spec: &FaultSpec,
        nodes: &[Node],
        system: &dyn System,
        shared: &SharedState,
    ) -> Result<Fault, InputError> {
        let name = &spec.kind;
        if name == FaultSpec::NONE {
            return Err(
                format!("`{name}` cannot be combined with other faults or arguments").into()
            );
        }
        let kinds = self.kinds_for(system);
        let kind = (kinds.iter().find(|kind| kind.name == *name))
            .ok_or_else(|| unknown("fault", name, kinds.iter().map(|kind| &*kind.name)))?;
        let names = Vec::from_iter(nodes.iter().map(|node| node.name.to_string()));
        let spec = kind.bind(spec, &names);
        if spec.trigger.is_some() && kind.abilities.calls.is_empty() {
            return Err(format!("only {} can wait for a trigger", self.trigger_takers()).into());
        }
        if let Some(option) = spec.option.as_ref().filter(|_| kind.options.is_empty()) {
            return Err(format!("`{option}` is no target, and {name} has no options").into());
        }
        let nemesis = (kind.build)(&FaultArgs { spec: &spec, nodes, system, shared })?;

        let info = system.info();
        if spec.names_primaries() && system.primaries().is_none() {
            return Err(format!(
                "{} cannot report its leader; add [primaries] to its description",
                info.name
            )
            .into());
        }
        if kind.destroys_data && info.attached && !info.allow_data_loss {
            return Err("this fault can destroy the data of the attached store; pass --allow-data-loss to consent".into());
        }
        Ok(Fault { is_partial: !spec.services.is_empty(), spec, kind: kind.clone(), nemesis })
    }
}

/// Draws the order in which faults take turns. A list that names nodes is a script, and keeps its
/// order.
fn shuffle_turns(faults: &mut [Fault], seed: u64) {
    if faults.iter().all(|fault| fault.spec.named_nodes().is_empty()) {
        faults.shuffle(&mut ChaCha8Rng::seed_from_u64(seed));
    }
}
