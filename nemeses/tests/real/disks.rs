//! Disk faults: their effect on the data, and their refusal of data that is not the run's.

use crate::store::{DATA, PID, cluster, until_clean};
use crate::{Fault, assert_fails, lease, until};

#[tokio::test]
async fn only_the_requested_io_fails() {
    let (net, cx) = cluster(1).await;
    let beats = || net.node(1).sh(&format!("wc -l <{DATA}/beats"));
    let mut errors = Fault::proven("disk-error:write+fsync", &cx).await;
    let before = beats();
    errors.until_proven().await;
    assert_eq!(beats(), before);
    errors.heal().await.unwrap();
    until_clean(&net).await;
    until("the store writes again", || beats() != before).await;
    let mut slow = Fault::injected("slow-disk:300ms", &cx).await;
    assert_fails(slow.verify().await, "0 syncs of the store were delayed");
    net.node(1).sh("touch /run/sync");
    slow.until_proven().await;
    slow.heal().await.unwrap();
    until_clean(&net).await;
}

#[tokio::test]
async fn a_fault_on_a_directory_that_the_store_does_not_use_is_not_proven() {
    let (net, cx) = cluster(1).await;
    net.node(1).sh(&format!(
        "cd {DATA}; ln -sf /run/elsewhere beats; echo settings >config; touch -d @1 config"
    ));
    let mut corrupt = Fault::injected("corrupt:flip:n1", &cx).await;
    assert_fails(corrupt.verify().await, "the store has no file in");
    corrupt.heal().await.unwrap();
}

#[tokio::test]
async fn rejected_corruption_is_restored_and_a_wipe_is_permanent() {
    let (net, cx) = cluster(3).await;
    let damaged_lines = || net.node(1).sh(&format!("grep -avcx beat {DATA}/beats"));
    let mut corrupt = Fault::proven("corrupt:flip=beats:n1", &cx).await;
    assert_ne!(damaged_lines(), "0");
    corrupt.heal().await.unwrap();
    assert_eq!(damaged_lines(), "0");

    let mut wipe = Fault::ready("wipe:n2", &cx).await;
    // The second round shows that the directory still counts as the run's own.
    for _ in 0..2 {
        net.node(2).sh(&format!("touch {DATA}/old"));
        wipe.inject().await.unwrap();
        wipe.verify().await.unwrap();
        wipe.heal().await.unwrap();
        assert_eq!(net.node(2).sh(&format!("ls -A {DATA}")), "beats");
    }
    wipe.choice.nodes = vec!["n3".into()];
    assert_fails(wipe.inject().await, "a majority must keep its data");
    until_clean(&net).await;
}

#[tokio::test]
async fn foreign_data_is_refused_before_anything_is_changed() {
    let (net, cx) = cluster(2).await;
    // The data shares a tmpfs with other files.
    for spec in ["disk-power-loss:n1", "disk-full:n1"] {
        assert_fails(Fault::prepare(spec, &cx, &lease(15)).await, "/var/lib");
    }
    let pids = net.on_all(PID);
    let mut corrupt = Fault::ready("corrupt:all", &cx).await;
    net.node(2).sh(&format!("cd /var/lib; mkdir theirs; echo precious >theirs/file; mv {DATA} moved; ln -s $PWD/theirs {DATA}"));
    assert_fails(corrupt.inject().await, "not the directory that deposed created");
    corrupt.heal().await.unwrap();
    assert_eq!(net.node(2).sh("cat /var/lib/theirs/*"), "precious");
    assert_eq!(net.on_all(PID), pids);
}
