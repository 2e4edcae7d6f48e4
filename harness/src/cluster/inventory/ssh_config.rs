//! The user's OpenSSH configuration, as evaluated by `ssh -G`, which makes no connection.
//!
//! The ssh2-config crate cannot serve here: it does not know `Match`, so it could select the wrong
//! host, and it splits a `ProxyCommand` into words, losing the command's quoting.

use std::io::{self, Write};
use std::path::Path;
use std::process::Command;

/// The effective settings for one host, as lowercase keywords and their values.
#[derive(Debug, Default)]
pub(super) struct HostConfig(Vec<(String, String)>);

impl HostConfig {
    /// Evaluates `file` for `host`. `user` overrides the file, and `default_user` yields to it.
    pub(super) fn query(
        file: &Path,
        host: &str,
        user: Option<&str>,
        default_user: Option<&str>,
    ) -> Result<Self, String> {
        let run = || {
            // The first value of a keyword wins, so these lines replace only OpenSSH's defaults.
            let mut wrapper = tempfile::NamedTempFile::new()?;
            writeln!(wrapper, "Include \"{}\"", file.canonicalize()?.display())?;
            writeln!(wrapper, "IdentityFile none")?;
            default_user.map_or(Ok(()), |user| writeln!(wrapper, "User \"{user}\""))?;
            let mut ssh = Command::new("ssh");
            ssh.args(["-G", "-T", "-F"])
                .arg(wrapper.path())
                .args(user.map(|user| format!("-l{user}")));
            let output = ssh.args(["--", host]).output()?;
            match output.status.success() {
                true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
                false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim())),
            }
        };
        let text = run().map_err(|error| {
            format!(
                "`ssh -G` cannot evaluate {}: {error}; to ignore the file, set `ssh_config = \"none\"` \
                 in cluster.toml",
                file.display()
            )
        })?;
        let pairs = text.lines().filter_map(|line| line.split_once(' '));
        Ok(Self(pairs.map(|(key, value)| (key.into(), value.into())).collect()))
    }

    pub(super) fn all(&self, key: &'static str) -> impl Iterator<Item = &str> {
        self.0
            .iter()
            .filter(move |(k, value)| k == key && value != "none")
            .map(|(_, value)| &**value)
    }

    pub(super) fn get(&self, key: &'static str) -> Option<&str> {
        self.all(key).next()
    }

    /// Lists the configured keywords that would affect a login, but are not implemented.
    pub(super) fn unsupported(&self) -> impl Iterator<Item = &'static str> {
        let keys = [
            "bindaddress",
            "bindinterface",
            "pkcs11provider",
            "knownhostscommand",
            "revokedhostkeys",
        ];
        keys.into_iter().filter(|key| self.get(key).is_some())
    }
}

/// Splits a list of files. `ssh -G` joins them with spaces and drops their quotes, so after an absolute path that is no file, a word
/// that does not begin another is taken to continue it.
pub(super) fn split_paths(list: &str) -> Vec<&str> {
    let is_absolute = |text: &str| text.starts_with(['/', '~', '%']);
    let mut paths = Vec::new();
    let mut start = 0;
    for (space, _) in list.match_indices(' ') {
        let so_far = &list[start..space];
        if !is_absolute(so_far) || Path::new(so_far).is_file() || is_absolute(&list[space + 1..]) {
            paths.push(so_far);
            start = space + 1;
        }
    }
    paths.push(&list[start..]);
    paths
}

#[cfg(test)]
mod tests {
    use super::split_paths;

    #[test]
    fn a_space_can_be_part_of_a_path() {
        assert_eq!(split_paths("a b /my list ~/hosts"), ["a", "b", "/my list", "~/hosts"]);
    }
}
