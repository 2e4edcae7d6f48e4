//! Starts or resumes the execution of a suite, and spends the rest of its budget on reducing its new findings.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::anyhow;
use deposed_agent::claim::Claimant;
use deposed_analysis::nightly::{FindingState, Night, Triage};
use deposed_core::SystemInfo;
use deposed_core::plan::ClusterPlan;

use super::file::SuiteFile;
use super::manifest::{Cell, Manifest, Work};
use super::night::{SUITES_DIR, SuiteDir};
use super::progress::Progress;
use super::publish::{Archive, load_suite};
use super::publisher::{Deathwatch, Publisher};
use super::{builds, rotation};
use crate::campaign::dir::slug;
use crate::campaign::strategy::{Clock, Strategy};
use crate::campaign::{Campaigns, Engine, Jobs, Suite, SuiteReport};
use crate::cluster::Hosts;
use crate::cluster::claim::claimant;
use crate::plan::Design;
use crate::run_dir::RunDir;
use crate::shrink::reduction::Shrink;
use crate::{Failure, Registry};

/// The least time in which a reduction gets anywhere.
const REDUCTION_TIME_MIN: Duration = Duration::from_mins(5);
/// The most time for all reductions together, since the night's message waits for them.
const REDUCTION_TIME_MAX: Duration = Duration::from_mins(30);

impl Suite {
    /// Runs the cells, writes the summaries and the dashboard, and posts the night's message.
    ///
    /// # Errors
    /// If the execution cannot start. That is recorded and posted too.
    pub fn run(&self, campaigns: &Campaigns) -> Result<SuiteReport, Failure> {
        let publisher = Publisher { campaigns, notifications: &self.notifications };
        let whole = SuiteFile::name_of(&self.suite);
        let mut manifest =
            Manifest { label: self.label.clone(), fail_on: self.fail_on, ..Manifest::new(&whole) };
        // A selection is a suite of its own. Otherwise its success would replace a failed night.
        if !self.selection.only.is_empty() {
            manifest.name = slug(&format!("{whole}-only-{}", self.selection.only.join("-")));
            manifest.selection_of = Some(whole);
        }
        let opened = match self.resume {
            true => self.reopen(campaigns, &manifest.name),
            false => self.create(campaigns, manifest.clone()),
        };
        let ((lock, _owner), mut dir, pool) =
            match opened.and_then(|(mut dir, pool)| Ok((dir.lock()?, dir, pool))) {
                Ok(locked) => locked,
                // An execution that cannot be resumed keeps the results that it has.
                Err(failure) if self.resume => return Err(publisher.alert("suite run", failure)),
                Err(failure) => return Err(publisher.record_failure(manifest, failure)),
            };
        let deathwatch = publisher.watch_for_death(&dir);
        let problem = self.execute(&publisher, &mut dir, pool).err().map(|error| error.to_string());
        problem.iter().for_each(|problem| campaigns.note(problem));
        let report = publisher.publish(&dir, Some(lock), problem);
        deathwatch.into_iter().for_each(Deathwatch::dismiss);
        Ok(report)
    }

    /// Plans a new execution. Returns it with its clusters.
    fn create(
        &self,
        campaigns: &Campaigns,
        mut manifest: Manifest,
    ) -> Result<(SuiteDir, Vec<Hosts>), Failure> {
        let file = SuiteFile::find(&self.suite)?;
        let pool = file.pool(campaigns)?;
        campaigns.check_executor(&pool)?;
        file.plan(campaigns, &pool, &self.selection, &mut manifest)?;
        let results = &campaigns.results;
        if self.budget.or(manifest.budget).is_some() {
            rotation::sort(&mut manifest.cells, &load_suite(results, &manifest.name, &|_| {}).1);
        }
        Archive::load(results, &|_| {}).assign_scopes(&mut manifest.known_issues);
        Ok((SuiteDir::create(&results.join(SUITES_DIR).join(&manifest.name), manifest)?, pool))
    }

    /// Finds the execution to resume, and makes sure that it would go on with the same builds.
    fn reopen(&self, campaigns: &Campaigns, name: &str) -> Result<(SuiteDir, Vec<Hosts>), Failure> {
        let root = campaigns.results.join(SUITES_DIR).join(name);
        let was_planned =
            |dir: &SuiteDir| !dir.manifest.cells.is_empty() || dir.manifest.unreadable.is_some();
        let dir = SuiteDir::all(&root, &|line| campaigns.note(line)).into_iter().rfind(was_planned);
        let mut dir = dir.ok_or_else(|| {
            Failure::nothing_selected(anyhow!("nothing to resume in {}", root.display()))
        })?;
        if let Some(problem) = &dir.manifest.unreadable {
            return Err(Failure::usage(anyhow!("cannot resume: {problem}")));
        }
        dir.refresh()?;
        let pool = campaigns
            .choose_pool(None, dir.manifest.cluster.as_deref().or(Some(ClusterPlan::EMBEDDED)))?;
        campaigns.check_executor(&pool)?;
        let change = if dir.manifest.schema != Manifest::SCHEMA {
            Some("deposed".into())
        } else if self.label.is_some() && self.label != dir.manifest.label {
            Some("the label".into())
        } else {
            builds::change(&dir, &campaigns.registry, campaigns.has_local_labs(&pool))
        };
        match change {
            None => Ok((dir, pool)),
            Some(what) => Err(Failure::usage(anyhow!(
                "cannot resume {}: {what} has changed since it started, and one execution must not mix builds; run without --resume",
                dir.path.display()
            ))),
        }
    }

    /// Runs the pending cells. An error says why they could not all be run, other than for lack of time.
    fn execute(
        &self,
        publisher: &Publisher<'_>,
        dir: &mut SuiteDir,
        pool: Vec<Hosts>,
    ) -> Result<(), Failure> {
        let campaigns = publisher.campaigns;
        dir.record_start()?;
        // Earlier nights that died, or whose message did not arrive, need not wait for this one to end.
        publisher.report(&dir.manifest.name);
        let budget = self.budget.or(dir.manifest.budget);
        dir.manifest.clock = budget.map(|budget| Clock::start(budget, &[]));
        dir.manifest.assured =
            budget.map(|budget| rotation::assured(&dir.pending(), budget)).unwrap_or_default();
        dir.manifest.cluster = pool.first().map(|hosts| hosts.plan.origin.clone());
        let tested_before = builds::tested(dir);
        let mut progress = Progress::new(campaigns, dir, campaigns.job_limit(&pool).unwrap_or(1));
        let mut engine = engine_for(campaigns, dir, pool, budget)?;
        let ended = engine.run(dir, Jobs::One, |dir| progress.update(dir));

        if let Some(mixture) = builds::mixture(&tested_before, &builds::tested(dir)) {
            return Err(Failure::infrastructure(anyhow!(mixture)));
        }
        ended?;
        let nights = || load_suite(&campaigns.results, &dir.manifest.name, &|_| {}).1;
        let pending = dir.pending();
        if !pending.is_empty() {
            let advice = "repeat the command with --resume to run the remaining cells";
            let is_out_of_time = pending.iter().all(|cell| cell.estimate() >= dir.remaining());
            if let Some(cause) =
                campaigns.interrupt.by().or((!is_out_of_time).then_some("failing workers"))
            {
                return Err(Failure::infrastructure(anyhow!("stopped by {cause}; {advice}")));
            }
            campaigns.note(&format!("stopped by the time budget; {advice}"));
            dir.defer(&rotation::deferred(&pending, budget.unwrap_or_default(), &nights()))?;
        }
        if budget.is_some() {
            reduce_new_findings(&mut engine, dir, &nights());
        }
        Ok(())
    }
}

/// Returns the engine for a night, and installs what its labs need.
fn engine_for<'a>(
    campaigns: &'a Campaigns,
    dir: &SuiteDir,
    pool: Vec<Hosts>,
    budget: Option<Duration>,
) -> Result<Engine<'a>, Failure> {
    for system in systems(dir.pending(), &campaigns.registry).iter().flatten() {
        // One system must not keep the others from being tested.
        campaigns.install(&pool, system).unwrap_or_else(|error| campaigns.note(&error.to_string()));
    }
    let claimant = claimant(format!("the suite {}", dir.manifest.name), budget);
    let mut engine = Engine::new(campaigns, pool, Claimant { is_unattended: true, ..claimant })?;
    // The hosts of containers may have strangers on them.
    let is_deployed = |system: Option<SystemInfo>| {
        system.is_some_and(|system| !system.attached && system.containers.is_none())
    };
    engine.settings.heals = true;
    engine.settings.may_power_cycle =
        systems(&dir.manifest.cells, &campaigns.registry).into_iter().all(is_deployed);
    Ok(engine)
}

/// Describes each system of some cells, unless it cannot be read.
fn systems<'a>(
    cells: impl IntoIterator<Item = &'a Cell>,
    registry: &Registry,
) -> Vec<Option<SystemInfo>> {
    let designs = cells.into_iter().flat_map(Cell::designs);
    let locators = BTreeSet::from_iter(designs.map(|design| Some(design.expanded().ok()?.system)));
    locators
        .into_iter()
        .map(|locator| Some(registry.system(&locator?).ok()?.summary().ok()?.info))
        .collect()
}

/// Reduces the findings that are new on this night and fail it, the worst first. A validation reduces its own.
fn reduce_new_findings(engine: &mut Engine<'_>, dir: &SuiteDir, nights: &[Night]) {
    let campaigns = engine.campaigns;
    let clock = Clock::start(dir.remaining().min(REDUCTION_TIME_MAX), &[]);
    // The night's summary could not name the stores that this would remove.
    engine.settings.heals = false;
    let mut reduced = BTreeSet::new();
    for finding in Triage::new(nights).iter().flat_map(|triage| &triage.findings) {
        if clock.remaining() < REDUCTION_TIME_MIN || campaigns.interrupt.by().is_some() {
            return;
        }
        let fails_night = !finding.is_known() && dir.manifest.fail_on.includes(finding.impact());
        let cell = dir.manifest.cells.iter().find(|cell| cell.name == finding.last.cell.name);
        let run = finding
            .last
            .link()
            .and_then(|link| RunDir::open(campaigns.results.join(link).parent()?));
        if let (Some(Cell { work: Work::Run(_), design, .. }), Some(run)) = (cell, run)
            && finding.state == FindingState::New
            && fails_night
            && run.path().starts_with(&dir.path)
            // A run has one minimal plan.
            && reduced.insert(run.path().to_owned())
        {
            let id = finding.summary.signature.id();
            campaigns.note(&format!("reducing the new finding {id}"));
            let budget = clock.remaining().min(REDUCTION_TIME_MAX / 2);
            let shrink =
                Shrink { budget, runs: Shrink::RUNS, finding: Some(id.clone()), resume: false };
            let secrets = design.set.iter().filter(|(_, value)| value.contains("${"));
            let options = &Design { set: secrets.cloned().collect(), ..Design::default() };
            let shrunk = run.plan().and_then(|mut plan| {
                options.apply(&mut plan)?;
                shrink.run(engine, &run, &plan, options)
            });
            campaigns.note(&shrunk.map_or_else(
                |error| format!("{id} was not reduced: {error}"),
                |shrunk| shrunk.summary,
            ));
        }
    }
}
