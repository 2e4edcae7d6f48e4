//! Finding, minimizing, classifying and explaining witnesses of non-linearizability.

pub(super) mod classify;
mod dependencies;
pub(super) mod explain;
pub(super) mod minimize;
pub(super) mod projection;
pub(super) mod window;
