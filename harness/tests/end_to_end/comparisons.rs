//! `deposed compare`, on a store whose one option decides whether it keeps its writes.

use std::process::Stdio;

use deposed_analysis::comparison::Measure;
use deposed_report::comparison::ComparisonReport;

use crate::processes::signal;
use crate::sandbox::{Finished, Sandbox};
use crate::toy::write_store;
use crate::waiting::until;

const SWITCH: &str = r#"
[options.keep]
default = "yes"
[protections.memory]
prevents = ["durability"]
on = { keep = "yes" }
off = { keep = "no" }
faults = ["pause"]
"#;

pub(crate) fn switchable_store() -> Sandbox {
    let sandbox = Sandbox::new();
    write_store(&sandbox, ":", "unlink $path if $hello->{settings}{keep} eq 'no'");
    let description = std::fs::read_to_string(sandbox.dir.path().join("toy/system.toml")).unwrap();
    let description = description
        .replace("settings = { ", "settings = { keep = '{{ options.keep }}', ")
        .replace("name = \"toy\"", "name = \"toy\"\nfailover_time = '1s'")
        .replace("options.password = { about = \"password\", default = \"\" }", "");
    sandbox.write("toy/system.toml", &(description + "[options.password]\ndefault = ''" + SWITCH));
    sandbox
}

#[test]
fn a_comparison_shows_the_design_that_breaks_and_resumes_only_its_own_designs() {
    let sandbox = switchable_store();
    let compare = "compare toy --vary keep=yes,no --faults pause --jobs 2";
    let mut first = sandbox.deposed(&format!("{compare} --budget 1h"));
    let first = first.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let dir = sandbox.results().join("comparisons/toy/latest");
    let has_ended = |trial: usize| {
        let record = std::fs::read(dir.join(format!("trials/{trial:04}.json"))).unwrap_or_default();
        serde_json::from_slice::<serde_json::Value>(&record)
            .is_ok_and(|record| !record["outcome"].is_null())
    };
    until("the first round", || (1..=4).all(has_ended));
    signal(&first, "INT");
    Finished::of(first.wait_with_output().unwrap()).exits(130).prints(&["stopped by SIGINT"]);

    let json = std::fs::read(dir.join("comparison.json")).unwrap();
    let report: ComparisonReport = serde_json::from_slice(&json).unwrap();
    let broken = |design: usize| {
        let rows = report.comparison.rows_of(0);
        let guarantees = rows.filter(|row| matches!(row.measure, Measure::Broken(_)));
        guarantees.map(|row| row.samples[design].rate().hits).sum::<u32>()
    };
    assert!(broken(0) == 0 && broken(1) > 0, "{report:#?}");
    // One run proves a violation, although it says little about its rate.
    let title = report.title();
    assert!(title.contains("with keep=no, \"") && title.contains("\" breaks ("), "{title}");
    let page = std::fs::read_to_string(dir.join("comparison.md")).unwrap();
    assert_eq!(page.matches("](comparison-trial-").count(), 2, "{page}");

    sandbox.run(&format!("{compare} --resume --budget 1s")).exits(0).prints(&["keep=no"]);
    sandbox
        .run("compare toy --vary keep=no,yes --faults pause --resume")
        .exits(4)
        .prints(&["nothing to resume"]);
}

#[test]
fn designs_that_cannot_be_compared_are_refused_with_the_reason() {
    let sandbox = switchable_store();
    for (flags, code, reason) in [
        ("", 64, "--vary"),
        ("--vary keep=yes", 64, "two values or more"),
        ("--vary kept=yes,no", 64, "no option `kept`"),
        ("--vary keep=yes,no --workload bank", 64, "the design `keep=yes`"),
        ("--protections=disk", 4, "it has memory"),
    ] {
        sandbox.run(&format!("compare toy --dry-run {flags}")).exits(code).prints(&[reason]);
    }
}
