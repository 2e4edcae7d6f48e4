//! The immutable event sequence that checkers read, and its builder.

use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::diagnostic::Location;
use crate::storage::arena::Arena;
use crate::storage::event::{EVENTS_MAX, Event};
use crate::storage::strings::Symbol;
use crate::{Call, ClientId, Header, Op, OpType, Outcome, Position, Process, Value, ValueRef};

/// All events of a run, in order.
///
/// Events are addressed by position, counted from 0. [`OpRef::index`] gives the index in the file.
#[derive(Debug, Default)]
pub struct History {
    header: Header,
    arena: Arc<Arena>,
    events: Arc<Vec<Event>>,
    is_timed: bool,
    /// The number of visible events, which for a prefix is less than `events` holds.
    len: usize,
    calls: Vec<Call>,
}

/// Collects events and freezes them into a [`History`].
#[derive(Debug, Default)]
pub struct HistoryBuilder {
    pub(crate) header: Header,
    pub(crate) arena: Arena,
    pub(crate) events: Vec<Event>,
    /// Whether any event had a time.
    pub(crate) is_timed: bool,
    calls: Vec<Call>,
    /// The outstanding operation of each client, as an index into `calls`.
    outstanding: FxHashMap<ClientId, usize>,
}

/// One event inside a history.
#[derive(Debug, Clone, Copy)]
pub struct OpRef<'h> {
    history: &'h History,
    position: Position,
}

impl HistoryBuilder {
    /// An empty history with a header.
    pub fn new(header: Header) -> Self {
        Self { header, ..Self::default() }
    }

    /// Appends an event. Its `index` is kept for display only.
    ///
    /// # Panics
    /// If the history exceeds 2^30 events or 2^32 list elements.
    pub fn push(&mut self, op: &Op) {
        self.push_op(op, true);
    }

    pub(crate) fn push_op(&mut self, op: &Op, timed: bool) {
        let arena = &mut self.arena;
        let event = Event {
            kind: op.kind,
            process: op.process,
            f: arena.strings.intern(&op.f),
            value: arena.pack(&op.value),
            error: arena.pack(&op.error),
            time: if timed { op.time } else { 0 },
            wall: op.wall,
            index: op.index,
            node: op.node.as_ref().map(|node| arena.strings.intern(node)),
            server: arena.pack(&op.server),
            location: (0, 0),
        };
        self.is_timed |= timed;
        self.push_event(event);
    }

    /// The function of the operation that a process has invoked and not completed.
    pub(crate) fn outstanding_function(&self, process: Process) -> Option<Symbol> {
        let &call = self.outstanding.get(&process.client_id()?)?;
        Some(self.events[self.calls[call].invocation().index()].f)
    }

    /// Appends an event. A completion is paired with the latest invocation of its process.
    pub(crate) fn push_event(&mut self, event: Event) {
        assert!(self.events.len() < EVENTS_MAX, "fewer than 2^30 events");
        let position = Position::new(self.events.len());
        if let Some(client) = event.process.client_id() {
            if event.kind == OpType::Invoke {
                self.outstanding.insert(client, self.calls.len());
                self.calls.push(Call::open(position));
            } else if let Some(call) = self.outstanding.remove(&client) {
                let outcome = match event.kind {
                    OpType::Ok => Outcome::Ok,
                    OpType::Fail => Outcome::Fail,
                    _ => Outcome::Info,
                };
                let invocation = self.calls[call].invocation();
                self.calls[call] = Call::completed(invocation, position, outcome);
            }
        }
        self.events.push(event);
    }

    /// Returns the finished history.
    pub fn finish(self) -> History {
        let Self { header, mut arena, events, is_timed, calls, .. } = self;
        arena.shrink();
        History {
            header,
            arena: Arc::new(arena),
            len: events.len(),
            events: Arc::new(events),
            is_timed,
            calls,
        }
    }
}

impl History {
    /// A history of owned events, in order.
    pub fn from_ops<'a>(header: Header, ops: impl IntoIterator<Item = &'a Op>) -> Self {
        let mut builder = HistoryBuilder::new(header);
        for op in ops {
            builder.push(op);
        }
        builder.finish()
    }

    /// The events before `end` as a history that shares this one's storage. Operations that complete
    /// later are indeterminate in it.
    #[must_use]
    pub fn prefix(&self, end: Position) -> Self {
        let begun = self.calls.partition_point(|call| call.invocation() < end);
        let cut = |call: &Call| match call.completion() {
            Some(position) if position >= end => Call::open(call.invocation()),
            _ => *call,
        };
        Self {
            header: Header { is_prefix: true, ..self.header.clone() },
            arena: self.arena.clone(),
            events: self.events.clone(),
            is_timed: self.is_timed,
            len: self.len.min(end.index()),
            calls: self.calls[..begun].iter().map(cut).collect(),
        }
    }

    /// The subhistory of one key: the events at `positions`, with each `[key, value]` replaced by
    /// its value.
    #[must_use]
    pub fn object(&self, positions: &[Position]) -> Self {
        let mut builder = HistoryBuilder::new(Header { keyed: false, ..self.header.clone() });
        for &position in positions {
            let op = self.op(position);
            let value = op.pair().map_or(Value::Nil, |(_, value)| value.to_value());
            builder.push_op(&Op { value, ..op.to_op() }, self.is_timed());
        }
        builder.finish()
    }

    /// The history of one of several workloads. The events of the others are replaced by blank ones,
    /// so that every position means the same as in the whole history.
    #[must_use]
    pub fn part<'h>(&'h self, workload: &str) -> Self {
        let is_own = |op: &OpRef<'_>| op.workload() == Some(workload);
        let keyed = self.header.parts.iter().any(|part| part.workload == workload && part.keyed);
        let keys = self.ops().filter(is_own).filter_map(|op| op.pair()?.0.as_str());
        let keys = std::collections::BTreeSet::from_iter(keys);
        let resource = |op: OpRef<'h>| op.value().get("resource")?.as_str();
        let header = Header { keyed, parts: Vec::new(), ..self.header.clone() };
        self.select(header, |op| match op.process() {
            Process::Client(_) => is_own(&op),
            Process::Nemesis => true,
            // A server's record concerns the workload that uses its resource.
            Process::Log => resource(op).is_none_or(|key| keys.contains(key)),
        })
    }

    /// The history of the events that `is_kept` accepts, under a new header. The others are replaced by
    /// blank ones, so that every position keeps its meaning. A completion needs its invocation.
    #[must_use]
    pub fn select<'h>(&'h self, header: Header, is_kept: impl Fn(OpRef<'h>) -> bool) -> Self {
        let mut builder = HistoryBuilder::new(header);
        let mut blank = Op::new(OpType::Info, Process::Nemesis, "left-out", Value::Nil);
        for op in self.ops() {
            if is_kept(op) {
                builder.push_op(&op.to_op(), self.is_timed());
            } else {
                (blank.index, blank.time) = (op.index(), op.time());
                builder.push_op(&blank, self.is_timed());
            }
        }
        builder.finish()
    }

    /// Adds invocations to a history that has only completions, making all operations concurrent.
    pub(crate) fn with_concurrent_invocations(&self) -> Self {
        let mut builder = HistoryBuilder::new(self.header.clone());
        let start = self.ops().map(OpRef::time).min().unwrap_or(0);
        for begins in [true, false] {
            for op in self.ops() {
                let (kind, time) =
                    if begins { (OpType::Invoke, start) } else { (op.kind(), op.time()) };
                let index = builder.events.len() as u64;
                let process = Process::Client(op.position().index() as u32);
                let op = Op { kind, process, index, time, ..op.to_op() };
                builder.push_op(&op, self.is_timed());
            }
        }
        builder.finish()
    }

    /// The history's metadata.
    pub const fn header(&self) -> &Header {
        &self.header
    }

    /// The number of events.
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no events.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The event at a position.
    ///
    /// # Panics
    /// If there is none.
    #[inline]
    pub fn op(&self, position: Position) -> OpRef<'_> {
        assert!(position.index() < self.len, "position {position} is past the end");
        OpRef { history: self, position }
    }

    /// The event at a position, if there is one.
    pub fn get(&self, position: Position) -> Option<OpRef<'_>> {
        (position.index() < self.len).then_some(OpRef { history: self, position })
    }

    /// The position of the last event, or [`Position::FIRST`] if there are none.
    pub const fn last_position(&self) -> Position {
        Position::new(self.len.saturating_sub(1))
    }

    /// Every event, in order.
    pub fn ops(&self) -> impl ExactSizeIterator<Item = OpRef<'_>> + DoubleEndedIterator {
        (0..self.len).map(|index| OpRef { history: self, position: Position::new(index) })
    }

    /// Client operations in invocation order.
    pub fn calls(&self) -> &[Call] {
        &self.calls
    }

    /// The operation invoked at a position.
    pub fn call_at(&self, invocation: Position) -> Option<Call> {
        let found = self.calls.binary_search_by_key(&invocation, |call| call.invocation());
        found.ok().map(|at| self.calls[at])
    }

    /// Whether any event came with a time. If none did, all times are 0.
    pub fn is_timed(&self) -> bool {
        self.is_timed
    }

    pub(crate) fn events(&self) -> &[Event] {
        &self.events[..self.len]
    }
}

impl<'h> OpRef<'h> {
    fn event(self) -> &'h Event {
        &self.history.events[self.position.index()]
    }

    /// The event's position in this history, from 0.
    pub const fn position(self) -> Position {
        self.position
    }

    /// The recorded index, or an unused number if the file gave none.
    pub fn index(self) -> u64 {
        self.event().index
    }

    /// The event's line and column, both from 1. The line is 0 if it was not read from a file.
    pub(crate) fn location(self) -> Location {
        self.event().location
    }

    /// Nanoseconds since the start of the run. An event without a time inherits the previous one's.
    #[inline]
    pub fn time(self) -> u64 {
        self.event().time
    }

    /// Wall clock, nanoseconds since the Unix epoch.
    pub fn wall(self) -> Option<i64> {
        self.event().wall
    }

    /// Invocation or completion.
    #[inline]
    pub fn kind(self) -> OpType {
        self.event().kind
    }

    /// The process that performed the operation.
    #[inline]
    pub fn process(self) -> Process {
        self.event().process
    }

    /// The workload of a client's event, if the history has several.
    pub fn workload(self) -> Option<&'h str> {
        Some(&self.history.header.part_of(self.process())?.workload)
    }

    /// Whether the value of a client's event is a `[key, value]` pair.
    pub fn is_keyed(self) -> bool {
        let header = &self.history.header;
        header.part_of(self.process()).map_or(header.keyed, |part| part.keyed)
    }

    /// The function name.
    pub fn f(self) -> &'h str {
        self.history.arena.strings.get(self.event().f)
    }

    /// The argument or result.
    #[inline]
    pub fn value(self) -> ValueRef<'h> {
        self.history.arena.view(self.event().value)
    }

    /// The two elements of its value, if that is a list of two: `[key, value]` in a keyed history,
    /// `[old, new]` of a compare-and-set.
    #[inline]
    pub fn pair(self) -> Option<(ValueRef<'h>, ValueRef<'h>)> {
        self.value().as_pair()
    }

    /// The reason for a `fail` or `info`, or nil.
    pub fn error(self) -> ValueRef<'h> {
        self.history.arena.view(self.event().error)
    }

    /// The node the client was talking to.
    pub fn node(self) -> Option<&'h str> {
        self.event().node.map(|node| self.history.arena.strings.get(node))
    }

    /// The node that the request was sent to. That is not known if it went through a [Service](Header::service).
    pub fn addressee(self) -> Option<&'h str> {
        self.node().filter(|_| self.history.header().service.is_none())
    }

    /// The undecoded [`Server`](crate::Server) that the reply names, or nil.
    pub(crate) fn server(self) -> ValueRef<'h> {
        self.history.arena.view(self.event().server)
    }

    /// An owned copy.
    pub fn to_op(self) -> Op {
        Op {
            index: self.index(),
            time: self.time(),
            wall: self.wall(),
            kind: self.kind(),
            process: self.process(),
            f: self.f().into(),
            value: self.value().to_value(),
            error: self.error().to_value(),
            node: self.node().map(Into::into),
            server: self.server().to_value(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_round_trip() {
        let plain = |i: u64, kind| Op {
            index: i,
            time: i * 3,
            ..Op::new(kind, Process::Client(5), "write", Value::pair("k", i as i64))
        };
        let mut ops = vec![plain(0, OpType::Invoke), plain(1, OpType::Info)];
        ops.push(Op {
            index: 9,
            time: 0,
            wall: Some(-7),
            error: Value::str("timeout"),
            node: Some("n1".into()),
            ..Op::new(OpType::Info, Process::Nemesis, "kill", Value::Float(0.5))
        });
        ops.push(Op { process: Process::Client(70_000), ..plain(2, OpType::Invoke) });
        let history = History::from_ops(Header::default(), &ops);
        let back: Vec<Op> = history.ops().map(OpRef::to_op).collect();
        assert_eq!(back, ops);
        assert_eq!(
            history.calls(),
            [
                Call::completed(Position::new(0), Position::new(1), Outcome::Info),
                Call::open(Position::new(3)),
            ]
        );
        assert_eq!(history.op(Position::new(0)).f(), "write");
        assert_eq!(history.op(Position::new(0)).location().0, 0);
    }

    #[test]
    fn object_strips_keys_and_keeps_indices() {
        let text = "{:type :invoke, :process 0, :f :add, :value [\"a\" 1]}\n\
                    {:type :invoke, :process 1, :f :add, :value [\"b\" 2]}\n\
                    {:type :ok, :process 0, :f :add}\n";
        let whole = crate::read_str(text).expect("a history").history;
        let object = whole.object(&[0, 2].map(Position::new));
        let values: Vec<Value> = object.ops().map(|op| op.value().to_value()).collect();
        assert_eq!(values, [Value::Int(1), Value::Nil]);
        assert_eq!(object.ops().map(OpRef::index).collect::<Vec<_>>(), [0, 2]);
        assert_eq!(
            object.calls(),
            [Call::completed(Position::new(0), Position::new(1), Outcome::Ok)]
        );
        assert!(!object.is_timed());
    }

    #[test]
    fn prefix_leaves_unfinished_operations_open() {
        let op = |kind, client| Op::new(kind, Process::Client(client), "write", Value::Nil);
        use OpType::{Invoke, Ok};
        let ops = [op(Invoke, 0), op(Invoke, 1), op(Ok, 0), op(Ok, 1), op(Invoke, 0), op(Ok, 0)];
        let history = History::from_ops(Header::default(), &ops);
        let open = |at| Call::open(Position::new(at));
        let done = |invocation, at| {
            Call::completed(Position::new(invocation), Position::new(at), Outcome::Ok)
        };
        assert_eq!(history.prefix(Position::new(3)).calls(), [done(0, 2), open(1)]);
        assert_eq!(history.prefix(Position::new(5)).calls(), [done(0, 2), done(1, 3), open(4)]);
        assert_eq!(history.prefix(Position::new(5)).ops().len(), 5);
        assert_eq!(history.prefix(Position::new(99)).calls(), history.calls());
        assert!(history.prefix(Position::new(0)).is_empty());
    }
}
