//! Access to the nodes under test: the inventory, SSH connections and `deposed doctor`.

pub mod doctor;
pub mod inventory;
pub mod ssh;
