//! Network faults: cuts, and the entries of the table of links. All select packets with iptables, which
//! is a front end to nftables on current distributions.

mod chain;
pub(crate) mod cut;
mod inspection;
pub(crate) mod links;
mod ping;

pub use chain::chain_name;
pub(crate) use chain::remove_stray_rules;
pub use cut::Network;
pub use inspection::{
    Firewall, InspectFirewall, Interface, ListConnections, ListInterfaces, ListListeners,
    ListRules, Listener,
};
pub use links::forwarder::forward;
pub use ping::{Handshake, Ping};

pub use crate::sys::sockets::Connection;
