//! Docker or Podman on a lab's only node.
//!
//! The engine runs as the node's root. Its firewall rules, bridges, mounts and cgroups are therefore the node's,
//! and the machine's sysctls are read-only to it.

use std::path::Path;

use deposed_core::{OrchestratorKind, Package, quote};

use super::Setup;
use crate::error::{Context, LabError};
use crate::node::init::OrchestratorBoot;
use crate::node::rootfs::SharedPath;
use crate::spec::LabSpec;

pub(super) fn requirements(kind: OrchestratorKind) -> Vec<Package> {
    if kind == OrchestratorKind::Docker {
        return vec![
            Package::providing("dockerd", "docker.io"),
            Package::providing("docker", docker_client_package()),
        ];
    }
    // Without these, containers do not find one another by name.
    let helpers = ["netavark", "aardvark-dns"].into_iter();
    let missing = helpers.filter(|name| !Path::new("/usr/libexec/podman").join(name).exists());
    let helpers = missing.map(|name| Package::providing(format!("/usr/lib/podman/{name}"), name));
    helpers.chain([Package::providing("podman", "podman")]).collect()
}

/// Since Debian 13, the client has a package of its own.
fn docker_client_package() -> &'static str {
    let version = std::fs::read_to_string("/etc/debian_version").unwrap_or_default();
    let major = version.split('.').next().and_then(|major| major.parse::<u32>().ok());
    if major >= Some(13) { "docker-cli" } else { "docker.io" }
}

/// Describes the engine's start. Its socket will be in the directory `shared`.
pub(super) fn prepare(
    kind: OrchestratorKind,
    spec: &LabSpec,
    shared: &Path,
) -> Result<Setup, LabError> {
    let mut boot = OrchestratorBoot { keeps_mknod: true, ..OrchestratorBoot::default() };
    let mut project = String::new();
    if let Some(directory) = &spec.project_directory {
        let from = directory.canonicalize().context_at("find", directory)?;
        project = quote(&from.to_string_lossy());
        boot.shared.push(SharedPath { from, to: "/run/lab-project".into(), is_writable: false });
    }
    boot.script = format!("engine={kind} project={project}\n{}", include_str!("engine.sh"));
    let url = format!("unix://{}", shared.join("engine.sock").display());
    Ok(Setup {
        boot,
        environment: ["DOCKER_HOST", "CONTAINER_HOST"]
            .map(|name| (name.into(), url.clone()))
            .into(),
        access: toml::Table::from_iter([("context".into(), url.into())]),
    })
}
