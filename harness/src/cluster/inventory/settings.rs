//! One layer of optional node settings.

use std::net::IpAddr;
use std::path::PathBuf;

use deposed_core::OrchestratorAccess;

use super::{ClockOwner, HostKeyPolicy, PowerCommands, SecretSource, Sudo};

/// The value of `ssh_config` that ignores OpenSSH's configuration.
pub(super) const NO_SSH_CONFIG: &str = "none";

/// The settings in a node's table, or at the top of `cluster.toml`.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Settings {
    /// One table for each node. The settings outside of them apply to all nodes.
    #[serde(default)]
    pub(super) nodes: Vec<Settings>,
    /// The node's name in faults and reports. The default is `addr`.
    pub(super) name: Option<String>,
    /// The node's address or host name for peers. The default is `name`.
    pub(super) addr: Option<String>,
    /// The node's address for SSH. The default is `addr`.
    pub(super) ssh_addr: Option<String>,
    /// The node's address for clients. The default is `addr`.
    pub(super) client_addr: Option<String>,
    /// A command that runs its last argument on the node, in place of SSH.
    pub(super) command: Option<String>,
    /// The SSH login. The default is `root`.
    pub(super) user: Option<String>,
    /// The SSH port.
    pub(super) port: Option<u16>,
    /// A private key, tried before the agent and `~/.ssh/id_*`.
    pub(super) key: Option<PathBuf>,
    /// The passphrase of that key.
    pub(super) key_passphrase: Option<SecretSource>,
    /// The password of the login.
    pub(super) password: Option<SecretSource>,
    /// Whether commands run through sudo.
    pub(super) sudo: Option<Sudo>,
    /// The password for sudo. The default is `password`.
    pub(super) sudo_password: Option<SecretSource>,
    /// The policy for checking host keys.
    pub(super) host_keys: Option<HostKeyPolicy>,
    /// A known-hosts file to use instead of OpenSSH's.
    pub(super) known_hosts: Option<PathBuf>,
    /// The OpenSSH configuration to honour, or `none`. The default is `~/.ssh/config`.
    pub(super) ssh_config: Option<PathBuf>,
    /// An OpenSSH user certificate. The default is `KEY-cert.pub`.
    pub(super) certificate: Option<PathBuf>,
    /// Comma-separated bastions, or `none`.
    pub(super) proxy_jump: Option<String>,
    /// A command that is connected to the SSH server, with `%h`, `%p` and `%r`.
    pub(super) proxy_command: Option<String>,
    /// Commands that switch the node's power.
    pub(super) power: Option<PowerCommands>,
    /// Whether clock faults may set the system clock.
    pub(super) clock: Option<ClockOwner>,
    /// The network interface that has `addr`, for stores that ask for it.
    pub(super) interface: Option<String>,
    /// An address on the nodes' network that nothing uses, for stores that move a virtual IP.
    pub(super) spare_addr: Option<IpAddr>,
    /// The control socket of the node's lab. `deposed lab up` sets it.
    pub(super) lab_socket: Option<PathBuf>,
    /// The orchestrator that runs containers on the nodes.
    pub(super) orchestrator: Option<OrchestratorAccess>,
}

impl Settings {
    /// Fills unset values from a layer of lower precedence.
    pub(super) fn over(self, below: &Self) -> Self {
        let below = below.clone();
        // The two kinds of proxy are alternatives, so either overrides both.
        let (proxy_jump, proxy_command) = match (self.proxy_jump, self.proxy_command) {
            (None, None) => (below.proxy_jump, below.proxy_command),
            own => own,
        };
        Self {
            proxy_jump,
            proxy_command,
            certificate: self.certificate.or(below.certificate),
            power: self.power.or(below.power),
            user: self.user.or(below.user),
            port: self.port.or(below.port),
            key: self.key.or(below.key),
            key_passphrase: self.key_passphrase.or(below.key_passphrase),
            password: self.password.or(below.password),
            sudo: self.sudo.or(below.sudo),
            sudo_password: self.sudo_password.or(below.sudo_password),
            host_keys: self.host_keys.or(below.host_keys),
            known_hosts: self.known_hosts.or(below.known_hosts),
            ssh_config: self.ssh_config.or(below.ssh_config),
            clock: self.clock.or(below.clock),
            interface: self.interface.or(below.interface),
            spare_addr: self.spare_addr.or(below.spare_addr),
            lab_socket: self.lab_socket.or(below.lab_socket),
            orchestrator: below.orchestrator,
            ..self
        }
    }

    /// Maps every path through `path`.
    pub(super) fn with_paths(mut self, path: &dyn Fn(PathBuf) -> PathBuf) -> Self {
        self.nodes = self.nodes.into_iter().map(|node| node.with_paths(path)).collect();
        self.key = self.key.map(path);
        self.certificate = self.certificate.map(path);
        self.known_hosts = self.known_hosts.map(path);
        self.ssh_config = self
            .ssh_config
            .map(|file| if file.as_os_str() == NO_SSH_CONFIG { file } else { path(file) });
        self.lab_socket = self.lab_socket.map(path);
        if let Some(OrchestratorAccess { kubeconfig, program, .. }) = &mut self.orchestrator {
            // The commands that use them run in the description's directory.
            for file in [kubeconfig, program].into_iter().flatten() {
                let mapped = path(std::mem::take(file));
                *file = std::path::absolute(&mapped).unwrap_or(mapped);
            }
        }
        for secret in [&mut self.key_passphrase, &mut self.password, &mut self.sudo_password] {
            if let Some(SecretSource::File(file)) = secret {
                *file = path(std::mem::take(file));
            }
        }
        self
    }
}
