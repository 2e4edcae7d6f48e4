//! Disk faults. They act only on a data directory that deposed created or was handed.

mod damage;
mod full;
mod io;
mod power_loss;
mod triggered_power_loss;

use deposed_core::FaultFamily;
use deposed_history::FaultImpact;

use self::power_loss::{Loss, PowerLoss};
use crate::kind::{Built, Exclusion, FaultArgs, NemesisKind as Kind, Usage};
use crate::node_fault::adapt;
use crate::process::trace;

pub(crate) fn kinds() -> Vec<Kind> {
    let mut wipe = Kind::new("wipe", "delete the data of a minority of nodes", damage::wipe);
    wipe.arguments.retain(|(target, _)| !matches!(*target, "majority" | "all"));
    let kinds = [
        (
            FaultImpact::Stops,
            Kind::new(
                "disk-power-loss",
                "kill the store and discard its unsynced writes",
                |args| power_loss(Loss::Total, args),
            )
            .causing_outage()
            .used_as(FaultFamily::PowerLoss, Usage::AnyNodes)
            .taking_trigger(),
        ),
        (
            FaultImpact::Stops,
            Kind::new(
                "partial-power-loss",
                "kill the store and discard some unsynced writes",
                |args| power_loss(Loss::Partial, args),
            )
            .causing_outage()
            .used_as(FaultFamily::PowerLoss, Usage::AnyNodes)
            .taking_trigger(),
        ),
        (
            FaultImpact::Stops,
            Kind::new("torn-write", "kill the store in the middle of a write", trace::torn_write)
                .causing_outage()
                .used_as(FaultFamily::PowerLoss, Usage::AtCrashPoints)
                .taking_trigger()
                .excluding(Exclusion::NodesAndTracer),
        ),
        (
            FaultImpact::FailsDisk,
            Kind::new("failed-call", "fail one file operation of the store", trace::failed_call)
                .with_options(&trace::FAILURES)
                .used_as(FaultFamily::Disk, Usage::AtCrashPoints)
                .taking_trigger()
                .excluding(Exclusion::NodesAndTracer),
        ),
        (
            FaultImpact::FailsDisk,
            Kind::new("disk-full", "fill the store's file system", |args| {
                adapt(full::DiskFull, args, args.argument)
            }),
        ),
        (
            FaultImpact::FailsDisk,
            Kind::new(
                "disk-error",
                "fail the store's reads, writes or fsyncs with EIO",
                io::errors,
            )
            .with_options(&io::OPERATIONS)
            .excluding(Exclusion::NodesAndTracer),
        ),
        (
            FaultImpact::None,
            Kind::new("slow-disk", "delay the store's fsyncs", io::latency)
                .with_options(&[("500ms", "the delay of each fsync")])
                .excluding(Exclusion::NodesAndTracer),
        ),
        (
            FaultImpact::CorruptsData,
            Kind::new("corrupt", "flip a bit in a data file, or truncate one", damage::corrupt)
                .with_options(&damage::OPTIONS)
                .used_as(FaultFamily::Damage, Usage::Damage),
        ),
        (
            FaultImpact::CorruptsData,
            wipe.with_options(&damage::WIPE_OPTIONS)
                .used_as(FaultFamily::Damage, Usage::Erasure(damage::WIPE_OPTIONS[0].0)),
        ),
    ];
    let declare = |(impact, kind): (FaultImpact, Kind)| {
        let family =
            if kind.family == FaultFamily::Other { FaultFamily::Disk } else { kind.family };
        Kind { family, ..kind.destructive().with_impact(impact) }
    };
    kinds.map(declare).into()
}

fn power_loss(loss: Loss, args: &FaultArgs<'_>) -> Built {
    match args.trigger {
        Some(trigger) => triggered_power_loss::build(loss, trigger, args),
        None => adapt(PowerLoss(loss), args, args.argument),
    }
}
