//! `deposed validate`, on the store of the tutorial and on that of the benchmark.
//!
//! Tests start in the order of their names. This is the longest, so it must not be among the last.

use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;

use crate::processes::signal;
use crate::sandbox::{Finished, Sandbox};
use crate::waiting::within;

/// The store removes its journal just before it renames the new one. Only a crash in the
/// microseconds between the two calls loses data.
#[test]
fn the_tutorial_finds_a_crash_consistency_bug_and_its_command_reproduces_it() {
    let sandbox = Sandbox::new();
    sandbox.run("new journalkv").exits(0);
    sandbox.write("journalkv/server.py", include_str!("../../examples/tutorial/server.py"));
    sandbox.write("journalkv/system.toml", include_str!("../../examples/tutorial/system.toml"));
    sandbox.run("validate journalkv --resume").exits(4).prints(&["nothing to resume"]);

    let dir = sandbox.results().join("validations/journalkv/latest");
    let scorecard = || -> Value {
        let text = std::fs::read(dir.join("scorecard.json")).unwrap_or_default();
        serde_json::from_slice(&text).unwrap_or_default()
    };
    let mut validate = sandbox.deposed("validate journalkv --budget 10m --jobs 1 --seed 1");
    let child = validate.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    within(Duration::from_secs(630), "a finding that recurs", || {
        scorecard()["findings"][0]["repeats"]["hits"].as_u64() > Some(0)
    });
    signal(&child, "INT");
    Finished::of(child.wait_with_output().unwrap()).exits(1).prints(&["FOUND", "scorecard.html"]);

    let first = scorecard();
    let finding = &first["findings"][0];
    assert!(finding["faults"].to_string().contains("after unlink journal"), "{first:#}");
    assert_eq!(first["interrupted"], "SIGINT");
    assert!(dir.join(finding["report"].as_str().unwrap()).is_file());
    let command = finding["command"].as_str().unwrap().replace('\'', "");
    sandbox.run(command.strip_prefix("deposed ").unwrap()).exits(1).prints(&["removing journal"]);

    let budget = first["elapsed_seconds"].as_u64().unwrap() + 30;
    sandbox.run(&format!("validate journalkv --resume --jobs 1 --budget {budget}s")).exits(1);
    let resumed = scorecard();
    assert!(resumed["trials"].as_u64() > first["trials"].as_u64(), "{resumed:#}");
    assert!(resumed["interrupted"].is_null(), "{resumed:#}");
}

#[test]
fn the_benchmark_finds_a_planted_defect_and_stops_there() {
    let sandbox = Sandbox::new();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/raftkv/run");
    let mut benchmark = sandbox.command(script.as_ref(), "replay-twice");
    benchmark.env("DEPOSED", env!("CARGO_BIN_EXE_deposed")).env("SEEDS", "1").env("JOBS", "1");
    Finished::of(benchmark.output().unwrap()).exits(0).prints(&["replay-twice", "found after"]);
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
    let store = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/raftkv/system.toml");
    let flags = "--lab-nodes 1 --set bug=torn-tail --scenario tears.toml --recovery-time 2s";
    sandbox.run(&format!("run {store} {flags}")).exits(1).prints(&["1 failed restart"]);
    let report = std::fs::read_to_string(sandbox.results().join("latest/report.md")).unwrap();
    for file in ["log.tmp", "log"] {
        assert!(report.contains(&format!("killed while writing to {file}: only")), "{report}");
    }
}
