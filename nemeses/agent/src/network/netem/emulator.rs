//! Degraded outgoing links through the kernel's netem qdisc.
//!
//! The device's root becomes a `prio` qdisc with one band for unaffected traffic and one netem band
//! per link, selected by destination. A device with a custom root qdisc is refused, because that
//! could not be restored reliably. The kernel itself restores a default one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, unshare};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::qdisc::{self, Qdisc};
use super::shape::{BACKLOG_MAX, Shape};
use crate::sys::tool::Tool;
use crate::{AgentError, Observation, Primitive, Result, StateDir};

/// The handles of the root qdisc and of the band for unaffected traffic.
const ROOT: &str = "de05:";
const REST: &str = "de06:";

/// The handle of the first link's emulator; the others follow.
const FIRST: u16 = 0xde10;

/// The maximum number of `prio` bands.
const BANDS_MAX: usize = 16;

/// The maximum queue length, in packets.
const QUEUE_MAX: u32 = 100_000;

/// The minimum queue length of a rate-limited link.
const QUEUE_MIN: u32 = 20;

/// A usual packet, in bits.
const PACKET_BITS: f64 = 1500.0 * 8.0;

/// The time to wait for affected traffic.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(3);

/// SSH traffic to exempt when the controller runs on one end of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ssh {
    /// Packets to this port of the peer.
    ToPeer(u16),
    /// Packets from this port of the node.
    FromHere(u16),
}

/// The link from this node to a peer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Outgoing {
    /// The addresses of the peer.
    pub peers: BTreeSet<IpAddr>,
    /// The impairment.
    pub shape: Shape,
    /// Exempt traffic.
    #[serde(default)]
    pub exempt: BTreeSet<Ssh>,
}

impl Outgoing {
    /// Returns the peer's first address, for messages.
    fn name(&self) -> String {
        self.peers.first().map_or_else(String::new, IpAddr::to_string)
    }
}

/// Degrades the links to some peers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Netem {
    /// The links *to* these peers.
    pub links: Vec<Outgoing>,
}

/// The undo record of a [`Netem`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetemUndo {
    /// Peer addresses by outgoing device and by index in [`Netem::links`].
    devices: BTreeMap<String, BTreeMap<usize, BTreeSet<IpAddr>>>,
}

impl Netem {
    fn validation_error(&self) -> Option<String> {
        if self.links.is_empty() || self.links.iter().any(|link| link.peers.is_empty()) {
            return Some("every link needs a peer address".into());
        }
        self.links.iter().find_map(|link| {
            let validation_error = link.shape.validation_error().or_else(|| {
                let seen = link.shape.loss_pct > 0.0 || delays(&link.shape);
                (!seen).then_some("netem does not count duplicated or corrupted packets")
            });
            Some(format!("{}: {}", link.name(), validation_error?))
        })
    }

    /// Groups the links by outgoing device.
    fn devices(&self) -> Result<BTreeMap<String, BTreeMap<usize, BTreeSet<IpAddr>>>> {
        let mut devices: BTreeMap<String, BTreeMap<usize, BTreeSet<IpAddr>>> = BTreeMap::new();
        for (at, link) in self.links.iter().enumerate() {
            let routes: Vec<(IpAddr, String)> =
                link.peers.iter().filter_map(|peer| Some((*peer, device_to(*peer)?))).collect();
            if routes.is_empty() {
                return Err(AgentError::new("find a route", format!("none to {}", link.name())));
            }
            for (peer, device) in routes {
                devices.entry(device).or_default().entry(at).or_default().insert(peer);
            }
        }
        Ok(devices)
    }

    /// Returns the `tc` commands for one device.
    fn commands(&self, device: &str, links: &BTreeMap<usize, BTreeSet<IpAddr>>) -> Vec<String> {
        let rest = ["0"; BANDS_MAX].join(" ");
        let bands = (links.len() + 1).max(2);
        let mut commands = vec![
            format!("qdisc add dev {device} root handle {ROOT} prio bands {bands} priomap {rest}"),
            format!("qdisc add dev {device} parent {ROOT}1 handle {REST} pfifo limit 10000"),
        ];
        let filter = format!("filter add dev {device} parent {ROOT}");
        // Each filter priority can serve only one protocol. Lower numbers match first.
        let kind = |ip: &IpAddr| if ip.is_ipv4() { ("ip", 0) } else { ("ipv6", 1) };
        for (at, peers) in links {
            for (peer, ssh) in peers
                .iter()
                .flat_map(|peer| self.links[*at].exempt.iter().map(move |it| (peer, it)))
            {
                let (protocol, after) = kind(peer);
                let port = match ssh {
                    Ssh::ToPeer(port) => format!("dst_port {port}"),
                    Ssh::FromHere(port) => format!("src_port {port}"),
                };
                commands.push(format!(
                    "{filter} protocol {protocol} prio {} flower dst_ip {peer} ip_proto tcp {port} \
                     classid {ROOT}1",
                    1 + after
                ));
            }
        }
        for (number, (at, peers)) in (0..).zip(links) {
            let (band, handle) = (number + 2, handle(number));
            let what = netem_args(&self.links[*at].shape);
            commands.push(format!(
                "qdisc add dev {device} parent {ROOT}{band:x} handle {handle} netem {what}"
            ));
            for peer in peers {
                let (protocol, after) = kind(peer);
                commands.push(format!(
                    "{filter} protocol {protocol} prio {} flower dst_ip {peer} classid {ROOT}{band:x}",
                    3 + after
                ));
            }
        }
        commands
    }
}

/// The packet counters of a link.
#[derive(Debug, Default, Serialize)]
struct Counts {
    /// Packets forwarded or still queued.
    packets: u64,
    lost: u64,
}

/// The handle of the emulator of a device's link, by its number there.
fn handle(number: u16) -> String {
    format!("{:x}:", FIRST + number)
}

fn delays(shape: &Shape) -> bool {
    shape.delay_ms > 0.0 || shape.jitter_ms > 0.0 || shape.rate_kbit > 0.0
}

/// Formats a shape as netem arguments.
fn netem_args(shape: &Shape) -> String {
    let Shape { loss_pct, duplicate_pct, corrupt_pct, reorder_pct, delay_ms, jitter_ms, rate_kbit } =
        *shape;
    let waiting = match rate_kbit > 0.0 {
        // The limit must cover delayed packets as well as the backlog.
        true => {
            let within = BACKLOG_MAX.as_secs_f64() + (delay_ms + jitter_ms) / 1e3;
            ((rate_kbit * 1e3 * within / PACKET_BITS) as u32).clamp(QUEUE_MIN, QUEUE_MAX)
        }
        false => QUEUE_MAX,
    };
    let mut text = format!("limit {waiting}");
    if delay_ms > 0.0 || jitter_ms > 0.0 {
        let _ = write!(text, " delay {delay_ms}ms");
    }
    if jitter_ms > 0.0 {
        let _ = write!(text, " {jitter_ms}ms");
    }
    let shares = [
        ("loss", loss_pct),
        ("duplicate", duplicate_pct),
        ("corrupt", corrupt_pct),
        ("reorder", reorder_pct),
    ];
    for (what, percent) in shares.into_iter().filter(|(_, percent)| *percent > 0.0) {
        let _ = write!(text, " {what} {percent}%");
    }
    if rate_kbit > 0.0 {
        let _ = write!(text, " rate {rate_kbit}kbit");
    }
    text
}

/// Looks up the outgoing device for an address.
fn device_to(peer: IpAddr) -> Option<String> {
    let output = Tool::new("ip").args(["-j", "route", "get", &peer.to_string()]).run().ok()?;
    let routes: serde_json::Value = serde_json::from_str(&output).ok()?;
    Some(routes[0]["dev"].as_str()?.to_owned())
}

/// Fails if the device has a custom root qdisc.
fn check_untouched(device: &str) -> Result<()> {
    let refuse =
        |reason: String| Err(AgentError::new(format!("replace the qdisc of {device}"), reason));
    if device == "lo" {
        return refuse("a peer is routed over loopback, so it is the same machine".into());
    }
    match qdisc::of(device)?.into_iter().find(|it| it.root) {
        Some(root) if root.handle != "0:" => {
            refuse(format!("it has a custom configuration ({} {})", root.kind, root.handle))
        }
        _ => Ok(()),
    }
}

/// Runs the commands in a throwaway network namespace, to find out whether the kernel supports
/// them.
fn dry_run(commands: Vec<String>) -> Result<()> {
    let run = move || {
        unshare(CloneFlags::CLONE_NEWNET)
            .map_err(|errno| AgentError::new("create a network namespace", errno))?;
        qdisc::change(&commands)
    };
    // Only the spawned thread changes its namespace.
    std::thread::spawn(run).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn is_ours(qdiscs: &[Qdisc]) -> bool {
    qdiscs.iter().any(|it| it.root && it.handle == ROOT)
}

impl Primitive for Netem {
    type Undo = NetemUndo;

    fn plan(&self, _home: &StateDir) -> Result<NetemUndo> {
        if let Some(error) = self.validation_error() {
            return Err(AgentError::new("degrade links", error));
        }
        let devices = self.devices()?;
        for (device, links) in &devices {
            check_untouched(device)?;
            if links.len() >= BANDS_MAX {
                let reason =
                    format!("{} leave by {device}, and a prio has {BANDS_MAX} bands", links.len());
                return Err(AgentError::new("degrade links", reason));
            }
            dry_run(self.commands("lo", links))?;
        }
        Ok(NetemUndo { devices })
    }

    fn apply(&self, undo: &NetemUndo) -> Result<()> {
        undo.devices
            .iter()
            .try_for_each(|(device, links)| qdisc::change(&self.commands(device, links)))
    }

    fn prove(&self, undo: &NetemUndo) -> Result<Observation> {
        let deadline = Instant::now() + VERIFY_TIMEOUT;
        loop {
            let mut counted = BTreeMap::new();
            let (mut problems, mut summaries) = (Vec::new(), Vec::new());
            for (device, links) in &undo.devices {
                let qdiscs = qdisc::of(device)?;
                let show = ["filter", "show", "dev", device, "parent", ROOT];
                let filters = Tool::new("tc").args(show).run().unwrap_or_default();
                for (number, (at, peers)) in (0..).zip(links) {
                    let (link, handle) = (&self.links[*at], handle(number));
                    let name = link.name();
                    // Each peer has one filter per exempt port, and one for all other traffic.
                    let leads = |peer: &IpAddr| {
                        let line = format!("dst_ip {peer}");
                        let found = filters.lines().filter(|it| it.trim() == line).count();
                        found == link.exempt.len() + 1
                    };
                    let emulator =
                        qdiscs.iter().find(|it| it.kind == "netem" && it.handle == handle);
                    let Some(emulator) = emulator.filter(|_| peers.iter().all(leads)) else {
                        problems.push(format!("the emulator of the link to {name} is not there"));
                        continue;
                    };
                    let packets = emulator.packets + emulator.held;
                    let lost = emulator.drops;
                    if lost == 0 && (packets == 0 || !delays(&link.shape)) {
                        problems.push(format!("none of {packets} packets to {name} was affected"));
                    }
                    summaries.push(format!("to {name}: {packets} packets emulated, {lost} lost"));
                    // A peer that is reached by two devices has two emulators.
                    let counts: &mut Counts = counted.entry(name).or_default();
                    counts.packets += packets;
                    counts.lost += lost;
                }
            }
            if !problems.is_empty() && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(50));
                continue;
            }
            return Ok(Observation {
                holds: problems.is_empty(),
                summary: if problems.is_empty() {
                    summaries.join("; ")
                } else {
                    problems.join("; ")
                },
                figures: json!({ "to": counted }),
            });
        }
    }

    fn undo(undo: &NetemUndo) -> Result<()> {
        for device in undo.devices.keys() {
            if is_ours(&qdisc::of(device)?) {
                qdisc::change(&[format!("qdisc del dev {device} root")])?;
            }
        }
        Ok(())
    }

    fn prove_undone(undo: &NetemUndo) -> Result<Observation> {
        let mut left = Vec::new();
        for device in undo.devices.keys() {
            if is_ours(&qdisc::of(device)?) {
                left.push(device.as_str());
            }
        }
        Ok(Observation {
            holds: left.is_empty(),
            summary: match left.is_empty() {
                true => "netem is removed".into(),
                false => format!("the emulators are still on {}", left.join(" and ")),
            },
            figures: json!({}),
        })
    }
}
