//! Flags and value parsers that several subcommands share.

use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use anyhow::anyhow;
use deposed_core::BuildChoice;
use deposed_workloads::{ImageReference, LoadError};
use serde::{Deserialize, Serialize};

use crate::Failure;

/// Overrides of the guarantees to check.
#[derive(Debug, Clone, Default, clap::Args, Serialize, Deserialize)]
#[serde(default)]
pub struct GuaranteeArgs {
    /// Require or waive a guarantee, e.g. durability=false
    ///
    /// Other examples are clock-error=100ms and clock-drift=1%.
    #[arg(long, value_name = "NAME=VALUE")]
    pub guarantee: Vec<String>,
    /// Level to check, named as in Elle, e.g. snapshot-isolation
    #[arg(long, value_name = "LEVEL")]
    pub consistency: Option<String>,
}

impl GuaranteeArgs {
    /// All overrides as `NAME=VALUE`.
    pub(crate) fn assignments(&self) -> Vec<String> {
        let level = self.consistency.iter().map(|level| format!("consistency={level}"));
        self.guarantee.iter().cloned().chain(level).collect()
    }
}

/// Parses the name of an image into a form that means the same in any working directory.
pub(crate) fn image(text: &str) -> Result<String, LoadError> {
    ImageReference::parse(text, ".".as_ref()).map(|reference| reference.to_string())
}

/// Parses a positive duration.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(Duration::ZERO) => Err("expected a duration above 0".into()),
        Ok(duration) => Ok(duration),
        Err(error) => Err(format!("{error}; expected a duration such as 30s, 1m 30s or 500ms")),
    }
}

/// Parses a name and a value joined by `SEPARATOR`.
pub(crate) fn pair<const SEPARATOR: char, T: FromStr<Err: ToString>>(
    text: &str,
) -> Result<(String, T), String> {
    let (name, value) =
        text.split_once(SEPARATOR).ok_or(format!("expected NAME{SEPARATOR}VALUE"))?;
    Ok((name.into(), value.parse().map_err(|error: T::Err| error.to_string())?))
}

/// Parses the name of a build of the store: an image, a directory, or else a packaged version.
pub(crate) fn build_choice(word: &str) -> Result<BuildChoice, String> {
    let path = Path::new(word);
    if path.is_file() || path.join("oci-layout").is_file() {
        image(&Path::new(".").join(path).display().to_string())
            .map(BuildChoice::Image)
            .map_err(|error| error.to_string())
    } else if path.is_dir() {
        std::path::absolute(word).map(BuildChoice::Path).map_err(|error| error.to_string())
    } else if word.contains(':') {
        image(word).map(BuildChoice::Image).map_err(|error| error.to_string())
    } else if word.contains('/') {
        Err(format!(
            "{word} is not a directory: pass a version, a build's directory, or an image as NAME:TAG"
        ))
    } else {
        Ok(BuildChoice::Version(word.into()))
    }
}

/// Parses `words` as the arguments of `name`.
pub(crate) fn parse<A: clap::Args>(name: &'static str, words: &[String]) -> Result<A, Failure> {
    let command =
        A::augment_args(clap::Command::new(name)).no_binary_name(true).args_override_self(true);
    let parsed =
        command.try_get_matches_from(words).and_then(|matches| A::from_arg_matches(&matches));
    parsed.map_err(|error| Failure::usage(anyhow!("flags for `{name}`: {error}")))
}

/// Parses a size in bytes. The unit is required, because a bare `20` is more likely gigabytes.
pub(crate) fn size(text: &str) -> Result<u64, &'static str> {
    let text = text.to_uppercase();
    let text = text.trim_end_matches('B').trim_end_matches('I');
    let parse = |(unit, power): (char, i32)| {
        Some(text.strip_suffix(unit)?.trim().parse::<f64>().ok()? * 1024f64.powi(power))
    };
    let bytes = "KMGT".chars().zip(1..).find_map(parse).filter(|bytes| *bytes >= 0.0);
    bytes.map(|bytes| bytes as u64).ok_or("expected a size such as 500M or 20G")
}
