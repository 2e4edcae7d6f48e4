//! Kubernetes or a container engine on a lab's nodes.
//!
//! Before the boot, the controller fills a directory that every node sees as `/run/lab`. After each boot, a node runs
//! the orchestrator's script, which ends when the node can run containers. Scripts begin with `prelude.sh`.

mod engine;
mod kubernetes;

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use deposed_core::{Consent, OrchestratorKind, Package};

use crate::error::{Context, LabError};
use crate::node::init::OrchestratorBoot;
use crate::node::rootfs::SharedPath;
use crate::packages::{self, program};
use crate::spec::LabSpec;

pub use kubernetes::CONTEXT as KUBERNETES_CONTEXT;

/// The time in which all nodes' scripts must end. They give up earlier, and can then say why.
pub(crate) const START_TIMEOUT: Duration = Duration::from_mins(10);

/// The name of the shared directory, in the lab's own.
const SHARED: &str = "orchestrator";

/// Returns the Debian packages that a lab with this orchestrator needs, besides those of any lab.
pub fn requirements(kind: OrchestratorKind) -> Vec<Package> {
    let mut packages = match kind {
        OrchestratorKind::Kubernetes => kubernetes::requirements(),
        OrchestratorKind::Docker | OrchestratorKind::Podman => engine::requirements(kind),
    };
    packages.push(Package::providing("catatonit", "catatonit"));
    packages
}

/// Returns the names and versions of the conda-forge packages that belong in [`LabSpec::conda_packages`].
pub const fn conda_requirements(kind: OrchestratorKind) -> &'static [(&'static str, &'static str)] {
    match kind {
        OrchestratorKind::Kubernetes => kubernetes::CONDA_REQUIREMENTS,
        OrchestratorKind::Docker | OrchestratorKind::Podman => &[],
    }
}

/// The orchestrator of a lab that is about to boot.
pub(crate) struct Setup {
    pub(crate) boot: OrchestratorBoot,
    /// The `[orchestrator]` table of `cluster.toml`.
    pub(crate) access: toml::Table,
    /// The variables that lead the orchestrator's own command to this lab. `PATH` is only a prefix.
    pub(crate) environment: Vec<(String, String)>,
}

/// Writes the orchestrator's files below the lab's `directory`.
pub(crate) fn prepare(
    kind: OrchestratorKind,
    spec: &LabSpec,
    directory: &Path,
) -> Result<Setup, LabError> {
    packages::check(&requirements(kind))?;
    let shared = directory.join(SHARED);
    // An earlier lab may have used this directory.
    let _ = fs::remove_dir_all(&shared);
    DirBuilder::new().mode(0o700).create(&shared).context_at("create", &shared)?;
    let pause = program("catatonit")?.display().to_string();
    run_script("base_image.sh", include_str!("base_image.sh"), &shared, &[pause])?;
    let mut setup = match kind {
        OrchestratorKind::Kubernetes => kubernetes::prepare(spec, &shared)?,
        OrchestratorKind::Docker | OrchestratorKind::Podman => {
            engine::prepare(kind, spec, &shared)?
        }
    };
    setup.boot.script.insert_str(0, include_str!("prelude.sh"));
    setup.boot.shared.extend(shared_paths(spec, &shared)?);
    let consents = Vec::from(Consent::ALL.map(|consent| consent.to_string()));
    setup.access.insert("allow".into(), consents.into());
    Ok(setup)
}

/// Gives a command the variables of [`Setup::environment`].
pub(crate) fn set_environment(command: &mut Command, variables: &[(String, String)]) {
    for (name, value) in variables {
        match std::env::var(name) {
            Ok(rest) if name == "PATH" => command.env(name, format!("{value}:{rest}")),
            _ => command.env(name, value),
        };
    }
}

/// Lists the files of the machine that the nodes need, at the places that `prelude.sh` names.
fn shared_paths(spec: &LabSpec, shared: &Path) -> Result<Vec<SharedPath>, LabError> {
    let read_only = |from: &PathBuf, to: String| SharedPath {
        from: from.clone(),
        to: to.into(),
        is_writable: false,
    };
    let mut paths = vec![
        SharedPath { from: shared.into(), to: "/run/lab".into(), is_writable: true },
        read_only(&shared.join("base.tar"), "/run/lab-images/0-base.tar".into()),
    ];
    for (number, image) in (1..).zip(&spec.images) {
        let Some(name) = image.file_name().filter(|_| image.is_file()) else {
            return Err(LabError::Usage(format!(
                "there is no image archive {}: `docker save -o FILE IMAGE` writes one",
                image.display()
            )));
        };
        paths.push(read_only(image, format!("/run/lab-images/{number}-{}", name.display())));
    }
    for (name, prefix) in &spec.conda_packages {
        paths.push(read_only(prefix, format!("/run/lab-packages/{name}")));
    }
    Ok(paths)
}

/// Returns the directory of a package from [`conda_requirements`] on the controller.
fn conda_package<'a>(spec: &'a LabSpec, name: &str) -> Result<&'a PathBuf, LabError> {
    spec.conda_packages.get(name).ok_or_else(|| {
        LabError::Usage(format!("this lab needs {name} in `LabSpec::conda_packages`"))
    })
}

/// Runs a script on the controller, in `directory`.
fn run_script(
    name: &str,
    script: &str,
    directory: &Path,
    arguments: &[String],
) -> Result<(), LabError> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-ec", script, name]).args(arguments).current_dir(directory);
    let output = shell.output().context_at("run", name)?;
    if output.status.success() { Ok(()) } else { Err(LabError::command(name, &output.stderr)) }
}
