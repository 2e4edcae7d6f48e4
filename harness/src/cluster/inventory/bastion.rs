//! The `[USER@]HOST[:PORT]` syntax of a bastion.

/// Splits a bastion into its user, host and port.
pub(super) fn parse(word: &str) -> Result<(Option<&str>, &str, Option<u16>), String> {
    let wrong = |why: &str| format!("bastion `{word}` {why}; write [USER@]HOST[:PORT]");
    let (user, rest) = match word.rsplit_once('@') {
        Some((user, rest)) => (Some(user), rest),
        None => (None, word),
    };
    if user.is_some_and(|user| user.contains(':')) {
        // Do not echo the entry, which contains a password.
        return Err("a password does not go into a bastion's address; use a key".into());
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
    Ok((user, host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_users_ports_and_ipv6() {
        assert_eq!(parse("10.0.0.1:22"), Ok((None, "10.0.0.1", Some(22))));
        assert_eq!(parse("ada@[fd00::1]:2222"), Ok((Some("ada"), "fd00::1", Some(2222))));
        assert_eq!(parse("fd00::1"), Ok((None, "fd00::1", None)));
        assert_eq!(parse("ada@host"), Ok((Some("ada"), "host", None)));
        for word in ["", "ada@", "host:0", "host:x", "host:70000", "[::1"] {
            assert!(parse(word).unwrap_err().contains("write [USER@]"), "{word}");
        }
    }

    #[test]
    fn embedded_password_is_refused_without_being_echoed() {
        let error = parse("ada:hunter2@host").unwrap_err();
        assert!(!error.contains("hunter2"), "{error}");
    }
}
