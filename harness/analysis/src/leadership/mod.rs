//! Relates the polls of the primaries to the writes that clients saw acknowledged.

mod epochs;
mod groups;
mod overlaps;
#[cfg(test)]
#[path = "tests/script.rs"]
pub(crate) mod script;
mod writes;

pub use epochs::EpochRegression;
pub(crate) use epochs::epoch_regressions;
pub(crate) use groups::GroupWrites;
pub use overlaps::LeaderOverlap;
pub(crate) use overlaps::leader_overlaps;
pub(crate) use writes::{AcknowledgedWrite, acknowledged_writes, writes_through_successor};
