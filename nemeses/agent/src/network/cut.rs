//! One node's part of a partition: firewall rules that block packets from given addresses.
//!
//! The rules are entered from the input and forward hooks (the latter covers containers). Filtering
//! by source on the receiver also blocks multicast, and lets each direction of a link be cut
//! separately. A far end that has no rules of its own is blocked in both directions.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::chain::{Chain, Family};
use crate::{Observation, Primitive, Result, ServicePort, StateDir};

/// The built-in chains from which the rules are entered. Only [`Cut::networks`] need the last.
const HOOKS: [&str; 3] = ["INPUT", "FORWARD", "OUTPUT"];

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
    /// Returns the rule that lets this traffic pass, if it belongs to `family`.
    pub(super) fn rule(self, family: Family) -> Option<String> {
        let (from, side, port) = match self {
            Self::ToSshd { from, port } => (from, "dport", port),
            Self::FromSshd { from, port } => (from, "sport", port),
        };
        family.contains(&from).then(|| format!("-s {from} -p tcp --{side} {port} -j RETURN"))
    }

    /// Returns the rule for the other direction of the same connections.
    pub(super) fn rule_for_replies(self, family: Family) -> Option<String> {
        let (to, side, port) = match self {
            Self::ToSshd { from, port } => (from, "sport", port),
            Self::FromSshd { from, port } => (from, "dport", port),
        };
        family.contains(&to).then(|| format!("-d {to} -p tcp --{side} {port} -j RETURN"))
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

/// An Ethernet address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Mac(pub [u8; 6]);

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

/// A range of addresses, such as `10.244.1.0/24`, or a single one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Network {
    /// Its first address.
    pub address: IpAddr,
    prefix_bits: u32,
}

impl Network {
    /// Returns whether an address is in the range.
    pub const fn contains(self, address: IpAddr) -> bool {
        let common_bits = match (self.address, address) {
            (IpAddr::V4(own), IpAddr::V4(other)) => {
                (own.to_bits() ^ other.to_bits()).leading_zeros()
            }
            (IpAddr::V6(own), IpAddr::V6(other)) => {
                (own.to_bits() ^ other.to_bits()).leading_zeros()
            }
            _ => return false,
        };
        common_bits >= self.prefix_bits
    }
}

impl From<IpAddr> for Network {
    fn from(address: IpAddr) -> Self {
        Self { address, prefix_bits: if address.is_ipv4() { 32 } else { 128 } }
    }
}

impl FromStr for Network {
    type Err = Box<dyn std::error::Error>;

    fn from_str(text: &str) -> std::result::Result<Self, Self::Err> {
        Ok(match text.split_once('/') {
            Some((address, bits)) => Self { address: address.parse()?, prefix_bits: bits.parse()? },
            None => text.parse::<IpAddr>()?.into(),
        })
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix_bits)
    }
}

/// Blocks packets from some source addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    /// The [name of its chain](super::chain_name). Each cut has its own, so any number can be active.
    pub chain: String,
    /// The traffic that always passes.
    pub exemptions: BTreeSet<SshExemption>,
    /// The blocked addresses.
    pub sources: BTreeSet<IpAddr>,
    /// TCP connections to those that show another address here, each as that address and this node's port.
    #[serde(default)]
    pub connections: BTreeSet<(SocketAddr, u16)>,
    /// The addresses that are blocked in both directions.
    #[serde(default)]
    pub networks: BTreeSet<Network>,
    /// The exceptions to `sources` for addresses that move.
    pub roaming: Roaming,
    /// The treatment of blocked packets.
    pub action: BlockAction,
    /// The store's ports and IP protocols. Each gets its own rules, whose counters show the store's traffic.
    pub ports: BTreeSet<ServicePort>,
    /// Whether to block all other traffic from the sources too.
    pub all_traffic: bool,
}

impl Cut {
    /// Returns the rules of one family, of which the first that matches decides: the exemptions,
    /// then for each source the store's traffic and the rest.
    fn rules(&self, family: Family) -> Vec<String> {
        let sources = Vec::from_iter(self.sources.iter().filter(|ip| family.contains(ip)));
        let networks =
            Vec::from_iter(self.networks.iter().filter(|one| family.contains(&one.address)));
        if sources.is_empty() && networks.is_empty() {
            return Vec::new();
        }
        let mut rules =
            Vec::from_iter(self.exemptions.iter().filter_map(|exemption| exemption.rule(family)));
        if !networks.is_empty() {
            rules.extend(self.exemptions.iter().filter_map(|one| one.rule_for_replies(family)));
        }
        let mut tcp = "DROP";
        let mut other = "DROP";
        if self.action == BlockAction::Reject {
            (tcp, other) = ("REJECT --reject-with tcp-reset", "REJECT");
            // When both ends reject, each must still receive the other's rejections.
            rules.push("-p tcp --tcp-flags RST RST -j RETURN".into());
            rules.push(match family {
                Family::V4 => "-p icmp --icmp-type port-unreachable -j RETURN".into(),
                Family::V6 => "-p ipv6-icmp --icmpv6-type port-unreachable -j RETURN".into(),
            });
        }

        let mut blocked = Vec::from_iter(sources.iter().map(|ip| (format!("-s {ip}"), true)));
        for network in networks {
            blocked.extend(["-s", "-d"].map(|side| (format!("{side} {network}"), true)));
        }
        for (peer, port) in self.connections.iter().filter(|(peer, _)| family.contains(&peer.ip()))
        {
            rules.push(format!(
                "-s {} -p tcp --sport {} --dport {port} -j {tcp}",
                peer.ip(),
                peer.port()
            ));
        }
        for address in self.roaming.addresses.iter().filter(|ip| family.contains(ip)) {
            let through = |mac| format!("-s {address} -m mac --mac-source {mac}");
            if self.sources.contains(address) {
                rules.extend(self.roaming.open.iter().map(|mac| through(mac) + " -j RETURN"));
                rules.push(format!("-s {address} -i lo -j RETURN"));
            } else {
                // Rules that only count are not repeated for every interface.
                let by_port = !self.all_traffic;
                blocked.extend(self.roaming.blocked.iter().map(|mac| (through(mac), by_port)));
            }
        }

        for (source, by_port) in blocked {
            for port in self.ports.iter().filter(|_| by_port) {
                let (protocol, number, target) = match port {
                    ServicePort::Tcp(number) => ("tcp", number, tcp),
                    ServicePort::Udp(number) => ("udp", number, other),
                    ServicePort::Ip(number) => {
                        rules.push(format!("{source} -p {number} -j {other}"));
                        continue;
                    }
                };
                for side in ["dport", "sport"] {
                    rules.push(format!("{source} -p {protocol} --{side} {number} -j {target}"));
                }
            }
            if self.all_traffic {
                if tcp != other {
                    rules.push(format!("{source} -p tcp -j {tcp}"));
                }
                rules.push(format!("{source} -j {other}"));
            }
        }
        rules
    }
}

impl Primitive for Cut {
    type Undo = Chain;

    fn plan(&self, _: &StateDir) -> Result<Chain> {
        let hooks = if self.networks.is_empty() { &HOOKS[..2] } else { &HOOKS[..] };
        let addresses = self.sources.iter().chain(self.networks.iter().map(|one| &one.address));
        Ok(Chain::new("filter", &self.chain, hooks)?.for_addresses(addresses))
    }

    fn apply(&self, chain: &Chain) -> Result<()> {
        chain.install(|family| self.rules(family))
    }

    /// The controller reads the counters itself.
    fn prove(&self, chain: &Chain) -> Result<Observation> {
        Ok(chain.observe(true))
    }

    fn undo(chain: &Chain) -> Result<()> {
        chain.remove();
        Ok(())
    }

    fn prove_undone(chain: &Chain) -> Result<Observation> {
        Ok(chain.observe(false))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cut() -> Cut {
        let [v4, v6] = ["10.0.0.2", "fd00::2"].map(|ip| ip.parse().unwrap());
        Cut {
            chain: "DEPOSED".into(),
            exemptions: [
                SshExemption::ToSshd { from: v4, port: 2222 },
                SshExemption::FromSshd { from: v6, port: 22 },
            ]
            .into(),
            sources: [v4, v6].into(),
            connections: [].into(),
            networks: [].into(),
            action: BlockAction::Drop,
            ports: [].into(),
            roaming: Roaming::default(),
            all_traffic: true,
        }
    }

    #[test]
    fn each_family_gets_only_its_own_addresses() {
        assert_eq!(
            cut().rules(Family::V4),
            ["-s 10.0.0.2 -p tcp --dport 2222 -j RETURN", "-s 10.0.0.2 -j DROP"]
        );
        assert_eq!(
            Cut { action: BlockAction::Reject, ..cut() }.rules(Family::V6),
            [
                "-s fd00::2 -p tcp --sport 22 -j RETURN",
                "-p tcp --tcp-flags RST RST -j RETURN",
                "-p ipv6-icmp --icmpv6-type port-unreachable -j RETURN",
                "-s fd00::2 -p tcp -j REJECT --reject-with tcp-reset",
                "-s fd00::2 -j REJECT",
            ]
        );
    }

    #[test]
    fn a_network_is_blocked_in_both_directions_except_for_ssh() {
        let network: Network = "10.0.0.0/24".parse().unwrap();
        let inside =
            ["10.0.0.255", "10.0.1.0", "::1"].map(|ip| network.contains(ip.parse().unwrap()));
        assert_eq!(inside, [true, false, false]);
        assert_eq!(
            Cut { sources: [].into(), networks: [network].into(), ..cut() }.rules(Family::V4),
            [
                "-s 10.0.0.2 -p tcp --dport 2222 -j RETURN",
                "-d 10.0.0.2 -p tcp --sport 2222 -j RETURN",
                "-s 10.0.0.0/24 -j DROP",
                "-d 10.0.0.0/24 -j DROP",
            ]
        );
    }

    #[test]
    fn foreign_chains_are_refused() {
        let plan = |chain: &str| Cut { chain: chain.into(), ..cut() }.plan(&StateDir::default());
        for chain in ["INPUT", "DEPOSED-", "DEPOSED x", "DEPOSED-X -j", "deposed", ""] {
            assert!(plan(chain).is_err(), "{chain}");
        }
        assert!(plan(&crate::network::chain_name("a-fault-with-a-long-name-12")).is_ok());
    }
}
