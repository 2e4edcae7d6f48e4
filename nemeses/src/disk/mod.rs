//! Disk faults. They act only on a data directory that deposed created or was handed.

mod damage;
mod full;
mod io;
mod power_loss;

use crate::kind::NemesisKind as Kind;
use crate::node_fault::adapt;
use crate::target::Target;

pub(crate) fn kinds() -> Vec<Kind> {
    let wipe = Kind::new("wipe", "delete the data of a minority of nodes", damage::wipe);
    let kinds = [
        Kind::new("disk-power-loss", "kill the store and discard its unsynced writes", |args| {
            adapt(power_loss::PowerLoss, args, args.argument)
        }),
        Kind::new("disk-full", "fill the store's file system", |args| {
            adapt(full::DiskFull, args, args.argument)
        })
        .excusing_crashes(),
        Kind::new("disk-error", "fail the store's reads, writes or fsyncs with EIO", io::errors)
            .with_options(&io::OPERATIONS)
            .excusing_crashes(),
        Kind::new("slow-disk", "delay the store's fsyncs", io::latency)
            .with_options(&[("500ms", "the duration of each fsync")]),
        Kind::new("corrupt", "flip a bit in a data file, or truncate one", damage::corrupt)
            .with_options(&damage::OPTIONS)
            .excusing_crashes(),
        Kind { arguments: Target::KEYWORDS[..2].to_vec(), ..wipe.excusing_crashes() },
    ];
    kinds.map(Kind::destructive).into()
}
