//! Degraded links without netem: a holder process delays or drops packets in a netfilter queue.
//!
//! Packets are queued on arrival. On the sending side they would stay charged to their socket and
//! throttle TCP. If the holder dies, packets bypass the queue.

mod delay;
mod duplicate;
mod pump;
mod queues;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::network::netem::{PeerLink, validation_error};
use crate::sys::files::{read_json, write_json};
use crate::sys::tool::Tool;
use crate::{AgentError, Observation, Primitive, Result, StateDir};
pub use delay::Delay;
use duplicate::MARK;
use pump::{Counts, pump};

/// The chain in the `mangle` table.
const CHAIN: &str = "DEPOSED-QUEUE";

const HOOK: &str = "PREROUTING";

/// A bound on the loop that removes jumps to the chain.
const JUMPS_MAX: u32 = 8;

/// The queue numbers to choose from.
const QUEUES: std::ops::Range<u16> = 29_500..29_800;

/// The time to wait for affected traffic.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(3);

/// Degrades the links from some peers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Nfqueue {
    /// The links *from* these peers.
    pub links: Vec<PeerLink>,
    /// The random seed for per-packet decisions.
    pub seed: u64,
}

/// The undo record of an [`Nfqueue`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NfqueueUndo {
    /// The number of the first link's queue; the others follow.
    first_queue: u16,
    /// The file in which the holder publishes its counters.
    counts: PathBuf,
}

impl Nfqueue {
    fn queues(&self, undo: &NfqueueUndo) -> impl Iterator<Item = (u16, &PeerLink)> {
        (undo.first_queue..).zip(&self.links)
    }

    /// Returns the input of iptables-restore for one address family.
    fn rules(&self, undo: &NfqueueUndo, v6: bool) -> String {
        let mut text = format!("*mangle\n:{CHAIN} - [0:0]\n");
        let _ = writeln!(text, "-A {CHAIN} -m mark --mark {MARK} -j RETURN");
        for (queue, link) in self.queues(undo) {
            let exempt = link.exempt.iter().map(|spare| spare.parts());
            for (from, side, port) in exempt.filter(|(from, ..)| from.is_ipv6() == v6) {
                let _ = writeln!(text, "-A {CHAIN} -s {from} -p tcp --{side} {port} -j RETURN");
            }
            for peer in link.peers.iter().filter(|peer| peer.is_ipv6() == v6) {
                let queue = format!("NFQUEUE --queue-num {queue} --queue-bypass");
                let _ = writeln!(text, "-A {CHAIN} -s {peer} -j {queue}");
            }
        }
        let _ = writeln!(text, "-I {HOOK} 1 -j {CHAIN}");
        text + "COMMIT\n"
    }
}

impl Primitive for Nfqueue {
    type Undo = NfqueueUndo;

    const HELD: bool = true;

    fn plan(&self, state: &StateDir) -> Result<NfqueueUndo> {
        if let Some(error) = validation_error(&self.links) {
            return Err(AgentError::new("degrade links", error));
        }
        let free = free_queues(self.links.len() as u16)?;
        Ok(NfqueueUndo {
            first_queue: free,
            counts: state.volatile().join(format!("queue-{free}.counts")),
        })
    }

    fn apply(&self, undo: &NfqueueUndo) -> Result<()> {
        for (name, v6) in [("iptables-restore", false), ("ip6tables-restore", true)] {
            if self.links.iter().flat_map(|link| &link.peers).any(|peer| peer.is_ipv6() == v6) {
                let restore = Tool::new(name).args(["-w", "5", "--noflush"]);
                restore.input(self.rules(undo, v6)).run()?;
            }
        }
        Ok(())
    }

    fn hold(&self, undo: &NfqueueUndo, ready: &Path) -> Result<()> {
        let shapes: BTreeMap<u16, _> =
            self.queues(undo).map(|(queue, link)| (queue, link.shape)).collect();
        let ready = || fs::write(ready, "");

        let publish = |counts: &BTreeMap<u16, Counts>| {
            // Missing counters show up as missing evidence.
            let _ = write_json(&undo.counts, counts);
        };
        pump(&shapes, self.seed, ready, publish)
            .map_err(|error| AgentError::new("hold packets in a queue", error))
    }

    fn prove(&self, undo: &NfqueueUndo) -> Result<Observation> {
        let deadline = Instant::now() + VERIFY_TIMEOUT;
        loop {
            let counts = counts(undo);
            let links: Vec<(&PeerLink, Counts)> = self
                .queues(undo)
                .map(|(queue, link)| (link, counts.get(&queue).copied().unwrap_or_default()))
                .collect();
            let idle: Vec<String> = links
                .iter()
                .filter(|(link, counts)| !is_affected(link, counts))
                .map(|(link, counts)| {
                    format!("none of {} packets from {} was affected", counts.packets, link.name())
                })
                .collect();
            if !idle.is_empty() && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(10));
                continue;
            }
            let summaries: Vec<String> =
                links.iter().map(|(link, counts)| describe(link, counts)).collect();
            let figures: serde_json::Map<String, serde_json::Value> =
                links.iter().map(|(link, counts)| (link.name(), json!(counts))).collect();
            return Ok(Observation {
                holds: idle.is_empty(),
                summary: if idle.is_empty() { summaries.join("; ") } else { idle.join("; ") },
                figures: json!({ "from": figures }),
            });
        }
    }

    fn undo(undo: &NfqueueUndo) -> Result<()> {
        for name in ["iptables", "ip6tables"] {
            let iptables = |args: &[&str]| {
                Tool::new(name).args(["-w", "5", "-t", "mangle"]).args(args).succeeds()
            };
            if !iptables(&["-S", CHAIN]) {
                continue;
            }
            let mut jumps = 0;
            while jumps < JUMPS_MAX && iptables(&["-D", HOOK, "-j", CHAIN]) {
                jumps += 1;
            }
            iptables(&["-F", CHAIN]);
            iptables(&["-X", CHAIN]);
        }
        let _ = fs::remove_file(&undo.counts);
        Ok(())
    }

    fn prove_undone(_undo: &NfqueueUndo) -> Result<Observation> {
        let there =
            |name: &&str| Tool::new(name).args(["-w", "5", "-t", "mangle", "-S", CHAIN]).succeeds();
        let left: Vec<&str> = ["iptables", "ip6tables"].into_iter().filter(there).collect();
        Ok(Observation {
            holds: left.is_empty(),
            summary: match left.is_empty() {
                true => "no packet is held any more".into(),
                false => format!("the rules are still in {}", left.join(" and ")),
            },
            figures: json!({}),
        })
    }
}

/// Returns the first of `wanted` consecutive queue numbers that are not in use.
fn free_queues(wanted: u16) -> Result<u16> {
    // The file is missing until some queue has been bound.
    let taken = fs::read_to_string("/proc/net/netfilter/nfnetlink_queue").unwrap_or_default();
    let taken: Vec<u16> =
        taken.lines().filter_map(|line| line.split_whitespace().next()?.parse().ok()).collect();
    QUEUES
        .step_by(usize::from(wanted))
        .find(|first| !taken.iter().any(|queue| (*first..first + wanted).contains(queue)))
        .ok_or_else(|| AgentError::new("find a queue of packets", "all are in use"))
}

fn counts(undo: &NfqueueUndo) -> BTreeMap<u16, Counts> {
    read_json(&undo.counts).unwrap_or_default()
}

/// Whether anything has happened to the packets of a link.
fn is_affected(link: &PeerLink, counts: &Counts) -> bool {
    let delays = link.shape.delay_ms > 0.0 || link.shape.rate_kbit > 0.0;
    let touched = counts.lost + counts.corrupted + counts.reordered + counts.duplicated;
    touched > 0 || (delays && counts.passed > 0)
}

/// `from 10.0.0.2: 1,204 packets held for 50.1 ms on average, 31 lost`.
fn describe(link: &PeerLink, counts: &Counts) -> String {
    let mean = counts.held_ns as f64 / counts.passed.max(1) as f64 / 1e6;
    let mut text =
        format!("from {}: {} packets held for {mean:.1} ms on average", link.name(), counts.passed);
    let also = [
        (counts.lost, "lost"),
        (counts.corrupted, "corrupted"),
        (counts.reordered, "reordered"),
        (counts.duplicated, "duplicated"),
    ];
    for (count, what) in also.into_iter().filter(|(count, _)| *count > 0) {
        let _ = write!(text, ", {count} {what}");
    }
    text
}
