//! A node's clock is that of everything on it.

use serde_json::json;

use crate::sandbox::Sandbox;
use crate::toy::{self, SYSTEM};

/// A time, in seconds since 1970, that only a clock which has jumped by nine years can show.
fn far_future() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 5 * 365 * 86_400
}

#[test]
fn a_restarted_store_and_new_clients_on_its_node_have_its_wrong_clock() {
    let sandbox = Sandbox::new();
    let future = far_future();
    let at_start = format!("[ $(date +%s) -lt {future} ] || echo started in the future");
    // An `info` ends a client, so that the next one starts during the fault.
    let before_reply = format!(
        "if (time > {future} && $op->{{f}} eq 'read') {{ \
         @$reply{{'type', 'error'}} = ('info', $^T > {future} ? 'new client' : 'old client') }}"
    );
    toy::write_store(&sandbox, "", &before_reply);
    let on_nodes = "on_nodes = ['perl', '/opt/client.pl']\n\
                    [install]\nupload = [{ from = 'client.pl', to = '/opt/client.pl' }]\n";
    sandbox.write("toy/system.toml", &(SYSTEM.replace("DEFECT", &at_start) + on_nodes));
    let steps = json!([
        { "wait": "writes:5" },
        { "inject": "clock:jump=78840h:victim" },
        { "inject": "kill:victim" },
        { "heal": "kill:victim" },
        { "wait": "ready:victim" },
        { "wait": "writes:40" },
    ]);
    let scenario = json!({ "steps": steps });
    sandbox.run(&format!("run toy --clients on-nodes --time 5m --scenario {scenario}")).exits(0);
    sandbox.assert_proven_and_healed(&["clock", "kill"]);
    let history = sandbox.history_text();
    assert!(history.contains("old client") && history.contains("new client"));
    sandbox.run("logs latest").prints(&["started in the future"]);
}

#[test]
fn a_suspended_leader_is_replaced_and_keeps_its_lost_time() {
    let sandbox = Sandbox::new();
    let steps = json!([
        { "wait": "writes:10" },
        { "victim": "leader" },
        { "inject": "suspend:victim" },
        { "wait": "failover" },
        { "wait": "writes:10" },
        { "heal": "suspend:victim" },
        { "wait": "writes:10" },
    ]);
    let run = "run standby --workload failover-log --set failover=lease --set clock=monotonic \
               --set term_ms=5000 --time 5m";
    sandbox
        .run(&format!("{run} --scenario {}", json!({ "steps": steps })))
        .prints(&["the monotonic clock stays at -"]);
    sandbox.assert_proven_and_healed(&["suspend"]);
}

#[test]
fn the_first_suspend_of_a_store_with_many_threads_is_proven() {
    let sandbox = Sandbox::new();
    let threads = "import threading, time\nfor _ in range(300): threading.Thread(target=time.sleep, args=[600]).start()";
    crate::toy::write_store(
        &sandbox,
        &format!(
            "/usr/bin/python3 -c \"{threads}\nprint(1, flush=True)\" >started & until test -s started; do sleep 0.1; done"
        ),
        "",
    );
    sandbox.run("run toy --faults suspend --fault-duration 1s --time 3s").exits(0);
    assert_eq!(sandbox.json("results.json")["injections"][0]["effect"], "proven");
}
