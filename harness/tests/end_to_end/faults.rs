//! A correct store is valid under faults, each of which is proven and healed.

use deposed_lab::control::Action;

use crate::lab::DetachedLab;
use crate::sandbox::{Finished, Sandbox};

#[test]
fn a_correct_store_passes_under_proven_faults_and_leaves_a_complete_run_directory() {
    let sandbox = Sandbox::new();
    sandbox
        .run("run etcd --time 6s --lab-nodes 3 --faults partition,kill:primaries,pause --fail-fast")
        .exits(0)
        .prints(&["valid", "partition", "kill", "pause", "report.html"])
        .prints(&["not tried", "deposed validate etcd"]);
    let results = sandbox.json("results.json");
    assert_eq!(results["verdict"], "valid");
    sandbox.assert_proven_and_healed(&["partition", "kill", "pause"]);
    assert!(results["failovers"].as_u64().unwrap() >= 1);
    assert!(sandbox.history_text().contains(r#""epoch":"#), "no leader's term was confirmed");
    let dir = sandbox.latest();
    for file in ["plan.json", "history.jsonl.zst", "report.html", "report.md", "run.log"] {
        assert!(dir.join(file).metadata().unwrap().len() > 0, "{file}");
    }
    assert_eq!(std::fs::read_to_string(dir.join("status")).unwrap().trim(), "analysed");
    let logs = std::fs::read_dir(dir.join("nodes")).unwrap().count();
    assert_eq!(logs, 3, "a directory of logs for each node");
    // Checking again writes the reports again.
    std::fs::remove_file(dir.join("report.html")).unwrap();
    sandbox.run("check latest").exits(0);
    assert!(dir.join("report.html").is_file());
}

#[test]
fn clocks_links_and_disks_fail_and_come_back() {
    let sandbox = Sandbox::new();
    let faults = ["clock", "packets", "disk-power-loss"];
    let specs = "clock:jump=-30s,packets,disk-power-loss:all";
    sandbox.run(&format!("run etcd --time 6s --lab-nodes 3 --faults {specs}")).exits(0).prints(&[
        "valid",
        "wall clock -30.000 s",
        "unsynced bytes gone",
        "cut before a sync of member/",
    ]);
    sandbox.assert_proven_and_healed(&faults);
}

/// A write whose client has given up takes effect all the same, whether its request or its reply was held up.
#[test]
fn the_links_of_clients_fail_and_writes_outlive_them() {
    let sandbox = Sandbox::new();
    let faults = ["client-partition", "late-requests", "lost-replies"];
    let run = "run etcd --workload set --time 12s --op-timeout 1s --fault-duration 3s";
    sandbox
        .run(&format!("{run} --faults client-partition:all,late-requests:n1,lost-replies:n2"))
        .exits(0)
        .prints(&["valid", "from the clients to n1 kept back", "from n2 to the clients dropped"]);
    sandbox.assert_proven_and_healed(&faults);
}

#[test]
fn one_client_is_cut_off_while_the_others_of_its_node_go_on() {
    let sandbox = Sandbox::new();
    let scenario = serde_json::json!({ "steps": [
        { "wait": "writes:60" },
        { "inject": "client-partition:one:all" },
        { "wait": "2s" },
        { "wait": "writes:60" },
        { "heal": "client-partition:one:all" },
    ] });
    let run = "run etcd --workload set --time 2m --lab-nodes 1 --concurrency 4 --op-timeout 1s";
    let finished = sandbox.run(&format!("{run} --scenario {scenario}"));
    finished.exits(0).prints(&["valid", "between some clients and n1 dropped"]);
    sandbox.assert_proven_and_healed(&["client-partition"]);
}

#[test]
fn a_storm_and_a_partition_of_a_region_add_to_the_standing_delays() {
    let sandbox = Sandbox::new();
    let scenario = serde_json::json!({ "steps": [
        { "wait": "writes:30" },
        { "inject": "partition:east" },
        { "wait": "2s" },
        { "inject": "storm" },
        { "heal": "partition:east" },
        { "wait": "8s" },
        { "heal": "storm" },
        { "wait": "writes:30" },
    ] });
    let run = "run etcd --workload set --time 5m --lab-nodes 3 --regions east=n1,west=n2+n3,40ms";
    let finished = sandbox.run(&format!("{run} --scenario {scenario}"));
    finished.exits(0).prints(&["valid", "n1 | n2 n3", "restarts", "elections seen"]);
    sandbox.assert_proven_and_healed(&["partition", "storm"]);
    assert_eq!(sandbox.json("plan.json")["regions"], "east=n1,west=n2+n3,40ms");
}

/// etcd may exit when its disk fails. That is excused, and it must run again afterwards.
#[test]
fn disks_fill_up_fail_and_slow_down() {
    let sandbox = Sandbox::new();
    let faults = "disk-full:n1,disk-error:n2,slow-disk:n3";
    sandbox
        .run(&format!("run etcd --time 15s --fault-interval 5s --faults {faults}"))
        .exits(0)
        .prints(&["valid", "MiB taken, no room", "input/output errors", "a sync takes"]);
    sandbox.assert_proven_and_healed(&["disk-full", "disk-error", "slow-disk"]);
}

/// Corruption is tested alone. Combined with two more failures, etcd can lose writes, because a
/// node with a truncated log votes as if it never had the rest.
#[test]
fn a_corrupted_log_on_one_node_is_tolerated() {
    let sandbox = Sandbox::new();
    sandbox
        .run("run etcd --time 4s --lab-nodes 3 --faults corrupt:flip=*.wal:n3")
        .exits(0)
        .prints(&["valid", " and was "]);
    sandbox.assert_proven_and_healed(&["corrupt"]);
}

/// A correct Raft store loses writes if a node with an empty disk meets one that is behind. So `wipe`
/// lets the other nodes catch up first, unless it is told not to.
#[test]
fn an_empty_disk_loses_writes_only_beside_a_node_that_is_behind() {
    let run = |wipe: &str, early: &str, late: &str| {
        let sandbox = Sandbox::new();
        let scenario = format!(
            r#"steps = [
                {{ inject = "kill:spares" }}, {{ wait = "writes:20" }}, {{ inject = "kill:victim" }}, {early}
                {{ inject = "{wipe}:victim", name = "damage" }}, {{ wait = "fired:damage" }},
                {{ inject = "kill:partners" }}, {late} {{ heal = "kill:victim" }}, {{ wait = "writes:20" }},
                {{ heal = "kill:partners" }}, {{ wait = "ready:others" }}, {{ heal = "damage" }},
            ]"#
        );
        let file = sandbox.write("amnesia.toml", &scenario);
        let store = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/raftkv");
        let run = format!("run {store} --workload set --time 5m --guarantee survives_amnesia=true");
        sandbox.run(&format!("{run} --scenario {}", file.display()))
    };
    let heal = r#"{ heal = "kill:spares" },"#;
    run("wipe", heal, "").exits(0).prints(&["Damage is not served or spread", "no damaged data"]);
    run("wipe:at-once", "", heal).exits(1).prints(&["Damage is not served or spread", "lost"]);
}

#[test]
fn a_store_in_memory_loses_its_data_only_in_a_probe() {
    let run = |flags: &str, steps: &str| {
        let sandbox = Sandbox::new();
        let steps = format!(r#"steps = [{{ wait = "writes:50" }}, {steps}]"#);
        let file = sandbox.write("kills.toml", &steps);
        let store = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/raftkv/in-memory.toml");
        sandbox.run(&format!("run {store} --time 5m --scenario {}{flags}", file.display()))
    };
    let kill = |nodes| format!(r#"{{ inject = "kill:{nodes}" }}, {{ heal = "kill:{nodes}" }},"#);
    // Each kill has to wait until the node before it has rejoined.
    let rolling = run("", &["n1", "n2", "n3"].map(kill).concat()).exits(0);
    assert!(!rolling.text.contains("Not judged"), "{}", rolling.text);
    run("", &kill("all")).exits(0).prints(&["Not judged", "tolerates_crashes"]);
    run(" --guarantee tolerates_crashes=all", &kill("all")).exits(1).prints(&["lost"]);
}

#[test]
fn a_store_that_repeats_a_failed_sync_loses_its_data() {
    let sandbox = Sandbox::new();
    let steps = r#"steps = [
        { wait = "writes:5" }, { inject = "failed-call:eio:n1 before sync journal", name = "error" },
        { wait = "fired:error" }, { wait = "writes:5" }, { heal = "error" }, { wait = "writes:5" },
    ]"#;
    sandbox.write("sync.toml", steps);
    let store = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/end_to_end/retried_sync");
    let run = format!("run {store} --rate 40 --scenario sync.toml --time 5m");
    sandbox.run(&run).exits(1).prints(&["lost"]);
}

/// Runs a scenario on the store above, whose start script begins with some commands and which is not
/// ready while the file `/tmp/gave-up` exists.
fn run_with_prelude(prelude: &str, scenario: &str) -> Finished {
    let sandbox = Sandbox::new();
    let system = include_str!("retried_sync/system.toml")
        .replace("exec ", &format!("{prelude} exec "))
        .replace(r#"port = "client""#, r#"run = "test ! -e /tmp/gave-up""#);
    sandbox.write("toy.toml", &system);
    sandbox.write("server.py", include_str!("retried_sync/server.py"));
    sandbox.write("client.py", include_str!("retried_sync/client.py"));
    sandbox.write("steps.toml", scenario);
    sandbox.run("run ./toy.toml --rate 40 --scenario steps.toml --time 5m")
}

#[test]
fn a_scenario_can_spare_what_the_setup_has_not_synced() {
    let prelude = "[ -e id ] || echo 1 >id; grep -q 1 id || rm journal;";
    let steps = r#"steps = [
        { wait = "writes:5" }, { inject = "disk-power-loss:n1" }, { heal = "disk-power-loss:n1" },
        { wait = "writes:5" },
    ]"#;
    run_with_prelude(prelude, &format!("sync_first = true\n{steps}")).exits(0);
    run_with_prelude(prelude, steps).exits(1).prints(&["lost"]);
}

#[test]
fn a_scenario_does_not_begin_if_its_data_cannot_be_synced() {
    let sandbox = Sandbox::new();
    let link_to_itself = "cd /var/lib/deposed; rm -r toy; ln -s toy toy";
    crate::toy::write_store(&sandbox, link_to_itself, "");
    sandbox.write("sync.toml", "sync_first = true\nsteps = [{ inject = 'pause' }]");
    sandbox.run("run toy --scenario sync.toml").exits(2).prints(&["the scenario did not begin"]);
    assert!(sandbox.json("results.json")["experiments"].is_null());
}

#[test]
fn a_node_that_gives_up_on_a_full_disk_is_restarted() {
    let prelude = "rm -f /tmp/gave-up; \
        (while head -c 99999 /dev/zero >>pad; do sleep 0.2; done; touch /tmp/gave-up) &";
    let steps = r#"steps = [
        { wait = "writes:5" }, { load = "idle" }, { wait = "drained" }, { inject = "disk-full:n1" },
        { wait = "3s" }, { heal = "disk-full:n1" }, { load = "normal" }, { wait = "writes:5" },
    ]"#;
    run_with_prelude(prelude, steps).exits(0).prints(&["restarted"]);
}

/// No client reads the replica's own copy, and healing puts the bit right.
#[test]
fn a_damaged_replica_is_compared_with_its_peers_before_it_is_repaired() {
    let sandbox = Sandbox::new();
    let steps = r#"steps = [
        { wait = "writes:60" }, { inject = "corrupt:flip=journal:n3", name = "damage" },
        { wait = "fired:damage" }, { wait = "writes:150" }, { heal = "damage" },
    ]"#;
    sandbox.write("flip.toml", steps);
    let store = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/end_to_end/unverified_journal");
    let run = format!("run {store} --rate 40 --scenario flip.toml --time 5m --recovery-time 5s");
    sandbox.run(&run).exits(1).prints(&["digest"]);
}

#[test]
fn a_host_without_a_data_disk_gets_one_for_the_run() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "plain", 1);
    // Make the node an ordinary host: one file system, and loop devices.
    lab.on("n1", "umount /var/lib/deposed").exits(0);
    let pid = lab.control("n1").request(Action::Status).unwrap().processes[0];
    let devices =
        "mknod loop-control c 10 237; for n in $(seq 0 255); do mknod loop$n b 7 $n; done";
    let mut mknod = sandbox.command("sh".as_ref(), "-ec");
    assert!(mknod.arg(format!("cd /proc/{pid}/root/dev; {devices}")).status().unwrap().success());

    let run = |store: &str, faults: &str| {
        let steps = format!(
            r#"steps = [{{ wait = "writes:20" }}, {{ inject = "{faults}:victim" }}, {{ wait = "1s" }},
                {{ heal = "{faults}:victim" }}, {{ wait = "ready:victim" }}, {{ wait = "writes:10" }}]"#
        );
        sandbox.write("steps.toml", &steps);
        let finished =
            lab.run(&format!("run {store} --workload set --time 5m --scenario steps.toml"));
        sandbox.assert_proven_and_healed(&[faults]);
        lab.on("n1", "! mountpoint /var/lib/deposed && ! ls /var/lib/deposed-state/*.img").exits(0);
        finished
    };
    let correct = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/raftkv");
    run(correct, "disk-power-loss").exits(0);
    assert!(
        sandbox.command("cp".as_ref(), &format!("-r {correct} lazy")).status().unwrap().success()
    );
    let source = std::fs::read_to_string(format!("{correct}/raftkv.py")).unwrap();
    sandbox.write("lazy/raftkv.py", &source.replace("os.fdatasync(self.log.fileno())", "pass"));
    run("lazy", "disk-power-loss").exits(1).prints(&["lost"]);
    run(correct, "disk-full").exits(0);
}
