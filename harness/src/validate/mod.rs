//! `deposed validate`: a search for a store's bugs that needs only its description. See
//! `docs/validate.md`.
//!
//! A validation is a list of short runs, called trials, in one [directory](dir). Workers, which the
//! suite runner starts, each keep a deployment and repeat three steps: read the trials so far, let
//! the [search] choose the next, and run it. The search, the [findings] and the [scorecard] are pure
//! functions of that list, so there is no other state to resume from.

pub(crate) mod dir;
mod episodes;
pub(crate) mod findings;
mod follow_up;
mod random;
pub(crate) mod scorecard;
pub(crate) mod search;
pub(crate) mod store;
mod survey;
mod sweep;
#[cfg(test)]
mod tests;
pub(crate) mod trial;
pub(crate) mod worker;
