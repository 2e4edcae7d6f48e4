//! Decodes a history into [`Facts`].

use deposed_history::fencing::{
    FencedWrite, Grant, LogEvent, Observation, Seen, Served, Stamp, Token, shape_of,
};
use deposed_history::{Call, History, Outcome, Position, Process, ValueRef};
use index_vec::IndexVec;
use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use super::{
    Attempt, AttemptId, Client, Facts, Granted, LeaderPeriod, LogLine, NodeId, Observed, Read,
    Resource, ResourceId, Server, ServiceEntry, Snapshot, Span, TokenOp, Write, WriteId,
};
use crate::Guarantees;

impl<'h> Facts<'h> {
    /// Decodes a history.
    pub(in crate::fencing) fn new(history: &'h History, guarantees: &'h Guarantees) -> Self {
        let facts = Facts {
            history,
            guarantees,
            resources: IndexVec::default(),
            has_locks: false,
            node_names: IndexVec::default(),
            leader_periods: Vec::new(),
            final_phase: None,
            malformed: Vec::new(),
            clients: FxHashMap::default(),
        };
        let (resource_ids, node_ids, write_ids) = Default::default();
        let mut reader = Reader { facts, resource_ids, node_ids, write_ids };
        for &call in history.calls() {
            if reader.read_call(call).is_none() {
                reader.facts.malformed.push(call.invocation());
            }
        }
        for op in history.ops() {
            match LogEvent::parse(op) {
                Some(event) => reader.read_log_event(op.position(), event),
                None if op.process() == Process::Log && shape_of(op.f()).is_some() => {
                    reader.facts.malformed.push(op.position());
                }
                None => {}
            }
        }
        reader.finish()
    }
}

struct Reader<'h> {
    facts: Facts<'h>,
    resource_ids: FxHashMap<&'h str, ResourceId>,
    node_ids: FxHashMap<&'h str, NodeId>,
    write_ids: FxHashMap<(ResourceId, &'h str), WriteId>,
}

impl<'h> Reader<'h> {
    /// Records one operation. Returns `None` if it is malformed.
    fn read_call(&mut self, call: Call) -> Option<()> {
        let history = self.facts.history;
        let invocation = call.invocation();
        let outcome = call.outcome();
        let op = history.op(invocation);
        let client = op.process().client_id()?;
        let new_client = Client { first_invocation: invocation, disconnections: SmallVec::new() };
        let lifetime = self.facts.clients.entry(client).or_insert(new_client);
        if outcome == Outcome::Info {
            let info = call.completion().unwrap_or(Position::NEVER);
            lifetime.disconnections.push((invocation, info));
        }
        if !matches!(op.f(), "acquire" | "renew" | "release" | "read" | "fenced-write" | "append") {
            // Other operations are left to other checkers.
            return Some(());
        }
        let (name, request) = op.pair()?;
        let id = self.resource_id(name.as_str()?);
        let completion = call.completion().filter(|_| outcome != Outcome::Info);
        let span = Span {
            invocation,
            completion: completion.unwrap_or(Position::NEVER),
            begin_ns: op.time(),
            end_ns: completion.map_or(u64::MAX, |completion| history.op(completion).time()),
            outcome,
        };
        let reply = call.acknowledgement().and_then(|at| history.op(at).pair());
        let reply = reply.map_or(ValueRef::Nil, |(_, reply)| reply);
        let granted =
            |is_renewal| Some(Granted { span, client, grant: Grant::parse(reply)?, is_renewal });
        let token_op = || Token::parse(request).map(|Token(token)| TokenOp { span, client, token });
        let resource = &mut self.facts.resources[id];
        match (op.f(), outcome) {
            ("acquire", Outcome::Ok) => resource.acquires.push(granted(false)?),
            ("acquire", Outcome::Info) => resource.indeterminate_acquires.push(span),
            ("renew", Outcome::Ok) => {
                let token = token_op()?.token;
                resource.renewals.push(granted(true).filter(|new| new.grant.token == token)?);
            }
            ("renew", _) => resource.unsuccessful_renewals.push(token_op()?),
            ("release", Outcome::Ok | Outcome::Info) => resource.releases.push(token_op()?),
            ("read", Outcome::Ok) => {
                let Observation { seen, served } = Observation::parse(reply)?;
                let server = served.map(|served| self.server(served));
                let observed = self.observed(id, seen);
                self.facts.resources[id].reads.push(Read { span, observed, server });
            }
            ("fenced-write" | "append", _) => {
                let FencedWrite { token, id: name, believed_valid, .. } =
                    FencedWrite::parse(request)?;
                let server = Served::parse(reply).map(|served| self.server(served));
                let write = self.write_id(id, name);
                let attempt = Attempt { span, client, write, token, believed_valid, server };
                self.facts.resources[id].add_attempt(attempt);
            }
            _ => {}
        }
        Some(())
    }

    fn read_log_event(&mut self, position: Position, event: LogEvent<'h>) {
        match event {
            LogEvent::FinalPhase => {
                self.facts.final_phase.get_or_insert(position);
            }
            LogEvent::Write { resource, seq, token, id, accepted, at, .. } => {
                let resource = self.resource_id(resource);
                let write = id.map(|id| self.write_id(resource, id));
                let line = LogLine { position, seq, token, write, accepted, at };
                self.facts.resources[resource].log.push(line);
            }
            LogEvent::Snapshot { resource, epoch, seen, .. } => {
                let resource = self.resource_id(resource);
                let snapshot =
                    Snapshot { position, epoch, observed: self.observed(resource, seen) };
                self.facts.resources[resource].snapshots.push(snapshot);
            }
            LogEvent::Granted { resource, token, at } => {
                let lock = self.resource_id(resource);
                let entry = ServiceEntry { position, token, at, is_revocation: false };
                self.facts.resources[lock].logged_grants.push(entry);
            }
            LogEvent::Ended { resource, token, revoked, at } => {
                let lock = self.resource_id(resource);
                let entry = ServiceEntry { position, token, at, is_revocation: revoked };
                self.facts.resources[lock].logged_ends.push(entry);
            }
            LogEvent::LeaderPeriod { node, epoch, from_ns, to_ns, error_ns } => {
                let node = self.node_id(node);
                let [from, to] = [from_ns, to_ns].map(|at_ns| Stamp { at_ns, error_ns });
                self.facts.leader_periods.push(LeaderPeriod { position, node, epoch, from, to });
            }
        }
    }

    fn resource_id(&mut self, name: &'h str) -> ResourceId {
        let add = || self.facts.resources.push(Resource { name, ..Resource::default() });
        *self.resource_ids.entry(name).or_insert_with(add)
    }

    fn node_id(&mut self, name: &'h str) -> NodeId {
        *self.node_ids.entry(name).or_insert_with(|| self.facts.node_names.push(name))
    }

    fn write_id(&mut self, resource: ResourceId, name: &'h str) -> WriteId {
        let add = || self.facts.resources[resource].writes.push(Write::default());
        *self.write_ids.entry((resource, name)).or_insert_with(add)
    }

    fn server(&mut self, Served { node, epoch, leader, .. }: Served<'h>) -> Server {
        Server { node: self.node_id(node), epoch, is_leader: leader }
    }

    fn observed(&mut self, resource: ResourceId, seen: Seen<'h>) -> Observed {
        let id = |name| self.write_id(resource, name);
        match seen {
            Seen::Last(name) => Observed::Last(name.map(id)),
            Seen::Every(names) => Observed::All(names.into_iter().map(id).collect()),
        }
    }

    /// Finds the guard of each resource, and puts its log and snapshots in order.
    fn finish(self) -> Facts<'h> {
        let mut facts = self.facts;
        let mut locks = self.resource_ids;
        locks.retain(|_, id| facts.resources[*id].is_lock());
        facts.has_locks = !locks.is_empty();
        let only_lock = locks.values().next().filter(|_| locks.len() == 1);
        for resource in facts.resources.iter_mut() {
            resource.guard = match facts.guarantees.guards.get(resource.name) {
                Some(lock) => locks.get(lock.as_str()).copied(),
                None => locks.get(resource.name).or(only_lock).copied(),
            };
            let latest_epoch = resource.snapshots.iter().map(|snapshot| snapshot.epoch).max();
            resource.snapshots.retain(|snapshot| Some(snapshot.epoch) == latest_epoch);
            resource.log.raw.sort_by_key(|line| line.seq);
            for (id, line) in resource.log.iter_enumerated() {
                let Some(write) = line.write else { continue };
                let write = &mut resource.writes[write];
                if line.accepted {
                    write.accepted.get_or_insert((id, id)).1 = id;
                } else {
                    write.first_rejected.get_or_insert(id);
                }
            }
        }
        facts
    }
}

impl Resource<'_> {
    fn add_attempt(&mut self, attempt: Attempt) {
        let write = &mut self.writes[attempt.write];
        let span = attempt.span;
        let is_first = write.first_attempt.is_none();
        write.token = attempt.token.filter(|_| is_first || write.token == attempt.token);
        write.first_attempt.get_or_insert(span.invocation);
        if span.outcome != Outcome::Fail {
            write.first_possible_attempt.get_or_insert(span.invocation);
        }
        // One indeterminate attempt keeps the write open forever.
        write.last_completion = write.last_completion.max(Some(span.completion));
        let is_earlier = |first: AttemptId| span.completion < self.attempts[first].span.completion;
        if span.is_ok() && write.first_acknowledged.is_none_or(is_earlier) {
            write.first_acknowledged = Some(self.attempts.next_idx());
        }
        self.attempts.push(attempt);
    }
}
