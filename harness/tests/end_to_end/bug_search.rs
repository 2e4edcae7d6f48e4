//! `deposed validate`, and the bugs of the tutorial's store and of the benchmark's.
//!
//! Whether a search meets a rare bug is a matter of chance, so `.ci/soak` runs those tests. The others
//! steer into the bug with a scenario, or use a store that always shows it.

use std::process::{Child, Stdio};
use std::time::Duration;

use deposed_report::scorecard::Scorecard;
use serde_json::Value;

use crate::documentation::{arguments, shell_commands};
use crate::processes::signal;
use crate::sandbox::{Finished, Sandbox};
use crate::toy::{FORGETS_WRITES, write_store};
use crate::waiting::{until, within};

const RAFTKV: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/raftkv");

impl Sandbox {
    fn start(&self, words: &str) -> Child {
        self.deposed(words).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    /// Returns the scorecard of a system's latest validation, or null if there is none yet.
    fn scorecard(&self, system: &str) -> Value {
        let path = self.results().join(format!("validations/{system}/latest/scorecard.json"));
        serde_json::from_slice(&std::fs::read(path).unwrap_or_default()).unwrap_or_default()
    }

    fn shell(&self, script: &str) {
        let mut bash = self.command("bash".as_ref(), "-c");
        bash.arg(script).env("source", concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
        Finished::of(bash.output().unwrap()).exits(0);
    }
}

/// Follows the tutorial up to its search. Returns the commands that search and that fix the bug.
fn begin_tutorial(sandbox: &Sandbox) -> (&'static str, &'static str) {
    let commands = shell_commands(include_str!("../../docs/tutorial.md"));
    let [new, copy, doctor, search, fix, _search_again] = commands[..] else {
        panic!("the tests must know each of {commands:#?}");
    };
    sandbox.run(arguments(new)).exits(0);
    sandbox.shell(copy);
    sandbox.run(arguments(doctor)).exits(0);
    (arguments(search), fix)
}

/// The store removes its journal just before it renames the new one. Only a crash in the
/// microseconds between the two calls loses data.
#[test]
fn the_tutorials_store_loses_data_at_its_crash_point_until_it_is_fixed() {
    let sandbox = Sandbox::new();
    let (_, fix) = begin_tutorial(&sandbox);
    // Later writes could hide the loss of a key, so the first steps leave some old keys behind.
    let steps = r#"steps = [
        { load = "full" },
        { wait = "writes:400" },
        { load = "normal" },
        { inject = "kill:victim before rename journal", name = "crash" },
        { wait = "fired:crash" },
    ]"#;
    sandbox.write("crash.toml", steps);
    let run = "run journalkv --set compact_after=50 --scenario crash.toml --time 5m";
    sandbox.run(run).exits(1).prints(&["killed before renaming", "lost"]);
    sandbox.shell(fix);
    sandbox.run(run).exits(0).prints(&["killed before renaming"]);
}

#[test]
fn a_finding_is_reported_reduced_and_repeated_and_its_validation_resumes() {
    let sandbox = Sandbox::new();
    write_store(&sandbox, ":", FORGETS_WRITES);
    sandbox.run("validate toy --resume").exits(4).prints(&["nothing to resume"]);
    let validate = "validate toy --jobs 1 --seed 1";
    sandbox.run(&format!("{validate} --fail-fast")).exits(1).prints(&[
        "a control has failed",
        "FOUND",
        "scorecard.html",
    ]);
    // The toy's client does without its node, which the controls have shown before the first trial.
    assert!(
        sandbox.scorecard("toy")["left_out"]
            .to_string()
            .contains("rely on the description's client")
    );
    let id = || {
        let card: Scorecard = serde_json::from_value(sandbox.scorecard("toy")).unwrap();
        card.findings[0].id()
    };

    let shrink = sandbox.start(&format!("shrink {}", id()));
    until("a repetition", || {
        sandbox.scorecard("toy")["findings"][0]["repeats"]["hits"].as_u64() > Some(0)
    });
    signal(&shrink, "INT");
    Finished::of(shrink.wait_with_output().unwrap()).exits(0);
    let reduced = sandbox.scorecard("toy");
    let dir = sandbox.results().join("validations/toy/latest");
    let finding = &reduced["findings"][0];
    assert!(dir.join(finding["report"].as_str().unwrap()).is_file());
    let command = finding["command"].as_str().unwrap().replace('\'', "");
    sandbox.run(arguments(&command)).exits(1);

    let of_later_version = dir.with_file_name("later");
    std::fs::create_dir(&of_later_version).unwrap();
    std::fs::write(of_later_version.join("validation.json"), r#"{"schema": 1000}"#).unwrap();
    let resumed = sandbox.start(&format!("{validate} --resume --budget 20m"));
    until("another trial", || {
        sandbox.scorecard("toy")["trials"].as_u64() > reduced["trials"].as_u64()
    });
    signal(&resumed, "INT");
    let finished = Finished::of(resumed.wait_with_output().unwrap());
    finished.exits(1).prints(&["scorecard.html", "needs a newer version"]);
    std::fs::remove_dir_all(of_later_version).unwrap();
    assert_eq!(sandbox.scorecard("toy")["interrupted"], "SIGINT");

    // A validation that somebody else has written must not read this user's environment.
    let manifest = std::fs::read(dir.join("validation.json")).unwrap();
    let mut foreign: Value = serde_json::from_slice(&manifest).unwrap();
    foreign["design"]["set"] = serde_json::json!([["password", "${HOME}"]]);
    std::fs::write(dir.join("validation.json"), foreign.to_string()).unwrap();
    sandbox.run(&format!("shrink {}", id())).exits(64).prints(&["${HOME}"]);
    foreign["design"]["store-version"] = "${HOME}".into();
    std::fs::write(dir.join("validation.json"), foreign.to_string()).unwrap();
    sandbox.run(&format!("shrink {}", id())).exits(64).prints(&["would read the variable HOME"]);
}

/// Runs the benchmark on one defect, with a budget or else the default.
fn benchmark(defect: &str, budget: &str) -> Finished {
    let sandbox = Sandbox::new();
    let mut run = sandbox.command(format!("{RAFTKV}/run").as_ref(), defect);
    run.env("DEPOSED", env!("CARGO_BIN_EXE_deposed"));
    Finished::of(run.envs([("SEEDS", "1"), ("JOBS", "1"), ("BUDGET", budget)]).output().unwrap())
}

#[test]
fn the_benchmark_fails_if_a_defect_is_missed() {
    benchmark("replay-twice", "1s").exits(1).prints(&["replay-twice", "MISSED", "writes_once"]);
}

#[test]
#[ignore = "a random search, which `.ci/soak` runs"]
fn the_benchmark_finds_a_planted_defect_and_stops_there() {
    benchmark("replay-twice", "").exits(0).prints(&["replay-twice", "found after"]);
}

/// Whether a finding has recurred, at the crash point in the gap that the tutorial describes.
fn is_the_tutorials(finding: &Value) -> bool {
    let faults = finding["faults"].to_string();
    let is_in_gap =
        ["after unlink journal", "before rename journal"].map(|point| faults.contains(point));
    is_in_gap.contains(&true) && finding["repeats"]["hits"].as_u64() > Some(0)
}

#[test]
#[ignore = "a random search, which `.ci/soak` runs"]
fn the_tutorials_search_finds_its_bug() {
    let sandbox = Sandbox::new();
    let (search, _) = begin_tutorial(&sandbox);
    let mut validate = sandbox.start(&format!("{search} --jobs 1"));
    within(Duration::from_secs(1500), "a finding that recurs", || {
        let findings = &sandbox.scorecard("journalkv")["findings"];
        assert!(validate.try_wait().unwrap().is_none(), "none recurred of {findings:#}");
        // A walk may come upon another defect first.
        findings.as_array().is_some_and(|all| all.iter().any(is_the_tutorials))
    });
    signal(&validate, "INT");
    Finished::of(validate.wait_with_output().unwrap()).exits(1).prints(&["FOUND"]);
}

/// The first tear hits a file that the store would not have read, so only the second is fatal.
#[test]
fn a_store_survives_a_torn_first_start_but_not_a_torn_log() {
    let sandbox = Sandbox::new();
    let steps = r#"steps = [
        { inject = "torn-write:first-start before write *" },
        { wait = "writes:5" },
        { inject = "torn-write:victim before write log", name = "tear" },
        { wait = "fired:tear" },
        { heal = "tear" },
        { wait = "ready:victim" },
    ]"#;
    sandbox.write("tears.toml", steps);
    // With one client a write has one record, so a tear cannot fall between two.
    let flags = "--lab-nodes 1 --concurrency 1 --set bug=torn-tail --scenario tears.toml --time 5m \
                 --recovery-time 2s";
    sandbox.run(&format!("run {RAFTKV} {flags}")).exits(1).prints(&["1 failed restart"]);
    let report = std::fs::read_to_string(sandbox.results().join("latest/report.md")).unwrap();
    for file in ["log.tmp", "log"] {
        assert!(report.contains(&format!("killed while writing to {file}: only")), "{report}");
    }
}
