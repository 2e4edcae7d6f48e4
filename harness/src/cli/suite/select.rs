//! Plans a suite with the parser of `deposed run`, and selects and lists its cells.

use std::collections::BTreeSet;
use std::num::NonZeroU16;
use std::path::PathBuf;

use anyhow::anyhow;
use clap::Parser;
use deposed_core::plan::ClusterPlan;
use deposed_report::dashboard::text_table;

use crate::cli::hosts::Hosts;
use crate::cli::plan_args::PlanArgs;
use crate::cli::validate::TargetArgs;
use crate::cli::values::parse;
use crate::cli::{heal, out};
use crate::plan::{self, Consent, Plan, Test};
use crate::suite::file::SuiteFile;
use crate::suite::manifest::{Cell, Manifest, Task};
use crate::{Failure, Registry, exit};

/// The flags that decide which cells are planned, and whether they are valid.
#[derive(Debug, clap::Args)]
pub(super) struct SelectArgs {
    /// Only cells with this word in their name, system or labels; `breaks` selects those that must find an anomaly, `holds` the others
    #[arg(long, value_name = "WORD", value_delimiter = ',')]
    pub(super) only: Vec<String>,
    /// Number of random seeds for the cells that do not set their own
    #[arg(long, value_name = "N")]
    pub(super) seeds: Option<NonZeroU16>,
    /// File of findings that are reported but do not fail the suite [default: the suite's]
    #[arg(long, value_name = "FILE")]
    known_issues: Option<PathBuf>,
    /// Run on this cluster instead of in labs. Repeat it for a pool; each runs one cell at a time
    /// [default: $DEPOSED_CLUSTER, unless the suite has `lab-nodes`]
    #[arg(long, value_name = "FILE")]
    pub(super) cluster: Vec<PathBuf>,
    /// Allow deleting or corrupting data directories that deposed did not create
    #[arg(long)]
    pub(super) allow_data_loss: bool,
}

/// The arguments of `deposed run` that a suite file may set. Consent and clusters are not among them.
#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct CellArgs {
    system: String,
    /// Number of nodes in the temporary lab [default: the system's, or 5]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=i64::from(deposed_lab::MAX_NODES)))]
    lab_nodes: Option<u8>,
    #[command(flatten)]
    overrides: PlanArgs,
}

impl SelectArgs {
    /// Chooses the clusters on which a suite runs. Empty means labs.
    pub(super) fn pool(&self, file: &SuiteFile) -> Result<Vec<Hosts>, Failure> {
        let asked_for = file.asks_for_labs().then_some(ClusterPlan::EMBEDDED);
        Hosts::choose_pool(&self.cluster, None, asked_for)
    }

    const fn consent(&self) -> Consent {
        Consent { install: true, data_loss: self.allow_data_loss }
    }

    /// Validates every cell against every cluster, and returns the selected ones.
    pub(super) fn plan(
        &self,
        mut file: SuiteFile,
        pool: &[Hosts],
        registry: &Registry,
    ) -> Result<Manifest, Failure> {
        file.defaults
            .extend(self.seeds.map(|count| ("seeds".into(), i64::from(count.get()).into())));
        if let Some(path) = &self.known_issues {
            file.known_issues = Some(std::path::absolute(path).map_err(Failure::usage)?);
        }
        let mut manifest = file
            .plan(&|args| self.validate(args, pool, registry).map_err(|error| error.to_string()))?;
        let unmatched =
            self.only.iter().find(|word| !manifest.cells.iter().any(|cell| cell.matches(word)));
        if let Some(word) = unmatched {
            return Err(Failure::nothing_selected(anyhow!(
                "no cell matches --only {word}: `deposed suite list` shows the cells"
            )));
        }
        manifest
            .cells
            .retain(|cell| self.only.is_empty() || self.only.iter().any(|word| cell.matches(word)));
        manifest.cluster = pool.first().map(|hosts| hosts.plan.origin.clone());
        if manifest.cells.is_empty() {
            return Err(Failure::nothing_selected(anyhow!(
                "nothing to run: {} has no cells",
                file.name
            )));
        }
        Ok(manifest)
    }

    fn validate(
        &self,
        args: &[String],
        pool: &[Hosts],
        registry: &Registry,
    ) -> Result<Plan, Failure> {
        for hosts in pool.iter().skip(1) {
            self.test(args, Some(hosts), registry)?;
        }
        Ok(self.test(args, pool.first(), registry)?.plan)
    }

    /// Returns the test that the arguments of a cell make on `hosts`, or else in a lab.
    fn test(
        &self,
        args: &[String],
        hosts: Option<&Hosts>,
        registry: &Registry,
    ) -> Result<Test, Failure> {
        let args = CellArgs::try_parse_from(args).map_err(|error| {
            let text = error
                .to_string()
                .replace("error: ", "")
                .replace("argument", "key")
                .replace("'--", "'");
            let lines = text.lines().map(str::trim).take_while(|line| !line.starts_with("Usage"));
            let lines: Vec<_> = lines
                .filter(|line| !line.is_empty() && !line.starts_with("tip: to pass"))
                .collect();
            Failure::usage(anyhow!(lines.join("; ")))
        })?;
        let mut plan = Plan::new(args.system, 0);
        args.overrides.apply(&mut plan)?;
        plan.cluster = match hosts {
            Some(hosts) => hosts.plan.clone(),
            None => args.lab_nodes.map(plan::embedded_lab).unwrap_or_default(),
        };
        plan::validate(plan, registry, self.consent())
    }

    /// Prints the dry run of each selected cell, in each place where it may run.
    pub(super) fn dry_run(&self, file: SuiteFile, registry: &Registry) -> Result<u8, Failure> {
        let pool = self.pool(&file)?;
        let manifest = self.plan(file, &pool, registry)?;
        for hosts in &pool {
            out(&format!(
                "Before each cell, the suite waits until nobody else claims the hosts of {}. It then powers them \
                 on, and REMOVES the leftovers of every store that a run has left there, except those that are \
                 still kept. As the hosts are now:\n{}\n",
                hosts.plan.origin,
                heal::preview_for_night(&hosts.nodes)?
            ))?;
        }
        let mut shown = BTreeSet::new();
        for cell in &manifest.cells {
            out(&format!("== {}: deposed {}\n", cell.name, arguments(cell)))?;
            if !shown.insert((cell.task == Task::Validate, &cell.args)) {
                out("As above, with another seed.\n\n")?;
                continue;
            }
            let args = cell.expanded_args().map_err(|error| Failure::usage(anyhow!(error)))?;
            for hosts in Hosts::places(&pool) {
                let text = if cell.task == Task::Validate {
                    let target: TargetArgs = parse("validate", &args)?;
                    target.dry_run(hosts, registry, self.consent())?.0
                } else {
                    let nodes = hosts.map_or(&[][..], |hosts| &hosts.nodes);
                    plan::dry_run(&self.test(&args, hosts, registry)?, nodes)
                };
                out(&format!("{text}\n"))?;
            }
        }
        Ok(exit::VALID)
    }

    pub(super) fn list(&self, file: SuiteFile, registry: &Registry) -> Result<u8, Failure> {
        let pool = self.pool(&file)?;
        let manifest = self.plan(file, &pool, registry)?;
        let cells = &manifest.cells;
        let mut rows = vec![["cell", "expected", "deposed"].map(String::from).to_vec()];
        rows.extend(
            cells
                .iter()
                .map(|cell| vec![cell.name.clone(), cell.expect.describe(), arguments(cell)]),
        );
        let minutes = cells.iter().map(|cell| cell.estimate().as_secs()).sum::<u64>().div_ceil(60);
        out(&format!(
            "{}\n {} cells, about {minutes} min with one job\n",
            text_table(&rows),
            cells.len()
        ))?;
        Ok(exit::VALID)
    }
}

fn arguments(cell: &Cell) -> String {
    let command = if cell.task == Task::Validate { "validate" } else { "run" };
    format!("{command} {}", cell.args.join(" "))
}
