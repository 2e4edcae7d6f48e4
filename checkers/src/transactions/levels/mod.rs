//! The rules by which each [`Consistency`](crate::Consistency) level is decided.

pub(super) mod causal_past;
pub(super) mod decision;
pub(super) mod sessions;
