//! Checkers for transactional isolation.
//!
//! - [`ListAppend`]: appends to and reads of lists. Reads reveal the version order.
//! - [`RwRegister`]: writes and reads of registers. The version order must be searched for.
//! - [`LongFork`]: all readers must observe independent writes in the same order.
//!
//! The first two decode the history (`txns`), build Adya's graph of ww, wr and rw dependencies and
//! look for cycles (`dependencies`). If that does not decide the requested level (`levels`), they
//! search for a valid order (`order`). Each anomaly has a certificate (`witness`), which
//! independent code checks against the raw history (`verify`) before it is reported. Anomalies and
//! levels have the same names as in Elle.

mod dependencies;
mod levels;
mod list_append;
mod long_fork;
mod order;
mod report;
mod rw_register;
#[cfg(test)]
mod tests;
mod txns;
mod verify;
mod witness;

pub(crate) use levels::anomaly_named;
pub use levels::{Boundary, Consistency, UnknownLevel, boundary};
pub use list_append::ListAppend;
pub use long_fork::LongFork;
pub use rw_register::RwRegister;
pub use witness::explain::txn_text;
