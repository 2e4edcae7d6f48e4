//! Taking one node out of the cluster and back in, as a careful operator would.
//!
//! The exit status of `remove` or `add` decides nothing: a command that failed may have taken effect,
//! or may do so later. Only a [`Poll`] of the other members does, and a command is repeated on one
//! member after another until that agrees.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use deposed_core::{Command, FaultContext, FaultError, Membership, Service, ServiceAction};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::poll::{self, MemberList, Poll};
use crate::evidence::ensure;
use crate::replicas;
use crate::shared::Removed;
use crate::{Result, lock};

/// The time for which a removal is tried at least, besides two failovers.
const REMOVAL_TIME: Duration = Duration::from_secs(20);
/// The time after which an attempt to heal reports what it is waiting for.
const ATTEMPT_TIME: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The progress of a node's return, which outlasts a failed attempt to heal.
pub(super) struct WayBack {
    phase: Phase,
    /// The time after which the node is killed while it joins, until that has been tried.
    kill_after: Option<Duration>,
    was_killed: bool,
}

impl WayBack {
    pub(super) const fn new(kill_after: Option<Duration>) -> Self {
        Self { phase: Phase::Leaving, kill_after, was_killed: false }
    }
}

/// The place of a node on its way back.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// It may or may not be a member, and still has its data.
    Leaving,
    /// It ended while joining. It may have half of a new member's data, so it has to leave again.
    Abandoned,
    /// It is known to be out, is stopped, and has been wiped if the system says so.
    Out,
    /// It has been started in order to join.
    Joining,
}

/// The removal and return of one node.
pub(super) struct Change {
    cx: FaultContext,
    membership: Arc<Membership>,
    removed: Removed,
    node: String,
    turn: AtomicUsize,
    /// The members on which `remove` has failed. One that is suspended may still hold the request,
    /// and would remove the node again after its return. So it has to answer before then.
    in_doubt: Mutex<BTreeSet<String>>,
    /// The node's position before its removal, which the others must reach before it is wiped.
    position: OnceLock<u64>,
}

/// Returns the services of the store itself on a node, in start order.
pub(super) fn services(cx: &FaultContext, node: &str) -> Result<Vec<Service>> {
    let mut services = cx.system.services(cx.remote(node)?.node());
    services.retain(|service| !service.auxiliary);
    services.sort_by_key(|service| service.stage);
    Ok(services)
}

impl Change {
    pub(super) fn new(
        cx: FaultContext,
        membership: Arc<Membership>,
        removed: Removed,
        node: &str,
        first_turn: usize,
    ) -> Self {
        let node = node.to_owned();
        let turn = first_turn.into();
        Self {
            cx,
            membership,
            removed,
            node,
            turn,
            in_doubt: Mutex::default(),
            position: OnceLock::new(),
        }
    }

    /// Removes the node, after killing it if it is to be `stopped`. Returns the evidence.
    pub(super) async fn remove(&self, stopped: bool) -> Result<String> {
        // A node that does not answer may be as far as the furthest of its peers.
        let own = replicas::position(&self.cx, &self.node).await;
        if let Some(position) = own.max(replicas::position_of_peers(&self.cx, &self.node).await) {
            self.position.get_or_init(|| position);
        }
        if stopped {
            self.stop().await?;
        }
        let failover_time = self.cx.system.info().failover_time.unwrap_or_default();
        // A command may return at once, and leave the store to finish the removal.
        let deadline =
            Instant::now() + REMOVAL_TIME.max(self.membership.timeout) + failover_time * 2;
        let state = if stopped { "stopped" } else { "running" };
        loop {
            match self.set_member(false).await {
                Ok(witnesses) => {
                    let node = &self.node;
                    return Ok(format!(
                        "{node} was removed while {state}; {witnesses} do not list it"
                    ));
                }
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    /// Starts the removed node with its old data, as a supervisor or a reboot would, and gives it the
    /// time to disturb the members. Returns a clause for the evidence.
    pub(super) async fn restart_outside(&self) -> String {
        // A node may refuse to start once it is out, which does not undo its removal.
        if let Err(error) = self.stop().await.and(self.start().await) {
            return format!("; it did not restart with its old data: {error}");
        }
        sleep(self.cx.system.info().failover_time.unwrap_or_default()).await;
        "; it was restarted with its old data".into()
    }

    /// Goes on until the node is a member. Returns the evidence.
    pub(super) async fn bring_back(&self, way_back: &mut WayBack) -> Result<String> {
        let deadline = Instant::now() + ATTEMPT_TIME;
        loop {
            match self.advance(way_back).await {
                Ok(Some(evidence)) => return Ok(evidence),
                Ok(None) => {}
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    /// Tries to reach the next phase. Returns the evidence after the last.
    async fn advance(&self, way_back: &mut WayBack) -> Result<Option<String>> {
        let WayBack { phase, kill_after, was_killed } = way_back;
        let Self { cx, membership, node, .. } = self;
        let remote = &**cx.remote(node)?;
        match *phase {
            Phase::Leaving | Phase::Abandoned => {
                self.stop().await?;
                if *phase == Phase::Abandoned {
                    self.set_member(false).await?;
                }
                let poll = self.poll().await;
                let decision = poll.decision(&lock(&self.in_doubt));
                match decision {
                    Some(false) => {}
                    Some(true) if *phase == Phase::Leaving => {
                        self.start().await?;
                        return Ok(Some(format!("{node} is still a member, and was not wiped")));
                    }
                    _ => return Err(self.undecided(&poll)),
                }
                let goal = self.position.get().copied().filter(|_| membership.wipe);
                ensure!(
                    replicas::peers_reach(cx, node, goal, ATTEMPT_TIME).await,
                    "the other members have not reached the position of {node}, which keeps its data"
                );
                for service in services(cx, node)? {
                    if membership.wipe && service.data.is_some() {
                        service.control(remote, ServiceAction::Wipe).await?;
                    }
                }
                *phase = Phase::Out;
            }
            Phase::Out => {
                if !membership.start_first && !membership.scripts[node].add.is_empty() {
                    self.set_member(true).await?;
                }
                self.start().await?;
                *phase = Phase::Joining;
            }
            Phase::Joining => {
                let listed = self.set_member(true).await;
                let restart = if membership.wipe { Phase::Abandoned } else { Phase::Out };
                // Only a node that is known to have been added is killed. Otherwise it might be wiped
                // while that is undecided, and then become a member that has forgotten its promises.
                if listed.is_ok() {
                    // The executor judges a node that runs but does not become ready.
                    let limit = kill_after.take().unwrap_or(Duration::MAX);
                    if timeout(limit, cx.system.ready(remote)).await.is_err() {
                        (*phase, *was_killed) = (restart, true);
                        return self.stop().await.map(|()| None);
                    }
                }
                if !self.is_alive().await? {
                    *phase = restart;
                    return Err(FaultError::Contradicted(format!("{node} exited while joining")));
                }
                let data = if membership.wipe { "without" } else { "with" };
                let how = if *was_killed { "was killed while joining, and then " } else { "" };
                let listed = listed?;
                return Ok(Some(format!("{node} {how}joined {data} its data; {listed} list it")));
            }
        }
        Ok(None)
    }

    /// Runs `add` or `remove` once, unless that is needless. Returns the members that confirm the
    /// result.
    async fn set_member(&self, is_member: bool) -> Result<String> {
        let conclude = |poll: &Poll| match poll.decision(&BTreeSet::new()) == Some(is_member) {
            true => Ok(poll.saying(is_member).join(" ")),
            false => Err(self.undecided(poll)),
        };
        let before = self.poll().await;
        let candidates = before.saying(!is_member);
        if candidates.is_empty() || conclude(&before).is_ok() {
            return conclude(&before);
        }
        let via = candidates[self.turn.fetch_add(1, Ordering::Relaxed) % candidates.len()];
        let scripts = &self.membership.scripts[via];
        let (step, by_node) =
            if is_member { ("add", &scripts.add) } else { ("remove", &scripts.remove) };
        let Some(script) = by_node.get(&self.node) else { return conclude(&before) };
        let result = poll::run(&self.cx, &self.membership, via, step, Command::new(script)).await;
        if let Err(error) = result {
            tracing::info!(node = self.node, "{error}");
            if !is_member {
                lock(&self.in_doubt).insert(via.to_owned());
            }
            return Err(error);
        }
        conclude(&self.poll().await)
    }

    /// Asks the members that are not being removed themselves.
    async fn poll(&self) -> Poll {
        let removed = self.removed.nodes();
        let mut asking = Vec::new();
        for asked in self.membership.scripts.keys().filter(|node| !removed.contains(node)) {
            asking.push(async move {
                let list = MemberList::ask(&self.cx, &self.membership, asked).await;
                (asked.clone(), list.ok().map(|list| list.members.contains(&self.node)))
            });
        }
        Poll(join_all(asking).await.into_iter().collect())
    }

    fn undecided(&self, poll: &Poll) -> FaultError {
        let [listing, others] = [true, false].map(|is_member| poll.saying(is_member).len());
        let node = &self.node;
        let asked = poll.0.len();
        FaultError::Contradicted(format!(
            "of {asked} other members, {listing} list {node} and {others} do not"
        ))
    }

    /// Kills the store on the node.
    pub(super) async fn stop(&self) -> Result<()> {
        for service in services(&self.cx, &self.node)?.iter().rev() {
            service.control(&**self.cx.remote(&self.node)?, ServiceAction::Kill).await?;
        }
        Ok(())
    }

    async fn start(&self) -> Result<()> {
        for service in services(&self.cx, &self.node)? {
            service.control(&**self.cx.remote(&self.node)?, ServiceAction::Start).await?;
        }
        Ok(())
    }

    async fn is_alive(&self) -> Result<bool> {
        for service in services(&self.cx, &self.node)? {
            if !service.is_alive(&**self.cx.remote(&self.node)?).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
