//! The client operations of a run as reads and writes of keys, which can be looked up by time.

use std::collections::{BTreeMap, BTreeSet};

use deposed_checkers::{READ_RANGE, REMOVE_ROW};
use deposed_core::{Answer, Function};
use deposed_history::disturbance::{ControlPlane, Links};
use deposed_history::{Call, History, Outcome, Position, Server, ValueRef};

use super::window::{FaultWindow, State};
use crate::route::SERVICE;
use crate::{Interval, split};

/// The number of keys of a range that count as read. More would only add challenges.
const RANGE_KEYS_MAX: usize = 64;

/// The effect of an operation on a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Reads,
    /// It changes the key, and later reads show that whatever else is written.
    Adds,
    /// It changes the key until the next write.
    Replaces,
}

/// One operation on one key. A transaction has one for each step.
#[derive(Debug, Clone, Copy)]
pub(super) struct Access<'h> {
    pub(super) call: Call,
    pub(super) function: Option<Function>,
    pub(super) role: Role,
    pub(super) answer: Answer,
    pub(super) time: Interval,
    /// The node of its client.
    pub(super) node: &'h str,
    /// The node at which it entered the store: that of its client or, through a Service, its `server`.
    pub(super) entered_at: &'h str,
    /// The node that its reply names, or else the one that was asked.
    pub(super) server: &'h str,
    /// The node that it was probably sent to: the one that the last reply to its node's clients named,
    /// or else that node itself. A Service chooses anew for each session, and may have chosen any.
    asked: &'h str,
    /// A number that stands for its key within its workload.
    pub(super) key: usize,
}

impl Access<'_> {
    pub(super) fn is_read(&self) -> bool {
        self.role == Role::Reads
    }

    pub(super) fn succeeded(&self) -> bool {
        self.answer == Answer::Progress
    }

    pub(super) fn is_acknowledged_write(&self) -> bool {
        !self.is_read() && self.succeeded()
    }

    /// Returns whether it was invoked after another had completed.
    pub(super) fn follows(&self, other: &Self) -> bool {
        self.call.invocation() > other.call.completion().unwrap_or(Position::NEVER)
    }
}

/// Decodes the operations of a history, in order of invocation.
pub(super) fn decode(history: &History) -> Vec<Access<'_>> {
    let mut accesses = Vec::new();
    let mut keys = BTreeMap::new();
    let mut last_servers = BTreeMap::new();
    let has_service = history.header().service.is_some();
    let mut sessions = BTreeMap::new();
    for call in history.calls() {
        let op = history.op(call.invocation());
        let function = Function::of(history, call);
        let node = op.node().unwrap_or_default();
        let server = call.completion().and_then(|end| Server::of(history.op(end)));
        let named = server.map(|server| server.node);
        // After an error, a client may have connected again.
        let session = named.or(sessions.remove(&op.process())).filter(|_| has_service);
        if Answer::of(history, call) != Answer::Unserved {
            sessions.extend(session.map(|node| (op.process(), node)));
        }
        let mut add = |key: Option<ValueRef<'_>>, role| {
            let next = keys.len();
            let last_server = last_servers.entry((op.workload(), node, role == Role::Reads));
            let last_server = last_server.or_insert(node);
            let asked = if has_service { session.unwrap_or(SERVICE) } else { *last_server };
            *last_server = server.map_or(asked, |server| server.node);
            accesses.push(Access {
                call: *call,
                function,
                role,
                answer: Answer::of(history, call),
                time: Interval::of_operation(history, call),
                node,
                entered_at: if has_service { asked } else { node },
                server: server.map_or(asked, |server| server.node),
                asked,
                key: *keys.entry((op.workload(), key.map(ValueRef::to_value))).or_insert(next),
            });
        };
        let (key, argument) = split(history, call.invocation());
        match function {
            Some(Function::Txn | Function::Send) => {
                let steps = argument.as_list().into_iter().flat_map(|steps| steps.iter());
                for step in steps.filter_map(ValueRef::as_list) {
                    match step.get(0).and_then(ValueRef::as_str) {
                        Some("r") => add(step.get(1), Role::Reads),
                        Some(READ_RANGE) => {
                            if let Some((ValueRef::Int(first), ValueRef::Int(last))) =
                                step.get(1).and_then(ValueRef::as_pair)
                            {
                                (first..=last)
                                    .take(RANGE_KEYS_MAX)
                                    .for_each(|key| add(Some(ValueRef::Int(key)), Role::Reads));
                            }
                        }
                        Some("append" | "send") => add(step.get(1), Role::Adds),
                        // No final read looks for a row that was removed.
                        Some("poll" | "commit" | REMOVE_ROW) => {}
                        _ => add(step.get(1), Role::Replaces),
                    }
                }
            }
            // A poll may lag and come from any leader, so only a read of a whole partition shows a loss.
            Some(Function::Poll | Function::Commit | Function::Begin | Function::End) => {}
            Some(Function::Read) if key.is_none() => {
                add(argument.as_pair().map(|(partition, _)| partition), Role::Reads);
            }
            Some(Function::Read | Function::Watch | Function::Dequeue) => add(key, Role::Reads),
            Some(Function::Append | Function::Add | Function::Enqueue | Function::Transfer) => {
                add(key, Role::Adds);
            }
            Some(_) => add(key, Role::Replaces),
            // An operation of a library user's workload may do either.
            None => {
                add(key, Role::Reads);
                add(key, Role::Adds);
            }
        }
    }
    accesses
}

/// The accesses that concern one guarantee.
pub(super) struct Accesses<'a> {
    pub(super) history: &'a History,
    /// In order of invocation.
    pub(super) all: Vec<&'a Access<'a>>,
    /// The time that the slowest took, in nanoseconds.
    longest: u64,
    /// The nodes whose clients ever read successfully.
    readers: BTreeSet<&'a str>,
    /// The same for writes.
    writers: BTreeSet<&'a str>,
}

impl<'a> Accesses<'a> {
    pub(super) fn new(history: &'a History, all: Vec<&'a Access<'a>>) -> Self {
        let served = |reads: bool| {
            let own = all.iter().filter(|access| access.succeeded() && access.is_read() == reads);
            BTreeSet::from_iter(own.map(|access| access.node))
        };
        let longest = all.iter().map(|access| access.time.length()).max().unwrap_or(0);
        Self { history, longest, readers: served(true), writers: served(false), all }
    }

    /// Returns those that were pending at some moment of an interval.
    pub(super) fn pending_in(&self, time: Interval) -> impl Iterator<Item = &'a Access<'a>> {
        let earliest = time.from.saturating_sub(self.longest);
        let later = &self.all[self.all.partition_point(|access| access.time.from < earliest)..];
        let candidates =
            later.iter().copied().take_while(move |access| access.time.from <= time.to);
        candidates.filter(move |access| access.time.overlaps(time))
    }

    /// Returns the writes that were acknowledged in an interval.
    pub(super) fn acknowledged_in(&self, time: Interval) -> impl Iterator<Item = &'a Access<'a>> {
        self.pending_in(time)
            .filter(move |write| write.is_acknowledged_write() && write.time.to <= time.to)
    }

    /// Returns the writes that the nodes which a fault hit may have missed. If it took out every
    /// node that writes, or one that every write needed, those are the last ones before it.
    pub(super) fn changes(&self, window: &FaultWindow<'_>) -> impl Iterator<Item = &'a Access<'a>> {
        let is_total = self.writers.iter().all(|node| window.hits(node))
            || window.strikes_storage && window.disk_decides_from.is_ok();
        let (time, invoked) = match window.state {
            State::Serving => (window.and_after(), window.during.from),
            State::InStorm => (window.during, window.during.from),
            _ if is_total => (window.before, 0),
            _ => (window.during, window.during.from),
        };
        self.acknowledged_in(time).filter(move |write| write.time.from >= invoked)
    }

    /// Returns whether a request reached a node that a fault hit when that node was least likely to
    /// be up to date, and could have answered wrongly.
    ///
    /// A node that runs and refuses such a request has passed the test, unless it refuses them all.
    pub(super) fn reached(&self, access: &Access<'_>, window: &FaultWindow<'_>) -> bool {
        let was_sent = self.was_sent(access);
        let is_refused = was_sent && access.call.outcome() == Outcome::Fail;
        let time = access.time;
        let back = window.back();
        let counts = match window.state {
            State::Serving | State::InStorm => access.succeeded(),
            // Silence is the right answer of a node that cannot ask its peers.
            State::CutOff => was_sent && time.from <= window.during.to,
            // The node learns what it has missed within moments, so only a waiting request counts.
            State::Paused => (access.succeeded() || is_refused) && time.distance(back) == 0,
            State::Stopped => {
                access.succeeded() && time.to >= back || is_refused && time.from >= back
            }
        };
        let is_aimed = window.hits(access.asked) || window.hits(access.server);
        counts && (is_aimed || self.is_only_way(access, window))
    }

    /// Returns the requests for a paused leader that the store had powered off before anybody wrote
    /// through its successor (STONITH).
    ///
    /// That leader never resumes. A store without this defence would have answered them, so they count like
    /// those that are refused. A store that promotes first has merely been lucky that the pause lasted.
    pub(super) fn kept_from_old_leader(&self, window: &FaultWindow<'_>) -> Vec<&'a Access<'a>> {
        let Some((leader, off)) = &window.fenced_leader else { return Vec::new() };
        let first_write = self.changes(window).map(|write| write.time.to).min();
        let before_off = Interval { from: window.during.from, to: *off };
        // A write can take effect long before its reply, or without one.
        let may_have_written = self.pending_in(before_off).any(|access| {
            !access.is_read() && access.server != leader && access.call.outcome() != Outcome::Fail
        });
        if may_have_written || first_write.is_none_or(|written| written < *off) {
            return Vec::new();
        }
        let is_for_leader = |access: &&Access<'_>| access.asked == leader && self.was_sent(access);
        self.pending_in(window.during).filter(is_for_leader).collect()
    }

    /// Returns whether a request has left its client for a node that serves its kind.
    fn was_sent(&self, access: &Access<'_>) -> bool {
        let Some(completion) = access.call.completion() else { return false };
        let served = if access.is_read() { &self.readers } else { &self.writers };
        let error = self.history.op(completion).error().as_str().unwrap_or_default();
        served.contains(access.node) && !error.starts_with("no client")
    }

    /// Returns whether a request went through a Service, and would have reached a leader that a fault hit if any could.
    pub(super) fn is_only_way(&self, access: &Access<'_>, window: &FaultWindow<'_>) -> bool {
        let Some(fault) = window.fault else { return false };
        let effect = fault.disturbance_on(access.node);
        // A host that is cut off does not learn that the Service has moved, and reaches no other host.
        let is_confined = effect.control_plane == ControlPlane::HostCutOff
            && effect.links == Links::CutOff
            && access.server == SERVICE;
        // No session outlasts a restart, so the Service decides where each request goes.
        let has_lost_sessions = window.state == State::Stopped;
        self.history.header().service.is_some()
            && window.hit_leader
            && (is_confined || has_lost_sessions)
    }
}
