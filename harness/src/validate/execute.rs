//! Starts or resumes a validation, gives it the time that it needs, and writes its scorecard.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::anyhow;
use deposed_checkers::Verdict;
use deposed_report::counted;
use deposed_report::scorecard::{Omission, Scorecard};

use super::baseline;
use super::coverage::Coverage;
use super::findings::{FindingGroup, group};
use super::manifest::{Manifest, TRIALS, VALIDATIONS_DIR, ValidationDir};
use super::progress::{STILL_RUNNING, minutes, relative, run_with_status};
use super::scorecard::Scoring;
use super::search::Search;
use super::target::{Fetch, Target};
use crate::Failure;
use crate::campaign::dir::slug;
use crate::campaign::strategy::Clock;
use crate::campaign::trial::{FindingKey, Focus, Record};
use crate::campaign::{Budget, Campaigns, Engine, Jobs, Validation};
use crate::cluster::Hosts;
use crate::cluster::claim::claimant;
use crate::plan::{self, Design, Plan, is_same_store};
use crate::run_dir::{io_failure, write};

/// The time that `--budget full` allows for sites whose rows are not known yet.
const SURVEY_TIME: Duration = Duration::from_secs(600);
/// The least and the most by which a default budget grows if something is still open, as parts of itself.
const EXTENSION: (f64, f64) = (0.5, 2.0);
/// The trials that a core carries for most stores. The workers find the true number.
const USUAL_JOBS_PER_CORE: f64 = 1.5;

impl Validation {
    /// Runs the validation, and returns its directory and its scorecard. That also says if it was stopped early.
    ///
    /// # Errors
    /// If the design is invalid, its store cannot be fetched, or the results cannot be written.
    pub fn run(&self, campaigns: &Campaigns) -> Result<(PathBuf, Scorecard), Failure> {
        let pool = campaigns.choose_equal_pool(self.design.lab_nodes, None)?;
        campaigns.check_executor(&pool)?;
        let target = Target::prepare(campaigns, &self.design, &pool)?;
        let jobs = campaigns.expected_jobs(&pool, USUAL_JOBS_PER_CORE, &target.test.plan);
        let baseline = baseline::estimate(&target.store, jobs);
        let mut dir = self.open(campaigns, &target.test.plan, baseline.default_budget())?;
        let _lock = dir.lock()?;
        dir.manifest.direct(vec![target], None)?;
        dir.manifest.has_default_budget =
            self.time().is_none() && (!self.resume || dir.manifest.has_default_budget);
        let budget = self.time().unwrap_or(dir.manifest.clock.budget);
        if !self.resume {
            announce(campaigns, &baseline, jobs, budget);
        }
        let left = budget.saturating_sub(Clock::used_by(&dir.records));
        let claimant = claimant(format!("the validation {}", dir.manifest.plan.id), Some(left));
        let engine = &Engine::new(campaigns, pool, claimant)?;

        let (focus, extensions) = stages(dir.manifest.has_default_budget, dir.manifest.focus);
        let mut card = self.execute(engine, &mut dir, focus, left)?;
        let default_budget = baseline.default_budget();
        for &focus in extensions {
            if card.judgement.interrupted.is_none()
                && let Some(time) = extend_budget(campaigns, &dir, jobs, default_budget, focus)
            {
                card = self.execute(engine, &mut dir, Some(focus), time)?;
            }
        }
        // The rows may show further points, and may take longer than expected.
        while self.budget == Some(Budget::Full)
            && let Some(time) = time_for_open_rows(&card, jobs)
        {
            let trials = card.trials;
            card = self.execute(engine, &mut dir, Some(Focus::CrashPoints), time)?;
            if card.trials == trials {
                break;
            }
        }
        Ok((relative(&dir.path), card))
    }

    /// Says how long the validation takes, and lists what it may do in each place.
    pub(crate) fn dry_run(&self, campaigns: &Campaigns, pool: &[Hosts]) -> Result<String, Failure> {
        let mut text = String::new();
        for hosts in Hosts::places(pool) {
            let Target { test, store, .. } =
                Target::new(campaigns, &self.design, hosts, Fetch::Nothing)?;
            if text.is_empty() {
                let jobs = campaigns.expected_jobs(pool, USUAL_JOBS_PER_CORE, &test.plan);
                text = self.describe_time(&baseline::estimate(&store, jobs));
            }
            text += &plan::dry_run_of_search(&test, Hosts::nodes_of(hosts), &store.search());
        }
        Ok(text)
    }

    fn describe_time(&self, baseline: &baseline::Estimate) -> String {
        let time = minutes(self.time().unwrap_or(baseline.default_budget()));
        let more = match self.budget {
            Some(Budget::Time(_)) => "",
            Some(Budget::Full) => ", and then as long as its crash points need",
            None => ", and usually half as long again or more, as the store's pace demands",
        };
        let first = minutes(baseline.time);
        format!("The validation takes {time} minutes{more}. Its baseline needs about {first}.\n")
    }

    const fn time(&self) -> Option<Duration> {
        if let Some(Budget::Time(time)) = self.budget { Some(time) } else { None }
    }

    /// Starts a new validation, or finds the one to resume.
    fn open(
        &self,
        campaigns: &Campaigns,
        plan: &Plan,
        budget: Duration,
    ) -> Result<ValidationDir, Failure> {
        let parent = &campaigns.results.join(VALIDATIONS_DIR).join(slug(&plan.system.name));
        if self.resume {
            return reopen(campaigns, parent, plan, self.design.lab_nodes);
        }
        let mut manifest = Manifest::new(plan.clone(), budget);
        manifest.plan.seed = self.seed.unwrap_or(plan.seed);
        manifest.earlier = earlier_coverage(parent, plan).unwrap_or_default();
        let Some(path) = &self.run_dir else { return ValidationDir::create(parent, manifest) };
        let dir = ValidationDir::create_at(path, manifest)?;
        if let Ok(within) = path.strip_prefix(&campaigns.results) {
            // The next validation, as on a suite's next night, continues where this one ends.
            let link = parent.join(ValidationDir::name(&dir.manifest));
            std::fs::create_dir_all(parent)
                .and_then(|()| std::os::unix::fs::symlink(Path::new("../..").join(within), &link))
                .map_err(io_failure("link", &link))?;
        }
        Ok(dir)
    }

    /// Runs trials for some more time, announces each new finding, and keeps the scorecard up to date.
    fn execute(
        &self,
        engine: &Engine<'_>,
        dir: &mut ValidationDir,
        focus: Option<Focus>,
        time: Duration,
    ) -> Result<Scorecard, Failure> {
        let campaigns = engine.campaigns;
        dir.manifest.focus = focus;
        dir.manifest.clock = Clock::start(Clock::used_by(&dir.records) + time, &dir.records);
        let mut announced = finding_keys(dir);
        let mut has_announced_controls = false;
        let jobs = Jobs::PerCore(1, dir.manifest.plan.system.orchestrator);
        let stopped = run_with_status(engine, dir, jobs, "validating", |dir, is_due| {
            // The user would rather repair the description now than read this on the scorecard.
            if !has_announced_controls && let Some(controls) = dir.manifest.controls(&dir.records) {
                has_announced_controls = true;
                for Omission { what, why } in controls.omissions() {
                    campaigns.note(&format!("a control has failed, so {what} are left out: {why}"));
                }
            }
            let keys = finding_keys(dir);
            if !is_due && keys.is_subset(&announced) {
                return Ok(());
            }
            let new = &keys - &announced;
            announced.extend(keys);
            let card = publish(engine, dir, Some(STILL_RUNNING.into()))?;
            for finding in card.findings.iter().filter(|found| new.contains(&FindingKey::of(found)))
            {
                let time = minutes(Duration::from_secs(finding.found_after_seconds));
                campaigns.note(&format!(
                    "{time} FOUND in trial {}: {} ({})",
                    finding.first_trial, finding.signature, finding.impact
                ));
                campaigns.note(&format!("      {}", finding.occurrence));
            }
            let has_failed = card.verdict_for(self.fail_on) == Verdict::Invalid;
            if self.fail_fast && has_failed && campaigns.interrupt.by().is_none() {
                campaigns.interrupt.raise(deposed_analysis::FAIL_FAST);
            }
            Ok(())
        });
        publish(engine, dir, stopped)
    }
}

/// Gives the validation in `path` more time, for the reduction trials of one finding alone. `changes` are the
/// user's to its design, such as another variable for a secret.
pub(crate) fn reduce(
    campaigns: &Campaigns,
    path: &Path,
    finding: FindingKey,
    time: Duration,
    changes: &Design,
) -> Result<Scorecard, Failure> {
    let mut dir = ValidationDir::open(path)?;
    let Manifest { design: stored, plan, .. } = &dir.manifest;
    let design = &stored.with(changes);
    let pool = campaigns.choose_equal_pool(design.lab_nodes, Some(&plan.cluster.origin))?;
    let refuse = |why: &str| {
        let advice = "validate again, or shrink the finding's trial as a run, with --trust-plan";
        Err(Failure::usage(anyhow!("{} {why}: {advice}", path.display())))
    };
    // The validation may come from elsewhere. It must neither read the environment nor bring commands.
    if let [name, ..] = &(Design { set: Vec::new(), ..stored.clone() }).variables()[..] {
        return refuse(&format!("would read the variable {name}"));
    }
    let mut named = Plan::default();
    stored.apply_literally(&mut named)?;
    // The design is checked first, because its variables are expanded to make the test.
    for plan in [&named, plan] {
        let test = || Ok(Target::new(campaigns, design, pool.first(), Fetch::Nothing)?.test);
        if let Some(parts) = plan::untrusted(plan, plan, &campaigns.registry, test)? {
            return refuse(&format!("would run commands as root from {parts}"));
        }
    }
    campaigns.check_executor(&pool)?;
    let target = Target::prepare(campaigns, design, &pool)?;
    if !is_same_store(plan, &target.test.plan) {
        return refuse("tested another description, build or cluster");
    }
    let engine =
        &Engine::new(campaigns, pool, claimant(format!("the validation {}", plan.id), Some(time)))?;
    let _lock = dir.lock()?;
    dir.manifest.direct(vec![target], None)?;
    Validation::default().execute(engine, &mut dir, Some(Focus::Finding(finding)), time)
}

fn reopen(
    campaigns: &Campaigns,
    parent: &Path,
    plan: &Plan,
    lab_nodes: Option<u8>,
) -> Result<ValidationDir, Failure> {
    let wanted = "validation with this description, build and settings";
    let dir =
        ValidationDir::reopen(campaigns, parent, wanted, |other| is_same_store(&other.plan, plan))?;
    // It is found by its plan, so only now is it known where it ran.
    let earlier = Some(&*dir.manifest.plan.cluster.origin);
    if campaigns.places.hosts.cluster.is_empty()
        && campaigns.choose_pool(lab_nodes, earlier)?.is_empty() != plan.cluster.is_embedded()
    {
        return Err(Failure::usage(anyhow!(
            "{} ran in labs, but DEPOSED_CLUSTER names hosts: unset it, or pass --cluster",
            dir.path.display()
        )));
    }
    Ok(dir)
}

/// Returns what the validations in `parent` have covered. One that cannot be read only costs a repetition of its moves.
fn earlier_coverage(parent: &Path, plan: &Plan) -> Option<Coverage> {
    let of_newest = |is_wanted: &dyn Fn(&Manifest) -> bool| {
        let mut dir = ValidationDir::newest(parent, is_wanted).0?;
        dir.refresh().ok()?;
        Some(dir.manifest.earlier.with(&dir.records[TRIALS]))
    };
    of_newest(&|other| is_same_store(&other.plan, plan))
        .or_else(|| of_newest(&|_| true).map(Coverage::for_new_build))
}

fn finding_keys(dir: &ValidationDir) -> BTreeSet<FindingKey> {
    group(&dir.records[TRIALS], &dir.manifest.targets[0].store)
        .iter()
        .map(FindingGroup::key)
        .collect()
}

fn publish(
    engine: &Engine<'_>,
    dir: &ValidationDir,
    interrupted: Option<String>,
) -> Result<Scorecard, Failure> {
    let ValidationDir { manifest, records, .. } = dir;
    // This flag repeats a trial. Consent is left for the user to give again.
    let cluster = engine.clusters.first().map(|hosts| format!("--cluster={}", hosts.plan.origin));
    let scoring = Scoring {
        store: &manifest.targets[0].store,
        manifest,
        records: &records[TRIALS],
        controls: manifest.controls(records),
        path: &relative(&dir.path),
        run_flags: cluster.as_slice(),
    };
    let card = scoring.scorecard(manifest.clock.elapsed(), interrupted);
    card.files().iter().try_for_each(|file| write(&dir.path.join(&file.name), &file.text))?;
    Ok(card)
}

/// Returns the focus with which a validation goes on, and the extensions that its budget may still get. `last` is the focus
/// that it had when it stopped. So one that is resumed takes the same course as one that was never stopped.
const fn stages(
    has_default_budget: bool,
    last: Option<Focus>,
) -> (Option<Focus>, &'static [Focus]) {
    match last {
        _ if !has_default_budget => (None, &[]),
        Some(Focus::Verdict) => (last, &[Focus::Columns]),
        Some(Focus::Columns) => (last, &[]),
        _ => (None, &[Focus::Verdict, Focus::Columns]),
    }
}

/// Returns the time that a default budget gets for what it has left open, if anything, and says so. It assumed that
/// `jobs` trials would run at once.
fn extend_budget(
    campaigns: &Campaigns,
    dir: &ValidationDir,
    jobs: usize,
    default_budget: Duration,
    focus: Focus,
) -> Option<Duration> {
    let budget = dir.manifest.clock.budget;
    let worked: Duration = dir.records[TRIALS].iter().map(Record::cost).sum();
    let pace = worked.div_duration_f64(budget).max(f64::MIN_POSITIVE);
    let time = default_budget.mul_f64((jobs as f64 / pace - 1.0).clamp(EXTENSION.0, EXTENSION.1));
    Search { budget: budget + time, focus: Some(focus), ..dir.manifest.search(&dir.records, time) }
        .next()?;
    let mut message =
        format!("the budget grows by up to {} minutes, for what it has not reached", minutes(time));
    if pace < jobs as f64 {
        let assumed = counted(jobs as u64, "trial");
        message += &format!("; it assumed {assumed} at once, and this store had {pace:.1}");
    }
    campaigns.note(&message);
    Some(time)
}

/// Returns ample time for the rest of the table of crash points, unless it is done or the search was stopped.
fn time_for_open_rows(card: &Scorecard, jobs: usize) -> Option<Duration> {
    let table = &card.depth.crash_points;
    let is_open = table.rows_open > 0 || !table.unsurveyed.is_empty();
    let expected = Duration::from_secs(table.open_seconds) / jobs as u32;
    (is_open && card.judgement.interrupted.is_none()).then_some(expected * 2 + SURVEY_TIME)
}

/// Says how long the baseline will take, and whether the budget allows for it.
fn announce(campaigns: &Campaigns, baseline: &baseline::Estimate, jobs: usize, budget: Duration) {
    campaigns.note(&format!(
        "the baseline comes first: {} with faults of up to {:.1} s, in about {} minutes with {}",
        counted(baseline.experiments as u64, "experiment"),
        baseline.length.as_secs_f64(),
        minutes(baseline.time),
        counted(jobs as u64, "job"),
    ));
    if budget < baseline.budget() {
        campaigns.note(&format!(
            "that is more than a third of the budget, and `valid` needs all of it; --budget {} \
             leaves it ample time",
            humantime::format_duration(baseline.budget()).to_string().replace(' ', "")
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_validation_gets_the_same_extensions_however_often_it_is_resumed() {
        let (first, all) = stages(true, None);
        assert_eq!((first, all.len()), (None, 2));
        for (index, &stopped_in) in all.iter().enumerate() {
            assert_eq!(stages(true, Some(stopped_in)), (Some(stopped_in), &all[index + 1..]));
            assert_eq!(stages(false, Some(stopped_in)), (None, &[][..]));
        }
    }
}
