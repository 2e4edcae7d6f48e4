//! The subject of a crash point: a path or log line without the parts that differ between runs.
//!
//! Blanking too much merges two points, which a trigger's count can still tell apart. Blanking too
//! little makes a point that no later run reaches. So whatever does not look like a word is blanked.

/// The number of words that identify a log line.
const WORDS: usize = 6;

/// Words that may precede the message of a log line: levels, and parts of timestamps.
const PREAMBLE: &str = "trace debug info notice log warn warning error fatal utc gmt am pm jan feb \
                        mar apr may jun jul aug sep oct nov dec mon tue wed thu fri sat sun";

/// The fields that hold the message of a JSON or logfmt line, each up to its opening quote.
const MESSAGE_FIELDS: [&str; 6] = [
    r#""msg":""#,
    r#""msg": ""#,
    r#""message":""#,
    r#""message": ""#,
    r#" msg=""#,
    r#" message=""#,
];

/// Replaces numbers, identifiers, random names and the names of `nodes` in a path by `#`.
pub(crate) fn of_path(path: &str, nodes: &[String]) -> String {
    let path = blank_names(path, nodes);
    let mut subject = String::new();
    let mut rest = path.as_str();
    while let Some(first) = rest.chars().next() {
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(rest.len());
        let (token, tail) = rest.split_at(end.max(first.len_utf8()));
        let stem = token.trim_end_matches(|c: char| c.is_ascii_digit());
        // A counter in hexadecimal has no digit now and then, as in `log.1f`, `log.a` and `log.ff`.
        let is_counter =
            (subject.ends_with('.') || subject.ends_with("#-")) && is_hex(token) && token != "db";
        if end == 0 && first.is_ascii_graphic() && !"*?,#".contains(first) {
            subject.push(first);
        } else if is_word(token) && !is_counter {
            subject.push_str(token);
        } else if stem.len() >= 3 && stem.bytes().all(|b| b.is_ascii_lowercase()) && !is_hex(stem) {
            subject.extend([stem, "#"]);
        } else {
            // Adjacent variable parts, as in an address or a UUID, become one.
            let joined = subject.trim_end_matches(['-', '_', '.', ':']);
            if joined.ends_with('#') {
                subject.truncate(joined.len() - 1);
            }
            subject.push('#');
        }
        rest = tail;
    }
    subject
}

/// Returns the first constant words of a log line's message. `None` if it has none.
pub(super) fn of_log_line(line: &str, nodes: &[String]) -> Option<String> {
    let field = MESSAGE_FIELDS.iter().filter_map(|field| Some(line.find(field)? + field.len()));
    let message = field.min().map_or(line, |start| string_literal(&line[start..]));
    let message = without_asides(&blank_names(message, nodes));
    let words = message
        .split_whitespace()
        .map(|word| word.trim_matches(['.', ',', ':', ';', '!', '?']))
        .filter(|word| word.split(['-', '_', '.', '\'']).all(is_word))
        // The qualified name of a logger or a setting says little.
        .filter(|word| word.matches('.').count() < 2)
        .skip_while(|word| {
            word.len() == 1 || PREAMBLE.split(' ').any(|known| word.eq_ignore_ascii_case(known))
        });
    Some(Vec::from_iter(words.take(WORDS)).join(" ")).filter(|words| !words.is_empty())
}

/// Returns the text up to the first quote that is not escaped.
fn string_literal(text: &str) -> &str {
    let end = text.match_indices('"').find(|(at, _)| !text[..*at].ends_with('\\'));
    end.map_or(text, |(at, _)| &text[..at])
}

/// Replaces everything in brackets or quotes by `#`: thread names, source locations and values.
fn without_asides(text: &str) -> String {
    let mut result = String::new();
    let mut depth = 0_u32;
    let mut quote = None;
    for c in text.chars() {
        match c {
            _ if quote.is_some() => quote = quote.filter(|&open| open != c),
            '[' | '(' | '{' => depth += 1,
            ']' | ')' | '}' if depth > 0 => {
                depth -= 1;
                result.push_str(" # ");
            }
            _ if depth > 0 => {}
            // An apostrophe follows a letter.
            '"' | '\'' if c == '"' || !result.ends_with(char::is_alphabetic) => {
                quote = Some(c);
                result.push('#');
            }
            _ => result.push(c),
        }
    }
    result
}

/// Replaces each of `names` by `#`, except inside a longer word.
fn blank_names(text: &str, names: &[String]) -> String {
    names.iter().fold(text.to_owned(), |text, name| {
        let mut result = text.clone();
        for (at, _) in text.rmatch_indices(name.as_str()) {
            let end = at + name.len();
            if !text[..at].ends_with(char::is_alphanumeric)
                && !text[end..].starts_with(char::is_alphanumeric)
            {
                result.replace_range(at..end, "#");
            }
        }
        result
    })
}

fn is_hex(token: &str) -> bool {
    token.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns whether a token is made of letters and was not drawn at random. A long one must be in
/// one case, or in camel case with parts that can be pronounced.
fn is_word(token: &str) -> bool {
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_alphabetic()) {
        return false;
    }
    let is_part = |part: &str| part.len() >= 2 && part.contains(['a', 'e', 'i', 'o', 'u', 'y']);
    token.len() < 6
        || !is_hex(token)
            && (token.bytes().all(|byte| byte.is_ascii_uppercase())
                || token[1..].split(|c: char| c.is_ascii_uppercase()).all(is_part))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> Vec<String> {
        vec!["alpha".into(), "db-east".into()]
    }

    #[test]
    fn paths_that_differ_only_in_variable_parts_have_one_subject() {
        for (subject, paths) in [
            ("member/wal/#.wal", &["member/wal/0000000000000000-00000000000003e8.wal"][..]),
            ("member/snap/#.snap.db", &["member/snap/00000000000000ab.snap.db"]),
            ("member/snap/db", &["member/snap/db"]),
            ("snap/tmp#", &["snap/tmp1", "snap/tmp382910475"]),
            ("version-#/log.#", &["version-2/log.100000001", "version-2/log.ff"]),
            ("version-#/currentEpoch.tmp", &["version-2/currentEpoch.tmp"]),
            (
                "$SYS/_js_/S-#/tav.idx",
                &["$SYS/_js_/S-R3F-yB3kQz9a/tav.idx", "$SYS/_js_/S-R3F-kQzWbnTa/tav.idx"],
            ),
            ("peers/#.conf", &["peers/alpha.conf", "peers/db-east.conf", "peers/10.0.0.3.conf"]),
            ("#/alphabet", &["123e4567-efab-12d3-a456-426614174000/alphabet"]),
            ("a#b#c#", &["a*b, c?"]),
        ] {
            for path in paths {
                assert_eq!(of_path(path, &nodes()), subject);
            }
        }
    }

    #[test]
    fn log_lines_are_reduced_to_their_first_constant_words() {
        for (line, subject) in [
            (
                r#"{"level":"info","ts":"2026-01-02T03:04:05Z","msg":"saved \"x y\" snapshot","index":7}"#,
                "saved snapshot",
            ),
            (
                r#"{"level":"info","msg":"8e9e05c52164694d became leader at term 2"}"#,
                "became leader at term",
            ),
            (r#"time=2026-01-02 level=info msg="joined alpha" peer=bob"#, "joined"),
            (
                "2026-01-02 03:04:05.678 I | mvcc: store.index: compact 5",
                "mvcc store.index compact",
            ),
            (
                "2026-01-02 03:04:05,678 [myid:1] - INFO  [Peer[myid=1](plain=x):Learner@5] - Getting a diff from the leader 0x1f",
                "Getting a diff from the leader",
            ),
            (
                "[7] 2026/01/02 03:04:05.6 [INF] JetStream can't find 'G > jobs', yet",
                "JetStream can't find yet",
            ),
            (
                "7:M 02 Jan 2026 03:04:05.678 * Background saving started by pid 9",
                "Background saving started by pid",
            ),
            ("[main] INFO org.example.Log - Creating new log file: log.1", "Creating new log file"),
            ("2026-01-02 03:04:05 UTC [9] LOG:  redo starts at 0/1A2B", "redo starts at"),
            ("    2026-01-02T03:04:05Z [INFO]  raft: compacting: index=7", "raft compacting"),
        ] {
            assert_eq!(of_log_line(line, &nodes()).as_deref(), Some(subject));
        }
        for line in ["\t", "2026-01-02 03:04:05", ""] {
            assert_eq!(of_log_line(line, &nodes()), None);
        }
    }
}
