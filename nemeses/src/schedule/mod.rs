//! Fault scheduling: when each fault is injected, how long it lasts, and how faults coexist.
//!
//! The `executor` plays the experiments of a run, which a scenario gives or which `draw` makes from a list
//! of faults. It carries out each injection through a `driver`, as do the store's `own_outages`.

pub(crate) mod coordinator;
pub(crate) mod draw;
mod driver;
pub(crate) mod executor;
pub(crate) mod fault;
mod groups;
mod locks;
mod operator;
pub(crate) mod own_outages;

mod replacement;
mod restart;
mod rotation;
pub(crate) mod timing;
