//! The list of nodes and their login settings, from `cluster.toml`, flags and the SSH configuration.
//!
//! All errors are reported together, before any connection is made.

mod args;
mod bastion;
mod cluster_file;
mod environment;
mod node_spec;
mod resolve;
mod secret;
mod settings;
mod ssh_config;
#[cfg(test)]
mod tests;

pub use args::ClusterArgs;
pub use environment::ControllerEnv;
pub use node_spec::{ClockOwner, HostKeyPolicy, NodeSpec, PowerCommands, Proxy, SshHost, Sudo};
pub use resolve::{Inventory, InventoryError};
pub use secret::{LiteralSecretError, Secret, SecretSource};
