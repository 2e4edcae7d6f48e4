//! Sharing the inspections of many faults. A scenario has one nemesis for each of its injections,
//! and before it begins, all of them ask every node the same few questions.

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use deposed_agent::RequestKind;
use deposed_core::{Call, Cluster, FaultContext, MachineControl, Node, Remote, RemoteError};
use serde_json::value::RawValue;
use tokio::sync::{Mutex, OnceCell};

/// Returns a context whose nodes answer each request that reads only once, and repeat the reply. It is
/// for one round of inspections, during which nothing changes.
pub(crate) fn memoized(cx: &FaultContext) -> FaultContext {
    let wrap = |remote: &Arc<dyn Remote>| -> Arc<dyn Remote> {
        Arc::new(Memoized { remote: remote.clone(), replies: Mutex::default() })
    };
    let mut cluster = Cluster::new(cx.cluster.remotes().iter().map(wrap).collect());
    if let Some(orchestrator) = cx.cluster.orchestrator() {
        cluster = cluster.with_orchestrator(orchestrator.clone());
    }
    FaultContext { cluster, ..cx.clone() }
}

type LazyReply = Arc<OnceCell<Box<RawValue>>>;

struct Memoized {
    remote: Arc<dyn Remote>,
    replies: Mutex<HashMap<String, LazyReply>>,
}

#[async_trait]
impl Remote for Memoized {
    fn node(&self) -> &Node {
        self.remote.node()
    }

    fn machine_control(&self) -> Option<&dyn MachineControl> {
        self.remote.machine_control()
    }

    async fn send(&self, call: Call) -> Result<Box<RawValue>, RemoteError> {
        if call.kind != RequestKind::Read {
            return self.remote.send(call).await;
        }
        let key = format!("{} {}", call.name, call.body);
        let reply = self.replies.lock().await.entry(key).or_default().clone();
        reply.get_or_try_init(|| self.remote.send(call)).await.cloned()
    }

    fn disconnect(&self) {
        self.remote.disconnect();
    }
}
