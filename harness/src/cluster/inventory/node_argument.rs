//! The `[NAME=][USER@]HOST[:PORT]` syntax for nodes and bastions.

use super::settings::{NodeEntry, Settings};

/// Parses one entry. `at` is its location, for error messages.
pub(super) fn parse(word: &str, at: &str) -> Result<NodeEntry, String> {
    let wrong = |why: &str| format!("{at}: `{word}` {why}; write [NAME=][USER@]HOST[:PORT]");
    if word.parse::<u8>().is_ok() {
        return Err(format!(
            "{at}: `{word}` is a number, not a host; for a temporary lab of that size, pass \
             --lab-nodes {word}"
        ));
    }
    let (name, rest) = match word.split_once('=') {
        Some((name, rest)) => (Some(name), rest),
        None => (None, word),
    };
    let (user, rest) = match rest.rsplit_once('@') {
        Some((user, rest)) => (Some(user), rest),
        None => (None, rest),
    };
    if user.is_some_and(|user| user.contains(':')) {
        // Do not echo the entry, which contains a password.
        return Err(format!(
            "{at}: a password does not go into a node's address; set `password = \"env:NAME\"` \
             in cluster.toml"
        ));
    }
    let (host, port) = if let Some(rest) = rest.strip_prefix('[') {
        let (host, rest) = rest.split_once(']').ok_or_else(|| wrong("has no closing bracket"))?;
        (host, rest.strip_prefix(':'))
    } else if rest.matches(':').count() > 1 {
        // An IPv6 address without brackets can have no port.
        (rest, None)
    } else {
        rest.split_once(':').map_or((rest, None), |(host, port)| (host, Some(port)))
    };
    if host.is_empty() {
        return Err(wrong("has no host"));
    }
    let port = match port.map(str::parse) {
        Some(Ok(0) | Err(_)) => return Err(wrong("has an invalid port")),
        Some(Ok(port)) => Some(port),
        None => None,
    };
    Ok(NodeEntry {
        at: at.to_owned(),
        name: Some(name.unwrap_or(host).to_owned()),
        addr: Some(host.to_owned()),
        settings: Settings { user: user.map(str::to_owned), port, ..Settings::default() },
        ..NodeEntry::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_names_users_ports_and_ipv6() {
        for (word, name, addr, user, port) in [
            ("n1", "n1", "n1", None, None),
            ("n1=10.0.0.1:22", "n1", "10.0.0.1", None, Some(22)),
            ("n1=ada@[fd00::1]:2222", "n1", "fd00::1", Some("ada"), Some(2222)),
            ("fd00::1", "fd00::1", "fd00::1", None, None),
            ("ada@host", "host", "host", Some("ada"), None),
        ] {
            let entry = parse(word, "--nodes").unwrap();
            assert_eq!(entry.name.as_deref(), Some(name));
            assert_eq!(entry.addr.as_deref(), Some(addr));
            assert_eq!(
                (entry.settings.user.as_deref(), entry.settings.port),
                (user, port),
                "{word}"
            );
        }
        for word in ["", "n1=", "host:0", "host:x", "host:70000", "[::1"] {
            assert!(parse(word, "--nodes").unwrap_err().contains("write [NAME=]"), "{word}");
        }
    }

    #[test]
    fn embedded_password_is_refused_without_being_echoed() {
        let error = parse("ada:hunter2@host", "--nodes").unwrap_err();
        assert!(!error.contains("hunter2"), "{error}");
    }
}
