//! Leaders: whether two of them were at work at once, by what they served and not by what they
//! say, and how long a deposed one went on.

use std::collections::BTreeMap;

use rustc_hash::{FxHashMap, FxHashSet};

use super::best::Best;
use super::facts::{Facts, Led, Proof, Span};
use super::found::Found;
use super::tell::{Story, length, short};
use crate::Guarantees;
use crate::{DualLeaderWindow, EdgeKind, Exhausted};

/// A call that a leader served.
#[derive(Debug, Clone, Copy)]
struct Service {
    resource: u32,
    span: Span,
    proof: Proof,
    is_read: bool,
}

/// The period in which a deposed leader kept serving, merged over all keys.
struct Window {
    /// The successor's first operation.
    first: Service,
    /// The deposed leader's last operation on the same key, which completes the witness.
    last: Service,
    /// The invocation time of the deposed leader's last operation on any key.
    to_ns: u64,
}

/// Windows by the epoch and node of the deposed leader.
type Windows = BTreeMap<(i64, u32), Window>;

/// Judges all that has to do with who led when.
pub(super) fn judge(
    facts: &Facts<'_>,
    guarantees: &Guarantees,
    found: &mut Found,
) -> Result<(), Exhausted> {
    let writes = facts.writes.iter().filter(|write| write.span.is_ok());
    let writes = writes.filter_map(|w| Some((w.resource, w.span, w.served?, false)));
    let reads = facts.reads.iter().filter_map(|r| Some((r.resource, r.span, r.served?, true)));
    let mut services: Vec<Vec<Service>> = vec![Vec::new(); facts.resources.len()];
    for (resource, span, proof, is_read) in writes.chain(reads) {
        if proof.leader {
            let service = Service { resource, span, proof, is_read };
            services[resource as usize].push(service);
        }
    }
    let judge = Judge { facts, guarantees };
    // In how many epochs somebody served: without two of them nobody took over from anybody.
    let mut epochs: FxHashSet<i64> = FxHashSet::default();
    let (mut contested, mut windows) = (FxHashSet::default(), Windows::new());
    for mut services in services {
        epochs.extend(services.iter().map(|service| service.proof.epoch));
        // Two ascending runs.
        services.sort_by_key(|service| service.span.invoke);
        found.count("proofs_of_service", services.len() as u64);
        facts.budget.check()?;
        judge.one_epoch(&services, &mut contested, found);
        judge.deposed(&services, &mut windows, found);
    }
    windows.values().for_each(|window| judge.note_window(window, found));
    found.count("epochs_served", epochs.len() as u64);
    judge.observed(found);
    judge.handovers(found);
    judge.refusals(found)?;
    Ok(())
}

struct Judge<'a, 'h> {
    facts: &'a Facts<'h>,
    guarantees: &'a Guarantees,
}

impl<'h> Judge<'_, 'h> {
    /// Two nodes that served in one epoch.
    fn one_epoch(&self, services: &[Service], contested: &mut FxHashSet<i64>, found: &mut Found) {
        let mut first: FxHashMap<i64, &Service> = FxHashMap::default();
        for service in services {
            let proof = service.proof;
            let before = first.entry(proof.epoch).or_insert(service);
            if before.proof.node == proof.node || !contested.insert(proof.epoch) {
                continue;
            }
            let (a, b) = (before.span.invoke, service.span.invoke);
            let nodes = [before.proof.node, proof.node];
            self.note_epoch([a, b], nodes, proof.epoch, Some(service.resource), found);
        }
    }

    fn note_epoch(
        &self,
        witness: [u32; 2],
        nodes: [u32; 2],
        epoch: i64,
        resource: Option<u32>,
        found: &mut Found,
    ) {
        let name = "dual-leader";
        found.note(name, self.guarantees.epochs_are_unique(), None, || {
            let [a, b] = nodes.map(|node| self.facts.nodes[node as usize]);
            let resource = resource.map(|resource| self.facts.resources[resource as usize]);
            let summary = format!("{a} and {b} both led in epoch {epoch}");
            Story::of(self.facts.history, name, resource, &witness, summary)
                .say("An epoch has one leader.".into())
                .end()
        });
    }

    /// What a leader served after another one of a later epoch had served: the effects, and for
    /// each old epoch the window. `services` by invocation.
    fn deposed(&self, services: &[Service], windows: &mut Windows, found: &mut Found) {
        let mut returned: Vec<&Service> = services.iter().collect();
        returned.sort_by_key(|service| service.span.complete);
        let mut next = 0;
        // The first that served in the latest epoch known.
        let mut latest = Best::new();
        // For each epoch and node: the last that it served after a later one by another node had.
        let mut lasts: BTreeMap<(i64, u32), &Service> = BTreeMap::new();
        for service in services {
            while let Some(done) = returned.get(next)
                && done.span.complete < service.span.invoke
            {
                latest.add(done.proof.node, done.proof.epoch, *done);
                next += 1;
            }
            let proof = service.proof;
            let node = proof.node;
            let Some((_, newer)) = latest.of_others(node).filter(|&(epoch, _)| epoch > proof.epoch)
            else {
                continue;
            };
            self.note_effect(newer, service, found);
            lasts.insert((proof.epoch, node), service);
        }
        // Who was first to return in each epoch, by node.
        let mut firsts: BTreeMap<(i64, u32), &Service> = BTreeMap::new();
        for service in returned {
            firsts.entry((service.proof.epoch, service.proof.node)).or_insert(service);
        }
        for ((epoch, node), &last) in lasts {
            let later = firsts
                .range((epoch.saturating_add(1), 0)..)
                .filter(|((_, other), _)| *other != node);
            let Some(&&first) = later.map(|(_, first)| first).min_by_key(|s| s.span.complete)
            else {
                continue;
            };
            let window = windows.entry((epoch, node)).or_insert(Window { first, last, to_ns: 0 });
            window.to_ns = window.to_ns.max(last.span.begin_ns);
            if first.span.complete < window.first.span.complete {
                (window.first, window.last) = (first, last);
            }
        }
    }

    fn note_window(&self, &Window { first, last, to_ns }: &Window, found: &mut Found) {
        let (Proof { node, epoch, .. }, from_ns) = (last.proof, first.span.end_ns);
        let [old, new] = [last.proof, first.proof]
            .map(|by| (self.facts.nodes[by.node as usize].to_owned(), by.epoch));
        found.windows.push(DualLeaderWindow { from_ns, to_ns, old, new });
        let (ns, claimed) = (to_ns.saturating_sub(from_ns), self.guarantees.checks_leases());
        found.measure("two_leaders_window", i64::try_from(ns).unwrap_or(i64::MAX));
        let name = "dual-leader";
        let (from, to) = (first.span.invoke, last.span.invoke);
        found.note(name, claimed, Some(ns), || {
            let history = self.facts.history;
            let node = self.facts.nodes[node as usize];
            let summary = format!(
                "{node} still served in epoch {epoch} when its successor had for {}",
                length(ns)
            );
            let resource = history.op(to).pair().and_then(|(resource, _)| resource.as_str());
            let because = format!("{} is of the earlier epoch", short(history, to));
            Story::of(history, name, resource, &[from, to], summary)
                .real_time(from, to)
                .step(to, from, EdgeKind::TokenOrder, because)
                .end()
        });
    }

    fn note_effect(&self, newer: &Service, old: &Service, found: &mut Found) {
        let guarantees = self.guarantees;
        let effect =
            if old.is_read { guarantees.linearizable_reads } else { guarantees.durability };
        let claimed = guarantees.checks_leases() || effect;
        let late = old.span.begin_ns.saturating_sub(newer.span.end_ns);
        let name = "dual-leader-effect";
        found.note(name, claimed, Some(late), || {
            let (history, facts) = (self.facts.history, self.facts);
            let (from, to) = (newer.span.invoke, old.span.invoke);
            let [n, o] = [newer.proof, old.proof].map(|proof| facts.nodes[proof.node as usize]);
            let summary = format!(
                "{o} {} in epoch {} after {n} had served in epoch {}",
                if old.is_read { "served a read" } else { "acknowledged a write" },
                old.proof.epoch,
                newer.proof.epoch
            );
            let because = format!(
                "epoch {} is over once epoch {} has begun, so {} comes first",
                old.proof.epoch,
                newer.proof.epoch,
                short(history, to)
            );
            let resource = Some(facts.resources[old.resource as usize]);
            Story::of(history, name, resource, &[from, to], summary)
                .real_time(from, to)
                .step(to, from, EdgeKind::TokenOrder, because)
                .end()
        });
    }

    /// Nodes that held themselves for leaders at one time, or in one epoch.
    fn observed(&self, found: &mut Found) {
        let mut led: Vec<&Led> = self.facts.led.iter().collect();
        let sure_from = |led: &Led| led.from_ns.saturating_add(led.error_ns);
        let sure_to = |led: &Led| led.to_ns.saturating_sub(led.error_ns);
        led.sort_unstable_by_key(|led| (sure_from(led), led.position));
        let mut first: FxHashMap<i64, (u32, u32)> = FxHashMap::default();
        for led in &led {
            let &mut (node, position) = first.entry(led.epoch).or_insert((led.node, led.position));
            if node != led.node {
                let witness = [position, led.position];
                self.note_epoch(witness, [node, led.node], led.epoch, None, found);
            }
        }
        let claimed = self.guarantees.checks_leases();
        let mut longest: Best<u64, &Led> = Best::new();
        for led in led {
            let (from, to) = (sure_from(led), sure_to(led));
            if to <= from {
                continue;
            }
            let node = led.node;
            if let Some((other_to, other)) = longest.of_others(node)
                && other.epoch != led.epoch
                && other_to > from
            {
                let (name, ns) = ("dual-leader", other_to.min(to) - from);
                found.measure("two_leaders_believed_window", ns as i64);
                found.note(name, claimed, Some(ns), || {
                    let [a, b] = [other.node, led.node].map(|node| self.facts.nodes[node as usize]);
                    let summary = format!(
                        "{a} in epoch {} and {b} in epoch {} both held themselves for the leader, \
                         for {} at least",
                        other.epoch,
                        led.epoch,
                        length(ns)
                    );
                    let witness = [other.position, led.position];
                    Story::of(self.facts.history, name, None, &witness, summary).end()
                });
            }
            longest.add(led.node, to, led);
        }
    }

    /// What was left between the end of each leader's lease, as it reckons, and the next one's begin: by
    /// so much more pause or skew there would have been two.
    fn handovers(&self, found: &mut Found) {
        if !self.guarantees.checks_leases() {
            return;
        }
        let mut led: Vec<&Led> = self.facts.led.iter().collect();
        led.sort_unstable_by_key(|led| (led.epoch, led.position));
        for pair in led.windows(2).filter(|pair| pair[0].node != pair[1].node) {
            let end = pair[0].to_ns.saturating_add(pair[0].error_ns);
            let begin = pair[1].from_ns.saturating_sub(pair[1].error_ns);
            let left = i128::from(begin) - i128::from(end);
            found.measure("lease_handover_margin", i64::try_from(left).unwrap_or(i64::MAX));
        }
    }

    /// How long after its takeover a deposed leader or holder met with its first refusal, and how
    /// long after it stepped down.
    fn refusals(&self, found: &mut Found) -> Result<(), Exhausted> {
        let facts = self.facts;
        let acquires = facts.by_resource(facts.acquires.iter().map(|acquire| acquire.resource))?;
        let granted = facts.by_resource(facts.granted.iter().map(|granted| granted.resource))?;
        for (resource, log) in facts.logs.iter().enumerate() {
            // When each token was first known to be in use: the earliest of all signs.
            let mut begun: Vec<(i64, u64)> = Vec::new();
            let log = &facts.attempts[log.clone()];
            if log.iter().all(|attempt| attempt.accepted) {
                continue;
            }
            let acquired = acquires.things(resource, &facts.acquires).into_iter();
            begun.extend(acquired.filter_map(|a| Some((a.grant?.token, a.span.end_ns))));
            let noted = granted.things(resource, &facts.granted).into_iter();
            begun.extend(noted.filter_map(|n| Some((n.token, n.at?.latest_ns()))));
            let accepted = log.iter().filter(|attempt| attempt.accepted);
            for (token, at) in accepted.filter_map(|a| Some((a.token?, a.at?.latest_ns()))) {
                match begun.last_mut() {
                    Some((last, first)) if *last == token => *first = at.min(*first),
                    _ => begun.push((token, at)),
                }
            }
            begun.sort_unstable();
            for i in (1..begun.len()).rev() {
                begun[i - 1].1 = begun[i - 1].1.min(begun[i].1);
            }
            let takeover = |token: i64| {
                begun.get(begun.partition_point(|&(other, _)| other <= token)).map(|&(_, at)| at)
            };
            let mut refused: FxHashMap<i64, u64> = FxHashMap::default();
            for attempt in log.iter().filter(|attempt| !attempt.accepted) {
                let (Some(token), Some(at)) = (attempt.token, attempt.at) else { continue };
                refused.entry(token).or_insert(at.at_ns);
            }
            let mut refused: Vec<(i64, u64)> = refused.into_iter().collect();
            refused.sort_unstable();
            for (token, at_ns) in refused {
                let Some(taken_ns) = takeover(token) else { continue };
                let after =
                    |ns: u64| i64::try_from(ns.saturating_sub(taken_ns)).unwrap_or(i64::MAX);
                found.measure("takeover_to_first_refusal", after(at_ns));
                for led in facts.led.iter().filter(|led| led.epoch == token) {
                    found.measure("takeover_to_step_down", after(led.to_ns));
                }
            }
        }
        Ok(())
    }
}
