//! The fully resolved settings of one node.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use clap::ValueEnum;
use deposed_core::{Node, OrchestratorAccess};
use serde::Deserialize;

use super::Secret;

/// The policy for checking SSH host keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum HostKeyPolicy {
    /// Require the key to be in a known-hosts file.
    #[default]
    Strict,
    /// Record unknown keys, but refuse changed ones.
    AcceptNew,
    /// Accept any key.
    Off,
}

/// Whether commands on a node run through sudo.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Sudo {
    /// Use sudo unless the login user is root.
    #[default]
    Auto,
    /// Run commands as the login user.
    None,
}

/// Whether clock faults may set a node's system clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClockOwner {
    /// The node has its kernel to itself, so the clock may be set.
    Own,
    /// Clock faults affect only the store's processes.
    #[default]
    Shared,
}

/// Shell commands that switch a node's power. They run on the controller, with the node's name in
/// `DEPOSED_NODE`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PowerCommands {
    /// Cuts the power without a clean shutdown.
    pub off: String,
    /// Switches the power on. It need not wait for the boot.
    pub on: String,
    /// Whether `deposed heal`, and so a night, may switch a host off and on once if it does not answer.
    #[serde(default)]
    pub cycle_if_hung: bool,
}

/// An indirect route to an SSH server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proxy {
    /// A bastion, which may have a proxy of its own.
    Jump(Box<SshHost>),
    /// A shell command whose stdin and stdout are connected to the server.
    Command(String),
}

/// The address and credentials of an SSH server: a node or a bastion.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SshHost {
    /// The host name or address. With a proxy, the proxy resolves it.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The route to the server, unless it is reached directly.
    pub proxy: Option<Proxy>,
    /// The login user.
    pub user: String,
    /// Explicitly configured private keys, which are tried first.
    pub keys: Vec<PathBuf>,
    /// User certificates, in addition to the `KEY-cert.pub` beside each key.
    pub certificates: Vec<PathBuf>,
    /// The socket of an SSH agent, which is tried next.
    pub agent: Option<PathBuf>,
    /// The default keys in `~/.ssh`, which are tried after the agent.
    pub fallback_keys: Vec<PathBuf>,
    /// The passphrase of encrypted keys.
    pub key_passphrase: Option<Secret>,
    /// The login password, which is tried last.
    pub password: Option<Secret>,
    /// The host key policy.
    pub host_keys: HostKeyPolicy,
    /// The name to look up in known-hosts files instead of the host and port.
    pub host_key_alias: Option<String>,
    /// Known-hosts files. `accept-new` writes to the first.
    pub known_hosts: Vec<PathBuf>,
}

impl SshHost {
    /// The default SSH port.
    pub const PORT: u16 = 22;
}

/// Formats the route, as in `root@10.0.0.1:22 via ada@gate:22`.
impl fmt::Display for SshHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { user, host, port, .. } = self;
        let host = if host.contains(':') { &format!("[{host}]") } else { host };
        write!(f, "{user}@{host}:{port}")?;
        match &self.proxy {
            Some(Proxy::Jump(bastion)) => write!(f, " via {bastion}"),
            Some(Proxy::Command(_)) => write!(f, " via a proxy command"),
            None => Ok(()),
        }
    }
}

/// A node and everything needed to control it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeSpec {
    /// The node's name, peer address and client address.
    pub node: Node,
    /// The node's SSH server.
    pub ssh: SshHost,
    /// A shell command that runs its last argument on the node as root. It replaces SSH and sudo.
    pub command: Option<String>,
    /// Whether to use sudo.
    pub sudo: Sudo,
    /// The sudo password. Defaults to the login password.
    pub sudo_password: Option<Secret>,
    /// Whether the system clock may be set.
    pub clock: ClockOwner,
    /// Commands that switch the node's power.
    pub power: Option<PowerCommands>,
    /// The control socket of the lab that the node belongs to.
    pub lab_socket: Option<PathBuf>,
    /// The orchestrator of the containers on the node. All nodes of a cluster have the same.
    pub orchestrator: Option<OrchestratorAccess>,
}

impl NodeSpec {
    /// Describes the way to the node for messages. A command is not quoted, since it may contain credentials.
    pub fn route(&self) -> String {
        if self.command.is_some() { "its `command`".into() } else { self.ssh.to_string() }
    }

    /// Creates a spec for `root@addr:22`, without credentials or known hosts.
    pub fn new(name: impl Into<Arc<str>>, addr: IpAddr) -> Self {
        let host = addr.to_string();
        let user = "root".into();
        Self {
            node: Node::new(name, addr),
            ssh: SshHost { host, port: SshHost::PORT, user, ..SshHost::default() },
            command: None,
            sudo: Sudo::Auto,
            sudo_password: None,
            clock: ClockOwner::Shared,
            power: None,
            lab_socket: None,
            orchestrator: None,
        }
    }
}
