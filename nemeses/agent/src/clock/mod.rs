//! Clock faults, for selected processes or for a whole machine.

mod cell;
mod change;
mod process;
pub(crate) mod system;
pub mod vdso;

pub use cell::{ClockCell, Setting, now_ns};
pub use change::ClockChange;
pub use process::Clock;
