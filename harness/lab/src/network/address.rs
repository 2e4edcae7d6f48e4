//! Node names and addresses. They are the same in every lab, since each lab has a private network.

use std::net::Ipv4Addr;

/// Most nodes a lab may have; names are `n1` to `n16`.
pub const MAX_NODES: u8 = 16;

/// The controller's address on the bridge.
pub(crate) const CONTROLLER_V4: Ipv4Addr = Ipv4Addr::new(10, 73, 0, 254);

/// An address on the bridge that nothing has, for stores that move a virtual IP.
pub const SPARE_V4: Ipv4Addr = Ipv4Addr::new(10, 73, 0, 200);

/// The nodes' default gateway. Nothing has this address, so no packet gets beyond the bridge.
pub(crate) const GATEWAY_V4: Ipv4Addr = Ipv4Addr::new(10, 73, 0, 253);

/// The name of every node's network interface.
pub const NODE_INTERFACE: &str = "eth0";

/// Prefix length of the IPv4 network.
pub(crate) const PREFIX_V4: u8 = 24;

/// Address of node `index` (1-based).
pub const fn node_v4(index: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 73, 0, index)
}

/// Name of node `index` (1-based); also its host name and the name of its port on the bridge.
pub(crate) fn node_name(index: u8) -> String {
    format!("n{index}")
}
