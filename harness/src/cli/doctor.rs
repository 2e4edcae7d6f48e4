//! `deposed doctor`: checks whether this machine, or a cluster, is ready for a run.

use deposed_report::counted;

use super::{Failure, lab, out, sudo, with_progress};
use crate::cluster::Hosts;
use crate::cluster::doctor::{Severity, examine, render};
use crate::cluster::inventory::ClusterArgs;
use crate::plan::{self, Consent, Plan};
use crate::{Registry, exit, runner};

/// The size of the lab that shows whether this machine can host one.
const LAB_NODES: usize = 3;

/// Check whether this machine, a cluster or a system's description is ready for a run.
///
/// Without arguments, starts a temporary lab as a run would, and examines that.
///
/// Checks SSH access, privileges, addresses, disk space, claims and leftovers on every node,
/// for which it installs the agent. Then it lists which faults are available and why the others are
/// not.
///
/// Exit codes: 0 ready, 3 something must be fixed first.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    system: super::doctor_system::SystemArgs,

    #[command(flatten)]
    cluster: ClusterArgs,

    /// Check the faults and ports of this system, without starting it [default: etcd]
    #[arg(long = "for", value_name = "SYSTEM")]
    for_system: Option<String>,
}

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    if !args.system.design.system.is_empty() {
        return super::doctor_system::main(&args.system, &args.cluster, registry);
    }
    let mut plan =
        Plan::new(args.for_system.as_deref().unwrap_or(deposed_workloads::REFERENCE_SYSTEM), 0);
    plan.faults.faults = deposed_core::FaultPlan::none().faults;
    let consent = Consent { install: true, data_loss: false };
    let locator = &plan.system.locator;
    let info = registry.system(locator)?.summary()?.info;
    if info.containers.is_some() {
        return Err(Failure::usage(anyhow::anyhow!(
            "--for: containers can be examined only while they run; use `deposed doctor {locator}`"
        )));
    }
    let (nodes, lab) = if let Some(hosts) = Hosts::choose(&args.cluster, None, None, &super::note)?
    {
        (hosts.nodes, None)
    } else {
        sudo::ensure_root()?;
        lab::ensure(&deposed_lab::packages::lab_requirements(), args.system.no_install)?;
        runner::start_lab(LAB_NODES, &info).map(|(nodes, lab)| (nodes, Some(lab)))?
    };
    plan.cluster.nodes = nodes.iter().map(|spec| spec.node.clone()).collect();
    let system = plan::validate(plan, registry, consent)?.system;
    let runtime = tokio::runtime::Runtime::new().map_err(Failure::infrastructure)?;
    let mut findings = with_progress(|notice| {
        notice(&format!("examining {}", counted(nodes.len() as u64, "node")));
        runtime.block_on(examine(&nodes, system, &registry.nemeses))
    });
    if lab.is_some() {
        // A lab's nodes are all alike, and only the faults that work there depend on this machine.
        let first = &nodes[0].node.name;
        findings.retain(|finding| {
            finding.state == Severity::Fail || (finding.check == "faults" && finding.node == *first)
        });
    }
    let failed = findings.iter().any(|finding| finding.state == Severity::Fail);
    out(&render(&findings))?;
    if lab.is_some() && !failed {
        out("This machine can host a lab.\n")?;
    }
    Ok(if failed { exit::INFRASTRUCTURE } else { exit::VALID })
}
