//! Suggestions for misspelled names.

use deposed_checkers::AnomalyKind;

use crate::InputError;

/// Returns the candidate that `word` is probably a misspelling of.
pub fn closest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let scored = candidates.into_iter().map(|name| (strsim::jaro_winkler(word, name), name));
    scored.filter(|(score, _)| *score > 0.75).max_by(|a, b| a.0.total_cmp(&b.0)).map(|best| best.1)
}

/// Checks the spelling of an anomaly that a user named.
///
/// # Errors
/// If deposed defines no such anomaly. The message suggests the closest name.
pub fn check_anomaly_name(name: &str) -> Result<(), InputError> {
    if AnomalyKind::from(name).is_known() {
        return Ok(());
    }
    let guess = closest(name, AnomalyKind::NAMES.iter().copied());
    let advice = match guess {
        Some(guess) => format!(" (did you mean `{guess}`?)"),
        None => format!("; the names are {}", AnomalyKind::NAMES.join(", ")),
    };
    Err(format!("unknown anomaly `{name}`{advice}").into())
}
