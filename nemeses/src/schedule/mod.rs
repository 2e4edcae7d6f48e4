//! Fault scheduling: when each fault is injected, how long it lasts, and how faults coexist.
//!
//! A run has either one `lane` for each fault, which draws its injections or takes them from a
//! `replay`, or one `scenario`. Both carry out an injection through a `driver`, as do the store's
//! `own_outages`.

pub(crate) mod coordinator;
mod driver;
pub(crate) mod fault;
mod groups;
pub(crate) mod lane;
mod locks;
pub(crate) mod own_outages;
mod replay;
mod restart;
mod rotation;
pub(crate) mod scenario;
mod timed;
pub(crate) mod timing;
