//! The scorecard: what `deposed validate` found out about a store, on one page.
//!
//! The analysis judges the trials, and the caller fills in the rest of a
//! [`Scorecard`]. Every output format is a method.

mod card;
mod remedy;
pub(crate) mod review;
mod terminal;
mod title;
pub(crate) mod wording;

pub use card::{
    CrashPointTable, Depth, Failovers, Omission, RemedyResult, SCORECARD_FILE, SCORECARD_SCHEMA,
    Scorecard, ScorecardFinding, table_ids,
};
use deposed_analysis::validation::EntryResult;
