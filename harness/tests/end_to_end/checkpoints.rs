//! Checkpoints and repairs, on a store that does not get over a pause.

use deposed_analysis::RunSummary;
use serde_json::{Value, json};

use crate::sandbox::{Finished, Sandbox};

/// A set in a synced journal. `DEFECT` runs whenever the process is continued after a pause.
const SERVER: &str = r#"
import json, os, signal, socket
journal = open("journal", "ab+", buffering=0)
journal.seek(0)
elements = [json.loads(line) for line in journal.read().splitlines()]
if os.path.exists("stuck"): os.remove("stuck")
signal.signal(signal.SIGCONT, lambda *_: DEFECT)
listener = socket.create_server(("", 7000), backlog=64)
while True:
    with listener.accept()[0] as link:
        try:
            f, value = json.loads(link.makefile().readline())
            reply = {"type": "ok", "value": elements}
            if f == "set-add" and (os.path.exists("stuck") or os.path.exists("locked")):
                reply = {"type": "fail", "error": "read-only"}
            elif f == "set-add":
                journal.write(b"%d\n" % value); os.fsync(journal.fileno()); elements.append(value)
                reply = {"type": "ok"}
            link.sendall(json.dumps(reply).encode() + b"\n")
        except (OSError, ValueError): pass
"#;

const CLIENT: &str = r#"
import json, socket, sys
node = json.loads(input())["node"]["addr"]
print(json.dumps({"hello": 1, "supports": ["set-add", "set-read"]}), flush=True)
for request in map(json.loads, sys.stdin):
    reply = {"type": "fail", "error": "connect"}
    try:
        with socket.create_connection((node, 7000), 4) as link:
            reply = {"type": "info" if request["f"] == "set-add" else "fail", "error": "no reply"}
            link.sendall(json.dumps([request["f"], request.get("value")]).encode() + b"\n")
            reply = json.loads(link.makefile().readline())
    except (OSError, ValueError): pass
    print(json.dumps({"id": request["id"], **reply}), flush=True)
"#;

const SYSTEM: &str = r#"schema = 2
name = "toy"
supports = ["set-add", "set-read"]
defaults = { workload = "set", nodes = 1 }
install.upload = [{ from = "server.py", to = "/usr/local/bin/toy.py" }]
client.run = ["/usr/bin/python3", "-S", "client.py"]
service.start = "exec /usr/bin/python3 -Su /usr/local/bin/toy.py"
service.data = "/var/lib/deposed/toy"
service.ports = { client = 7000 }
service.ready = { port = "client", within = "30s" }
"#;

const REFUSES_WRITES: &str = r#"open("stuck", "w").close()"#;

fn write_store(sandbox: &Sandbox, defect: &str, description: &str) {
    std::fs::create_dir(sandbox.dir.path().join("toy")).unwrap();
    sandbox.write("toy/server.py", &SERVER.replace("DEFECT", defect));
    sandbox.write("toy/client.py", CLIENT);
    sandbox.write("toy/system.toml", description);
}

/// Runs an experiment with a pause, and then one with a kill.
fn run(sandbox: &Sandbox, defect: &str, more_description: &str) -> Finished {
    write_store(sandbox, defect, &format!("{SYSTEM}{more_description}"));
    let experiment = |fault| json!({ "setup": [{ "wait": "writes:30" }], "strike": [{ "inject": fault }, { "wait": "200ms" }] });
    let scenario = json!({ "experiments": [experiment("pause:n1"), experiment("kill:n1")] });
    sandbox.run(&format!("run toy --scenario {scenario} --time 5m --recovery-time 3s"))
}

/// Returns the repair before each attempt at the first checkpoint, once the second has been passed at once.
fn repairs(sandbox: &Sandbox) -> Value {
    let experiments = sandbox.json("results.json")["experiments"].clone();
    let attempts = |experiment: usize| {
        experiments[experiment]["checkpoints"][0]["attempts"].as_array().unwrap().clone()
    };
    assert_eq!((attempts(1).len(), &attempts(1)[0]["shortfalls"]), (1, &json!([])));
    attempts(0).iter().map(|attempt| attempt["after"].clone()).collect()
}

#[test]
fn a_store_that_stays_stuck_is_reported_the_first_time_and_restarted() {
    let sandbox = Sandbox::new();
    let run = run(&sandbox, REFUSES_WRITES, "");
    assert_eq!(repairs(&sandbox), json!([null, "restart"]));
    let results = sandbox.json("results.json");
    // Beside other tests, the machine may be too busy for a verdict.
    if results["recovery"].to_string().contains("busy-machine") {
        run.exits(2);
        return;
    }
    run.exits(1).prints(&["no write was accepted"]);
    let finding = &results["findings"][0];
    assert_eq!(finding["signature"]["anomaly"], "no-recovery");
    assert_eq!(
        (&finding["impact"], &finding["faults"]),
        (&json!("availability"), &json!(["pause"]))
    );
}

#[test]
fn a_declared_procedure_is_no_finding_and_is_counted() {
    let sandbox = Sandbox::new();
    let procedure = "recover.run = 'rm /var/lib/deposed/toy/stuck'";
    run(&sandbox, REFUSES_WRITES, procedure).exits(0).prints(&["needed an operator"]);
    assert_eq!(repairs(&sandbox), json!([null, "operator"]));
    let guarantees = sandbox.json("results.json")["guarantees"].clone();
    let recovery =
        guarantees.as_array().unwrap().iter().find(|row| row["guarantee"] == "recovery").unwrap();
    assert_eq!(Vec::from_iter(recovery["challenges"].as_object().unwrap().keys()), ["kill"]);
}

#[test]
fn a_store_that_needs_its_operator_after_a_restart_gets_one() {
    let sandbox = Sandbox::new();
    let outlasts_restarts = r#"open("locked", "w").close()"#;
    let helps_later = "recover.run = 'cd /var/lib/deposed/toy; mkdir tried || rm locked'";
    run(&sandbox, outlasts_restarts, helps_later);
    assert_eq!(repairs(&sandbox), json!([null, "operator", "restart", "operator"]));
}

/// Kills the store, which runs `on_restart` before it is up again. Returns the attempts at the checkpoint.
fn kill_once(
    sandbox: &Sandbox,
    on_restart: &str,
    more_description: &str,
    flags: &str,
) -> (Finished, Value) {
    let restart = format!(
        "service.start = '{on_restart}; exec /usr/bin/python3 -Su /usr/local/bin/toy.py'\n"
    );
    write_store(
        sandbox,
        "None",
        &(SYSTEM.replace("service.start", "service.bootstrap") + &restart + more_description),
    );
    let experiment =
        json!({ "setup": [{ "wait": "writes:30" }], "strike": [{ "inject": "kill:n1" }] });
    let scenario = json!({ "experiments": [experiment] });
    let run = sandbox.run(&format!("run toy --scenario {scenario} --time 5m {flags}"));
    (run, sandbox.json("results.json")["experiments"][0]["checkpoints"][0]["attempts"].clone())
}

/// A store that does not join while the file `locked` exists, which its procedure removes.
const UNLOCKED_BY_OPERATOR: &str = "failover_time = '1s'
    service.joined = { run = 'test ! -e {{ data }}/locked', within = '1h' }
    recover.run = 'rm {{ data }}/locked'";

#[test]
fn a_procedure_that_is_due_does_not_wait_for_a_join() {
    let sandbox = Sandbox::new();
    // The procedure would fail on a node that is not yet up.
    let (run, attempts) =
        kill_once(&sandbox, "sleep 3; touch locked", UNLOCKED_BY_OPERATOR, "--recovery-time 3s");
    run.exits(0).prints(&["n1 is up, but has not joined", "needed an operator"]);
    assert_eq!(
        (&attempts[1]["after"], &attempts[1]["shortfalls"]),
        (&json!("operator"), &json!([]))
    );
}

#[test]
fn a_procedure_does_not_forestall_a_store_that_recovers_by_itself() {
    let sandbox = Sandbox::new();
    let (run, attempts) = kill_once(
        &sandbox,
        "touch locked; (sleep 5; rm locked) & true",
        UNLOCKED_BY_OPERATOR,
        "--recovery-time 1h",
    );
    run.exits(0);
    assert_eq!(attempts.as_array().unwrap().len(), 1, "{attempts}");
}

#[test]
fn a_procedure_is_not_run_on_a_store_that_serves() {
    let sandbox = Sandbox::new();
    let description = "service.joined = { run = 'test ! -e {{ data }}/apart', within = '1s' }
        recover.run = 'rm {{ data }}/apart'";
    let (run, attempts) = kill_once(&sandbox, "touch apart", description, "");
    run.exits(1).prints(&["1 failed restart", "read-back passed"]);
    assert_eq!(attempts.as_array().unwrap().len(), 1, "{attempts}");
    assert_eq!(sandbox.json("results.json")["findings"][0]["impact"], "operations");
}

#[test]
fn a_loss_names_the_procedure_that_came_before_it() {
    let sandbox = Sandbox::new();
    let description = "failover_time = '1s'
        recover.run = 'cd {{ data }}; deposed_service toy stop; rm locked journal'";
    let (run, _) = kill_once(&sandbox, "test ! -e journal || touch locked", description, "");
    run.exits(1).prints(&["n1 was killed"]);
    assert_eq!(sandbox.json("results.json")["findings"][0]["repairs"], json!(["recover"]));
}

#[test]
fn a_service_that_is_down_is_started() {
    let sandbox = Sandbox::new();
    // It ends once the pause is over.
    let exits = r#"__import__("threading").Timer(0.3, os._exit, [3]).start() or open("stuck", "w").close()"#;
    run(&sandbox, exits, "").exits(1);
    let mut repairs = repairs(&sandbox);
    assert_eq!(repairs.as_array_mut().unwrap().pop(), Some(json!("start")));
}

#[test]
fn a_loss_is_read_back_before_the_kill_that_would_excuse_it() {
    let sandbox = Sandbox::new();
    let waivers = "guarantees = { durability = 'except crash', linearizable_reads = false }";
    run(&sandbox, "elements.clear() or journal.truncate(0)", waivers).exits(1);
    let finding = &sandbox.json("results.json")["findings"][0];
    assert_eq!(
        (&finding["signature"]["anomaly"], &finding["faults"]),
        (&json!("lost-element"), &json!(["pause"]))
    );
}

#[test]
fn a_store_that_cannot_restart_has_no_final_reads_to_cut_off() {
    let sandbox = Sandbox::new();
    crate::toy::write_store(&sandbox, "test ! -e /run/booted || exit 1; touch /run/booted", "");
    sandbox.run("run toy --faults kill --time 4s").exits(1).prints(&["1 failed restart"]);
    let gaps = sandbox.json("results.json")["gaps"].to_string();
    assert!(!gaps.contains("final reads"), "{gaps}");
}

/// A validation finds a finding's faults, and the rows that it has played, through the experiments of the summary.
#[test]
fn a_fault_that_ends_the_setup_belongs_to_the_first_experiment() {
    let sandbox = Sandbox::new();
    let start = "lock=/var/lib/deposed/toy/lock; test ! -e $lock || exit 1; exec touch $lock";
    crate::toy::write_store(&sandbox, start, "");
    sandbox.write("first.toml", "steps = [{ inject = 'kill:first-start after create lock' }]");
    sandbox.run("run toy --scenario first.toml").exits(1).prints(&["1 failed restart"]);
    let summary = RunSummary::of(&serde_json::from_value(sandbox.json("results.json")).unwrap());
    let [first] = &summary.experiments[..] else { panic!("{:?}", summary.experiments) };
    assert!(!first.is_finished());
}

#[test]
fn a_start_goes_on_while_its_process_lives() {
    let sandbox = Sandbox::new();
    crate::toy::write_store(&sandbox, "if test -e started; then sleep 6; fi; touch started", "");
    let description = std::fs::read_to_string(sandbox.dir.path().join("toy/system.toml")).unwrap();
    sandbox.write("toy/system.toml", &description.replace("60s", "5s"));
    let scenario = json!({ "steps": [{ "wait": "writes:10" }, { "inject": "kill:n1" }, { "heal": "kill:n1" }, { "wait": "ready:victim" }] });
    sandbox.run(&format!("run toy --scenario {scenario} --time 5m")).exits(0);
}

#[test]
fn a_start_that_the_end_of_the_run_overtakes_gets_its_time() {
    let sandbox = Sandbox::new();
    crate::toy::write_store(&sandbox, "if test -e started; then sleep 30; fi; touch started", "");
    let scenario = json!({ "steps": [{ "wait": "writes:10" }, { "inject": "kill:n1" }, { "heal": "kill:n1" }] });
    sandbox.run(&format!("run toy --scenario {scenario} --time 4s")).prints(&["n1 is ready"]);
}

#[test]
fn a_store_that_serves_nothing_ends_its_validation_with_the_error() {
    let sandbox = Sandbox::new();
    crate::toy::write_store(
        &sandbox,
        "true",
        "$reply = {id => $op->{id}, type => 'fail', error => 'no such table'}",
    );
    sandbox
        .run("validate toy --jobs 1 --budget 20m")
        .exits(3)
        .prints(&["has served none of", "no such table"]);
}
