//! The `upgrade` fault: a rolling upgrade.
//!
//! Each injection is one step. It stops one node gracefully, and healing starts that node on the
//! new build. The lane restarts it like any other node, and so notices if it cannot start.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::Observation;
use deposed_core::{
    Choice, ClusterView, Evidence, FaultContext, FaultError, Nemesis, Series, Service, Upgradable,
};
use deposed_history::{Build, UpgradeStep};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::stop::{GracefulStop, Terminations};
use crate::Result;
use crate::evidence::{combine, ensure, eventually, observed};
use crate::kind::{Built, FaultArgs};
use crate::node_fault::{NodeFault, TargetNode, adapt};
use crate::target::Target;

const NO_SECOND_BUILD: &str = "there is no second build; name one with --upgrade-to";
/// The time that a supervisor which is ready may take to start the store itself.
const START_TIME: Duration = Duration::from_secs(10);

/// See [`SharedState::upgrade`](crate::SharedState::upgrade).
type StepsTaken = Arc<Mutex<Vec<String>>>;

fn lock(taken: &StepsTaken) -> MutexGuard<'_, Vec<String>> {
    taken.lock().unwrap_or_else(PoisonError::into_inner)
}

fn upgradable(cx: &FaultContext) -> Result<&dyn Upgradable> {
    cx.system.upgradable().ok_or_else(|| FaultError::Unsupported(NO_SECOND_BUILD.into()))
}

pub(super) fn build(args: &FaultArgs<'_>) -> Built {
    args.system.upgradable().ok_or(NO_SECOND_BUILD)?;
    let taken = args.shared.upgrade.clone();
    let step = adapt(Step(taken.clone()), args, args.argument)?;
    let is_selected = |service: &Service| match args.qualifier {
        Some(names) => names.split('+').any(|name| name == service.name),
        None => !service.auxiliary,
    };
    let mut services = BTreeMap::<String, Vec<Service>>::new();
    for node in args.nodes {
        for service in args.system.services(node).into_iter().filter(is_selected) {
            services.entry(node.name.to_string()).or_default().push(service);
        }
    }
    let members: Vec<String> = services.keys().cloned().collect();
    let first = args.argument.map(|text| Target::parse(text, &members)).transpose()?;
    let route = Route { members, first };
    Ok(Box::new(RollingUpgrade { route, step, services, taken }))
}

/// The order in which an upgrade visits the nodes.
struct Route {
    members: Vec<String>,
    /// The nodes that go first. Otherwise leaders go last, as most manuals prescribe.
    first: Option<Target>,
}

impl Route {
    /// Chooses the node that follows those `taken`.
    fn next(&self, taken: &[String], view: &ClusterView, rng: &mut ChaCha8Rng) -> Result<String> {
        let mut due = self.members.clone();
        due.retain(|node| !taken.contains(node));
        if due.is_empty() {
            return Err(FaultError::NoTarget("the upgrade is over".into()));
        }
        let pending = ClusterView { available: due.clone(), ..view.clone() };
        let first = self.first.as_ref().map(|first| first.select(&pending, rng));
        if let Some(first) = first.filter(|nodes| !nodes.is_empty()) {
            due = first;
        } else if due.iter().any(|node| !view.primaries.contains(node)) {
            due.retain(|node| !view.primaries.contains(node));
        }
        match due.iter().find(|node| view.available.contains(node)) {
            Some(node) => Ok(node.clone()),
            None => Err(FaultError::NoTarget(format!("another fault holds {}", due.join(" ")))),
        }
    }
}

/// One node's part: a graceful stop, and a start on the new build.
struct Step(StepsTaken);

#[derive(Default)]
struct StepState {
    ended: Terminations,
    /// Whether the node has been stopped, and does not have the new build yet.
    may_switch: bool,
}

#[async_trait]
impl NodeFault for Step {
    type State = StepState;
    /// A node that is down is upgraded all the same.
    const NEEDS_PROCESSES: bool = false;

    /// The node starts again on whichever build it has by then.
    fn undo_script(&self, node: &str, services: &[Service], parameters: &Value) -> Option<String> {
        GracefulStop::PATIENT.undo_script(node, services, parameters)
    }

    async fn check(&self, node: &TargetNode) -> Result<()> {
        GracefulStop::PATIENT.check(node).await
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
            upgradable(&node.cx)?.select_build(&*node.remote, Build::New).await?;
            lock(&self.0).push(node.name.clone());
            state.may_switch = false;
        }
        GracefulStop::PATIENT.heal(node, &mut state.ended).await
    }
}

struct RollingUpgrade {
    route: Route,
    /// The adapter of [`Step`].
    step: Box<dyn Nemesis>,
    /// The services that are upgraded, by node.
    services: BTreeMap<String, Vec<Service>>,
    taken: StepsTaken,
}

impl RollingUpgrade {
    /// Fails unless a node runs the new build and no longer the old one. The version alone would
    /// not show that: it comes from a file, which the start command may never have used.
    async fn running_build<'a>(&'a self, cx: &FaultContext, node: &str) -> Result<Observation> {
        let (remote, system) = (&**cx.remote(node)?, upgradable(cx)?);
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
            let old =
                users(Build::Old, Vec::from_iter(&self.services[node])).await?.unwrap_or_default();
            ensure!(old.is_empty(), "pids {old:?} use the old build; {advice}");
            let mut pids = Vec::new();
            for service in &self.services[node] {
                let processes = service.processes(remote).await?;
                ensure!(!processes.is_empty(), "{} is not running", service.name);
                pids.push(processes[0].pid);
            }
            let pids =
                users(Build::New, Service::servers(&self.services[node])).await?.unwrap_or(pids);
            ensure!(!pids.is_empty(), "no process uses a file of the new build; {advice}");
            Ok(pids[0])
        })
        .await?;
        let version = system.build_version(remote, Build::New).await?;
        // The tag of an image need not be a version.
        let package = system.build(Build::New).filter(|files| files.image.is_none());
        let packaged = package.and_then(|files| files.version.as_ref());
        if let Some((version, packaged)) = version.as_ref().zip(packaged)
            && !version.contains(upstream_version(packaged))
        {
            ensure!(
                system.build_version(remote, Build::Old).await?.as_ref() != Some(version),
                "it reports {version} on either build, but should now run {packaged}; the `version` \
                 command must find the program through PATH or `store.bin`"
            );
        }
        let version = version.map_or(String::new(), |version| format!(", version {version}"));
        Ok(observed(format!("pid {pid} runs the new build{version}"), json!({})))
    }
}

/// Returns a package's version without what its distribution has added, which no program prints.
fn upstream_version(packaged: &str) -> &str {
    packaged.split(['-', '+', '~']).next().unwrap_or(packaged)
}

#[async_trait]
impl Nemesis for RollingUpgrade {
    async fn prepare(&mut self, cx: &FaultContext) -> Result<()> {
        self.step.prepare(cx).await
    }

    fn series(&self) -> Option<Series> {
        Some(Series { done: lock(&self.taken).len(), length: self.route.members.len() })
    }

    fn choose(&self, view: &ClusterView, rng: &mut ChaCha8Rng) -> Result<Choice> {
        let node = self.route.next(&lock(&self.taken), view, rng)?;
        let members = self.route.members.clone();
        Ok(Choice { nodes: vec![node], parameters: json!(UpgradeStep { members }) })
    }

    fn disabled_nodes(&self, view: &ClusterView, choice: &Choice) -> Vec<String> {
        self.step.disabled_nodes(view, choice)
    }

    fn undo_scripts(&self, choice: &Choice) -> Vec<(String, String)> {
        self.step.undo_scripts(choice)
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

    async fn verify_restarted(
        &mut self,
        cx: &FaultContext,
        choice: &Choice,
    ) -> Result<Option<Evidence>> {
        let mut results = Vec::new();
        for node in &choice.nodes {
            results.push((node.clone(), self.running_build(cx, node).await));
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

    fn route(first: Option<Target>) -> Route {
        Route { members: view(3, TargetBias::Leader).nodes, first }
    }

    /// Lists all steps in a cluster that `n1` leads throughout.
    fn walk(route: &Route) -> String {
        let (view, rng) = (view(3, TargetBias::Leader), &mut ChaCha8Rng::seed_from_u64(1));
        let mut taken = Vec::new();
        while let Ok(step) = route.next(&taken, &view, rng) {
            taken.push(step);
        }
        taken.join(" ")
    }

    #[test]
    fn a_program_need_not_print_the_revision_of_its_package() {
        for packaged in ["3.5.16", "3.5.16-4+b1", "3.5.16+dfsg-1", "3.5.16~rc1-2"] {
            assert_eq!(upstream_version(packaged), "3.5.16");
        }
    }

    #[test]
    fn each_node_is_visited_once_and_the_leader_last() {
        assert_eq!(walk(&route(None)), "n2 n3 n1");
        assert_eq!(walk(&route(Some(Target::Primaries))), "n1 n2 n3");
    }

    #[test]
    fn the_leader_does_not_overtake_a_follower_that_another_fault_holds() {
        let view = ClusterView { available: vec!["n1".into()], ..view(3, TargetBias::Leader) };
        let next = route(None).next(&[], &view, &mut ChaCha8Rng::seed_from_u64(1));
        assert!(matches!(next, Err(FaultError::NoTarget(_))), "{next:?}");
    }
}
