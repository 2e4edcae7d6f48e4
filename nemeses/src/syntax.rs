//! Parsers for the options of faults.

use std::ops::Range;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

/// A keyword and its one-line description.
pub type Keyword = (&'static str, &'static str);

/// Units of time, in milliseconds. Longer suffixes come first.
pub(crate) const TIME_UNITS: &[(&str, f64)] =
    &[("ms", 1.0), ("us", 1e-3), ("s", 1e3), ("m", 6e4), ("h", 3.6e6)];

/// Builds the error for an unknown word, with the closest candidate or else all of them.
pub(crate) fn unknown<'a>(
    what: &str,
    word: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> String {
    let candidates: Vec<&str> = candidates.into_iter().collect();
    let hint = match deposed_core::closest(word, candidates.iter().copied()) {
        Some(name) => format!("did you mean `{name}`?"),
        None => format!("expected one of {}", candidates.join(", ")),
    };
    match word {
        "" => format!("missing {what}; {hint}"),
        _ => format!("unknown {what} `{word}`; {hint}"),
    }
}

/// Returns the position of `word` among a fault's options.
pub(crate) fn option_index(word: &str, options: &[Keyword]) -> Result<usize, String> {
    let names = || options.iter().map(|option| option.0);
    names().position(|name| name == word).ok_or_else(|| unknown("option", word, names()))
}

/// Splits `text` at the first `separator`, if there is one.
pub(crate) fn split(text: &str, separator: char) -> (&str, Option<&str>) {
    text.split_once(separator).map_or((text, None), |(head, tail)| (head, Some(tail)))
}

/// Parses a finite number with one of the given units, and multiplies it by the unit's factor.
pub(crate) fn quantity(text: &str, units: &[(&str, f64)]) -> Option<f64> {
    let (number, factor) =
        units.iter().find_map(|(unit, factor)| Some((text.strip_suffix(unit)?, factor)))?;
    Some(number.parse::<f64>().ok()? * factor).filter(|value| value.is_finite())
}

/// Draws a quantity that the user omitted. Each order of magnitude is equally likely.
pub(crate) fn log_uniform(range: Range<f64>, rng: &mut ChaCha8Rng) -> f64 {
    rng.random_range(range.start.ln()..range.end.ln()).exp()
}
