//! The general search for a linearization, and its data structures.

pub(super) mod automaton;
pub(super) mod dfs;
pub(super) mod effort;
pub(super) mod limits;
pub(super) mod model_automaton;
mod remaining;
pub(super) mod slot_set;
pub(super) mod timeline;
pub(super) mod visited;
