//! Specialized algorithms for registers, the most common model: the zone algorithm for unique
//! values, a portfolio of searches for repeated ones, and the measurement of read lag.

mod automaton;
pub(super) mod checker;
mod compact;
pub(super) mod diagnosis;
mod explain;
mod frontier;
mod layer;
mod operation;
mod portfolio;
mod proof;
pub(super) mod read_lag;
mod shorten;
pub(super) mod versions;
mod zone;

pub(super) use automaton::{RegisterAutomaton, searchable};
pub(super) use compact::{Compact, compact};
pub(super) use frontier::frontier;
pub(super) use operation::{CompactOp, F};
pub(super) use proof::{Proof, prove};
pub(super) use zone::{Zone, zone};
