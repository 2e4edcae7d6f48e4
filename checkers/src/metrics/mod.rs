//! Checkers that measure a history: operation outcomes, availability and read staleness.

mod availability;
mod staleness;
mod stats;

pub use availability::Availability;
pub use staleness::Staleness;
pub use stats::Stats;
