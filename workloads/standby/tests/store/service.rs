//! Tests of client requests.

use std::time::{Duration, Instant};

use deposed_standby::{Reply, Request};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::cluster::{Cluster, acquire, append, list, name, pause, put, until};

/// In every failover mode, the leader serves requests and followers redirect to it.
#[tokio::test]
async fn the_leader_serves() {
    for failover in ["timeout", "lease", "quorum"] {
        let cluster = Cluster::start_steady(failover, "").await;
        let key = || "k".to_owned();
        cluster.done(Request::Write { key: key(), value: 1.into() }).await;
        cluster.done(Request::Cas { key: key(), old: 1.into(), new: 2.into() }).await;
        let leader = cluster.leader().await;
        let cas = Request::Cas { key: key(), old: 1.into(), new: 3.into() };
        assert_eq!(cluster.ask(leader, cas).await, Reply::Precondition);
        assert_eq!(cluster.done(Request::Read { key: key() }).await.0, 2);
        cluster.done(append(7)).await;
        assert_eq!(cluster.done(list()).await.0, json!([7]));
        cluster.done(put(1)).await;
        assert_eq!(cluster.done(Request::Get).await.0, "1");
        cluster.done(Request::Call { id: "1".into(), value: "x".into() }).await;
        assert_eq!(cluster.record(4, "external.jsonl")[0]["performed"], true);
        let follower = (leader + 1) % 3;
        // The majority that has heard from the leader need not include this follower.
        let unaware = Reply::NotLeader { leader: None };
        until("it knows the leader", async || cluster.ask(follower, append(8)).await != unaware)
            .await;
        let refused = cluster.ask(follower, append(8)).await;
        assert_eq!(refused, Reply::NotLeader { leader: Some(name(leader)) }, "{failover}");
    }
}

/// A lock has one holder until it is released or its time is over, and tokens only rise.
#[tokio::test]
async fn locks_expire_and_tokens_rise() {
    let cluster = Cluster::start_steady("quorum", "").await;
    let (leader, first, _) = cluster.served(acquire("p", 1500)).await;
    let lock = || "a".to_owned();
    let token = first.as_u64().unwrap();
    pause(800).await;
    let renewed = Instant::now();
    cluster.done(Request::Renew { lock: lock(), token }).await;
    let (second, _) = cluster.done(acquire("q", 600_000)).await;
    assert!(renewed.elapsed() >= Duration::from_millis(1500), "{:?}", renewed.elapsed());
    assert!(matches!(cluster.ask(leader, acquire("r", 300)).await, Reply::Fail { .. }));
    assert!(second.as_u64() > first.as_u64(), "{second} {first}");
    let renewal = cluster.ask(leader, Request::Renew { lock: lock(), token }).await;
    assert!(matches!(renewal, Reply::Fail { .. }), "{renewal:?}");
    let token = second.as_u64().unwrap();
    cluster.done(Request::Release { lock: lock(), token }).await;
    cluster.done(acquire("r", 300)).await;
}

/// A follower serves fresh reads until its lease expires, and delays writes for at most one term.
#[tokio::test]
async fn followers_read_under_a_lease() {
    let cluster = Cluster::start("--failover quorum --reads follower-lease");
    let key = || "k".to_owned();
    let write = |value: i64| Request::Write { key: key(), value: value.into() };
    let mut value = 0;
    let mut served = 0;
    until("followers have served many reads", async || {
        value += 1;
        let (leader, ..) = cluster.served(write(value)).await;
        if let Reply::Ok { value: read, .. } =
            cluster.ask((leader + 1) % 3, Request::Read { key: key() }).await
        {
            assert_eq!(read, value);
            served += 1;
        }
        served == 30
    })
    .await;
    let other = (cluster.leader().await + 2) % 3;
    cluster.signal(other, Signal::SIGSTOP);
    let (leader, ..) = cluster.served(write(0)).await;
    // The remaining node can elect no leader that would renew its lease.
    let reader = 3 - other - leader;
    cluster.signal(leader, Signal::SIGSTOP);
    pause(600).await;
    let late = cluster.ask(reader, Request::Read { key: key() }).await;
    assert!(matches!(late, Reply::NotLeader { .. }), "{late:?}");
}

/// With `--reads any`, an isolated follower serves stale data.
#[tokio::test]
async fn any_node_reads_old_data() {
    let cluster = Cluster::start("--failover quorum --reads any");
    let (leader, ..) = cluster.served(append(1)).await;
    cluster.signal(leader, Signal::SIGSTOP);
    cluster.done(append(2)).await;
    let mut old = cluster.client(leader);
    cluster.signal(leader, Signal::SIGCONT);
    let read = old.call(&list(), crate::cluster::LIMIT).await.unwrap();
    assert!(matches!(&read, Reply::Ok { value: Value::Array(list), .. } if list[0] == 1));
}

/// A revoked client that reconnects must never have a request served.
#[tokio::test]
async fn a_revoked_client_cannot_reconnect() {
    let cluster = Cluster::start("--fencing revoke");
    cluster.started(4).await;
    let client = || "client".to_owned();
    let done = cluster.ask(4, Request::VolumeRead { grant: "a".into() }).await;
    assert!(matches!(done, Reply::Ok { .. }), "{done:?}");
    let mut observer = deposed_standby::Link::new(cluster.client(4).addr(), "n4");
    observer.call(&Request::Revoke { client: client() }, crate::cluster::LIMIT).await.unwrap();
    for id in 0..50 {
        let id = format!("w{id}");
        let grant = "leader".into();
        let write = Request::VolumeWrite { token: 1, id, value: 1.into(), grant };
        let refused = cluster.ask(4, write).await;
        assert!(matches!(refused, Reply::Info { .. }), "{refused:?}");
    }
    observer.call(&Request::Admit { client: client() }, crate::cluster::LIMIT).await.unwrap();
    let done = cluster.ask(4, Request::VolumeRead { grant: "a".into() }).await;
    assert!(matches!(done, Reply::Ok { .. }), "{done:?}");
}
