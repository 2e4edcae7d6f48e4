//! Network faults: partitions and degraded links.

pub(crate) mod cut;
pub(crate) mod flap;
pub mod netem;
pub mod nfqueue;
