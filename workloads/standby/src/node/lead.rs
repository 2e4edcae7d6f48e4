//! Leader election, and lease renewal with the observer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Node;
use crate::{Clock, Failover, Link, Reply, Request};

/// The timeout of a renewal, in lease terms. Replies are delayed on purpose.
const RENEWAL_TERMS: u32 = 3;

/// The time between records of a running term. A leader that is killed, or that still leads when
/// its log is collected, never records the end of its term.
const LOG_INTERVAL: Duration = Duration::from_millis(500);

impl Node {
    /// Runs the election or renewal loop forever.
    pub(super) async fn lead(self: Arc<Self>) {
        let mut observer = Link::new(self.config.observer, &self.config.name);
        let mut logged = Instant::now();
        loop {
            match self.config.failover {
                Failover::Quorum => self.campaign_if_needed().await,
                Failover::Timeout | Failover::Lease => self.renew(&mut observer).await,
            }
            // Expired read leases may unblock commits.
            self.change(|core| core.advance());
            if logged.elapsed() >= LOG_INTERVAL {
                self.core().log_leadership();
                logged = Instant::now();
            }
        }
    }

    /// Renews the leader lease with the observer.
    async fn renew(&self, observer: &mut Link) {
        let (leads, token, asked) = {
            let core = self.core();
            (core.is_leader(), core.term(), core.lease.request_time())
        };
        if !leads {
            let limit = self.config.heartbeat();
            self.wait_for(limit, |core| core.is_leader().then_some(())).await;
            return;
        }
        let request = Request::Renewal { node: self.config.name.clone(), token };
        match observer.call(&request, self.config.term() * RENEWAL_TERMS).await {
            Ok(Reply::Granted { until_ms }) => {
                {
                    let mut core = self.core();
                    if core.is_leader() && core.term() == token {
                        core.lease.renew(asked, until_ms);
                    }
                }
                sleep(self.config.renewal_pause()).await;
            }
            Ok(Reply::Stale { token }) => {
                self.learned_stale(token);
                sleep(self.config.heartbeat()).await;
            }
            _ => sleep(self.config.heartbeat()).await,
        }
    }

    /// Starts an election if the election timeout has passed.
    async fn campaign_if_needed(&self) {
        let heartbeat = self.config.heartbeat();
        sleep(heartbeat / 4).await;
        let Some(term) = self.core().next_term(self.config.term() + self.jitter()) else {
            return;
        };
        // The pre-vote keeps a partitioned node from disrupting a healthy leader.
        if !self.request_votes(term, true).await {
            return sleep(heartbeat).await;
        }
        if self.change(|core| core.campaign(term)) && self.request_votes(term, false).await {
            self.change(|core| core.elected(term));
        }
    }

    /// Returns the jitter of the election timeout, which avoids split votes.
    fn jitter(&self) -> Duration {
        let rank = self.config.nodes.iter().position(|peer| peer.name == self.config.name);
        let random = Clock::Monotonic.now().subsec_nanos() % 1000;
        let heartbeat = self.config.heartbeat();
        heartbeat * u32::try_from(rank.unwrap_or(0)).unwrap_or(0) + heartbeat * random / 1000
    }

    /// Whether a majority votes, or would vote, for this node.
    async fn request_votes(&self, term: u64, pre_vote: bool) -> bool {
        let (last_term, last_index) = self.core().end();
        let candidate = self.config.name.clone();
        let request = Request::Vote { term, candidate, last_index, last_term, pre_vote };
        let mut asked = JoinSet::new();
        for peer in self.config.others() {
            let mut link = Link::new(peer.addr, &self.config.name);
            let request = request.clone();
            let limit = self.config.heartbeat() * 2;
            asked.spawn(async move { link.call(&request, limit).await });
        }
        let mut votes = 1;
        while votes < self.config.majority()
            && let Some(reply) = asked.join_next().await
        {
            if let Ok(Ok(Reply::Voted { granted: true, .. })) = reply {
                votes += 1;
            }
        }
        votes >= self.config.majority()
    }
}
