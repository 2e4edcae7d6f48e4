//! One short run of each bundled third-party store. `suites/track-record.toml` has the long ones, and
//! those that need a race in the store.

use serde_json::json;

use crate::processes::signal;
use crate::sandbox::{Finished, Sandbox, until_writes};
use crate::waiting::until;

/// Returns the flags of a run with a single switchover between writes.
///
/// Switchovers in quick succession would test the store rather than its description: Redis Cluster
/// loses writes in them (see `workloads/FINDINGS.md`).
fn one_switchover() -> String {
    let steps = json!([
        { "wait": "writes:50" },
        { "inject": "switchover:leader", "name": "switch" },
        { "wait": "done:switch" },
        { "wait": "writes:50" },
    ]);
    format!("--time 5m --scenario {}", json!({ "steps": steps }))
}

#[test]
fn postgres_has_snapshot_isolation_at_repeatable_read() {
    let run = "run postgres --set isolation=repeatable-read --rate 200";
    Sandbox::new().run(&format!("{run} {}", until_writes(200))).exits(0);
}

#[test]
fn postgres_allows_phantoms_at_repeatable_read_and_not_at_serializable() {
    let sandbox = Sandbox::new();
    let run = format!(
        "run postgres --workload predicates --consistency serializable --rate 1000 {}",
        until_writes(500)
    );
    // Removals also allow cycles of items, which would be reported instead.
    sandbox
        .run(&format!("{run} --set isolation=repeatable-read --workload-option remove-percent=0"))
        .exits(1);
    assert_eq!(sandbox.json("results.json")["findings"][0]["signature"]["anomaly"], "G2");
    sandbox.run(&run).exits(0);
}

#[test]
fn patroni_keeps_its_commits_in_a_switchover() {
    let sandbox = Sandbox::new();
    let run = "run patroni --set synchronous_mode_strict=true --rate 20";
    sandbox.run(&format!("{run} {}", one_switchover())).exits(0);
    sandbox.assert_proven_and_healed(&["switchover"]);
}

#[test]
#[ignore = "it sets up four stores, and `.ci/soak` runs it"]
fn a_replica_that_is_cut_off_serves_stale_single_reads() {
    let steps = json!([{ "wait": "writes:20" }, { "inject": "partition:victim" }, { "wait": "writes:100" }]);
    let flags = format!(
        "--workload overwrite --guarantee linearizable_reads=regular --rate 60 --time 5m --scenario {}",
        json!({ "steps": steps })
    );
    for system in ["patroni", "redis-sentinel", "valkey-cluster", "mongodb"] {
        Sandbox::new()
            .run(&format!("run {system} --set reads=replicas {flags}"))
            .exits(1)
            .prints(&["stale"]);
    }
}

#[test]
fn zookeeper_fences_a_suspended_lock_holder() {
    let sandbox = Sandbox::new();
    let run = "run zookeeper --lab-nodes 1 --workload lock -o suspend-one-in=2 --concurrency 12 \
               --faults none --time 10m";
    let run = sandbox.start_recording(sandbox.deposed(run));
    let history = sandbox.results().join("latest/history.jsonl");
    until("a refused write", || std::fs::read_to_string(&history).unwrap().contains("stale-token"));
    signal(&run, "INT");
    // A violation would take precedence over the interruption.
    Finished::of(run.wait_with_output().unwrap()).exits(130).prints(&["fencing"]);
}

#[test]
fn nats_returns_what_was_published() {
    Sandbox::new()
        .run(&format!("run nats --workload failover-log,stream {}", until_writes(200)))
        .exits(0);
}

#[test]
fn galera_serializes_transactions_on_one_key() {
    let run = "run galera --lab-nodes 2 --workload rw-register -o keys-per-txn=1 \
               --set isolation=serializable --consistency serializable";
    Sandbox::new().run(&format!("{run} {}", until_writes(100))).exits(0);
}

#[test]
fn a_shard_of_valkey_cluster_keeps_its_writes_in_a_switchover() {
    let sandbox = Sandbox::new();
    let run = "run valkey-cluster --guarantee durability=true --rate 60 --concurrency 6";
    sandbox.run(&format!("{run} {}", one_switchover())).exits(0).prints(&["(slots-0-5460)"]);
    sandbox.assert_proven_and_healed(&["switchover"]);
}

#[test]
fn pacemaker_powers_the_active_node_off_before_it_takes_over() {
    let steps = json!([
        { "wait": "writes:10" },
        { "inject": "partition:leader@corosync" },
        { "wait": "failover" },
        { "wait": "writes:10" },
    ]);
    let run =
        format!("run pacemaker --rate 20 --time 10m --scenario {}", json!({ "steps": steps }));
    Sandbox::new().run(&run).exits(0).prints(&["fence", " by n", "1 failover"]);
}

#[test]
#[ignore = "it needs micromamba, and `.ci/soak` runs it"]
fn mongodb_loses_writes_only_if_one_member_acknowledges_them() {
    let steps = json!([
        { "wait": "writes:50" },
        { "inject": "partition:leader", "name": "cut" },
        { "wait": "failover" },
        { "wait": "writes:50" },
        { "heal": "cut" },
        { "wait": "writes:50" },
    ]);
    let run = format!(
        "run mongodb --workload set --guarantee durability=true --rate 50 --time 5m --scenario {}",
        json!({ "steps": steps })
    );
    let sandbox = Sandbox::new();
    sandbox
        .run(&format!("{run} --set write_concern=1"))
        .exits(1)
        .prints(&["acknowledged writes lost"]);
    sandbox.run(&run).exits(0);
}

#[test]
#[ignore = "it needs Maven, and `.ci/soak` runs it"]
fn kafka_loses_records_only_if_the_leader_alone_acknowledges_them() {
    let run = "run kafka --faults partition:primaries --rate 60 --time 30s";
    let sandbox = Sandbox::new();
    sandbox
        .run(&format!("{run} --set acks=1 --guarantee durability=true"))
        .exits(1)
        .prints(&["acknowledged writes lost"]);
    sandbox.run(&format!("{run} --workload stream,stream-txn")).exits(0);
}

#[test]
#[ignore = "it needs Maven, and `.ci/soak` runs it"]
fn the_java_driver_of_kafka_serves_thirty_sessions_at_the_default_timeouts() {
    use deposed::workloads::{default_version, fetch_store, find_system};

    let sandbox = Sandbox::new();
    sandbox.run("new mine --language java").exits(0);
    sandbox.write("mine/Client.java", include_str!("kafka_java/Client.java"));
    let kafka = find_system("kafka").unwrap();
    let build = fetch_store(&kafka, &default_version(&kafka).unwrap(), &mut |_| {}).unwrap();
    std::os::unix::fs::symlink(build.dir.join("libs"), sandbox.dir.path().join("mine/libs"))
        .unwrap();
    sandbox.compile_java_client("mine");
    let mut description: toml::Table = kafka.text.parse().unwrap();
    description.retain(|key, _| !["primaries", "protections", "defaults"].contains(&key));
    description.extend(toml::toml! {
        supports = ["stream-send", "stream-poll", "stream-commit", "stream-read"]
        [client]
        run = ["sh", "client.sh"]
        settings = { port = "{{ ports.client }}", retries = "true" }
    });
    sandbox.write("mine/system.toml", &description.to_string());
    sandbox.run("run mine --workload stream --lab-nodes 3 --concurrency 30 --faults kill:one --time 60s").exits(0);

    let history = sandbox.history_text();
    let events =
        history.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let served = Vec::from_iter(
        events.filter(|event| event["type"] == "ok").filter_map(|event| event["process"].as_u64()),
    );
    assert!((0..30).all(|thread| served.iter().any(|process| process % 30 == thread)));
    assert!(served.iter().any(|&process| process >= 30), "no session was replaced");
}

#[test]
#[ignore = "it takes half an hour and needs micromamba, and `.ci/soak` runs it"]
fn every_bundled_description_passes_its_doctor() {
    for system in deposed::workloads::bundled_systems() {
        Sandbox::new().run(&format!("doctor {}", system.label.trim_end_matches(".toml"))).exits(0);
    }
}
