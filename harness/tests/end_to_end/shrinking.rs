//! `deposed shrink` on a real run. The search itself has unit tests.

use std::process::Stdio;

use crate::comparisons::switchable_store;
use crate::sandbox::Sandbox;
use crate::toy::{FORGETS_WRITES, write_store};
use crate::waiting::until;

#[test]
fn a_fault_that_is_irrelevant_to_the_finding_is_dropped() {
    let sandbox = Sandbox::new();
    write_store(&sandbox, ":", FORGETS_WRITES);
    sandbox.run("run toy --faults pause --fault-duration 1s --time 3s").exits(1);
    sandbox.run("shrink --finding other").exits(4).prints(&["this run's anomalies"]);
    sandbox.run("shrink --budget 1s").exits(64).prints(&["--budget"]);
    sandbox.run("shrink --runs 1").exits(0).prints(&["needs no fault", "1 of 1 run"]);
    assert_eq!(sandbox.json("shrink.json")["outcome"], "needs-no-fault");
    assert_eq!(sandbox.json("minimal-plan.json")["faults"]["faults"], serde_json::json!(["none"]));
}

#[test]
fn a_reduction_with_two_jobs_resumes_after_a_kill_and_tries_the_remedy() {
    let sandbox = switchable_store();
    let description = std::fs::read_to_string(sandbox.dir.path().join("toy/system.toml")).unwrap();
    let description = description.replace(r#"faults = ["pause"]"#, "");
    let anomalies = r#"prevents = ["durability", "linearizable_reads", "linearizability"]"#;
    sandbox
        .write("toy/system.toml", &description.replace(r#"prevents = ["durability"]"#, anomalies));
    sandbox.run("run toy --set keep=no --faults none --time 2s").exits(1);
    let shrink = "shrink --jobs 2 --runs 2 --budget 1h";
    sandbox.run(&format!("{shrink} --resume")).exits(4).prints(&["nothing to resume"]);

    let mut first =
        sandbox.deposed(shrink).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let trials = sandbox.latest().join("shrink/latest/trials");
    let record = |number: u32| {
        std::fs::read_to_string(trials.join(format!("{number:04}.json"))).unwrap_or_default()
    };
    until("a trial's end", || record(1).contains("checked") && trials.join("0003").exists());
    first.kill().unwrap();
    first.wait().unwrap();
    let before = record(1);

    let resumed = sandbox.run(&format!("{shrink} --resume")).exits(0);
    resumed.prints(&[
        "needs no fault",
        "With memory (keep=yes) it recurred in 0 of",
        "at full load",
    ]);
    assert_eq!(record(1), before);
}
