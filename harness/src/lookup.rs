//! Finds the run that a word on the command line stands for, which may be the id of a finding.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use deposed_analysis::Signature;
use deposed_report::scorecard::{SCORECARD_FILE, SCORECARD_SCHEMA, Scorecard, ScorecardFinding};

use crate::Failure;
use crate::run_dir::{RunDir, passed_over, read_record, resolve_inside};
use crate::suite::night::SUITES_DIR;
use crate::suite::prune::StoredRun;
use crate::suite::publish::Archive;
use crate::validate::manifest::VALIDATIONS_DIR;

/// The number of hexadecimal digits in the id of a finding.
const ID_DIGITS: usize = 8;

/// Finds a run as [`RunDir::find`] does, or else the latest that shows the finding with this id. In that
/// case it also returns the finding.
pub(crate) fn find_run(
    results: &Path,
    wanted: &str,
) -> Result<(RunDir, Option<Signature>), Failure> {
    let is_id = wanted.len() == ID_DIGITS && wanted.bytes().all(|byte| byte.is_ascii_hexdigit());
    match RunDir::find(results, wanted) {
        Err(_) if is_id => {}
        found => return found.map(|run| (run, None)),
    }
    if let Some((validation, finding)) = find_finding(results, wanted) {
        return Ok((trial_of(&validation, &finding)?, Some(finding.summary.signature)));
    }
    let has_id = |signature: &Signature| {
        signature.id() == wanted || signature.clone().without_crash_point().id() == wanted
    };
    // A later run may be a canary, whose configuration shows the same anomaly on any build.
    let archive = Archive::load(results, &|_| {});
    for finding in archive.triage().iter().flat_map(|suite| &suite.findings) {
        let report = finding.last.link().filter(|_| has_id(&finding.summary.signature));
        if let Some(run) = report.and_then(|report| RunDir::open(results.join(report).parent()?)) {
            return Ok((run, Some(finding.summary.signature.clone())));
        }
    }
    for run in StoredRun::all(results).into_iter().rev() {
        let found = run.findings.into_iter().map(|found| found.signature).find(has_id);
        if let Some((signature, run)) = found.zip(RunDir::open(&run.path)) {
            return Ok((run, Some(signature)));
        }
    }
    let remark = passed_over(&unreadable_records(results));
    let results = results.display();
    Err(Failure::nothing_selected(anyhow!(
        "no run below {results} shows the finding {wanted}{remark}"
    )))
}

/// Returns the errors of the scorecards and runs in which a finding could not be looked for.
fn unreadable_records(results: &Path) -> Vec<Failure> {
    let mut errors = unreadable_scorecards(results);
    for run in RunDir::all(results).iter().filter(|run| run.file("results.json").exists()) {
        errors.extend(run.plan().and_then(|_| run.results()).err());
    }
    errors
}

/// Returns the simplest trial of a validation that shows one of its findings.
pub(crate) fn trial_of(validation: &Path, finding: &ScorecardFinding) -> Result<RunDir, Failure> {
    let plan = finding.report.as_ref().map(|report| Path::new(report).with_file_name("plan.json"));
    let plan = plan.and_then(|plan| resolve_inside(validation, plan).ok());
    plan.and_then(|plan| RunDir::open(plan.parent()?)).ok_or_else(|| {
        let id = finding.id();
        let validation = validation.display();
        Failure::nothing_selected(anyhow!("the run of {id} is no longer in {validation}"))
    })
}

/// Finds the newest validation below `results`, on its own or in a suite, whose scorecard has a finding with this id.
pub(crate) fn find_finding(results: &Path, id: &str) -> Option<(PathBuf, ScorecardFinding)> {
    let mut found = Vec::new();
    for path in with_scorecards(results) {
        let Ok(card) = read_scorecard(&path) else { continue };
        if let Some(finding) = card.findings.into_iter().find(|finding| finding.id() == id) {
            found.push((card.started, path, finding));
        }
    }
    let (_, path, finding) = found.into_iter().max_by_key(|&(started, ..)| started)?;
    Some((path, finding))
}

/// Returns the error of each scorecard that [`find_finding`] passes over.
fn unreadable_scorecards(results: &Path) -> Vec<Failure> {
    with_scorecards(results).iter().filter_map(|path| read_scorecard(path).err()).collect()
}

fn read_scorecard(validation: &Path) -> Result<Scorecard, Failure> {
    read_record(&validation.join(SCORECARD_FILE), SCORECARD_SCHEMA)
}

/// Lists the validations below `results` that have a scorecard, on their own or in a suite.
fn with_scorecards(results: &Path) -> Vec<PathBuf> {
    let own = children(results.join(VALIDATIONS_DIR)).flat_map(children);
    let nights = children(results.join(SUITES_DIR)).flat_map(children);
    let trials = nights.flat_map(|night| children(night.join("cells"))).flat_map(children);
    own.chain(trials).filter(|path| path.join(SCORECARD_FILE).exists()).collect()
}

/// Lists a directory, without its links, which lead to directories that are found anyway.
fn children(dir: PathBuf) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| !path.is_symlink())
}
