//! `deposed shrink` on a real run. The search itself has unit tests.

use crate::sandbox::Sandbox;
use crate::toy::{FORGETS_WRITES, write_store};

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
