//! A second build of the store, and the switch of a node from one build to the other.

use async_trait::async_trait;
use deposed_history::Build;
use serde::{Deserialize, Serialize};

use crate::{BuildChoice, Remote, StoreBuild, SystemError};

/// The build to which a run upgrades the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UpgradePlan {
    /// The value of `--upgrade-to`.
    pub to: BuildChoice,
    /// Derived: the version and checksum of that build.
    pub build: Option<StoreBuild>,
}

impl From<BuildChoice> for UpgradePlan {
    fn from(to: BuildChoice) -> Self {
        Self { to, build: None }
    }
}

/// A system that has two builds of its store on every node. Setup starts the old one.
#[async_trait]
pub trait Upgradable: Send + Sync {
    /// Describes one of the builds. `None` stands for the installed one.
    fn build(&self, build: Build) -> Option<&StoreBuild>;

    /// Makes a node's services and commands use `build` from their next start on, even after a power
    /// loss. Idempotent.
    ///
    /// # Errors
    /// If the node is unreachable, or a file cannot be written.
    async fn select_build(&self, remote: &dyn Remote, build: Build) -> Result<(), SystemError>;

    /// Asks one of the builds on a node for its version, whether or not it is selected.
    ///
    /// # Errors
    /// If the node is unreachable, or the command that prints the version fails.
    async fn build_version(
        &self,
        remote: &dyn Remote,
        build: Build,
    ) -> Result<Option<String>, SystemError>;
}
