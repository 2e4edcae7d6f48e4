//! The command-line flags that select a cluster.

use std::path::{Path, PathBuf};

use super::resolve::{Sources, resolve};
use super::settings::{NodeEntry, Settings};
use super::{ControllerEnv, HostKeyPolicy, Inventory, InventoryError, cluster_file, node_argument};

/// Flags for commands that use a cluster. They override `cluster.toml`, which has all other
/// details of the login.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Cluster")]
pub struct ClusterArgs {
    /// A cluster.toml with nodes and logins [default: $DEPOSED_CLUSTER]
    #[arg(long, value_name = "FILE")]
    pub cluster: Option<PathBuf>,
    /// Nodes as `[NAME=][USER@]HOST[:PORT]`
    ///
    /// With --cluster, these are the names of the nodes to use.
    #[arg(long, value_name = "NODE,…", value_delimiter = ',')]
    pub nodes: Vec<String>,
    /// Private key to log in with
    #[arg(long, value_name = "FILE", hide_short_help = true)]
    pub key: Option<PathBuf>,
    /// Host key checking [default: strict]
    #[arg(long, value_enum, value_name = "POLICY", hide_short_help = true)]
    pub host_keys: Option<HostKeyPolicy>,
}

impl ClusterArgs {
    /// Whether the flags name a cluster at all.
    pub fn name_a_cluster(&self) -> bool {
        self.cluster.is_some() || !self.nodes.is_empty()
    }

    /// Describes the source of the node list: the absolute path of the file, or `--nodes`.
    pub fn origin(&self) -> String {
        let Some(file) = &self.cluster else { return "--nodes".into() };
        std::path::absolute(file).as_ref().unwrap_or(file).display().to_string()
    }

    /// Builds the inventory. Blocks to read files, resolve host names and prompt for secrets.
    ///
    /// # Errors
    /// All mistakes in the flags, `cluster.toml` and the SSH configuration, including host names
    /// that do not resolve and keys that cannot be read.
    pub fn inventory(&self, env: &ControllerEnv) -> Result<Inventory, InventoryError> {
        let mut errors = Vec::new();
        let key = self.key.as_ref().map(|key| env.path(key, Path::new("")));
        let flags = Settings { key, host_keys: self.host_keys, ..Settings::default() };
        let mut sources = Sources { flags, ..Sources::default() };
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
        let words = Vec::from_iter(self.nodes.iter().map(|word| word.trim()));
        if self.cluster.is_some() && !words.is_empty() {
            select(&mut sources.nodes, &words, &mut errors);
        } else {
            for word in words {
                match node_argument::parse(word, "--nodes") {
                    Ok(entry) => sources.nodes.push(entry),
                    Err(error) => errors.push(error),
                }
            }
        }
        sources.errors = errors;
        resolve(sources, env)
    }
}

/// Keeps the nodes that are named, in the order of the file.
fn select(nodes: &mut Vec<NodeEntry>, wanted: &[&str], errors: &mut Vec<String>) {
    fn name(node: &NodeEntry) -> Option<&str> {
        node.name.as_deref().or(node.addr.as_deref())
    }
    let names = Vec::from_iter(nodes.iter().filter_map(name));
    for word in wanted.iter().filter(|word| !names.contains(word)) {
        errors.push(format!("--nodes: there is no node `{word}`; there are {}", names.join(", ")));
    }
    nodes.retain(|node| name(node).is_some_and(|name| wanted.contains(&name)));
}
