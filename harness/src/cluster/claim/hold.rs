//! Keeping a cluster claimed between the runs of one command.

use std::sync::Arc;
use std::time::Duration;

use deposed_agent::claim::{Claimant, ReadClaim, RenewClaim};
use deposed_core::{Cluster, Remote};
use futures_util::future::join_all;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::claimant::{describe, is_inherited};
use super::{Claim, Unclaimed};
use crate::cluster::inventory::NodeSpec;
use crate::cluster::ssh::SshRemote;

/// The pause between two renewals. A claim outlasts several that fail.
const RENEWAL_PAUSE: Duration = Duration::from_secs(5);
/// The time for which a node's answer is awaited. A run deals with one that gives none.
const ANSWER_TIME: Duration = Duration::from_secs(10);

/// Claims a cluster for the child processes of a command, renews that claim, and releases it when it is dropped.
pub(crate) struct Hold {
    cluster: Cluster,
    claimant: Claimant,
    renewals: JoinSet<()>,
    runtime: Runtime,
}

impl Hold {
    /// Refers to a cluster, without connecting to it.
    pub(crate) fn new(nodes: &[NodeSpec], claimant: &Claimant) -> std::io::Result<Self> {
        let remote = |spec| Arc::new(SshRemote::new(spec, None)) as Arc<dyn Remote>;
        Ok(Self {
            cluster: Cluster::new(nodes.iter().map(remote).collect()),
            claimant: claimant.clone(),
            renewals: JoinSet::new(),
            runtime: Builder::new_multi_thread().worker_threads(1).enable_all().build()?,
        })
    }

    pub(crate) fn is_taken(&self) -> bool {
        !self.renewals.is_empty()
    }

    /// Claims the nodes that answer. No run of the command may be using them.
    ///
    /// # Errors
    /// The claims of others on one of the nodes, in words.
    pub(crate) fn take(&mut self) -> Result<(), String> {
        self.runtime.block_on(self.claim()).inspect_err(|_| self.release())?;
        self.renewals = JoinSet::new();
        for remote in self.cluster.remotes() {
            let (remote, claimant) = (Arc::clone(remote), self.claimant.id.clone());
            let renew = async move {
                loop {
                    sleep(RENEWAL_PAUSE).await;
                    let _ = remote.ask(RenewClaim { claimant: claimant.clone() }).await;
                }
            };
            self.renewals.spawn_on(renew, self.runtime.handle());
        }
        Ok(())
    }

    async fn claim(&self) -> Result<(), String> {
        let remotes = self.cluster.remotes();
        // All are asked first, since a node that its holder has just rebooted seems free.
        let answers =
            join_all(remotes.iter().map(|remote| timeout(ANSWER_TIME, remote.ask(ReadClaim))))
                .await;
        let mut reachable = Vec::new();
        for (remote, answer) in remotes.iter().zip(answers) {
            let Ok(Ok(claims)) = answer else { continue };
            let rivals = claims.against(&self.claimant);
            if !rivals.is_empty() {
                return Err(format!("{} is {}", remote.node().name, describe(&rivals)));
            }
            reachable.push(Arc::clone(remote));
        }
        match Claim::take(&Cluster::new(reachable), self.claimant.clone(), false).await {
            Err(Unclaimed::InUse(node, rivals)) => Err(format!("{node} is {}", describe(&rivals))),
            Ok(_) | Err(Unclaimed::Unreachable(_)) => Ok(()),
        }
    }

    pub(crate) fn release(&mut self) {
        if !std::mem::take(&mut self.renewals).is_empty() && !is_inherited() {
            self.runtime.block_on(super::release(&self.cluster, &self.claimant));
        }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.release();
    }
}
