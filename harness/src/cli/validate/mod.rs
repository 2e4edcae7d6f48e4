//! `deposed validate`: plans a validation, starts its workers, and shows its scorecard.

pub(super) mod jobs;
pub(super) mod progress;
mod target;
pub(super) mod worker;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::anyhow;
use deposed_analysis::FailOn;
use deposed_checkers::Verdict;
use deposed_report::counted;
use deposed_report::scorecard::Scorecard;

use self::jobs::{Execution, JobArgs, STILL_RUNNING, relative};
use self::progress::{Announcer, Progress};
pub(super) use self::target::TargetArgs;
use super::hosts::Hosts;
use super::values::parse;
use super::{ResultsArgs, duration, note, out, sudo};
use crate::interrupt::Interrupt;
use crate::plan::Test;
use crate::run_dir::passed_over;
use crate::suite::dir::write;
use crate::validate::baseline;
use crate::validate::dir::{Newest, ValidationDir};
use crate::validate::scorecard::Validation;
use crate::validate::search::Search;
use crate::validate::store::{Store, Target};
use crate::validate::trial::{FindingKey, Focus, Record};
use crate::{Failure, Registry, exit};

/// The time that `--budget full` allows for sites whose rows are not known yet.
const SURVEY_TIME: Duration = Duration::from_secs(600);
/// The least and the most by which a default budget grows if something is still open, as parts of itself.
const EXTENSION: (f64, f64) = (0.5, 2.0);

/// The trials that a core carries for most stores. The workers find the true number.
const USUAL_JOBS_PER_CORE: f64 = 1.5;

/// Search for a store's bugs, knowing nothing but its description.
///
/// Runs each workload alone, and then all at once through a baseline of faults that outlast the
/// store's timers, through a table of the store's crash points, through storms, and through walks
/// of faults in quick succession or overlapping.
/// Findings are repeated and reduced, and the result is a scorecard on one page.
///
///   deposed validate etcd
///   deposed validate etcd --store-version 3.4.16 --budget 1h
///   deposed validate mystore/system.toml --cluster cluster.toml --dry-run
///
/// Press Ctrl-C to stop early and get the scorecard so far; --resume continues from there.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Args {
    #[command(flatten)]
    target: TargetArgs,
    /// Total time, or `full` to go on until every crash point is done [default: 20m or more, as the
    /// store's pace demands; with --resume what it was]
    #[arg(long, value_name = "DURATION|full", value_parser = budget)]
    budget: Option<Budget>,
    /// Continue the latest validation of the same build and settings
    #[arg(long, conflicts_with = "run_dir")]
    resume: bool,
    /// Only print what would be installed, written, deleted and injected
    #[arg(long, conflicts_with = "resume")]
    dry_run: bool,
    /// The least impact of a finding that makes the exit code 1; all are reported
    #[arg(long, value_name = "safety|availability|any", default_value = "any")]
    fail_on: FailOn,
    /// Stop at the first such finding, without reducing it
    #[arg(long)]
    fail_fast: bool,
    /// Random seed for operations and faults [default: random]
    #[arg(long, hide_short_help = true)]
    seed: Option<u64>,
    #[command(flatten)]
    results: ResultsArgs,
    /// Store the validation in exactly this new directory, instead of below --results
    #[arg(long, value_name = "DIR", hide_short_help = true)]
    run_dir: Option<PathBuf>,
    #[command(flatten)]
    jobs: JobArgs,
}

/// The value of `--budget`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Budget {
    Time(Duration),
    /// The usual time, and then as much as the table of crash points needs.
    Full,
}

fn budget(text: &str) -> Result<Budget, String> {
    match text {
        "full" => Ok(Budget::Full),
        _ => duration(text).map(Budget::Time).map_err(|error| format!("{error}, or `full`")),
    }
}

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    let pool = Hosts::choose_pool(&args.jobs.cluster, args.target.lab_nodes, None)?;
    if args.dry_run {
        return args.print_dry_run(&pool, registry);
    }
    let (test, store) = args.prepare(&pool, registry)?;
    // The options are stored with their variables, which `shrink` expands only for this user.
    crate::plan::remember(&args.target.plan()?, registry);
    let clusters = Hosts::files(&pool);
    let jobs = args.jobs(&clusters);
    let baseline = baseline::estimate(&store, jobs);
    let mut dir = args.open(&test, baseline.default_budget())?;
    // The validation to resume is found by its plan, so only now is it known where it ran.
    if args.resume && args.jobs.cluster.is_empty() {
        let earlier = &dir.manifest.plan.cluster.origin;
        if Hosts::choose_pool(&[], args.target.lab_nodes, Some(earlier))?.len() != pool.len() {
            return Err(Failure::usage(anyhow!(
                "{} ran in labs, but DEPOSED_CLUSTER names hosts: unset it, or pass --cluster",
                dir.path.display()
            )));
        }
    }
    let _lock = dir.lock()?;
    let _owner = sudo::UserOwned::new(&dir.path);
    dir.manifest.direct_workers(args.target.words()?, None);
    dir.manifest.focus = None;
    dir.manifest.has_default_budget =
        args.time().is_none() && (!args.resume || dir.manifest.has_default_budget);
    dir.start_clock(|_| args.time())?;
    if !args.resume {
        announce(&baseline, jobs, dir.manifest.budget);
    }
    let interrupt = &Interrupt::new();
    let _runtime = super::suite::listen(interrupt)?;
    let mut card = execute(args, &clusters, &store, &mut dir, jobs, interrupt)?;
    let default_budget = dir.manifest.budget;
    for focus in [Focus::Verdict, Focus::Columns] {
        if dir.manifest.has_default_budget
            && card.judgement.interrupted.is_none()
            && let Some(time) = extend_budget(&dir, &store, jobs, default_budget, focus)
        {
            dir.manifest.focus = Some(focus);
            dir.start_clock(|used| Some(used + time))?;
            card = execute(args, &clusters, &store, &mut dir, jobs, interrupt)?;
        }
    }
    // The rows may show further points, and may take longer than expected.
    while args.budget == Some(Budget::Full)
        && let Some(time) = time_for_open_rows(&card, jobs)
    {
        let trials = card.trials;
        dir.manifest.focus = Some(Focus::CrashPoints);
        dir.start_clock(|used| Some(used + time))?;
        card = execute(args, &clusters, &store, &mut dir, jobs, interrupt)?;
        if card.trials == trials {
            break;
        }
    }
    show(args, &dir, &card, interrupt)
}

/// Returns the time that a default budget gets for what it has left open, if anything, and says so. It assumed that
/// `jobs` trials would run at once.
fn extend_budget(
    dir: &ValidationDir,
    store: &Store,
    jobs: usize,
    default_budget: Duration,
    focus: Focus,
) -> Option<Duration> {
    let ValidationDir { manifest, records, .. } = dir;
    let worked: Duration = records.iter().map(Record::cost).sum();
    let pace = worked.div_duration_f64(manifest.budget).max(f64::MIN_POSITIVE);
    let time = default_budget.mul_f64((jobs as f64 / pace - 1.0).clamp(EXTENSION.0, EXTENSION.1));
    let search = Search {
        store,
        seed: manifest.plan.seed,
        records,
        earlier: &manifest.earlier,
        budget: manifest.budget + time,
        remaining: time,
        focus: Some(focus),
    };
    search.next()?;
    let mut message = format!(
        "the budget grows by up to {} minutes, for what it has not reached",
        progress::clock(time)
    );
    if pace < jobs as f64 {
        let assumed = counted(jobs as u64, "trial");
        message += &format!("; it assumed {assumed} at once, and this store had {pace:.1}");
    }
    note(&message);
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
fn announce(baseline: &baseline::Estimate, jobs: usize, budget: Duration) {
    note(&format!(
        "the baseline comes first: {} with faults of up to {:.1} s, in about {} minutes with {}",
        counted(baseline.experiments as u64, "experiment"),
        baseline.length.as_secs_f64(),
        progress::clock(baseline.time),
        counted(jobs as u64, "job"),
    ));
    if budget < baseline.budget() {
        note(&format!(
            "that is more than a third of the budget, so a part of it may be left out; --budget {} \
             allows for all of it",
            humantime::format_duration(baseline.budget()).to_string().replace(' ', "")
        ));
    }
}

/// Gives the validation in `path` more time, for the reduction trials of one finding alone. `flags` are
/// those of `deposed validate` that it does not store, such as the cluster.
pub(super) fn reduce(
    path: &Path,
    finding: FindingKey,
    time: Duration,
    flags: &[String],
    registry: &Registry,
) -> Result<u8, Failure> {
    let mut dir = ValidationDir::open(path)?;
    // The validation may come from elsewhere. It must bring no consent, no hosts, and no commands to
    // run as root, whether in its plan or in its arguments.
    let named = parse::<TargetArgs>("validate", &dir.manifest.target)?.plan()?;
    let args: Args = parse("validate", &[&dir.manifest.target, flags].concat())?;
    let earlier = Some(&*dir.manifest.plan.cluster.origin);
    let pool = Hosts::choose_pool(&args.jobs.cluster, args.target.lab_nodes, earlier)?;
    // The arguments are checked first, because their variables are expanded to make the test.
    for plan in [&named, &dir.manifest.plan] {
        let test = || Ok(args.target.validate(pool.first(), registry, args.jobs.consent())?.test);
        if let Some(parts) = crate::plan::untrusted(plan, plan, registry, test)? {
            return Err(Failure::usage(anyhow!(
                "{} would run commands as root from {parts}: validate again, or shrink the \
                 finding's trial as a run, with --trust-plan",
                path.display()
            )));
        }
    }
    if args.dry_run {
        return args.print_dry_run(&pool, registry);
    }
    let (test, store) = args.prepare(&pool, registry)?;
    if !dir.manifest.tests_same_store(&test.plan) {
        return Err(Failure::usage(anyhow!(
            "the description, build or cluster has changed since {}: validate again, or shrink the \
             finding's trial as a run",
            path.display()
        )));
    }
    let _lock = dir.lock()?;
    let _owner = sudo::UserOwned::new(&dir.path);
    dir.manifest.direct_workers(args.target.words()?, None);
    dir.manifest.focus = Some(Focus::Finding(finding));
    dir.start_clock(|used| Some(used + time))?;
    let interrupt = &Interrupt::new();
    let _runtime = super::suite::listen(interrupt)?;
    let card = execute(&args, &Hosts::files(&pool), &store, &mut dir, 1, interrupt)?;
    show(&args, &dir, &card, interrupt)?;
    let mut own = card.findings.iter().filter(|found| FindingKey::of(found) == finding);
    Ok(if own.all(|found| found.repeats.hits > 0) { exit::VALID } else { exit::UNKNOWN })
}

/// Runs the workers until their time is up, and writes the scorecard.
fn execute(
    args: &Args,
    clusters: &[PathBuf],
    store: &Store,
    dir: &mut ValidationDir,
    jobs: usize,
    interrupt: &Interrupt,
) -> Result<Scorecard, Failure> {
    let is_reduction = matches!(dir.manifest.focus, Some(Focus::Finding(_)));
    // These flags repeat a trial. Consent is left for the user to give again.
    let run_flags = clusters.iter().take(1).map(|file| format!("--cluster={}", file.display()));
    let path = &relative(&dir.path);
    let run_flags = &Vec::from_iter(run_flags);
    let publish = |dir: &ValidationDir, interrupted: Option<String>| {
        let ValidationDir { manifest, records, .. } = dir;
        let validation = Validation { store, manifest, records, path, run_flags };
        let card = validation.scorecard(manifest.elapsed(), interrupted);
        card.files().iter().try_for_each(|file| write(&dir.path.join(&file.name), &file.text))?;
        Ok::<Scorecard, Failure>(card)
    };

    let progress = Progress::new(dir, path, "validating");
    let mut announcer = Announcer::new(dir, store);
    let execution = Execution { clusters, jobs, may_add_jobs: !is_reduction, interrupt };
    let stopped = args.jobs.execute(&execution, dir, &progress, |dir, is_due| {
        announcer.update(dir, is_due, &progress, || {
            let card = publish(dir, Some(STILL_RUNNING.into()))?;
            if args.fail_fast
                && card.verdict_for(args.fail_on) == Verdict::Invalid
                && interrupt.by().is_none()
            {
                interrupt.raise(deposed_analysis::FAIL_FAST);
            }
            Ok(card)
        });
    })?;
    publish(dir, stopped)
}

/// Prints the scorecard, and returns the exit code of the validation.
fn show(
    args: &Args,
    dir: &ValidationDir,
    card: &Scorecard,
    interrupt: &Interrupt,
) -> Result<u8, Failure> {
    let page = relative(&dir.path).join("scorecard.html");
    out(&format!("\n{}\n scorecard  {}\n", card.terminal(), page.display()))?;
    Ok(match (card.verdict_for(args.fail_on), jobs::exit_by_signal(interrupt)) {
        (Verdict::Invalid, _) => exit::INVALID,
        (_, Some(code)) => code,
        _ if card.judgement.interrupted.is_some() => exit::INFRASTRUCTURE,
        (verdict, _) => exit::of(verdict),
    })
}

impl Args {
    const fn time(&self) -> Option<Duration> {
        if let Some(Budget::Time(time)) = self.budget { Some(time) } else { None }
    }

    fn print_dry_run(&self, pool: &[Hosts], registry: &Registry) -> Result<u8, Failure> {
        for (position, hosts) in Hosts::places(pool).into_iter().enumerate() {
            let (text, store) = self.target.dry_run(hosts, registry, self.jobs.consent())?;
            if position == 0 {
                out(&self
                    .describe_time(&baseline::estimate(&store, self.jobs(&Hosts::files(pool)))))?;
            }
            out(&text)?;
        }
        Ok(exit::VALID)
    }

    /// Says in one line how long the validation takes.
    fn describe_time(&self, baseline: &baseline::Estimate) -> String {
        let time = progress::clock(self.time().unwrap_or(baseline.default_budget()));
        let more = match self.budget {
            Some(Budget::Time(_)) => "",
            Some(Budget::Full) => ", and then as long as its crash points need",
            None => ", and usually half as long again or more, as the store's pace demands",
        };
        let first = progress::clock(baseline.time);
        format!("The validation takes {time} minutes{more}. Its baseline needs about {first}.\n")
    }

    fn jobs(&self, clusters: &[PathBuf]) -> usize {
        self.jobs.count(clusters, USUAL_JOBS_PER_CORE)
    }

    /// Checks the user's choices against every cluster, and fetches the store and what a lab needs.
    fn prepare(&self, pool: &[Hosts], registry: &Registry) -> Result<(Test, Store), Failure> {
        let Target { mut test, store, .. } = self.jobs.prepare(&self.target, pool, registry)?;
        test.plan.seed = self.seed.unwrap_or(test.plan.seed);
        Ok((test, store))
    }

    /// Starts a new validation, or finds the one to resume.
    fn open(&self, test: &Test, default_budget: Duration) -> Result<ValidationDir, Failure> {
        let results = &self.results.results;
        let plan = test.plan.clone();
        if !self.resume {
            let budget = self.time().unwrap_or(default_budget);
            return ValidationDir::create(results, self.run_dir.as_deref(), plan, budget);
        }
        let wanted =
            format!("validation of {} with this description, build and settings", plan.system.name);
        resume(ValidationDir::latest(results, &plan), results, &wanted)
    }
}

/// Returns the directory that `--resume` has found below `results`, and names the records that it has passed over.
pub(super) fn resume(
    newest: Newest,
    results: &Path,
    wanted: &str,
) -> Result<ValidationDir, Failure> {
    let remark = passed_over(&newest.unreadable);
    let Some(dir) = newest.found else {
        return Err(Failure::nothing_selected(anyhow!(
            "nothing to resume: {} has no {wanted}{remark}",
            results.display()
        )));
    };
    if !newest.unreadable.is_empty() {
        note(&format!("resuming {}{remark}", dir.path.display()));
    }
    Ok(dir)
}
