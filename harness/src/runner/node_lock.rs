//! A lease on each node that keeps two runs from mistaking each other's faults for store behaviour.
//!
//! The lock file holds `HOLDER EXPIRY`, with the expiry in seconds of the node's uptime, which
//! clock faults do not affect. Releasing sets the expiry to 0 but keeps the holder, so a run can
//! always tell whether someone else has used its node.

use std::convert::Infallible;
use std::time::Duration;

use deposed_core::{Cluster, Command, Remote, RemoteError, quote};
use tokio::time::{Instant, sleep};

use super::deployment::{all, on_each};
use crate::Failure;

/// Seconds until a lock expires unless it is renewed.
const TTL_S: u64 = 20;
/// A lock outlasts two renewals that fail.
const RENEW_INTERVAL: Duration = Duration::from_secs(6);
/// On a busy node, a renewal may be late.
pub(super) const RENEWED_WITHIN: Duration = Duration::from_secs(10);

/// Runs a script under `flock`, with the lock's state in `$holder` and `$expiry`.
async fn with_lock(remote: &dyn Remote, me: &str, script: &str) -> Result<String, RemoteError> {
    let script = format!(
        "# lock the node\nfile=/run/deposed/claim me={} holder= expiry=0\n\
         [ -d /run/deposed ] || mkdir -p /run/deposed\n\
         exec 9>$file.lock && flock 9 && IFS=. read -r now _ </proc/uptime || exit 1\n\
         [ ! -s $file ] || read -r holder expiry <$file\n\
         take() {{ echo \"$me $((now + {TTL_S}))\" >$file; }}\n{script}",
        quote(me)
    );
    remote.run(Command::new(script).idempotent().deadline(Duration::from_secs(10))).await
}

/// Locks every node for a run. After an error, the caller must still [`release`].
pub(super) async fn acquire(cluster: &Cluster, run: &str) -> Result<(), Failure> {
    let holders = on_each(cluster, |remote| seize(remote, run, None)).await;
    all(holders.into_iter().map(|(node, holder)| match holder {
        Ok(None) => Ok(()),
        Ok(Some(holder)) => Err(format!("{node}: another run is using it ({holder}); wait for it to finish or, if it was killed, for {TTL_S} s")),
        Err(error) => Err(error.to_string()),
    }))
    .map(drop)
}

/// Renews the locks for as long as the future is polled. A frozen node does not delay the others.
pub(super) async fn renew(cluster: &Cluster, run: &str) -> Infallible {
    on_each(cluster, |remote| async move {
        loop {
            sleep(RENEW_INTERVAL).await;
            // The file is absent after a reboot. An unreachable node is tried again.
            // A renewal still in flight when the run ends must not revive the released lock.
            let script = r#"case "$holder $expiry" in "$me 0") ;; " 0" | "$me "*) take ;; esac"#;
            let _ = with_lock(remote, run, script).await;
        }
    })
    .await;
    std::future::pending().await
}

/// Releases the run's locks. Those on unreachable nodes expire.
pub(super) async fn release(cluster: &Cluster, run: &str) {
    on_each(cluster, |remote| {
        with_lock(remote, run, r#"[ "$holder" != "$me" ] || echo "$me 0" >$file"#)
    })
    .await;
}

/// Takes a node's lock for `by`, unless a run other than `overruled` holds it. Returns that run. One
/// that is overruled notices so if it is still alive.
pub(super) async fn seize(
    remote: &dyn Remote,
    by: &str,
    overruled: Option<&str>,
) -> Result<Option<String>, RemoteError> {
    let script = format!(
        r#"if [ "$now" -lt "$expiry" ] && [ "$holder" != "$me" ] && [ "$holder" != {} ]; then echo "$holder"; else take; fi"#,
        quote(overruled.unwrap_or_default())
    );
    Ok(Some(with_lock(remote, by, &script).await?).filter(|holder| !holder.is_empty()))
}

/// Returns a node that was taken from the run, and its new holder.
pub(super) async fn lost(cluster: &Cluster, run: &str) -> Option<(String, String)> {
    let holders =
        on_each(cluster, |remote| with_lock(remote, run, r#"echo "${holder:-$me}""#)).await;
    holders
        .into_iter()
        .find_map(|(node, holder)| Some((node, holder.ok().filter(|holder| holder != run)?)))
}

/// The run that holds a node's lock.
pub(super) struct Holder {
    pub(super) run: String,
    /// Whether it renews the lock. A killed run's lock may be unexpired.
    pub(super) is_alive: bool,
}

/// Returns the holder of a node's lock, after watching for a renewal.
pub(super) async fn holder(remote: &dyn Remote) -> Option<Holder> {
    let read = async || {
        let state =
            with_lock(remote, "", r#"[ "$now" -ge "$expiry" ] || echo "$holder $expiry""#).await;
        state.ok().filter(|state| !state.is_empty())
    };
    let first = read().await?;
    let mut state = first.clone();
    let deadline = Instant::now() + RENEWED_WITHIN;
    while state == first && Instant::now() < deadline {
        sleep(Duration::from_millis(500)).await;
        state = read().await?;
    }
    Some(Holder { run: state.split(' ').next()?.into(), is_alive: state != first })
}
