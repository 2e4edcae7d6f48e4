//! Substitution of template values into shell scripts, as data and never as code.
//!
//! A value with special characters is assigned to a variable before the script, which then refers
//! to the variable. The scan for quotes below only serves to report misuse: a shell does not parse
//! the contents of a variable as code, wherever the reference stands.

use deposed_core::quote;

/// The delimiter around a special value in rendered text. Options cannot contain it.
pub(super) const DELIMITER: char = '\0';

/// Whether a character has no meaning to a shell within a word. Brackets enclose IPv6 addresses.
pub(super) fn is_plain(c: char) -> bool {
    c.is_alphanumeric() || "-_./:,=@+%[]".contains(c)
}

/// Turns rendered text, in which special values stand between delimiters, into a script.
pub(super) fn bind_values(rendered: &str) -> Result<String, String> {
    let mut assignments = String::new();
    let mut script = String::new();
    for (index, part) in rendered.split(DELIMITER).enumerate() {
        if index % 2 == 0 {
            script += part;
        } else if !ends_quoted(&script) {
            assignments += &format!("deposed_{index}={}\n", quote(part));
            script += &format!("\"${{deposed_{index}}}\"");
        } else if !part.is_empty() {
            // Quoted text is often code for another interpreter, as in `su -c '...'`.
            return Err("a value with spaces or special characters is used inside quotes or a \
                        here-document: move its {{ }} outside, where deposed quotes it"
                .into());
        }
    }
    let first_line = script.find('\n').filter(|_| script.starts_with("#!"));
    script.insert_str(first_line.map_or(0, |end| end + 1), &assignments);
    Ok(script)
}

/// Whether the end of `script` lies inside quotes or a here-document.
fn ends_quoted(script: &str) -> bool {
    let mut open = Vec::new();
    let mut rest = script;
    let mut previous = '\n';
    while let Some(c) = rest.chars().next() {
        rest = &rest[c.len_utf8()..];
        match (open.last(), c) {
            (Some('\''), '\'') | (Some('"'), '"') | (Some('('), ')') => drop(open.pop()),
            (Some('\''), _) => {}
            (_, '\\') => rest = &rest[rest.chars().next().map_or(0, char::len_utf8)..],
            (Some('"'), '(') if previous == '$' => open.push(c),
            (Some('"'), _) => {}
            (_, '\'' | '"' | '(') => open.push(c),
            (_, '#') if previous.is_whitespace() => {
                rest = &rest[rest.find('\n').unwrap_or(rest.len())..]
            }
            (_, '<') if previous == '<' && rest.contains('\n') => {
                let word = rest.split_whitespace().next().unwrap_or_default();
                let end = format!("\n{}\n", word.trim_matches(['-', '\'', '"']));
                let Some((_, after)) = rest.split_once(&end) else { return true };
                rest = after;
            }
            _ => {}
        }
        previous = c;
    }
    matches!(open.last(), Some('\'' | '"'))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "a  b'\"; $(echo x) `echo y` \\ *";

    fn bind(template: &str) -> Result<String, String> {
        bind_values(&template.replace('@', &format!("\0{HOSTILE}\0")))
    }

    #[test]
    fn a_value_arrives_unchanged() {
        for template in [
            "printf %s @",
            "#!/bin/sh\n# it's a comment\nprintf '%s' \"$(printf %s @)\"",
            ": \\' <<'END'\nit's\nEND\nx=@; printf %s \"$x\"",
        ] {
            let script = bind(template).unwrap();
            let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), HOSTILE, "{script}");
        }
    }

    #[test]
    fn a_value_in_nested_code_is_refused() {
        for template in ["su -c 'echo @'", "sh -c \"echo @\"", "sh <<END\necho @\nEND\n"] {
            assert!(bind(template).is_err(), "{template}");
        }
    }
}
