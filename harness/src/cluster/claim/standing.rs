//! The state of the controller's claim: when the nodes last confirmed it, and whether it is lost.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use deposed_agent::claim::{CLAIM_TIME, Claimant, RenewClaim, Renewed};
use deposed_agent::{Listed, Request};
use deposed_core::{Call, Remote, RemoteError};
use futures_util::future::join_all;
use nix::time::{ClockId, clock_gettime};
use serde_json::value::{RawValue, to_raw_value};
use tokio::sync::watch;

use super::client_watchdog::ClientWatchdog;

/// The time for which a confirmation lets clients and power commands go ahead. No successor acts sooner:
/// a claim takes longer to run out, and one who overrules it waits for this long.
pub(crate) const CONFIRMATION_LASTS: Duration = Duration::from_secs(10);
/// The time for which a renewal waits for a node, so that one that is off does not delay the others' answer.
const RENEWAL_TIME: Duration = Duration::from_secs(3);

/// The reason why a run that has stalled does nothing more to nodes that do not answer.
pub(super) const MAY_HAVE_EXPIRED: &str =
    "this run has stalled, and no node confirms that it still has its claim";

pub(super) struct Standing {
    claimant: String,
    /// Each node with the claim's token there.
    pub(super) nodes: Vec<(Arc<dyn Remote>, u64)>,
    state: watch::Sender<State>,
    watchdog: OnceLock<ClientWatchdog>,
}

struct State {
    /// The time at which the last renewal was sent that some node accepted and none refused.
    confirmed: Duration,
    /// For each node, the time at which the last renewal was sent that it accepted, on the history's clock.
    accepted: Vec<Option<Instant>>,
    /// The number of confirmations that came after the one before had run out.
    lapses: u32,
    /// The time at which the last renewal was sent.
    attempted: Duration,
    /// Whether this process has stalled for as long as a claim lasts, and no node has answered since.
    may_have_expired: bool,
    /// The first refusal.
    loss: Option<RemoteError>,
    has_met_predecessor: bool,
}

impl State {
    fn is_confirmed(&self) -> bool {
        self.loss.is_none() && now() < self.confirmed + CONFIRMATION_LASTS
    }
}

/// Reads a clock that also runs while the controller's machine is suspended.
fn now() -> Duration {
    clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(Duration::MAX, Duration::from)
}

impl Standing {
    pub(super) fn new(claimant: &Claimant, nodes: Vec<(Arc<dyn Remote>, u64)>) -> Self {
        let state = watch::Sender::new(State {
            confirmed: Duration::ZERO,
            accepted: vec![None; nodes.len()],
            lapses: 0,
            attempted: now(),
            may_have_expired: false,
            loss: None,
            has_met_predecessor: false,
        });
        Self { claimant: claimant.id.clone(), nodes, state, watchdog: OnceLock::new() }
    }

    /// From now on, has the client programs of this process killed whenever a confirmation runs out.
    pub(super) fn watch_clients(&self) -> std::io::Result<()> {
        if self.watchdog.get().is_none() {
            let watchdog = ClientWatchdog::start()?;
            watchdog.extend_to(self.state.borrow().confirmed + CONFIRMATION_LASTS)?;
            let _ = self.watchdog.set(watchdog);
        }
        Ok(())
    }

    /// Sends a request to one node with the claim's token. Once any node has refused one, none is sent.
    pub(super) async fn send(
        &self,
        index: usize,
        call: Call,
    ) -> Result<Box<RawValue>, RemoteError> {
        self.loss().map_or(Ok(()), Err)?;
        let (remote, token) = &self.nodes[index];
        let reply = remote.send(Call { token: Some(*token), ..call }).await;
        if let Err(refusal @ RemoteError::Fenced { .. }) = &reply {
            self.state.send_modify(|state| {
                state.loss.get_or_insert_with(|| refusal.clone());
            });
        }
        reply
    }

    /// Renews the claim on all nodes that answer soon. Fails if it is lost.
    pub(super) async fn renew(&self) -> Result<(), RemoteError> {
        self.renew_within(RENEWAL_TIME).await
    }

    /// The same, but waits for a node for as long as any request does.
    pub(super) async fn confirm(&self) -> Result<(), RemoteError> {
        self.renew_within(self.renewal().time_limit()).await
    }

    fn renewal(&self) -> RenewClaim {
        RenewClaim { claimant: self.claimant.clone() }
    }

    async fn renew_within(&self, time_limit: Duration) -> Result<(), RemoteError> {
        let call = Call {
            name: RenewClaim::NAME,
            kind: RenewClaim::KIND,
            body: to_raw_value(&self.renewal()).expect("it is only a text"),
            input: Vec::new(),
            token: None,
            member: None,
            time_limit,
            is_idempotent: true,
        };
        let sent = now();
        let sent_at = Instant::now();
        self.state.send_modify(|state| {
            state.may_have_expired |= sent > state.attempted + CLAIM_TIME;
            state.attempted = sent;
        });
        let replies =
            join_all((0..self.nodes.len()).map(|index| self.send(index, call.clone()))).await;
        for (index, reply) in replies.into_iter().enumerate() {
            let Ok(reply) = reply else { continue };
            let renewed: Renewed = serde_json::from_str(reply.get()).unwrap_or_default();
            self.state.send_modify(|state| {
                if state.loss.is_none() && sent > state.confirmed {
                    // The watchdog learns of it first, so that no kill goes uncounted.
                    self.extend_clients_to(sent + CONFIRMATION_LASTS);
                    state.lapses += u32::from(!state.is_confirmed());
                    state.confirmed = sent;
                }
                state.accepted[index] = state.accepted[index].max(Some(sent_at));
                state.may_have_expired = false;
                state.has_met_predecessor |= renewed.has_met_predecessor;
            });
        }
        self.loss().map_or(Ok(()), Err)
    }

    fn extend_clients_to(&self, deadline: Duration) {
        if let Some(watchdog) = self.watchdog.get()
            && let Err(error) = watchdog.extend_to(deadline)
        {
            tracing::warn!("the watchdog of the client programs has ended: {error}");
        }
    }

    /// Returns a count that has grown if the client programs may have been killed.
    pub(super) fn lapses(&self) -> u32 {
        self.state.borrow().lapses
    }

    pub(super) fn confirmed_by_all(&self) -> Option<Instant> {
        *self.state.borrow().accepted.iter().min()?
    }

    pub(super) fn loss(&self) -> Option<RemoteError> {
        self.state.borrow().loss.clone()
    }

    pub(super) fn may_have_expired(&self) -> bool {
        self.state.borrow().may_have_expired
    }

    pub(super) fn has_met_predecessor(&self) -> bool {
        self.state.borrow().has_met_predecessor
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.state.borrow().is_confirmed()
    }

    pub(super) async fn lost(&self) {
        let _ = self.state.subscribe().wait_for(|state| state.loss.is_some()).await;
    }

    /// Waits until the claim is confirmed, or lost. Returns whether it is confirmed.
    pub(super) async fn settled(&self) -> bool {
        let _ = self
            .state
            .subscribe()
            .wait_for(|state| state.is_confirmed() || state.loss.is_some())
            .await;
        self.is_confirmed()
    }
}
