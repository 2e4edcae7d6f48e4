//! `deposed heal`: removes the faults and the stores that runs have left on a cluster.

use std::time::Duration;

use anyhow::anyhow;

use super::duration;
use super::hosts::Hosts;
use super::output::{lines, out, stderr_events};
use crate::cluster::inventory::ClusterArgs;
use crate::runner::IfInUse;
use crate::{Failure, exit, runner};

/// Power a cluster on, and remove every fault and every store that runs have left there.
///
/// Each node keeps a record of what deposed has done to it, so this needs nothing from the run. It only
/// undoes deposed's own changes and is safe to repeat. It refuses a cluster that a live run is using.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Wait for at most this time until no run is in progress
    #[arg(long, value_name = "DURATION", value_parser = duration, conflicts_with = "force")]
    wait: Option<Duration>,
    /// Heal even if a run is in progress; that run then ends without a verdict
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) fn main(args: &Args) -> Result<u8, Failure> {
    let Some(hosts) = Hosts::choose(&args.cluster, None, None)? else {
        return Err(Failure::usage(anyhow!("name the cluster to heal with --cluster")));
    };
    let runtime = tokio::runtime::Runtime::new().map_err(Failure::infrastructure)?;
    let if_in_use =
        if args.force { IfInUse::Force } else { IfInUse::Wait(args.wait.unwrap_or_default()) };
    let healed = runtime.block_on(runner::heal(&hosts.nodes, if_in_use, &stderr_events()))?;
    out(&lines(healed.iter().map(|(node, result)| match result {
        Ok(stores) if stores.is_empty() => format!("{node}  healed"),
        Ok(stores) => format!("{node}  healed; removed {}", stores.join(", ")),
        Err(error) => format!("{node}  NOT healed: {error}"),
    })))?;
    Ok(if healed.values().all(Result::is_ok) { exit::VALID } else { exit::INFRASTRUCTURE })
}
