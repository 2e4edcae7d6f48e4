//! The packages that a run in a lab installs on the controller.

use deposed_core::SystemInfo;
use deposed_lab::packages::{self, Package};

/// The packages that the local machine needs to run a system in a lab.
pub fn lab_requirements(system: &SystemInfo) -> Vec<Package> {
    let own = system.packages.iter().chain(&system.client_package).cloned();
    packages::lab_requirements().into_iter().chain(own).collect()
}
