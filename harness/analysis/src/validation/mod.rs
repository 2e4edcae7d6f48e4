//! The verdict of a validation, which follows from the results of its trials.
//!
//! A trial is evidence for the guarantees that held in it, unless it broke one of safety. Whatever it
//! could not judge is in doubt for its faults, so no number of good trials outweighs a bad one.

mod judgement;
mod needs;
mod table;
#[cfg(test)]
mod tests;

pub use crate::column::Column;
pub use crate::injected::Injected;
pub use judgement::{Judgement, Scope, TrialGap, TrialResult, verdict_of_trial};
pub use needs::FaultsNeeded;
pub use table::{CellResult, GuaranteeTable, Row};
