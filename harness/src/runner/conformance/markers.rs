//! Writing [markers](Marker), and looking for them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use deposed_core::{Client, ClientError, Invocation, Node};
use deposed_history::Value;
use deposed_workloads::client::Marker;

use super::client::ReplacedClient;
use super::{Subject, insist, leaders_first};

impl Subject {
    /// Returns a new marker, unless the client's operations allow none.
    pub(super) fn marker(&self) -> Option<Marker> {
        Marker::new(
            self.deployment.system.supports(),
            self.next_marker.fetch_add(1, Ordering::Relaxed),
        )
    }

    pub(super) fn client_of(&self, node: &Node) -> ReplacedClient {
        ReplacedClient::new(Arc::clone(&self.clients), node, self.op_timeout)
    }

    /// Returns the nodes that serve clients, the leaders first.
    pub(super) async fn client_nodes(&self) -> Vec<Node> {
        leaders_first(self.deployment.client_nodes(), &self.leaders().await)
    }

    /// Writes a marker through any node that takes it, and returns that node.
    pub(super) async fn write(&self, marker: &Marker) -> Result<Node, String> {
        let round = async || self.write_through(&self.client_nodes().await, marker).await;
        insist(self.election_limit(), round).await
    }

    /// Tries once to write a marker through each of `nodes`, and returns the first that takes it.
    pub(super) async fn write_through(
        &self,
        nodes: &[Node],
        marker: &Marker,
    ) -> Result<Node, String> {
        let mut errors = Vec::new();
        for node in nodes {
            match self.client_of(node).invoke(&marker.write).await {
                Ok(_) => return Ok(node.clone()),
                Err(error) => errors.push(format!("{}: {error}", node.name)),
            }
        }
        Err(format!("cannot write: {}", errors.join("; ")))
    }

    /// Removes from `missing` the markers that a client can read. Stops at the first read that fails.
    pub(super) async fn look_for(
        &self,
        missing: &mut Vec<Marker>,
        client: &mut ReplacedClient,
    ) -> Result<(), ClientError> {
        if missing.iter().any(Marker::is_queued) {
            return self.drain(missing, client).await;
        }
        let mut reads = Vec::from_iter(missing.iter().map(|marker| marker.read.clone()));
        // One read of a set or a stream shows all.
        reads.dedup();
        for read in reads {
            let result = client.invoke(&read).await?;
            missing.retain(|marker| marker.read != read || !marker.is_in(&result));
        }
        Ok(())
    }

    /// Takes elements from the queue until none is missing, or one comes again, or it is empty.
    async fn drain(
        &self,
        missing: &mut Vec<Marker>,
        client: &mut ReplacedClient,
    ) -> Result<(), ClientError> {
        let mut seen = vec![Value::Nil];
        while let Some(next) = missing.first() {
            let element = client.invoke(&next.read).await?;
            missing.retain(|marker| !marker.is_in(&element));
            if element != Value::Nil && self.deployment.system.supports().contains("ack") {
                client.invoke(&Invocation::new("ack", element.clone())).await?;
            }
            if seen.contains(&element) {
                break;
            }
            seen.push(element);
        }
        Ok(())
    }
}
