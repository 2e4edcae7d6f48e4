//! Sharing the inspections of many faults. A scenario has one nemesis for each of its injections,
//! and before it begins, all of them ask every node the same few questions.

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use deposed_core::{
    Cluster, Command, FaultContext, LineChannel, MachineControl, Node, Output, Remote, RemoteError,
};
use tokio::sync::{Mutex, OnceCell};

/// Returns a context whose nodes run each idempotent script only once, and repeat its output. It is
/// for one round of inspections, during which nothing changes.
pub(crate) fn memoized(cx: &FaultContext) -> FaultContext {
    let wrap = |remote: &Arc<dyn Remote>| -> Arc<dyn Remote> {
        Arc::new(Memoized { remote: remote.clone(), outputs: Mutex::default() })
    };
    let cluster = Cluster::new(cx.cluster.remotes().iter().map(wrap).collect());
    FaultContext { cluster, ..cx.clone() }
}

struct Memoized {
    remote: Arc<dyn Remote>,
    outputs: Mutex<HashMap<String, Arc<OnceCell<Output>>>>,
}

#[async_trait]
impl Remote for Memoized {
    fn node(&self) -> &Node {
        self.remote.node()
    }

    fn machine_control(&self) -> Option<&dyn MachineControl> {
        self.remote.machine_control()
    }

    async fn exec(&self, command: Command) -> Result<Output, RemoteError> {
        if !command.idempotent || !command.stdin.is_empty() {
            return self.remote.exec(command).await;
        }
        let output = self.outputs.lock().await.entry(command.script.clone()).or_default().clone();
        output.get_or_try_init(|| self.remote.exec(command)).await.cloned()
    }

    async fn upload(&self, bytes: &[u8], to: &str, mode: u32) -> Result<(), RemoteError> {
        self.remote.upload(bytes, to, mode).await
    }

    async fn open_channel(&self, script: &str) -> Result<Box<dyn LineChannel>, RemoteError> {
        self.remote.open_channel(script).await
    }
}
