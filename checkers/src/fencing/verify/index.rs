//! The verifier's own index of the raw history, built independently of the checks.

use std::collections::BTreeSet;

use deposed_history::fencing::{LogEvent, final_phase};
use deposed_history::{History, Outcome, Position, Process};
use rustc_hash::{FxHashMap, FxHashSet};
use smallvec::SmallVec;

use super::event::{Event, event};
use crate::Guarantees;

/// Positions of events, ascending.
type Positions = SmallVec<[Position; 4]>;

/// Verifies fencing anomalies against one history.
pub(in crate::fencing) struct Verifier<'h> {
    pub(super) history: &'h History,
    pub(super) guarantees: &'h Guarantees,
    pub(super) final_phase: Option<Position>,
    /// The epochs in which some node logged that it was the leader.
    pub(super) led_epochs: BTreeSet<i64>,
    /// The process and invocation of each indeterminate operation.
    pub(super) disconnected: Vec<(Process, Position)>,
    resources: FxHashMap<&'h str, Resource<'h>>,
    /// The resources that may have been granted to someone.
    locks: FxHashSet<&'h str>,
}

/// The events of one resource or lock.
#[derive(Default)]
struct Resource<'h> {
    all: Positions,
    writes: FxHashMap<&'h str, Positions>,
    lock_events: FxHashMap<i64, Positions>,
    observations: Positions,
    acquires: Positions,
    has_log: bool,
    /// Whether the log has an accepted entry without an id.
    has_anonymous_write: bool,
}

impl<'h> Verifier<'h> {
    pub(in crate::fencing) fn new(history: &'h History, guarantees: &'h Guarantees) -> Self {
        let mut verifier = Self {
            history,
            guarantees,
            final_phase: final_phase(history),
            led_epochs: BTreeSet::new(),
            disconnected: Vec::new(),
            resources: FxHashMap::default(),
            locks: FxHashSet::default(),
        };
        for call in history.calls().iter().filter(|call| call.outcome() == Outcome::Info) {
            verifier
                .disconnected
                .push((history.op(call.invocation()).process(), call.invocation()));
        }
        for op in history.ops() {
            if let Some(event) = event(history, op.position()) {
                verifier.index(&event);
            }
        }
        verifier
    }

    fn index(&mut self, event: &Event<'h>) {
        if let Some(LogEvent::LeaderPeriod { epoch, .. }) = event.log {
            self.led_epochs.insert(epoch);
        }
        let Some(name) = event.resource else { return };
        if matches!(event.f, "acquire" | "granted") && event.outcome() != Some(Outcome::Fail) {
            self.locks.insert(name);
        }
        let resource = self.resources.entry(name).or_default();
        let at = event.position;
        resource.all.push(at);
        if let Some(id) = event.id() {
            resource.writes.entry(id).or_default().push(at);
        }
        if event.is_lock_event()
            && let Some(token) = event.token()
        {
            resource.lock_events.entry(token).or_default().push(at);
        }
        match event.f {
            "read" | "snapshot" => resource.observations.push(at),
            "acquire" => resource.acquires.push(at),
            "resource-write" => {
                resource.has_log = true;
                resource.has_anonymous_write |= event.happened() && event.id().is_none();
            }
            _ => {}
        }
    }

    fn resource(&self, name: Option<&str>) -> Option<&Resource<'h>> {
        self.resources.get(name?)
    }

    /// Returns the event at a position. A log entry without a token gets the one that the client sent.
    pub(super) fn event(&self, position: Position) -> Option<Event<'h>> {
        let mut event = event(self.history, position)?;
        if let Some(LogEvent::Write { resource, token: token @ None, id: Some(id), .. }) =
            &mut event.log
        {
            *token = self.token(resource, id);
        }
        Some(event)
    }

    /// Returns the token of a write, if all of its attempts used the same one.
    fn token(&self, resource: &str, id: &str) -> Option<i64> {
        let positions = self.resources.get(resource)?.writes.get(id)?;
        let events = positions.iter().filter_map(|&at| event(self.history, at));
        let mut tokens = events.filter(|event| event.call.is_some()).map(|event| event.token());
        let first = tokens.next()??;
        tokens.all(|token| token == Some(first)).then_some(first)
    }

    fn events(&self, positions: Option<&Positions>) -> Vec<Event<'h>> {
        positions.into_iter().flatten().filter_map(|&at| self.event(at)).collect()
    }

    /// Returns the lock that an event concerns. For a write, that is the lock guarding its resource.
    pub(super) fn lock_of<'a>(&'a self, event: &Event<'a>) -> Option<&'a str> {
        let resource = event.resource?;
        match self.guarantees.guards.get(resource) {
            _ if !event.is_write() => Some(resource),
            Some(lock) => self.locks.get(lock.as_str()).copied(),
            None if self.locks.len() == 1 => self.locks.iter().next().copied(),
            None => self.locks.get(resource).copied(),
        }
    }

    /// Returns the attempts and log entries of a write.
    pub(super) fn events_of_write(&self, resource: Option<&str>, id: &str) -> Vec<Event<'h>> {
        self.events(self.resource(resource).and_then(|resource| resource.writes.get(id)))
    }

    /// Returns the grants, renewals, releases and service log entries of an event's token.
    pub(super) fn events_of_token(&self, event: &Event<'_>) -> Vec<Event<'h>> {
        let lock = self.resource(self.lock_of(event));
        self.events(lock.and_then(|lock| lock.lock_events.get(&event.token()?)))
    }

    /// Returns all events of a resource as recorded, without filling in tokens.
    pub(super) fn recorded_events(&self, resource: Option<&str>) -> Vec<Event<'h>> {
        let positions = self.resource(resource).into_iter().flat_map(|resource| &resource.all);
        positions.filter_map(|&at| event(self.history, at)).collect()
    }

    /// Returns the snapshots and reads of a resource.
    pub(super) fn observations(&self, resource: Option<&str>) -> Vec<Event<'h>> {
        self.events(self.resource(resource).map(|resource| &resource.observations))
    }

    pub(super) fn acquires(&self, lock: Option<&str>) -> Vec<Event<'h>> {
        self.events(self.resource(lock).map(|lock| &lock.acquires))
    }

    pub(super) fn is_logged(&self, resource: Option<&str>) -> bool {
        self.resource(resource).is_some_and(|resource| resource.has_log)
    }

    /// Returns whether every accepted entry in a resource's log has an id.
    pub(super) fn logs_ids(&self, resource: Option<&str>) -> bool {
        self.resource(resource).is_some_and(|resource| !resource.has_anonymous_write)
    }
}
