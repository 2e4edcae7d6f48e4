//! Degraded links: the holder delays or drops the packets from some peers.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::pump::{Counts, pump};
use super::queues;
use super::shape::Shape;
use crate::network::chain::{Chain, Family};
use crate::sys::files::{read_json, remove, write_json};
use crate::{AgentError, Observation, Primitive, Result, SshExemption, StateDir};

/// The time to wait for affected traffic.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(3);

/// Degrades the links from some peers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Degrade {
    /// The addresses of each peer. Every peer has a link, and a queue, of its own.
    pub peers: Vec<BTreeSet<IpAddr>>,
    /// The impairment of each link.
    pub shape: Shape,
    /// The traffic that always passes.
    pub exemptions: BTreeSet<SshExemption>,
    /// The random seed for per-packet decisions.
    pub seed: u64,
}

/// The undo record of a [`Degrade`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DegradeUndo {
    rules: Chain,
    /// The number of the first link's queue; the others follow.
    first_queue: u16,
    /// The file in which the holder publishes its counters.
    counts: PathBuf,
}

impl Degrade {
    fn queues(&self, undo: &DegradeUndo) -> impl Iterator<Item = (u16, &BTreeSet<IpAddr>)> {
        (undo.first_queue..).zip(&self.peers)
    }

    fn rules(&self, undo: &DegradeUndo, family: Family) -> Vec<String> {
        let mut rules = Vec::new();
        for (queue, addresses) in self.queues(undo) {
            let own = addresses.iter().filter(|ip| family.contains(ip));
            rules.extend(own.map(|ip| format!("-s {ip} -j {}", queues::target(queue))));
        }
        if !rules.is_empty() {
            rules.splice(..0, self.exemptions.iter().filter_map(|it| it.rule(family)));
        }
        rules
    }

    /// Returns whether anything has happened to the packets of a link.
    fn has_affected(&self, counts: &Counts) -> bool {
        let delays = self.shape.delay_ms > 0.0 || self.shape.rate_kbit > 0.0;
        counts.lost + counts.reordered > 0 || (delays && counts.passed > 0)
    }
}

impl Primitive for Degrade {
    type Undo = DegradeUndo;

    const HELD: bool = true;

    fn plan(&self, state: &StateDir) -> Result<DegradeUndo> {
        if self.peers.is_empty() || self.peers.iter().any(BTreeSet::is_empty) {
            return Err(AgentError::new("degrade links", "every link needs a peer address"));
        }
        if let Some(error) = self.shape.validation_error() {
            return Err(AgentError::new("degrade links", error));
        }
        let first_queue = queues::find_free(self.peers.len() as u16)?;
        Ok(DegradeUndo {
            // An earlier hook than that of a cut, whose rules a packet would skip after this queue.
            rules: Chain::new("mangle", "DEPOSED-QUEUE", &["PREROUTING"])
                .for_addresses(self.peers.iter().flatten()),
            first_queue,
            counts: state.volatile().join(format!("queue-{first_queue}.counts")),
        })
    }

    fn apply(&self, undo: &DegradeUndo) -> Result<()> {
        undo.rules.install(|family| self.rules(undo, family))
    }

    fn hold(&self, undo: &DegradeUndo, ready: &Path) -> Result<()> {
        let queues = Vec::from_iter(self.queues(undo).map(|(queue, _)| queue));
        let publish = |counts: &BTreeMap<u16, Counts>| {
            // Missing counters show up as missing evidence.
            let _ = write_json(&undo.counts, counts);
        };
        pump(&queues, self.shape, self.seed, || fs::write(ready, ""), publish)
            .map_err(|error| AgentError::new("hold packets in a queue", error))
    }

    fn prove(&self, undo: &DegradeUndo) -> Result<Observation> {
        let deadline = Instant::now() + VERIFY_TIMEOUT;
        loop {
            let by_queue: BTreeMap<u16, Counts> = read_json(&undo.counts).unwrap_or_default();
            let (mut affected, mut idle, mut figures) = (Vec::new(), Vec::new(), json!({}));
            for (queue, addresses) in self.queues(undo) {
                let peer = addresses.first().map_or_else(String::new, IpAddr::to_string);
                let counts = by_queue.get(&queue).copied().unwrap_or_default();
                figures[&peer] = json!(counts);
                if self.has_affected(&counts) {
                    affected.push(format!("from {peer}: {counts}"));
                } else {
                    let packets = counts.packets;
                    idle.push(format!("none of {packets} packets from {peer} was affected"));
                }
            }
            let holds = idle.is_empty();
            if holds || Instant::now() >= deadline {
                let summary = if holds { affected.join("; ") } else { idle.join("; ") };
                return Ok(Observation { holds, summary, figures: json!({ "from": figures }) });
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn undo(undo: &DegradeUndo) -> Result<()> {
        undo.rules.remove();
        remove(&undo.counts)
    }

    fn prove_undone(undo: &DegradeUndo) -> Result<Observation> {
        Ok(undo.rules.observe(false))
    }
}
