//! Shortening of foreign text, such as a log line, for a message.

/// The marker at the end of shortened text. The cut may have split a secret, which then no longer
/// matches, so redaction also removes the text just before this marker.
pub const TRUNCATED: &str = " [truncated]";

/// Returns at most `chars` characters of `text`, followed by [`TRUNCATED`] if there were more.
pub fn excerpt(text: &str, chars: usize) -> String {
    match text.char_indices().nth(chars) {
        Some((end, _)) => format!("{}{TRUNCATED}", &text[..end]),
        None => text.to_owned(),
    }
}

/// Escapes the characters with which `text` could hide or reorder what a terminal shows: a carriage
/// return becomes `\r`, for example. Line feeds and tabs remain.
pub fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\n' | '\t' | '\\' | '"' | '\'' => shown.push(c),
            _ => shown.extend(c.escape_debug()),
        }
    }
    shown
}
