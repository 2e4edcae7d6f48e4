//! Starting, controlling and removing labs and their machines.

pub mod control;
pub mod detached;
pub(crate) mod lab;
pub(crate) mod machine;
pub(crate) mod reexec;
pub(crate) mod sweeper;
