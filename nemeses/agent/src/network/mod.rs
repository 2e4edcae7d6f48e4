//! Network faults: partitions and degraded links. All of them select packets with iptables, which
//! is a front end to nftables on current distributions.

mod chain;
pub(crate) mod cut;
mod inspection;
mod ping;
pub(crate) mod queue;

pub(crate) use cut::remove_stray_rules;
pub use inspection::{
    Firewall, InspectFirewall, Interface, ListConnections, ListInterfaces, ListListeners,
    ListRules, Listener,
};
pub use ping::Ping;

pub use crate::sys::sockets::Connection;
