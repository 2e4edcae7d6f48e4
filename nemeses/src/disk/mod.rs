//! Disk faults. They act only on a data directory that deposed created or was handed.

mod damage;
mod full;
mod io;
mod power_loss;
mod triggered_power_loss;

use deposed_core::FaultFamily;
use deposed_history::FaultImpact;

use crate::kind::{NemesisKind as Kind, Usage};
use crate::node_fault::adapt;
use crate::target::Target;

const DAMAGE: Usage = Usage::LeftOut("few stores promise to survive damaged or deleted files");

pub(crate) fn kinds() -> Vec<Kind> {
    let wipe = Kind::new("wipe", "delete the data of a minority of nodes", damage::wipe)
        .used_as(FaultFamily::Disk, DAMAGE);
    let kinds = [
        (
            FaultImpact::Stops,
            Kind::new(
                "disk-power-loss",
                "kill the store and discard its unsynced writes",
                |args| match args.trigger {
                    Some(trigger) => triggered_power_loss::build(trigger, args),
                    None => adapt(power_loss::PowerLoss, args, args.argument),
                },
            )
            .causing_outage()
            .used_as(FaultFamily::PowerLoss, Usage::AnyNodes)
            .taking_trigger(),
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
            .with_options(&io::OPERATIONS),
        ),
        (
            FaultImpact::Restarts,
            Kind::new("slow-disk", "delay the store's fsyncs", io::latency)
                .with_options(&[("500ms", "the duration of each fsync")]),
        ),
        (
            FaultImpact::CorruptsData,
            Kind::new("corrupt", "flip a bit in a data file, or truncate one", damage::corrupt)
                .with_options(&damage::OPTIONS)
                .used_as(FaultFamily::Disk, DAMAGE),
        ),
        (FaultImpact::FailsDisk, Kind { arguments: Target::KEYWORDS[..2].to_vec(), ..wipe }),
    ];
    let declare = |(impact, kind): (FaultImpact, Kind)| {
        let family =
            if kind.family == FaultFamily::Other { FaultFamily::Disk } else { kind.family };
        Kind { family, ..kind.destructive().with_impact(impact) }
    };
    kinds.map(declare).into()
}
