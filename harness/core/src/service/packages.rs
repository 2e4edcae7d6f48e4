//! Installation of Debian packages on nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use super::error::{SystemError, run_step};
use crate::{Command, Remote, quote};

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
    /// Returns the names of the packages that a node lacks.
    ///
    /// # Errors
    /// If some are missing and the node has no apt-get to install them with.
    pub async fn missing(
        packages: &[Self],
        remote: &dyn Remote,
    ) -> Result<Vec<String>, SystemError> {
        let mut script = "PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin\n".to_owned();
        for package in packages {
            let name = quote(&package.name);
            let present = match &package.program {
                Some(program) => format!("command -v {} >/dev/null", quote(program)),
                None => format!("dpkg-query -W -f '${{Status}}' {name} | grep -q 'ok installed'"),
            };
            script += &format!("{present} || echo {name}\n");
        }
        let output =
            run_step(remote, "look for packages", Command::new(script).idempotent()).await?;
        let missing = Vec::from_iter(output.lines().map(str::to_owned).collect::<BTreeSet<_>>());
        if !missing.is_empty() && !remote.exec(Command::new("command -v apt-get")).await?.success()
        {
            let reason = format!(
                "there is no apt-get to install {}; install the equivalents yourself, and list them as `packages = {{ PROGRAM = \"PACKAGE\" }}` so that they are found",
                missing.join(", ")
            );
            return Err(SystemError::refused(remote, reason));
        }
        Ok(missing)
    }

    pub(crate) async fn install_missing(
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
