//! One node's part of a partition: firewall rules that block packets from given addresses.
//!
//! The rules live in a dedicated nftables table or iptables chain, which is entered before the
//! host's rules from the input and forward hooks (the latter covers containers). Filtering by source
//! on the receiver also blocks multicast, and lets each direction of a link be cut separately.

mod iptables;
mod nft;
mod rule;

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{AgentError, Observation, Primitive, Result, StateDir};

/// A node's packet filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Backend {
    /// nftables: one `inet` table, created in one transaction.
    Nft,
    /// The fallback: a chain in the `filter` table of iptables and ip6tables.
    Iptables,
}

/// SSH traffic of the controller that must pass although its source is blocked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SshExemption {
    /// The controller's packets to this node's sshd.
    ToSshd {
        /// The controller's address.
        from: IpAddr,
        /// The port of this node's sshd.
        port: u16,
    },
    /// Replies from a peer's sshd, when the controller runs on this node.
    FromSshd {
        /// The peer's address.
        from: IpAddr,
        /// The port of the peer's sshd.
        port: u16,
    },
}

impl SshExemption {
    /// Returns the source address, the iptables port option and the port.
    pub(crate) const fn parts(self) -> (IpAddr, &'static str, u16) {
        match self {
            Self::ToSshd { from, port } => (from, "dport", port),
            Self::FromSshd { from, port } => (from, "sport", port),
        }
    }
}

/// The treatment of a blocked packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BlockAction {
    /// Discard it silently.
    Drop,
    /// Answer TCP with a reset and everything else with "port unreachable".
    Reject,
}

/// A TCP or UDP port. It matches packets with this source or destination port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Port {
    /// The protocol.
    pub protocol: Protocol,
    /// The port number.
    pub number: u16,
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.protocol.as_str(), self.number)
    }
}

/// A transport protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

impl Protocol {
    /// Returns `tcp` or `udp`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }
}

/// An Ethernet address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Mac(pub [u8; 6]);

impl Mac {
    /// Parses six hexadecimal bytes separated by colons.
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = text.split(':').map(|byte| u8::from_str_radix(byte, 16).ok());
        Some(Self(bytes.collect::<Option<Vec<u8>>>()?.try_into().ok()?))
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

/// Addresses that may move between nodes during a cut, such as a virtual IP.
///
/// Two nodes may even hold one at the same time, so its packets are judged by the Ethernet address
/// that they come from. Those that arrive through a router are judged by [`Cut::sources`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roaming {
    /// The addresses.
    pub addresses: BTreeSet<IpAddr>,
    /// The interfaces of the nodes that are cut off.
    pub blocked: BTreeSet<Mac>,
    /// The interfaces of the other nodes.
    pub open: BTreeSet<Mac>,
}

/// Blocks packets from some source addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    /// The packet filter to use.
    pub backend: Backend,
    /// The chain, `DEPOSED` or `DEPOSED-SUFFIX`. The nftables table has this name in lower case.
    pub chain: String,
    /// The traffic that always passes.
    pub exemptions: BTreeSet<SshExemption>,
    /// The blocked addresses.
    pub sources: BTreeSet<IpAddr>,
    /// The exceptions to `sources` for addresses that move.
    pub roaming: Roaming,
    /// The treatment of blocked packets.
    pub action: BlockAction,
    /// The store's ports. Each gets its own rules, whose counters show the store's traffic.
    pub ports: BTreeSet<Port>,
    /// The store's IP protocols without ports, such as 112 for VRRP. Each gets its own rule too.
    pub ip_protocols: BTreeSet<u8>,
    /// Whether to block all other traffic from the sources too.
    pub all_traffic: bool,
}

/// The undo record of a [`Cut`]: the location of its rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleSet {
    backend: Backend,
    chain: String,
    /// The netfilter queue that gets the packets which would be dropped.
    queue: Option<u16>,
}

impl RuleSet {
    /// Makes the rules queue packets rather than drop them, which only the iptables backend can.
    pub(crate) fn with_queue(self, queue: u16) -> Self {
        Self { backend: Backend::Iptables, queue: Some(queue), ..self }
    }

    fn table(&self) -> String {
        self.chain.to_lowercase()
    }

    /// Adds or removes the jumps into the rules, which keep their counters.
    pub(crate) fn set_enabled(&self, enabled: bool) -> Result<()> {
        match self.backend {
            Backend::Nft => nft::set_enabled(self, enabled),
            Backend::Iptables => iptables::set_enabled(self, enabled),
        }
    }

    fn observe(&self, expected: bool) -> Result<Observation> {
        let present = match self.backend {
            Backend::Nft => nft::exists(self)?,
            Backend::Iptables => iptables::exists(self),
        };
        let summary =
            format!("the firewall rules are {}", if present { "present" } else { "absent" });
        Ok(Observation { holds: present == expected, summary, figures: json!({}) })
    }
}

impl Primitive for Cut {
    type Undo = RuleSet;

    fn plan(&self, _: &StateDir) -> Result<RuleSet> {
        let is_suffix =
            |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_uppercase());
        if self.chain != "DEPOSED" && !self.chain.strip_prefix("DEPOSED-").is_some_and(is_suffix) {
            return Err(AgentError::new(
                "add firewall rules",
                format!("the chain {:?} does not belong to deposed", self.chain),
            ));
        }
        Ok(RuleSet { backend: self.backend, chain: self.chain.clone(), queue: None })
    }

    fn apply(&self, rules: &RuleSet) -> Result<()> {
        match rules.backend {
            Backend::Nft => nft::apply(self, rules),
            Backend::Iptables => iptables::apply(self, rules),
        }
    }

    /// The controller reads the counters itself.
    fn prove(&self, rules: &RuleSet) -> Result<Observation> {
        rules.observe(true)
    }

    fn undo(rules: &RuleSet) -> Result<()> {
        match rules.backend {
            Backend::Nft => nft::undo(rules)?,
            Backend::Iptables => iptables::undo(rules),
        }
        Ok(())
    }

    fn prove_undone(rules: &RuleSet) -> Result<Observation> {
        rules.observe(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn cut() -> Cut {
        let [v4, v6] = ["10.0.0.2", "fd00::2"].map(|ip| ip.parse().unwrap());
        Cut {
            backend: Backend::Iptables,
            chain: "DEPOSED".into(),
            exemptions: [
                SshExemption::ToSshd { from: v4, port: 2222 },
                SshExemption::FromSshd { from: v6, port: 22 },
            ]
            .into(),
            sources: [v4, v6].into(),
            action: BlockAction::Drop,
            ports: [].into(),
            roaming: Roaming::default(),
            ip_protocols: [].into(),
            all_traffic: true,
        }
    }

    #[test]
    fn foreign_chains_are_refused() {
        let plan = |chain: &str| Cut { chain: chain.into(), ..cut() }.plan(&StateDir::default());
        for chain in ["INPUT", "DEPOSED-", "DEPOSED x", "DEPOSED-X -j", "deposed", ""] {
            assert!(plan(chain).is_err(), "{chain}");
        }
        assert!(plan("DEPOSED-FLAP").is_ok());
    }
}
