//! The registry of fault kinds, which validates a fault plan and builds its executor.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use deposed_core::plan::Plan;
use deposed_core::scenario::{Scenario, Step, Victim};
use deposed_core::{
    FaultContext, FaultError, FaultPlan, FaultSpec, InputError, NemesisHooks, Node, System,
    WaiverForecast,
};

use crate::kind::{FaultArgs, NemesisKind};
use crate::schedule::coordinator::Coordinator;
use crate::schedule::draw::draw;
use crate::schedule::executor::{self, Executor, Pool};
use crate::schedule::fault::Fault;
use crate::schedule::timing::Timing;
use crate::shared::SharedState;
use crate::syntax::unknown;
use crate::{Result, clock, command, disk, machine, membership, network, orchestrator, process};

/// The fault kinds that a run can name, in addition to those that its system defines.
#[derive(Clone)]
pub struct Nemeses {
    kinds: Vec<NemesisKind>,
}

impl Nemeses {
    /// Returns a registry of the built-in faults.
    pub fn builtin() -> Self {
        let kinds = [
            network::kinds(),
            process::kinds(),
            clock::kinds(),
            disk::kinds(),
            vec![machine::kind(), membership::kind().not_in_containers(disk::FOREIGN_VOLUME)],
            orchestrator::kinds(),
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

    /// Returns the kinds that a system defines, and the registered ones that those do not replace. Only a system in
    /// containers has those of an orchestrator.
    pub fn kinds_for(&self, system: &dyn System) -> Vec<NemesisKind> {
        let mut kinds = Vec::from_iter(system.custom_faults().iter().map(command::kind));
        let is_replaced =
            |name: &str| system.custom_faults().iter().any(|custom| custom.name == name);
        kinds.extend(self.kinds.iter().filter(|kind| !is_replaced(&kind.name)).cloned());
        kinds.retain(|kind| {
            !kind.abilities.needs_orchestrator || system.info().containers.is_some()
        });
        kinds
    }

    fn trigger_takers(&self) -> String {
        let kinds = self.kinds.iter().filter(|kind| !kind.abilities.calls.is_empty());
        Vec::from_iter(kinds.map(|kind| format!("`{}`", kind.name))).join(" or ")
    }

    /// Checks the faults of a plan without touching any node, and [draws](FaultPlan::drawn) its experiments
    /// unless it has a scenario.
    ///
    /// # Errors
    /// If the plan's specifications, timing or scenario have mistakes, with a message for each.
    pub fn resolve(&self, plan: &mut Plan, system: &dyn System) -> Result<(), InputError> {
        let nodes = &plan.cluster.nodes;
        plan.faults.drawn = None;
        if let Some(regions) = &plan.regions {
            let names = Vec::from_iter(nodes.iter().map(|node| node.name.to_string()));
            InputError::check(regions.errors(&names))?;
        }
        if !plan.faults.is_empty() {
            Self::check_consent(system)?;
        }
        if let Some(scenario) = &plan.faults.scenario {
            return self.check_scenario(scenario, plan, system);
        }
        if plan.faults.is_empty() {
            return Ok(());
        }
        let (faults, mut errors) = self.build_list(plan, system);
        let timing = timing(&plan.faults, &faults, plan.limits.time, system);
        if !faults.is_empty() {
            errors.extend(timing.validate().err());
        }
        InputError::check(errors)?;
        let mut drawn =
            draw(&faults, &timing, &WaiverForecast::new(plan, system), nodes.len(), plan.seed)?;
        // A built fault has its specification bound to its kind. The plan has each as it was written.
        let written =
            BTreeMap::from_iter(faults.iter().map(|fault| &fault.spec).zip(&plan.faults.faults));
        for step in drawn.experiments.iter_mut().flat_map(|experiment| &mut experiment.strike) {
            if let Step::Inject { fault, .. } = step {
                *fault = written[&*fault].clone();
            }
        }
        plan.faults.drawn = Some(drawn);
        Ok(())
    }

    /// Checks that the user allows what may follow any fault.
    ///
    /// # Errors
    /// If an attached store declares `[recover]`, and the user has not allowed a loss of data.
    pub fn check_consent(system: &dyn System) -> Result<(), InputError> {
        let info = system.info();
        if system.recovery_procedure().is_some() && info.attached && !info.allow_data_loss {
            return Err("[recover] can destroy the data of the attached store; pass --allow-data-loss to consent".into());
        }
        Ok(())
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
        let scenario = Scenario { victim, ..Scenario::of_steps(vec![Step::inject(spec.clone())]) };
        InputError::check(executor::errors(
            &scenario,
            &[(spec.clone(), fault)].into(),
            nodes,
            system,
        ))
    }

    /// Builds the executor of a [resolved](Self::resolve) plan, and lets its faults check the nodes. Call this
    /// after [`heal_all`](crate::heal_all) and before the system is set up.
    ///
    /// # Errors
    /// If a node is unreachable, or [`FaultError::Unsupported`] if a fault cannot work here.
    pub async fn executor(&self, plan: &Plan, cx: &FaultContext) -> Result<Executor> {
        let shared = SharedState::of(plan);
        let nodes: Vec<Node> = cx.cluster.nodes().cloned().collect();
        let mut pool = Pool::default();
        if let Some(scenario) = plan.faults.experiments() {
            pool = Pool::new(scenario, |spec| self.build(spec, &nodes, &*cx.system, &shared))
                .map_err(|error| FaultError::Unsupported(error.to_string()))?;
        }
        let (listed, _) = self.build_list(plan, &*cx.system);
        let timing = timing(&plan.faults, &listed, plan.limits.time, &*cx.system);
        let run = Coordinator::new(cx.clone(), shared, timing, plan.limits.recovery_time());
        Executor::new(plan, pool, Arc::new(run)).await
    }

    /// Builds and prepares the nemesis for one specification, for use without an executor.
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
        fault.prepare(cx).await?;
        Ok(fault.nemesis)
    }

    /// Builds the faults of `--faults`. Returns those that are well-formed, and a message for each mistake.
    fn build_list(&self, plan: &Plan, system: &dyn System) -> (Vec<Fault>, Vec<String>) {
        let specs = if plan.faults.scenario.is_some() { &[][..] } else { &plan.faults.faults };
        let upgrades = Vec::from_iter(specs.iter().filter(|spec| spec.is_upgrade()));
        let mut faults = Vec::new();
        let mut errors = Vec::new();
        if let [first, second, ..] = upgrades[..]
            && first != second
        {
            errors.push(format!("a run has one upgrade; choose `{first}` or `{second}`"));
        }
        for (index, spec) in specs.iter().enumerate() {
            if specs[..index].contains(spec) {
                errors.push(format!("`{spec}` is listed twice"));
                continue;
            }
            match self.build(spec, &plan.cluster.nodes, system, &SharedState::of(plan)) {
                Ok(fault) if !fault.spec.roles().is_empty() => errors.push(format!(
                    "`{spec}`: `{}` is a role, which only a --scenario can use; the leader of the \
                     moment is `primaries`",
                    fault.spec.roles()[0]
                )),
                Ok(fault) => faults.push(fault),
                Err(error) => errors.push(format!("`{spec}`: {error}")),
            }
        }
        (faults, errors)
    }

    fn check_scenario(
        &self,
        scenario: &Scenario,
        plan: &Plan,
        system: &dyn System,
    ) -> Result<(), InputError> {
        let nodes = &plan.cluster.nodes;
        let shared = &SharedState::of(plan);
        let mut faults = BTreeMap::new();
        let mut errors = Vec::new();
        for planned in scenario.experiments.iter().flat_map(executor::injections) {
            if faults.contains_key(&planned.spec) {
                continue;
            }
            match self.build(&planned.spec, nodes, system, shared) {
                Ok(fault) => drop(faults.insert(planned.spec, fault)),
                Err(error) => errors.push(format!("`{}`: {error}", planned.spec)),
            }
        }
        errors.extend(executor::errors(scenario, &faults, nodes, system));
        InputError::check(errors)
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
        let kind = (kinds.iter().chain(&self.kinds).find(|kind| kind.name == *name))
            .ok_or_else(|| unknown("fault", name, kinds.iter().map(|kind| &*kind.name)))?;
        let names = Vec::from_iter(nodes.iter().map(|node| node.name.to_string()));
        let spec =
            shared.regions.as_ref().map_or_else(|| spec.clone(), |regions| regions.expand(spec));
        let spec = kind.bind(&spec, &names);
        if spec.trigger.is_some() && kind.abilities.calls.is_empty() {
            return Err(format!("only {} can wait for a trigger", self.trigger_takers()).into());
        }
        if let Some(option) = spec.option.as_ref().filter(|_| kind.options.is_empty()) {
            return Err(format!("`{option}` is no target, and {name} has no options").into());
        }
        if kind.abilities.hits_cluster && spec.target.is_some() {
            return Err(format!("{name} affects every member, and takes no target").into());
        }
        if let Some(reason) =
            kind.obstacle_in_containers.filter(|_| system.info().containers.is_some())
        {
            return Err(reason.into());
        }
        let nemesis = (kind.build)(&FaultArgs { spec: &spec, nodes, system, shared })?;

        let info = system.info();
        if spec.names_primaries() && system.primaries().is_none() {
            return Err(format!(
                "{} cannot report its leader; choose another target, or add [primaries] if it has one",
                info.name
            )
            .into());
        }
        if kind.destroys_data && info.attached && !info.allow_data_loss {
            return Err("this fault can destroy the data of the attached store; pass --allow-data-loss to consent".into());
        }
        let kind = kind.clone().causing(nemesis.disturbance(kind.disturbance));
        Ok(Fault { is_partial: !spec.services.is_empty(), spec, kind, nemesis })
    }
}

/// Returns the timing of a run whose `--faults` are `listed`. Each step of a series is a turn of its own.
fn timing(plan: &FaultPlan, listed: &[Fault], time_limit: Duration, system: &dyn System) -> Timing {
    let turns = |fault: &Fault| fault.nemesis.series().map_or(1, |series| series.length as u32);
    Timing::new(plan, listed.iter().map(turns).sum(), time_limit, system.info().failover_time)
}
