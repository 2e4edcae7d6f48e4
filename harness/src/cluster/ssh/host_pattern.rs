//! OpenSSH host patterns: the wildcards `*` and `?`, and negation with `!`.

/// Returns whether some pattern matches `name` and no negated one does.
pub(crate) fn list_matches<'a>(patterns: impl Iterator<Item = &'a str>, name: &str) -> bool {
    let mut found = false;
    for pattern in patterns {
        match pattern.strip_prefix('!') {
            Some(but) if matches(but, name) => return false,
            Some(_) => {}
            None => found |= matches(pattern, name),
        }
    }
    found
}

/// Matches one pattern, ignoring case.
fn matches(pattern: &str, name: &str) -> bool {
    // Most entries are plain names, and a file may have thousands.
    if !pattern.contains(['*', '?']) {
        return pattern.eq_ignore_ascii_case(name);
    }
    let pattern = regex::escape(pattern).replace(r"\*", ".*").replace(r"\?", ".");
    regex::Regex::new(&format!("(?i)^{pattern}$")).is_ok_and(|pattern| pattern.is_match(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stars_and_question_marks_match_and_exclamation_marks_exclude() {
        for (patterns, name, expected) in [
            ("*", "n1", true),
            ("n?", "n1", true),
            ("n?", "n12", false),
            ("n*1", "node-11", true),
            ("*.lab !bad.*", "good.lab", true),
            ("*.lab !bad.*", "bad.lab", false),
            ("!bad", "good", false),
            ("N1", "n1", true),
            ("", "n1", false),
        ] {
            assert_eq!(list_matches(patterns.split(' '), name), expected, "{patterns} on {name}");
        }
    }
}
