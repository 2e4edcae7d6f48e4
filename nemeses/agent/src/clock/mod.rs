//! Clock faults, for selected processes or for a whole machine.
//!
//! Processes get clocks of their own from a [`Timekeeper`], which does three things. It makes them read
//! the time through code that adds the offsets in a shared page, the clock page (`vdso/`). It converts the
//! deadlines that they give to the kernel back to the kernel's time (`deadlines.rs`). And it converts the
//! times that the kernel returns to them (`readings.rs`, `file_times.rs`). A [`Clock`] fault then only
//! changes the page.

mod change;
mod deadlines;
mod file_times;
mod page;
mod process;
mod readings;
pub(crate) mod system;
mod time_field;
mod timekeeper;
mod tracer;
mod vdso;

pub use change::ClockChange;
pub use page::now_ns;
use page::{ClockKind, Setting};
pub use process::Clock;
pub use timekeeper::Timekeeper;

pub use crate::sys::timekeeper::{CLIENTS_TIMEKEEPER, service_timekeeper};
