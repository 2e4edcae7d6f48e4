//! Agents that die, lose their controller, or report work that they did not do.

use std::time::Duration;

use deposed_agent::{FaultRequest, ListFaults, Listed};
use deposed_nemeses::AGENT_PATH;
use futures_util::future::join_all;

use crate::namespaces::Namespaces;
use crate::store::{DATA, cluster, until_clean};
use crate::{Fault, assert_fails, lease};

/// Kills the serving agents of a node, but not their watchdog.
const KILL_AGENTS: &str = "while pids=$(pgrep -f 'agent-[0-9a-f]* serve$'); do kill -9 $pids; done";

/// Puts filters around the agent, which confirm every request about a fault and keep it from being carried
/// out. The agent gets a harmless request instead, whose id they recognize by its prefix.
fn install_fake_agent(net: &Namespaces) {
    let divert = format!(
        r#"s/^."id":([0-9]+),.*"name":"{}".*/{{"id":99999\1,"name":"{}","body":null,"input_length":0}}/"#,
        FaultRequest::NAME,
        ListFaults::NAME
    );
    let confirm = r#"s/"id":99999([0-9]+),.*/"id":\1,"result":{"Ok":{"observed":{"holds":true,"summary":"fine","figures":{}}}}}}/"#;
    net.on_all(&format!(
        r#"cp {AGENT_PATH} /run/agent-0; cat >/run/fake <<'END'
#!/bin/sh
[ "$1" = serve ] || exec /run/agent-0 "$@"
sed -uE '{divert}' | /run/agent-0 serve | sed -uE '{confirm}'
END
chmod +x /run/fake; mount --bind /run/fake {AGENT_PATH}"#
    ));
    reconnect(net);
}

fn reconnect(net: &Namespaces) {
    net.cluster.remotes().iter().for_each(|remote| remote.disconnect());
}

fn restore_agent(net: &Namespaces) {
    net.on_all(&format!("umount -l {AGENT_PATH}"));
    reconnect(net);
}

#[tokio::test]
async fn faults_outlive_a_killed_agent_and_end_with_the_lease() {
    let (net, cx) = cluster(5).await;
    let shared = lease(4);
    let mut faults = Vec::new();
    for spec in ["partition:n5", "slow-disk:50ms:n4", "pause:n1", "kill:n2", "corrupt:flip:n3"] {
        let mut fault = Fault::prepare(spec, &cx, &shared).await.unwrap();
        fault.inject().await.unwrap();
        faults.push(fault);
    }
    net.on_all(KILL_AGENTS);
    tokio::time::sleep(Duration::from_millis(4500)).await;
    // A slow disk is proven by a delayed sync.
    net.node(4).sh("touch /run/sync");
    for fault in &mut faults {
        fault.until_proven().await;
    }
    drop((faults, shared));
    net.on_all(KILL_AGENTS);
    until_clean(&net).await;
    assert_eq!(net.node(3).sh(&format!("grep -avcx beat {DATA}/beats")), "0");
}

#[tokio::test]
async fn a_false_report_of_injection_is_detected() {
    let (net, cx) = cluster(2).await;
    let mut faults = Vec::new();
    for (spec, expected) in [
        ("partition:n1", "n1 | n2: "),
        ("kill:n1", "still alive"),
        ("pause:n1", "is not stopped"),
        ("clock:n1", "sees the true time"),
        ("disk-error:write:n1", "are not traced"),
        ("slow-disk:5s:n1", "are not traced"),
        ("corrupt:n1", "reports no change"),
        ("supervisor:n1", "is running"),
    ] {
        faults.push((Fault::ready(spec, &cx).await, expected));
    }
    install_fake_agent(&net);
    join_all(faults.iter_mut().map(async |(fault, expected)| {
        fault.inject().await.unwrap();
        // On a busy machine, a sync can be slow without any fault.
        let is_expected = |summary: &String| summary.contains(*expected);
        let result = fault.verify_until(|result| result.as_ref().err().is_none_or(is_expected));
        assert_fails(result.await, expected);
    }))
    .await;
}

#[tokio::test]
async fn a_false_report_of_healing_is_detected() {
    let (net, cx) = cluster(4).await;
    // The faults share one lease, as in a run.
    let shared = lease(300);
    let mut faults = Vec::new();
    for (spec, expected) in [
        ("partition:n1", "rules are still present"),
        ("pause:n1", "still stopped"),
        ("disk-error:fsync:n2", "the tracer is still running"),
        ("wipe:n3", "still exists"),
        ("supervisor:stop:n4", "still stopped"),
    ] {
        let mut fault = Fault::prepare(spec, &cx, &shared).await.unwrap();
        fault.inject().await.unwrap();
        faults.push((fault, expected));
    }
    install_fake_agent(&net);
    join_all(
        faults.iter_mut().map(async |(fault, expected)| assert_fails(fault.heal().await, expected)),
    )
    .await;
    restore_agent(&net);
    join_all(faults.iter_mut().map(async |(fault, _)| fault.heal().await.unwrap())).await;
    until_clean(&net).await;
}
