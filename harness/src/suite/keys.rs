//! Reads the keys of one cell. All but the suite's own are the flags of a command, and have the same definition.

use std::error::Error;
use std::num::NonZeroU16;
use std::path::Path;
use std::time::Duration;

use clap::{Args, Command};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use toml::{Table, Value};

use super::expectation::Expectation;
use super::manifest::{Cell, Work};
use super::matrix::{pairs, text};
use crate::campaign::Variations;
use crate::plan::{Design, Overrides, variables};

/// An error in a cell, with the key that it is about, if any.
pub(super) type KeyError = (Option<String>, String);

/// The keys of one combination of a matrix.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Entry {
    /// The cell's name. The default is the system's.
    pub(super) name: Option<String>,
    /// A one-line description.
    about: String,
    /// Names and values by which the results are grouped.
    labels: Table,
    /// A number of random seeds, or a list of seeds.
    pub(super) seeds: Option<Seeds>,
    /// The budget of a validation, which then takes the place of a run.
    #[serde(with = "humantime_serde")]
    validate: Option<Duration>,
    /// The same for a comparison.
    #[serde(with = "humantime_serde")]
    compare: Option<Duration>,
    /// The time after which a trial is ended.
    #[serde(with = "humantime_serde")]
    pub(super) timeout: Option<Duration>,
    /// The required result. The default is `valid`.
    expect: Expectation,
    #[serde(flatten)]
    flags: Table,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a positive number of random seeds, or a list of seeds")]
pub(super) enum Seeds {
    Random(NonZeroU16),
    Fixed(Vec<u64>),
}

pub(super) fn deserialize<T: DeserializeOwned>(table: Table) -> Result<T, String> {
    table.try_into().map_err(|error| error.to_string().trim().replace('\n', " "))
}

fn command_of<A: Args>() -> Command {
    A::augment_args(Command::new("").no_binary_name(true).disable_help_flag(true))
}

fn keys_of(command: &Command) -> impl Iterator<Item = &str> {
    command.get_arguments().map(|flag| flag.get_long().unwrap_or(flag.get_id().as_str()))
}

pub(super) fn is_key_of<A: Args>(key: &str) -> bool {
    keys_of(&command_of::<A>()).any(|own| own == key)
}

impl Entry {
    pub(super) fn read(keys: Table) -> Result<Self, KeyError> {
        for (key, value) in &keys {
            deserialize::<Self>(Table::from_iter([(key.clone(), value.clone())]))
                .map_err(|why| (Some(key.clone()), why))?;
        }
        deserialize(keys).map_err(|why| (None, why))
    }

    /// Returns the cell, as yet without what its plan tells. Paths start from `base`, and `public` are the variables
    /// that hold no secret.
    pub(super) fn cell(&self, base: &Path, public: &[String]) -> Result<Cell, KeyError> {
        let refuse = |key: &str, why: &str| Err((Some(key.into()), why.into()));
        let (mut work, verb, command) = match (self.validate, self.compare) {
            _ if !self.flags.contains_key("system") => {
                return refuse("system", "it needs a `system`");
            }
            _ if let Some(why) = self.expect.error() => return refuse("expect", why),
            (None, None) => {
                (Work::default(), "run", Overrides::augment_args(command_of::<Design>()))
            }
            (Some(_), None) => (Work::Validate, "validate", command_of::<Design>()),
            (None, Some(_)) if self.expect == Expectation::default() => (
                Work::Compare(Variations::default()),
                "compare",
                Variations::augment_args(command_of::<Design>()),
            ),
            _ => return refuse("compare", "a comparison takes neither `validate` nor `expect`"),
        };
        let mut words = Vec::new();
        for (key, value) in &self.flags {
            let at = |why| (Some(key.clone()), variables::hide(&value.to_string(), why));
            check_key(&command, verb, key, value).map_err(at)?;
            words.extend(arguments(key, value, base, public).map_err(at)?);
            // With one key at a time, the last is the one to blame.
            command
                .clone()
                .try_get_matches_from(&words)
                .map_err(|error| at(explain(key, &error)))?;
        }
        let matches = &command.try_get_matches_from(&words).expect("they were just parsed");
        let mut design: Design = from(matches);
        design.anchor(base);
        match &mut work {
            Work::Run(overrides) => **overrides = from(matches),
            Work::Validate => {}
            Work::Compare(variations) => {
                *variations = from(matches);
                variations.against.iter_mut().for_each(|other| other.anchor(base));
            }
        }
        words.sort_by_key(|word| word.starts_with("--"));
        Ok(Cell {
            about: self.about.clone(),
            labels: pairs(&self.labels),
            design,
            work,
            command: format!("{verb} {}", words.join(" ")),
            expect: self.expect.clone(),
            time: self.validate.or(self.compare).unwrap_or_default(),
            ..Cell::default()
        })
    }
}

fn from<A: Args>(matches: &clap::ArgMatches) -> A {
    A::from_arg_matches(matches).expect("they are its own flags")
}

fn check_key(command: &Command, verb: &str, key: &str, value: &Value) -> Result<(), String> {
    Err(match (key, value) {
        ("seed", _) => format!("write `seeds = [{value}]` instead of `seed`"),
        ("store-version" | "upgrade-to", Value::Float(_)) => format!("put `{key}` in quotes"),
        _ if keys_of(command).any(|own| own == key) => return Ok(()),
        _ if is_key_of::<Overrides>(key) => {
            format!("`{verb}` chooses `{key}` by itself: remove one of them")
        }
        _ => match deposed_core::closest(key, keys_of(command)) {
            Some(guess) => format!("unknown key `{key}` (did you mean `{guess}`?)"),
            None => format!("unknown key `{key}`"),
        },
    })
}

fn explain(key: &str, error: &clap::Error) -> String {
    use clap::error::ContextKind::{InvalidArg, ValidValue};
    match (error.source(), error.get(ValidValue), error.get(InvalidArg)) {
        (Some(why), ..) => format!("`{key}`: {why}"),
        (_, Some(values), _) => format!("`{key}` must be one of {values}"),
        (_, _, Some(other)) if error.kind() == clap::error::ErrorKind::ArgumentConflict => {
            format!("`{key}` cannot go with a value for {other}")
        }
        _ => format!("`{key}`: {}", error.kind()),
    }
}

/// Spells a key as arguments. Only a design can have secrets, since every plan shows the other values.
fn arguments(
    key: &str,
    value: &Value,
    base: &Path,
    public: &[String],
) -> Result<Vec<String>, String> {
    let values = match value {
        Value::Boolean(is_on) => return Ok(Vec::from_iter(is_on.then(|| format!("--{key}")))),
        Value::Table(_) if key == "scenario" => vec![serde_json::json!(value).to_string()],
        Value::Table(table) => {
            pairs(table).iter().map(|(name, value)| format!("{name}={value}")).collect()
        }
        Value::Array(items) => items.iter().map(text).collect(),
        _ => vec![text(value)],
    };
    let may_be_secret = Design::takes_variables_in(key) || ["vary", "against"].contains(&key);
    let spell = |text: &String| {
        // To hide a version such as 3 would garble every term and token in the logs that happens to equal it.
        let whole = variables::expand(text, |_| true)?;
        let is_quantity = whole.parse::<f64>().is_ok() || humantime::parse_duration(&whole).is_ok();
        let text =
            variables::expand(text, |name| is_quantity || public.iter().any(|own| own == name))?;
        if let Some(name) = variables::names(&text).next().filter(|_| !may_be_secret) {
            return Err(format!("`{key}` cannot be kept secret: add {name} to `public-variables`"));
        }
        Ok(match key {
            "system" => text,
            "scenario" if !value.is_table() => format!("--{key}={}", base.join(text).display()),
            _ => format!("--{key}={text}"),
        })
    };
    values.iter().map(spell).collect()
}
