//! Known anomalies of real stores are found and explained in the report.

use crate::sandbox::Sandbox;

/// See etcd issue 12291, which 3.5 fixed.
#[test]
fn a_lease_outlives_a_clock_that_is_set_back() {
    let sandbox = Sandbox::new();
    let steps = r#"steps = [
        { wait = "writes:3" }, { inject = "clock:jump=-600s:leader" }, { wait = "4m" },
    ]"#;
    sandbox.write("jump.toml", steps);
    let run = "run etcd --store-version 3.4.23 --lab-nodes 1 --workload lease-expiry";
    sandbox.run(&format!("{run} --scenario jump.toml --time 5m --fail-fast")).exits(1).prints(&[
        "INVALID",
        "lease-expiry",
        "after the end of the lease of 3.0 s",
    ]);
    let results = sandbox.json("results.json");
    let check = results["checks"].as_array().unwrap().iter();
    let check = check.map(|check| &check["analysis"]).find(|a| a["checker"] == "lease-expiry");
    let anomalies = check.unwrap()["anomalies"].as_array().unwrap();
    // Healing moves the clock forward, which may cut another lease short.
    assert!(anomalies.iter().any(|anomaly| anomaly["name"] == "lease-outlived"), "{anomalies:?}");
    let page = std::fs::read_to_string(sandbox.latest().join("report.html")).unwrap();
    assert!(page.contains("lease-outlived") && page.contains("clock"));
}

#[test]
fn stale_reads_stop_a_run_with_fail_fast() {
    let sandbox = Sandbox::new();
    let steps =
        r#"steps = [{ wait = "writes:10" }, { inject = "partition:victim" }, { wait = "4m" }]"#;
    sandbox.write("cut.toml", steps);
    let flags = "--set read=serializable --op-timeout 1s --scenario cut.toml --time 5m --fail-fast";
    sandbox
        .run(&format!("run etcd --lab-nodes 3 --guarantee linearizable_reads=true {flags}"))
        .exits(1)
        .prints(&["INVALID", "linearizable", "interrupted by a violation"]);
    let results = sandbox.json("results.json");
    assert_eq!(results["verdict"], "invalid");
    let checks = results["checks"].as_array().unwrap();
    let anomalies = checks.iter().flat_map(|check| check["analysis"]["anomalies"].as_array());
    let names: Vec<&str> = anomalies.flatten().map(|a| a["name"].as_str().unwrap()).collect();
    // A stale read may also show as a later write that contradicts it.
    assert!(names.contains(&"stale-read") || names.contains(&"not-linearizable"), "{names:?}");
}

/// Redis does not promise durability, so the loss is reported but permitted.
#[test]
fn acknowledged_writes_are_lost_over_a_partition_of_a_master() {
    let sandbox = Sandbox::new();
    let steps = r#"steps = [
        { wait = "writes:20" }, { victim = "leader" }, { inject = "partition:victim" },
        { wait = "failover" }, { wait = "writes:100" },
    ]"#;
    sandbox.write("partition.toml", steps);
    sandbox
        .run(
            "run redis-sentinel --lab-nodes 3 --scenario partition.toml --time 5m \
              --set down-after-milliseconds=500 --set failover-timeout=1000",
        )
        .exits(0);
    let results = sandbox.json("results.json");
    let mut checks = results["checks"].as_array().unwrap().iter();
    let fencing = checks.find(|check| check["analysis"]["checker"] == "fencing").unwrap();
    let details = &fencing["analysis"]["figures"];
    assert!(details["permitted"]["lost-acked-write"]["count"].is_u64(), "{details}");
    assert!(details["measures"]["lost_acknowledgements_window"]["max_ns"].is_u64(), "{details}");
    assert_eq!(results["verdict"], "valid");
    let reason = results["reason"].as_str().unwrap();
    assert!(
        reason.starts_with(char::is_numeric) && reason.contains("lost; durability is waived"),
        "{reason}"
    );
    sandbox.run("check latest --guarantee durability=true").exits(1);
    assert_eq!(sandbox.json("results.json"), results);
    let report = std::fs::read_to_string(sandbox.latest().join("report.md")).unwrap();
    assert!(report.contains("durability is waived"), "{report}");
}
