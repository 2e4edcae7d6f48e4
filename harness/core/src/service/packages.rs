//! Installation of Debian packages on nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use deposed_agent::host::{FindPackages, FindPrograms};

use super::error::{SystemError, run_step};
use crate::{Command, Remote, quote};

const APT_GET: &str = "apt-get";
const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);

/// A Debian package that a system needs on its nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Package {
    /// The name of the package.
    pub name: String,
    /// A program whose presence makes the package unnecessary. Without one, dpkg is asked.
    pub program: Option<String>,
}

impl Package {
    /// Describes the package `name`, which is needed only for `program`.
    pub fn providing(program: impl Into<String>, name: impl Into<String>) -> Self {
        Self { name: name.into(), program: Some(program.into()) }
    }

    /// Returns the names of the packages that a node lacks.
    ///
    /// # Errors
    /// If some are missing and the node has no apt-get to install them with.
    pub async fn missing(
        packages: &[Self],
        remote: &dyn Remote,
    ) -> Result<Vec<String>, SystemError> {
        let mut names =
            Vec::from_iter(packages.iter().filter_map(|package| package.program.clone()));
        names.push(APT_GET.into());
        let programs = remote.ask(FindPrograms { names }).await?;
        let by_name = packages.iter().filter(|package| package.program.is_none());
        let names = by_name.map(|package| package.name.clone()).collect();
        let installed = remote.ask(FindPackages { names }).await?;
        let is_missing = |package: &&Self| match &package.program {
            Some(program) => !programs.contains(program),
            None => !installed.contains_key(&package.name),
        };
        let missing = BTreeSet::from_iter(
            packages.iter().filter(is_missing).map(|package| package.name.clone()),
        );
        let missing = Vec::from_iter(missing);
        if !missing.is_empty() && !programs.iter().any(|program| program == APT_GET) {
            let reason = format!(
                "there is no apt-get to install {}; install the equivalents yourself, and list them as `packages = {{ PROGRAM = \"PACKAGE\" }}` so that they are found",
                missing.join(", ")
            );
            return Err(SystemError::refused(remote, reason));
        }
        Ok(missing)
    }

    /// Installs those of `packages` that a node lacks, and returns their names.
    ///
    /// # Errors
    /// If the node is unreachable, or one cannot be installed there.
    pub async fn install_missing(
        packages: &[Self],
        remote: &dyn Remote,
    ) -> Result<Vec<String>, SystemError> {
        let missing = Self::missing(packages, remote).await?;
        if !missing.is_empty() {
            let names = missing.iter().map(|name| quote(name)).collect::<Vec<_>>().join(" ");
            let script = format!("set -- {names}\n{}", include_str!("scripts/apt.sh"));
            let command = Command::new(script).deadline(INSTALL_TIMEOUT);
            run_step(remote, &format!("apt-get install {names}"), command).await?;
        }
        Ok(missing)
    }
}
