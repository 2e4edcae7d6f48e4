//! Loads two sets of runs, or two scorecards, and writes their comparison.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use deposed_report::scorecard::{SCORECARD_FILE, Scorecard, ScorecardComparison};
use deposed_report::{ComparedRun, Comparison, OutputFile};

use super::offline::Analyzed;
use crate::Failure;
use crate::event::Events;
use crate::run_dir::{RunDir, read_json};

/// Compares two sides, each a scorecard or a comma-separated list of runs and their directories. Writes the
/// pages to `out`, or below `results`, and returns the terminal summary and the HTML page's path.
///
/// # Errors
/// If a side has no checked run, or a file cannot be read or written.
pub fn compare(
    results: &Path,
    sides: [&str; 2],
    out: Option<&Path>,
    events: &Events,
) -> Result<(String, PathBuf), Failure> {
    match sides.map(|side| find_scorecard(results, side)) {
        [Some(a), Some(b)] => return compare_scorecards(results, [&a, &b], out),
        [None, None] => {}
        _ => {
            return Err(Failure::usage(anyhow!(
                "only one side is a scorecard: pass two results of `deposed validate`, or two sets of runs"
            )));
        }
    }
    let (a_dirs, a) = load(results, sides[0], events)?;
    let (b_dirs, b) = load(results, sides[1], events)?;
    let comparison = Comparison::new(&a, &b).map_err(|setting| {
        Failure::usage(anyhow!(
            "the runs of one side differ in their {setting}: pass runs that differ only in their seeds"
        ))
    })?;
    let mut examples = Vec::new();
    if a_dirs[0].history().exists() && b_dirs[0].history().exists() {
        examples = vec![Analyzed::load(&a_dirs[0], events)?, Analyzed::load(&b_dirs[0], events)?];
    }
    let ids = format!("{}-{}", a[0].plan.id, b[0].plan.id).replace('/', "_");
    let files = comparison.files(&Vec::from_iter(examples.iter().map(Analyzed::report)));
    Ok((comparison.terminal(), write_pages(files, results, &ids, out)?))
}

/// Returns the scorecard that a side names, as a file or by its directory.
fn find_scorecard(results: &Path, side: &str) -> Option<PathBuf> {
    let path = [side.into(), results.join(side)].into_iter().find(|path| path.exists())?;
    let is_page = path.file_stem().is_some_and(|stem| stem == "scorecard");
    let candidates = [
        path.join(SCORECARD_FILE),
        if is_page { path.with_extension("json") } else { path.clone() },
    ];
    candidates.into_iter().find(|file| file.is_file() && file.extension() == Some("json".as_ref()))
}

fn compare_scorecards(
    results: &Path,
    [a, b]: [&Path; 2],
    out: Option<&Path>,
) -> Result<(String, PathBuf), Failure> {
    let cards: [Scorecard; 2] = [read_json(a)?, read_json(b)?];
    let comparison = ScorecardComparison(cards.each_ref());
    let name = cards.each_ref().map(|card| card.started.format("%Y-%m-%dT%H-%M-%SZ").to_string());
    Ok((comparison.terminal(), write_pages(comparison.files(), results, &name.join("-"), out)?))
}

/// Writes pages to `out`, or under `name` below `results`. Returns the HTML page's path.
fn write_pages(
    files: Vec<OutputFile>,
    results: &Path,
    name: &str,
    out: Option<&Path>,
) -> Result<PathBuf, Failure> {
    let out = out.map_or_else(|| results.join("comparisons").join(name), Into::into);
    for file in files {
        fs::create_dir_all(&out)
            .and_then(|()| fs::write(out.join(&file.name), file.text))
            .with_context(|| format!("cannot write to {}; choose another --out", out.display()))
            .map_err(Failure::usage)?;
    }
    Ok(out.join("comparison.html"))
}

/// Loads the checked runs of one side, of which there is at least one.
fn load(
    results: &Path,
    side: &str,
    events: &Events,
) -> Result<(Vec<RunDir>, Vec<ComparedRun>), Failure> {
    let names = if Path::new(side).exists() { vec![side] } else { side.split(',').collect() };
    let (mut dirs, mut runs) = (Vec::new(), Vec::new());
    for name in names.into_iter().filter(|name| !name.is_empty()) {
        let group = [name.into(), results.join(name)].into_iter().find(|path| path.is_dir());
        let found = match group.filter(|path| RunDir::open(path).is_none()) {
            Some(group) => RunDir::all(&group),
            None => vec![RunDir::find(results, name)?],
        };
        for dir in found {
            if !dir.file("results.json").exists() {
                events.warn(format!("{} has no results and is left out", dir.path().display()));
                continue;
            }
            runs.push(ComparedRun { plan: dir.plan()?, results: dir.results()? });
            dirs.push(dir);
        }
    }
    if runs.is_empty() {
        return Err(Failure::nothing_selected(anyhow!(
            "{side:?} has no checked run: expected a run or a directory of runs"
        )));
    }
    Ok((dirs, runs))
}
