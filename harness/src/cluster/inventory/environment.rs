//! The controller's environment: home directory, variables and SSH agent.

use std::path::{Path, PathBuf};

/// A function that looks up an environment variable.
type Lookup = Box<dyn Fn(&str) -> Option<String>>;

/// The inputs to an inventory that come from the controller's environment.
pub struct ControllerEnv {
    /// The expansion of `~`.
    pub home: PathBuf,
    /// The default OpenSSH configuration file.
    pub ssh_config: Option<PathBuf>,
    /// The socket of an SSH agent.
    pub agent: Option<PathBuf>,
    /// Looks up an environment variable.
    pub env: Lookup,
}

impl ControllerEnv {
    /// Returns the environment of this process.
    pub fn here() -> Self {
        let home = std::env::home_dir().unwrap_or_else(|| PathBuf::from("/"));
        Self {
            ssh_config: Some(home.join(".ssh/config")),
            home,
            agent: std::env::var_os("SSH_AUTH_SOCK").map(PathBuf::from),
            env: Box::new(|name| std::env::var(name).ok()),
        }
    }

    /// Expands `~` and resolves a relative path against `base`.
    pub(super) fn path(&self, written: &Path, base: &Path) -> PathBuf {
        match written.strip_prefix("~") {
            Ok(rest) => self.home.join(rest),
            Err(_) => base.join(written),
        }
    }
}
