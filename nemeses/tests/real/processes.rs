//! Process faults: which processes they reach, and what disproves them.

use crate::namespaces::Namespaces;
use crate::store::{PID, Store, cluster, until_clean};
use crate::{Fault, assert_fails, until};

/// Prints `run`, `stop` or `gone` for the server, its daemonized helper, the sidecar and a bystander.
const STATES: &str = r#"echo $(for name in 'store *' 'sleep 111111' 'sleep 222222' 'sleep 333333'; do
    if pgrep -r T -xf "$name" >&2; then echo stop; elif pgrep -xf "$name" >&2; then echo run; else echo gone; fi
done)"#;

#[tokio::test]
async fn faults_reach_all_processes_of_the_targeted_services_and_no_others() {
    let net = Namespaces::new(1);
    let cx = Store { sidecar: true, ..Store::new(1) }.deploy(&net).await;
    net.node(1).sh("setsid -f sleep 333333 >/dev/null 2>&1");
    until("everything runs", || net.node(1).sh(STATES) == "run run run run").await;
    for (spec, states, same_server) in [
        ("kill", "gone gone run run", false),
        ("kill@sidecar", "run run gone run", true),
        ("pause", "stop stop run run", true),
        ("pause@main+sidecar", "stop stop stop run", true),
        ("supervisor:stop", "run run run run", true),
        ("supervisor:kill", "run run run run", false),
    ] {
        let pid = net.node(1).sh(PID);
        let mut fault = Fault::proven(spec, &cx).await;
        assert_eq!(net.node(1).sh(STATES), states, "{spec}");
        fault.verify().await.unwrap();
        fault.heal().await.unwrap();
        until("everything runs", || net.node(1).sh(STATES) == "run run run run").await;
        assert_eq!(net.node(1).sh(PID) == pid, same_server, "{spec}");
    }
    until_clean(&net).await;
}

#[tokio::test]
async fn a_port_that_is_still_served_disproves_kill_and_pause() {
    let (net, cx) = cluster(1).await;
    net.node(1).sh(r#"setsid -f perl -MIO::Socket::IP -e '$s = IO::Socket::IP->new(
        LocalHost => "::", V6Only => 1, LocalPort => 7000, Listen => 1); sleep' >/dev/null 2>&1"#);
    until("it listens", || net.node(1).sh("ss -Hltn6").contains(":7000")).await;
    for spec in ["pause", "kill"] {
        let mut fault = Fault::injected(spec, &cx).await;
        assert_fails(fault.verify().await, "port 7000 is still served");
        fault.heal().await.unwrap();
    }
}

#[tokio::test]
async fn an_interrupted_pause_is_disproven() {
    let (net, cx) = cluster(1).await;
    let mut pause = Fault::proven("pause", &cx).await;
    net.node(1).sh(&format!("kill -CONT $({PID}); sleep 0.2; kill -STOP $({PID})"));
    pause.until_disproven("ran during the pause").await;
    pause.heal().await.unwrap();
}

#[tokio::test]
async fn a_store_that_is_fenced_while_paused_was_still_paused() {
    let (net, cx) = cluster(1).await;
    let mut pause = Fault::proven("pause", &cx).await;
    net.node(1).sh("kill -9 $(pgrep -r T)");
    pause.verify().await.unwrap();
    pause.heal().await.unwrap();
    assert_fails(pause.inject().await, "no target: the store is not running on n1");
}
