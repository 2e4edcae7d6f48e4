//! Pure checkers for histories of operations.
//!
//! A [`Checker`] takes a history and a [`Budget`] and returns an [`Analysis`]: a [`Verdict`], with
//! the [`Anomaly`]s behind `invalid` or the [`Undecided`] windows behind `unknown`. [`Guarantees`]
//! say which anomalies are violations. Checkers do no I/O, and read time only through the budget.
//!
//! ```
//! use deposed_checkers::{Budget, ModelOptions, Verdict, checker};
//!
//! let text = "\
//!     {:process 0, :type :invoke, :f :add, :value 1}
//!     {:process 0, :type :ok, :f :add, :value 1}
//!     {:process 1, :type :invoke, :f :read}
//!     {:process 1, :type :ok, :f :read, :value []}";
//! let history = deposed_history::read_str(text)?.history;
//! let set = checker("set-full", &ModelOptions::default())?;
//! let analysis = set.check(&history, &Budget::unlimited());
//! assert_eq!(analysis.verdict, Verdict::Invalid);
//! assert_eq!(analysis.anomalies[0].kind, "lost-element");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod analysis;
mod anomaly;
mod anomaly_kind;
mod budget;
mod by_key;
mod consistency;
mod distribution;
pub mod fencing;
mod figures;
mod graph;
mod guarantees;
mod id;
mod invariants;
pub mod linearizable;
mod metrics;
mod parallel;
mod prefix;
#[cfg(test)]
#[path = "../tests/random/mod.rs"]
mod random;
mod registry;
mod stream;
pub mod transactions;
mod waiving;

pub use analysis::{Analysis, Undecided, Verdict, introduction};
pub use anomaly::{Anomaly, Edge, EdgeKind};
pub use anomaly_kind::AnomalyKind;
pub use budget::{Budget, Exhausted};
pub use consistency::{Consistency, UnknownLevel};
pub use distribution::Distribution;
pub use fencing::{FENCING_ANOMALIES, Fencing};
pub use figures::{Challenges, DualLeaderWindow, Figures, Occurrences};
pub use guarantees::{Guarantee, GuaranteeError, Guarantees, LostDisks, ReplicaCount, Waived};
pub use invariants::{
    Bank, CounterBounds, LastWrite, LeaseExpiry, LogContents, QueueOrder, SetFull, TotalQueue,
    TxnDurability, UniqueIds, Watch,
};
pub use linearizable::{Linearizable, ModelKind, Registers};
pub use metrics::{Staleness, Stats};
pub use registry::{MODELS, ModelError, ModelOptions, NamedModel, checker, model_guarantees};
pub use stream::{Stream, late_commits};
pub use transactions::{ListAppend, LongFork, READ_RANGE, REMOVE_ROW, RwRegister};

use deposed_history::History;

/// Decides one property of a history.
pub trait Checker: Send + Sync {
    /// Returns the name used in `results.json` and reports, such as `linearizable`.
    fn name(&self) -> &str;

    /// Checks a history. Must not panic on malformed input, nor search beyond the budget.
    fn check(&self, history: &History, budget: &Budget) -> Analysis;

    /// Checks a history in which some guarantees are not promised. Their anomalies are counted, and are no
    /// violations. A checker overrides this if a weaker check remains, or if one kind of anomaly can break
    /// different guarantees.
    fn check_without(&self, waived: &Waived, history: &History, budget: &Budget) -> Analysis {
        self.check(history, budget).waive(waived)
    }
}
