//! `deposed validate`: a search for a store's bugs that needs only its description. See
//! `docs/validate.md`.
//!
//! A validation is a [campaign](crate::campaign) whose strategy is the [search]. Its first trials play the
//! [baseline]. Most others work through the table of [crash_points], or are [walks](walk). The search, the
//! [coverage], the [findings] and the [scorecard] are pure functions of the trials so far.
//!
//! A [comparison] has the same [manifest]. Only its choice of the next trial differs.

mod alternatives;
mod avoidance;
mod baseline;
mod cluster;
mod comparison;
mod controls;
mod coverage;
mod crash_points;
pub(crate) mod execute;
mod findings;
pub(crate) mod manifest;
mod probes;
mod progress;
mod reduction;
mod scorecard;
mod search;
mod store;
mod symptoms;
pub(crate) mod target;
#[cfg(test)]
mod tests;
mod timers;
mod walk;
