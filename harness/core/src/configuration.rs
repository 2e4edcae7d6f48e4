//! The commands and files that a system brings to one node.

use std::collections::BTreeMap;
use std::path::PathBuf;

/// The ends of the keys of commands, in the order of their use, each with the time of that use.
const OCCASIONS: [(&str, &str); 9] = [
    ("install.run", "before the first start, as root"),
    (".env", "the environment of the service's commands"),
    (".bootstrap", "the first start, instead of `start`"),
    (".start", "every start"),
    (".ready", "succeeds once the service is up"),
    ("init.run", "once on one node during setup, as root"),
    (".joined", "succeeds once the service has joined the cluster with its data"),
    (".rejoin", "a start with an empty data directory"),
    (".stop", "a graceful stop"),
];

/// The configuration of one node, as it was rendered. It may contain secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Configuration {
    /// The contents of the text files that are written, by their paths on the node.
    pub files: BTreeMap<String, String>,
    /// The files that are copied from the controller.
    pub uploads: Vec<Upload>,
    /// Every shell command, after its key in `system.toml`, such as `faults.compact.inject`.
    pub commands: Vec<(String, String)>,
    /// The argument list of the client program on the controller. Empty for a built-in client.
    pub client: Vec<String>,
}

/// A file that is copied from the controller to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upload {
    /// The path on the controller.
    pub from: PathBuf,
    /// The path on the node.
    pub to: String,
    /// The permissions on the node.
    pub mode: u32,
}

impl Configuration {
    /// Lists the commands whose keys are `wanted` in the order of their use. Each is a pair of a
    /// heading, which has its key and its occasion, and its text.
    pub fn listing(&self, wanted: impl Fn(&str) -> bool) -> Vec<(String, &str)> {
        let rank = |key: &str| OCCASIONS.iter().position(|(end, _)| key.ends_with(end));
        let mut commands = Vec::from_iter(self.commands.iter().filter(|(key, _)| wanted(key)));
        commands.sort_by_key(|(key, _)| rank(key).unwrap_or(OCCASIONS.len()));
        let heading = |key: &str| match rank(key) {
            Some(rank) => format!("{key} ({})", OCCASIONS[rank].1),
            None => key.into(),
        };
        commands.into_iter().map(|(key, text)| (heading(key), text.trim())).collect()
    }
}
