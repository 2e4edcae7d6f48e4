//! `deposed validate`: a search for a store's bugs that needs only its description. See
//! `docs/validate.md`.
//!
//! A validation is a list of runs, called trials, in one [directory](dir). The first play the
//! [baseline]. Most others work through the table of [crash_points], or are [walks](walk).
//! Workers, which the suite runner starts, repeat three steps: read the trials so far, let the
//! [search] choose the next, and run it on a new deployment. The search, the [coverage], the
//! [findings] and the [scorecard] are pure functions of that list, so there is no other state to
//! resume from.
//!
//! A [comparison] has the same directory and the same workers. Only its choice of the next trial differs.

mod admission;
mod alternatives;
mod avoidance;
pub(crate) mod baseline;
mod cluster;
pub(crate) mod comparison;
mod controls;
mod coverage;
mod crash_points;
pub(crate) mod dir;
pub(crate) mod findings;
mod probes;
mod reduction;
mod remedy;
pub(crate) mod scorecard;
pub(crate) mod search;
pub(crate) mod store;
mod symptoms;
mod tally;
#[cfg(test)]
mod tests;
mod timers;
pub(crate) mod trial;
mod walk;
pub(crate) mod worker;
