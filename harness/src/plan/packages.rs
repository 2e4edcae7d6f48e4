//! The packages that a run in a lab installs on the controller.

use std::collections::BTreeMap;
use std::path::PathBuf;

use deposed_core::{OrchestratorKind, SystemInfo};
use deposed_lab::orchestrator;
use deposed_lab::packages::{self, Install, Package};
use deposed_workloads::fetch_conda_package;

use crate::Failure;

/// The packages that the local machine needs to run a system in a lab.
pub fn lab_requirements(system: &SystemInfo) -> Vec<Package> {
    let own = system.packages.iter().chain(&system.client_package).cloned();
    let mut all = packages::lab_requirements();
    all.extend(own);
    if let Some(containers) = &system.containers {
        all.extend(orchestrator::requirements(containers.orchestrator));
    }
    all
}

/// Installs and fetches all that a lab for a system needs. This must precede the lab, which has no outside network.
pub(crate) fn install_for_lab(
    system: &SystemInfo,
    no_install: bool,
    notice: &mut dyn FnMut(&str),
) -> Result<(), Failure> {
    let install = if no_install { Install::No } else { Install::Yes };
    packages::ensure(&lab_requirements(system), install, notice)
        .map_err(Failure::infrastructure)?;
    if let Some(containers) = &system.containers {
        fetch_orchestrator(containers.orchestrator, notice)?;
    }
    Ok(())
}

/// Fetches a lab's packages from conda-forge, unless they are cached. Returns the directory of each by its name.
pub(crate) fn fetch_orchestrator(
    kind: OrchestratorKind,
    notice: &mut dyn FnMut(&str),
) -> Result<BTreeMap<String, PathBuf>, Failure> {
    let mut fetched = BTreeMap::new();
    for &(name, version) in orchestrator::conda_requirements(kind) {
        let dir = fetch_conda_package(name, version, notice).map_err(Failure::infrastructure)?;
        fetched.insert(name.to_owned(), dir);
    }
    Ok(fetched)
}
