//! Flags and value parsers that several subcommands share.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use anyhow::anyhow;
use deposed_core::{BuildChoice, UpgradePlan};
use deposed_workloads::{ImageReference, LoadError};

use crate::Failure;
use crate::run_dir::{RESULTS, RESULTS_VARIABLE};

/// Interprets the value of `--upgrade-to`, which depends on the files that exist.
pub(super) fn upgrade_to(word: Option<&str>) -> Result<Option<UpgradePlan>, Failure> {
    let choice = word.map(build_choice).transpose();
    Ok(choice.map_err(|error| Failure::usage(anyhow!("--upgrade-to: {error}")))?.map(Into::into))
}

/// The location of run directories.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct ResultsArgs {
    /// Where runs are stored
    #[arg(long, value_name = "DIR", default_value = RESULTS, env = RESULTS_VARIABLE)]
    pub(super) results: PathBuf,
}

/// Overrides of the guarantees to check.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct GuaranteeArgs {
    /// Require or waive a guarantee, e.g. durability=false
    ///
    /// Other examples are clock-error=100ms and clock-drift=1%.
    #[arg(long, value_name = "NAME=VALUE")]
    pub(super) guarantee: Vec<String>,
    /// Level to check, named as in Elle, e.g. snapshot-isolation
    #[arg(long, value_name = "LEVEL")]
    pub(super) consistency: Option<String>,
}

impl GuaranteeArgs {
    /// All overrides as `NAME=VALUE`.
    pub(super) fn assignments(&self) -> Vec<String> {
        let level = self.consistency.iter().map(|level| format!("consistency={level}"));
        self.guarantee.iter().cloned().chain(level).collect()
    }
}

/// Parses the name of an image into a form that means the same in any working directory.
pub(super) fn image(text: &str) -> Result<String, LoadError> {
    ImageReference::parse(text, ".".as_ref()).map(|reference| reference.to_string())
}

/// Parses a positive duration.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(Duration::ZERO) => Err("expected a duration above 0".into()),
        Ok(duration) => Ok(duration),
        Err(error) => Err(format!("{error}; expected a duration such as 30s, 1m 30s or 500ms")),
    }
}

/// Parses a name and a value joined by `SEPARATOR`.
pub(super) fn pair<const SEPARATOR: char, T: FromStr<Err: ToString>>(
    text: &str,
) -> Result<(String, T), String> {
    let (name, value) =
        text.split_once(SEPARATOR).ok_or(format!("expected NAME{SEPARATOR}VALUE"))?;
    Ok((name.into(), value.parse().map_err(|error: T::Err| error.to_string())?))
}

/// Parses the name of a build of the store: an image, a directory, or else a packaged version.
pub(super) fn build_choice(word: &str) -> Result<BuildChoice, String> {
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

/// Parses `words` as the arguments of `deposed NAME`.
pub(super) fn parse<A: clap::Args>(name: &'static str, words: &[String]) -> Result<A, Failure> {
    let command =
        A::augment_args(clap::Command::new(name)).no_binary_name(true).args_override_self(true);
    let parsed =
        command.try_get_matches_from(words).and_then(|matches| A::from_arg_matches(&matches));
    parsed.map_err(|error| Failure::usage(anyhow!("flags for `deposed {name}`: {error}")))
}

/// The flag by which a suite says what it has taken from the environment.
#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct SecretArgs {
    /// Treat the value of this environment variable as a secret
    #[arg(long, value_name = "NAME", hide = true)]
    secret_variable: Vec<String>,
}

impl SecretArgs {
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.secret_variable.iter().map(String::as_str)
    }
}

/// Reads those of some environment variables that are set.
pub(super) fn values_of<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    names.filter_map(|name| std::env::var(name).ok()).collect()
}
