//! Reads what a history says of fencing.

use std::sync::OnceLock;

use deposed_history::fencing::{
    FencedWrite, Grant, LogEvent, Observation, Seen, Served, Token, shape_of,
};
use deposed_history::{Call, History, Outcome, Process, ValueRef};
use indexmap::IndexSet;
use rustc_hash::{FxBuildHasher, FxHashMap, FxHashSet};

use super::{
    Acquire, Attempt, Ended, Facts, Fate, Led, NONE, Noted, Proof, Read, Release, Renewal, SeenIds,
    Snapshot, Span, Write,
};
use crate::budget::Steps;
use crate::reservation::ReservedVec;
use crate::{Budget, Exhausted, Guarantees};

/// Events in no known shape that are listed.
const ODDITIES_MAX: usize = 8;

impl<'h> Facts<'h> {
    /// Reads a history.
    pub(in super::super) fn of(
        history: &'h History,
        guarantees: &Guarantees,
        budget: &Budget,
    ) -> Result<Self, Exhausted> {
        let facts = Facts {
            history,
            resources: Vec::new(),
            nodes: Vec::new(),
            guards: Vec::new(),
            final_phase: None,
            acquires: Vec::new(),
            renewals: Vec::new(),
            releases: Vec::new(),
            refused: Vec::new(),
            writes: Vec::new(),
            reads: Vec::new(),
            attempts: Vec::new(),
            logs: Vec::new(),
            snapshots: Vec::new(),
            granted: Vec::new(),
            ended: Vec::new(),
            led: Vec::new(),
            fates: Vec::new(),
            disconnected: FxHashMap::default(),
            begins: OnceLock::new(),
            listed: ReservedVec::new(budget),
            budget: budget.clone(),
            oddities: Vec::new(),
            oddity_count: 0,
        };
        let mut reader = Reader {
            facts,
            steps: budget.steps(),
            stop: None,
            resources: Numbers::default(),
            nodes: Numbers::default(),
            ids: FxHashMap::default(),
        };
        for call in budget.pace(history.calls()) {
            let call = call?;
            if reader.call(call).is_none() {
                reader.odd(call.invoke);
            }
            reader.stop.map_or(Ok(()), Err)?;
        }
        for op in budget.pace(history.ops()) {
            let op = op?;
            match LogEvent::parse(op) {
                Some(event) => reader.log(op.position(), event),
                None if op.process() == Process::Log && shape_of(op.f()).is_some() => {
                    reader.odd(op.position())
                }
                None => {}
            }
            reader.stop.map_or(Ok(()), Err)?;
        }
        reader.finish(guarantees)
    }
}

/// Names, numbered in order of first appearance.
#[derive(Default)]
struct Numbers<'h>(IndexSet<&'h str, FxBuildHasher>);

impl<'h> Numbers<'h> {
    fn number(&mut self, name: &'h str) -> u32 {
        self.0.insert_full(name).0 as u32
    }
}

struct Reader<'h, 'b> {
    facts: Facts<'h>,
    steps: Steps<'b>,
    /// Set if the budget runs out within a list of ids.
    stop: Option<Exhausted>,
    resources: Numbers<'h>,
    nodes: Numbers<'h>,
    /// Write numbers by resource and id.
    ids: FxHashMap<(u32, &'h str), u32>,
}

impl<'h> Reader<'h, '_> {
    fn odd(&mut self, position: u32) {
        self.facts.oddity_count += 1;
        if self.facts.oddities.len() < ODDITIES_MAX {
            self.facts.oddities.push(position);
        }
    }

    fn span(&self, call: &Call) -> Span {
        let history = self.facts.history;
        let complete = call.complete().filter(|_| call.outcome() != Outcome::Info);
        Span {
            invoke: call.invoke,
            complete: complete.unwrap_or(NONE),
            begin_ns: history.op(call.invoke).time(),
            end_ns: complete.map_or(u64::MAX, |complete| history.op(complete).time()),
            outcome: call.outcome(),
        }
    }

    /// `None` if it is in no known shape.
    fn call(&mut self, call: &Call) -> Option<()> {
        let process = self.facts.history.op(call.invoke).process().client()?;
        if call.outcome() == Outcome::Info {
            let end = call.complete().unwrap_or(NONE);
            self.facts.disconnected.entry(process).or_default().push((call.invoke, end));
        }
        let op = self.facts.history.op(call.invoke);
        if !matches!(op.f(), "acquire" | "renew" | "release" | "read" | "fenced-write" | "append") {
            // Other operations are left to other checkers.
            return Some(());
        }
        let (resource, request) = op.pair()?;
        let resource = self.resources.number(resource.as_str()?);
        let span = self.span(call);
        let failed = span.outcome == Outcome::Fail;
        let completion = span.is_ok().then(|| self.facts.history.op(span.complete));
        let reply = completion.map(|op| op.pair().map_or(ValueRef::Nil, |(_, reply)| reply));
        // The outer `None` is a malformed reply, the inner one an operation that did not succeed.
        let grant = || reply.map_or(Some(None), |reply| Grant::parse(reply).map(Some));
        match op.f() {
            "acquire" if !failed => {
                self.facts.acquires.push(Acquire { span, process, resource, grant: grant()? });
            }
            "renew" => {
                let (Token(token), grant) = (Token::parse(request)?, grant()?);
                match grant {
                    Some(grant) if grant.token != token => return None,
                    Some(_) => {}
                    None => self.facts.refused.push(Release { span, process, resource, token }),
                }
                if !failed {
                    self.facts.renewals.push(Renewal { span, process, resource, token, grant });
                }
            }
            "release" if !failed => {
                let Token(token) = Token::parse(request)?;
                self.facts.releases.push(Release { span, process, resource, token });
            }
            "read" if span.is_ok() => {
                let Observation { seen, served } = Observation::parse(reply?)?;
                let (seen, served) = (self.seen(resource, seen), served.map(|by| self.proof(by)));
                self.facts.reads.push(Read { span, resource, seen, served });
            }
            "fenced-write" | "append" => {
                let FencedWrite { token, id, believed_valid, .. } = FencedWrite::parse(request)?;
                let served = reply.and_then(Served::parse).map(|by| self.proof(by));
                let id = self.id(resource, id);
                self.write(Write { span, process, resource, id, token, believed_valid, served });
            }
            _ => {}
        }
        Some(())
    }

    fn write(&mut self, write: Write) {
        let number = self.facts.writes.len() as u32;
        let fate = &mut self.facts.fates[write.id as usize];
        let Span { invoke, complete, begin_ns, .. } = write.span;
        if fate.invoke == NONE {
            (fate.invoke, fate.begin_ns, fate.done) = (invoke, begin_ns, complete);
            fate.token = write.token;
        }
        fate.token = fate.token.filter(|_| fate.token == write.token);
        // NONE is the greatest, and stays.
        fate.done = fate.done.max(complete);
        let first = self.facts.writes.get(fate.acknowledged as usize);
        if write.span.is_ok() && first.is_none_or(|first| complete < first.span.complete) {
            fate.acknowledged = number;
        }
        self.facts.writes.push(write);
    }

    fn log(&mut self, position: u32, event: LogEvent<'h>) {
        match event {
            LogEvent::FinalPhase => {
                self.facts.final_phase.get_or_insert(position);
            }
            LogEvent::Write { resource, seq, token, id, accepted, at, .. } => {
                let resource = self.resources.number(resource);
                let id = id.map(|id| self.id(resource, id));
                let attempt = Attempt { position, resource, seq, token, id, accepted, at };
                self.facts.attempts.push(attempt);
            }
            LogEvent::Snapshot { resource, epoch, seen, .. } => {
                let resource = self.resources.number(resource);
                let seen = self.seen(resource, seen);
                self.facts.snapshots.push(Snapshot { position, resource, epoch, seen });
            }
            LogEvent::Granted { resource, token, at } => {
                let resource = self.resources.number(resource);
                self.facts.granted.push(Noted { position, resource, token, at });
            }
            LogEvent::Ended { resource, token, revoked, at } => {
                let resource = self.resources.number(resource);
                let noted = Noted { position, resource, token, at };
                self.facts.ended.push(Ended { noted, revoked });
            }
            LogEvent::Led { node, epoch, from_ns, to_ns, error_ns } => {
                let node = self.nodes.number(node);
                self.facts.led.push(Led { position, node, epoch, from_ns, to_ns, error_ns });
            }
        }
    }

    fn proof(&mut self, Served { node, epoch, leader, .. }: Served<'h>) -> Proof {
        Proof { node: self.nodes.number(node), epoch, leader }
    }

    /// Returns the number of a write, registering it if it is new. Ids are per resource.
    fn id(&mut self, resource: u32, id: &'h str) -> u32 {
        *self.ids.entry((resource, id)).or_insert_with(|| {
            self.facts.fates.push(Fate {
                resource,
                invoke: NONE,
                begin_ns: 0,
                acknowledged: NONE,
                done: NONE,
                accepted: NONE,
                accepted_last: NONE,
                accepted_count: 0,
                refused: NONE,
                token: None,
            });
            self.facts.fates.len() as u32 - 1
        })
    }

    fn seen(&mut self, resource: u32, seen: Seen<'h>) -> SeenIds {
        match seen {
            Seen::Last(id) => SeenIds::Last(id.map(|id| self.id(resource, id))),
            Seen::Every(ids) => {
                let start = self.facts.listed.len();
                for id in ids {
                    let id = self.id(resource, id);
                    let listed = self.steps.step().and_then(|()| self.facts.listed.push(id));
                    if let Err(exhausted) = listed {
                        self.stop.get_or_insert(exhausted);
                        break;
                    }
                }
                SeenIds::Every(start..self.facts.listed.len())
            }
        }
    }

    fn finish(self, guarantees: &Guarantees) -> Result<Facts<'h>, Exhausted> {
        let Self { mut facts, resources, nodes, .. } = self;
        let acquired = facts.acquires.iter().map(|acquire| acquire.resource);
        let locks: FxHashSet<u32> =
            acquired.chain(facts.granted.iter().map(|grant| grant.resource)).collect();
        let only_lock = locks.iter().next().filter(|_| locks.len() == 1);
        let lock_named = |name: &str| locks.get(&(resources.0.get_index_of(name)? as u32));
        let guard = |&resource: &&str| match guarantees.guards.get(resource) {
            Some(lock) => lock_named(lock).copied(),
            None => lock_named(resource).or(only_lock).copied(),
        };
        facts.guards = resources.0.iter().map(guard).collect();
        (facts.resources, facts.nodes) = (Vec::from_iter(resources.0), Vec::from_iter(nodes.0));
        let by_resource = facts.by_resource(facts.attempts.iter().map(|a| a.resource))?;
        let order = by_resource.numbers.iter();
        facts.attempts = order.map(|&number| facts.attempts[number as usize]).collect();
        for bounds in by_resource.starts.windows(2) {
            // As they were collected they mostly stand in order, which costs a sort nothing.
            facts.attempts[bounds[0] as usize..bounds[1] as usize]
                .sort_by_key(|attempt| (attempt.seq, attempt.position));
        }
        let bounds = by_resource.starts.windows(2);
        facts.logs = bounds.map(|bounds| bounds[0] as usize..bounds[1] as usize).collect();
        for (number, attempt) in facts.attempts.iter().enumerate() {
            let Some(id) = attempt.id else { continue };
            let fate = &mut facts.fates[id as usize];
            let number = number as u32;
            if attempt.accepted {
                fate.accepted = fate.accepted.min(number);
                fate.accepted_last = number;
                fate.accepted_count += 1;
            } else {
                fate.refused = fate.refused.min(number);
            }
        }
        Ok(facts)
    }
}
