//! Reads plans, schedules and other JSON files.

use std::path::Path;

use anyhow::{Context, anyhow};
use deposed_core::plan::{PLAN_SCHEMA, Plan};
use deposed_core::scenario::Scenario;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::Failure;

/// Reads a JSON file. The error names the file and the offending field.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, Failure> {
    let read = || -> anyhow::Result<T> {
        let bytes = std::fs::read(path)?;
        Ok(serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_slice(&bytes))?)
    };
    read().with_context(|| format!("read {}", path.display())).map_err(Failure::usage)
}

/// Reads a JSON file with a field `schema`, of which this build writes the version `current`. A file that is too
/// new or too old is refused as such. One from before its format had a number has schema 0.
pub(crate) fn read_record<T: DeserializeOwned>(path: &Path, current: u32) -> Result<T, Failure> {
    let Versioned { schema } = read_json(path)?;
    ensure_known_schema(path, schema, current)?;
    read_json(path).map_err(|error| blame_age(error, schema, current))
}

/// Fails if a record was written by a later version. One that is missing or malformed passes.
pub(super) fn ensure_not_newer(path: &Path, current: u32) -> Result<(), Failure> {
    match read_json(path) {
        Ok(Versioned { schema }) => ensure_known_schema(path, schema, current),
        Err(_) => Ok(()),
    }
}

#[derive(Deserialize)]
struct Versioned {
    #[serde(default)]
    schema: u32,
}

/// Fails if the `schema` of the record at `path` is later than the `current` one.
fn ensure_known_schema(path: &Path, schema: u32, current: u32) -> Result<(), Failure> {
    if schema <= current {
        return Ok(());
    }
    Err(Failure::usage(anyhow!(
        "read {}: schema {schema} needs a newer version of deposed; this one reads up to {current}",
        path.display()
    )))
}

/// Adds to the error of a reader that the record may be too old, if its schema is not the `current` one.
fn blame_age(error: Failure, schema: u32, current: u32) -> Failure {
    if schema == current {
        return error;
    }
    Failure::usage(anyhow!(
        "{error}; the record has schema {schema}, not {current}, and may be too old: read it with the version of \
         deposed that wrote it"
    ))
}

/// Returns a remark on the result of a search, given the errors of the records that it could not read.
pub(crate) fn passed_over(errors: &[Failure]) -> String {
    match errors {
        [] => String::new(),
        [only] => format!(", but one record could not be read: {only}"),
        [first, ..] => {
            format!(", but {} records could not be read. The first: {first}", errors.len())
        }
    }
}

/// Reads a plan.
///
/// # Errors
/// If the file cannot be read, has a newer schema, or has a malformed field, which the message
/// names.
pub fn read_plan(path: &Path) -> Result<Plan, Failure> {
    read_record(path, PLAN_SCHEMA)
}

/// Reads a scenario from the path of a TOML file, or from a JSON object as in `plan.json`. One
/// without a name is named after its file.
///
/// # Errors
/// If the file cannot be read or does not parse. Its faults are checked with the plan.
pub fn read_scenario(source: &str) -> Result<Scenario, Failure> {
    let (scenario, name) = if source.starts_with('{') {
        (serde_json::from_str(source).context("read the scenario"), "scenario".into())
    } else {
        let read = || anyhow::Ok(toml::from_str(&std::fs::read_to_string(source)?)?);
        let name = Path::new(source).file_stem().unwrap_or_default().to_string_lossy();
        (read().with_context(|| format!("read the scenario {source}")), name)
    };
    let mut scenario: Scenario = scenario.map_err(Failure::usage)?;
    if scenario.name.is_empty() {
        scenario.name = name.into_owned();
    }
    Ok(scenario)
}
