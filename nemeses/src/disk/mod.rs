//! Disk faults. They act only on a data directory that deposed created or was handed.

mod damage;
mod full;
mod io;
mod power_loss;
mod triggered_power_loss;

use deposed_history::disturbance::Disk;

use self::power_loss::{Loss, PowerLoss};
use crate::kind::{Built, Exclusion, FaultArgs, NemesisKind as Kind, Usage};
use crate::node_fault::adapt;
use crate::process::trace;

pub(crate) fn kinds() -> Vec<Kind> {
    let mut wipe = Kind::new("wipe", "delete the data of a minority of nodes", damage::wipe);
    wipe.arguments.retain(|(target, _)| !matches!(*target, "majority" | "all"));
    let kinds = [
        Kind::new("disk-power-loss", "kill the store and discard its unsynced writes", |args| {
            power_loss(Loss::Total, args)
        })
        .causing(Disk::LosesUnsynced)
        .used_as(Usage::AnyNodes)
        .taking_trigger(),
        Kind::new(
            "partial-power-loss",
            "kill the store and discard some unsynced writes",
            |args| power_loss(Loss::Partial, args),
        )
        .causing(Disk::LosesUnsynced)
        .used_as(Usage::AnyNodes)
        .taking_trigger(),
        Kind::new("torn-write", "kill the store in the middle of a write", trace::torn_write)
            .causing(Disk::LosesUnsynced)
            .used_as(Usage::AtCrashPoints)
            .taking_trigger()
            .excluding(Exclusion::NodesAndTracer),
        Kind::new("failed-call", "fail one file operation of the store", trace::failed_call)
            .with_options(&trace::FAILURES)
            .causing(Disk::Failing)
            .used_as(Usage::AtCrashPoints)
            .taking_trigger()
            .excluding(Exclusion::NodesAndTracer),
        Kind::new("disk-full", "fill the store's file system", |args| {
            adapt(full::DiskFull, args, args.argument)
        })
        .causing(Disk::Failing),
        Kind::new("disk-error", "fail the store's reads, writes or fsyncs with EIO", io::errors)
            .with_options(&io::OPERATIONS)
            .causing(Disk::Failing)
            .excluding(Exclusion::NodesAndTracer),
        Kind::new("slow-disk", "delay the store's fsyncs", io::latency)
            .with_options(&[("500ms", "the delay of each fsync")])
            .causing(Disk::Slow)
            .excluding(Exclusion::NodesAndTracer),
        Kind::new("corrupt", "flip a bit in a data file, or truncate one", damage::corrupt)
            .with_options(&damage::OPTIONS)
            .causing(Disk::Corrupted)
            .used_as(Usage::Damage),
        wipe.with_options(&damage::WIPE_OPTIONS)
            .causing(Disk::Wiped)
            .used_as(Usage::Erasure(damage::WIPE_OPTIONS[0].0)),
    ];
    kinds.map(Kind::destructive).into()
}

fn power_loss(loss: Loss, args: &FaultArgs<'_>) -> Built {
    match args.trigger {
        Some(trigger) => triggered_power_loss::build(loss, trigger, args),
        None => adapt(PowerLoss(loss), args, args.argument),
    }
}
