//! Reads a suite file, expands its matrices into cells, and reports all its errors at once.

use std::collections::BTreeSet;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use deposed_analysis::nightly::{KnownIssue, TestedConfig};
use deposed_workloads::{ImageReference, SUITES};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use toml::{Table, Value};

use super::expectation::Expectation;
use super::manifest::{Cell, Manifest, Task, expand_variables, hide_variables, secret_flags, slug};
use crate::Failure;
use crate::plan::{Plan, random_seed};
use crate::redact::REDACTED;

/// Turns the arguments of `deposed run` into a validated plan.
pub(crate) type Planner<'a> = &'a dyn Fn(&[String]) -> Result<Plan, String>;

/// The keys that say what is tested, and so apply to a validation too.
const STORE_KEYS: [&str; 9] = [
    "system",
    "lab-nodes",
    "set",
    "store-version",
    "store-path",
    "store-image",
    "upgrade-to",
    "guarantee",
    "consistency",
];

/// A suite file as written.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct SuiteFile {
    /// The name under which results are stored. The default is the file's name.
    #[serde(default)]
    pub(crate) name: String,
    /// A one-line description.
    #[serde(default)]
    pub(crate) about: String,
    /// The time after which no further cell is started, such as `8h`.
    #[serde(default, with = "humantime_serde")]
    budget: Option<Duration>,
    /// The number of times that a cell is repeated after a failure of the infrastructure.
    retries: Option<u32>,
    /// A file with further `[[issues]]`.
    pub(crate) known_issues: Option<PathBuf>,
    /// Known issues that are listed in the suite itself.
    #[serde(default)]
    issues: Vec<Table>,
    /// The keys that every cell has unless it overrides them.
    #[serde(default)]
    pub(crate) defaults: Table,
    /// The runs and validations, each with the flags of `deposed run` as its keys.
    pub(crate) cells: Vec<Table>,
    /// The directory that relative paths start from.
    #[serde(skip)]
    base: PathBuf,
}

/// The keys of one combination of a matrix.
#[derive(Deserialize)]
struct Entry {
    /// The cell's name. The default is the system's.
    name: Option<String>,
    /// A one-line description.
    #[serde(default)]
    about: String,
    /// Names and values by which the results are grouped.
    #[serde(default)]
    labels: Table,
    /// A bundled system, or the path of a `system.toml`.
    system: String,
    /// A number of random seeds, or a list of seeds.
    seeds: Option<Seeds>,
    /// The budget of a validation, which then takes the place of a run.
    #[serde(default, with = "humantime_serde")]
    validate: Option<Duration>,
    /// The time after which an attempt is ended.
    #[serde(default, with = "humantime_serde")]
    timeout: Option<Duration>,
    /// The required result. The default is `valid`.
    #[serde(default)]
    expect: Expectation,
    /// All other keys are flags of `deposed run`.
    #[serde(flatten)]
    flags: Table,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a positive number of random seeds, or a list of seeds")]
enum Seeds {
    Random(NonZeroU16),
    Fixed(Vec<u64>),
}

impl SuiteFile {
    /// Reads a bundled suite by its name, or a file by its path.
    pub(crate) fn find(locator: &str) -> Result<Self, Failure> {
        let path = std::path::absolute(locator).map_err(Failure::usage)?;
        let mut file: Self = match SUITES.iter().find(|(name, _)| *name == locator) {
            Some((_, text)) => toml::from_str(text).map_err(Failure::bug)?,
            None if path.exists() => read_toml(&path)?,
            None => {
                let names = SUITES.map(|(name, _)| name).join(", ");
                return Err(Failure::nothing_selected(anyhow!(
                    "no suite {locator:?}: expected a file, or one of {names}"
                )));
            }
        };
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        file.name = slug(if file.name.is_empty() { &stem } else { &file.name });
        file.base = path.parent().unwrap_or(&path).into();
        Ok(file)
    }

    /// Returns the name under which a suite's results are stored, even if its file is invalid.
    pub(crate) fn name_of(locator: &str) -> String {
        if let Ok(file) = Self::find(locator) {
            return file.name;
        }
        let text = std::fs::read_to_string(locator).unwrap_or_default();
        let mut top_level = text.lines().take_while(|line| !line.trim_start().starts_with('['));
        let declared = top_level
            .find_map(|line| Some(line.parse::<Table>().ok()?.get("name")?.as_str()?.to_owned()));
        let stem = Path::new(locator).file_stem().unwrap_or_default().to_string_lossy();
        slug(declared.as_deref().unwrap_or(&stem))
    }

    /// Returns whether any cell has `lab-nodes`, by itself, in its matrix or by default.
    pub(crate) fn asks_for_labs(&self) -> bool {
        let mut keys = self.cells.iter().chain([&self.defaults]).flat_map(leaves);
        keys.any(|(path, _)| matches!(path[..], ["lab-nodes"] | ["matrix", "lab-nodes"]))
    }

    /// Expands and validates all cells, and draws their seeds.
    pub(crate) fn plan(&self, planner: Planner<'_>) -> Result<Manifest, Failure> {
        let mut cells = Vec::new();
        let mut errors = Vec::new();
        for (number, table) in (1..).zip(&self.cells) {
            let name =
                table.get("name").map(|name| format!(" ({})", text(name))).unwrap_or_default();
            let mut report =
                |error: String| errors.push(format!("[[cells]] entry {number}{name}: {error}"));
            let mut defaults = self.defaults.clone();
            if table.contains_key("validate") {
                defaults.retain(|key, _| STORE_KEYS.contains(&key));
            }
            let expanded = combinations(merged(defaults, table)).map_err(&mut report);
            for (suffix, keys) in expanded.unwrap_or_default() {
                cells.extend(
                    self.cells_for(&suffix, keys, planner).map_err(&mut report).unwrap_or_default(),
                );
            }
        }
        let mut names = BTreeSet::new();
        for (number, cell) in (1..).zip(&mut cells) {
            cell.number = number;
            if !names.insert(cell.name.clone()) {
                errors
                    .push(format!("two cells are named {}: give them distinct `name`s", cell.name));
            }
        }
        let known_issues =
            self.read_known_issues().map_err(|error| errors.push(error)).unwrap_or_default();
        let mut seen = BTreeSet::new();
        errors.retain(|error| seen.insert(error.clone()));
        if !errors.is_empty() {
            return Err(Failure::usage(anyhow!(
                "the suite {} has errors:\n  {}",
                self.name,
                errors.join("\n  ")
            )));
        }
        let manifest = Manifest::new(&self.name);
        let retries = self.retries.unwrap_or(manifest.retries);
        Ok(Manifest { budget: self.budget, retries, known_issues, cells, ..manifest })
    }

    /// Returns one cell for each seed of a combination.
    fn cells_for(
        &self,
        suffix: &str,
        keys: Table,
        planner: Planner<'_>,
    ) -> Result<Vec<Cell>, String> {
        let entry: Entry =
            keys.try_into().map_err(|error| error.to_string().trim().replace('\n', " "))?;
        let foreign = entry.flags.keys().find(|key| !STORE_KEYS.contains(&key.as_str()));
        if let Some(key) = foreign.filter(|_| entry.validate.is_some()) {
            return Err(format!(
                "a validation chooses `{key}` by itself: remove it, or `validate`"
            ));
        }
        let args = self.arguments(&entry)?;
        let expanded = [expand_variables(&args)?, secret_flags(&args).collect()].concat();
        let plan = planner(&expanded).map_err(|error| hide_variables(&args, error));
        let mut errors = Vec::from_iter(entry.expect.error());
        let set = entry.flags.get("set").and_then(Value::as_table).map(pairs).unwrap_or_default();
        errors.extend(plan.as_ref().err().map(String::as_str));
        if !errors.is_empty() {
            return Err(errors.join("\n  ").replace('\n', "\n  "));
        }
        let Plan { system, workload, limits, .. } = plan?;
        // The checkers of a workload that a user has added can report anomalies of any name.
        let is_bundled =
            deposed_workloads::workloads().iter().any(|known| known.name() == workload.name);
        if is_bundled {
            entry.expect.check_names()?;
        }
        for (name, _) in system.set.iter().filter(|(_, value)| value.contains(REDACTED)) {
            if !set.iter().any(|(key, value)| key == name && value.contains("${")) {
                return Err(format!(
                    "suites do not store secrets: write set.{name} = \"${{VARIABLE}}\""
                ));
            }
        }
        let seeds = match entry.seeds.unwrap_or(Seeds::Random(NonZeroU16::MIN)) {
            Seeds::Random(count) => (0..count.get()).map(|_| random_seed()).collect(),
            Seeds::Fixed(seeds) if seeds.is_empty() => return Err("`seeds` is empty".into()),
            Seeds::Fixed(seeds) => seeds,
        };
        let (task, time, workload, name) = match entry.validate {
            None => (Task::Run, limits.time, workload.name, system.name.clone()),
            Some(budget) => {
                (Task::Validate, budget, "validate".to_owned(), format!("{}-validate", system.name))
            }
        };
        let name = entry.name.unwrap_or(name) + suffix;
        let subject = TestedConfig { system: system.name, workload, set: system.set };
        let cell = |(ordinal, seed): (usize, &u64)| Cell {
            number: 0,
            name: if seeds.len() == 1 { name.clone() } else { format!("{name}#{ordinal}") },
            about: entry.about.clone(),
            labels: pairs(&entry.labels),
            subject: subject.clone(),
            task,
            args: args.clone(),
            seed: *seed,
            expect: entry.expect.clone(),
            time,
            timeout: entry
                .timeout
                .unwrap_or(time + 4 * limits.check_time + Duration::from_secs(600)),
        };
        Ok((1..).zip(&seeds).map(cell).collect())
    }

    fn arguments(&self, entry: &Entry) -> Result<Vec<String>, String> {
        let path = |path: &str| {
            if path.starts_with("${") {
                path.into()
            } else {
                self.base.join(path).display().to_string()
            }
        };
        let is_path = entry.system.contains('/') || entry.system.ends_with(".toml");
        let mut args = vec![if is_path { path(&entry.system) } else { entry.system.clone() }];
        for (flag, value) in &entry.flags {
            let values = match (flag.as_str(), value) {
                ("seed", _) => return Err(format!("write `seeds = [{value}]` instead of `seed`")),
                ("store-version" | "upgrade-to", Value::Float(_)) => {
                    return Err(format!("put `{flag}` in quotes"));
                }
                ("upgrade-to", Value::String(build)) if self.base.join(build).exists() => {
                    vec![path(build)]
                }
                ("scenario", Value::Table(_)) => vec![serde_json::json!(value).to_string()],
                ("store-image", Value::String(image)) if !image.contains("${") => {
                    let image = ImageReference::parse(image, self.base.as_ref());
                    vec![image.map_err(|error| error.to_string())?.to_string()]
                }
                ("store-path" | "scenario", _) => vec![path(&text(value))],
                (_, Value::Boolean(enabled)) => {
                    args.extend(enabled.then(|| format!("--{flag}")));
                    continue;
                }
                (_, Value::Table(table)) => {
                    pairs(table).iter().map(|(name, value)| format!("{name}={value}")).collect()
                }
                (_, Value::Array(items)) => items.iter().map(text).collect(),
                _ => vec![text(value)],
            };
            args.extend(values.iter().map(|value| format!("--{flag}={value}")));
        }
        Ok(args)
    }

    fn read_known_issues(&self) -> Result<Vec<KnownIssue>, String> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct File {
            #[serde(default)]
            issues: Vec<Table>,
        }
        let mut issues = known_issues(&self.issues, "[[issues]]")?;
        if let Some(path) = &self.known_issues {
            let file: File = read_toml(&self.base.join(path)).map_err(|error| error.to_string())?;
            issues.extend(known_issues(&file.issues, &path.display().to_string())?);
        }
        Ok(issues)
    }
}

/// Parses and validates the entries that were listed in `place`.
fn known_issues(tables: &[Table], place: &str) -> Result<Vec<KnownIssue>, String> {
    let parse = |table: &Table| {
        // TOML has its own type for a date without quotes.
        let mut table = table.clone();
        if let Some(date @ Value::Datetime(_)) = table.get_mut("expires") {
            *date = date.as_datetime().map(ToString::to_string).unwrap_or_default().into();
        }
        let issue: KnownIssue =
            table.try_into().map_err(|error| error.to_string().trim().replace('\n', " "))?;
        issue.check().map(|()| issue)
    };
    let numbered = (1..).zip(tables);
    numbered
        .map(|(n, table)| parse(table).map_err(|e| format!("{place}: issue {n}: {e}")))
        .collect()
}

fn read_toml<T: DeserializeOwned>(path: &Path) -> Result<T, Failure> {
    let read = || anyhow::Ok(toml::from_str(&std::fs::read_to_string(path)?)?);
    read().with_context(|| format!("read {}", path.display())).map_err(Failure::usage)
}

/// Expands `matrix` and applies `exclude`. Returns each combination's name suffix and keys.
fn combinations(mut keys: Table) -> Result<Vec<(String, Table)>, String> {
    let matrix = keys.remove("matrix").map_or(Ok(Table::new()), Value::try_into);
    let matrix = matrix.map_err(|_| "`matrix` must be a table of lists")?;
    let exclusions = keys.remove("exclude").map_or(Ok(Vec::<Table>::new()), Value::try_into);
    let exclusions = exclusions.map_err(|_| "`exclude` must be a list of tables")?;
    let mut all = vec![(String::new(), keys)];
    for (path, values) in leaves(&matrix) {
        let values =
            values.as_array().ok_or(format!("`matrix.{}` must be a list", path.join(".")))?;
        let prefix = match path[..] {
            ["system" | "workload" | "faults" | "store-version" | "store-image"] | [] => {
                String::new()
            }
            [.., name] => format!("{name}="),
        };
        let vary = |(suffix, keys): &(String, Table), value: &Value| {
            let single = |key: &str, value| Table::from_iter([(key.to_owned(), value)]);
            let nested =
                path[1..].iter().rfold(value.clone(), |inner, key| single(key, inner).into());
            (
                format!("{suffix}/{prefix}{}", text(value)),
                merged(keys.clone(), &single(path[0], nested)),
            )
        };
        all = all
            .iter()
            .flat_map(|partial| values.iter().map(|value| vary(partial, value)))
            .collect();
    }
    let excludes = |exclusion: &Table, keys: &Table| {
        leaves(exclusion).iter().all(|leaf| leaves(keys).contains(leaf))
    };
    if let Some(unused) = exclusions.iter().find(|e| !all.iter().any(|(_, keys)| excludes(e, keys)))
    {
        return Err(format!(
            "the exclusion {} matches no combination",
            Value::from(unused.clone())
        ));
    }
    all.retain(|(_, keys)| !exclusions.iter().any(|exclusion| excludes(exclusion, keys)));
    if all.is_empty() { Err("the matrix has no combinations".into()) } else { Ok(all) }
}

/// Overrides the keys of `base`, merging nested tables.
fn merged(mut base: Table, overrides: &Table) -> Table {
    for (key, value) in overrides {
        let value = match (base.get(key), value) {
            (Some(Value::Table(old)), Value::Table(new)) => merged(old.clone(), new).into(),
            _ => value.clone(),
        };
        base.insert(key.clone(), value);
    }
    base
}

/// Lists the values that are not tables, each with the keys that lead to it.
fn leaves(table: &Table) -> Vec<(Vec<&str>, &Value)> {
    let mut all = Vec::new();
    for (key, value) in table {
        let below = value.as_table().map_or_else(|| vec![(Vec::new(), value)], leaves);
        all.extend(
            below.into_iter().map(|(path, leaf)| ([vec![key.as_str()], path].concat(), leaf)),
        );
    }
    all
}

fn pairs(table: &Table) -> Vec<(String, String)> {
    leaves(table).into_iter().map(|(path, value)| (path.join("."), text(value))).collect()
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}
