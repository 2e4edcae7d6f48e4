//! Process faults: kill and pause.

pub(crate) mod kill;
pub(crate) mod stop;
pub(crate) mod supervisor;
