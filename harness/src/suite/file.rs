//! Reads a suite file, expands its matrices into cells, and reports all its errors at once.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use deposed_analysis::nightly::{KnownIssue, TestedConfig};
use deposed_core::plan::ClusterPlan;
use deposed_workloads::SUITES;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use toml::de::{DeTable, DeValue};
use toml::{Spanned, Table, Value};

use super::keys::{Entry, KeyError, Seeds, deserialize, is_key_of};
use super::manifest::{Cell, Manifest, Work};
use super::matrix::{combinations, leaves, merged};
use crate::Failure;
use crate::campaign::dir::slug;
use crate::campaign::{Campaigns, CellSelection};
use crate::cluster::Hosts;
use crate::plan::{Design, Plan, random_seed, variables};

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
    known_issues: Option<Spanned<PathBuf>>,
    /// Known issues that are listed in the suite itself.
    #[serde(default)]
    issues: Vec<Spanned<Table>>,
    /// The variables of the environment whose values are no secrets.
    #[serde(default)]
    public_variables: Vec<String>,
    /// The keys that every cell has unless it overrides them.
    #[serde(default)]
    defaults: Table,
    /// The runs, validations and comparisons.
    cells: Vec<Spanned<Table>>,
    /// The directory that relative paths start from.
    #[serde(skip)]
    base: PathBuf,
    #[serde(skip)]
    source: Source,
}

/// The name and the text of a file.
#[derive(Debug, Default)]
struct Source(String, String);

impl Source {
    fn read(path: &Path) -> Result<Self, Failure> {
        let text =
            std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()));
        Ok(Self(path.display().to_string(), text.map_err(Failure::usage)?))
    }

    fn parse<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        toml::from_str(&self.1).with_context(|| format!("read {}", self.0)).map_err(Failure::usage)
    }

    /// Puts the file and the line of a byte's offset before a message.
    fn at(&self, offset: usize, message: &str) -> String {
        let line = self.1[..offset].matches('\n').count() + 1;
        format!("{}:{line}: {}", self.0, message.replace('\n', "\n    "))
    }

    /// Finds the offset of the value that an entry of `[[cells]]` has for a key.
    fn offset_of(&self, entry: usize, key: &str) -> Option<usize> {
        let file = DeValue::Table(DeTable::parse(&self.1).ok()?.into_inner());
        let tables = [file.get("cells")?.get_ref().get(entry), file.get("defaults")];
        let matrices = tables.map(|table| table?.get_ref().get("matrix"));
        let value =
            matrices.iter().chain(&tables).flatten().find_map(|table| table.get_ref().get(key))?;
        Some(value.span().start)
    }

    /// Parses and checks the `[[issues]]` of the file, and adds to `errors`.
    fn issues(&self, tables: &[Spanned<Table>], errors: &mut Vec<String>) -> Vec<KnownIssue> {
        let mut issues = Vec::new();
        for spanned in tables {
            let mut table = spanned.get_ref().clone();
            // TOML has its own type for a date without quotes.
            if let Some(date @ Value::Datetime(_)) = table.get_mut("expires") {
                *date = date.as_datetime().map(ToString::to_string).unwrap_or_default().into();
            }
            match deserialize(table).and_then(|issue: KnownIssue| issue.check().map(|()| issue)) {
                Ok(issue) => issues.push(issue),
                Err(why) => errors.push(self.at(spanned.span().start, &why)),
            }
        }
        issues
    }
}

impl SuiteFile {
    /// Reads a bundled suite by its name, or a file by its path.
    pub(crate) fn find(locator: &str) -> Result<Self, Failure> {
        let path = std::path::absolute(locator).map_err(Failure::usage)?;
        let source = match SUITES.iter().find(|(name, _)| *name == locator) {
            Some((_, text)) => Source(locator.into(), (*text).into()),
            None if path.exists() => Source::read(locator.as_ref())?,
            None => {
                let names = SUITES.map(|(name, _)| name).join(", ");
                return Err(Failure::nothing_selected(anyhow!(
                    "no suite {locator:?}: expected a file, or one of {names}"
                )));
            }
        };
        let mut file: Self = source.parse()?;
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        file.name = slug(if file.name.is_empty() { &stem } else { &file.name });
        file.base = path.parent().unwrap_or(&path).into();
        Ok(Self { source, ..file })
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

    /// Chooses the clusters on which the suite runs. A `lab-nodes` anywhere asks for labs.
    pub(crate) fn pool(&self, campaigns: &Campaigns) -> Result<Vec<Hosts>, Failure> {
        let mut keys =
            self.cells.iter().map(Spanned::get_ref).chain([&self.defaults]).flat_map(leaves);
        let asks_for_labs =
            keys.any(|(path, _)| matches!(path[..], ["lab-nodes"] | ["matrix", "lab-nodes"]));
        campaigns.choose_pool(None, asks_for_labs.then_some(ClusterPlan::EMBEDDED))
    }

    /// Checks all cells against every cluster, draws their seeds, and puts the selected ones into `manifest`.
    pub(crate) fn plan(
        mut self,
        campaigns: &Campaigns,
        pool: &[Hosts],
        selection: &CellSelection,
        manifest: &mut Manifest,
    ) -> Result<(), Failure> {
        let CellSelection { only, seeds, known_issues } = selection;
        self.defaults.extend(seeds.map(|count| ("seeds".into(), i64::from(count.get()).into())));
        let mut errors = Vec::new();
        let mut cells = self.expand(campaigns, pool, &mut errors);
        manifest.known_issues = self.read_known_issues(known_issues.as_deref(), &mut errors);
        let mut seen = BTreeSet::new();
        errors.retain(|error| seen.insert(error.clone()));
        if !errors.is_empty() {
            let errors = errors.join("\n  ");
            return Err(Failure::usage(anyhow!("the suite {} has errors:\n  {errors}", self.name)));
        }
        if let Some(word) = only.iter().find(|word| !cells.iter().any(|cell| cell.matches(word))) {
            return Err(Failure::nothing_selected(anyhow!(
                "no cell matches --only {word}: `deposed suite list` shows the cells"
            )));
        }
        cells.retain(|cell| only.is_empty() || only.iter().any(|word| cell.matches(word)));
        if cells.is_empty() {
            return Err(Failure::nothing_selected(anyhow!(
                "nothing to run: {} has no cells",
                self.name
            )));
        }
        manifest.cluster = pool.first().map(|hosts| hosts.plan.origin.clone());
        manifest.retries = self.retries.unwrap_or(manifest.retries);
        (manifest.budget, manifest.cells) = (self.budget, cells);
        Ok(())
    }

    fn expand(&self, campaigns: &Campaigns, pool: &[Hosts], errors: &mut Vec<String>) -> Vec<Cell> {
        let mut cells: Vec<Cell> = Vec::new();
        for (position, entry) in self.cells.iter().enumerate() {
            let mut report = |(key, why): KeyError| {
                let offset = key.and_then(|key| self.source.offset_of(position, &key));
                errors.push(self.source.at(offset.unwrap_or(entry.span().start), &why));
            };
            let mut defaults = self.defaults.clone();
            if ["validate", "compare"].iter().any(|&key| entry.get_ref().contains_key(key)) {
                defaults.retain(|key, _| is_key_of::<Design>(key));
            }
            let expanded =
                combinations(merged(defaults, entry.get_ref())).map_err(|why| report((None, why)));
            for (suffix, keys) in expanded.unwrap_or_default() {
                for cell in self
                    .cells_for(campaigns, pool, &suffix, keys)
                    .map_err(&mut report)
                    .unwrap_or_default()
                {
                    if cells.iter().any(|other| other.name == cell.name) {
                        report((
                            None,
                            format!(
                                "two cells are named {}: give them distinct `name`s",
                                cell.name
                            ),
                        ));
                    }
                    cells.push(Cell { number: cells.len() + 1, ..cell });
                }
            }
        }
        cells
    }

    /// Returns one cell for each seed of a combination.
    fn cells_for(
        &self,
        campaigns: &Campaigns,
        pool: &[Hosts],
        suffix: &str,
        keys: Table,
    ) -> Result<Vec<Cell>, KeyError> {
        let entry = Entry::read(keys)?;
        let mut cell = entry.cell(&self.base, &self.public_variables)?;
        let Plan { system, workload, limits, .. } = check(&cell, campaigns, pool)?;
        let (workload, name) = match cell.work {
            Work::Run(_) => {
                cell.time = limits.time;
                (workload.name, system.name.clone())
            }
            Work::Validate => ("validate".into(), format!("{}-validate", system.name)),
            Work::Compare(_) => ("compare".into(), format!("{}-compare", system.name)),
        };
        let name = entry.name.unwrap_or(name) + suffix;
        cell.subject = TestedConfig { system: system.name, workload, set: system.set };
        cell.timeout =
            entry.timeout.unwrap_or(cell.time + 4 * limits.check_time + Duration::from_secs(600));
        let seeds = match entry.seeds {
            None => vec![random_seed()],
            Some(Seeds::Random(count)) => (0..count.get()).map(|_| random_seed()).collect(),
            Some(Seeds::Fixed(seeds)) if seeds.is_empty() => {
                return Err((Some("seeds".into()), "`seeds` is empty".into()));
            }
            Some(Seeds::Fixed(seeds)) => seeds,
        };
        let with_seed = |(ordinal, &seed): (usize, &u64)| {
            let name = if seeds.len() == 1 { name.clone() } else { format!("{name}#{ordinal}") };
            Cell { name, seed, ..cell.clone() }
        };
        Ok((1..).zip(&seeds).map(with_seed).collect())
    }

    /// Returns the suite's own entries, and those of `other` or else of the file that the suite names.
    fn read_known_issues(&self, other: Option<&Path>, errors: &mut Vec<String>) -> Vec<KnownIssue> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct File {
            #[serde(default)]
            issues: Vec<Spanned<Table>>,
        }
        let mut issues = self.source.issues(&self.issues, errors);
        let source = match (other, &self.known_issues) {
            (Some(path), _) => Source::read(path),
            (None, Some(path)) => Source::read(&self.base.join(path.get_ref())).map_err(|error| {
                Failure::usage(anyhow!(self.source.at(path.span().start, &error.to_string())))
            }),
            (None, None) => return issues,
        };
        match source.and_then(|source| Ok((source.parse::<File>()?, source))) {
            Ok((file, source)) => issues.extend(source.issues(&file.issues, errors)),
            Err(error) => errors.push(error.to_string()),
        }
        issues
    }
}

/// Checks a cell in every place, and returns its first plan.
fn check(cell: &Cell, campaigns: &Campaigns, pool: &[Hosts]) -> Result<Plan, KeyError> {
    let mut tests = Vec::new();
    for hosts in Hosts::places(pool) {
        let refuse = |error: Failure| (None, variables::hide(&cell.command, error.to_string()));
        tests.extend(cell.tests(campaigns, hosts).map_err(refuse)?);
    }
    if let Some(name) =
        cell.designs().iter().zip(&tests).find_map(|(design, test)| design.literal_secret(test))
    {
        let why = format!(
            "suites do not store secrets: write set.{name} = \"${{VARIABLE}}\", with one that is not public"
        );
        return Err((Some("set".into()), why));
    }
    let plan = tests.swap_remove(0).plan;
    // The checkers of a workload that a user has added can report anomalies of any name.
    if deposed_workloads::workloads().iter().any(|known| known.name() == plan.workload.name) {
        cell.expect.check_names().map_err(|why| (Some("expect".into()), why))?;
    }
    Ok(plan)
}
