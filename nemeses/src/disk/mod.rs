//! Disk faults. They act only on a data directory that deposed created or was handed.

mod damage;
mod full;
mod io;
mod power_loss;
mod triggered_power_loss;

use deposed_history::PointCall;
use deposed_history::disturbance::Disk;

use self::power_loss::{Loss, PowerLoss};
use crate::kind::{Built, FaultArgs, NemesisKind as Kind};
use crate::node_fault::adapt;
use crate::process::trace;

/// The option with which `wipe` starts its node even if the others lack writes that it had.
pub const WIPE_AT_ONCE: &str = damage::WIPE_OPTIONS[0].0;

/// The reason why a container has no faults of its file system or of its files at rest.
pub(crate) const FOREIGN_VOLUME: &str =
    "deposed does not change a volume that belongs to an orchestrator";

pub(crate) fn kinds() -> Vec<Kind> {
    let mut wipe = Kind::new("wipe", "delete the data of a minority of nodes", damage::wipe);
    wipe.targets.retain(|(target, _)| !matches!(*target, "majority" | "all"));
    let kinds = [
        Kind::new("disk-power-loss", "kill the store and discard its unsynced writes", |args| {
            power_loss(Loss::Total, args)
        })
        .causing(Disk::LosesUnsynced)
        .on_any_nodes()
        .not_in_containers(FOREIGN_VOLUME)
        .taking_trigger(),
        Kind::new(
            "partial-power-loss",
            "kill the store and discard some unsynced writes",
            |args| power_loss(Loss::Partial, args),
        )
        .causing(Disk::LosesUnsynced)
        .on_any_nodes()
        .not_in_containers(FOREIGN_VOLUME)
        .taking_trigger(),
        Kind::new("torn-write", "kill the store in the middle of a write", trace::torn_write)
            .causing(Disk::LosesUnsynced)
            .only_at(&[PointCall::Write]),
        Kind::new("failed-call", "fail one file operation of the store", trace::failed_call)
            .with_options(&trace::FAILURES)
            .causing(Disk::Failing)
            .only_at(&trace::calls_that_can_fail()),
        Kind::new("disk-full", "fill the store's file system", |args| adapt(full::DiskFull, args))
            .not_in_containers(FOREIGN_VOLUME)
            .causing(Disk::Failing),
        Kind::new("disk-error", "fail the store's reads, writes or fsyncs with EIO", io::errors)
            .with_options(&io::OPERATIONS)
            .causing(Disk::Failing)
            .tracing(),
        Kind::new("slow-disk", "delay the store's fsyncs", io::latency)
            .with_options(&[("500ms", "the delay of each fsync")])
            .causing(Disk::Slow)
            .tracing(),
        Kind::new("corrupt", "flip a bit in a data file, or truncate one", damage::corrupt)
            .with_options(&damage::OPTIONS)
            .not_in_containers(FOREIGN_VOLUME)
            .causing(Disk::Corrupted),
        wipe.with_options(&damage::WIPE_OPTIONS)
            .not_in_containers(FOREIGN_VOLUME)
            .causing(Disk::Wiped),
    ];
    kinds.map(Kind::destructive).into()
}

fn power_loss(loss: Loss, args: &FaultArgs<'_>) -> Built {
    match &args.spec.trigger {
        Some(trigger) => triggered_power_loss::build(loss, trigger, args),
        None => adapt(PowerLoss(loss), args),
    }
}
