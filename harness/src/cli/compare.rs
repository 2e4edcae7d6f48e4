//! `deposed compare`: plans a comparison, starts its workers, and shows its page.

use std::time::Duration;

use anyhow::anyhow;
use deposed_core::FaultSpec;
use deposed_report::comparison::ComparisonReport;

use super::hosts::Hosts;
use super::validate::jobs::{self, Execution, JobArgs, STILL_RUNNING, relative};
use super::validate::progress::{self, Progress};
use super::validate::{TargetArgs, resume};
use super::values::pair;
use super::{ResultsArgs, duration, note, out, sudo};
use crate::analysis::Analyzed;
use crate::event::Events;
use crate::interrupt::Interrupt;
use crate::run_dir::RunDir;
use crate::suite::dir::write;
use crate::validate::comparison::{Candidate, ComparisonPlan, Selection};
use crate::validate::dir::ValidationDir;
use crate::validate::worker::COMPARED_PER_CORE;
use crate::{Failure, Registry, exit, plan};

/// Play the same faults on several designs, and show what differs and at what price.
///
/// A design is a store in one version, of one size and with one set of options. The designs take turns until
/// their differences are clear or the budget is spent, and each is compared with the first.
///
///   deposed compare redis-sentinel --vary min-replicas-to-write=0,1
///   deposed compare etcd --against=--lab-nodes=5 --against zookeeper
///   deposed compare standby --protections
///
/// Designs are expected to break, so the exit code is 0 whatever they do, or 2 if one has no run.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
#[command(group = clap::ArgGroup::new("designs").required(true).multiple(true))]
#[command(mut_arg("upgrade_to", |arg| arg.hide(true).conflicts_with("designs")))]
#[command(mut_arg("lab_nodes", |arg| arg.help("Nodes in each lab [default: the system's or 3]")))]
pub(super) struct Args {
    #[command(flatten)]
    target: TargetArgs,
    /// Make a design for each of these values of an option
    #[arg(long, value_name = "NAME=A,B", value_parser = pair::<'=', String>, group = "designs")]
    vary: Option<(String, String)>,
    /// Add the design that has these further flags, or another system with flags of its own
    ///
    /// Examples are '--store-version 3.5', '--lab-nodes 5' and 'zookeeper --set read=sync'.
    #[arg(long, value_name = "FLAGS", allow_hyphen_values = true, group = "designs")]
    against: Vec<String>,
    /// Switch off the description's protections one at a time, or only these
    #[arg(long, value_name = "NAME", num_args = 0.., value_delimiter = ',', require_equals = true)]
    #[arg(group = "designs", conflicts_with_all = ["vary", "against"])]
    protections: Option<Vec<String>>,
    /// Workloads, each in runs of its own [default: failover-log or the like, and those for what differs]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    workload: Vec<String>,
    /// Faults, each in runs of its own [default: partition, pause and kill of the leader]
    #[arg(long, value_name = "FAULT", value_delimiter = ',')]
    faults: Vec<FaultSpec>,
    /// The most time in all [default: 9m, or more if the first fault or the protections need it]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    budget: Option<Duration>,
    /// Continue the latest comparison of the same designs and experiments
    #[arg(long)]
    resume: bool,
    /// Only print what would be installed, written, deleted and injected
    #[arg(long, conflicts_with = "resume")]
    dry_run: bool,
    /// Random seed for operations and faults [default: random]
    #[arg(long, hide_short_help = true)]
    seed: Option<u64>,
    #[command(flatten)]
    results: ResultsArgs,
    #[command(flatten)]
    jobs: JobArgs,
}

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    let pool = Hosts::choose_pool(&args.jobs.cluster, args.target.lab_nodes, None)?;
    let clusters = &Hosts::files(&pool);
    let (comparison, candidates) = args.plan(&pool, registry)?;
    let jobs = args.jobs.count(clusters, COMPARED_PER_CORE as f64);
    let budget = args.budget.unwrap_or(comparison.default_budget(jobs));
    if args.dry_run {
        return print_dry_run(&comparison, &candidates, &pool, budget);
    }
    let mut dir = args.open(&comparison, budget)?;
    let _lock = dir.lock()?;
    let _owner = sudo::UserOwned::new(&dir.path);
    dir.manifest.direct_workers(candidates[0].arguments.clone(), Some(comparison.clone()));
    dir.start_clock(|_| args.budget)?;

    let interrupt = &Interrupt::new();
    let _runtime = super::suite::listen(interrupt)?;
    let path = relative(&dir.path);
    let progress = Progress::new(&dir, &path, "comparing designs of");
    let execution = Execution { clusters, jobs, may_add_jobs: true, interrupt };
    let stopped = args.jobs.execute(&execution, &mut dir, &progress, |dir, is_due| {
        if is_due
            && let Err(error) =
                publish(dir, &report(dir, &comparison, Some(STILL_RUNNING.into())), &[])
        {
            progress.note(&error.to_string());
        }
    })?;

    let report = report(&dir, &comparison, stopped);
    publish(&dir, &report, &load_typical_runs(&dir, &report))?;
    out(&format!(
        "\n{} page      {}\n",
        report.terminal(),
        path.join("comparison.html").display()
    ))?;
    Ok(match jobs::exit_by_signal(interrupt) {
        Some(code) => code,
        None if report.interrupted.is_some() => exit::INFRASTRUCTURE,
        None if !report.comparison.untested_designs().is_empty() => exit::UNKNOWN,
        None => exit::VALID,
    })
}

impl Args {
    /// Plans the comparison, and returns it with its designs.
    fn plan(
        &self,
        pool: &[Hosts],
        registry: &Registry,
    ) -> Result<(ComparisonPlan, Vec<Candidate>), Failure> {
        let own = self.target.words()?;
        let with_flags = |flags: &[String]| self.candidate(&[&own, flags].concat(), pool, registry);
        let selection = Selection { workloads: &self.workload, faults: &self.faults };
        let consent = self.jobs.consent();
        if let Some(names) = &self.protections {
            let target = with_flags(&[])?.target;
            return ComparisonPlan::of_protections(&target, names, &with_flags, selection, consent);
        }
        let mut candidates = Vec::new();
        match &self.vary {
            Some((name, values)) => {
                for value in values.split(',') {
                    candidates.push(with_flags(&[format!("--set={name}={value}")])?);
                }
            }
            None => candidates.push(with_flags(&[])?),
        }
        for text in &self.against {
            let unclosed = || Failure::usage(anyhow!("--against {text}: a quote is not closed"));
            let words = shlex::split(text).ok_or_else(unclosed)?;
            let names_system = words.first().is_some_and(|word| !word.starts_with('-'));
            let first = if names_system { &[][..] } else { &candidates[0].arguments };
            candidates.push(self.candidate(&[first, &words].concat(), pool, registry)?);
        }
        if candidates.len() < 2 {
            return Err(Failure::usage(anyhow!("--vary needs two values or more, as in NAME=A,B")));
        }
        let amend = |design: &Candidate, flag| {
            self.candidate(&[&design.arguments[..], &[flag]].concat(), pool, registry)
        };
        Ok((ComparisonPlan::of_designs(&mut candidates, &amend, selection, consent)?, candidates))
    }

    /// Makes the design that some arguments select. Except in a dry run, this fetches its store.
    fn candidate(
        &self,
        words: &[String],
        pool: &[Hosts],
        registry: &Registry,
    ) -> Result<Candidate, Failure> {
        let args = TargetArgs::from_words(words)?;
        if args.plan()?.system.upgrade.is_some() {
            return Err(Failure::usage(anyhow!(
                "a design cannot have --upgrade-to: use --store-version"
            )));
        }
        if args.lab_nodes.is_some() && !pool.is_empty() {
            return Err(Failure::usage(anyhow!(
                "a design has --lab-nodes, but the comparison runs on hosts: to compare sizes, use labs \
                 by passing --lab-nodes for the first design too"
            )));
        }
        let target = if self.dry_run {
            args.validate(pool.first(), registry, self.jobs.consent())?
        } else {
            let target = self.jobs.prepare(&args, pool, registry)?;
            plan::remember(&args.plan()?, registry);
            target
        };
        Ok(Candidate { arguments: args.words()?, target })
    }

    /// Starts a new comparison, or finds the one to resume.
    fn open(
        &self,
        comparison: &ComparisonPlan,
        budget: Duration,
    ) -> Result<ValidationDir, Failure> {
        let results = &self.results.results;
        if !self.resume {
            let mut plan = comparison.plans[0].clone();
            plan.seed = self.seed.unwrap_or(plan.seed);
            return ValidationDir::create_comparison(results, plan, comparison.clone(), budget);
        }
        let newest = ValidationDir::latest_comparison(results, comparison);
        resume(newest, results, "comparison with these designs, experiments and hosts")
    }
}

fn print_dry_run(
    comparison: &ComparisonPlan,
    candidates: &[Candidate],
    pool: &[Hosts],
    budget: Duration,
) -> Result<u8, Failure> {
    out(&format!("The comparison takes at most {} minutes.\n", progress::clock(budget)))?;
    for (position, Candidate { target, .. }) in candidates.iter().enumerate() {
        let name = deposed_core::visible(&comparison.layout.designs[position].name);
        for hosts in Hosts::places(pool) {
            let nodes = hosts.map_or(&[][..], |hosts| &hosts.nodes);
            let text =
                plan::dry_run_of_search(&target.test, nodes, &comparison.search_of(position));
            out(&format!("\nThe design `{name}`:\n{text}"))?;
        }
    }
    Ok(exit::VALID)
}

fn report(
    dir: &ValidationDir,
    comparison: &ComparisonPlan,
    interrupted: Option<String>,
) -> ComparisonReport {
    let results = comparison.results(&dir.records);
    ComparisonReport::new(results, &dir.manifest.plan, dir.manifest.elapsed(), interrupted)
}

/// Loads the runs whose timelines the page shows, each with the number of its trial.
fn load_typical_runs(dir: &ValidationDir, report: &ComparisonReport) -> Vec<(usize, Analyzed)> {
    let mut runs = Vec::new();
    for trial in report.shown_trials() {
        let path = dir.run_path(trial);
        match RunDir::open(&path).map(|run| Analyzed::load(&run, &Events::new(drop))) {
            Some(Ok(run)) => runs.push((trial, run)),
            Some(Err(error)) => note(&format!("trial {trial} gets no timeline: {error}")),
            None => note(&format!("trial {trial} gets no timeline: {} is gone", path.display())),
        }
    }
    runs
}

fn publish(
    dir: &ValidationDir,
    report: &ComparisonReport,
    runs: &[(usize, Analyzed)],
) -> Result<(), Failure> {
    let runs = runs.iter().map(|(trial, run)| (*trial, run.report())).collect();
    report.files(runs).iter().try_for_each(|file| write(&dir.path.join(&file.name), &file.text))
}
