//! What happens to the disk that a store's data is on.

mod damage;
mod filesystem;
mod full;
mod layer;
mod power_cut;

pub use damage::{Corruption, Damage, Damaged};
pub use full::{DiskFull, Filled};
pub use layer::{IoFault, IoKind, Laid, Layer, Troubled};
pub use power_cut::{Cut, PowerCut};
