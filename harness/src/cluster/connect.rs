//! Combines a node's SSH connection with the control of its machine.

use deposed_core::RemoteError;

use super::inventory::NodeSpec;
use super::machine::machine_control;
use super::ssh::SshRemote;

/// Connects to a node and attaches its machine control, if the inventory provides one.
///
/// # Errors
/// As [`SshRemote::connect`].
pub async fn connect_node(spec: &NodeSpec) -> Result<SshRemote, RemoteError> {
    SshRemote::new(spec, machine_control(spec)).connected().await
}
