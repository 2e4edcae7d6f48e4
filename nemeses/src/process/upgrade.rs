//! The `upgrade` fault: a rolling upgrade, and optionally its rollback.
//!
//! Each injection is one step. It stops one node gracefully, and healing starts that node on the
//! other build. The executor restarts it like any other node, and so notices if it cannot start.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::Observation;
use deposed_core::{
    Choice, ClusterView, Evidence, FaultContext, FaultError, Nemesis, NemesisHooks, Series,
    Service, Steps, Target, Upgradable,
};
use deposed_history::{Build, UpgradeStep};
use rand_chacha::ChaCha8Rng;
use serde::Deserialize;
use serde_json::{Value, json};

use super::stop::{GracefulStop, Terminations};
use crate::evidence::{combine, ensure, eventually, observed};
use crate::kind::{Built, FaultArgs};
use crate::node_fault::{NodeFault, TargetNode, adapt};
use crate::syntax::{Keyword, unknown};
use crate::target::among;
use crate::{Result, lock};

pub(super) const OPTIONS: [Keyword; 2] = [
    ("rollback", "upgrade every node, then return each to the old build"),
    ("abort", "upgrade all nodes but one, then return them to the old build"),
];
const NO_SECOND_BUILD: &str = "there is no second build; name one with --upgrade-to";
/// The time that a supervisor which is ready may take to start the store itself.
const START_TIME: Duration = Duration::from_secs(10);

/// See [`SharedState::upgrade`](crate::SharedState::upgrade).
type StepsTaken = Arc<Mutex<Vec<(String, Build)>>>;

fn upgradable(cx: &FaultContext) -> Result<&dyn Upgradable> {
    cx.system.upgradable().ok_or_else(|| FaultError::Unsupported(NO_SECOND_BUILD.into()))
}

pub(super) fn build(args: &FaultArgs<'_>) -> Built {
    args.system.upgradable().ok_or(NO_SECOND_BUILD)?;
    let option = args.option();
    let taken = args.shared.upgrade.clone();
    let step = adapt(Step(taken.clone()), args)?;
    let is_selected = |service: &Service| match &args.spec.services[..] {
        [] => !service.auxiliary,
        names => names.contains(&service.name),
    };
    let mut services = BTreeMap::<String, Vec<Service>>::new();
    for node in args.nodes {
        for service in args.system.services(node).into_iter().filter(is_selected) {
            services.entry(node.name.to_string()).or_default().push(service);
        }
    }
    let members: Vec<String> = services.keys().cloned().collect();
    let (upgrades, rolls_back) = match option {
        None => (members.len(), false),
        Some("rollback") => (members.len(), true),
        Some("abort") if members.len() > 1 => (members.len() - 1, true),
        Some("abort") => return Err("`abort` needs at least 2 nodes; use `rollback`".into()),
        Some(word) => return Err(unknown("option", word, OPTIONS.map(|option| option.0)).into()),
    };
    let first = args.spec.target.as_ref().map(|target| among(target, &members)).transpose()?;
    let route = Route { members, upgrades, rolls_back, first };
    Ok(Box::new(RollingUpgrade { route, step, services, taken }))
}

/// The order in which an upgrade visits the nodes.
struct Route {
    members: Vec<String>,
    /// The number of nodes that move to the new build.
    upgrades: usize,
    rolls_back: bool,
    /// The nodes that go first. Otherwise leaders go last, as most manuals prescribe.
    first: Option<Target>,
}

impl Route {
    fn steps(&self) -> usize {
        self.upgrades * if self.rolls_back { 2 } else { 1 }
    }

    /// Chooses the step that follows those `taken`.
    fn next(
        &self,
        taken: &[(String, Build)],
        view: &ClusterView,
        rng: &mut ChaCha8Rng,
    ) -> Result<(String, Build)> {
        if taken.len() >= self.steps() {
            return Err(FaultError::NoTarget("the upgrade is over".into()));
        }
        let build = if taken.len() < self.upgrades { Build::New } else { Build::Old };
        let current = |node: &String| {
            taken.iter().rfind(|(name, _)| name == node).map_or(Build::Old, |step| step.1)
        };
        let mut due = self.members.clone();
        due.retain(|node| current(node) != build);
        let pending = ClusterView { available: due.clone(), ..view.clone() };
        let first = self.first.as_ref().map(|first| first.select(&pending, rng));
        if let Some(first) = first.filter(|nodes| !nodes.is_empty()) {
            due = first;
        } else if due.iter().any(|node| !view.primaries.contains(node)) {
            due.retain(|node| !view.primaries.contains(node));
        }
        match due.iter().find(|node| view.available.contains(node)) {
            Some(node) => Ok((node.clone(), build)),
            None => Err(FaultError::NoTarget(format!("another fault holds {}", due.join(" ")))),
        }
    }
}

/// One node's part: a graceful stop, and a start on the other build.
struct Step(StepsTaken);

#[derive(Default)]
struct StepState {
    ended: Terminations,
    /// Whether the node has been stopped, and does not have the other build yet.
    may_switch: bool,
}

#[async_trait]
impl NodeFault for Step {
    type State = StepState;
    /// A node that is down is upgraded all the same.
    const NEEDS_PROCESSES: bool = false;

    /// The node starts again on whichever build it has by then.
    fn undo_steps(&self, node: &str, services: &[Service], parameters: &Value) -> Option<Steps> {
        GracefulStop::PATIENT.undo_steps(node, services, parameters)
    }

    async fn inject(&self, node: &TargetNode, state: &mut StepState) -> Result<()> {
        GracefulStop::PATIENT.inject(node, &mut state.ended).await?;
        state.may_switch = true;
        Ok(())
    }

    async fn verify(&self, node: &TargetNode, state: &mut StepState) -> Result<Observation> {
        GracefulStop::PATIENT.verify(node, &mut state.ended).await
    }

    async fn heal(&self, node: &TargetNode, state: &mut StepState) -> Result<Observation> {
        if state.may_switch {
            let build = UpgradeStep::deserialize(&node.parameters)?.build;
            upgradable(&node.cx)?.select_build(&*node.remote, build).await?;
            lock(&self.0).push((node.name.clone(), build));
            state.may_switch = false;
        }
        GracefulStop::PATIENT.heal(node, &mut state.ended).await
    }
}

struct RollingUpgrade {
    route: Route,
    /// The adapter of [`Step`].
    step: Box<dyn NemesisHooks>,
    /// The services that are upgraded, by node.
    services: BTreeMap<String, Vec<Service>>,
    taken: StepsTaken,
}

impl RollingUpgrade {
    /// Fails unless a node runs `build` and no longer the other one. The version alone would not
    /// show that: it comes from a file, which the start command may never have used.
    async fn running_build<'a>(
        &'a self,
        cx: &FaultContext,
        node: &str,
        build: Build,
    ) -> Result<Observation> {
        let remote = &**cx.remote(node)?;
        let system = upgradable(cx)?;
        let users = |build, services: Vec<&'a Service>| async move {
            let Some(files) = system.build(build) else { return Ok(None) };
            let mut pids = Vec::new();
            for service in services {
                pids.extend(service.processes_using(remote, &files.node_dir).await?);
            }
            Ok::<_, FaultError>(Some(pids))
        };
        let advice = "its start command must find the program through PATH or `store.bin`";
        let pid = eventually(START_TIME, || async {
            let other = users(build.other(), Vec::from_iter(&self.services[node]))
                .await?
                .unwrap_or_default();
            ensure!(other.is_empty(), "pids {other:?} use the {} build; {advice}", build.other());
            let mut pids = Vec::new();
            for service in &self.services[node] {
                let processes = service.processes(remote).await?;
                ensure!(!processes.is_empty(), "{} is not running", service.name);
                pids.push(processes[0].pid);
            }
            let pids = users(build, Service::servers(&self.services[node])).await?.unwrap_or(pids);
            ensure!(!pids.is_empty(), "no process uses a file of the {build} build; {advice}");
            Ok(pids[0])
        })
        .await?;
        let version = system.build_version(remote, build).await?;
        // The tag of an image need not be a version.
        let package = system.build(build).filter(|files| files.image.is_none());
        let packaged = package.and_then(|files| files.version.as_ref());
        if let Some((version, packaged)) = version.as_ref().zip(packaged)
            && !version.contains(upstream_version(packaged))
        {
            ensure!(
                system.build_version(remote, build.other()).await?.as_ref() != Some(version),
                "it reports {version} on either build, but should now run {packaged}; the `version` \
                 command must find the program through PATH or `store.bin`"
            );
        }
        let version = version.map_or(String::new(), |version| format!(", version {version}"));
        Ok(observed(format!("pid {pid} runs the {build} build{version}"), json!({})))
    }
}

/// Returns a package's version without what its distribution has added, which no program prints.
fn upstream_version(packaged: &str) -> &str {
    packaged.split(['-', '+', '~']).next().unwrap_or(packaged)
}

#[async_trait]
impl Nemesis for RollingUpgrade {
    fn choose(&self, view: &ClusterView, rng: &mut ChaCha8Rng) -> Result<Choice> {
        let (node, build) = self.route.next(&lock(&self.taken), view, rng)?;
        let steps = self.route.steps();
        let members = self.route.members.clone();
        Ok(Choice { nodes: vec![node], parameters: json!(UpgradeStep { build, steps, members }) })
    }

    fn undo_steps(&self, choice: &Choice) -> Vec<(String, Steps)> {
        self.step.undo_steps(choice)
    }

    async fn inject(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<()> {
        self.step.inject(cx, choice, name).await
    }

    async fn verify(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<Evidence> {
        self.step.verify(cx, choice, name).await
    }

    async fn heal(&mut self, cx: &FaultContext, choice: &Choice, name: &str) -> Result<Evidence> {
        self.step.heal(cx, choice, name).await
    }
}

#[async_trait]
impl NemesisHooks for RollingUpgrade {
    async fn prepare(&mut self, cx: &FaultContext) -> Result<()> {
        self.step.prepare(cx).await
    }

    fn series(&self) -> Option<Series> {
        Some(Series { done: lock(&self.taken).len(), length: self.route.steps() })
    }

    async fn verify_restarted(
        &mut self,
        cx: &FaultContext,
        choice: &Choice,
    ) -> Result<Option<Evidence>> {
        let build = UpgradeStep::deserialize(&choice.parameters)?.build;
        let mut results = Vec::new();
        for node in &choice.nodes {
            results.push((node.clone(), self.running_build(cx, node, build).await));
        }
        Ok(Some(combine(results)))
    }
}

#[cfg(test)]
mod tests {
    use deposed_core::TargetBias;
    use rand::SeedableRng;

    use super::*;
    use crate::target::tests::view;

    fn route(upgrades: usize, rolls_back: bool, first: Option<Target>) -> Route {
        Route { members: view(3, TargetBias::Leader).nodes, upgrades, rolls_back, first }
    }

    /// Lists all steps in a cluster that `n1` leads throughout.
    fn walk(route: &Route) -> String {
        let view = view(3, TargetBias::Leader);
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        let mut taken = Vec::new();
        while let Ok(step) = route.next(&taken, &view, rng) {
            taken.push(step);
        }
        Vec::from_iter(taken.iter().map(|(node, build)| format!("{node}:{build}"))).join(" ")
    }

    #[test]
    fn a_program_need_not_print_the_revision_of_its_package() {
        for packaged in ["3.5.16", "3.5.16-4+b1", "3.5.16+dfsg-1", "3.5.16~rc1-2"] {
            assert_eq!(upstream_version(packaged), "3.5.16");
        }
    }

    #[test]
    fn each_node_is_visited_once_in_each_direction_and_the_leader_last() {
        assert_eq!(walk(&route(3, false, None)), "n2:new n3:new n1:new");
        assert_eq!(walk(&route(3, true, None)), "n2:new n3:new n1:new n2:old n3:old n1:old");
        assert_eq!(walk(&route(2, true, None)), "n2:new n3:new n2:old n3:old");
        assert_eq!(walk(&route(3, false, Some(Target::Primaries))), "n1:new n2:new n3:new");
    }

    #[test]
    fn the_leader_does_not_overtake_a_follower_that_another_fault_holds() {
        let view = ClusterView { available: vec!["n1".into()], ..view(3, TargetBias::Leader) };
        let next = route(3, false, None).next(&[], &view, &mut ChaCha8Rng::seed_from_u64(1));
        assert!(matches!(next, Err(FaultError::NoTarget(_))), "{next:?}");
    }
}
