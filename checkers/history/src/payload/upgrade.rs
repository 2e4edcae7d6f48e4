//! The parameters of the `upgrade` fault, and the evidence of a graceful stop.
//!
//! A rolling upgrade is a series of [`Injection`]s on one node each. The injection stops the node, and
//! healing starts it on the other build. A last `hold` event then says whether it runs that build.

use serde::{Deserialize, Serialize};
use strum::Display;

use super::monitor::decode;
use crate::{Injection, Value};

/// The name of the fault that moves nodes from one build of the store to another.
pub const UPGRADE_FAULT: &str = "upgrade";

/// One of the two builds of the store in a run with an upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Display)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum Build {
    /// The build with which the run begins.
    Old,
    /// The build that `--upgrade-to` names.
    New,
}

impl Build {
    /// Returns the other of the two builds.
    #[must_use]
    pub const fn other(self) -> Self {
        match self {
            Self::Old => Self::New,
            Self::New => Self::Old,
        }
    }
}

/// The parameters of one injection of [`UPGRADE_FAULT`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeStep {
    /// The build that the injection's node moves to. The old one means a rollback.
    pub build: Build,
    /// The number of injections that the whole upgrade takes, including any rollback.
    pub steps: usize,
    /// The names of all nodes that run a build of the store.
    pub members: Vec<String>,
}

/// The figures of one node in the evidence of a graceful stop.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopFigures {
    /// Whether a service did not stop in time, and was ended with SIGKILL.
    pub needed_sigkill: bool,
}

impl Injection {
    /// Returns the parameters of the injection, if it is a step of an upgrade.
    pub fn upgrade_step(&self) -> Option<UpgradeStep> {
        (self.fault == UPGRADE_FAULT).then(|| decode(&self.choice))?
    }

    /// Returns the nodes on which a graceful stop had to fall back to SIGKILL.
    pub fn needed_sigkill(&self) -> impl Iterator<Item = &str> {
        let figure = |node: &str| self.evidence.as_ref()?.figures.get(node)?.get("needed_sigkill");
        let nodes = self.nodes.iter().map(String::as_str);
        nodes.filter(move |node| figure(node) == Some(&Value::Bool(true)))
    }
}
