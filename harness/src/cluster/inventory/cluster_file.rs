//! The parser for `cluster.toml`, whose format is described in `docs/real-hosts.md`.
//!
//! Messages never quote a line, which might contain a secret.

use std::path::Path;

use super::secret::LiteralSecretError;
use super::settings::Settings;

/// Parses the text of a file, or describes its first mistake. `path` is for messages.
pub(super) fn parse(text: &str, path: &Path) -> Result<Settings, String> {
    let at = |error: &toml::de::Error| {
        let before = text.get(..error.span().unwrap_or_default().start).unwrap_or(text);
        format!("{}:{}", path.display(), before.matches('\n').count() + 1)
    };
    let table = toml::Deserializer::parse(text)
        .map_err(|error| format!("{}: {}", at(&error), error.message()))?;
    let file: Settings = serde_path_to_error::deserialize(table).map_err(|error| {
        let key = error.path().to_string();
        let message = error.inner().message();
        let reason = if message.starts_with("unknown field") {
            message.replace("unknown field", "unknown setting")
        } else if key.contains("pass") {
            LiteralSecretError.to_string()
        } else {
            message.to_owned()
        };
        format!("{} {key}: {reason}", at(error.inner()))
    })?;

    let individual = [&file.name, &file.addr, &file.ssh_addr, &file.client_addr, &file.command];
    let mut commands = file.nodes.iter().filter_map(|node| node.command.as_ref());
    let has_two_proxies =
        |table: &Settings| table.proxy_jump.is_some() && table.proxy_command.is_some();
    let mistake = if individual.into_iter().any(Option::is_some) {
        "`name`, `addr`, `ssh_addr`, `client_addr` and `command` belong in a [[nodes]] table"
    } else if commands.any(|command| command.trim().is_empty()) {
        "`command` is empty: give one such as `docker exec -i NAME`, or leave it out to use SSH"
    } else if has_two_proxies(&file) || file.nodes.iter().any(has_two_proxies) {
        "set `proxy_jump` or `proxy_command`, not both"
    } else if file.nodes.iter().any(|node| node.orchestrator.is_some()) {
        "a cluster has one [orchestrator], which does not belong in a [[nodes]] table"
    } else if file.orchestrator.as_ref().is_some_and(|access| access.context.trim().is_empty()) {
        "[orchestrator] needs `context`, since deposed never takes the current one: see `kubectl config \
         get-contexts`, `docker context ls` or `podman system connection list`"
    } else if file.nodes.is_empty() || file.nodes.iter().any(|node| !node.nodes.is_empty()) {
        "add one [[nodes]] table for each node"
    } else {
        return Ok(file);
    };
    Err(format!("{}: {mistake}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::inventory::{ClockOwner, HostKeyPolicy, SecretSource};

    #[test]
    fn parses_defaults_and_nodes() {
        let text = "user = \"ada\"\nhost_keys = \"accept-new\"\n[[nodes]]\nname = \"n1\"\n\
            [[nodes]]\nname = \"n2\"\naddr = \"::1\"\nport = 2222\nclock = \"own\"\npassword = \"env:X\"\n";
        let file = parse(text, Path::new("cluster.toml")).unwrap();
        assert_eq!(file.user.as_deref(), Some("ada"));
        assert_eq!(file.host_keys, Some(HostKeyPolicy::AcceptNew));
        assert_eq!(file.nodes[1].addr.as_deref(), Some("::1"));
        assert_eq!(file.nodes[1].port, Some(2222));
        assert_eq!(file.nodes[1].clock, Some(ClockOwner::Own));
        assert_eq!(file.nodes[1].password, Some(SecretSource::Env("X".to_owned())));
    }

    #[test]
    fn mistakes_are_located_without_echoing_secrets() {
        for (text, start) in [
            ("prot = 1", "c.toml:1 prot: unknown setting `prot`, expected one of"),
            ("pasword = 'hunter2'", "c.toml:1 pasword: unknown setting"),
            ("password = 'hunter2'", "c.toml:1 password: secrets cannot be given literally"),
            ("sudo_password = 271828", "c.toml:1 sudo_password: secrets cannot be given literally"),
            ("[[nodes]]\npassword = 271828", "c.toml:2 nodes[0].password: secrets cannot be"),
            ("user = 'ada'\npassword = hunter2", "c.toml:2: "),
            ("[[nodes]]\nname = 7", "c.toml:2 nodes[0].name: invalid type"),
            ("[[nodes]]\nport = 99999", "c.toml:2 nodes[0].port: invalid value"),
            ("[[nodes]]\nsudo = 'maybe'", "c.toml:2 nodes[0].sudo: unknown variant `maybe`"),
            ("[[nodes]]\nhost = 'n1'", "c.toml:2 nodes[0].host: unknown setting `host`"),
            ("[orchestrator]\nallow = []", "c.toml: [orchestrator] needs `context`"),
            ("[orchestrator]\nallow = ['all']", "c.toml:2 orchestrator.allow[0]: unknown variant"),
            ("[[nodes]]\norchestrator.context = 'a'", "c.toml: a cluster has one [orchestrator]"),
            ("[[nodes]]\ncommand = ' '", "c.toml: `command` is empty"),
            ("addr = 'n1'", "c.toml: `name`, `addr`"),
            ("[[nodes]]\nproxy_jump = 'a'\nproxy_command = 'b'", "c.toml: set `proxy_jump` or"),
            ("user = 'ada'", "c.toml: add one [[nodes]] table"),
        ] {
            let error = parse(text, Path::new("c.toml")).unwrap_err();
            assert!(error.starts_with(start), "{start}: {error}");
            assert!(!error.contains("hunter2") && !error.contains("271828"), "{error}");
        }
    }
}
