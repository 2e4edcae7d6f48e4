//! Scenarios on a real store. Their syntax, roles and simplification have unit tests.

use serde_json::{Value, json};

use crate::sandbox::{Sandbox, until_writes};
use crate::toy::{FORGETS_WRITES, write_store};

/// Returns the nodes of each recorded injection of the latest run, by fault specification.
fn targets(sandbox: &Sandbox) -> Value {
    let events = sandbox.history_text();
    let events =
        events.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["value"].take());
    let injections = events.filter(|event| event["action"] == "inject");
    injections
        .map(|event| (event["spec"].as_str().unwrap().to_owned(), event["nodes"].clone()))
        .collect()
}

#[test]
fn a_former_leader_is_killed_while_it_starts_and_the_run_ends_with_the_scenario() {
    let sandbox = Sandbox::new();
    let scenario = r#"
        victim = "leader"
        steps = [
          { wait = "writes:10" },
          { inject = "kill:victim", name = "away" },
          { wait = "failover" },
          { wait = "writes:10" },
          { inject = "disk-power-loss:victim", name = "cut" },
          { heal = "cut" },
          { load = "idle" },
          { wait = "drained" },
          { inject = "load:leader" },
          { wait = "done:load:leader" },
          { inject = "kill:victim after sync *", name = "crash" },
          { heal = "away" },
          { wait = "fired:crash" },
          { inject = "pause:victim", name = "paused" },
          { heal = "crash" },
          { wait = "fired:paused" },
          { heal = "paused" },
          { wait = "ready:victim" },
          { inject = "kill:victim", name = "again" },
          { inject = "slow-disk:10ms:victim", name = "slow" },
          { heal = "again" },
          { wait = "ready:victim" },
          { heal = "slow" },
          { wait = "ready:victim" },
          { load = "normal" },
          { wait = "writes:10" },
        ]"#;
    sandbox.write("crash.toml", scenario);
    let run = sandbox.run("run etcd --lab-nodes 3 --scenario crash.toml --time 5m --op-timeout 1s");
    run.exits(0).prints(&["killed after syncing", "is left to the next fault"]);
    sandbox.assert_proven_and_healed(&["kill", "load", "disk-power-loss", "slow-disk", "pause"]);
    let targets = targets(&sandbox);
    assert_eq!(targets["kill:victim"], targets["kill:victim after sync *"]);
    assert_ne!(targets["kill:victim"], targets["load:leader"]);
    assert_eq!(sandbox.json("plan.json")["faults"]["scenario"]["name"], "crash");
}

/// The defect keeps the majority of three members, so two of five can elect a leader of their own.
#[test]
fn a_cluster_that_shrinks_and_grows_again_exposes_a_wrong_majority() {
    let sandbox = Sandbox::new();
    let scenario = r#"
        victim = "leader"
        steps = [
          { wait = "writes:10" },
          { inject = "remove-member:running:victim", name = "first" },
          { wait = "fired:first" },
          { victim = "follower" },
          { inject = "remove-member:stopped+restarted:victim", name = "second" },
          { wait = "fired:second" },
          { inject = "kill:all" },
          { heal = "first" },
          { heal = "second" },
          { heal = "kill:all" },
          { wait = "done:first" },
          { wait = "done:second" },
          { wait = "writes:10" },
          { victim = "leader" },
          { inject = "partition:spares" },
          { wait = "4s" },
        ]"#;
    sandbox.write("shrink.toml", scenario);
    let store = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/raftkv");
    let flags = "--lab-nodes 5 --time 5m --op-timeout 1s --rate 60";
    let run = format!("run {store} --scenario shrink.toml {flags}");
    sandbox.run(&run).exits(0).prints(&[
        "removed while running",
        "restarted with its old data",
        "joined without its data",
    ]);
    sandbox.assert_proven_and_healed(&["remove-member", "kill"]);
    assert_eq!(targets(&sandbox)["kill:all"].as_array().unwrap().len(), 3);
    // The partition lasts until the defect has shown.
    sandbox.write("shrink.toml", &scenario.replace(r#""4s""#, r#""4m""#));
    let flags = "--set bug=majority-not-raised --recovery-time 3s --fail-fast";
    sandbox.run(&format!("{run} {flags}")).exits(1);
}

/// The node's second start fails and leaves a process behind, and only a node that is up can be added.
#[test]
fn a_node_that_fails_while_it_joins_is_started_again_although_a_helper_lives() {
    let sandbox = Sandbox::new();
    let store = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/raftkv");
    let read = |name: &str| std::fs::read_to_string(format!("{store}/{name}")).unwrap();
    for name in ["client.py", "raftkv.py", "raftkv-admin"] {
        sandbox.write(name, &read(name));
    }
    let second_start_fails =
        "echo >>/tmp/starts; [ $(wc -l </tmp/starts) != 2 ] || { sleep 600 & exit 1; }";
    let is_up = "bash -c ': </dev/tcp/{{ member.addr }}/{{ ports.client }}'";
    let description = read("system.toml")
        .replace("exec raftkv", &format!("{second_start_fails}\nexec raftkv"))
        .replace("add = \"", &format!("start_first = true\nadd = \"{is_up} && "));
    sandbox.write("system.toml", &description);
    let steps = json!([
        { "wait": "writes:10" },
        { "inject": "remove-member:stopped:victim", "name": "out" },
        { "wait": "fired:out" },
        { "heal": "out" },
        { "wait": "done:out" },
    ]);
    let scenario = json!({ "victim": "follower", "steps": steps });
    let run = format!("run ./system.toml --lab-nodes 3 --scenario {scenario} --time 5m");
    sandbox.run(&run).prints(&["joined without its data"]);
    sandbox.assert_proven_and_healed(&["remove-member"]);
}

#[test]
fn a_scenario_that_ends_early_is_healed_and_not_valid() {
    let sandbox = Sandbox::new();
    let steps = json!([
        { "wait": "writes:20" },
        { "inject": "pause:victim" },
        { "wait": "ready:victim", "within": "200ms" },
        { "wait": "writes:20" },
    ]);
    let scenario = json!({ "steps": steps });
    let run = sandbox.run(&format!("run etcd --lab-nodes 1 --scenario {scenario} --time 5m"));
    run.exits(2).prints(&["scenario ended at step 3 of 4", "200ms"]);
    sandbox.assert_proven_and_healed(&["pause"]);
}

#[test]
fn an_experiment_goes_on_after_an_optional_wait_and_records_its_timeout() {
    let sandbox = Sandbox::new();
    let steps = json!([
        { "wait": "writes:20" },
        { "load": "reads" },
        { "wait": "snapshot", "within": "200ms", "optional": true },
        { "load": "normal" },
        { "wait": "writes:20" },
    ]);
    let scenario = json!({  "steps": steps });
    sandbox.run(&format!("run etcd --lab-nodes 1 --scenario {scenario} --time 5m")).exits(0);
    let missed = sandbox.json("results.json")["experiments"][0]["missed"].clone();
    let [step] = &missed.as_array().unwrap()[..] else { panic!("{missed}") };
    assert_eq!((&step["position"], &step["result"]), (&json!(2), &json!("timed-out")));
}

#[test]
fn several_workloads_share_a_history_and_each_is_checked_on_its_own() {
    let sandbox = Sandbox::new();
    let run = format!("run etcd --lab-nodes 1 --workload register,set {}", until_writes(100));
    sandbox.run(&run).exits(0).prints(&["register: ", "set: "]);

    // Only the keys of one workload are lost.
    write_store(&sandbox, ":", &format!("{FORGETS_WRITES} if $key =~ /^k/"));
    sandbox.run(&format!("run toy --workload register,overwrite {}", until_writes(100))).exits(1);
    let findings = sandbox.json("results.json")["findings"].clone();
    let mut workloads = findings.as_array().unwrap().iter().map(|finding| &finding["workload"]);
    assert!(workloads.all(|workload| workload == "register"), "{findings:#}");
    sandbox.run("check latest").exits(1);
}

#[test]
fn errors_in_a_scenario_are_reported_before_anything_runs() {
    let sandbox = Sandbox::new();
    sandbox.write("bad.toml", r#"steps = [{ inject = "kill:spares" }, { heal = "pause" }]"#);
    let refused = sandbox.run("run etcd --lab-nodes 2 --scenario bad.toml").exits(64);
    refused.prints(&["step 2 (heal pause)", "`spares` needs at least 3 replicas"]);
    sandbox.run("run etcd --faults kill:victim").exits(64).prints(&["only a --scenario"]);
}
