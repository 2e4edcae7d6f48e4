//! `deposed client KIND ADDRESS MILLISECONDS`: the client process for `--clients on-nodes`.

use anyhow::Context;
use deposed_workloads::serve_client;

use super::Failure;
use crate::exit;

/// Serve a registered client over the stdio protocol.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The kind of client
    kind: String,
    /// The address and port to connect to
    addr: String,
    /// The operation timeout in milliseconds
    op_limit_ms: u64,
}

pub(super) fn main(args: &Args, registry: &crate::Registry) -> Result<u8, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("start the asynchronous runtime")
        .map_err(Failure::infrastructure)?;
    let served =
        runtime.block_on(serve_client(&registry.clients, &args.kind, &args.addr, args.op_limit_ms));
    // A blocking read of standard input cannot be cancelled.
    runtime.shutdown_background();
    served.context("serve as a client").map_err(Failure::infrastructure)?;
    Ok(exit::VALID)
}
