//! `deposed heal`: removes the faults and the stores that runs have left on a cluster.

use std::time::Duration;

use anyhow::anyhow;
use deposed_agent::claim::Claimant;

use super::duration;
use super::output::{lines, out, stderr_events};
use crate::cluster::Hosts;
use crate::cluster::inventory::{ClusterArgs, NodeSpec};
use crate::runner::{HealOptions, Healing, Healings, IfInUse};
use crate::{Failure, exit, runner};

/// Power a cluster on, and remove every fault and every store that runs have left there.
///
/// Each node keeps a record of what deposed has done to it, so this needs nothing from the run. It only
/// undoes deposed's own changes, the newest first, and is safe to repeat. It refuses a cluster that
/// somebody else has claimed, and waits out the claim of a run that was killed.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Only print who claims the nodes, and what would be undone and removed
    #[arg(long)]
    dry_run: bool,
    /// Wait for at most this time until nobody else claims the cluster
    #[arg(long, value_name = "DURATION", value_parser = duration, conflicts_with = "force")]
    wait: Option<Duration>,
    /// Overrule all claims: a run in progress fails, and a colleague's kept store is removed
    #[arg(long)]
    force: bool,
    /// For scripts and timers: count every kept store as a claim, also one of this account, as a night does
    #[arg(long, conflicts_with = "force")]
    unattended: bool,
    /// Never power-cycle a host that hangs, for example because it runs a store that deposed did not set up
    #[arg(long)]
    no_power_cycle: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) fn main(args: &Args) -> Result<u8, Failure> {
    let Some(hosts) = Hosts::choose(&args.cluster, None, None, &super::note)? else {
        return Err(Failure::usage(anyhow!("name the cluster to heal with --cluster")));
    };
    let if_in_use =
        if args.force { IfInUse::Force } else { IfInUse::Wait(args.wait.unwrap_or_default()) };
    let options = HealOptions { if_in_use, may_power_cycle: !args.no_power_cycle };
    let healings = heal_and_show(
        &runner::healer(args.unattended),
        &hosts.nodes,
        (!args.dry_run).then_some(options),
    )?;
    Ok(if healings.values().all(Result::is_ok) { exit::VALID } else { exit::INFRASTRUCTURE })
}

/// Heals the nodes, and prints a line for each. Without `options`, it only prints what it would do.
pub(super) fn heal_and_show(
    claimant: &Claimant,
    nodes: &[NodeSpec],
    options: Option<HealOptions>,
) -> Result<Healings, Failure> {
    let runtime = tokio::runtime::Runtime::new().map_err(Failure::infrastructure)?;
    let healings = match options {
        None => runtime.block_on(runner::preview_heal(claimant, nodes)),
        Some(options) => {
            runtime.block_on(runner::heal(claimant, nodes, options, &stderr_events()))?
        }
    };
    out(&lines(healings.iter().map(|(node, result)| match (result, options) {
        (Ok(healing), None) => format!("{node}  {}", describe_plan(healing)),
        (Ok(healing), Some(_)) => format!("{node}  {}", describe_result(healing)),
        (Err(error), None) => format!("{node}  cannot be inspected: {error}"),
        (Err(error), Some(_)) => format!("{node}  NOT healed: {error}"),
    })))?;
    Ok(healings)
}

fn listed(verb: &str, names: &[String]) -> Option<String> {
    (!names.is_empty()).then(|| format!("{verb} {}", names.join(", ")))
}

fn describe_result(healing: &Healing) -> String {
    let mut parts = vec!["healed".to_owned()];
    parts.extend(listed("removed", &healing.removed));
    parts.extend(listed("undid", &healing.faults));
    parts.extend(healing.is_powered_on.then(|| "powered it on".into()));
    parts.join("; ")
}

fn describe_plan(healing: &Healing) -> String {
    let mut parts = Vec::from_iter(healing.claims.clone());
    if healing.is_powered_on {
        let action =
            if healing.may_be_power_cycled { "POWER-CYCLED or powered on" } else { "powered on" };
        parts.push(format!(
            "does not answer, and would be {action}; its leftovers cannot be listed"
        ));
    }
    parts.extend(listed("would undo", &healing.faults));
    // A run that is still going removes its own store.
    let removal = if healing.claims.is_some() {
        "would stop and remove what is then left of"
    } else {
        "would stop and remove"
    };
    parts.extend(listed(removal, &healing.removed));
    if parts.is_empty() { "nothing to do".into() } else { parts.join("; ") }
}
