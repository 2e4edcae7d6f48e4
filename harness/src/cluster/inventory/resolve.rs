//! Merging of settings into [`NodeSpec`]s. In decreasing precedence, they come from flags, a node's
//! table, the top of `cluster.toml` and the OpenSSH configuration.

use std::net::{IpAddr, ToSocketAddrs};
use std::path::Path;

use deposed_agent::procfs;
use deposed_core::Node;
use nix::unistd::{Uid, User};

use super::settings::{NO_SSH_CONFIG, Settings};
use super::ssh_config::{HostConfig, split_paths};
use super::{
    ControllerEnv, HostKeyPolicy, NodeSpec, Proxy, Secret, SecretSource, SshHost, bastion,
};

/// The keys in `~/.ssh` that are tried without being configured.
const DEFAULT_KEYS: [&str; 3] = ["id_ed25519", "id_ecdsa", "id_rsa"];

/// The longest chain of bastions. The limit catches loops in the configuration.
const MAX_HOPS: usize = 8;

/// The nodes of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inventory {
    /// The nodes in the order given. Their names and peer addresses are distinct.
    pub nodes: Vec<NodeSpec>,
    /// Warnings about OpenSSH settings that were ignored.
    pub notes: Vec<String>,
}

/// All errors in the description of a cluster.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the cluster cannot be used:\n  {}", .errors.join("\n  "))]
pub struct InventoryError {
    /// One message per error, each starting with its location.
    pub errors: Vec<String>,
}

/// Resolves the nodes of a file. `path` is for messages.
pub(super) fn resolve(
    file: &Settings,
    path: &Path,
    env: &ControllerEnv,
) -> Result<Inventory, InventoryError> {
    let (errors, notes) = Default::default();
    let mut resolver = Resolver { env, at: String::new(), errors, notes };
    let mut nodes: Vec<NodeSpec> = Vec::new();
    for (index, own) in file.nodes.iter().enumerate() {
        resolver.at = format!("{} nodes[{index}]", path.display());
        let spec = resolver.node(own.clone(), own.clone().over(file));
        let Ok(spec) = spec.map_err(|error| resolver.report(error)) else { continue };
        let Node { name, addr, .. } = &spec.node;
        if nodes.iter().any(|other| other.node.name == *name) {
            resolver.report(format!("duplicate node name `{name}`"));
        } else if let Some(other) = nodes.iter().find(|other| other.node.addr == *addr) {
            resolver.report(format!(
                "{name} has the address of {}, {addr}; `addr` is the address that peers use, and a \
                 shared SSH address belongs in `ssh_addr`",
                other.node.name
            ));
        }
        nodes.push(spec);
    }
    let Resolver { mut errors, notes, .. } = resolver;
    for Node { name, addr, client_addr, .. } in nodes.iter().map(|spec| &spec.node) {
        let mut spares = nodes.iter().filter_map(|spec| spec.node.spare_addr);
        if let Some(spare) = spares.find(|spare| spare == addr || Some(*spare) == *client_addr) {
            errors.push(format!("`spare_addr` must be unused, but {spare} belongs to {name}"));
        }
    }
    errors.dedup();
    if errors.is_empty() { Ok(Inventory { nodes, notes }) } else { Err(InventoryError { errors }) }
}

struct Resolver<'a> {
    env: &'a ControllerEnv,
    /// The location of the node being resolved.
    at: String,
    errors: Vec<String>,
    notes: Vec<String>,
}

impl Resolver<'_> {
    fn report(&mut self, error: String) {
        self.errors.push(format!("{}: {error}", self.at));
    }

    /// Resolves a node from its `own` table, and from all `settings` that apply to it.
    fn node(&mut self, own: Settings, settings: Settings) -> Result<NodeSpec, String> {
        let Settings { name, addr, ssh_addr, client_addr, .. } = own;
        let name = name.or_else(|| addr.clone()).ok_or("has no `name`")?;
        if !is_name(&name) {
            self.report(format!(
                "`{name}` cannot name a node: use letters, digits and . _ : -, starting with a \
                 letter or digit"
            ));
        }
        if let Some(interface) = settings.interface.as_ref().filter(|name| !is_name(name)) {
            self.report(format!("`{interface}` is not the name of a network interface"));
        }
        if let Some(key) = &settings.key
            && let Err(error) = std::fs::File::open(key)
        {
            self.report(format!("key {} cannot be read: {error}", key.display()));
        }
        let alias = ssh_addr.as_ref().or(addr.as_ref()).unwrap_or(&name);
        let mut ssh = self.ssh_host(alias, &settings, Some("root"), 0)?;
        // Without `ssh_addr`, `addr` may be an alias that the SSH configuration expands.
        let addr = lookup(ssh_addr.and(addr).as_ref().unwrap_or(&ssh.host), "addr")?;
        let client_addr = client_addr.map(|host| lookup(&host, "client_addr")).transpose()?;

        let mut secret = |label: &str, source: Option<SecretSource>, own: Option<SecretSource>| {
            let owner = if own.is_some() { &name } else { "all nodes" };
            self.secret(format!("{label} for {owner}"), source?)
        };
        let passphrase = secret("key passphrase", settings.key_passphrase, own.key_passphrase);
        set_passphrase(&mut ssh, passphrase);
        ssh.password = secret("password", settings.password, own.password);
        Ok(NodeSpec {
            sudo_password: secret("sudo password", settings.sudo_password, own.sudo_password),
            node: Node {
                client_addr,
                interface: settings.interface.map(Into::into),
                spare_addr: settings.spare_addr,
                ..Node::new(name, addr)
            },
            ssh,
            command: settings.command,
            sudo: settings.sudo.unwrap_or_default(),
            clock: settings.clock.unwrap_or_default(),
            power: settings.power,
            lab_socket: settings.lab_socket,
            orchestrator: settings.orchestrator,
        })
    }

    /// Resolves a node (`hop` 0) or a bastion. A `default_user` of `None` means the local user.
    fn ssh_host(
        &mut self,
        alias: &str,
        settings: &Settings,
        default_user: Option<&str>,
        hop: usize,
    ) -> Result<SshHost, String> {
        if hop > MAX_HOPS {
            return Err(format!("the bastions form a loop; set `ProxyJump none` for `{alias}`"));
        }
        if settings.port == Some(0) {
            self.report("port 0 is invalid".into());
        }
        let env = self.env;
        let home = &self.env.home;
        let default_file = env.ssh_config.as_ref().filter(|file| file.exists());
        let file = settings.ssh_config.as_ref().or(default_file);
        let config = match file.filter(|file| file.as_os_str() != NO_SSH_CONFIG) {
            Some(file) => HostConfig::query(file, alias, settings.user.as_deref(), default_user)?,
            None => HostConfig::default(),
        };
        self.notes.extend(config.unsupported().map(|key| format!("{alias}: {key} is ignored")));
        let host = config.get("hostname").unwrap_or(alias);
        let user =
            settings.user.as_deref().or(config.get("user")).or(default_user).unwrap_or("root");
        let port =
            settings.port.or_else(|| config.get("port")?.parse().ok()).unwrap_or(SshHost::PORT);
        let port_text = port.to_string();
        let home_text = home.to_string_lossy();
        let uid = Uid::current();
        let local_user =
            User::from_uid(uid).ok().flatten().map(|user| user.name).unwrap_or_default();
        let local_host = procfs::kernel_setting("hostname");
        let tokens = [
            ('h', host),
            ('p', &port_text),
            ('r', user),
            ('n', alias),
            ('k', config.get("hostkeyalias").unwrap_or(alias)),
            ('d', &home_text),
            ('u', &local_user),
            ('i', &uid.to_string()),
            ('l', &local_host),
            ('L', local_host.split('.').next().unwrap_or_default()),
        ];
        let path = |text: &str| env.path(Path::new(&expand(text, &tokens, str::to_owned)), home);
        // OpenSSH skips configured files that do not exist.
        let files = |key| config.all(key).map(path).filter(|file| file.exists());

        let (jump, command, bastion_user) = match (&settings.proxy_jump, &settings.proxy_command) {
            (None, None) => (config.get("proxyjump"), config.get("proxycommand"), None),
            (jump, command) => (jump.as_deref(), command.as_deref(), Some(user)),
        };
        let proxy = match (jump, command) {
            (Some("none"), _) | (_, Some("none")) | (None, None) => None,
            (_, Some(command)) => {
                Some(Proxy::Command(expand(command, &tokens, deposed_core::quote)))
            }
            (Some(chain), _) => {
                let user = if hop == 0 { bastion_user } else { bastion_user.and(default_user) };
                Some(Proxy::Jump(self.bastion(chain, settings, user, hop + 1)?.into()))
            }
        };
        let known_hosts = [
            ("userknownhostsfile", "~/.ssh/known_hosts"),
            ("globalknownhostsfile", "/etc/ssh/ssh_known_hosts"),
        ];
        let known_hosts = known_hosts.into_iter().flat_map(|(key, default)| {
            split_paths(config.get(key).unwrap_or(default)).into_iter().map(path)
        });
        let default_keys = DEFAULT_KEYS.map(|name| home.join(".ssh").join(name));
        Ok(SshHost {
            host: host.into(),
            port,
            proxy,
            user: user.into(),
            keys: settings.key.iter().cloned().chain(files("identityfile")).collect(),
            certificates: settings
                .certificate
                .iter()
                .cloned()
                .chain(files("certificatefile"))
                .collect(),
            // `IdentitiesOnly` is not a reason to skip the agent, which may hold the decrypted key.
            agent: files("identityagent").next().or(env.agent.clone()),
            fallback_keys: default_keys.into_iter().filter(|key| key.exists()).collect(),
            host_keys: settings.host_keys.unwrap_or(match config.get("stricthostkeychecking") {
                Some("false" | "accept-new") => HostKeyPolicy::AcceptNew,
                _ => HostKeyPolicy::Strict,
            }),
            host_key_alias: config.get("hostkeyalias").map(str::to_owned),
            known_hosts: settings
                .known_hosts
                .clone()
                .map_or(known_hosts.collect(), |file| vec![file]),
            ..SshHost::default()
        })
    }

    /// Resolves the last bastion of a comma-separated chain. It inherits the node's key and host
    /// key settings, but is never sent the node's password.
    fn bastion(
        &mut self,
        chain: &str,
        node: &Settings,
        default_user: Option<&str>,
        hop: usize,
    ) -> Result<SshHost, String> {
        let (earlier, last) = chain.rsplit_once(',').unzip();
        let last = last.unwrap_or(chain).trim().trim_start_matches("ssh://");
        let (user, host, port) = bastion::parse(last)?;
        let user = user.map(str::to_owned);
        let proxy_jump = earlier.map(str::to_owned);
        let settings = Settings { user, port, proxy_jump, proxy_command: None, ..node.clone() };
        self.ssh_host(host, &settings, default_user, hop)
    }

    fn secret(&mut self, label: String, source: SecretSource) -> Option<Secret> {
        let secret = source.find(self.env);
        secret.map_err(|reason| self.report(format!("{label}: {reason}"))).ok()
    }
}

fn set_passphrase(host: &mut SshHost, passphrase: Option<Secret>) {
    if let Some(Proxy::Jump(bastion)) = &mut host.proxy {
        set_passphrase(bastion, passphrase.clone());
    }
    host.key_passphrase = passphrase;
}

/// Expands OpenSSH's `%` tokens, passing each value through `escape`.
fn expand(text: &str, tokens: &[(char, &str)], escape: fn(&str) -> String) -> String {
    let parts = text.split("%%").map(|part| {
        tokens.iter().fold(part.to_owned(), |part, (token, value)| {
            part.replace(&format!("%{token}"), &escape(value))
        })
    });
    parts.collect::<Vec<_>>().join("%")
}

fn lookup(host: &str, setting: &str) -> Result<IpAddr, String> {
    let found = (host, 0).to_socket_addrs().ok().and_then(|mut found| found.next());
    found.map(|addr| addr.ip()).ok_or_else(|| {
        format!(
            "`{host}` cannot be resolved on this machine: set `{setting}` to an IP address (a name \
             that only a bastion knows belongs in `ssh_addr`)"
        )
    })
}

fn is_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || ".:_-".contains(c))
}
