//! The part of the [Compose format](https://compose-spec.io) that is translated.

use std::collections::HashMap;

use indexmap::IndexMap;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_saphyr::{PropertySyntax, Spanned};

use super::addresses::MARK;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ComposeFile {
    pub(super) name: Option<String>,
    pub(super) services: IndexMap<String, Spanned<Service>>,
    pub(super) include: Option<Value>,
    pub(super) configs: IndexMap<String, Value>,
    pub(super) volumes: Option<IndexMap<String, Value>>,
    pub(super) networks: Option<IndexMap<String, Value>>,
}

impl ComposeFile {
    /// Parses the file, with its anchors, merges and `${VARIABLES}`. An error has a line and a column.
    pub(super) fn parse(text: &str, variables: HashMap<String, String>) -> anyhow::Result<Self> {
        let file: Self = Self::read(text, variables.clone())?;
        if !file.services.is_empty() || file.include.is_some() {
            return Ok(file);
        }
        // In the first version of the format, the services are at the top.
        Ok(Self { services: Self::read(text, variables)?, ..Self::default() })
    }

    fn read<T: DeserializeOwned>(
        text: &str,
        variables: HashMap<String, String>,
    ) -> anyhow::Result<T> {
        let options = serde_saphyr::options! {
            property_syntax: PropertySyntax::DockerCompose,
            // The arguments `yes` and `007` must stay as they are.
            strict_booleans: true,
            leading_zero_numbers_as_strings: true,
            with_snippet: false,
        };
        let file = serde_saphyr::from_str_with_options(text, options.with_properties(variables));
        file.map_err(|error| anyhow::anyhow!("{error}"))
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Service {
    pub(super) image: Option<String>,
    pub(super) build: Option<Value>,
    pub(super) entrypoint: Option<Words>,
    pub(super) command: Option<Words>,
    pub(super) user: Option<String>,
    pub(super) environment: Option<Entries>,
    pub(super) env_file: Option<Words>,
    pub(super) hostname: Option<String>,
    pub(super) container_name: Option<String>,
    pub(super) networks: Option<Entries>,
    pub(super) ports: Vec<Value>,
    pub(super) expose: Vec<Value>,
    pub(super) volumes: Vec<Value>,
    pub(super) healthcheck: Healthcheck,
    pub(super) depends_on: Option<Entries>,
    pub(super) profiles: Vec<String>,
    pub(super) configs: Vec<Value>,
    pub(super) links: Vec<String>,
    pub(super) deploy: IndexMap<String, Value>,
    pub(super) scale: Option<Value>,
    #[serde(flatten)]
    pub(super) others: IndexMap<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Healthcheck {
    pub(super) test: Option<Words>,
    pub(super) disable: bool,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a string or a list")]
pub(super) enum Words {
    Line(String),
    List(Vec<Value>),
}

impl Words {
    /// Returns the words, splitting a line as a shell would.
    pub(super) fn split(&self) -> anyhow::Result<Vec<String>> {
        match self {
            Self::Line(line) => shlex::split(&line.replace(MARK, ""))
                .ok_or(anyhow::anyhow!("a quote is not closed")),
            Self::List(words) => Ok(words.iter().map(text).collect()),
        }
    }
}

/// A mapping, which may be written as a list of `NAME` and `NAME=VALUE`.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a mapping or a list of strings")]
pub(super) enum Entries {
    List(Vec<String>),
    Map(IndexMap<String, Value>),
}

pub(super) fn entries(entries: Option<&Entries>) -> IndexMap<String, Value> {
    let split = |entry: &String| match entry.split_once('=') {
        Some((name, value)) => (name.to_owned(), value.into()),
        None => (entry.clone(), Value::Null),
    };
    match entries {
        Some(Entries::List(list)) => list.iter().map(split).collect(),
        Some(Entries::Map(map)) => map.clone(),
        None => IndexMap::new(),
    }
}

/// Returns a scalar as text. Null is empty.
pub(super) fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.replace(MARK, ""),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}
