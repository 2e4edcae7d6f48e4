//! The packet loop: receives queued packets and releases each one when it is due.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::io;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::duplicate::Duplicator;
use super::queues::{Packet, Queues};
use crate::network::netem::{Link, Shape, Verdict};

/// The maximum number of packets received between two releases.
const BATCH: u32 = 64;

const PUBLISH_INTERVAL: Duration = Duration::from_millis(50);

/// The packet counters of a link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Counts {
    /// Packets received. A GSO packet counts once.
    pub(super) packets: u64,
    pub(super) bytes: u64,
    pub(super) lost: u64,
    pub(super) corrupted: u64,
    pub(super) reordered: u64,
    pub(super) duplicated: u64,
    pub(super) passed: u64,
    /// The total delay of the packets that passed.
    pub(super) held_ns: u64,
}

/// A packet that is held.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Held {
    until: Duration,
    /// Packets that are due together go in the order they came.
    order: u64,
    since: Duration,
    queue: u16,
    id: u32,
    changed: Option<Vec<u8>>,
    copy: Option<Vec<u8>>,
}

/// Runs the loop, publishing the counters periodically. Returns only on an error.
pub(super) fn pump(
    shapes: &BTreeMap<u16, Shape>,
    seed: u64,
    ready: impl FnOnce() -> io::Result<()>,
    mut publish: impl FnMut(&BTreeMap<u16, Counts>),
) -> io::Result<()> {
    let mut queues = Queues::open()?;
    let mut links = BTreeMap::new();
    for (queue, shape) in shapes {
        queues.bind(*queue, shape.needs_contents())?;
        links.insert(*queue, Link::new(*shape, seed.wrapping_add(u64::from(*queue))));
    }
    let duplicator = Duplicator::open()?;
    ready()?;
    let start = Instant::now();
    let mut counts: BTreeMap<u16, Counts> =
        shapes.keys().map(|queue| (*queue, Counts::default())).collect();
    publish(&counts);
    let (mut published, mut published_at) = (counts.clone(), Duration::ZERO);
    let mut held: BinaryHeap<Reverse<Held>> = BinaryHeap::new();
    let mut buffer = Vec::new();
    let mut order = 0;
    loop {
        for _ in 0..BATCH {
            let Some(packet) = queues.next(&mut buffer)? else { break };
            let (Some(link), Some(counts)) =
                (links.get_mut(&packet.queue), counts.get_mut(&packet.queue))
            else {
                continue;
            };
            let now = start.elapsed();
            counts.packets += 1;
            counts.bytes += packet.length;
            let verdict = link.verdict(now, packet.length);
            order += 1;
            match verdict {
                Verdict::Lost => {
                    counts.lost += 1;
                    queues.decide(packet.queue, packet.id, false, None);
                }
                Verdict::Passes { at, early, flip, duplicate } => {
                    counts.reordered += u64::from(early);
                    counts.corrupted += u64::from(flip.is_some());
                    counts.duplicated += u64::from(duplicate);
                    held.push(Reverse(hold(packet, at, now, order, flip, duplicate)));
                }
            }
        }
        let now = start.elapsed();
        while held.peek().is_some_and(|Reverse(next)| next.until <= now) {
            let Some(Reverse(next)) = held.pop() else { break };
            queues.decide(next.queue, next.id, true, next.changed.as_deref());
            if let Some(counts) = counts.get_mut(&next.queue) {
                counts.passed += 1;
                counts.held_ns += (now - next.since).as_nanos() as u64;
            }
            if let Some(copy) = next.copy
                && duplicator.send(&copy).is_err()
                && let Some(counts) = counts.get_mut(&next.queue)
            {
                counts.duplicated -= 1;
            }
        }
        queues.flush()?;
        if counts != published && now >= published_at + PUBLISH_INTERVAL {
            publish(&counts);
            (published, published_at) = (counts.clone(), now);
        }
        let due = held.peek().map(|Reverse(next)| next.until.saturating_sub(start.elapsed()));
        queues.wait(due.unwrap_or(PUBLISH_INTERVAL).min(PUBLISH_INTERVAL))?;
    }
}

fn hold(
    packet: Packet,
    until: Duration,
    since: Duration,
    order: u64,
    flip: Option<u64>,
    duplicate: bool,
) -> Held {
    let Packet { queue, id, mut contents, .. } = packet;
    let copy = duplicate.then(|| contents.clone());
    let changed = flip.map(|bit| {
        if let Some(byte) = contents.get_mut((bit / 8) as usize) {
            *byte ^= 1 << (bit % 8);
        }
        contents
    });
    Held { until, order, since, queue, id, changed, copy }
}
