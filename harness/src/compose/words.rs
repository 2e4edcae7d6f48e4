//! The search for telling words in names. A part of a word tells nothing: `trinity` is no `init`.

/// Returns whether `text` has one of the words of `list`, in any case. Spaces separate those, and anything but
/// a letter separates the words of `text`.
pub(super) fn has_word(text: &str, list: &str) -> bool {
    let mut words = text.split(|c: char| !c.is_ascii_alphabetic());
    words.any(|word| list.split_whitespace().any(|listed| listed.eq_ignore_ascii_case(word)))
}
