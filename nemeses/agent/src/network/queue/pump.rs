//! The packet loop: receives queued packets and releases each one when it is due.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::{Duration, Instant};
use std::{fmt, io};

use serde::{Deserialize, Serialize};

use super::queues::Queues;
use super::shape::{Link, Shape, Verdict};

/// The maximum number of packets received between two releases.
const BATCH: u32 = 64;

const PUBLISH_INTERVAL: Duration = Duration::from_millis(50);

/// The packet counters of a link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Counts {
    /// Packets received. A GSO packet counts once.
    pub(super) packets: u64,
    pub(super) lost: u64,
    pub(super) reordered: u64,
    pub(super) passed: u64,
    /// The total delay of the packets that passed.
    pub(super) held_ns: u64,
}

/// Such as `1204 packets held for 50.1 ms on average, 31 lost`.
impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mean = self.held_ns as f64 / self.passed.max(1) as f64 / 1e6;
        write!(f, "{} packets held for {mean:.1} ms on average", self.passed)?;
        for (count, what) in [(self.lost, "lost"), (self.reordered, "reordered")] {
            if count > 0 {
                write!(f, ", {count} {what}")?;
            }
        }
        Ok(())
    }
}

/// A packet that is held. Those that are due together go in the order in which they came.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Held {
    until: Duration,
    since: Duration,
    queue: u16,
    id: u32,
}

/// Runs the loop on the queues with these `numbers`, and publishes their counters periodically.
/// Returns only on an error.
pub(super) fn pump(
    numbers: &[u16],
    shape: Shape,
    seed: u64,
    ready: impl FnOnce() -> io::Result<()>,
    mut publish: impl FnMut(&BTreeMap<u16, Counts>),
) -> io::Result<()> {
    let mut queues = Queues::open()?;
    let mut links = BTreeMap::new();
    for &queue in numbers {
        queues.bind(queue)?;
        links.insert(queue, Link::new(shape, seed.wrapping_add(u64::from(queue))));
    }
    ready()?;
    let start = Instant::now();
    let mut counts = BTreeMap::<u16, Counts>::new();
    let (mut published, mut published_at) = (counts.clone(), Duration::ZERO);
    let mut held = BinaryHeap::new();
    loop {
        for _ in 0..BATCH {
            let Some(packet) = queues.next()? else { break };
            let Some(link) = links.get_mut(&packet.queue) else { continue };
            let (counts, now) = (counts.entry(packet.queue).or_default(), start.elapsed());
            counts.packets += 1;
            match link.verdict(now, packet.length) {
                Verdict::Lost => {
                    counts.lost += 1;
                    queues.decide(packet.queue, packet.id, false);
                }
                Verdict::Passes { at, early } => {
                    counts.reordered += u64::from(early);
                    let (queue, id) = (packet.queue, packet.id);
                    held.push(Reverse(Held { until: at, since: now, queue, id }));
                }
            }
        }
        let now = start.elapsed();
        while let Some(Reverse(next)) = held.peek().filter(|next| next.0.until <= now) {
            queues.decide(next.queue, next.id, true);
            let counts = counts.entry(next.queue).or_default();
            counts.passed += 1;
            counts.held_ns += (now - next.since).as_nanos() as u64;
            held.pop();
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
