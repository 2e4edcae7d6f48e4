//! The controller's side of the [claims](deposed_agent::claim) on a cluster's nodes.
//!
//! A run takes a [`Claim`], and reaches its nodes only through it. The agents then refuse the run's requests
//! once it has a successor. Two things do not pass through an agent: the clients' operations, and the
//! power of machines. These go ahead only while the claim has been [confirmed](Standing) a moment ago.
//!
//! A command that makes several runs keeps the nodes between them with a [`Hold`].

mod claimant;
mod client_watchdog;
mod clients;
mod hold;
mod remote;
mod standing;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) use claimant::{CLAIM_VARIABLE, claimant, describe, is_inherited};
use deposed_agent::claim::{Claimant, Claims, ReleaseClaim, TakeClaim};
use deposed_core::{ClientFactory, Cluster, Remote, RemoteError};
use futures_util::future::join_all;
pub(crate) use hold::Hold;
pub(crate) use standing::CONFIRMATION_LASTS;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::clients::ClaimedClients;
use self::remote::ClaimedRemote;
use self::standing::Standing;

/// The pause between two renewals.
const RENEWAL_PAUSE: Duration = Duration::from_secs(2);
/// The time for which a release waits for a node. The claim on one that is unreachable runs out.
const RELEASE_TIME: Duration = Duration::from_secs(5);

/// The claim of one run on all nodes of a cluster. It is renewed until it is dropped.
pub(crate) struct Claim {
    cluster: Cluster,
    claimant: Claimant,
    standing: Arc<Standing>,
    /// Whether it has overruled a command that may still be running.
    pub(crate) has_overruled: bool,
    _renewal: JoinSet<()>,
}

/// A handle on a [`Claim`], for commands to an orchestrator, which pass through no agent.
pub(crate) struct ClaimCheck(Arc<Standing>);

impl ClaimCheck {
    /// Fails unless the claim has been confirmed a moment ago.
    pub(crate) async fn ensure_confirmed(&self) -> anyhow::Result<()> {
        if !self.0.is_confirmed() {
            self.0.renew().await?;
        }
        anyhow::ensure!(
            self.0.is_confirmed(),
            "no host confirms that this run still has its claim"
        );
        Ok(())
    }
}

/// The reason why a cluster could not be claimed.
#[derive(Debug)]
pub(crate) enum Unclaimed {
    /// Others have this node.
    InUse(String, Claims),
    Unreachable(RemoteError),
}

impl fmt::Display for Unclaimed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InUse(node, claims) => {
                write!(
                    f,
                    "{node} is {}; wait for that, or see `deposed heal --help`",
                    describe(claims)
                )
            }
            Self::Unreachable(error) => error.fmt(f),
        }
    }
}

impl Claim {
    /// Claims all nodes, or none.
    pub(crate) async fn take(
        cluster: &Cluster,
        claimant: Claimant,
        is_forced: bool,
    ) -> Result<Self, Unclaimed> {
        let run = format!("{:016x}", rand::random::<u64>());
        let request = TakeClaim { claimant: claimant.clone(), run, is_forced };
        // In one order for all, so that two commands do not each get a part and both give up.
        let mut in_order = Vec::from_iter(cluster.remotes().iter().enumerate());
        in_order.sort_by_key(|(_, remote)| remote.node().addr);
        let mut tokens = vec![0; in_order.len()];
        let mut has_overruled = false;
        for (index, remote) in in_order {
            let taken = remote.ask(request.clone()).await.map_err(Unclaimed::Unreachable).and_then(
                |taken| {
                    has_overruled |=
                        taken.rivals.live.is_some() || taken.rivals.unreadable_until.is_some();
                    taken.token.ok_or_else(|| {
                        Unclaimed::InUse(remote.node().name.to_string(), taken.rivals)
                    })
                },
            );
            match taken {
                Ok(token) => tokens[index] = token,
                Err(reason) => {
                    // A night keeps its other nodes while one is unreachable.
                    if matches!(reason, Unclaimed::InUse(..)) || !is_inherited() {
                        release(cluster, &claimant).await;
                    }
                    return Err(reason);
                }
            }
        }
        let standing = Arc::new(Standing::new(
            &claimant,
            cluster.remotes().iter().cloned().zip(tokens).collect(),
        ));
        let claimed =
            |index| Arc::new(ClaimedRemote::new(Arc::clone(&standing), index)) as Arc<dyn Remote>;
        let cluster = Cluster::new((0..cluster.remotes().len()).map(claimed).collect());
        let mut renewal = JoinSet::new();
        let renewed = Arc::clone(&standing);
        renewal.spawn(async move {
            while renewed.renew().await.is_ok() {
                sleep(RENEWAL_PAUSE).await;
            }
        });
        Ok(Self { cluster, claimant, standing, has_overruled, _renewal: renewal })
    }

    /// Returns the nodes, whose requests carry the claim's tokens.
    pub(crate) const fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub(crate) const fn claimant(&self) -> &Claimant {
        &self.claimant
    }

    pub(crate) fn check(&self) -> ClaimCheck {
        ClaimCheck(Arc::clone(&self.standing))
    }

    /// Returns clients that act only while the claim stands.
    pub(crate) fn guard(&self, clients: Arc<dyn ClientFactory>) -> Arc<dyn ClientFactory> {
        if let Err(error) = self.standing.watch_clients() {
            tracing::warn!(
                "client programs will outlive a claim that is lost: their watchdog cannot start: {error}"
            );
        }
        Arc::new(ClaimedClients { clients, standing: Arc::clone(&self.standing) })
    }

    /// Asks every node that answers whether anybody else has had it since the claim was taken.
    pub(crate) async fn confirm(&self) -> anyhow::Result<()> {
        self.standing.confirm().await?;
        self.ensure_held()
    }

    /// Fails if the claim is known to be lost, or may have run out unnoticed.
    pub(crate) fn ensure_held(&self) -> anyhow::Result<()> {
        self.loss().map_or(Ok(()), Err)?;
        anyhow::ensure!(!self.standing.may_have_expired(), standing::MAY_HAVE_EXPIRED);
        Ok(())
    }

    /// Returns the last time at which every node is known to have been under this claim.
    pub(crate) fn confirmed_by_all(&self) -> Option<Instant> {
        self.standing.confirmed_by_all()
    }

    /// Returns whether a former holder of a node has been active under this claim.
    pub(crate) fn has_met_predecessor(&self) -> bool {
        self.standing.has_met_predecessor()
    }

    /// Returns the refusal by which the claim is known to be lost, if there has been one.
    pub(crate) fn loss(&self) -> Option<RemoteError> {
        self.standing.loss()
    }

    /// Waits until the claim is known to be lost.
    pub(crate) async fn lost(&self) {
        self.standing.lost().await;
    }

    /// Frees the nodes, unless they belong to the command that started this process.
    pub(crate) async fn release(self) {
        if !is_inherited() {
            release(&self.cluster, &self.claimant).await;
        }
    }
}

async fn release(cluster: &Cluster, claimant: &Claimant) {
    let request = || ReleaseClaim { claimant: claimant.id.clone() };
    join_all(cluster.remotes().iter().map(|remote| timeout(RELEASE_TIME, remote.ask(request()))))
        .await;
}
