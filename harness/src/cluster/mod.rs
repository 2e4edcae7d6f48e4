//! Access to the nodes under test: the inventory, SSH, claims, power control and `deposed doctor`.

pub(crate) mod claim;
pub(crate) mod containers;
pub mod doctor;
mod hosts;
pub mod inventory;
mod machine;
pub mod ssh;

pub(crate) use hosts::Hosts;
pub use machine::machine_control;
pub(crate) use machine::{is_dark, power_cycle};
