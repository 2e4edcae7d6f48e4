//! The description of one node's client, from which it can be started in either location.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use deposed_core::{ClientKind, MemberNames, Node, OpSet, ServiceRoute};

/// The `[client]` section of a `system.toml`, rendered for one node.
#[derive(Debug, Clone)]
pub struct ClientSpec {
    /// The implementation.
    pub source: ClientSource,
    /// The node that the client connects to.
    pub node: Node,
    /// All nodes of the cluster.
    pub nodes: Vec<Node>,
    /// The rendered `client.settings`.
    pub settings: BTreeMap<String, String>,
    /// The operations that the system declares, and the status queries that it asks a program for. A
    /// program must support all of them.
    pub supports: OpSet,
    /// The time allowed for one operation.
    pub op_timeout: Duration,
    /// The other names of the nodes, if they are members of a store in containers.
    pub member_names: Option<MemberNames>,
}

impl ClientSpec {
    /// Returns the route of a client that connects to `addr`, if that leads to a Service.
    pub(super) fn service_route(&self, addr: SocketAddr) -> Option<ServiceRoute> {
        let names = self.member_names.clone()?;
        (Some(addr.ip()) == self.node.client_addr).then(|| ServiceRoute {
            member: self.node.name.to_string(),
            member_addr: SocketAddr::new(self.node.addr, addr.port()),
            names,
        })
    }
}

/// The implementation of a client.
#[derive(Debug, Clone)]
pub enum ClientSource {
    /// A client compiled into this executable.
    BuiltIn {
        /// The registered client.
        kind: ClientKind,
        /// The address it connects to.
        addr: SocketAddr,
    },
    /// A program that speaks the stdio protocol.
    Program {
        /// The command on the controller.
        argv: Vec<String>,
        /// The working directory on the controller.
        dir: Option<PathBuf>,
        /// The command on the node; empty if the program cannot run there.
        on_node: Vec<String>,
        /// The file on the node that collects the program's standard error.
        log: String,
    },
}

/// Returns the timeout of one of deposed's clients, which leaves it time to classify the failure itself.
pub(crate) fn own_timeout(op_timeout: Duration) -> Duration {
    op_timeout * 4 / 5
}
