//! Process faults: kill, pause and throttling.

pub(crate) mod kill;
pub(crate) mod slow;
pub(crate) mod stop;
pub(crate) mod supervisor;
