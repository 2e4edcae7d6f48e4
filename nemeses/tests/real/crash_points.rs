//! Faults at crash points, on a service that other faults stop and start.

use std::time::Duration;

use deposed_core::{Effect, Evidence, FaultError};
use deposed_history::{PointCall, TraceFigures, When};

use crate::store::{DATA, PID, cluster, until_clean};
use crate::{Fault, lease, until};

fn figures(evidence: &Evidence) -> TraceFigures {
    serde_json::from_value(evidence.figures["n1"].clone()).unwrap()
}

async fn fired(fault: &mut Fault) -> Evidence {
    let wait = async {
        while !fault.nemesis.has_fired(&fault.cx, &fault.choice, &fault.name).await.unwrap() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.unwrap();
    fault.verify().await.unwrap()
}

#[tokio::test]
async fn a_point_of_a_restart_is_listed_and_then_hit() {
    let (net, cx) = cluster(1).await;
    let remove = || net.node(1).sh(&format!("touch {DATA}/other; rm {DATA}/beats"));
    let mut trace = Fault::proven("trace", &cx).await;
    for _ in 0..2 {
        let mut kill = Fault::proven("kill", &cx).await;
        remove();
        kill.heal().await.unwrap();
        until("the store writes", || net.node(1).sh(&format!("head -1 {DATA}/beats")) == "beat")
            .await;
    }
    trace.verify().await.unwrap();
    let points = figures(&trace.heal().await.unwrap()).crash_points.unwrap();
    let created = points.iter().find(|seen| seen.point.call == PointCall::Create).unwrap();
    assert_eq!((&*created.point.subject, created.count), ("beats", 2));

    let mut stopped = Fault::proven("kill", &cx).await;
    remove();
    let trigger = created.point.trigger(When::After, 1);
    let mut armed = Fault::injected(&format!("kill {trigger}"), &cx).await;
    stopped.heal().await.unwrap();
    let evidence = fired(&mut armed).await;
    assert_eq!(evidence.summary, "n1: killed after creating beats");
    assert_eq!(figures(&evidence).hit.unwrap().point, created.point);
    assert_eq!(net.node(1).sh(&format!("wc -c <{DATA}/beats")), "0");
    armed.heal().await.unwrap();
    until_clean(&net).await;
}

#[tokio::test]
async fn a_point_that_is_never_reached_is_skipped_and_disarmed() {
    let (net, cx) = cluster(1).await;
    let pid = net.node(1).sh(PID);
    let mut kill = Fault::injected("kill after unlink *", &cx).await;
    assert!(!kill.nemesis.has_fired(&cx, &kill.choice, &kill.name).await.unwrap());
    let evidence = kill.nemesis.verify(&cx, &kill.choice, &kill.name).await.unwrap();
    assert_eq!(evidence.effect, Effect::Skipped);
    assert_eq!(evidence.summary, "n1: `after unlink *` was never reached");
    assert!(figures(&evidence).crash_points.is_some());
    assert_eq!(
        net.node(1).sh(&format!("awk '/TracerPid/ {{ print $2 }}' /proc/{pid}/status")),
        "0"
    );
    kill.heal().await.unwrap();
    assert_eq!(net.node(1).sh(PID), pid);
    until_clean(&net).await;
}

#[tokio::test]
async fn a_store_can_be_killed_during_a_hold() {
    let (net, cx) = cluster(1).await;
    let mut hold = Fault::injected("hold before 2nd write beats", &cx).await;
    assert_eq!(fired(&mut hold).await.summary, "n1: one thread held before writing to beats");
    Fault::proven("kill", &cx).await.heal().await.unwrap();
    hold.verify().await.unwrap();
    hold.heal().await.unwrap();
    until_clean(&net).await;
}

#[tokio::test]
async fn a_node_that_forbids_tracing_is_named() {
    let (net, cx) = cluster(2).await;
    net.node(2).sh("mount -t tmpfs none /proc/sys/kernel && cd /proc/sys/kernel && mkdir yama &&
        echo 3 >yama/ptrace_scope");
    for spec in ["trace", "hold", "kill before sync *"] {
        let error = Fault::prepare(spec, &cx, &lease(15)).await.err().unwrap();
        assert!(
            matches!(&error, FaultError::TracingForbidden { node, .. } if node == "n2"),
            "{error}"
        );
    }
}
