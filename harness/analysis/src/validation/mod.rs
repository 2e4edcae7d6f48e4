//! The verdict of a validation, which follows from the results of its trials.
//!
//! A trial is evidence that a guarantee holds only if it is `valid`, apart from crashes or stalls that
//! the store got over. Any other can only make a cell or the
//! verdict worse, so no number of good trials outweighs a bad one.

mod injected;
mod judgement;
mod needs;
mod table;
#[cfg(test)]
mod tests;

pub use crate::column::Column;
pub use injected::Injected;
pub use judgement::{Judgement, Scope, Suspicion, TrialResult, verdict_of_trial};
pub use needs::FaultsNeeded;
pub use table::{Cell, GuaranteeTable, Row};
