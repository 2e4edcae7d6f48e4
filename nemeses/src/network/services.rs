//! The connections by which members reach each other through a Service of Kubernetes.
//!
//! ```text
//!               at the client          at the server
//! translated    client -> Service      client -> server     the client cannot tell who answers
//! masqueraded   client -> Service      host   -> server     neither can
//! ```

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::time::Duration;

use deposed_agent::network::Connection;
use deposed_agent::relay::{Connect, Connected, Disconnect};
use deposed_core::{FaultContext, ServicePort};

use super::topology::connections_on;
use super::traffic::Traffic;
use crate::kubernetes::{is_kubernetes, services_of};
use crate::{Result, members};

/// The time after its last data in which a connection counts as used. An older one may have lost its server.
const RECENT: Duration = Duration::from_secs(2);
/// The connections with which each member tries a Service. One that leads back to it is always masqueraded.
const TRIES: usize = 8;
const CONNECT_TIME: Duration = Duration::from_millis(500);

/// The addresses of the Services that lead to members.
#[derive(Default)]
pub(super) struct Services(BTreeSet<SocketAddr>);

/// A member's connection to one of them.
pub(super) struct ServiceConnection {
    pub(super) client: String,
    /// The client's end.
    pub(super) end: Connection,
    /// The member that has the other end, and its port, if it sees the client's address.
    pub(super) server: Option<(String, u16)>,
}

impl Services {
    pub(super) async fn find(cx: &FaultContext) -> Result<Self> {
        let Some(orchestrator) = cx.cluster.orchestrator().filter(|one| is_kubernetes(&***one))
        else {
            return Ok(Self::default());
        };
        let placements = orchestrator.placements().borrow().clone();
        let addresses = placements.into_values().flat_map(|one| one.addresses).collect();
        Ok(Self(services_of(&**orchestrator, &addresses).await?))
    }

    /// Finds one that masquerades the members, by connecting to each. The store's own connections may be too short to
    /// be seen.
    pub(super) async fn find_masquerading(&self, cx: &FaultContext) -> Result<Option<SocketAddr>> {
        for &service in &self.0 {
            let mut opened = Vec::new();
            for remote in cx.cluster.remotes() {
                for _ in 0..TRIES {
                    let id = RandomState::new().hash_one(service);
                    let connect = Connect { id, to: service, within: CONNECT_TIME };
                    if !matches!(remote.ask(connect).await, Ok(Connected::Yes)) {
                        break;
                    }
                    opened.push((remote, id));
                }
            }
            let hides = Self([service].into()).hides_clients(cx).await;
            for (remote, id) in opened {
                remote.ask(Disconnect(id)).await?;
            }
            if hides? {
                return Ok(Some(service));
            }
        }
        Ok(None)
    }

    /// Returns whether no server sees the address of several members that have connections. One may be its own server.
    async fn hides_clients(&self, cx: &FaultContext) -> Result<bool> {
        let clients = self.connections(cx, &Traffic::default()).await?;
        // The server's port may be any, such as a sidecar's, so its end is found by the client's.
        let ports = clients.iter().map(|one| ServicePort::Tcp(one.end.local.port())).collect();
        let connections = self.connections(cx, &Traffic(ports)).await?;
        let mut hidden = BTreeSet::from_iter(connections.iter().map(|one| &one.client));
        for seen in connections.iter().filter(|one| one.server.is_some()) {
            hidden.remove(&seen.client);
        }
        Ok(hidden.len() > 1)
    }

    /// Lists the members' connections to them.
    pub(super) async fn connections(
        &self,
        cx: &FaultContext,
        store: &Traffic,
    ) -> Result<Vec<ServiceConnection>> {
        if self.0.is_empty() {
            return Ok(Vec::new());
        }
        let mut ports = store.0.clone();
        ports.extend(self.0.iter().map(|service| ServicePort::Tcp(service.port())));
        let mut nodes = cx.node_names();
        nodes.retain(|node| members::address(cx, node).is_ok());
        let by_node = connections_on(cx, &nodes, &Traffic(ports)).await?;
        let ends = by_node
            .into_iter()
            .flat_map(|(node, ends)| ends.into_iter().map(move |end| (node.clone(), end)));
        Ok(self.pair(ends.collect()))
    }

    fn pair(&self, ends: Vec<(String, Connection)>) -> Vec<ServiceConnection> {
        let (clients, servers): (Vec<_>, Vec<_>) =
            ends.into_iter().partition(|(_, end)| self.0.contains(&end.peer));
        let with_server = |(client, end): (String, Connection)| {
            let server = servers.iter().find(|(_, other)| other.peer == end.local);
            let server = server.map(|(node, other)| (node.clone(), other.local.port()));
            ServiceConnection { client, end, server }
        };
        clients.into_iter().map(with_server).collect()
    }
}

impl ServiceConnection {
    /// Says that the connection gets past rules on addresses, if it does and has been used in some time or just before.
    pub(super) fn masquerade(&self, time: Duration) -> Option<String> {
        let is_used = self.end.last_received.is_some_and(|age| age < time.max(RECENT));
        (self.server.is_none() && is_used).then(|| {
            format!(
                "{} reaches a member through the Service {}, which hides both addresses",
                self.client, self.end.peer
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_masqueraded_if_no_member_sees_its_source() {
        let end = |node: &str, local: &str, peer: &str| {
            let [local, peer] = [local, peer].map(|text| text.parse().unwrap());
            (
                node.to_owned(),
                Connection { local, peer, last_received: Some(Duration::ZERO), has_sent: true },
            )
        };
        let services = Services(["10.96.0.5:80".parse().unwrap()].into());
        for (seen_as, server) in
            [("10.1.0.2:500", Some(("b".into(), 70))), ("192.168.0.1:933", None)]
        {
            let paired = services.pair(vec![
                end("a", "10.1.0.2:500", "10.96.0.5:80"),
                end("b", "10.2.0.2:70", seen_as),
            ]);
            assert_eq!(paired[0].server, server);
            assert_eq!(paired[0].masquerade(Duration::ZERO).is_some(), server.is_none());
        }
    }
}
