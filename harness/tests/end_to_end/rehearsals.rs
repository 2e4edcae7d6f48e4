//! The outages that `doctor` rehearses, on the template's store with one change each. Its data is on n1.

use std::fs;

use crate::documentation::blocks;
use crate::sandbox::{Finished, Sandbox};

/// After this, the store refuses every request until an operator removes the file.
const LOCKS: &str = "touch locked";

/// Writes a store that runs `at_restart` in each start but the first, and follows the primary in `$primary`.
fn store(at_restart: &str, declarations: &str) -> Sandbox {
    let sandbox = Sandbox::new();
    sandbox.run("new toy").exits(0);
    let edit = |file: &str, from: &str, to: &str| {
        let text = fs::read_to_string(sandbox.dir.path().join(file)).unwrap();
        assert!(text.contains(from), "{from}");
        sandbox.write(file, &text.replacen(from, to, 1));
    };
    edit("toy/server.py", "import json", "import json, os");
    let refusal =
        "    if os.path.exists('locked'):\n        raise OSError('locked')\n    with lock,";
    edit("toy/server.py", "    with lock,", refusal);
    edit("toy/system.toml", "{{ nodes[0].addr }}", "${primary:-{{ nodes[0].addr }}}");
    let start = format!("if [ -e started ]; then {at_restart}; fi; touch started\nexec ");
    edit("toy/system.toml", "exec ", &start);
    edit("toy/system.toml", "\nready = {", "\njoined.port = 'client'\nready = {");
    edit(
        "toy/system.toml",
        "[defaults]",
        &format!("failover_time = '1s'\n{declarations}\n[defaults]"),
    );
    sandbox
}

fn doctor(sandbox: &Sandbox, flags: &str) -> Finished {
    let mut doctor = sandbox.deposed(&format!("doctor toy {flags}"));
    Finished::of(doctor.env("TMPDIR", sandbox.dir.path()).output().unwrap())
}

#[test]
fn the_guides_store_that_needs_an_operator_returns_through_its_procedure() {
    let sandbox = Sandbox::new();
    sandbox.run("new toy --protocol redis").exits(0);
    sandbox.write("toy/system.toml", blocks(include_str!("../../docs/own-store.md"), "toml")[0]);
    let finished = doctor(&sandbox, "--step majority-down").exits(0);
    let text = finished
        .prints(&["kill:n1+n2, the store returned through [recover]", "writes are there"])
        .text;
    assert_eq!(text.lines().filter(|line| line.starts_with("ok ")).count(), 3, "{text}");
}

#[test]
fn a_procedure_is_not_run_after_a_fault_that_it_does_not_name() {
    let sandbox = store(LOCKS, "recover.run = 'rm -f {{ data }}/locked'");
    doctor(&sandbox, "--step minority-down")
        .exits(3)
        .prints(&["no write succeeded", "\"crash\" in its `after`"]);
}

#[test]
fn a_procedure_that_cannot_run_fails_whether_it_is_needed_or_not() {
    for (at_restart, failure) in [(LOCKS, "FAIL  all down"), (":", "FAIL  recover")] {
        let sandbox = store(at_restart, "recover.run = 'no-such-program'");
        let flags = if at_restart == LOCKS { "--step all-down" } else { "--step recover" };
        doctor(&sandbox, flags).exits(3).prints(&[failure, "no-such-program"]);
    }
}

#[test]
fn a_start_that_founds_a_second_cluster_shows_in_the_primaries() {
    let primaries =
        "primaries.run = 'if [ -e {{ data }}/leads ]; then echo {{ node.name }}; else echo n1; fi'";
    let sandbox = store("primary={{ node.addr }}; touch leads", primaries);
    doctor(&sandbox, "--step majority-down").exits(3).prints(&["2 primaries (n1 n2) instead of 1"]);
}

#[test]
fn a_start_that_founds_a_second_cluster_shows_in_the_reads() {
    let sandbox = store("primary={{ node.addr }}", "");
    doctor(&sandbox, "--step majority-down")
        .exits(3)
        .prints(&["n2 does not show what is written through n1"]);
}

#[test]
fn data_is_demanded_only_where_it_is_promised() {
    let outage = |promise| doctor(&store("rm data.db*", promise), "--step all-down");
    outage("").exits(3).prints(&["acknowledged writes are gone"]);
    outage("guarantees.durability = 'except crash'").exits(0).prints(&["durability is waived"]);
    outage("guarantees.tolerates_crashes = 'minority'")
        .exits(0)
        .prints(&["pause:n1+n2+n3", "writes are there"]);
}

#[test]
fn no_step_restarts_a_store_that_rules_it_out() {
    for declaration in ["guarantees.tolerates_crashes = 0", "declines.kill = 'it has no disk'"] {
        let sandbox = store("exit 1", declaration);
        doctor(&sandbox, "--lab-nodes 2").exits(0).prints(&["ok    node down", "pause:n1+n2"]);
        doctor(&sandbox, "--step restart").exits(3).prints(&["does not apply"]);
    }
}

#[test]
fn a_tolerance_needs_to_know_when_a_replica_has_rejoined() {
    let sandbox = Sandbox::new();
    sandbox.run("new toy").exits(0);
    let refused = sandbox.run("run toy --dry-run --guarantee tolerates_crashes=1");
    assert_ne!(refused.prints(&["`joined`"]).code, Some(0));
}
