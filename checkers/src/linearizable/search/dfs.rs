//! Depth-first search with just-in-time linearization (Lowe, "Testing for linearizability", 2017).
//!
//! The search walks through the events in time order and puts off every choice until a return
//! forces it. The returning operation must then take effect, perhaps after other pending ones.
//!
//! ```text
//! |------- write 1 -------|
//!      |-- write 2 --|         |- read 2 -|
//! ```
//!
//! Nothing is decided until `write 2` returns. The search first linearizes it alone; `write 1` then
//! follows at its own return, and the read finds 1. So it backtracks and puts `write 1` before
//! `write 2`, which succeeds.
//!
//! The future of the search depends only on its *configuration*: the event, the state, and the set
//! of pending operations that are already linearized. No configuration is explored twice. These
//! rules prune further:
//!
//! - R1: a read is linearized as soon as the state allows it, without branching.
//! - R2: a state is not left if a remaining operation requires it and none can restore it.
//! - R3: a state is not entered if it rules out an upcoming read.
//! - R4: among equal operations, the first to return goes first and optional ones go last.
//! - R5: a configuration dominates an otherwise equal one that used more optional operations.

use smallvec::SmallVec;

use super::automaton::{Automaton, Entries, EntryId, Properties, StateId};
use super::effort::{GaveUp, Limits};
use super::remaining::Remaining;
use super::slot_set::SlotSet;
use super::timeline::{EventId, Timeline};
use super::visited::Visited;
use crate::budget::{Reservation, Steps};
use crate::linearizable::time::Time;
use crate::{Budget, Exhausted};

/// The outcome of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SearchOutcome {
    /// A linearization exists.
    Legal,
    /// No linearization exists.
    Illegal {
        /// The time of the furthest return that the search could not pass.
        reached: Time,
    },
    /// The search stopped without an answer.
    GaveUp {
        /// The history is linearizable before this time.
        reached: Time,
        why: GaveUp,
    },
}

/// An outcome and the number of configurations visited.
#[derive(Debug, Clone)]
pub(crate) struct SearchResult {
    pub(crate) outcome: SearchOutcome,
    /// The linearization, if there is one, as the times at which its operations were invoked.
    pub(crate) order: Vec<Time>,
    pub(crate) nodes: u64,
}

/// The number of upcoming reads that rule R3 tests a new state against.
const LOOK_AHEAD: usize = 4;

/// Units of work, a few nanoseconds each, between two polls of the clock.
const WORK_PER_POLL: usize = 1 << 12;

/// Searches for a linearization of `entries` that begins in the state `start`.
pub(crate) fn search(
    automaton: &mut dyn Automaton,
    start: StateId,
    entries: &Entries,
    limits: Limits<'_>,
) -> SearchResult {
    let not_started = |why| SearchResult {
        outcome: SearchOutcome::GaveUp { reached: Time::START, why },
        order: Vec::new(),
        nodes: 0,
    };
    let timeline = match Timeline::new(entries, limits.budget) {
        Ok(timeline) => timeline,
        Err(exhausted) => return not_started(GaveUp::Budget(exhausted)),
    };
    match timeline.slot_count {
        0..=64 => Search::<1>::new(automaton, entries, &timeline, limits).run(start),
        65..=128 => Search::<2>::new(automaton, entries, &timeline, limits).run(start),
        129..=512 => Search::<8>::new(automaton, entries, &timeline, limits).run(start),
        513..=8192 => Search::<128>::new(automaton, entries, &timeline, limits).run(start),
        slots => not_started(GaveUp::TooManyPending(slots)),
    }
}

/// A node of the search.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Configuration<const WORDS: usize> {
    /// The return of an operation that is not yet linearized, or one past the last event.
    event: EventId,
    state: StateId,
    /// The pending operations that are already linearized.
    linearized: SlotSet<WORDS>,
}

/// A configuration on the search stack.
struct Frame<const WORDS: usize> {
    configuration: Configuration<WORDS>,
    /// The number of candidates for the next operation that have been considered.
    tried: usize,
    /// The number of operations linearized on the way here.
    depth: usize,
}

/// A search among at most `64 * WORDS` pending operations.
struct Search<'a, const WORDS: usize> {
    automaton: &'a mut dyn Automaton,
    entries: &'a Entries,
    timeline: &'a Timeline,
    limits: Limits<'a>,
    /// For rule R3, the read-only entries; empty unless some operation grows the state.
    reads: Vec<EntryId>,
    remaining: Remaining<'a>,
    stack: Vec<Frame<WORDS>>,
    memo: Memo<'a, WORDS>,
    /// Covers everything except `memo`, which has its own reservation.
    memory: Reservation,
    /// The number of configurations visited.
    nodes: u64,
    /// The latest event that any of them got to.
    furthest: EventId,
}

impl<'a, const WORDS: usize> Search<'a, WORDS> {
    fn new(
        automaton: &'a mut dyn Automaton,
        entries: &'a Entries,
        timeline: &'a Timeline,
        limits: Limits<'a>,
    ) -> Self {
        let remaining = Remaining::new(automaton, entries);
        let is_read = |entry: &EntryId| remaining.properties[*entry].read_only;
        let reads =
            entries.indices().take_while(|_| remaining.any_grows()).filter(is_read).collect();
        Self {
            automaton,
            entries,
            timeline,
            limits,
            reads,
            remaining,
            stack: Vec::new(),
            memo: Memo::new(timeline.optional.len(), limits.budget),
            memory: Reservation::new(limits.budget),
            nodes: 0,
            furthest: EventId::new(0),
        }
    }

    fn run(mut self, start: StateId) -> SearchResult {
        let outcome = match self.has_linearization(start) {
            Ok(true) => SearchOutcome::Legal,
            Ok(false) => SearchOutcome::Illegal { reached: self.time(self.furthest) },
            Err(why) => SearchOutcome::GaveUp { reached: self.time(self.furthest), why },
        };
        let linearized =
            self.remaining.order.iter().take_while(|_| outcome == SearchOutcome::Legal);
        let order = linearized.map(|&entry| self.entries[entry].invoked).collect();
        SearchResult { outcome, order, nodes: self.nodes }
    }

    fn has_linearization(&mut self, state: StateId) -> Result<bool, GaveUp> {
        self.reserve_memory()?;
        let end = self.timeline.events.next_idx();
        let mut first = Configuration { event: EventId::new(0), state, linearized: SlotSet::EMPTY };
        self.advance(&mut first);
        if first.event == end {
            return Ok(true);
        }
        self.visit(first)?;
        let mut work = 0;
        while let Some(&Frame { configuration: from, tried, depth }) = self.stack.last() {
            self.remaining.backtrack(depth);
            let (candidate, considered) = self.next_candidate(&from, tried);
            let pending = self.timeline.pending_definite(from.event).len();
            work += (considered - tried) * (pending + 1) + 4 * WORDS;
            if work >= WORK_PER_POLL {
                work = 0;
                self.limits.budget.check()?;
                self.reserve_memory()?;
            }
            let (Some(entry), Some(frame)) = (candidate, self.stack.last_mut()) else {
                self.stack.pop();
                continue;
            };
            frame.tried = considered;
            let Some(to) = self.step(&from, entry) else { continue };
            if to.event == end {
                return Ok(true);
            }
            if to.state == from.state || !self.rules_out_a_read(&to) {
                self.visit(to)?;
            }
        }
        Ok(false)
    }

    /// Pushes a configuration onto the stack, unless it need not be explored.
    fn visit(&mut self, configuration: Configuration<WORDS>) -> Result<(), GaveUp> {
        self.furthest = self.furthest.max(configuration.event);
        if self.memo.insert(configuration)? {
            self.nodes += 1;
            self.stack.push(Frame { configuration, tried: 0, depth: self.remaining.order.len() });
        }
        if self.nodes > self.limits.nodes_max { Err(GaveUp::Nodes) } else { Ok(()) }
    }

    fn time(&self, event: EventId) -> Time {
        self.timeline.events.get(event).map_or(Time::NEVER, |event| {
            let entry = &self.entries[event.entry];
            if event.is_return { entry.returned } else { entry.invoked }
        })
    }

    fn is_linearized(&self, entry: EntryId, configuration: &Configuration<WORDS>) -> bool {
        configuration.linearized.contains(self.timeline.slot[entry])
    }

    /// The next operation to try after skipping `tried` candidates, and the new number to skip. The
    /// returning operation comes first, then the other definite ones, then the optional ones.
    fn next_candidate(
        &self,
        from: &Configuration<WORDS>,
        tried: usize,
    ) -> (Option<EntryId>, usize) {
        let timeline = self.timeline;
        let returning = timeline.events[from.event].entry;
        if tried == 0 {
            return (Some(returning), 1);
        }
        let others = timeline
            .pending_definite(from.event)
            .iter()
            .chain(timeline.pending_optional(from.event));
        let mut considered = tried;
        let candidate = others.skip(tried - 1).copied().find(|&entry| {
            considered += 1;
            entry != returning
                && !self.is_linearized(entry, from)
                && !self.has_earlier_twin(entry, from)
        });
        (candidate, considered)
    }

    /// Whether an equal pending operation should be linearized before `entry` (R4).
    fn has_earlier_twin(&self, entry: EntryId, from: &Configuration<WORDS>) -> bool {
        let this = &self.entries[entry];
        let optional_twin = self.timeline.twin.get(self.timeline.slot[entry]).copied().flatten();
        optional_twin.is_some_and(|twin| !from.linearized.contains(twin))
            || self.timeline.pending_definite(from.event).iter().any(|&other| {
                let that = &self.entries[other];
                that.kind == this.kind
                    && that.returned < this.returned
                    && !self.is_linearized(other, from)
            })
    }

    /// Linearizes `entry` and all that follows without a choice. Returns `None` if the operation is
    /// illegal, breaks rule R2, or is optional and has no effect that anything depends on.
    fn step(
        &mut self,
        from: &Configuration<WORDS>,
        entry: EntryId,
    ) -> Option<Configuration<WORDS>> {
        let state = self.automaton.step(from.state, self.entries[entry].kind)?;
        let changes_state = state != from.state;
        let is_pointless = self.entries[entry].is_optional()
            && (!changes_state || self.remaining.is_useless(state));
        if is_pointless || changes_state && self.remaining.loses_required_state(entry, from.state) {
            return None;
        }
        let mut to = Configuration { state, ..*from };
        self.linearize(entry, &mut to);
        for &other in self.timeline.pending_definite(from.event) {
            if !self.is_linearized(other, &to) {
                self.linearize_if_enabled_read(other, &mut to);
            }
        }
        self.advance(&mut to);
        Some(to)
    }

    fn linearize(&mut self, entry: EntryId, configuration: &mut Configuration<WORDS>) {
        configuration.linearized.insert(self.timeline.slot[entry]);
        self.remaining.linearize(entry);
    }

    /// Applies rule R1 to `entry`. A read that would refine an unknown state is a choice instead.
    fn linearize_if_enabled_read(&mut self, entry: EntryId, to: &mut Configuration<WORDS>) {
        let Properties { read_only, requires, .. } = self.remaining.properties[entry];
        let kind = self.entries[entry].kind;
        if read_only && requires.or_else(|| self.automaton.step(to.state, kind)) == Some(to.state) {
            self.linearize(entry, to);
        }
    }

    /// Advances to the first return of an operation that is not yet linearized.
    fn advance(&mut self, configuration: &mut Configuration<WORDS>) {
        while let Some(&event) = self.timeline.events.get(configuration.event) {
            if !event.is_return {
                self.linearize_if_enabled_read(event.entry, configuration);
            } else if self.is_linearized(event.entry, configuration) {
                configuration.linearized.remove(self.timeline.slot[event.entry]);
            } else {
                return;
            }
            configuration.event = EventId::new(configuration.event.index() + 1);
        }
    }

    /// Whether the state rules out a pending or upcoming read (R3).
    fn rules_out_a_read(&mut self, to: &Configuration<WORDS>) -> bool {
        if self.reads.is_empty() || !self.remaining.only_grows() {
            return false;
        }
        let now = self.time(to.event);
        let Self { automaton, entries, timeline, reads, remaining, .. } = self;
        let pending = timeline.pending_definite(to.event).iter().filter(|&&entry| {
            remaining.properties[entry].read_only && !to.linearized.contains(timeline.slot[entry])
        });
        let upcoming = &reads[reads.partition_point(|&read| entries[read].invoked < now)..];
        let mut reads = pending.chain(upcoming.iter().take(LOOK_AHEAD));
        reads.any(|&read| automaton.rules_out(to.state, entries[read].kind))
    }

    fn reserve_memory(&mut self) -> Result<(), Exhausted> {
        let stack = self.stack.capacity() * size_of::<Frame<WORDS>>();
        let own = stack + self.remaining.bytes() + size_of_val(&self.reads[..]);
        self.memory.hold(own as u64 + self.automaton.bytes())
    }
}

/// The visited configurations.
enum Memo<'b, const WORDS: usize> {
    /// A plain set, for histories without optional operations.
    Exact(Visited<Configuration<WORDS>, ()>),
    /// For each configuration of the definite operations, the minimal sets of optional operations
    /// used to reach it (R5).
    Antichain {
        optional_slots: SlotSet<WORDS>,
        by_definite: Visited<Configuration<WORDS>, SmallVec<[SlotSet<WORDS>; 1]>>,
        /// The memory of the sets that are not stored inline, in bytes.
        spilled: usize,
        memory: Reservation,
        steps: Steps<'b>,
    },
}

impl<'b, const WORDS: usize> Memo<'b, WORDS> {
    fn new(optional_count: usize, budget: &'b Budget) -> Self {
        match optional_count {
            0 => Self::Exact(Visited::new(budget)),
            _ => Self::Antichain {
                optional_slots: SlotSet::lowest(optional_count),
                by_definite: Visited::new(budget),
                spilled: 0,
                memory: Reservation::new(budget),
                steps: budget.steps(),
            },
        }
    }

    /// Inserts a configuration. Returns false if it is already present or dominated.
    fn insert(&mut self, configuration: Configuration<WORDS>) -> Result<bool, Exhausted> {
        match self {
            Self::Exact(visited) => visited.entry(configuration).map(|(_, is_new)| is_new),
            Self::Antichain { optional_slots, by_definite, spilled, memory, steps } => {
                let used = configuration.linearized.intersection(optional_slots);
                let linearized = configuration.linearized.difference(optional_slots);
                let (sets, _) = by_definite.entry(Configuration { linearized, ..configuration })?;
                for known in sets.iter() {
                    steps.step()?;
                    if known.is_subset(&used) {
                        return Ok(false);
                    }
                }
                let capacity = sets.capacity();
                sets.retain(|known| !used.is_subset(known));
                sets.push(used);
                // The allocator adds a header to each block, and may keep the outgrown one.
                if sets.capacity() > capacity {
                    *spilled += (sets.capacity() + 2) * size_of::<SlotSet<WORDS>>();
                    memory.hold(*spilled as u64)?;
                }
                Ok(true)
            }
        }
    }
}
