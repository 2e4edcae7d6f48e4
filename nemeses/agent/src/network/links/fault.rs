//! A fault that is an entry in the table of links: which packets it selects, and what it does to them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::connections::ConnectionShare;
use super::packet::{Headers, Packet};
use super::queue;
use super::shape::Shape;
use super::storm::Storm;
use super::table::Table;
use crate::deployment::Steps;
use crate::network::chain::{Chain, Family};
use crate::{
    AgentError, Mac, Observation, Primitive, Result, Roaming, ServicePort, SshExemption, StateDir,
};

/// The sender of a packet that came through the loopback interface.
const LOOPBACK: Mac = Mac([0; 6]);

/// Changes the links between this node and some peers. The figures of its observations are a
/// [`LinkStatus`](super::table::LinkStatus).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LinkFault {
    /// The name of its firewall chain and of its entry, `DEPOSED-SUFFIX`.
    pub chain: String,
    /// The addresses of each peer, by its name. Every peer has a link of its own.
    pub peers: BTreeMap<String, BTreeSet<IpAddr>>,
    /// The exceptions to those for addresses that move.
    pub roaming: Roaming,
    /// The traffic that always passes.
    pub exemptions: BTreeSet<SshExemption>,
    /// The store's ports and IP protocols.
    pub ports: BTreeSet<ServicePort>,
    /// Whether it acts on all other traffic of the peers too.
    pub all_traffic: bool,
    /// The effect on the packets that it selects.
    pub effect: LinkEffect,
    /// Whether it is a part of the cluster's layout, which stays when the faults of a run are healed.
    pub is_standing: bool,
}

/// The effect of a [`LinkFault`] on each of its links.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LinkEffect {
    /// Arriving packets are delayed or lost.
    Shape {
        /// The impairment.
        shape: Shape,
        /// The random seed for the decisions about single packets.
        seed: u64,
    },
    /// Packets are dropped in both directions.
    Drop,
    /// The same for some of the connections, and for all new ones.
    DropConnections(ConnectionShare),
    /// Arriving packets are kept, and delivered in order when the fault is undone.
    Keep,
    /// The same for those with data. So a peer can still connect, and send what will come late.
    KeepData,
    /// The data that this node sends is dropped. It still accepts connections and requests.
    DropSentData,
    /// The links close and open by themselves.
    Storm(Box<Storm>),
}

/// The undo record of a [`LinkFault`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkUndo {
    table: Table,
    name: String,
    rules: Chain,
    /// The steps that start a store which a storm may have left down.
    start: Steps,
}

impl LinkEffect {
    const fn sees_outgoing(&self) -> bool {
        matches!(self, Self::Drop | Self::DropConnections(_) | Self::DropSentData | Self::Storm(_))
    }

    fn concerns(&self, packet: &Packet) -> bool {
        match self {
            Self::Shape { .. } | Self::Keep => !packet.is_outgoing,
            Self::KeepData => !packet.is_outgoing && packet.has_data(),
            Self::DropSentData => packet.is_outgoing && packet.has_data(),
            Self::Drop | Self::DropConnections(_) | Self::Storm(_) => true,
        }
    }
}

impl LinkFault {
    /// Returns the name of the link on which the fault acts on a packet, if it does.
    pub(super) fn link_of(&self, packet: &Packet) -> Option<&str> {
        let headers = packet.headers.as_ref()?;
        let is_selected = self.all_traffic || self.is_store_traffic(headers);
        if !is_selected || !self.effect.concerns(packet) || self.is_exempt(packet) {
            return None;
        }
        let address = if packet.is_outgoing { headers.destination } else { headers.source };
        let owner = self.peers.iter().find(|(_, addresses)| addresses.contains(&address));
        let owner = owner.map(|(name, _)| name.as_str());
        // Two nodes may even hold a virtual IP at the same time, so the sender's interface decides.
        match packet.sender_mac.filter(|_| self.roaming.addresses.contains(&address)) {
            Some(mac) if mac == LOOPBACK || self.roaming.open.contains(&mac) => None,
            Some(mac) if self.roaming.blocked.contains(&mac) => owner.or(Some("a virtual IP")),
            _ => owner,
        }
    }

    pub(super) fn is_store_traffic(&self, headers: &Headers) -> bool {
        let has_port = headers.ports.iter().flatten().any(|port| self.ports.contains(port));
        has_port || self.ports.contains(&ServicePort::Ip(headers.ip_protocol))
    }

    /// The rules of another fault may have queued a packet that those of this one let pass.
    fn is_exempt(&self, packet: &Packet) -> bool {
        let Some((peer, peer_port, own_port)) = packet.ends() else { return false };
        self.exemptions.contains(&SshExemption::ToSshd { from: peer, port: own_port })
            || self.exemptions.contains(&SshExemption::FromSshd { from: peer, port: peer_port })
    }

    fn addresses(&self) -> impl Iterator<Item = &IpAddr> + Clone {
        self.peers.values().flatten().chain(&self.roaming.addresses)
    }

    /// Returns the rules that queue all packets which the fault may act on.
    fn rules(&self, family: Family) -> Vec<String> {
        let mut rules = Vec::new();
        for exemption in &self.exemptions {
            rules.extend(exemption.rule(family));
            rules.extend(exemption.rule_for_replies(family));
        }
        for address in self.addresses().filter(|address| family.contains(address)) {
            rules.push(format!("-s {address} -j {}", queue::target()));
            if self.effect.sees_outgoing() {
                rules.push(format!("-d {address} -j {}", queue::target()));
            }
        }
        rules
    }
}

impl Primitive for LinkFault {
    type Undo = LinkUndo;

    fn plan(&self, state: &StateDir) -> Result<LinkUndo> {
        let refuse = |reason: &str| Err(AgentError::new("change links", reason));
        if self.peers.is_empty() || self.peers.values().any(BTreeSet::is_empty) {
            return refuse("every link needs a peer address");
        }
        let mut start = Steps::default();
        match &self.effect {
            LinkEffect::Shape { shape, .. } => {
                if let Some(error) = shape.validation_error() {
                    return refuse(error);
                }
            }
            LinkEffect::Storm(storm) => {
                start = storm.restart.as_ref().map_or(start, |restart| restart.start.clone());
            }
            _ => {}
        }
        // These hooks also see the packets of containers.
        let hooks = ["PREROUTING", "POSTROUTING"];
        let hooks = if self.effect.sees_outgoing() { &hooks[..] } else { &hooks[..1] };
        let rules = Chain::new("mangle", &self.chain, hooks)?.for_addresses(self.addresses());
        Ok(LinkUndo { table: Table::of(state), name: self.chain.clone(), rules, start })
    }

    fn apply(&self, undo: &LinkUndo) -> Result<()> {
        undo.table.insert(self)?;
        undo.rules.install(|family| self.rules(family))
    }

    /// The controller decides from the figures whether the store was affected.
    fn prove(&self, undo: &LinkUndo) -> Result<Observation> {
        let figures = json!(undo.table.status(&undo.name).unwrap_or_default());
        if !undo.table.has_forwarder() {
            let summary = "the process that forwards packets has exited".into();
            return Ok(Observation { holds: false, summary, figures });
        }
        Ok(Observation { figures, ..undo.rules.observe(true) })
    }

    /// The rules go last, so that no new packet overtakes those that were kept.
    fn undo(undo: &LinkUndo) -> Result<()> {
        undo.table.remove(&undo.name)?;
        undo.rules.remove();
        undo.start.run()
    }

    fn prove_undone(undo: &LinkUndo) -> Result<Observation> {
        let figures = json!(undo.table.forget(&undo.name)?);
        Ok(Observation { figures, ..undo.rules.observe(false) })
    }
}
