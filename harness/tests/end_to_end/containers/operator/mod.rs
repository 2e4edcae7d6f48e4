//! A store whose operator promotes a standby without stopping the old primary, and the same one with a lease.

use crate::sandbox::Sandbox;

const STORE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/end_to_end/containers/operator");

fn assert_reports(sandbox: &Sandbox, phrases: &[&str]) {
    let report = std::fs::read_to_string(sandbox.latest().join("report.md")).unwrap();
    for phrase in phrases {
        assert!(report.contains(phrase), "`{phrase}` is not in {report}");
    }
}

#[test]
#[ignore = "starts Kubernetes"]
fn the_story_tells_who_moved_the_service() {
    let sandbox = Sandbox::new();
    sandbox.run(&format!("run {STORE} --set service=primary --time 30s")).exits(1);
    assert_reports(&sandbox, &["kv-operator points the Service primary at", "will be lost"]);
}

#[test]
#[ignore = "starts Kubernetes"]
fn a_member_that_fails_its_probe_in_a_pause_has_not_crashed() {
    let sandbox = Sandbox::new();
    let faults = "--workload register --faults pause:primaries --fault-duration 15s --time 40s";
    sandbox.run(&format!("run {STORE} --set lease=true --set probe_failures=4 {faults}")).exits(0);
    assert_reports(&sandbox, &["after a failed probe", "killed before it could resume"]);
}

#[test]
#[ignore = "starts Kubernetes"]
fn a_volume_of_the_runs_own_lab_takes_disk_faults() {
    let sandbox = Sandbox::new();
    let faults = "--workload register --faults slow-disk:100ms:primaries --time 15s";
    sandbox.run(&format!("run {STORE} --set lease=true {faults}")).exits(0);
    sandbox.assert_proven_and_healed(&["slow-disk"]);
}

#[test]
#[ignore = "a whole validation under Kubernetes"]
fn a_validation_convicts_the_operator() {
    let sandbox = Sandbox::new();
    sandbox.run(&format!("validate {STORE} --fail-on safety --fail-fast")).exits(1);
}

#[test]
#[ignore = "a whole validation under Kubernetes"]
fn with_a_lease_it_is_valid() {
    Sandbox::new().run(&format!("validate {STORE} --set lease=true")).exits(0);
}
