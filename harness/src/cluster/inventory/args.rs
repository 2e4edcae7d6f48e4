//! The command-line flags that select a cluster.

use std::path::{Path, PathBuf};

use super::resolve::resolve;
use super::{ControllerEnv, HostKeyPolicy, Inventory, InventoryError, cluster_file};

/// Flags for commands that use a cluster. They override `cluster.toml`, which has all other
/// details of the login.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Cluster")]
pub struct ClusterArgs {
    /// A cluster.toml with nodes and logins [default: $DEPOSED_CLUSTER]
    #[arg(long, value_name = "FILE")]
    pub cluster: Option<PathBuf>,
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
        self.cluster.is_some()
    }

    /// Returns the absolute path of the file, or nothing if there is none.
    pub fn origin(&self) -> String {
        let Some(file) = &self.cluster else { return String::new() };
        std::path::absolute(file).as_ref().unwrap_or(file).display().to_string()
    }

    /// Builds the inventory. Blocks to read files and resolve host names.
    ///
    /// # Errors
    /// The mistakes in the flags, `cluster.toml` and the SSH configuration, including host names
    /// that do not resolve and keys that cannot be read.
    pub fn inventory(&self, env: &ControllerEnv) -> Result<Inventory, InventoryError> {
        let refuse = |error| InventoryError { errors: vec![error] };
        let path = self.cluster.as_ref().ok_or_else(|| refuse("pass --cluster FILE".into()))?;
        let text = std::fs::read_to_string(path)
            .map_err(|error| refuse(format!("{} cannot be read: {error}", path.display())))?;
        let base = path.parent().unwrap_or(Path::new(""));
        let mut file = cluster_file::parse(&text, path)
            .map_err(refuse)?
            .with_paths(&|path| env.path(&path, base));
        for node in &mut file.nodes {
            node.key =
                self.key.as_ref().map(|key| env.path(key, Path::new(""))).or(node.key.take());
            node.host_keys = self.host_keys.or(node.host_keys);
        }
        resolve(&file, path, env)
    }
}
