//! Was it right: pure checkers over histories.
//!
//! A [`Checker`] takes an immutable history and a [`Budget`] and returns an [`Analysis`]: a
//! [`Verdict`] and, for anything but `valid`, the [`Anomaly`]s or the [`Undecided`] windows behind it.
//! Nothing here knows tokio, clocks, files or the network; time comes in through the budget.

mod analysis;
mod budget;
mod by_key;
mod distribution;
pub mod fencing;
mod figures;
mod graph;
mod groups;
mod guarantees;
mod interner;
mod invariants;
pub mod linearizable;
mod log_patterns;
mod metrics;
mod parallel;
mod prefix;
#[cfg(test)]
mod random;
mod registry;
pub mod transactions;

pub use analysis::{Analysis, Anomaly, Edge, EdgeKind, Undecided, Verdict};
pub use budget::{Budget, Exhausted};
pub use distribution::Distribution;
pub use fencing::{FENCING_NAMES, Fencing};
pub use figures::{DualLeaderWindow, Figures, Occurrences};
pub use guarantees::Guarantees;
pub use invariants::{Bank, CounterBounds, LeaseExpiry, SetFull, TotalQueue, UniqueIds, Watch};
pub use linearizable::{Linearizable, ModelKind};
pub use log_patterns::{LogMatch, LogPatterns};
pub use metrics::{Availability, Staleness, Stats};
pub use registry::{MODELS, ModelOptions, NamedModel, checker};
pub use transactions::{Consistency, ListAppend, LongFork, RwRegister};

use budget::reservation;
use deposed_history::History;

/// Decides one property of a history.
pub trait Checker: Send + Sync {
    /// Its name, as in `results.json` and on the command line: `linearizable`, `stats`, ...
    fn name(&self) -> &str;

    /// Judges a history. Never panics on any history, however malformed; never blocks for longer
    /// than the budget, by more than a tenth.
    fn check(&self, history: &History, budget: &Budget) -> Analysis;
}
