//! Keeping a cluster claimed between the runs of one command.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use deposed_agent::claim::{Claimant, RenewClaim};
use deposed_core::{Cluster, Remote};
use futures_util::future::join_all;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::claimant::is_inherited;
use crate::cluster::inventory::NodeSpec;
use crate::cluster::ssh::SshRemote;

/// The pause between two renewals. A claim outlasts several that fail.
const RENEWAL_PAUSE: Duration = Duration::from_secs(5);

/// Renews the claims that the child processes of a command take, and releases them when it is dropped. It
/// takes none itself, and so never keeps anybody from a node that the command does not have.
#[derive(Debug)]
pub(crate) struct Hold {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Hold {
    pub(crate) fn new(nodes: &[NodeSpec], claimant: &Claimant) -> Self {
        let remote = |spec| Arc::new(SshRemote::new(spec, None)) as Arc<dyn Remote>;
        let cluster = Cluster::new(nodes.iter().map(remote).collect());
        let claimant = claimant.clone();
        let (stop, stopped) = oneshot::channel();
        let hold = async move {
            let renew = async |remote: &Arc<dyn Remote>| loop {
                sleep(RENEWAL_PAUSE).await;
                let _ = remote.ask(RenewClaim { claimant: claimant.id.clone() }).await;
            };
            tokio::select! {
                _ = stopped => {}
                _ = join_all(cluster.remotes().iter().map(renew)) => {}
            }
            if !is_inherited() {
                super::release(&cluster, &claimant).await;
            }
        };
        // Without a runtime, the claims run out between two runs at worst.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let thread = runtime.ok().map(|runtime| std::thread::spawn(move || runtime.block_on(hold)));
        Self { stop: Some(stop), thread }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        drop(self.stop.take());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
