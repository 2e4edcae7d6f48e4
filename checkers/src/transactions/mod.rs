//! Checkers for transactional isolation.
//!
//! - [`ListAppend`]: appends to and reads of lists. Reads reveal the version order.
//! - [`RwRegister`]: writes and reads of registers. The version order must be searched for.
//! - [`LongFork`]: all readers must observe independent writes in the same order.
//!
//! The first two decode the history (`txns`), build Adya's graph of ww, wr and rw dependencies and
//! look for cycles (`dependencies`). If that does not decide the requested level (`decision`), they
//! search for a valid order (`order`) or infer more edges (`visibility`, `sessions`). Reads by a
//! predicate are first turned into reads of keys (`predicates`), and `removals` of rows into appends.
//! Each anomaly has a certificate (`witness`), which
//! independent code checks against the raw history (`verify`) before it is reported. Anomalies and
//! levels have the same names as in Elle.
//!
//! In this history each transaction misses the other's append, which is write skew:
//!
//! ```
//! use deposed_checkers::{Budget, Checker, Consistency, ListAppend, Verdict};
//!
//! let history = deposed_history::read_str(
//!     "{:process 0, :type :invoke, :f :txn, :value [[:r :x nil] [:append :y 1]]}
//!      {:process 1, :type :invoke, :f :txn, :value [[:r :y nil] [:append :x 1]]}
//!      {:process 0, :type :ok, :f :txn, :value [[:r :x []] [:append :y 1]]}
//!      {:process 1, :type :ok, :f :txn, :value [[:r :y []] [:append :x 1]]}",
//! )?
//! .history;
//! let check = |consistency| ListAppend { consistency }.check(&history, &Budget::unlimited());
//!
//! assert_eq!(check(Consistency::parse("snapshot-isolation")?).verdict, Verdict::Valid);
//! assert_eq!(check(Consistency::parse("serializable")?).anomalies[0].kind, "G2-item");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod decision;
mod dependencies;
mod direct_anomalies;
mod list_append;
mod long_fork;
mod order;
mod predicates;
mod removals;
mod report;
mod rw_register;
mod sessions;
#[cfg(test)]
mod tests;
mod txns;
mod verify;
mod visibility;
mod witness;

pub use list_append::ListAppend;
pub use long_fork::LongFork;
pub use predicates::READ_RANGE;
pub use removals::REMOVE_ROW;
pub use rw_register::RwRegister;
pub(crate) use rw_register::serial_order;
pub use witness::explain::txn_text;
