//! The `clock` fault on nodes that share a kernel. The agent's tests cover each kind of change.

use crate::store::{cluster, until_clean};
use crate::{Fault, assert_fails, lease};

#[tokio::test]
async fn every_process_of_the_service_sees_the_offset_also_after_a_restart() {
    let (net, cx) = cluster(2).await;
    let patched = || net.on_all("grep -ls 'timekeeper-of-main[.]cell$' /proc/[0-9]*/maps | wc -l");
    let mut clock = Fault::injected("clock:jump=-600s:primaries", &cx).await;
    let evidence = clock.verify().await.unwrap();
    assert_eq!(evidence.figures["n1"]["main"]["wall"]["offset_ns"], -600_000_000_000_i64);
    assert_eq!(patched(), ["3", "0"]);
    // The store keeps its clocks only if it has read the time of a file meanwhile.
    let healed = clock.heal().await.unwrap();
    let is_kept = healed.figures["n1"]["main"]["needs_timekeeper"] == true;
    assert_eq!(patched(), [if is_kept { "3" } else { "0" }, "0"]);

    clock.inject().await.unwrap();
    Fault::injected("kill:n1", &cx).await.heal().await.unwrap();
    clock.verify().await.unwrap();
    clock.heal().await.unwrap();
    assert!(deposed_nemeses::heal_all(&cx.cluster).await.values().all(Result::is_ok));
    until_clean(&net).await;
}

#[tokio::test]
async fn time_lost_in_a_suspend_stays_lost_and_keeps_other_tracers_away_until_a_restart() {
    let (_net, cx) = cluster(2).await;
    let mut kept_ns = 0;
    for spec in ["suspend:n1", "pause:n1", "clock:jump=1s:n1", "suspend:boot-clock:n1"] {
        let healed = Fault::proven(spec, &cx).await.heal().await.unwrap();
        if let Some(now_ns) = healed.figures["n1"]["clocks"]["main"]["kept_ns"].as_i64() {
            assert!(now_ns < kept_ns, "{spec}: {healed:?}");
            kept_ns = now_ns;
        }
    }
    assert!(kept_ns < 0);
    let mut trace = Fault::prepare("trace:n1", &cx, &lease(15)).await.unwrap();
    assert_fails(trace.inject().await, "until it restarts");
    Fault::injected("kill:n1", &cx).await.heal().await.unwrap();
    trace.inject().await.unwrap();
    trace.heal().await.unwrap();
}

#[tokio::test]
async fn a_shared_system_clock_is_refused_during_preparation() {
    let (_net, mut cx) = cluster(1).await;
    cx.own_clocks.insert("n1".into());
    assert_fails(Fault::prepare("clock:jump=1s", &cx, &lease(15)).await, r#"clock = "shared""#);
}
