//! `suite.json`: the planned cells of one execution of a suite.

use std::time::Duration;

use chrono::{DateTime, Utc};
use deposed_analysis::FailOn;
use deposed_analysis::nightly::{KnownIssue, TestedConfig};
use serde::{Deserialize, Serialize};

use super::expectation::Expectation;
use crate::Failure;
use crate::campaign::strategy::{Clock, Strategy};
use crate::campaign::{Budget, Campaigns, Comparison, Validation, Variations};
use crate::cluster::Hosts;
use crate::plan::{self, Design, Overrides, Plan, Test};
use crate::validate::target::{Fetch, Target};

/// The plan of one execution. Its cells never change once it is written.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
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
    /// The budget since the latest start or resumption.
    pub(super) clock: Option<Clock>,
    /// The numbers of the cells that may run beyond it.
    #[serde(default)]
    pub(super) assured: Vec<usize>,
    /// The reason why the file cannot be read. The execution then has no cells, and is a night with this problem.
    #[serde(skip)]
    pub(super) unreadable: Option<String>,
}

impl Manifest {
    /// Creates the manifest of an execution that starts now and has no cells.
    pub(crate) fn new(name: &str) -> Self {
        Self {
            schema: Self::SCHEMA,
            name: name.into(),
            id: format!("{:06x}", rand::random::<u32>() >> 8),
            started: Utc::now(),
            retries: 2,
            ..Self::default()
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
    /// Its variables are not expanded, so it holds no secrets.
    #[serde(default)]
    pub(super) design: Design,
    #[serde(default)]
    pub(super) work: Work,
    /// The arguments with which a reader could do the same.
    #[serde(skip)]
    pub(crate) command: String,
    pub(crate) seed: u64,
    pub(crate) expect: Expectation,
    /// The duration of the workload.
    #[serde(with = "humantime_serde")]
    pub(crate) time: Duration,
    /// The time after which a trial counts as hung.
    #[serde(with = "humantime_serde")]
    pub(crate) timeout: Duration,
}

/// The kind of a cell's trials. The budget of a validation or a comparison is the cell's time.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Work {
    Run(Box<Overrides>),
    Validate,
    Compare(Variations),
}

impl Default for Work {
    fn default() -> Self {
        Self::Run(Box::default())
    }
}

impl Cell {
    /// Returns the cell as it runs. Its size of lab does not apply on hosts.
    pub(super) fn placed(&self, is_on_hosts: bool) -> Self {
        let mut cell = self.clone();
        cell.design.lab_nodes.take_if(|_| is_on_hosts);
        cell
    }

    pub(super) fn plan(
        &self,
        overrides: &Overrides,
        hosts: Option<&Hosts>,
        seed: u64,
    ) -> Result<Plan, Failure> {
        let cluster = plan::hosts_or_lab(hosts, self.design.lab_nodes.unwrap_or(0));
        let mut plan = Plan { cluster, ..Plan::new("", seed) };
        overrides.clone().apply(&self.design, &mut plan).map(|()| plan)
    }

    pub(super) fn validation(&self) -> Validation {
        let budget = Some(Budget::Time(self.time));
        Validation { design: self.design.clone(), budget, ..Validation::default() }
    }

    pub(super) fn comparison(&self, variations: &Variations) -> Comparison {
        let (design, variations) = (self.design.clone(), variations.clone());
        Comparison { design, variations, budget: Some(self.time), ..Comparison::default() }
    }

    pub(super) fn designs(&self) -> Vec<Design> {
        match &self.work {
            Work::Compare(variations) => self.comparison(variations).designs(),
            _ => vec![self.design.clone()],
        }
    }

    /// Checks the cell for `hosts`, or else for a lab, without any side effect. Returns the test of each design.
    pub(super) fn tests(
        &self,
        campaigns: &Campaigns,
        hosts: Option<&Hosts>,
    ) -> Result<Vec<Test>, Failure> {
        let cell = self.placed(hosts.is_some());
        Ok(match &cell.work {
            Work::Run(overrides) => {
                vec![plan::validate(
                    cell.plan(overrides, hosts, 0)?,
                    &campaigns.registry,
                    campaigns.consent(),
                )?]
            }
            Work::Validate => {
                vec![Target::new(campaigns, &cell.design, hosts, Fetch::Nothing)?.test]
            }
            Work::Compare(variations) => {
                let pool = hosts.map_or(&[][..], std::slice::from_ref);
                let (_, targets) = cell.comparison(variations).preview(campaigns, pool)?;
                targets.into_iter().map(|target| target.test).collect()
            }
        })
    }

    /// Lists what the cell may do in each place.
    pub(crate) fn dry_run(&self, campaigns: &Campaigns, pool: &[Hosts]) -> Result<String, Failure> {
        let cell = self.placed(!pool.is_empty());
        let of_run =
            |hosts| Ok(plan::dry_run(&cell.tests(campaigns, hosts)?[0], Hosts::nodes_of(hosts)));
        match &cell.work {
            Work::Run(_) => Hosts::places(pool).into_iter().map(of_run).collect(),
            Work::Validate => cell.validation().dry_run(campaigns, pool),
            Work::Compare(variations) => cell.comparison(variations).dry_run(campaigns, pool),
        }
    }

    /// Names the result that it must have.
    pub(crate) fn expected(&self) -> String {
        if matches!(self.work, Work::Compare(_)) { "any".into() } else { self.expect.describe() }
    }

    /// The expected duration of one trial, including setup and checking.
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
