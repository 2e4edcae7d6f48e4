//! The entry point of the lab's helper processes, which re-execute the current program.

use super::detached::daemon;
use super::sweeper;
use crate::node::init;

/// Runs the helper named by the first argument and exits; returns if there is none.
///
/// Call this first in `main`: helpers create namespaces, which must precede any other thread.
pub fn run_helper_if_requested() {
    match std::env::args().nth(1).as_deref() {
        Some(init::ARGUMENT) => init::main(),
        Some(daemon::ARGUMENT) => daemon::main(),
        Some(sweeper::ARGUMENT) => sweeper::main(),
        _ => {}
    }
}
