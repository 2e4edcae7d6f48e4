//! Quoting for POSIX shells.

/// Quotes `text` so that `/bin/sh` reads it as exactly one word, without expanding anything.
///
/// Every value that deposed puts into a script goes through this function. A shell word cannot
/// contain NUL; it is replaced by U+FFFD, because dropping it could name a different file.
pub fn quote(text: &str) -> String {
    let text = text.replace('\0', "\u{fffd}");
    shlex::try_quote(&text).expect("only NUL cannot be quoted").into_owned()
}

#[cfg(test)]
mod tests {
    use super::quote;

    #[test]
    fn a_shell_reads_back_exactly_one_word() {
        for text in ["", "plain", "it's \"a\" $HOME `id` \\ \t * ~ # ! ünï\nsecond 'line'\n"] {
            let script = format!("set -- {}; printf %s \"$#$1\"", quote(text));
            let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), format!("1{text}"));
        }
    }
}
