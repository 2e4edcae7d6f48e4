//! Disk faults: power loss, a full disk, corrupted files, and failing or slow I/O.

mod damage;
mod filesystem;
mod footprint;
mod full;
mod layer;
mod power_cut;
mod reach;
mod unsynced;

pub use damage::{Corruption, Damage, FileChoice, Remedy};
pub use footprint::Footprint;
pub use full::DiskFull;
pub use layer::{IoFault, IoKind, Layer};
pub use power_cut::PowerCut;
pub use reach::Reach;
