//! Failover tests.

use deposed_standby::Reply;
use nix::sys::signal::Signal;

use crate::cluster::{Cluster, LIMIT, append, name, pause, put, until};

/// When the leader is killed another takes over with everything that was acknowledged, by a greater
/// token, and the old one comes back as a follower.
#[tokio::test]
async fn a_killed_leader_is_replaced() {
    for failover in ["timeout", "lease", "quorum"] {
        let mut cluster = Cluster::start(&format!("--failover {failover}"));
        for n in 1..20 {
            cluster.done(append(n)).await;
        }
        let (old, _, old_token) = cluster.served(append(20)).await;
        cluster.kill(old);
        let token = cluster.done(append(21)).await.1;
        assert!(old_token < token, "{failover}: {old_token}, then {token}");
        assert_eq!(cluster.appended().await, Vec::from_iter(1..=21), "{failover}");
        cluster.restart(old);
        cluster.started(old).await;
        // It refuses from the start, and learns later who leads.
        until("it names the leader", async || match cluster.ask(old, append(22)).await {
            Reply::NotLeader { leader } => leader == Some(name(cluster.leader().await)),
            Reply::Ok { token: newer, .. } => {
                assert!(newer > token, "{failover}: only another failover may let it serve");
                true
            }
            _ => false,
        })
        .await;
    }
}

/// In every mode, a leader paused beyond its term does not acknowledge requests when it resumes.
#[tokio::test]
async fn a_paused_leader_is_deposed() {
    for failover in ["timeout", "lease", "quorum"] {
        let cluster = Cluster::start(&format!("--failover {failover}"));
        let (old, ..) = cluster.served(append(1)).await;
        let mut client = cluster.client(old);
        client.open(LIMIT).await.unwrap();
        cluster.signal(old, Signal::SIGSTOP);
        cluster.done(append(2)).await;
        let asked = append(3);
        let asked = client.call(&asked, LIMIT);
        let wake = async {
            pause(50).await;
            cluster.signal(old, Signal::SIGCONT);
        };
        let (reply, ()) = tokio::join!(asked, wake);
        assert!(!matches!(reply, Ok(Reply::Ok { .. })), "{failover}: {reply:?}");
        assert_eq!(cluster.appended().await, [1, 2], "{failover}");
    }
}

/// A silent leader that is promoted again delivers writes from its earlier term. Access revocation
/// cannot distinguish the two terms, but tokens can.
#[tokio::test]
async fn two_quick_grants_to_one_node() {
    for (fencing, stale) in [("revoke", true), ("token", false)] {
        let cluster = Cluster::start(&format!(
            "--failover timeout --fencing {fencing} --acks local --on-stale silent --work-ms 150"
        ));
        // One leader acknowledges writes that take it several seconds to deliver.
        let mut id = 0;
        let mut old = 0;
        let mut token = 0;
        let mut backlog = 0;
        while backlog < 30 {
            id += 1;
            let (node, _, current) = cluster.served(put(id)).await;
            backlog = if current == token { backlog + 1 } else { 1 };
            (old, token) = (node, current);
        }
        cluster.signal(old, Signal::SIGSTOP);
        let mut next = old;
        let mut newer = token;
        until("its successor has written to the volume", async || {
            id += 1;
            (next, _, newer) = cluster.served(put(id)).await;
            cluster.accepted().last() > Some(&token)
        })
        .await;
        cluster.signal(next, Signal::SIGSTOP);
        cluster.signal(old, Signal::SIGCONT);
        let mut is_late = false;
        until("a late write reaches the volume", async || {
            let attempts = cluster.record(4, "volume.jsonl");
            let tokens = attempts.iter().map(|attempt| attempt["token"].as_u64());
            is_late =
                tokens.skip_while(|later| *later <= Some(token)).any(|later| later == Some(token));
            // The observer breaks ties between equal logs by name, but the logs may differ.
            let prefers_another = cluster.record(3, "grants.jsonl").last().is_some_and(|grant| {
                grant["token"].as_u64() > Some(newer) && grant["node"] != name(old)
            });
            is_late || prefers_another
        })
        .await;
        if is_late || !stale {
            assert_eq!(cluster.has_regressed(), stale, "{fencing}: {:?}", cluster.accepted());
        }
    }
}
