//! Disk faults: power loss, a full disk and corrupted files. Failing and slow I/O are the tracer's.

mod contents;
mod damage;
mod filesystem;
mod footprint;
mod full;
mod power_cut;
mod reach;
mod unsynced;

pub use contents::FindInData;
pub use damage::{Corruption, Damage, FileChoice, Remedy};
pub use footprint::Footprint;
pub use full::DiskFull;
pub use power_cut::PowerCut;
pub use reach::Reach;
