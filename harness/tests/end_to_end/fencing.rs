//! A store may power its peers off, and may exit on purpose.

use serde_json::json;

use crate::sandbox::Sandbox;
use crate::toy::{self, SYSTEM};

/// Writes a store that runs a command each time that the action `poke` is performed on its node.
fn write_poked_store(sandbox: &Sandbox, command: &str) {
    toy::write_store(sandbox, "", "");
    let start = format!(
        "ready; while :; do ! rm /run/poke 2>/dev/null || {{ {command}; }}; sleep 0.1; done"
    );
    let poke = "[faults.poke]\ninject = 'touch /run/poke'\nverify = '! test -e /run/poke'\n";
    sandbox.write("toy/system.toml", &(announcing_system().replace("DEFECT", &start) + poke));
}

fn announcing_system() -> String {
    SYSTEM.replace("logs.crash", "logs.shutdown = ['^fencing myself']\nlogs.crash")
}

fn poke_first_node() -> String {
    let steps = json!([{ "wait": "writes:5" }, { "inject": "poke:n1", "name": "poke" }, { "wait": "done:poke" }]);
    format!("run toy --lab-nodes 2 --time 5m --scenario {}", json!({ "steps": steps }))
}

#[test]
fn a_service_that_exits_on_purpose_is_started_again() {
    let sandbox = Sandbox::new();
    for helper in ["", "sleep 600 &"] {
        write_poked_store(&sandbox, &format!("{helper} echo fencing myself; exit 1"));
        sandbox.run(&poke_first_node()).exits(0).prints(&["exited on purpose", "n1 is ready"]);
    }
}

#[test]
fn a_service_that_exits_on_purpose_in_its_restart_gets_another() {
    let sandbox = Sandbox::new();
    toy::write_store(&sandbox, "", "");
    let start = "echo >>starts; if [ $(wc -l <starts) = 2 ]; then echo fencing myself; exit 1; fi";
    sandbox.write("toy/system.toml", &announcing_system().replace("DEFECT", start));
    let steps = json!([{ "wait": "writes:5" }, { "inject": "kill:n1" }]);
    let run = format!("run toy --time 5m --scenario {}", json!({ "steps": steps }));
    sandbox.run(&run).exits(0).prints(&["n1 is ready"]);
}

#[test]
fn a_service_that_exits_without_a_word_stays_down() {
    let sandbox = Sandbox::new();
    write_poked_store(&sandbox, "exit 1");
    let finished = sandbox.run(&poke_first_node()).exits(1);
    assert!(!finished.text.contains("on purpose"), "{}", finished.text);
}

#[test]
fn only_the_store_may_use_the_power_switch() {
    let sandbox = Sandbox::new();
    write_poked_store(&sandbox, ":");
    let path = sandbox.dir.path().join("toy/system.toml");
    let system = std::fs::read_to_string(&path).unwrap();
    let intruder = "{{ power_switch() }} n2 2>&1 | grep \"only the store\" && touch";
    sandbox.write("toy/system.toml", &system.replace("touch", intruder));
    sandbox.run(&poke_first_node()).exits(0);
    sandbox.assert_proven_and_healed(&["poke"]);
}

/// Its clock is still wrong when the partition is healed, and a node boots only once all its faults end.
#[test]
fn a_leader_that_is_cut_off_is_powered_off_and_comes_back() {
    let sandbox = Sandbox::new();
    let steps = json!([
        { "wait": "writes:10" },
        { "victim": "leader" },
        { "inject": "clock:jump=1s:victim" },
        { "inject": "partition:victim" },
        { "wait": "failover" },
        { "wait": "writes:10" },
        { "heal": "partition:victim" },
    ]);
    // The partition has to be proven within a term, after which the leader is gone.
    let run = "run standby --workload fenced-register --set failover=timeout --set fencing=power-off \
               --set term_ms=5000 --time 5m";
    sandbox.run(&format!("{run} --scenario {}", json!({ "steps": steps }))).prints(&[
        "by n4",
        "unsynced bytes lost",
        "booted",
        "is ready",
    ]);
    sandbox.assert_proven_and_healed(&["clock", "partition"]);
    let report = std::fs::read_to_string(sandbox.latest().join("report.html")).unwrap();
    assert!(report.contains(" by n4"));
}

/// The old leader's log file has had those writes, until it was cut back to that of its successor.
#[test]
fn writes_that_an_old_leader_has_rolled_back_are_lost() {
    let sandbox = Sandbox::new();
    let steps = json!([
        { "wait": "writes:10" },
        { "victim": "leader" },
        { "inject": "partition:victim" },
        { "wait": "failover" },
        { "wait": "writes:100" },
        { "heal": "partition:victim" },
        { "wait": "writes:200" },
    ]);
    let run = "run standby --workload failover-log --set failover=timeout --set acks=local \
               --guarantee durability=true --recovery-time 5s --time 5m";
    let finished = sandbox.run(&format!("{run} --scenario {}", json!({ "steps": steps })));
    finished.exits(1).prints(&["acknowledged writes lost"]);
}
