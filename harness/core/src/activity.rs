//! The progress of the clients, for steps that hold a fault until the store has taken writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::watch;

use crate::scenario::{Duty, Shortfall};

/// The number of writes that a slow observer can fall behind before it misses some.
const BACKLOG: usize = 1024;

/// A write that the store acknowledged.
#[derive(Debug, Clone)]
pub struct AcknowledgedWrite {
    /// The time of its invocation.
    pub invoked: Instant,
    /// The node of the client.
    pub client_node: Arc<str>,
    /// The primary that acknowledged it, if the reply names one.
    pub primary: Option<Arc<str>>,
}

impl AcknowledgedWrite {
    /// Returns whether the write avoided the nodes `former` and, if it is given, went through
    /// `successor`. A reply that names no primary is attributed to the node of its client.
    pub fn went_through(&self, successor: Option<&str>, former: &[String]) -> bool {
        match (&self.primary, successor) {
            (Some(primary), Some(successor)) => **primary == *successor,
            (primary, _) => {
                let node = primary.as_ref().unwrap_or(&self.client_node);
                former.iter().all(|name| *name != **node)
            }
        }
    }
}

/// A live view of the operations of a run. The default is that of a run without clients.
#[derive(Debug, Clone, Default)]
pub struct Activity(Option<Arc<Shared>>);

#[derive(Debug)]
struct Shared {
    writes: broadcast::Sender<AcknowledgedWrite>,
    /// The number of reads that were served, and whether one has been invoked since the last.
    reads: watch::Sender<(u64, bool)>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    last_primary: Option<Arc<str>>,
    prolongations: Vec<Weak<Instant>>,
    /// Has one more owner for each pause of the clients.
    pauses: Arc<()>,
    nodes_with_position: BTreeSet<String>,
    answers: WriteAnswers,
}

/// The last write that was served, and those that have failed since.
#[derive(Debug, Default)]
struct WriteAnswers {
    served: Option<Instant>,
    /// For each node through which clients have written, the latest invocation that failed.
    by_node: BTreeMap<Arc<str>, Option<Instant>>,
    /// The invocation of the first failure, and the end of the last.
    failing: Option<(Instant, Instant)>,
    failures: u64,
    error: String,
}

/// A request to keep the clients working beyond the time limit. Dropping it withdraws it.
#[derive(Debug)]
#[must_use]
pub struct Prolongation {
    _until: Arc<Instant>,
}

impl Activity {
    /// Creates the view of a run whose writes are reported with [`Activity::acknowledge`].
    pub fn of_clients() -> Self {
        let writes = broadcast::Sender::new(BACKLOG);
        let reads = watch::Sender::default();
        Self(Some(Arc::new(Shared { writes, reads, state: Mutex::default() })))
    }

    /// Keeps the clients working for as long as the result lives, but at most `until` then.
    pub fn prolong(&self, until: Instant) -> Prolongation {
        let until = Arc::new(until);
        if let Some(mut state) = self.state() {
            state.prolongations.push(Arc::downgrade(&until));
        }
        Prolongation { _until: until }
    }

    /// Returns whether a [`Prolongation`] is in force at `now`.
    pub fn is_prolonged(&self, now: Instant) -> bool {
        let Some(state) = self.state() else { return false };
        state.prolongations.iter().filter_map(Weak::upgrade).any(|until| now < *until)
    }

    /// Keeps the clients from invoking operations for as long as the result lives.
    #[must_use]
    pub fn pause(&self) -> impl Send + use<> {
        self.state().map(|state| Arc::clone(&state.pauses))
    }

    /// Returns whether a [pause](Self::pause) is in force.
    pub fn is_paused(&self) -> bool {
        self.state().is_some_and(|state| Arc::strong_count(&state.pauses) > 1)
    }

    /// Reports an acknowledged write. Never blocks.
    pub fn acknowledge(&self, write: AcknowledgedWrite) {
        if let (Some(shared), Some(mut state)) = (&self.0, self.state()) {
            state.last_primary.clone_from(&write.primary);
            // An error means that nobody is waiting.
            let _ = shared.writes.send(write);
        }
    }

    /// Reports the end of a write through `node`. It has an `error` if the store did not serve it.
    pub fn write_ended(
        &self,
        node: &Arc<str>,
        invoked: Instant,
        ended: Instant,
        error: Option<&str>,
    ) {
        let Some(mut state) = self.state() else { return };
        let answers = &mut state.answers;
        let latest = answers.by_node.entry(Arc::clone(node)).or_default();
        let Some(error) = error else {
            (answers.served, answers.failing, answers.failures) = (Some(ended), None, 0);
            return;
        };
        *latest = Some(invoked).max(*latest);
        answers.failing.get_or_insert((invoked, ended)).1 = ended;
        answers.failures += 1;
        error.clone_into(&mut answers.error);
    }

    fn state(&self) -> Option<MutexGuard<'_, State>> {
        Some(self.0.as_ref()?.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns whether the store has served a write since a time, if only by denying its precondition.
    pub fn has_served_write_since(&self, time: Instant) -> bool {
        self.state().is_some_and(|state| state.answers.served >= Some(time))
    }

    /// Returns the present outage, if all writes have failed for the time `least`, counted from `since` at the
    /// earliest. Standbys refuse writes by design, and a client may hang on an old connection. So a write must have
    /// failed through every node that was invoked after that time, and not before `asked`.
    pub fn outage(&self, since: Instant, least: Duration, asked: Instant) -> Option<Shortfall> {
        let answers = &self.state()?.answers;
        let (first, last) = answers.failing?;
        let from = first.max(since).max(answers.served.unwrap_or(since));
        let lasted = last.saturating_duration_since(from);
        let is_everywhere =
            answers.by_node.values().all(|&failed| failed >= Some((from + least).max(asked)));
        is_everywhere.then(|| Shortfall {
            attempts: answers.failures,
            lasted_ns: lasted.as_nanos() as u64,
            ..Shortfall::new(Duty::Write { node: None, workload: None }, &answers.error)
        })
    }

    pub(crate) fn position_given(&self, node: &str) {
        if let Some(mut state) = self.state() {
            state.nodes_with_position.insert(node.into());
        }
    }

    /// Returns the nodes that have given a position, whoever asked for it.
    pub fn nodes_with_position(&self) -> BTreeSet<String> {
        self.state().map(|state| state.nodes_with_position.clone()).unwrap_or_default()
    }

    /// Forgets that some nodes have given a position.
    pub fn forget_positions(&self, nodes: &[String]) {
        if let Some(mut state) = self.state() {
            state.nodes_with_position.retain(|node| !nodes.contains(node));
        }
    }

    /// Reports that a read was invoked.
    pub fn read_invoked(&self) {
        if let Some(shared) = &self.0 {
            shared.reads.send_modify(|(_, is_due)| *is_due = true);
        }
    }

    /// Reports that a read was served.
    pub fn read_served(&self) {
        if let Some(shared) = &self.0 {
            shared.reads.send_modify(|reads| *reads = (reads.0 + 1, false));
        }
    }

    /// Waits, without a time limit, until a read is served, unless none has been invoked since the
    /// last one was.
    pub async fn until_reads_are_served(&self) {
        let Some(shared) = &self.0 else { return };
        let (served, is_due) = *shared.reads.borrow();
        // The sender lives as long as `shared`, so this cannot fail.
        let _ = shared.reads.subscribe().wait_for(|now| !is_due || now.0 > served).await;
    }

    /// Returns the primary that acknowledged the latest write, if its reply named one.
    pub fn last_primary(&self) -> Option<Arc<str>> {
        self.state()?.last_primary.clone()
    }

    /// Waits, without a time limit, until `count` writes that are invoked from now on
    /// [went through](AcknowledgedWrite::went_through) `successor` and not `former`. With `None`
    /// and no nodes, every write counts. Returns at once in a run without clients.
    pub async fn writes_through(&self, successor: Option<&str>, former: &[String], count: usize) {
        let Some(shared) = &self.0 else { return };
        let start = Instant::now();
        let mut writes = shared.writes.subscribe();
        let mut seen = 0;
        while seen < count {
            match writes.recv().await {
                Ok(write) if write.invoked >= start && write.went_through(successor, former) => {
                    seen += 1;
                }
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_prolongation_ends_at_its_deadline_or_when_it_is_dropped() {
        let activity = Activity::of_clients();
        let now = Instant::now();
        let second = Duration::from_secs(1);
        let _short = activity.prolong(now + second);
        let long = activity.prolong(now + second * 3);
        assert!(activity.is_prolonged(now + second * 2));
        assert!(!activity.is_prolonged(now + second * 3));
        drop(long);
        assert!(activity.is_prolonged(now) && !activity.is_prolonged(now + second * 2));
    }

    #[test]
    fn an_outage_takes_fresh_failures_through_every_node_and_no_service() {
        let activity = Activity::of_clients();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let is_out =
            |since, asked| activity.outage(at(since), Duration::from_secs(4), at(asked)).is_some();
        for (node, invoked, ended, error, expected) in [
            ("n1", 0, 1, None, false),
            ("n2", 1, 6, Some("standby"), false),
            ("n1", 0, 6, Some("an old connection"), false),
            ("n1", 6, 7, Some("no quorum"), false),
            ("n2", 6, 7, Some("standby"), true),
            ("n1", 7, 8, None, false),
            ("n1", 20, 21, Some("no quorum"), false),
            ("n2", 21, 22, Some("standby"), false),
            ("n1", 24, 25, Some("no quorum"), false),
            ("n2", 24, 25, Some("standby"), true),
        ] {
            activity.write_ended(&node.into(), at(invoked), at(ended), error);
            assert_eq!(is_out(0, 0), expected, "{node} at {ended}");
        }
        assert!(!is_out(21, 0) && !is_out(0, 25));
    }

    #[test]
    fn reads_are_awaited_only_if_one_is_due() {
        let activity = Activity::of_clients();
        assert!(activity.until_reads_are_served().now_or_never().is_some());
        activity.read_invoked();
        let mut waiting = Box::pin(activity.until_reads_are_served());
        assert!(waiting.as_mut().now_or_never().is_none());
        activity.read_served();
        activity.read_invoked();
        assert!(waiting.now_or_never().is_some());
    }

    #[test]
    fn only_new_writes_through_the_successor_count() {
        let activity = Activity::of_clients();
        let former = ["n1".to_owned()];
        let earlier = Instant::now() - Duration::from_millis(1);
        let mut waiting = Box::pin(activity.writes_through(Some("n2"), &former, 2));
        assert!(waiting.as_mut().now_or_never().is_none());
        for (invoked, client_node, primary, is_enough) in [
            (earlier, "n2", Some("n2"), false),
            (Instant::now(), "n2", Some("n1"), false),
            (Instant::now(), "n2", Some("n3"), false),
            (Instant::now(), "n1", None, false),
            (Instant::now(), "n1", Some("n2"), false),
            (Instant::now(), "n3", None, true),
        ] {
            let client_node = client_node.into();
            let primary = primary.map(Into::into);
            activity.acknowledge(AcknowledgedWrite { invoked, client_node, primary });
            assert_eq!(waiting.as_mut().now_or_never().is_some(), is_enough);
        }
    }
}
