//! The `clock` fault on nodes that share a kernel. The agent's tests cover each kind of change.

use crate::store::{cluster, until_clean};
use crate::{Fault, assert_fails, lease};

#[tokio::test]
async fn every_process_of_the_service_sees_the_offset_until_it_restarts() {
    let (net, cx) = cluster(2).await;
    let patched = || net.on_all("grep -ls 'clock-.*[.]cell' /proc/[0-9]*/maps | wc -l");
    let mut clock = Fault::injected("clock:jump=-600s:primaries", &cx).await;
    let evidence = clock.verify().await.unwrap();
    let processes = evidence.figures["n1"]["processes"].as_array().unwrap();
    assert_eq!((processes.len(), &*patched()[1]), (3, "0"), "{processes:?}");
    for process in processes {
        let offset = process["offset_ns"].as_i64().unwrap();
        assert!(offset.abs_diff(-600_000_000_000) <= process["error_ns"].as_u64().unwrap() + 2);
    }
    clock.heal().await.unwrap();
    assert_eq!(patched(), ["0", "0"]);

    clock.inject().await.unwrap();
    Fault::injected("kill:n1", &cx).await.heal().await.unwrap();
    assert_fails(clock.verify().await, "sees the true time");
    clock.heal().await.unwrap();
    until_clean(&net).await;
}

#[tokio::test]
async fn a_shared_system_clock_is_refused_during_preparation() {
    let (_net, mut cx) = cluster(1).await;
    cx.own_clocks.insert("n1".into());
    assert_fails(Fault::prepare("clock:jump=1s", &cx, &lease(15)).await, r#"clock = "shared""#);
}
