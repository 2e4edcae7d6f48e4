//! Adya's dependency graph between transactions: its edges, and the cycles that are anomalies.

pub(super) mod anti_dependencies;
pub(super) mod cycles;
pub(super) mod events;
pub(super) mod facts;
pub(super) mod timing;
