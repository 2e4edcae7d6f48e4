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
