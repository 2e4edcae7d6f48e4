//! One entry of the table at work: the state of its links, and the packets that it holds.

use std::collections::BTreeMap;
use std::time::Duration;

use super::connections::Connections;
use super::fault::{LinkEffect, LinkFault};
use super::packet::Packet;
use super::restarts::Restarts;
use super::shape::{Link, Verdict};
use super::storm::{Decision, Gates};
use super::table::{LinkCounts, LinkStatus};

/// The packets that leave an entry.
#[derive(Default)]
pub(super) struct Output {
    pub(super) passed: Vec<Packet>,
    pub(super) dropped: Vec<Packet>,
}

/// An entry. Its times are those since the forwarder started.
pub(super) struct Entry {
    pub(super) fault: LinkFault,
    pub(super) status: LinkStatus,
    shaped_links: BTreeMap<String, Link>,
    connections: Connections,
    gates: Option<Gates>,
    restarts: Option<Restarts>,
    /// The packets by the time at which they are due, and then in the order in which they came.
    held: BTreeMap<(Duration, u64), Held>,
    arrivals: u64,
}

struct Held {
    packet: Packet,
    link: String,
    since: Duration,
}

impl Entry {
    pub(super) fn new(fault: LinkFault, now: Duration) -> Self {
        let mut gates = None;
        let mut restarts = None;
        if let LinkEffect::Storm(storm) = &fault.effect {
            gates = Some(Gates::new(storm, fault.peers.keys(), now));
            restarts = storm.restart.clone().map(|restart| Restarts::new(restart, now));
        }
        let links = fault.peers.keys().map(|peer| (peer.clone(), LinkCounts::default())).collect();
        Self {
            fault,
            status: LinkStatus { links, ..LinkStatus::default() },
            shaped_links: BTreeMap::new(),
            connections: Connections::default(),
            gates,
            restarts,
            held: BTreeMap::new(),
            arrivals: 0,
        }
    }

    /// Takes a packet that the fault has selected on `link`.
    pub(super) fn take(&mut self, link: &str, packet: Packet, now: Duration, output: &mut Output) {
        if let Some(gates) = self.gates.as_mut().filter(|_| packet.is_outgoing) {
            if packet.has_data()
                && gates.restarts_after_sending(link, now)
                && let Some(restarts) = &mut self.restarts
            {
                restarts.begin();
            }
            return output.passed.push(packet);
        }
        if let LinkEffect::DropConnections(share) = self.fault.effect {
            if !self.connections.is_cut_off(&packet, share) {
                return output.passed.push(packet);
            }
            // A handshake may be that of a status query, so it is no evidence that a client was cut off.
            if packet.headers.is_some_and(|headers| headers.opens_connection) {
                return output.dropped.push(packet);
            }
        }
        let is_of_store =
            packet.headers.is_some_and(|headers| self.fault.is_store_traffic(&headers));
        let counts = self.counts(link);
        counts.packets += 1;
        counts.store_packets += u64::from(is_of_store);
        match self.fault.effect {
            LinkEffect::Drop | LinkEffect::DropConnections(_) | LinkEffect::DropSentData => {
                self.lose(link, packet, output)
            }
            LinkEffect::Keep | LinkEffect::KeepData => self.hold(link, packet, now, Duration::MAX),
            LinkEffect::Shape { shape, seed } => {
                let seed = seed.wrapping_add(self.shaped_links.len() as u64);
                let shaped = self.shaped_links.entry(link.into());
                match shaped.or_insert_with(|| Link::new(shape, seed)).verdict(now, packet.length) {
                    Verdict::Lost => self.lose(link, packet, output),
                    Verdict::Passes { at, early } => {
                        self.counts(link).reordered += u64::from(early);
                        self.hold(link, packet, now, at);
                    }
                }
            }
            LinkEffect::Storm(_) => {
                let gates = self.gates.as_mut().expect("a storm has gates");
                let is_kept = gates.receive(link, packet, now);
                self.counts(link).kept += u64::from(is_kept);
            }
        }
    }

    /// Lets time pass, and gives out the packets that are due.
    pub(super) fn advance(&mut self, now: Duration, output: &mut Output) {
        if let Some(gates) = &mut self.gates {
            if let Some(restarts) = &mut self.restarts {
                if restarts.has_ended(now) {
                    gates.end_restart(now);
                }
                self.status.restarts = restarts.count;
            }
            gates.advance(now);
        }
        self.carry_out_decisions(now, output);
        self.pass_on(now, now, output);
    }

    /// Returns the time at which the next packet is due.
    pub(super) fn next_due(&self) -> Option<Duration> {
        self.held.keys().next().map(|&(due, _)| due)
    }

    /// Ends the fault: waits for a restart that is under way, and gives out all packets.
    pub(super) fn release(&mut self, now: Duration, output: &mut Output) {
        if let Some(restarts) = self.restarts.take() {
            self.status.restarts = restarts.finish();
        }
        if let Some(gates) = &mut self.gates {
            gates.open_all();
        }
        self.carry_out_decisions(now, output);
        self.pass_on(Duration::MAX, now, output);
        self.status.is_released = true;
    }

    fn carry_out_decisions(&mut self, now: Duration, output: &mut Output) {
        let decisions = self.gates.as_mut().map(Gates::take_decisions).unwrap_or_default();
        for (link, packet, decision) in decisions {
            match decision {
                Decision::Pass => self.hold(&link, packet, now, now),
                Decision::Drop => self.lose(&link, packet, output),
                Decision::PassAfter(delay) => {
                    self.counts(&link).reordered += 1;
                    self.hold(&link, packet, now, now + delay);
                }
            }
        }
    }

    fn hold(&mut self, link: &str, packet: Packet, now: Duration, until: Duration) {
        self.arrivals += 1;
        self.held.insert((until, self.arrivals), Held { packet, link: link.into(), since: now });
    }

    fn lose(&mut self, link: &str, packet: Packet, output: &mut Output) {
        self.counts(link).lost += 1;
        output.dropped.push(packet);
    }

    fn pass_on(&mut self, due_by: Duration, now: Duration, output: &mut Output) {
        while let Some(first) = self.held.first_entry().filter(|first| first.key().0 <= due_by) {
            let Held { packet, link, since } = first.remove();
            let counts = self.counts(&link);
            counts.passed += 1;
            counts.held_ns += (now - since).as_nanos() as u64;
            output.passed.push(packet);
        }
    }

    fn counts(&mut self, link: &str) -> &mut LinkCounts {
        self.status.links.entry(link.into()).or_default()
    }
}
