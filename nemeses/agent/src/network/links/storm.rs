//! The rules of a storm on one node. They know who sent a packet and when, but never what it says.
//!
//! Many bugs need several things to happen within one election, which is faster than a controller can give
//! orders. So each node decides alone:
//!
//! 1. A link passes a few packets, and then closes for about as long as an election takes.
//! 2. A closed link drops its packets, keeps them for when it opens, or lets a few of them come late.
//! 3. The first packet after a silence is mostly an election or a reconnection. When the store has answered
//!    it, it may be killed and started at once. It then hears its other peers first.
//!
//! For example, n3 grants n1 its vote and is killed. The request of n2 has waited on a closed link, and is
//! the first thing that n3 hears after its start, when it knows only what is on its disk.
//!
//! FoundationDB clogs links in a random order too (Zhou et al., SIGMOD 2021).

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use serde::{Deserialize, Serialize};

use super::packet::Packet;
use crate::ServicePort;
use crate::deployment::Steps;

/// The most packets of one closure that come late. An exchange that matters begins with its first.
const LATE_PACKETS: usize = 3;

/// One node's part of a storm.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Storm {
    /// The rates of this episode.
    pub rates: StormRates,
    /// The kinds of closure to draw from. Without any, links close only during a restart.
    pub closures: Vec<Closure>,
    /// The way to restart the store, unless it is left running.
    pub restart: Option<StormRestart>,
    /// The random seed of this node.
    pub seed: u64,
}

/// The rates of a storm. Within each range, every order of magnitude is equally likely.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StormRates {
    /// The most packets with data that an open link passes.
    pub packets_max: u32,
    /// The chance that it first stays open for some time instead, so that the store gets work done.
    pub calm_chance: f64,
    /// That time.
    pub calm: Range<Duration>,
    /// The time for which a link stays closed.
    pub closed: Range<Duration>,
    /// The further time after which a late packet arrives.
    pub lateness: Range<Duration>,
    /// The least time without data on a link that counts as a silence.
    pub silence: Duration,
    /// The longest time after the end of a silence in which data to that peer counts as an answer.
    pub answer_time: Duration,
    /// The chance that the store is restarted after such an answer.
    pub restart_chance: f64,
}

/// The treatment of the packets that arrive on a closed link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Closure {
    /// It drops them.
    Drop,
    /// It delivers them in order when it opens.
    Keep,
    /// It delivers the first few some time after it has opened, and drops the others.
    Late,
}

/// The steps with which a storm restarts the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StormRestart {
    /// Those that kill it.
    pub stop: Steps,
    /// Those that start it unless it runs.
    pub start: Steps,
    /// Its ports. It can take packets again once it listens on any.
    pub ports: Vec<ServicePort>,
}

/// The fate of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    Pass,
    PassAfter(Duration),
    Drop,
}

enum State {
    /// The link closes once both the time and then the packets are used up.
    Open {
        until: Duration,
        packets: u32,
    },
    Closed {
        until: Duration,
        closure: Closure,
    },
}

/// The incoming link from one peer.
struct Gate {
    state: State,
    kept: Vec<Packet>,
    /// The time at which the store last got data from the peer.
    last_heard: Duration,
}

/// The incoming links of a node in a storm.
pub(super) struct Gates {
    storm: Storm,
    rng: Rng,
    by_peer: BTreeMap<String, Gate>,
    /// The peer that has just broken a silence, and the time until which an answer to it counts.
    awaited_answer: Option<(String, Duration)>,
    /// During a restart, the peer that the store had answered.
    restarting_after: Option<String>,
    decisions: Vec<(String, Packet, Decision)>,
}

impl Gates {
    pub(super) fn new<'a>(
        storm: &Storm,
        peers: impl Iterator<Item = &'a String>,
        now: Duration,
    ) -> Self {
        let mut gates = Self {
            storm: storm.clone(),
            rng: Rng::with_seed(storm.seed),
            by_peer: BTreeMap::new(),
            awaited_answer: None,
            restarting_after: None,
            decisions: Vec::new(),
        };
        for peer in peers {
            let gate = Gate { state: gates.draw_opening(now), kept: Vec::new(), last_heard: now };
            gates.by_peer.insert(peer.clone(), gate);
        }
        gates
    }

    /// Takes a packet from a peer. Returns whether it is kept back.
    pub(super) fn receive(&mut self, peer: &str, packet: Packet, now: Duration) -> bool {
        let gate = self.gate(peer);
        let decision = match gate.state {
            State::Open { .. } => Decision::Pass,
            State::Closed { closure: Closure::Drop, .. } => Decision::Drop,
            State::Closed { .. } => {
                gate.kept.push(packet);
                return true;
            }
        };
        if decision == Decision::Pass && packet.has_data() {
            self.hear(peer, now);
        }
        self.decisions.push((peer.into(), packet, decision));
        false
    }

    /// Notes that the store has sent data to a peer. Returns whether it is to be restarted now, in which
    /// case all links stay closed until [`Self::end_restart`].
    pub(super) fn restarts_after_sending(&mut self, peer: &str, now: Duration) -> bool {
        let Some((_, until)) = self.awaited_answer.take_if(|(asker, _)| asker == peer) else {
            return false;
        };
        let is_answer = now <= until && self.storm.restart.is_some();
        if !is_answer || self.rng.f64() >= self.storm.rates.restart_chance {
            return false;
        }
        for gate in self.by_peer.values_mut() {
            gate.state = State::Closed { until: Duration::MAX, closure: Closure::Keep };
        }
        self.restarting_after = Some(peer.into());
        true
    }

    /// Lets the restarted store hear every peer but the one that it had answered.
    pub(super) fn end_restart(&mut self, now: Duration) {
        let answered = self.restarting_after.take();
        for peer in self.peers() {
            let closed = self.draw_closure(now).filter(|_| answered.as_ref() == Some(&peer));
            let due = State::Closed { until: now, closure: Closure::Keep };
            self.gate(&peer).state = closed.unwrap_or(due);
        }
    }

    /// Opens the links whose time has come.
    pub(super) fn advance(&mut self, now: Duration) {
        for peer in self.peers() {
            if let State::Closed { until, closure } = self.gate(&peer).state
                && until <= now
            {
                self.open(&peer, closure, now);
            }
        }
    }

    /// Ends the storm, and passes all packets that are kept.
    pub(super) fn open_all(&mut self) {
        for (peer, gate) in &mut self.by_peer {
            let kept = gate.kept.drain(..);
            self.decisions.extend(kept.map(|packet| (peer.clone(), packet, Decision::Pass)));
        }
    }

    /// Returns the packets that have been decided since the last call, in order and each with its peer.
    pub(super) fn take_decisions(&mut self) -> Vec<(String, Packet, Decision)> {
        std::mem::take(&mut self.decisions)
    }

    /// Notes that the store gets data from a peer, which may be the last for a while.
    fn hear(&mut self, peer: &str, now: Duration) {
        let last_heard = std::mem::replace(&mut self.gate(peer).last_heard, now);
        if now - last_heard >= self.storm.rates.silence {
            self.awaited_answer = Some((peer.into(), now + self.storm.rates.answer_time));
        }
        let State::Open { until, packets } = &mut self.gate(peer).state else { return };
        if now >= *until {
            *packets = packets.saturating_sub(1);
        }
        if *packets == 0
            && let Some(closed) = self.draw_closure(now)
        {
            self.gate(peer).state = closed;
        }
    }

    fn open(&mut self, peer: &str, closure: Closure, now: Duration) {
        self.gate(peer).state = self.draw_opening(now);
        let mut late_packets = 0;
        for packet in std::mem::take(&mut self.gate(peer).kept) {
            if closure == Closure::Keep {
                // These use the link up like any others, so it may close again in their midst.
                self.receive(peer, packet, now);
            } else if closure == Closure::Late && packet.has_data() && late_packets < LATE_PACKETS {
                late_packets += 1;
                let delay = draw_time(&self.storm.rates.lateness, &mut self.rng);
                self.decisions.push((peer.into(), packet, Decision::PassAfter(delay)));
            } else {
                self.decisions.push((peer.into(), packet, Decision::Drop));
            }
        }
    }

    fn draw_opening(&mut self, now: Duration) -> State {
        let rates = &self.storm.rates;
        let is_calm = self.rng.f64() < rates.calm_chance;
        let until = if is_calm { now + draw_time(&rates.calm, &mut self.rng) } else { now };
        let packets = f64::from(rates.packets_max).powf(self.rng.f64()).round() as u32;
        State::Open { until, packets }
    }

    fn draw_closure(&mut self, now: Duration) -> Option<State> {
        let closure = *self.rng.choice(&self.storm.closures)?;
        let until = now + draw_time(&self.storm.rates.closed, &mut self.rng);
        Some(State::Closed { until, closure })
    }

    fn peers(&self) -> Vec<String> {
        self.by_peer.keys().cloned().collect()
    }

    fn gate(&mut self, peer: &str) -> &mut Gate {
        self.by_peer.get_mut(peer).expect("a storm selects only the packets of its peers")
    }
}

fn draw_time(range: &Range<Duration>, rng: &mut Rng) -> Duration {
    range.start.mul_f64(range.end.div_duration_f64(range.start).powf(rng.f64()))
}

#[cfg(test)]
mod tests {
    use super::super::packet::tests::datagram;
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn gates(closures: &[Closure], restart_chance: f64, seed: u64) -> Gates {
        let rates = StormRates {
            packets_max: 16,
            calm_chance: 0.2,
            calm: MS * 100..MS * 500,
            closed: MS * 100..MS * 1000,
            lateness: MS * 100..MS * 1000,
            silence: MS * 300,
            answer_time: MS * 50,
            restart_chance,
        };
        let restart =
            StormRestart { stop: Steps::default(), start: Steps::default(), ports: Vec::new() };
        let storm = Storm { rates, closures: closures.into(), restart: Some(restart), seed };
        Gates::new(&storm, ["n2", "n3"].map(String::from).iter(), Duration::ZERO)
    }

    /// Sends a packet every 20 ms for a minute, and returns the ids with their decisions in order.
    fn weather(closure: Closure, seed: u64) -> Vec<(u32, Decision)> {
        let mut gates = gates(&[closure], 0.0, seed);
        for id in 0..3000 {
            gates.advance(MS * 20 * id);
            gates.receive("n2", datagram(id, 2), MS * 20 * id);
        }
        gates.open_all();
        gates.take_decisions().into_iter().map(|(_, packet, fate)| (packet.id, fate)).collect()
    }

    #[test]
    fn every_packet_is_decided_once_and_as_its_closure_says() {
        for seed in 0..20 {
            let in_order = Vec::from_iter((0..3000).map(|id| (id, Decision::Pass)));
            assert_eq!(weather(Closure::Keep, seed), in_order);
            for closure in [Closure::Drop, Closure::Late] {
                let decisions = weather(closure, seed);
                assert!(decisions.iter().map(|&(id, _)| id).eq(0..3000));
                let has = |wanted| decisions.iter().any(|&(_, fate)| fate == wanted);
                assert!(has(Decision::Pass) && has(Decision::Drop));
                let has_late =
                    decisions.iter().any(|(_, fate)| matches!(fate, Decision::PassAfter(_)));
                assert_eq!(has_late, closure == Closure::Late);
            }
        }
    }

    #[test]
    fn only_a_prompt_answer_to_the_end_of_a_silence_leads_to_a_restart() {
        for (heard_ms, answered, sent_ms, restarts) in [
            (400, "n2", 410, true),
            (100, "n2", 110, false),
            (400, "n3", 410, false),
            (400, "n2", 500, false),
        ] {
            let mut gates = gates(&[], 1.0, 1);
            gates.receive("n2", datagram(1, 2), MS * heard_ms);
            assert_eq!(gates.restarts_after_sending(answered, MS * sent_ms), restarts);
        }
    }

    #[test]
    fn a_restarted_store_first_hears_the_peer_that_it_had_not_answered() {
        for seed in 0..20 {
            let mut gates = gates(&[Closure::Keep], 1.0, seed);
            gates.receive("n2", datagram(1, 2), MS * 400);
            assert!(gates.restarts_after_sending("n2", MS * 401));
            gates.take_decisions();
            assert!(gates.receive("n2", datagram(2, 2), MS * 402));
            assert!(gates.receive("n3", datagram(3, 3), MS * 403));
            gates.advance(MS * 5000);
            assert_eq!(gates.take_decisions(), []);
            gates.end_restart(MS * 5000);
            gates.advance(MS * 5000);
            assert_eq!(gates.take_decisions(), [("n3".into(), datagram(3, 3), Decision::Pass)]);
        }
    }
}
