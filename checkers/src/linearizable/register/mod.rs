//! Algorithms for registers, the model of the `register` workload.
//!
//! Values are interned (`operation`). If each is written once, a graph (`precedence`) decides the
//! history, and a cycle becomes a short argument (`proof`, `shorten`, `explain`). Otherwise
//! the general search runs (`automaton`). On top of that, `diagnosis` tells lost writes from stale
//! reads, `weak_reads` checks those that need not be linearizable, and `read_lag` measures how stale reads are.

mod access;
pub(super) mod automaton;
pub(super) mod checker;
mod clusters;
pub(super) mod diagnosis;
mod explain;
mod failed_cas;
pub(super) mod operation;
pub(super) mod precedence;
pub(super) mod proof;
pub(super) mod read_lag;
mod shorten;
pub(super) mod versions;
mod weak_reads;
