//! Relates the polls of the primaries to the writes that clients saw acknowledged.

mod claims;
mod epochs;
mod groups;
#[cfg(test)]
#[path = "tests/script.rs"]
pub(crate) mod script;
mod writes;

pub use claims::DoubleClaim;
pub(crate) use claims::double_claims;
pub use epochs::EpochRegression;
pub(crate) use epochs::epoch_regressions;
pub(crate) use groups::GroupWrites;
pub(crate) use writes::{AcknowledgedWrite, acknowledged_writes, writes_through_successor};
