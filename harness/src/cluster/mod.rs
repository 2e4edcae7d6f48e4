//! Access to the nodes under test: the inventory, SSH, power control and `deposed doctor`.

mod connect;
pub mod doctor;
pub mod inventory;
mod machine;
pub mod ssh;

pub use connect::connect_node;
pub use machine::machine_control;
