//! The verdict of a validation, which follows from the results of its trials.
//!
//! A trial is evidence for the guarantees that held in it. Whatever it could not judge is in doubt for the faults
//! of that experiment, until playing it again has settled that.

mod doubts;
mod judgement;
mod needs;
mod survivals;
mod table;
#[cfg(test)]
mod tests;

pub use crate::column::Column;
pub use crate::injected::Injected;
pub use doubts::{
    TrialGap, follows_outage, is_convicted_in, is_replay_for, is_starved, open_gaps, recurs_in,
    tries_in,
};
pub use judgement::{
    CheckedTrial, Judgement, Scope, UnfilledEntry, UnplayedBaseline, verdict_of_trial,
};
pub use needs::FaultsNeeded;
pub use table::{EntryResult, GuaranteeTable, Row};
