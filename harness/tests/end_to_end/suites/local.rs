//! The local executor: resumption, limits, failing cells and cluster pools.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use super::{CANARY, ENDLESS};
use crate::lab::DetachedLab;
use crate::processes::{process_tree, signal};
use crate::sandbox::{Finished, Sandbox};
use crate::toy::write_store;

#[test]
fn a_killed_suite_resumes_without_repeating_finished_cells() {
    let sandbox = Sandbox::new();
    // The second cell cannot end until the gate is opened.
    write_store(
        &sandbox,
        ":",
        "select undef, undef, undef, 0.05 until ++$ops < 10 || -e '../gate'",
    );
    sandbox.write_suite(
        "cells = [{ name = 'a' }, { name = 'b', system = 'toy/', op-timeout = '5m' }]",
    );
    let mut suite = sandbox.start_until(sandbox.deposed("suite run s.toml"), "002-b");
    sandbox.run("suite run s.toml --resume").exits(3).prints(&["still running"]);
    let dashboard = std::fs::read_to_string(sandbox.results().join("dashboard.html")).unwrap();
    // Without the space, this would match a cell's `09:42 passed` too.
    assert!(dashboard.contains("Running: ") && !dashboard.contains(" 2 passed"), "{dashboard}");
    suite.kill().unwrap();
    suite.wait().unwrap();
    sandbox
        .run("suite run s.toml --resume --label other")
        .exits(64)
        .prints(&["must not mix builds"]);
    // A partial run in between does not take the place of the unfinished night.
    sandbox.run("suite run s.toml --only a").exits(0);
    sandbox.write("gate", "");
    sandbox.run("suite run s.toml --resume").exits(0);
    assert_eq!(sandbox.cells(), ["a passed 1", "b passed 2"]);
}

#[test]
fn a_suite_without_time_or_space_is_not_green() {
    let sandbox = Sandbox::new();
    sandbox.write_suite("cells = [{ name = 'a' }]");
    sandbox.run("suite run s.toml --budget 1s").exits(2).prints(&["time budget", "1 not-run"]);
    sandbox
        .run("suite run s.toml --min-free 99999T")
        .exits(3)
        .prints(&["nearly full disk", "1 not-run"]);
    // One error for the cell, and one for the execution.
    let junit = std::fs::read_to_string(sandbox.night("junit.xml")).unwrap();
    assert!(junit.contains("errors=\"2\"") && junit.contains("\"the execution\""), "{junit}");
}

#[test]
fn a_run_that_tested_too_little_is_listed_with_its_reason() {
    let sandbox = Sandbox::new();
    sandbox.write_suite("cells = [{ name = 'calm', min-failovers = 1 }]");
    sandbox.run("suite run s.toml").exits(2).prints(&["1 unknown", "failover"]);
}

#[test]
fn a_hung_cell_does_not_stop_the_others_and_a_passing_canary_fails_the_suite() {
    let sandbox = Sandbox::new();
    let hung = format!("{{ name = 'hung', {ENDLESS}, timeout = '3s' }}");
    let canary = "{ name = 'canary', expect.finds = ['stale-read'] }";
    sandbox.write_suite(&format!("retries = 0\ncells = [{hung}, {canary}]"));
    sandbox
        .run("suite run s.toml")
        .exits(1)
        .prints(&["exceeded its timeout", "did not find stale-read"]);
    assert_eq!(sandbox.cells(), ["hung error 1", "canary missed 1"]);
}

#[test]
fn a_cluster_runs_one_cell_at_a_time_and_a_retry_avoids_a_broken_one() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "pool", 1);
    let working = sandbox
        .run(&format!("lab exec --name {} -- printenv DEPOSED_CLUSTER", lab.name))
        .exits(0)
        .text;
    let text = std::fs::read_to_string(working.trim()).unwrap();
    sandbox.write("broken.toml", &text.replace(&deposed_lab::node_v4(1).to_string(), "127.0.0.1"));
    sandbox.write_suite("retries = 1\ncells = [{ seeds = 2 }]");
    lab.run(&format!("suite run s.toml --cluster broken.toml --cluster {working}")).exits(0);
    assert!(sandbox.cells().iter().any(|cell| cell.ends_with("passed 2")));
}

#[test]
fn cells_hold_and_break_as_expected() {
    let sandbox = Sandbox::new();
    let control = "{ name = 'control', expect.absent = ['stale-read'] }";
    sandbox.write_suite(&format!("cells = [{control}, {CANARY}]"));
    let finished = sandbox.run("suite run s.toml --jobs 2").exits(0);
    finished.prints(&["held", "broke as expected", "duplicate-token", "2 passed"]);
}

#[test]
fn a_night_waits_for_a_colleague_and_removes_what_a_killed_run_has_left() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "busy", 1);
    sandbox.run("new first").exits(0);
    sandbox.run("new second").exits(0);
    let mut colleague = sandbox.start_recording(lab.deposed("run first --faults none --time 1h"));
    let cell = "system = 'second/', scenario.steps = [{ wait = 'writes:20' }], time = '5m'";
    sandbox.write("s.toml", &format!("cells = [{{ name = 'a', {cell} }}]"));
    let mut suite = lab.deposed("suite run s.toml");
    let mut suite = suite.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let log = || std::fs::read_to_string(sandbox.night("cells/001-a/heal.log")).unwrap_or_default();
    let mut notes = BufReader::new(suite.stderr.as_mut().unwrap()).lines();
    assert!(notes.any(|line| line.unwrap().contains("waiting for hosts")));
    colleague.kill().unwrap();
    colleague.wait().unwrap();
    Finished::of(suite.wait_with_output().unwrap()).exits(0);
    assert_eq!(sandbox.cells(), ["a passed 1"]);
    assert!(log().contains("removed first"), "{}", log());
}

#[test]
fn the_canary_runs_whatever_the_budget() {
    let sandbox = Sandbox::new();
    sandbox.write_suite(&format!("cells = [{{ name = 'a' }}, {CANARY}]"));
    sandbox.run("suite run s.toml --budget 1s").exits(2);
    assert_eq!(sandbox.cells(), ["a not-run 0", "canary passed 1"]);
}

#[test]
fn trials_take_the_cluster_of_a_pool_that_nobody_claims() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "racks", 2);
    let file = sandbox.run(&format!("lab exec --name {} -- printenv DEPOSED_CLUSTER", lab.name));
    let text = std::fs::read_to_string(file.exits(0).text.trim()).unwrap();
    let parts = Vec::from_iter(text.split("[[nodes]]"));
    sandbox.write("a.toml", &[parts[0], parts[1]].join("[[nodes]]"));
    sandbox.write("b.toml", &[parts[0], parts[2]].join("[[nodes]]"));
    sandbox.run("new toy").exits(0);
    let steps = crate::sandbox::until_writes(20);
    lab.run(&format!("run toy --cluster a.toml --keep always {steps}")).exits(0);
    sandbox.write_suite("cells = [{ name = 'a', system = 'toy/', seeds = 2 }]");
    lab.run("suite run s.toml --cluster a.toml --cluster b.toml").exits(0);
    assert_eq!(sandbox.cells(), ["a#1 passed 1", "a#2 passed 1"]);
    lab.run("heal --dry-run --cluster a.toml").exits(0).prints(&["would stop and remove toy"]);
}

#[test]
fn no_process_of_a_night_has_its_secret_in_the_command_line() {
    let sandbox = Sandbox::new();
    let standby = include_str!("../../../../workloads/systems/standby.toml");
    sandbox.write("store.toml", &format!("{standby}\n[options.licence]\ndefault = ''\n"));
    let keys = "name = 'a', system = 'store.toml', set.licence = '${LICENCE}'";
    sandbox.write_suite(&format!("cells = [{{ {keys}, {ENDLESS} }}]"));
    let mut suite = sandbox.deposed("suite run s.toml");
    suite.env("LICENCE", "greenheron");
    let suite = sandbox.start_until(suite, "001-a");
    let read = |pid| std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let seen: String = process_tree(suite.id()).into_iter().map(read).collect();
    signal(&suite, "INT");
    Finished::of(suite.wait_with_output().unwrap()).exits(130);
    assert!(seen.contains("campaign-task") && !seen.contains("greenheron"), "{seen}");
}
