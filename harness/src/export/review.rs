//! Finds the lines of an export that may still hold a secret, for the user to judge.
//!
//! Removal has to be sure of a secret, since it changes a test that must still run. A line that is
//! only shown costs a glance, so the signs here are wide, and are not those of particular programs.

use std::collections::{BTreeMap, HashSet};
use std::sync::LazyLock;

use regex::Regex;

use super::archive::Archive;
use crate::run_dir::{HISTORY, SYSTEM_DIR};

/// A file with no more lines than this may be nothing but a password.
const SHORT_FILE_LINES: usize = 2;
/// The number of characters that are shown on either side of a sign.
const CONTEXT_CHARS: usize = 150;

/// The signs of a secret in any text: a word for one, a login in a URL, or a short option with a value.
const SIGNS: &str = r#"(?x) (?i: pass(?:w|phrase|\b|_) | pwd | secret | credential | cookie | bearer
        | auth | identified | (?:api|access|private).?key | (?:access|api).?token )
    | ://[^/\s]*@ | (?:^|[\s"'=])-[a-zA-Z] (?: [\s"',=]*[^\s"',=/{$-]{4} | ["',\s]*[,\\]$ )"#;
/// The further signs in what the user wrote, which would match much of a log: weaker words, `NAME:WORD`,
/// and a long word with letters and digits.
const SOURCE_SIGNS: &str = r#"(?x) (?i: pass | pw | token | user | login | account | admin | crypt | cred
        | salt | licen[cs]e | acl\b | \Bkey | [-.]key | key\W*[=:]\s*["'] | ^\s*key\b | connect.*["'] ) | KEY
    | \w:[^\s\d/:{$"'] | [[:alpha:]](?:\d[[:alnum:]]{6}|[[:alnum:]]{6}\d) | \d[[:alpha:]][[:alnum:]]{6}
    | [[:alpha:]]{2,}\d[[:alnum:]]{3} | [[:alpha:]+]{24}"#;

/// The parts of an export that deposed cannot vouch for.
#[derive(Debug, Default)]
pub(crate) struct Review {
    /// The lines that may hold a secret. One that recurs is listed once.
    pub(crate) lines: Vec<DoubtfulLine>,
    /// The paths of the files that are not text, and so have no lines to show.
    pub(crate) binary_files: Vec<String>,
}

/// A line that may hold a secret.
#[derive(Debug)]
pub(crate) struct DoubtfulLine {
    /// `PATH:LINE` in the archive, or `--set`.
    pub(crate) place: String,
    /// The line, or the part of a long one that is in doubt.
    pub(crate) text: String,
}

/// The author of a text, which decides how widely it is searched for secrets.
#[derive(Clone, Copy, PartialEq)]
enum Author {
    User,
    /// The store or its client.
    Program,
}

impl Review {
    /// Searches an archive, and the `options` that its plan sets. `is_bundled` says that the description
    /// is deposed's own, and so public.
    pub(super) fn of(
        archive: &Archive,
        options: &BTreeMap<String, String>,
        is_bundled: bool,
    ) -> Self {
        let mut review = Self::default();
        let mut seen = HashSet::new();
        for (name, value) in options {
            let text = archive.scrubber.text(&format!("{name}={value}"));
            if sign(&text, Author::User).is_some() {
                review.lines.push(DoubtfulLine { place: "--set".into(), text });
            }
        }
        // A line is listed where the user wrote it, rather than in a copy.
        let mut files = Vec::from_iter(archive.contents());
        files.sort_by_key(|(path, _)| !path.starts_with(SYSTEM_DIR));
        for (path, contents) in files {
            let Some(author) = author(path) else { continue };
            let is_public = is_bundled && author == Author::User;
            if is_public || contents == deposed_workloads::PYTHON_CLIENT.as_bytes() {
                continue;
            }
            // A power loss can leave zeros in a log.
            if contents.contains(&0) && !path.starts_with("run/nodes/") {
                review.binary_files.push(path.into());
            } else {
                review.search(path, &String::from_utf8_lossy(contents), author, &mut seen);
            }
        }
        review
    }

    fn search(&mut self, path: &str, text: &str, author: Author, seen: &mut HashSet<String>) {
        static NUMBER: LazyLock<Regex> = LazyLock::new(|| regex(r"(?-u:\b)[0-9][0-9a-fTZ]*"));
        let name = path.rsplit('/').next().unwrap_or(path);
        let is_all_in_doubt = author == Author::User
            && (text.lines().count() <= SHORT_FILE_LINES || sign(name, author).is_some());
        let mut awaits_value = false;
        for (index, line) in text.lines().map(str::trim).enumerate() {
            let found = sign(line, author);
            let at = found.or((is_all_in_doubt || awaits_value).then_some(0));
            awaits_value = author == Author::User
                && found.is_some()
                && line.ends_with([':', '=', '|', '>', '\\', ',', '(', '[', '\'']);
            let Some(at) = at.filter(|_| !line.is_empty()) else { continue };
            // A log repeats its messages with other times and ids.
            let identity = match author {
                Author::User => line.into(),
                Author::Program => NUMBER.replace_all(line, "0"),
            };
            if seen.insert(identity.into_owned()) {
                let place = format!("{path}:{}", index + 1);
                self.lines.push(DoubtfulLine { place, text: around(line, at) });
            }
        }
    }
}

/// Returns the author of a file of the archive. `None` for one that deposed derives from the others.
fn author(path: &str) -> Option<Author> {
    let is_below = |dir| std::path::Path::new(path).starts_with(dir);
    if is_below(SYSTEM_DIR) || is_below("setup") && !path.ends_with("/commands.txt") {
        return Some(Author::User);
    }
    let is_output = is_below("run/nodes") || is_below("run/evidence") || path.ends_with(HISTORY);
    (is_output || path == "issue.md").then_some(Author::Program)
}

/// Returns the offset in bytes of a sign that `line` holds a secret.
fn sign(line: &str, author: Author) -> Option<usize> {
    static ANYWHERE: LazyLock<Regex> = LazyLock::new(|| regex(SIGNS));
    static IN_SOURCE: LazyLock<Regex> = LazyLock::new(|| regex(SOURCE_SIGNS));
    let mut found = ANYWHERE.find(line);
    if found.is_none() && author == Author::User {
        found = IN_SOURCE.find(line);
    }
    found.map(|sign| sign.start())
}

/// Cuts a long line down to the surroundings of the byte `at`.
fn around(line: &str, at: usize) -> String {
    let start = line[..at].char_indices().rev().nth(CONTEXT_CHARS).map_or(0, |(start, _)| start);
    let end = line[at..].char_indices().nth(CONTEXT_CHARS).map_or(line.len(), |(end, _)| at + end);
    let mark = |is_cut| if is_cut { "…" } else { "" };
    format!("{}{}{}", mark(start > 0), &line[start..end], mark(end < line.len()))
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

#[cfg(test)]
mod tests {
    use super::super::archive::Scrubber;
    use super::*;
    use crate::redact::Redactor;

    fn review(files: &[(&str, &str)], is_bundled: bool) -> Review {
        let mut archive = Archive::new(Scrubber::new(Redactor::default(), Vec::new()));
        for (path, text) in files {
            archive.add_text(path, text);
        }
        let options = [("flags", "-w horse"), ("sync", "always")];
        Review::of(
            &archive,
            &options.map(|(name, value)| (name.into(), value.into())).into(),
            is_bundled,
        )
    }

    fn places(review: &Review) -> Vec<&str> {
        review.lines.iter().map(|line| &*line.place).collect()
    }

    #[test]
    fn a_password_is_shown_by_its_surroundings_or_by_its_own_form() {
        for text in [
            "export MYSQL_ROOT_PASSWORD=horse",
            "mysql -uroot -phorse",
            "redis-cli -a horse ping",
            "redis-cli -a \\\n  horse ping",
            "run = ['sqlcmd', '-P', 'horse']",
            "tool --as root:horse",
            "rabbitmqctl add_user app horse",
            "RABBITMQ_ERLANG_COOKIE = 'horse'",
            "user app on >horse +@all",
            "sentinel auth-pass main horse",
            "encrypt = \"horse\"",
            "password:\n  horse",
            "db = connect('db', 'app', 'horse')",
            "echo horse4711 | tool",
            "tool 47horses11",
            &format!("{0} -a horse {0}", "é ".repeat(500)),
        ] {
            let found = review(&[("system/system.toml", &format!("\n\n\n{text}"))], false);
            assert!(found.lines[1..].iter().any(|line| line.text.contains("horse")), "{text}");
        }
    }

    #[test]
    fn ordinary_lines_are_not_shown() {
        let text = "schema = 2\nstart = 'exec store -c /etc/store.conf -p {{ ports.client }}'\n\
                    url = 'http://n1:2379'\nreturn store.get(key)\nrun = ['python3', 'client.py']";
        assert_eq!(places(&review(&[("system/system.toml", text)], false)), ["--set"]);
    }

    #[test]
    fn each_kind_of_file_is_searched_and_a_line_is_shown_once() {
        let files = [
            ("issue.md", "+ cli -a horse"),
            ("plan.json", "password"),
            ("run/evidence/n1/data.tar.gz", "\0"),
            ("run/nodes/n1/db.log", "12:01 auth horse\n12:02 auth horse\nuser 8e9e05c52164694d\0"),
            ("setup/n1/etc/db.conf", "a\nb\npass horse"),
            ("setup/n1/etc/users.txt", "ann horse\n\n\n"),
            ("system/phrase", "horse"),
            ("system/system.toml", "a\nb\nc\npass horse"),
        ];
        let output = ["issue.md:1", "run/nodes/n1/db.log:1"];
        let own = ["--set", "system/phrase:1", "system/system.toml:4"];
        let found = review(&files, false);
        assert_eq!(places(&found), [&own[..], &output, &["setup/n1/etc/users.txt:1"]].concat());
        assert_eq!(found.binary_files, ["run/evidence/n1/data.tar.gz"]);
        assert_eq!(places(&review(&files, true))[1..], output);
    }
}
