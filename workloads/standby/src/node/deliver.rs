//! The leader's side effects: writes to the volume and calls to the external service.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::time::sleep;

use super::Node;
use super::core::Undelivered;
use crate::{CallError, Link, Mistake, OnStale, Reply, Request};

/// The volume register that leaders write to. The other registers belong to locks.
pub(crate) const LEADER: &str = "leader";

/// The timeout of a volume request.
pub(super) const VOLUME_LIMIT: Duration = Duration::from_secs(1);
/// The timeout of each attempt to call the external service.
const PERFORM_LIMIT: Duration = Duration::from_millis(300);
const PERFORM_ATTEMPTS: usize = 3;

impl Node {
    /// Writes to the volume under this leader's token.
    pub(super) async fn deliver(&self, link: &mut Link, write: Undelivered) -> Reply {
        let Undelivered { token, id, value } = write;
        sleep(Duration::from_millis(self.config.work_ms)).await;
        // Deliberate mistake: leadership is not checked again after the work.
        if !self.config.has(Mistake::CheckBeforePause) && !self.may_deliver(token) {
            return Reply::NotLeader { leader: self.core().leader.clone() };
        }
        // Even a correct leader can be paused between its last check and the write.
        sleep(Duration::from_millis(self.config.queue_ms)).await;
        let request = Request::VolumeWrite { token, id, value, grant: LEADER.into() };
        match link.call(&request, VOLUME_LIMIT).await {
            Ok(Reply::Ok { .. }) => self.done(token, Value::Null),
            Ok(Reply::Stale { token: newer }) => {
                self.learned_stale(newer);
                Reply::Stale { token: newer }
            }
            Ok(reply) => reply,
            Err(CallError::NotSent(why)) => Reply::Fail { error: why },
            Err(CallError::NoAnswer(why)) => Reply::Info { error: why },
        }
    }

    fn may_deliver(&self, token: u64) -> bool {
        match self.config.on_stale {
            OnStale::Disconnect => self.core().leads() == Some(token),
            // A silent leader also delivers writes that it acknowledged in an earlier term.
            OnStale::Silent => self.core().leads().is_some(),
        }
    }

    /// Delivers already acknowledged writes, in order.
    pub(super) async fn deliver_later(self: Arc<Self>) {
        let mut link = Link::new(self.config.volume, &self.config.name);
        loop {
            let first =
                self.wait_for(self.config.term(), |core| core.undelivered.front().cloned()).await;
            let Some(first) = first else { continue };
            match self.deliver(&mut link, first.clone()).await {
                Reply::Ok { .. } | Reply::Stale { .. } => {
                    // The queue may have been cleared if the node was deposed meanwhile.
                    let mut core = self.core();
                    if core.undelivered.front().is_some_and(|front| front.id == first.id) {
                        core.undelivered.pop_front();
                    }
                }
                _ => sleep(self.config.heartbeat()).await,
            }
        }
    }

    /// Returns the id of the latest volume write, including undelivered ones.
    pub(super) async fn get(&self, link: &mut Link) -> Reply {
        let Some(token) = self.core().leads() else { return self.not_leader() };
        if let Some(last) = self.core().undelivered.back() {
            return self.done(token, last.id.clone().into());
        }
        let read = link.call(&Request::VolumeRead { grant: LEADER.into() }, VOLUME_LIMIT).await;
        match read {
            Ok(Reply::Ok { value, .. }) if self.core().leads() == Some(token) => {
                self.done(token, value)
            }
            Ok(Reply::Ok { .. }) => self.not_leader(),
            Ok(reply) => reply,
            Err(error) => Reply::fail(error.to_string()),
        }
    }

    /// Calls the external service, retrying on timeouts.
    pub(super) async fn perform(&self, link: &mut Link, id: String, value: Value) -> Reply {
        let Some(token) = self.core().leads() else { return self.not_leader() };
        // The leader can be paused between the check and the call.
        sleep(Duration::from_millis(self.config.queue_ms)).await;
        let request = Request::Perform { token, id, value };
        let mut sent = false;
        let mut last = String::new();
        for _ in 0..PERFORM_ATTEMPTS {
            match link.call(&request, PERFORM_LIMIT).await {
                Ok(Reply::Ok { value, .. }) => return self.done(token, value),
                Ok(reply) => return reply,
                Err(CallError::NotSent(why)) => last = why,
                Err(CallError::NoAnswer(why)) => (sent, last) = (true, why),
            }
        }
        if sent { Reply::info(last) } else { Reply::fail(last) }
    }
}
