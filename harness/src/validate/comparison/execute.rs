//! Plans a comparison, starts or resumes it, and writes its page.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::anyhow;
use deposed_report::comparison::ComparisonReport;

use super::{ComparisonPlan, Prepare, Selection};
use crate::analysis::Analyzed;
use crate::campaign::dir::slug;
use crate::campaign::strategy::Clock;
use crate::campaign::{Campaigns, Comparison, Engine, Jobs, Variations};
use crate::cluster::Hosts;
use crate::cluster::claim::claimant;
use crate::event::Events;
use crate::plan::Design;
use crate::run_dir::{RunDir, write};
use crate::validate::manifest::{Manifest, TRIALS, ValidationDir};
use crate::validate::progress::{STILL_RUNNING, minutes, relative, run_with_status};
use crate::validate::target::{Fetch, Target};
use crate::{Failure, plan};

/// The trials for each core with which a comparison begins. Its trials mostly wait for the store's timers, and
/// are too short to be watched before the next one starts.
const JOBS_PER_CORE: usize = 2;

impl Comparison {
    /// Runs the comparison, and returns its directory and its report. That also says if it was stopped early.
    ///
    /// # Errors
    /// If the designs are invalid or cannot play the same experiments, or the results cannot be written.
    pub fn run(&self, campaigns: &Campaigns) -> Result<(PathBuf, ComparisonReport), Failure> {
        let pool = campaigns.choose_equal_pool(self.design.lab_nodes, None)?;
        campaigns.check_executor(&pool)?;
        let (comparison, targets) =
            self.plan(campaigns, &pool, &|design| Target::prepare(campaigns, design, &pool))?;
        let mut dir =
            self.open(campaigns, &comparison, self.time(campaigns, &pool, &comparison, &targets))?;
        let _lock = dir.lock()?;
        let manifest = &mut dir.manifest;
        manifest.direct(targets, Some(comparison.clone()))?;
        manifest.clock = Clock::start(self.budget.unwrap_or(manifest.clock.budget), &dir.records);
        let claimant = claimant(
            format!("the comparison {}", manifest.plan.id),
            Some(manifest.clock.remaining()),
        );
        let engine = &Engine::new(campaigns, pool, claimant)?;

        let report = |ValidationDir { manifest, records, .. }: &ValidationDir, interrupted| {
            let results = comparison.results(&records[TRIALS]);
            ComparisonReport::new(results, &manifest.plan, manifest.clock.elapsed(), interrupted)
        };
        let jobs = Jobs::PerCore(JOBS_PER_CORE, dir.manifest.plan.system.orchestrator);
        let stopped =
            run_with_status(engine, &mut dir, jobs, "comparing designs of", |dir, is_due| {
                if is_due {
                    publish(dir, &report(dir, Some(STILL_RUNNING.into())), &[])
                } else {
                    Ok(())
                }
            });
        let report = report(&dir, stopped);
        publish(&dir, &report, &load_typical_runs(campaigns, &dir, &report))?;
        Ok((relative(&dir.path), report))
    }

    /// Plans the comparison without any side effect. Also returns its designs.
    pub(crate) fn preview(
        &self,
        campaigns: &Campaigns,
        pool: &[Hosts],
    ) -> Result<(ComparisonPlan, Vec<Target>), Failure> {
        self.plan(campaigns, pool, &|design| {
            Target::new(campaigns, design, pool.first(), Fetch::Nothing)
        })
    }

    /// Says how long the comparison takes, and lists what each design may do in each place.
    pub(crate) fn dry_run(&self, campaigns: &Campaigns, pool: &[Hosts]) -> Result<String, Failure> {
        let (comparison, targets) = self.preview(campaigns, pool)?;
        let time = minutes(self.time(campaigns, pool, &comparison, &targets));
        let mut text = format!("The comparison takes at most {time} minutes.\n");
        for (position, Target { test, .. }) in targets.iter().enumerate() {
            let name = deposed_core::visible(&comparison.layout.designs[position].name);
            for hosts in Hosts::places(pool) {
                text += &format!("\nThe design `{name}`:\n");
                text += &plan::dry_run_of_search(
                    test,
                    Hosts::nodes_of(hosts),
                    &comparison.search_of(position),
                );
            }
        }
        Ok(text)
    }

    fn time(
        &self,
        campaigns: &Campaigns,
        pool: &[Hosts],
        comparison: &ComparisonPlan,
        targets: &[Target],
    ) -> Duration {
        let jobs = campaigns.expected_jobs(pool, JOBS_PER_CORE as f64, &targets[0].test.plan);
        self.budget.unwrap_or(comparison.default_budget(jobs))
    }

    fn plan(
        &self,
        campaigns: &Campaigns,
        pool: &[Hosts],
        prepare: Prepare<'_>,
    ) -> Result<(ComparisonPlan, Vec<Target>), Failure> {
        let Variations { protections, workload, faults, .. } = &self.variations;
        let selection = Selection { workloads: workload, faults };
        let designs = self.designs();
        let refuse = |why: &str| Err(Failure::usage(anyhow!("{why}")));
        if designs.iter().any(|design| design.upgrade_to.is_some()) {
            return refuse("a design cannot have --upgrade-to: use --store-version");
        }
        if designs.iter().any(|design| design.lab_nodes.is_some()) && !pool.is_empty() {
            return refuse(
                "a design has --lab-nodes, but the comparison runs on hosts: to compare sizes, use labs \
                 by passing --lab-nodes for the first design too",
            );
        }
        if let Some(names) = protections {
            let own = &prepare(&self.design)?;
            return ComparisonPlan::of_protections(
                own,
                names,
                prepare,
                selection,
                campaigns.consent(),
            );
        }
        if designs.len() < 2 {
            return refuse(
                "pass --against, --protections, or --vary with two values or more, as in NAME=A,B",
            );
        }
        let mut targets = designs.iter().map(prepare).collect::<Result<Vec<_>, _>>()?;
        Ok((
            ComparisonPlan::of_designs(&mut targets, prepare, selection, campaigns.consent())?,
            targets,
        ))
    }

    /// Lists the designs that the user has named.
    pub(crate) fn designs(&self) -> Vec<Design> {
        let mut designs = vec![self.design.clone()];
        if let Some((name, values)) = &self.variations.vary {
            let change = |value: &str| Design {
                set: vec![(name.clone(), value.into())],
                ..Design::default()
            };
            designs = values.split(',').map(|value| self.design.with(&change(value))).collect();
        }
        for other in &self.variations.against {
            designs.push(if other.system.is_empty() {
                designs[0].with(other)
            } else {
                other.clone()
            });
        }
        designs
    }

    /// Starts a new comparison, or finds the one to resume.
    fn open(
        &self,
        campaigns: &Campaigns,
        comparison: &ComparisonPlan,
        budget: Duration,
    ) -> Result<ValidationDir, Failure> {
        let plan = &comparison.plans[0];
        let parent = &campaigns.results.join("comparisons").join(slug(&plan.system.name));
        if self.resume {
            let wanted = "comparison with these designs, experiments and hosts";
            return ValidationDir::reopen(campaigns, parent, wanted, |other| {
                // The figures of one design must all come from one kind of place.
                other.plan.cluster.origin == plan.cluster.origin
                    && other
                        .comparison
                        .as_ref()
                        .is_some_and(|earlier| earlier.is_same_as(comparison))
            });
        }
        let mut manifest = Manifest::new(plan.clone(), budget);
        manifest.plan.seed = self.seed.unwrap_or(plan.seed);
        match &self.run_dir {
            Some(path) => ValidationDir::create_at(path, manifest),
            None => ValidationDir::create(parent, manifest),
        }
    }
}

/// Loads the runs whose timelines the page shows, each with the number of its trial.
fn load_typical_runs(
    campaigns: &Campaigns,
    dir: &ValidationDir,
    report: &ComparisonReport,
) -> Vec<(usize, Analyzed)> {
    let mut runs = Vec::new();
    for trial in report.shown_trials() {
        let path = dir.trial_dir(TRIALS, trial);
        match RunDir::open(&path).map(|run| Analyzed::load(&run, &Events::new(drop))) {
            Some(Ok(run)) => runs.push((trial, run)),
            Some(Err(error)) => campaigns.note(&format!("trial {trial} gets no timeline: {error}")),
            None => campaigns.note(&format!("trial {trial} gets no timeline: its run is gone")),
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
