//! The user's settings for a store in containers: `[containers]` of `system.toml`, and `[orchestrator]` of
//! `cluster.toml`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use deposed_agent::member::OrchestratorKind;
use serde::{Deserialize, Serialize};

/// The containers of a store that an orchestrator runs. The commands are shell scripts for the controller, and
/// may contain secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Containers {
    /// The program that runs them.
    pub orchestrator: OrchestratorKind,
    /// The Kubernetes namespace or the Compose project to which the description is confined.
    pub namespace: String,
    /// The labels of the members, with commas between. Kubernetes takes any label selector. An engine takes
    /// `KEY` and `KEY=VALUE`, or nothing for the whole project.
    pub selector: String,
    /// The names of the members.
    pub members: Vec<String>,
    /// The store's container in a pod that has several.
    pub container: Option<String>,
    /// The command that brings the store up. Without one, deposed attaches to what is running.
    pub up: Option<String>,
    /// The command that takes it down with its data. It is present exactly if `up` is.
    pub down: Option<String>,
    /// The command that begins a rolling update.
    pub update: Option<String>,
    /// The time limit of each of these commands, and of the wait for the members after `up`.
    pub timeout: Duration,
    /// The Service through which clients go. Without one, each goes to its member.
    pub service: Option<String>,
    /// The containers of the store's operator.
    pub operator: Option<OperatorSelector>,
    /// The image archives to load into a lab.
    pub images: Vec<PathBuf>,
    /// Further files and directories that the commands use, relative to `dir`.
    pub files: Vec<PathBuf>,
    /// The directory in which the commands run. A bundled description has none.
    pub dir: Option<PathBuf>,
}

impl Containers {
    /// The default of [`Self::timeout`].
    pub const TIMEOUT: Duration = Duration::from_secs(300);
    /// The parameter of an injection whose hosts may have had an API server, or the last of the operator.
    pub const UNMANAGED_PARAMETER: &str = "is_unmanaged";
    /// The figure of a cut that ended with its member: the nanoseconds from its first evidence to the last look
    /// that found no leak.
    pub const LEAK_FREE_FIGURE: &str = "leak_free_ns";
    /// The figure by which the healing of a member gives the reason why its container could not be started.
    pub const NOT_STARTED_FIGURE: &str = "not_started";

    /// Lists the commands, each after its key in the description.
    pub fn commands(&self) -> Vec<(String, String)> {
        let all = [("up", &self.up), ("update", &self.update), ("down", &self.down)];
        all.into_iter()
            .filter_map(|(key, command)| Some((format!("containers.{key}"), command.clone()?)))
            .collect()
    }
}

/// Selects the mounts of a container that may hold files of its directory `data`: the innermost one above that, and
/// all below it. If `data` is not known, any may. `target` gives a mount's path in the container.
pub fn data_mounts<'a, T>(
    mounts: &'a [T],
    target: impl Fn(&T) -> &str,
    data: Option<&str>,
) -> Vec<&'a T> {
    let data = Path::new(data.unwrap_or("/"));
    let above = mounts.iter().filter(|&mount| data.starts_with(target(mount)));
    let mut selected = Vec::from_iter(above.max_by_key(|&mount| target(mount).len()));
    for mount in mounts {
        if Path::new(target(mount)).parent().is_some_and(|parent| parent.starts_with(data)) {
            selected.push(mount);
        }
    }
    selected
}

/// The place of a store's operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorSelector {
    /// Its labels, in the form of [`Containers::selector`]. Never empty.
    pub selector: String,
    /// Its namespace or project.
    pub namespace: String,
}

/// A kind of fault that reaches beyond the store's members, and so must be allowed in `cluster.toml`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum Consent {
    /// Faults on a whole host, with every container on it.
    Hosts,
    /// Network faults on a member that is in its host's network.
    HostNetwork,
    /// Faults on the operator, which may manage other stores too.
    Operator,
    /// Faults on the API server.
    ControlPlane,
}

impl Consent {
    /// Every kind, as a lab allows.
    pub const ALL: [Self; 4] = [Self::Hosts, Self::HostNetwork, Self::Operator, Self::ControlPlane];
}

/// The way to a cluster's orchestrator, and the faults that its owner allows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OrchestratorAccess {
    /// The context of `kubectl`. For an engine, its context or connection, or a URL. Never empty.
    pub context: String,
    /// The absolute path of the file that has the context, if it is not the user's usual one.
    pub kubeconfig: Option<PathBuf>,
    /// The absolute path of `kubectl`, `docker` or `podman`, if it is not the one in the `PATH`.
    pub program: Option<PathBuf>,
    /// The kinds of fault that may reach beyond the members.
    pub allow: BTreeSet<Consent>,
    /// The ports of the controller's own servers to which, on the user's word, no client program connects.
    pub unrelated_ports: BTreeSet<u16>,
}
