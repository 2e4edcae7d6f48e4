//! Tests that each deliberate mistake has an observable effect.

use deposed_standby::{Reply, Request};
use nix::sys::signal::Signal;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use crate::cluster::{Cluster, acquire, pause, put, until};

/// Writes directly to the volume with a token.
async fn write(cluster: &Cluster, token: u64, id: u64) -> Reply {
    let grant = "a".to_owned();
    cluster
        .ask(4, Request::VolumeWrite { token, id: id.to_string(), value: id.into(), grant })
        .await
}

/// With the mistake, a stale token is rejected only the first time.
#[tokio::test]
async fn last_token() {
    for (flags, has_bug) in [("", false), ("--mistake last-token", true)] {
        let cluster = Cluster::start(flags);
        cluster.started(4).await;
        assert!(matches!(write(&cluster, 1, 1).await, Reply::Ok { .. }));
        assert!(matches!(write(&cluster, 2, 2).await, Reply::Ok { .. }));
        assert_eq!(write(&cluster, 1, 3).await, Reply::Stale { token: 2 });
        let again = write(&cluster, 1, 4).await;
        assert_eq!(matches!(again, Reply::Ok { .. }), has_bug, "{again:?}");
    }
}

/// Two holders of a lock in one term get one token.
#[tokio::test]
async fn shared_token() {
    let cluster = Cluster::start_steady("quorum", "--mistake shared-token").await;
    let (first, _) = cluster.done(acquire("p", 100)).await;
    pause(150).await;
    assert_eq!(cluster.done(acquire("q", 100)).await.0, first);
}

/// Tokens begin again with the next leader.
#[tokio::test]
async fn tokens_restart() {
    let mut cluster = Cluster::start("--mistake tokens-restart");
    for owner in ["p", "q"] {
        cluster.done(acquire(owner, 1)).await;
        pause(20).await;
    }
    let (leader, ..) = cluster.served(acquire("r", 1)).await;
    cluster.kill(leader);
    assert!(cluster.done(acquire("s", 1)).await.0.as_u64() < Some(3));
}

/// A write interrupted by a pause reaches the volume only if the lease is not checked again.
#[tokio::test]
async fn check_before_pause() {
    for (flags, has_bug) in [("", false), ("--mistake check-before-pause", true)] {
        let cluster =
            Cluster::start(&format!("--failover lease --fencing none --work-ms 200 {flags}"));
        // Nothing shows when the work begins, so a pause can come too early or too late.
        let mut id = 0;
        until("a pause interrupts a write", async || {
            id += 3;
            let (old, ..) = cluster.served(put(id)).await;
            let meanwhile = async {
                pause(100).await;
                cluster.signal(old, Signal::SIGSTOP);
                cluster.done(put(id + 2)).await;
                cluster.signal(old, Signal::SIGCONT);
                pause(300).await;
            };
            let (reply, ()) = tokio::join!(cluster.ask(old, put(id + 1)), meanwhile);
            cluster.has_regressed() || !has_bug && !matches!(reply, Reply::Ok { .. })
        })
        .await;
        assert_eq!(cluster.has_regressed(), has_bug, "{:?}", cluster.accepted());
    }
}

/// Waits until a node asks its observer to renew the lease.
async fn next_renewal(stream: &mut BufReader<tokio::net::TcpStream>) {
    let mut asked = String::new();
    while !asked.contains("\"renewal\"") {
        assert_ne!(stream.read_line(&mut asked).await.expect("a line"), 0, "it hung up");
    }
}

/// A renewal reply that arrives after the term extends the lease only with the mistake.
#[tokio::test]
async fn renew_from_reply() {
    for (flags, has_bug) in [("", false), ("--mistake renew-from-reply", true)] {
        let flags = format!("--failover lease --term-ms 2000 {flags}");
        let (cluster, observer) = Cluster::start_one(&flags);
        cluster.started(0).await;
        cluster.ask(0, Request::Prepare { token: 1 }).await;
        cluster.ask(0, Request::Promote { token: 1 }).await;
        // The test acts as the observer and delays its reply beyond the term.
        observer.set_nonblocking(true).unwrap();
        let observer = tokio::net::TcpListener::from_std(observer).unwrap();
        let (stream, _) = observer.accept().await.unwrap();
        let mut stream = BufReader::new(stream);
        next_renewal(&mut stream).await;
        pause(2100).await;
        let granted = serde_json::to_string(&Reply::Granted { until_ms: 0 }).unwrap();
        stream.write_all(format!("{granted}\n").as_bytes()).await.unwrap();
        // The next request shows that the node has taken in the reply.
        next_renewal(&mut stream).await;
        let led =
            matches!(cluster.ask(0, Request::Status).await, Reply::Status { leads: true, .. });
        assert_eq!(led, has_bug, "{flags}");
    }
}
