//! The name and the addresses of a node.

use std::net::IpAddr;
use std::sync::Arc;

/// A node's name and addresses. The SSH address is known only to the node's [`Remote`](crate::Remote).
#[derive(Debug, Clone, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct Node {
    /// The name used in plans, histories and reports, such as `n1`.
    pub name: Arc<str>,
    /// The peer address, at which the other nodes reach this one.
    pub addr: IpAddr,
    /// The address for clients, if it differs from the peer address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_addr: Option<IpAddr>,
    /// The network interface that has the peer address, if the inventory names it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interface: Option<Arc<str>>,
    /// An unused address on the node's network, which a store may take as a virtual IP. It is never
    /// guessed, because taking an address that is in use would cut off its owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spare_addr: Option<IpAddr>,
}

impl Node {
    /// Creates a node that peers and clients reach at the same address.
    pub fn new(name: impl Into<Arc<str>>, addr: IpAddr) -> Self {
        Self { name: name.into(), addr, client_addr: None, interface: None, spare_addr: None }
    }

    /// Returns the address that clients connect to.
    pub fn client_addr(&self) -> IpAddr {
        self.client_addr.unwrap_or(self.addr)
    }
}
