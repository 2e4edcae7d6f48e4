//! The scorecard: what `deposed validate` found out about a store, on one page.
//!
//! The caller folds the results of its trials into a [`GuaranteeTable`] and fills in the rest of a
//! [`Scorecard`]. Every output format is a method.

mod card;
mod comparison;
mod table;
mod terminal;
pub(crate) mod wording;

pub use card::{EpisodeSweep, Finding, Omission, SCORECARD_FILE, SCORECARD_SCHEMA, Scorecard};
pub use comparison::ScorecardComparison;
pub use table::{Cell, GuaranteeTable, Row};
