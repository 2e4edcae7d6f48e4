//! `deposed heal`: removes the faults that a run has left on a cluster.

use anyhow::anyhow;

use super::hosts::Hosts;
use super::output::{lines, out, stderr_events};
use crate::cluster::inventory::ClusterArgs;
use crate::{Failure, exit, runner};

/// Remove every fault that a run may have left on a cluster.
///
/// Each node keeps a journal of its faults, so this needs nothing from the run. It only undoes
/// deposed's own changes and is safe to repeat. It refuses a cluster that a live run is using.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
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
    let healed = runtime.block_on(runner::heal(&hosts.nodes, args.force, &stderr_events()))?;
    out(&lines(healed.iter().map(|(node, result)| match result {
        Ok(()) => format!("{node}  healed"),
        Err(error) => format!("{node}  NOT healed: {error}"),
    })))?;
    Ok(if healed.values().all(Result::is_ok) { exit::VALID } else { exit::INFRASTRUCTURE })
}
