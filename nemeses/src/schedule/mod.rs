//! Fault scheduling: when each fault is injected, how long it lasts, and how faults coexist.

mod groups;
pub(crate) mod lane;
mod locks;
pub(crate) mod preset;
mod replay;
mod restart;
mod rotation;
pub(crate) mod scenario;
pub(crate) mod timing;
