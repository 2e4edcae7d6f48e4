//! Tests of the agent executable. They need root; the ignored ones boot an emulated machine.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod claim;
mod clock;
mod connection;
mod cut;
mod degrade;
mod disk;
mod image;
mod lifecycle;
mod member;
mod node;
mod ownership;
mod system_clock;
mod trace;
mod virtual_machine;
