//! Recognizes keys and passwords that a description has not declared as secrets.

use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

/// Returns whether a file has a name that is customary for keys and credentials.
pub(crate) fn is_credential_name(path: &Path) -> bool {
    static NAME: LazyLock<Regex> = LazyLock::new(|| {
        regex(
            r"(?xi) \.(key|p8|pk8|p12|pfx|jks|keystore|keytab|ppk|creds|nk|jwt|token|env|netrc|pgpass|cookie)$
            | ^(id_(rsa|dsa|ecdsa|ed25519)|\.env\..*|\.my\.cnf|token(\.txt)?)$
            | (^|[-_.])(secrets?|credentials?|passwords?|passwd|keyfile|key\.der)($|[-_.])",
        )
    });
    NAME.is_match(&path.file_name().unwrap_or_default().to_string_lossy())
}

/// Returns whether a text has a Secret or is a kubeconfig. Their values are encoded, so no redaction finds them.
pub(crate) fn has_kubernetes_secret(text: &str) -> bool {
    static KIND: LazyLock<Regex> = LazyLock::new(|| regex(r#"\bkind"?: *["']?(Secret|Config)\b"#));
    KIND.is_match(text)
}

/// Returns the encoded lines of the private keys in `text`, which may be quoted or part of a log.
pub(crate) fn key_lines(text: &str) -> Vec<String> {
    static KEY: LazyLock<Regex> =
        LazyLock::new(|| regex(r"(?s)-BEGIN [A-Z0-9 ]*(PRIVATE KEY|NKEY SEED)([^\x00]*?)-END "));
    static LINE: LazyLock<Regex> =
        LazyLock::new(|| regex(r"[A-Za-z0-9+/]{20,}=*|[A-Za-z0-9+/]{6,}=+(?m:\r?$)"));
    let mut lines = Vec::new();
    for key in KEY.captures_iter(text) {
        let body = key[2].replace(r"\n", "\n");
        lines.extend(LINE.find_iter(&body).map(|line| line.as_str().trim_end().to_owned()));
    }
    lines
}

/// Returns the passwords that a program, a command or a configuration file has as literals.
pub(crate) fn literal_passwords(text: &str) -> Vec<String> {
    static PASSWORD: LazyLock<Regex> = LazyLock::new(|| {
        let name = r"(?:password|passwd|passphrase|secret|(?:api|access|secret)[-_]?key|(?:auth|access|api)[-_]?token)";
        regex(&format!(
            r#"(?xi) (?: \b(?:requirepass|masterauth)\ + | --password[\ =] | (?m:^)\ *{name}:\ + )
                     (\w[^\s"'\\{{$(\[,;]{{5,}})(?:[\s"';\\]|$)  # no code follows these
                   | (?: {name}["']?\ *[=:]\ *           # password = VALUE
                       | --[\w-]*{name}["']?,?\ +        # --password VALUE
                       | \b(?:requirepass|masterauth|password|identified\ by|bearer)\ + )
                     (?: \\?["']([^\s"'\\{{$]{{6,}})\\?["'] | (?<bare>[\w+/=!@%^*-]{{6,}})(?:[\s"';&\\]|$) )
                   | token\ *=\ *["']([\w.+/=-]{{20,}})["']
                   | \bname:\ *["']?[\w.-]*{name}["']?[,\s]+value:\ *["']?([^\s"',\\{{}}$]{{6,}})  # a pod's variable
                   | ://[^/\s:@]*:([^/\s,@{{$]{{6,}})@"#
        ))
    });
    let mut passwords = Vec::new();
    for found in PASSWORD.captures_iter(text) {
        // A bare word without a digit is more likely a variable or a setting.
        if found
            .name("bare")
            .is_none_or(|bare| bare.as_str().contains(|c: char| c.is_ascii_digit()))
        {
            passwords.extend(found.iter().skip(1).flatten().map(|group| group.as_str().to_owned()));
        }
    }
    passwords
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn customary_names_are_recognized() {
        for name in ["tls/server.key", "a.p12", ".env", "id_rsa", "db-password.txt", "secrets.py"] {
            assert!(is_credential_name(name.as_ref()), "{name}");
        }
        for name in ["client.py", "ca.pem", "id_rsa.pub", "keys.py", "fencing_token.py"] {
            assert!(!is_credential_name(name.as_ref()), "{name}");
        }
    }

    #[test]
    fn a_key_is_found_in_a_file_a_string_and_a_log_but_a_certificate_is_not() {
        let line = "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49+/";
        let block =
            |kind| format!("-----BEGIN {kind}-----\n{line}\nAbCdEf0=\n-----END {kind}-----");
        let key = block("EC PRIVATE KEY");
        for text in [key.clone(), format!("{key:?}"), key.replace('\n', "\n12:00 info ")] {
            assert_eq!(key_lines(&text), [line, "AbCdEf0="], "{text}");
        }
        assert!(key_lines(&block("CERTIFICATE")).is_empty());
    }

    #[test]
    fn a_secret_is_told_from_other_manifests() {
        for text in ["kind: Secret\ndata: {}", r#"{"kind": "Secret"}"#, "kind: Config\nusers: []"] {
            assert!(has_kubernetes_secret(text), "{text}");
        }
        assert!(!has_kubernetes_secret("kind: ConfigMap\nsecretKeyRef: {}"));
    }

    #[test]
    fn literal_passwords_are_told_from_code() {
        for text in [
            "DB_PASSWORD = 'hunter2'",
            r#"{"api_key": "hunter2"}"#,
            "requirepass hunter2\n",
            "secret: hunter2",
            "- name: DB_PASSWORD\n  value: hunter2",
            r#"run = ["client", "--password", "hunter2"]"#,
            "CREATE USER a IDENTIFIED BY 'hunter2';",
            "amqp://ann:hunter2@db",
        ] {
            assert_eq!(literal_passwords(text), ["hunter2"], "{text}");
        }
        for (text, password) in [
            ("requirepass correcthorse\n", "correcthorse"),
            ("db:\n  password: p4ss.word\n", "p4ss.word"),
            ("TOKEN = 'abc_0123456789abcdefghij'", "abc_0123456789abcdefghij"),
        ] {
            assert_eq!(literal_passwords(text), [password], "{text}");
        }
        for text in [
            "STALE_TOKEN = 'stale-token'",
            "connect(password=password)",
            "password = settings['password']",
            "password = base64.b64decode(x)",
            "secret = true",
            "password = '{{ options.password }}'",
            r#"["password", "username"]"#,
        ] {
            assert!(literal_passwords(text).is_empty(), "{text}");
        }
    }
}
