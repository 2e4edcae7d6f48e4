//! Starts the embedded lab of a run.

use deposed_core::SystemInfo;
use deposed_core::plan::Plan;
use deposed_lab::{Hub, Lab, LabSpec};
use deposed_workloads::share_with_labs;

use crate::Failure;
use crate::cluster::inventory::{ClusterArgs, ControllerEnv, NodeSpec};
use crate::plan::fetch_orchestrator;

/// Makes a plan's builds and images visible to the nodes of labs that start afterwards.
pub fn share_builds(plan: &Plan) {
    let system = &plan.system;
    let upgrade = system.upgrade.iter().flat_map(|upgrade| &upgrade.build);
    system
        .build
        .iter()
        .chain(system.other_images.values())
        .chain(upgrade)
        .for_each(share_with_labs);
}

/// Starts a lab for a system, and returns its nodes with a guard that removes it when dropped. For a store in
/// containers, the nodes are the hosts of its orchestrator.
///
/// The process moves into the lab's network namespace, so this must be called once, before any
/// thread or async runtime is started.
///
/// # Errors
/// If the number of nodes is not 1 to 16, the process is not root, a package
/// that the lab itself needs is missing, or a node does not boot.
pub fn start_lab(
    nodes: usize,
    system: &SystemInfo,
) -> Result<(Vec<NodeSpec>, (Lab, Hub)), Failure> {
    let mut spec =
        LabSpec { nodes: nodes.try_into().map_err(Failure::usage)?, ..LabSpec::default() };
    spec.provide_for(system);
    if let Some(kind) = spec.orchestrator {
        spec.conda_packages = fetch_orchestrator(kind, &mut |_| {})?;
    }
    let hub = Hub::enter().map_err(Failure::infrastructure)?;
    let lab = Lab::up(&hub, &spec).map_err(Failure::infrastructure)?;
    let args = ClusterArgs { cluster: Some(lab.nodes_file()), ..ClusterArgs::default() };
    let environment = ControllerEnv { ssh_config: None, agent: None, ..ControllerEnv::here() };
    Ok((args.inventory(&environment).map_err(Failure::bug)?.nodes, (lab, hub)))
}
