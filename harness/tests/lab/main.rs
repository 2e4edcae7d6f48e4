//! Tests on real labs. They need root, and each starts its own lab.
#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests fail by panicking, and show figures"
)]

mod crash;
mod detached;
mod install;
mod isolation;
mod library;

mod machines;
mod support;
