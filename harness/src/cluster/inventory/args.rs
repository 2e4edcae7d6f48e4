//! The command-line flags that select a cluster.

use std::ffi::OsStr;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;

use super::resolve::{Sources, resolve};
use super::settings::{NodeEntry, Settings};
use super::{
    ControllerEnv, HostKeyPolicy, Inventory, InventoryError, LiteralSecretError, SecretSource,
    Sudo, cluster_file, node_argument,
};

/// Flags for commands that use a cluster. They override `cluster.toml`.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Cluster")]
pub struct ClusterArgs {
    /// A cluster.toml that lists the nodes and their login settings
    #[arg(long, value_name = "FILE", env = "DEPOSED_CLUSTER")]
    pub cluster: Option<PathBuf>,
    /// Nodes as `[NAME=][USER@]HOST[:PORT]`; with --cluster, the names of those to use
    #[arg(long, value_name = "NODE,…", value_delimiter = ',')]
    pub nodes: Vec<String>,
    /// Read nodes from a file, one per line
    #[arg(long, value_name = "FILE")]
    pub nodes_file: Option<PathBuf>,
    /// Login user [default: root]
    #[arg(long)]
    pub user: Option<String>,
    /// Port of the SSH servers [default: 22]
    #[arg(long)]
    pub port: Option<u16>,
    /// Private key to log in with
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// Source of the key's passphrase: env:NAME, file:PATH or prompt
    #[arg(long, value_name = "SOURCE", value_parser = SourceParser)]
    pub key_passphrase: Option<SecretSource>,
    /// Source of the login password: env:NAME, file:PATH or prompt
    #[arg(long, value_name = "SOURCE", value_parser = SourceParser)]
    pub password: Option<SecretSource>,
    /// Whether to use sudo on the nodes [default: auto]
    #[arg(long, value_enum)]
    pub sudo: Option<Sudo>,
    /// Source of the sudo password: env:NAME, file:PATH or prompt [default: the login password]
    #[arg(long, value_name = "SOURCE", value_parser = SourceParser)]
    pub sudo_password: Option<SecretSource>,
    /// Host key checking [default: strict]
    #[arg(long, value_enum, value_name = "POLICY")]
    pub host_keys: Option<HostKeyPolicy>,
    /// Known-hosts file [default: ~/.ssh/known_hosts and the system's]
    #[arg(long, value_name = "FILE")]
    pub known_hosts: Option<PathBuf>,
    /// OpenSSH configuration to honour, or none [default: ~/.ssh/config]
    #[arg(long, value_name = "FILE")]
    pub ssh_config: Option<PathBuf>,
    /// Reach the nodes through these bastions, as with ssh -J
    #[arg(long, value_name = "[USER@]HOST[:PORT],…")]
    pub proxy_jump: Option<String>,
    /// Network interface of the nodes' addresses, for stores that ask for it
    #[arg(long, value_name = "NAME")]
    pub interface: Option<String>,
    /// An unused address on the nodes' network, for stores that move a virtual IP
    #[arg(long, value_name = "ADDRESS")]
    pub spare_addr: Option<IpAddr>,
}

impl ClusterArgs {
    /// Whether the flags name a cluster at all.
    pub fn name_a_cluster(&self) -> bool {
        self.cluster.is_some() || self.nodes_file.is_some() || !self.nodes.is_empty()
    }

    /// Describes the source of the node list.
    pub fn origin(&self) -> String {
        let file = self.cluster.as_ref().or(self.nodes_file.as_ref());
        file.map_or_else(|| "--nodes".to_owned(), |file| file.display().to_string())
    }

    /// Builds the inventory. Blocks to read files, resolve host names and prompt for secrets.
    ///
    /// # Errors
    /// All mistakes in the flags, `cluster.toml` and the SSH configuration, including host names
    /// that do not resolve and keys that cannot be read.
    pub fn inventory(&self, env: &ControllerEnv) -> Result<Inventory, InventoryError> {
        let mut errors = Vec::new();
        let mut sources = Sources { flags: self.settings(env), ..Sources::default() };
        if let Some(path) = &self.cluster {
            match std::fs::read_to_string(path) {
                Ok(text) => {
                    let base = path.parent().unwrap_or(Path::new(""));
                    let file = cluster_file::parse(&text, path);
                    errors.extend(file.errors);
                    sources.defaults = file.defaults.with_paths(|path| env.path(&path, base));
                    sources.nodes = file.nodes;
                    for node in &mut sources.nodes {
                        let own = std::mem::take(&mut node.settings);
                        node.settings = own.with_paths(|path| env.path(&path, base));
                    }
                }
                Err(error) => errors.push(format!("{} cannot be read: {error}", path.display())),
            }
        }
        let words = self.words(&mut errors);
        if self.cluster.is_some() && !words.is_empty() {
            select(&mut sources.nodes, &words, &mut errors);
        } else {
            for (at, word) in &words {
                match node_argument::parse(word, at) {
                    Ok(entry) => sources.nodes.push(entry),
                    Err(error) => errors.push(error),
                }
            }
        }
        sources.ssh_config = match &self.ssh_config {
            Some(none) if none.as_os_str() == "none" => None,
            Some(file) => Some(env.path(file, Path::new(""))),
            None => env.ssh_config.clone().filter(|file| file.exists()),
        };
        sources.errors = errors;
        resolve(sources, env)
    }

    /// Lists the entries of `--nodes` and `--nodes-file`, each with its location.
    fn words(&self, errors: &mut Vec<String>) -> Vec<(String, String)> {
        let mut words: Vec<_> =
            self.nodes.iter().map(|word| ("--nodes".to_owned(), word.trim().to_owned())).collect();
        let Some(file) = &self.nodes_file else { return words };
        match std::fs::read_to_string(file) {
            Ok(text) => {
                for (number, line) in text.lines().enumerate() {
                    let word = line.split('#').next().unwrap_or_default().trim();
                    if !word.is_empty() {
                        words.push((format!("{}:{}", file.display(), number + 1), word.to_owned()));
                    }
                }
            }
            Err(error) => errors.push(format!("{} cannot be read: {error}", file.display())),
        }
        words
    }

    fn settings(&self, env: &ControllerEnv) -> Settings {
        Settings {
            user: self.user.clone(),
            port: self.port,
            interface: self.interface.clone(),
            spare_addr: self.spare_addr,
            key: self.key.clone(),
            key_passphrase: self.key_passphrase.clone(),
            password: self.password.clone(),
            sudo: self.sudo,
            sudo_password: self.sudo_password.clone(),
            host_keys: self.host_keys,
            known_hosts: self.known_hosts.clone(),
            proxy_jump: self.proxy_jump.clone(),
            ..Settings::default()
        }
        .with_paths(|path| env.path(&path, Path::new("")))
    }
}

/// Keeps the nodes that are named, in the order of the file.
fn select(nodes: &mut Vec<NodeEntry>, words: &[(String, String)], errors: &mut Vec<String>) {
    let name = |node: &NodeEntry| node.name.clone().or(node.addr.clone());
    for (at, word) in words {
        if !nodes.iter().any(|node| name(node).as_ref() == Some(word)) {
            let names: Vec<String> = nodes.iter().filter_map(name).collect();
            errors.push(format!("{at}: there is no node `{word}`; there are {}", names.join(", ")));
        }
    }
    nodes.retain(|node| words.iter().any(|(_, word)| name(node).as_ref() == Some(word)));
}

/// Parses a [`SecretSource`] without echoing an invalid value, which may be the secret itself.
#[derive(Clone)]
struct SourceParser;

impl TypedValueParser for SourceParser {
    type Value = SecretSource;

    fn parse_ref(
        &self,
        command: &clap::Command,
        arg: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<SecretSource, clap::Error> {
        value.to_str().unwrap_or_default().parse().map_err(|error: LiteralSecretError| {
            let flag = arg.map(ToString::to_string).unwrap_or_default();
            clap::Error::raw(ErrorKind::ValueValidation, format!("{flag}: {error}\n"))
                .with_cmd(command)
        })
    }
}
