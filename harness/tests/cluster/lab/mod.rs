//! Tests of the embedded lab. Each starts its own.

mod crash;
mod detached;
mod install;
mod isolation;
mod library;
mod machines;
