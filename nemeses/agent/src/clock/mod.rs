//! Clock faults, for selected processes or for a whole machine.
//!
//! Processes get clocks of their own from a [`Timekeeper`], which does two things. It makes them read
//! the time through code that adds the offsets in a shared page, the clock cell (`vdso/`). And it converts the
//! deadlines that they give to the kernel back to the kernel's time (`deadlines.rs`). A [`Clock`]
//! fault then only changes the cell.

mod cell;
mod change;
mod deadlines;
mod process;
pub(crate) mod system;
mod timekeeper;
mod tracer;
mod vdso;

pub use cell::now_ns;
use cell::{ClockKind, Setting};
pub use change::ClockChange;
pub use process::Clock;
pub use timekeeper::Timekeeper;
