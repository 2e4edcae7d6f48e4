//! Process faults: kill, pause, throttling and resource limits.

pub(crate) mod freeze;
pub(crate) mod kill;
pub(crate) mod limit;
pub(crate) mod slow;
pub(crate) mod stop;
pub(crate) mod supervisor;
