//! Kubernetes, through kubectl.

mod actions;
pub(super) mod objects;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{Containers, OrchestratorAccess, OrchestratorError};
use deposed_history::orchestrator::Action;
use futures_util::future::select_all;
use serde_json::{Value, json};
use tempfile::TempDir;

use self::actions::Actions;
use self::watch::{Change, Collection, Objects};
use super::backend::{Backend, Sighting};
use super::tool::{QUERY_TIME, Tool, last_lines};
use super::tracker::Tracker;

/// The kinds that run a store or hold its data. One that is scaled to zero has no pod.
const STORE_KINDS: &str = "pods,persistentvolumeclaims,statefulsets,controllerrevisions,deployments,replicasets,daemonsets";

/// Returns `kubectl` for the named context, to be run in `dir`.
fn kubectl(access: &OrchestratorAccess, dir: Option<&std::path::Path>) -> Tool {
    let kubectl = Tool::new("kubectl", access, dir).arg(format!("--context={}", access.context));
    // The user's proxy cannot be reached from a lab's network.
    let is_lab = access.context == deposed_lab::orchestrator::KUBERNETES_CONTEXT;
    if is_lab { kubectl.env("NO_PROXY", "*") } else { kubectl }
}

/// Removes the cordons that a drain has left on the claimed `hosts`. There are none if the context is an engine's.
pub(crate) async fn remove_cordons(
    access: &OrchestratorAccess,
    hosts: &deposed_core::Cluster,
) -> Result<(), OrchestratorError> {
    if !access.allow.contains(&deposed_core::Consent::Hosts) {
        return Ok(());
    }
    let kubeconfig = access.kubeconfig.clone().map_or_else(usual_kubeconfig, Into::into);
    let kubectl = kubectl(access, None);
    let kubectl = kubectl.env("KUBECONFIG", kubeconfig);
    let list: Value = kubectl.json(&["get", "nodes", "--output=json"]).await.unwrap_or_default();
    for node in list["items"].as_array().into_iter().flatten() {
        let seen = objects::host(node);
        let is_claimed = hosts
            .nodes()
            .any(|host| *host.name == *seen.name || seen.addresses.contains(&host.addr));
        if let Some(patch) = deposed_nemeses::cordon_removal(node).filter(|_| is_claimed) {
            kubectl
                .run(&["patch", "node", &seen.name, "--type=json", "--patch", &patch], QUERY_TIME)
                .await?;
        }
    }
    Ok(())
}

/// The `kubectl` of the description's commands. Only with the flag is a manifest for another namespace refused.
const WRAPPER: &str = r#"#!/bin/sh
case $1 in apply | create | delete | replace) set -- "--namespace=$DEPOSED_NAMESPACE" "$@" ;; esac
PATH=$DEPOSED_PATH
exec kubectl "$@"
"#;

pub(super) struct Kubernetes {
    containers: Containers,
    context: String,
    /// The user's files, in the form of `KUBECONFIG`.
    kubeconfig: OsString,
    kubectl: Tool,
}

impl Kubernetes {
    pub(super) fn new(containers: &Containers, access: &OrchestratorAccess) -> Self {
        let kubeconfig = access.kubeconfig.clone().map_or_else(usual_kubeconfig, Into::into);
        let kubectl = kubectl(access, containers.dir.as_deref())
            .arg(format!("--namespace={}", containers.namespace))
            .env("KUBECONFIG", &kubeconfig)
            .env("HELM_KUBECONTEXT", &access.context)
            .env("HELM_NAMESPACE", &containers.namespace)
            .env_remove("HELM_KUBEAPISERVER")
            .env_remove("KUBERNETES_MASTER");
        Self {
            containers: containers.clone(),
            context: access.context.clone(),
            kubeconfig,
            kubectl,
        }
    }

    async fn pods(&self, namespace: &str, selector: &str) -> Result<Vec<Value>, OrchestratorError> {
        Ok(pods(namespace, selector).list(&self.kubectl).await?.0.into_values().collect())
    }

    async fn get(&self, kinds: &str, selector: &str) -> Result<Vec<Value>, OrchestratorError> {
        let list: Value =
            self.kubectl.json(&["get", kinds, "--selector", selector, "--output=json"]).await?;
        Ok(objects::items(&list["items"]).to_vec())
    }

    fn sighting(&self, pod: &Value) -> Sighting {
        objects::sighting(pod, self.containers.container.as_deref())
    }

    /// Writes the [`WRAPPER`], and a `config` that makes the named context the current one, with the description's
    /// namespace. That only refers to the cluster and the user in the files after it, and so holds no credentials.
    async fn pinning_files(&self) -> Result<TempDir, OrchestratorError> {
        let view: Value =
            self.kubectl.json(&["config", "view", "--minify", "--output=json"]).await?;
        let named = &view["contexts"][0]["context"];
        let namespace = &self.containers.namespace;
        let context =
            json!({"cluster": named["cluster"], "user": named["user"], "namespace": namespace});
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": self.context,
            "contexts": [{"name": self.context, "context": context}],
        });
        let failed = |error| OrchestratorError::new("write a temporary kubeconfig", error);
        let dir = TempDir::with_prefix("deposed-context-").map_err(failed)?;
        for (name, text) in [("config", &*config.to_string()), ("kubectl", WRAPPER)] {
            let file = dir.path().join(name);
            fs::write(&file, text).map_err(failed)?;
            fs::set_permissions(&file, Permissions::from_mode(0o700)).map_err(failed)?;
        }
        Ok(dir)
    }

    /// Tells the tracker of the places that a change to `object` affects. `all` are those of its kind. Returns the
    /// member or the host that it is.
    fn track(&self, object: &Value, all: &Objects, tracker: &Tracker) -> Option<String> {
        if object["kind"] == "Pod" {
            tracker.update(&Vec::from_iter(all.values().map(|pod| self.sighting(pod))));
            tracker.member_of(&self.sighting(object).container)
        } else if object["kind"] == "Node" {
            tracker.match_host(&objects::host(object))
        } else {
            None
        }
    }
}

fn pods(namespace: &str, selector: &str) -> Collection {
    Collection::new("Pod", &format!("/api/v1/namespaces/{namespace}/pods"), selector)
}

/// Returns the files that kubectl reads by default, with paths that hold in any directory.
fn usual_kubeconfig() -> OsString {
    let Some(files) = std::env::var_os("KUBECONFIG").filter(|files| !files.is_empty()) else {
        return std::env::home_dir().unwrap_or_default().join(".kube/config").into();
    };
    let absolute = std::env::split_paths(&files).filter_map(|file| std::path::absolute(file).ok());
    std::env::join_paths(absolute).unwrap_or(files.clone())
}

#[async_trait]
impl Backend for Kubernetes {
    fn tool(&self) -> &Tool {
        &self.kubectl
    }

    async fn script(
        &self,
        key: &str,
        script: &str,
        within: Duration,
    ) -> Result<String, OrchestratorError> {
        let pinning = self.pinning_files().await?;
        let files =
            [pinning.path().join("config").as_os_str(), &self.kubeconfig].join(":".as_ref());
        let shell =
            self.kubectl.clone().env("KUBECONFIG", files).env("DEPOSED_WRAPPER", pinning.path());
        let script =
            format!(r#"export DEPOSED_PATH="$PATH" PATH="$DEPOSED_WRAPPER:$PATH"; {script}"#);
        shell
            .env("DEPOSED_NAMESPACE", &self.containers.namespace)
            .script(key, &script, within)
            .await
    }

    async fn members(&self) -> Result<Vec<Sighting>, OrchestratorError> {
        let Containers { namespace, selector, container, .. } = &self.containers;
        let pods = self.pods(namespace, selector).await?;
        for pod in pods.iter().filter(|pod| !self.sighting(pod).is_leaving) {
            objects::check_container(pod, container.as_deref())
                .and(objects::check_restarts(pod))
                .map_err(|reason| OrchestratorError::new("find the members", reason))?;
        }
        Ok(pods.iter().map(|pod| self.sighting(pod)).collect())
    }

    async fn operators(&self) -> Result<Vec<Sighting>, OrchestratorError> {
        let Some(operator) = &self.containers.operator else { return Ok(Vec::new()) };
        let mut sightings = Vec::new();
        // Any of a pod's containers may be the one that acts.
        for pod in &self.pods(&operator.namespace, &operator.selector).await? {
            let names = objects::container_names(pod).into_iter();
            sightings.extend(names.map(|name| objects::sighting(pod, Some(name))));
        }
        Ok(sightings)
    }

    async fn objects(&self) -> Result<BTreeMap<String, String>, OrchestratorError> {
        let mut found = self.get(STORE_KINDS, &self.containers.selector).await?;
        let mounted = objects::mounted_claims(&found);
        if !mounted.is_empty() {
            let mut claims = self.get("persistentvolumeclaims", "").await?;
            claims.retain(|claim| mounted.contains(&objects::text(&claim["metadata"]["name"])));
            found.extend(claims);
        }
        Ok(objects::roots(&found))
    }

    async fn neighbours(&self) -> Result<BTreeSet<String>, OrchestratorError> {
        Ok(objects::roots(&self.get(STORE_KINDS, "").await?).into_keys().collect())
    }

    async fn service_addresses(
        &self,
    ) -> Result<Option<BTreeMap<u16, SocketAddr>>, OrchestratorError> {
        let Containers { namespace, selector, service, .. } = &self.containers;
        let Some(name) = service else { return Ok(Some(BTreeMap::new())) };
        let services =
            Collection::new("Service", &format!("/api/v1/namespaces/{namespace}/services"), "");
        let (services, _) = services.list(&self.kubectl).await?;
        let Some(service) = services.values().find(|one| one["metadata"]["name"] == **name) else {
            return Ok(None);
        };
        let addresses = objects::service_addresses(service, &self.pods(namespace, selector).await?);
        addresses.map(Some).ok_or_else(|| {
            let reason = "it has no cluster IP; name another, or leave out `service` to send each client to its member";
            OrchestratorError::new(format!("use the Service {name}"), reason)
        })
    }

    async fn diagnose(&self) -> String {
        let selector = &self.containers.selector;
        let queries: [&[&str]; 3] = [
            &["get", "pods", "--selector", selector],
            &[
                "get",
                "events",
                "--field-selector=type=Warning",
                "--sort-by=.metadata.creationTimestamp",
            ],
            &["logs", "--selector", selector, "--all-containers", "--prefix", "--ignore-errors"],
        ];
        let mut text = String::new();
        for query in queries {
            let output = self.kubectl.run(query, QUERY_TIME).await.unwrap_or_default();
            text += format!("\n{}", last_lines(&output)).trim_end();
        }
        text
    }

    async fn watch(&self, tracker: &Tracker) -> Infallible {
        let Containers { namespace, selector, .. } = &self.containers;
        let slices = format!("/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices");
        let nodes = Collection::new("Node", "/api/v1/nodes", "");
        // A pod has only one of its host's addresses, and the inventory may have another.
        let (known, _) = nodes.list(&self.kubectl).await.unwrap_or_default();
        known.values().for_each(|node| drop(self.track(node, &known, tracker)));
        let collections = [
            pods(namespace, selector),
            Collection::new("Event", &format!("/api/v1/namespaces/{namespace}/events"), ""),
            Collection::new("Service", &format!("/api/v1/namespaces/{namespace}/services"), ""),
            Collection::new("Endpoints", &format!("/api/v1/namespaces/{namespace}/endpoints"), ""),
            Collection::new("EndpointSlice", &slices, ""),
            nodes,
        ];
        let actions = Mutex::new(Actions::new(&self.containers, tracker.data.clone()));
        let see = |change: Change<'_>, all: &Objects| match change {
            Change::Applied(object) | Change::Deleted(object) => {
                let known_as = self.track(object, all, tracker);
                let is_deleted = matches!(change, Change::Deleted(_));
                if is_deleted
                    && object["kind"] == "Pod"
                    && !self.sighting(object).is_leaving
                    && let Some(member) = &known_as
                {
                    let reason =
                        "its pod no longer matches `selector`; use only labels that never change";
                    tracker.stray.send_replace(Some(OrchestratorError::new(
                        format!("follow {member}"),
                        reason,
                    )));
                }
                let mut actions = actions.lock().unwrap_or_else(PoisonError::into_inner);
                for event in actions.observe(object, is_deleted, known_as) {
                    tracker.report(event);
                }
            }
            // These only add detail, and the user may lack the permission.
            Change::Blind(to) | Change::Watching(to)
                if ["nodes", "services", "endpoints"].contains(&to) => {}
            Change::Blind(to) => tracker.report(Action::Blind { to: to.into() }.into()),
            Change::Watching(to) => tracker.report(Action::Watching { to: to.into() }.into()),
        };
        let watches =
            Vec::from_iter(collections.iter().map(|one| Box::pin(one.follow(&self.kubectl, &see))));
        select_all(watches).await.0
    }
}
