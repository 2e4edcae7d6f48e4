//! Link impairments (loss, delay, reordering and so on) and their implementation with netem.
//! Kernels without netem use [`crate::nfqueue`].

mod emulator;
mod qdisc;
mod shape;

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::SshExemption;

pub use emulator::{Netem, Outgoing, Ssh};
pub use shape::Shape;
pub(crate) use shape::{Link, Verdict};

/// The link between this node and a peer, in one direction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PeerLink {
    /// The addresses of the peer.
    pub peers: BTreeSet<IpAddr>,
    /// The impairment.
    pub shape: Shape,
    /// Exempt traffic.
    #[serde(default)]
    pub exempt: BTreeSet<SshExemption>,
}

impl PeerLink {
    /// Returns the peer's first address, for messages.
    pub(crate) fn name(&self) -> String {
        self.peers.first().map_or_else(String::new, IpAddr::to_string)
    }
}

/// Returns the first problem with a list of links.
pub(crate) fn validation_error(links: &[PeerLink]) -> Option<String> {
    if links.is_empty() || links.iter().any(|link| link.peers.is_empty()) {
        return Some("every link needs a peer address".into());
    }
    links
        .iter()
        .find_map(|link| Some(format!("{}: {}", link.name(), link.shape.validation_error()?)))
}
