//! `deposed validate`: a search for a store's bugs that needs only its description. See
//! `docs/validate.md`.
//!
//! A validation is a list of runs, called trials, in one [directory](dir). The first play the
//! [floor], and most others are [walks](walk).
//! Workers, which the suite runner starts, repeat three steps: read the trials so far, let the
//! [search] choose the next, and run it on a new deployment. The search, the [ledger], the
//! [findings] and the [scorecard] are pure functions of that list, so there is no other state to
//! resume from.

mod alternatives;
mod avoidance;
pub(crate) mod dir;
pub(crate) mod findings;
pub(crate) mod floor;
mod follow_up;
mod layout;
mod ledger;
pub(crate) mod scorecard;
pub(crate) mod search;
pub(crate) mod store;
mod symptom;
#[cfg(test)]
mod tests;
mod timers;
pub(crate) mod trial;
mod walk;
pub(crate) mod worker;
