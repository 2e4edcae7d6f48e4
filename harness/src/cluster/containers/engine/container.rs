//! The containers and volumes of a project, in the fields that Docker and Podman have in common.

use std::collections::BTreeMap;
use std::net::IpAddr;

use deposed_agent::member::ContainerId;
use deposed_core::{OrchestratorError, data_mounts};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::cluster::containers::backend::{HostSighting, Sighting};
use crate::cluster::containers::tool::{QUERY_TIME, Tool};

/// The output of `container inspect`, without the commands and variables, which may hold secrets.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Container {
    pub(super) id: String,
    name: String,
    pub(super) created: String,
    pub(super) state: State,
    config: Config,
    host_config: HostConfig,
    network_settings: NetworkSettings,
    pub(super) mounts: Vec<Mount>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct State {
    pub(super) status: String,
    pub(super) exit_code: i64,
    pub(super) started_at: String,
    pub(super) finished_at: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Config {
    image: String,
    labels: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct HostConfig {
    network_mode: String,
    restart_policy: RestartPolicy,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RestartPolicy {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NetworkSettings {
    /// The path of the network namespace. Docker keeps it after the namespace is gone.
    sandbox_key: String,
    networks: Option<BTreeMap<String, Network>>,
    /// By names such as `2379/tcp`.
    ports: Option<BTreeMap<String, IgnoredAny>>,
}

#[derive(Deserialize)]
struct Network {
    #[serde(default, rename = "IPAddress")]
    v4: String,
    #[serde(default, rename = "GlobalIPv6Address")]
    v6: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Mount {
    /// The volume, or empty for a path of the host.
    pub(super) name: String,
    /// The path on the host, or empty for a tmpfs.
    source: String,
    destination: String,
    #[serde(rename = "RW")]
    is_writable: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Volume {
    pub(super) name: String,
    pub(super) created_at: String,
}

impl Container {
    fn compose_label(&self, name: &str) -> Option<&str> {
        self.config.labels.get(&format!("com.docker.compose.{name}")).map(String::as_str)
    }

    /// Returns the name of its service, with its number if it is not the first replica, or else its own name.
    pub(crate) fn name(&self) -> String {
        match (self.compose_label("service"), self.compose_label("container-number")) {
            (Some(service), None | Some("1")) => service.into(),
            (Some(service), Some(number)) => format!("{service}-{number}"),
            (None, _) => self.name.trim_start_matches('/').into(),
        }
    }

    /// Returns whether it has all labels of a selector, and is not from `compose run`.
    pub(crate) fn matches(&self, selector: &str) -> bool {
        let labels = &self.config.labels;
        let holds = |term: &str| match term.split_once('=') {
            Some((key, value)) => labels.get(key.trim()).is_some_and(|own| own == value.trim()),
            None => term.is_empty() || labels.contains_key(term),
        };
        self.compose_label("oneoff") != Some("True")
            && selector.split(',').map(str::trim).all(holds)
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(&*self.state.status, "running" | "paused" | "stopping")
    }

    pub(crate) fn image(&self) -> &str {
        &self.config.image
    }

    pub(crate) fn tcp_ports(&self) -> Vec<u16> {
        let ports = self.network_settings.ports.iter().flat_map(BTreeMap::keys);
        ports.filter_map(|port| port.strip_suffix("/tcp")?.parse().ok()).collect()
    }

    /// Lists the paths in the container at which it has volumes.
    pub(crate) fn volume_paths(&self) -> Vec<String> {
        let volumes = self.mounts.iter().filter(|mount| !mount.name.is_empty());
        volumes.map(|mount| mount.destination.clone()).collect()
    }

    /// Lists the paths on the host that may hold its directory `data`. If that is not known, any mount counts.
    pub(super) fn data_sources(&self, data: Option<&str>) -> Vec<String> {
        let mut mounts = data_mounts(&self.mounts, |mount| mount.destination.as_str(), data);
        mounts.retain(|mount| mount.is_writable && !mount.source.is_empty());
        mounts.into_iter().map(|mount| mount.source.clone()).collect()
    }

    /// Returns whether its policy is to start it again after it has exited by itself with `code`.
    pub(super) fn restarts_after(&self, code: u8) -> bool {
        match &*self.host_config.restart_policy.name {
            "always" | "unless-stopped" => true,
            "on-failure" => code != 0,
            _ => false,
        }
    }

    fn addresses(&self) -> Vec<IpAddr> {
        let networks = self.network_settings.networks.iter().flat_map(BTreeMap::values);
        networks.flat_map(|network| [network.v4.parse(), network.v6.parse()]).flatten().collect()
    }

    /// Returns the container whose network namespace it is in, unless that is outside the project.
    fn network_owner<'a>(&'a self, project: &'a [Self]) -> Option<&'a Self> {
        let owner = match self.host_config.network_mode.strip_prefix("container:") {
            Some(id) => project.iter().find(|other| other.id == id)?,
            None => self,
        };
        let mode = &owner.host_config.network_mode;
        (mode != "host" && !mode.contains(':')).then_some(owner)
    }

    pub(super) fn sighting(
        &self,
        id: ContainerId,
        host: &HostSighting,
        project: &[Self],
    ) -> Sighting {
        let owner = self.network_owner(project);
        let holder = owner.unwrap_or(self);
        let mut addresses = holder.addresses();
        if holder.host_config.network_mode == "host" {
            addresses.clone_from(&host.addresses);
        } else if !holder.is_running() {
            addresses.clear();
        }
        Sighting {
            name: self.name(),
            container: id,
            host: Some(host.clone()),
            addresses,
            // A stranger's namespace needs the same consent.
            uses_host_network: owner.is_none(),
            is_running: self.is_running(),
            is_leaving: matches!(&*self.state.status, "removing" | "dead"),
            network: holder.is_running().then(|| holder.network_settings.sandbox_key.clone()),
        }
    }
}

/// Returns whether a volume has the random name of one that was created for a single container.
pub(super) fn is_anonymous(volume: &str) -> bool {
    volume.len() == 64 && volume.bytes().all(|c| c.is_ascii_hexdigit())
}

pub(super) fn project_filter(project: &str) -> String {
    format!("--filter=label=com.docker.compose.project={project}")
}

/// Lists all containers of a project, whether they run or not.
pub(in crate::cluster::containers) async fn list(
    tool: &Tool,
    project: &str,
) -> Result<Vec<Container>, OrchestratorError> {
    inspect(tool, &["container", "ls", "--quiet", "--all", &project_filter(project)]).await
}

pub(super) async fn volumes(tool: &Tool, project: &str) -> Result<Vec<Volume>, OrchestratorError> {
    inspect(tool, &["volume", "ls", "--quiet", &project_filter(project)]).await
}

/// Inspects the objects that a `query` lists. Its first word is their kind.
async fn inspect<T: DeserializeOwned>(
    tool: &Tool,
    query: &[&str],
) -> Result<Vec<T>, OrchestratorError> {
    let mut ids = tool.run(query, QUERY_TIME).await?;
    while !ids.trim().is_empty() {
        let mut args = vec![query[0], "inspect"];
        args.extend(ids.split_whitespace());
        let error = match tool.json(&args).await {
            Ok(objects) => return Ok(objects),
            Err(error) => error,
        };
        // One may have been removed in between.
        let present = tool.run(query, QUERY_TIME).await?;
        if ids.split_whitespace().all(|id| present.split_whitespace().any(|other| other == id)) {
            return Err(error);
        }
        ids = present;
    }
    Ok(Vec::new())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn labels_name_and_select_a_container() {
        let with = |labels: Value| -> Container {
            from_value(json!({ "Name": "/own", "Config": { "Labels": labels } })).unwrap()
        };
        let replica = json!({ "com.docker.compose.service": "db", "com.docker.compose.container-number": "2" });
        assert_eq!(with(replica).name(), "db-2");
        let plain = with(json!({ "app": "db" }));
        assert_eq!(plain.name(), "own");
        assert!(plain.matches("") && plain.matches("app, app=db"));
        assert!(!plain.matches("app=web") && !plain.matches("app,tier"));
        assert!(!with(json!({ "com.docker.compose.oneoff": "True" })).matches(""));
    }

    #[test]
    fn data_is_on_its_innermost_mount_or_ends_with_the_container() {
        let mounts = [("/volume", "/data"), ("", "/data/cache")]
            .map(|(source, path)| json!({ "Source": source, "Destination": path, "RW": true }));
        let container: Container = from_value(json!({ "Mounts": mounts })).unwrap();
        let sources = [Some("/data/db"), Some("/data/cache"), Some("/database"), None]
            .map(|data| container.data_sources(data).concat());
        assert_eq!(sources, ["/volume", "", "", "/volume"]);
    }

    #[test]
    fn a_network_is_the_projects_own_only_if_one_of_its_containers_has_made_it() {
        let modes = ["bridge", "container:bridge", "host", "container:host", "container:stranger"];
        let project: [Container; 5] = modes.map(|mode| {
            from_value(json!({ "Id": mode, "HostConfig": { "NetworkMode": mode } })).unwrap()
        });
        let owners = project.each_ref().map(|one| Some(&*one.network_owner(&project)?.id));
        assert_eq!(owners, [Some("bridge"), Some("bridge"), None, None, None]);
    }
}
