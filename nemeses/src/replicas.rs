//! Comparing a node with its peers, by the system's state query.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_core::{Activity, DigestDifference, FaultContext, StateDetail, majority};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The time that replicas get to reach one position once the clients have paused.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// A replica's position and digest, if it answered.
type State = Option<(u64, Option<String>)>;

/// Asks a node and its peers. `None` if the system has no state query.
async fn ask(
    cx: &FaultContext,
    node: &str,
    detail: StateDetail,
) -> Option<(State, BTreeMap<String, State>)> {
    let source = cx.system.state_source()?;
    let mut asking = Vec::new();
    for remote in cx.cluster.remotes().iter().filter(|remote| source.covers(&***remote)) {
        let name = remote.node().name.to_string();
        asking.push(async move { (name, source.state(&**remote, detail).await) });
    }
    let mut peers = BTreeMap::from_iter(join_all(asking).await);
    Some((peers.remove(node).flatten(), peers))
}

/// Returns the position of a node, if it tells one.
pub(crate) async fn position(cx: &FaultContext, node: &str) -> Option<u64> {
    let source = cx.system.state_source()?;
    let remote = &**cx.remote(node).ok()?;
    if !source.covers(remote) {
        return None;
    }
    Some(source.state(remote, StateDetail::Position).await?.0)
}

/// Returns the highest position among the peers of a node, if any tells one.
pub(crate) async fn position_of_peers(cx: &FaultContext, node: &str) -> Option<u64> {
    let (_, peers) = ask(cx, node, StateDetail::Position).await?;
    peers.into_values().flatten().map(|(position, _)| position).max()
}

/// Waits until a node has the position that its peers have now. False if that cannot be seen in time.
pub(crate) async fn catches_up(cx: &FaultContext, node: &str, limit: Duration) -> bool {
    let Some(goal) = position_of_peers(cx, node).await else { return false };
    let reaching = async {
        while position(cx, node).await < Some(goal) {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(limit, reaching).await.is_ok()
}

/// Waits until a majority of a node's peers has reached a position, so that they can do without that
/// node's data. False if they do not in time. Without a position there is nothing to wait for.
pub(crate) async fn peers_reach(
    cx: &FaultContext,
    node: &str,
    goal: Option<u64>,
    limit: Duration,
) -> bool {
    let Some(goal) = goal else { return true };
    let reaching = async {
        while let Some((_, peers)) = ask(cx, node, StateDetail::Position).await {
            let there = peers.values().flatten().filter(|(position, _)| *position >= goal);
            if there.count() >= majority(peers.len()) {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(limit, reaching).await.is_ok()
}

/// The result of comparing the data of a node with that of its peers.
#[derive(Clone)]
pub(crate) enum Comparison {
    /// The system has no digests.
    Impossible,
    /// The node did not answer, or no peer came to rest at its position.
    Inconclusive,
    Same,
    Different(DigestDifference),
}

/// Compares the digest of a node with those of its peers. The clients pause meanwhile, because
/// replicas under load are rarely at one position. A difference counts only if it lasts for `limit`,
/// in which the store may repair it.
pub(crate) async fn compare(
    cx: &FaultContext,
    node: &str,
    clients: &Activity,
    limit: Duration,
) -> Comparison {
    let mut previous = ask(cx, node, StateDetail::Digest).await;
    if matches!(previous, None | Some((Some((_, None)), _))) {
        return Comparison::Impossible;
    }
    let _paused = clients.pause();
    let start = Instant::now();
    let mut patience = SETTLE_TIME;
    loop {
        sleep(POLL_INTERVAL).await;
        let answers = ask(cx, node, StateDetail::Digest).await;
        let comparison = match &answers {
            // An answer that is not repeated may have caught a node in the middle of a change.
            Some((own, peers)) if answers == previous => compare_answers(own, peers),
            _ => Comparison::Inconclusive,
        };
        match comparison {
            Comparison::Same => return comparison,
            Comparison::Different(_) if start.elapsed() >= limit => return comparison,
            // One query without an answer must not end the wait, and so hide the difference.
            Comparison::Different(_) => patience = limit + SETTLE_TIME,
            _ if start.elapsed() >= patience => return comparison,
            _ => {}
        }
        previous = answers;
    }
}

fn compare_answers(own: &State, peers: &BTreeMap<String, State>) -> Comparison {
    let Some((position, Some(digest))) = own else { return Comparison::Inconclusive };
    let mut comparison = Comparison::Inconclusive;
    for (peer, state) in peers {
        match state {
            Some((at, Some(other))) if at == position && other != digest => {
                return Comparison::Different(DigestDifference {
                    position: *position,
                    digest: digest.clone(),
                    peer: peer.clone(),
                    peer_digest: other.clone(),
                });
            }
            Some((at, Some(_))) if at == position => comparison = Comparison::Same,
            _ => {}
        }
    }
    comparison
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_are_compared_only_at_one_position() {
        let state = |position, digest: &str| Some((position, Some(digest.to_owned())));
        let compare = |n1, n2| {
            compare_answers(&state(5, "a"), &[("n1".into(), n1), ("n2".into(), n2)].into())
        };
        assert!(matches!(compare(state(6, "b"), None), Comparison::Inconclusive));
        assert!(matches!(compare(state(6, "b"), state(5, "a")), Comparison::Same));
        let different = compare(state(5, "a"), state(5, "b"));
        assert!(matches!(different, Comparison::Different(it) if it.peer == "n2"));
    }
}
