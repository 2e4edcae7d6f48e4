//! `suite.json`: the planned cells of one execution of a suite.

use std::path::Path;
use std::time::Duration;

use chrono::{DateTime, Utc};
use deposed_analysis::FailOn;
use deposed_analysis::nightly::{KnownIssue, TestedConfig};
use serde::{Deserialize, Serialize};

use super::expectation::Expectation;

/// The schema of `suite.json`, and of the records of its attempts, that this build writes.
pub(super) const SUITE_SCHEMA: u32 = 1;

/// The plan of one execution. It never changes once it is written.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Manifest {
    #[serde(default)]
    pub(crate) schema: u32,
    pub(crate) name: String,
    /// The suite of which `--only` has selected these cells.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) selection_of: Option<String>,
    pub(crate) id: String,
    /// The user's name for what is tested, such as a commit.
    pub(crate) label: Option<String>,
    /// The file of the first cluster that it was planned for, or `None` for labs.
    pub(crate) cluster: Option<String>,
    pub(crate) started: DateTime<Utc>,
    #[serde(with = "humantime_serde")]
    pub(crate) budget: Option<Duration>,
    /// The number of infrastructure failures after which a cell is still tried again.
    pub(crate) retries: u32,
    pub(crate) known_issues: Vec<KnownIssue>,
    pub(crate) fail_on: FailOn,
    /// The cells in the order in which they are started.
    pub(crate) cells: Vec<Cell>,
}

impl Manifest {
    /// Creates the manifest of an execution that starts now and has no cells.
    pub(crate) fn new(name: &str) -> Self {
        Self {
            schema: SUITE_SCHEMA,
            name: name.into(),
            selection_of: None,
            id: format!("{:06x}", rand::random::<u32>() >> 8),
            label: None,
            cluster: None,
            started: Utc::now(),
            budget: None,
            retries: 2,
            known_issues: Vec::new(),
            fail_on: FailOn::Any,
            cells: Vec::new(),
        }
    }
}

/// One configuration with one seed, and the result expected of it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Cell {
    /// The 1-based position in the expanded suite file.
    pub(crate) number: usize,
    pub(crate) name: String,
    pub(crate) about: String,
    pub(crate) labels: Vec<(String, String)>,
    pub(crate) subject: TestedConfig,
    #[serde(default)]
    pub(crate) task: Task,
    /// The arguments of the task's command. `${NAME}` is not yet expanded, so they hold no secrets.
    pub(crate) args: Vec<String>,
    pub(crate) seed: u64,
    pub(crate) expect: Expectation,
    /// The duration of the workload.
    #[serde(with = "humantime_serde")]
    pub(crate) time: Duration,
    /// The time after which an attempt counts as hung.
    #[serde(with = "humantime_serde")]
    pub(crate) timeout: Duration,
}

/// The command that each attempt at a cell executes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Task {
    /// `deposed run`, whose result is compared with the cell's expectation.
    #[default]
    Run,
    /// `deposed validate` with the cell's time as its budget. Its findings are treated as a run's.
    Validate,
    /// A worker of a validation. Its results go to the validation, so it only has to end well.
    Trials,
}

impl Cell {
    /// Creates the cell of a validation's worker, which ends by itself within `time`.
    pub(crate) fn trials(number: usize, args: Vec<String>, time: Duration) -> Self {
        Self {
            number,
            name: format!("worker-{number}"),
            task: Task::Trials,
            args,
            timeout: time + Duration::from_secs(600),
            ..Self::default()
        }
    }

    /// Returns [`Self::args`] with the variables expanded that the task's command does not expand.
    pub(crate) fn expanded_args(&self) -> Result<Vec<String>, String> {
        let mut words = Vec::new();
        for arg in &self.args {
            // A validation stores its options, so it expands their secrets itself.
            if self.task == Task::Validate && arg.starts_with("--set=") {
                words.push(arg.clone());
            } else {
                words.extend(expand_variables(std::slice::from_ref(arg))?);
            }
        }
        words.extend(secret_flags(&self.args));
        Ok(words)
    }

    /// The command line of an attempt, without the cluster and the user's consent.
    pub(super) fn command(
        &self,
        seed: u64,
        run_dir: &Path,
        results: &Path,
    ) -> Result<Vec<String>, String> {
        let own = [format!("--seed={seed}"), format!("--run-dir={}", run_dir.display())];
        Ok(match self.task {
            Task::Run => [vec!["run".into()], self.expanded_args()?, own.into()].concat(),
            Task::Validate => {
                let mut words = [vec!["validate".into()], self.expanded_args()?].concat();
                words.push(format!("--budget={}", humantime::format_duration(self.time)));
                words.push(format!("--results={}", results.display()));
                // The suite watches the disk, with the user's limit.
                words.push("--min-free=1M".into());
                // The suite has set aside one lab for the cell.
                words.push("--jobs=1".into());
                [words, own.into()].concat()
            }
            Task::Trials => [&["trials".into()], &self.args[..]].concat(),
        })
    }

    /// The expected duration of one attempt, including setup and checking.
    pub(crate) fn estimate(&self) -> Duration {
        self.time + Duration::from_secs(15)
    }

    /// Whether `--only WORD` selects the cell.
    pub(crate) fn matches(&self, word: &str) -> bool {
        word == if self.expect.finds.is_empty() { "holds" } else { "breaks" }
            || word == self.subject.system
            || self.name.contains(word)
            || self.labels.iter().any(|(_, value)| value.contains(word))
    }
}

/// Replaces each `${NAME}` with the value of that environment variable.
pub(crate) fn expand_variables(args: &[String]) -> Result<Vec<String>, String> {
    let expand = |arg: &String| {
        let mut parts = arg.split("${");
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (name, rest) = part.split_once('}').ok_or("`${` has no closing brace")?;
            text += &std::env::var(name)
                .map_err(|_| format!("the environment variable {name} is not set"))?;
            text += rest;
        }
        Ok(text)
    };
    args.iter().map(expand).collect()
}

/// Lists the names of the variables in some arguments.
pub(crate) fn variables_in(args: &[String]) -> impl Iterator<Item = &str> {
    let uses = args.iter().flat_map(|arg| arg.split("${").skip(1));
    uses.filter_map(|rest| Some(rest.split_once('}')?.0))
}

/// Lists the variables in some arguments that hold secrets. That is all of them, except for a number or a
/// duration that is the whole value of a flag of deposed's own, as in `--rate=${RATE}`. The plan must record
/// that, and to hide it would garble every term and token in the logs that happens to equal it.
fn secret_variables(args: &[String]) -> impl Iterator<Item = &str> {
    let is_quantity = |name: &str| {
        let is_whole_value = |arg: &String| {
            arg.split_once('=').is_some_and(|(_, value)| value == format!("${{{name}}}"))
        };
        let mut uses = args.iter().filter(|arg| arg.contains(&format!("${{{name}}}")));
        let value = std::env::var(name).unwrap_or_default();
        let is_number = value.parse::<f64>().is_ok() || humantime::parse_duration(&value).is_ok();
        is_number && uses.all(|arg| arg.starts_with("--") && is_whole_value(arg))
    };
    variables_in(args).filter(move |name| !is_quantity(name))
}

/// Returns the flags that tell a command which parts of `args` are secrets.
pub(crate) fn secret_flags(args: &[String]) -> impl Iterator<Item = String> {
    secret_variables(args).map(|name| format!("--secret-variable={name}"))
}

/// Puts the variables of `args` back in place of their values, which may be secrets, in a message.
pub(crate) fn hide_variables(args: &[String], mut message: String) -> String {
    for name in variables_in(args) {
        // A shorter value would match parts of other words.
        if let Some(value) = std::env::var(name).ok().filter(|value| value.len() >= 4) {
            message = message.replace(&value, &format!("${{{name}}}"));
        }
    }
    message
}

/// Reduces a name to characters that are safe in paths and URLs.
pub(crate) fn slug(name: &str) -> String {
    name.chars()
        .take(100)
        .map(|c| if c.is_ascii_alphanumeric() || c == '_' { c } else { '-' })
        .collect()
}
