//! `deposed validate`, on the store of the tutorial and on that of the benchmark.
//!
//! Tests start in the order of their names. This is the longest, so it must not be among the last.

use std::process::Stdio;
use std::time::Duration;

use deposed_report::scorecard::Scorecard;
use serde_json::Value;

use crate::documentation::{arguments, shell_commands};
use crate::processes::signal;
use crate::sandbox::{Finished, Sandbox};
use crate::waiting::within;

/// Whether a finding has recurred, at the crash point in the gap that the tutorial describes.
fn is_the_tutorials(finding: &Value) -> bool {
    let faults = finding["faults"].to_string();
    let is_in_gap = ["after unlink journal", "before rename journal"].map(|it| faults.contains(it));
    is_in_gap.contains(&true) && finding["repeats"]["hits"].as_u64() > Some(0)
}

/// The store removes its journal just before it renames the new one. Only a crash in the
/// microseconds between the two calls loses data.
#[test]
fn the_tutorial_finds_a_crash_consistency_bug_and_its_command_reproduces_it() {
    let commands = shell_commands(include_str!("../../docs/tutorial.md"));
    let [new, copy, doctor, search, fix, search_again] = commands[..] else {
        panic!("this test must run each of {commands:#?}");
    };
    let sandbox = Sandbox::new();
    let shell = |script: &str| {
        let mut bash = sandbox.command("bash".as_ref(), "-c");
        bash.arg(script).env("source", concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
        Finished::of(bash.output().unwrap()).exits(0);
    };
    sandbox.run(arguments(new)).exits(0);
    shell(copy);
    sandbox.run(arguments(doctor)).exits(0);
    sandbox.run("validate journalkv --resume").exits(4).prints(&["nothing to resume"]);

    let dir = sandbox.results().join("validations/journalkv/latest");
    let scorecard = || -> Value {
        let text = std::fs::read(dir.join("scorecard.json")).unwrap_or_default();
        serde_json::from_slice(&text).unwrap_or_default()
    };
    // A walk may come upon another defect first.
    let finding =
        || scorecard()["findings"].as_array()?.iter().find(|it| is_the_tutorials(it)).cloned();
    let mut validate = sandbox.deposed(&format!("{} --jobs 1 --seed 1", arguments(search)));
    let mut child = validate.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    within(Duration::from_secs(1500), "a finding that recurs", || {
        assert!(
            child.try_wait().unwrap().is_none(),
            "none recurred of {:#}",
            scorecard()["findings"]
        );
        finding().is_some()
    });
    signal(&child, "INT");
    Finished::of(child.wait_with_output().unwrap()).exits(1).prints(&["FOUND", "scorecard.html"]);

    let first = scorecard();
    let finding = finding().unwrap_or_else(|| panic!("{first:#}"));
    assert_eq!(first["interrupted"], "SIGINT");
    assert!(dir.join(finding["report"].as_str().unwrap()).is_file());
    let command = finding["command"].as_str().unwrap().replace('\'', "");
    // The plan has recurred in a trial. But it may crash so early that later writes hide the loss,
    // so these steps first leave some old keys behind.
    let steps = r#"steps = [
        { load = "full" },
        { wait = "writes:400" },
        { load = "normal" },
        { inject = "kill:victim after unlink journal", name = "crash" },
        { wait = "fired:crash" },
    ]"#;
    sandbox.write("crash.toml", steps);
    let replay = command.strip_prefix("deposed ").unwrap();
    sandbox
        .run(&format!("{replay} --scenario crash.toml --time 5m"))
        .exits(1)
        .prints(&["removing journal"]);

    let budget = first["elapsed_seconds"].as_u64().unwrap() + 30;
    sandbox.run(&format!("validate journalkv --resume --jobs 1 --budget {budget}s")).exits(1);
    let resumed = scorecard();
    assert!(resumed["trials"].as_u64() > first["trials"].as_u64(), "{resumed:#}");
    assert!(resumed["interrupted"].is_null(), "{resumed:#}");

    // A validation that somebody else has written must not read this user's environment.
    let manifest = std::fs::read(dir.join("validation.json")).unwrap();
    let mut foreign: Value = serde_json::from_slice(&manifest).unwrap();
    foreign["target"].as_array_mut().unwrap().push("--set=compact_after=${HOME}".into());
    std::fs::write(dir.join("validation.json"), foreign.to_string()).unwrap();
    let card: Scorecard = serde_json::from_value(resumed).unwrap();
    sandbox.run(&format!("shrink {}", card.findings[0].id())).exits(64).prints(&["${HOME}"]);
    std::fs::write(dir.join("validation.json"), manifest).unwrap();

    // The second search is cut short, so it shows only that the changed server still works.
    shell(fix);
    let server = std::fs::read_to_string(sandbox.dir.path().join("journalkv/server.py")).unwrap();
    assert!(server.contains("os.rename") && !server.contains("os.remove"), "{server}");
    let brief = arguments(search_again).replace("--budget 5m", "--budget 15s --jobs 1 --seed 1");
    sandbox.run(&brief).exits(2).prints(&["scorecard.html"]);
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
    // With one client a write has one record, so a tear cannot fall between two.
    let flags = "--lab-nodes 1 --concurrency 1 --set bug=torn-tail --scenario tears.toml --time 5m \
                 --recovery-time 2s";
    sandbox.run(&format!("run {store} {flags}")).exits(1).prints(&["1 failed restart"]);
    let report = std::fs::read_to_string(sandbox.results().join("latest/report.md")).unwrap();
    for file in ["log.tmp", "log"] {
        assert!(report.contains(&format!("killed while writing to {file}: only")), "{report}");
    }
}
