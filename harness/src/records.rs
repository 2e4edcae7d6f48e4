//! Every version reads the records of the earlier ones, of which `tests/records/VERSION/` has samples.
//!
//! A sample is never recorded again. If one fails, make the reader accept it.

use std::fs;
use std::path::{Path, PathBuf};

use deposed_analysis::nightly::CellStatus;
use deposed_checkers::Verdict;

use crate::Registry;
use crate::analysis::analyze;
use crate::event::Events;
use crate::lookup::find_run;
use crate::run_dir::RunDir;
use crate::suite::night::{SUITES_DIR, SuiteDir};
use crate::suite::record::summarize;
use crate::validate::manifest::{TRIALS, ValidationDir};

fn versions() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/records");
    let versions = Vec::from_iter(fs::read_dir(root).unwrap().map(|entry| entry.unwrap().path()));
    assert!(!versions.is_empty());
    versions
}

#[test]
fn every_sample_is_read_with_its_finding() {
    for version in versions() {
        let run = RunDir::open(&version.join("run")).unwrap();
        run.plan().unwrap();
        run.record().unwrap();
        assert_eq!(run.results().unwrap().verdict, Verdict::Invalid);

        let mut validation = ValidationDir::open(&version.join("validation")).unwrap();
        validation.refresh().unwrap();
        assert!(
            validation.records[TRIALS]
                .iter()
                .any(|trial| trial.verdict() == Some(Verdict::Invalid))
        );
        assert!(!summarize(&validation.path).unwrap().1.findings[0].seen_under.is_empty());

        let nights = SuiteDir::all(&version.join(SUITES_DIR), &|warning| panic!("{warning}"));
        let night = nights[0].night();
        assert_eq!(night.status(), CellStatus::Failed);
        let seen = night.cells[0].unexpected[0].seen_under.first().unwrap();
        assert_eq!(seen.faults["kill"], deposed_core::FaultFamily::Crash);
    }
}

#[test]
fn a_night_that_is_too_new_or_too_old_is_named_and_red() {
    for (manifest, reason) in
        [(r#"{"schema":999}"#, "needs a newer version"), ("{}", "may be too old")]
    {
        let suites = tempfile::tempdir().unwrap();
        let dir = suites.path().join("sample/2030-01-01T00-00-00Z-abcdef");
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("suite.json"), manifest).unwrap();
        let night = SuiteDir::all(suites.path(), &|_| {})[0].night();
        assert_eq!(night.status(), CellStatus::Error);
        assert!(night.problem.unwrap().contains(reason));
    }
}

#[test]
fn a_run_that_is_too_new_or_too_old_is_named_when_a_finding_is_not_found() {
    for (text, reason) in
        [(r#"{"schema":999}"#, "needs a newer version"), (r#"{"schema":4}"#, "may be too old")]
    {
        let results = tempfile::tempdir().unwrap();
        let path = results.path().join("run");
        fs::create_dir(&path).unwrap();
        fs::copy(versions()[0].join("run/plan.json"), path.join("plan.json")).unwrap();
        fs::write(path.join("results.json"), text).unwrap();
        let error = find_run(results.path(), "0123abcd").unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn a_run_with_a_newer_record_is_not_checked_again() {
    let sample = RunDir::open(&versions()[0].join("run")).unwrap();
    for newer in ["run.json", "results.json"] {
        let copy = tempfile::tempdir().unwrap();
        for file in fs::read_dir(sample.path()).unwrap().flatten() {
            fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
        }
        fs::write(copy.path().join(newer), r#"{"schema":999}"#).unwrap();
        let run = RunDir::open(copy.path()).unwrap();
        let checked = analyze(&run, run.plan().unwrap(), &Registry::builtin(), &Events::new(drop));
        assert!(checked.is_err_and(|error| error.to_string().contains("needs a newer version")));
    }
}
