//! The process that takes each queued packet through the entries of the table of links.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::time::{Duration, Instant};

use super::entry::{Entry, Output};
use super::fault::{LinkEffect, LinkFault};
use super::packet::Packet;
use super::queue::Queue;
use super::table::{LinkStatus, Table};
use crate::{AgentError, Result, StateDir};

/// The most packets that are received before those that are due get their turn.
const BATCH: usize = 64;
/// The time between two looks at the table's files, and at the timers of storms.
const TICK: Duration = Duration::from_millis(10);
const PUBLISH_INTERVAL: Duration = Duration::from_millis(50);

/// Forwards packets until this process is killed.
///
/// # Errors
/// If the kernel's queue cannot be used.
pub fn forward(state: &StateDir) -> Result<()> {
    state.act(|| forward_for(&Table::of(state)))
}

fn forward_for(table: &Table) -> Result<()> {
    // A member has lost its network since the entry was made, and nobody would end this process.
    if table.names().is_empty() {
        return Ok(());
    }
    table.forwarder().register()?;
    let Err(error) = run(table);
    let error = AgentError::new("forward the packets of a netfilter queue", error);
    table.publish_failure(&error);
    Err(error)
}

fn run(table: &Table) -> io::Result<std::convert::Infallible> {
    let mut queue = Queue::bind()?;
    let mut pipeline = Pipeline::default();
    let mut published = BTreeMap::<String, LinkStatus>::new();
    let start = Instant::now();
    let mut next_tick = Duration::ZERO;
    let mut next_publication = Duration::ZERO;
    loop {
        for _ in 0..BATCH {
            let Some(packet) = queue.next()? else { break };
            pipeline.receive(packet, start.elapsed());
        }
        let now = start.elapsed();
        let mut changed = Vec::new();
        if now >= next_tick {
            changed = pipeline.follow(table, now);
            next_tick = now + TICK;
        }
        pipeline.advance(now);
        for (id, passes) in pipeline.verdicts.drain(..) {
            queue.decide(id, passes)?;
        }
        queue.flush()?;
        // An agent may kill this process as soon as it reads that the last entry is released.
        for (name, status) in changed {
            table.publish(&name, &status);
            published.remove(&name);
        }
        if now >= next_publication {
            for (place, entry) in &pipeline.entries {
                if published.get(&place.name) != Some(&entry.status) {
                    table.publish(&place.name, &entry.status);
                    published.insert(place.name.clone(), entry.status.clone());
                }
            }
            next_publication = now + PUBLISH_INTERVAL;
        }
        let dues = pipeline.entries.values().filter_map(Entry::next_due);
        queue.wait(dues.fold(next_tick, Duration::min).saturating_sub(start.elapsed()))?;
    }
}

/// The place of an entry on a packet's way. The wire comes first, as it does in a real network.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    is_behind_wire: bool,
    name: String,
}

/// The entries of the table, in the order in which a packet passes them.
#[derive(Default)]
struct Pipeline {
    entries: BTreeMap<Place, Entry>,
    /// The ids of the packets that have come to the end, and whether each passes.
    verdicts: Vec<(u32, bool)>,
}

impl Pipeline {
    /// Adds and removes entries as agents have asked. Returns the status of each of those.
    fn follow(&mut self, table: &Table, now: Duration) -> Vec<(String, LinkStatus)> {
        let mut wanted = table.names();
        let mut changed = Vec::new();
        for place in Vec::from_iter(self.entries.keys().cloned()) {
            if !wanted.remove(&place.name) {
                changed.push((place.name.clone(), self.remove(&place, now)));
            }
        }
        for fault in wanted.iter().filter_map(|name| table.entry(name)) {
            let place = self.insert(fault, now);
            changed.push((place.name.clone(), self.entries[&place].status.clone()));
        }
        changed
    }

    fn insert(&mut self, fault: LinkFault, now: Duration) -> Place {
        let is_behind_wire = !matches!(fault.effect, LinkEffect::Shape { .. });
        let place = Place { is_behind_wire, name: fault.chain.clone() };
        self.entries.insert(place.clone(), Entry::new(fault, now));
        place
    }

    fn remove(&mut self, place: &Place, now: Duration) -> LinkStatus {
        let mut entry = self.entries.remove(place).expect("it is in the table");
        let mut output = Output::default();
        entry.release(now, &mut output);
        self.hand_on(output, place, now);
        entry.status
    }

    fn receive(&mut self, packet: Packet, now: Duration) {
        self.offer(packet, Bound::Unbounded, now);
    }

    fn advance(&mut self, now: Duration) {
        for place in Vec::from_iter(self.entries.keys().cloned()) {
            let mut output = Output::default();
            self.entries.get_mut(&place).expect("it is in the table").advance(now, &mut output);
            self.hand_on(output, &place, now);
        }
    }

    /// Gives a packet to the first entry from some place on that selects it, or else lets it pass.
    fn offer(&mut self, packet: Packet, from: Bound<&Place>, now: Duration) {
        for (place, entry) in self.entries.range_mut((from, Bound::Unbounded)) {
            if let Some(link) = entry.fault.link_of(&packet).map(str::to_owned) {
                let place = place.clone();
                let mut output = Output::default();
                entry.take(&link, packet, now, &mut output);
                return self.hand_on(output, &place, now);
            }
        }
        self.verdicts.push((packet.id, true));
    }

    fn hand_on(&mut self, output: Output, from: &Place, now: Duration) {
        self.verdicts.extend(output.dropped.iter().map(|packet| (packet.id, false)));
        for packet in output.passed {
            self.offer(packet, Bound::Excluded(from), now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::packet::tests::datagram;
    use super::*;
    use crate::{Roaming, Shape, SshExemption};

    const MS: Duration = Duration::from_millis(1);

    fn fault(name: &str, hosts: &[u8], effect: LinkEffect) -> LinkFault {
        let peer = |&host: &u8| (format!("n{host}"), [[10, 0, 0, host].into()].into());
        LinkFault {
            chain: name.into(),
            peers: hosts.iter().map(peer).collect(),
            roaming: Roaming::default(),
            exemptions: [].into(),
            ports: [].into(),
            all_traffic: true,
            effect,
            is_standing: false,
        }
    }

    fn delay(delay_ms: f64) -> LinkEffect {
        LinkEffect::Shape { shape: Shape { delay_ms, ..Shape::default() }, seed: 1 }
    }

    #[test]
    fn the_delays_of_two_faults_add_up_on_the_link_that_they_share() {
        let mut pipeline = Pipeline::default();
        pipeline.insert(fault("a", &[2, 3], delay(10.0)), Duration::ZERO);
        pipeline.insert(fault("b", &[3], delay(80.0)), Duration::ZERO);
        for host in [2, 3, 4] {
            pipeline.receive(datagram(host.into(), host), Duration::ZERO);
        }
        let mut delivered_ms = Vec::new();
        for ms in 0..200 {
            pipeline.advance(MS * ms);
            delivered_ms.extend(pipeline.verdicts.drain(..).map(|(id, _)| (id, ms)));
        }
        assert_eq!(delivered_ms, [(4, 0), (2, 10), (3, 90)]);
    }

    #[test]
    fn a_packet_stays_until_every_fault_that_keeps_it_is_healed() {
        for first_healed in 0..2 {
            let mut pipeline = Pipeline::default();
            let places =
                ["a", "b"].map(|name| pipeline.insert(fault(name, &[2], LinkEffect::Keep), MS));
            (1..=3).for_each(|id| pipeline.receive(datagram(id, 2), MS));
            pipeline.remove(&places[first_healed], MS);
            pipeline.advance(MS * 1000);
            assert_eq!(pipeline.verdicts, []);
            pipeline.remove(&places[1 - first_healed], MS * 1000);
            assert_eq!(pipeline.verdicts, [(1, true), (2, true), (3, true)]);
        }
    }

    #[test]
    fn a_fault_spares_its_exemptions_whoever_has_queued_them() {
        let exemptions = [SshExemption::ToSshd { from: [10, 0, 0, 2].into(), port: 7000 }].into();
        let mut pipeline = Pipeline::default();
        pipeline.insert(LinkFault { exemptions, ..fault("a", &[2, 3], LinkEffect::Drop) }, MS);
        pipeline.receive(datagram(1, 2), MS);
        pipeline.receive(datagram(2, 3), MS);
        assert_eq!(pipeline.verdicts, [(1, true), (2, false)]);
    }
}
