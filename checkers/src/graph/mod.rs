//! Graphs and graph algorithms shared by the checkers.

mod witness;

pub(crate) use witness::has_cycle;
