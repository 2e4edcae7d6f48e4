//! Depth-first search with just-in-time linearization (Lowe, "Testing for linearizability", 2017).
//!
//! A configuration consists of an event, a state, and the set of pending operations that are
//! already linearized. These rules prune the search:
//!
//! - R1: operations are linearized only when a return forces it.
//! - R2: read-only operations are linearized as soon as the state allows, without branching.
//! - R3: a state is not left if a remaining operation requires it and none can restore it.
//! - R3b: a state is not entered if it rules out an upcoming read.
//! - R4: among equal operations, the first to return goes first and optional ones go last.
//! - R5: optional register writes that nothing can observe are removed before the search.
//! - R6: a configuration dominates an otherwise equal one that used more optional operations.
//! - R7: a returning operation that commutes with all pending ones goes first.
//! - R8: states that no remaining read can observe are merged.

use super::automaton::{Automaton, Entry, ILLEGAL};
use super::limits::{GaveUp, LimitTracker, Limits};
use super::remaining::{PackedProperties, Remaining};
use super::slot_set::SlotSet;
use super::timeline::Timeline;
use super::visited::{Head, Lists, Visited};
use crate::Exhausted;
use crate::budget::Reservation;
use crate::budget::Steps;
use crate::linearizable::NEVER;

/// The outcome of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SearchOutcome {
    /// A linearization exists.
    Legal,
    /// No linearization exists.
    Illegal {
        /// The time of the furthest return that the search could not pass.
        reached: u32,
    },
    /// The search stopped without an answer.
    GaveUp {
        /// The history is linearizable before this time.
        reached: u32,
        why: GaveUp,
    },
}

/// An outcome and the number of configurations visited.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SearchResult {
    pub(crate) outcome: SearchOutcome,
    pub(crate) nodes: u64,
}

impl SearchResult {
    /// The result of a search that could not start.
    pub(crate) const fn gave_up(why: GaveUp) -> Self {
        Self { outcome: SearchOutcome::GaveUp { reached: 0, why }, nodes: 0 }
    }
}

/// The number of upcoming reads that rule R3b tests a new state against.
const LOOK_AHEAD: usize = 4;

/// The maximum number of reads that rule R8 tests a state against.
const READS_MAX: usize = 1 << 10;

/// Searches for a linearization of `entries` that begins in the state `start`.
pub(crate) fn search(
    automaton: &mut dyn Automaton,
    start: u32,
    entries: &[Entry],
    limits: Limits<'_>,
) -> SearchResult {
    let timeline = match Timeline::new(entries, limits.budget) {
        Ok(timeline) => timeline,
        Err(exhausted) => return SearchResult::gave_up(GaveUp::Budget(exhausted)),
    };
    match timeline.slots {
        0..=64 => Search::<1>::new(automaton, entries, &timeline, limits).run(start),
        65..=128 => Search::<2>::new(automaton, entries, &timeline, limits).run(start),
        129..=512 => Search::<8>::new(automaton, entries, &timeline, limits).run(start),
        513..=8192 => Search::<128>::new(automaton, entries, &timeline, limits).run(start),
        slots => SearchResult::gave_up(GaveUp::TooManyPending(slots)),
    }
}

struct Search<'a, const N: usize> {
    automaton: &'a mut dyn Automaton,
    entries: &'a [Entry],
    timeline: &'a Timeline,
    pace: LimitTracker<'a>,
    /// The read-only entries by invocation time; empty unless some operation grows the state.
    reads: Vec<u32>,
    remaining: Remaining<'a>,
    /// Whether rule R8 applies, and the state that represents all unobservable ones.
    merges_states: bool,
    unobservable: Option<u32>,
    /// For rule R8, the definite operations that set a fixed state, by return time.
    overwrites: Vec<u32>,
    memo: Memo<'a, N>,
    /// Covers everything except `memo`, which has its own reservation.
    memory: Reservation,
    /// The slots of optional operations.
    optional: SlotSet<N>,
}

/// A configuration on the search stack, with a cursor over its successors.
struct Frame<const N: usize> {
    event: u32,
    state: u32,
    next: u32,
    /// The number of operations linearized so far.
    taken: u32,
    mask: SlotSet<N>,
}

impl<'a, const N: usize> Search<'a, N> {
    fn new(
        automaton: &'a mut dyn Automaton,
        entries: &'a [Entry],
        timeline: &'a Timeline,
        limits: Limits<'a>,
    ) -> Self {
        let remaining = Remaining::new(automaton, entries);
        let reads = if remaining.grows > 0 {
            (0..entries.len() as u32).filter(|at| remaining.of(*at).read_only).collect()
        } else {
            Vec::new()
        };
        let merges_states = automaton.is_total() && remaining.arbitrary == 0;
        let mut overwrites: Vec<u32> = Vec::new();
        if merges_states {
            let leads = |at: &u32| remaining.of(*at).produces != ILLEGAL;
            let happened = |at: &u32| !entries[*at as usize].is_optional();
            overwrites.extend((0..entries.len() as u32).filter(leads).filter(happened));
            overwrites.sort_unstable_by_key(|&at| entries[at as usize].ret);
        }
        let optional = SlotSet::first(timeline.optional.len());
        let budget = limits.budget;
        let memo = if timeline.optional.is_empty() {
            Memo::Exact(Visited::new(budget))
        } else {
            Memo::Antichain {
                used: Visited::new(budget),
                sets: Lists::new(budget),
                steps: budget.steps(),
            }
        };
        let memory = Reservation::new(budget);
        let pace = LimitTracker::new(limits);
        Self {
            automaton,
            entries,
            timeline,
            pace,
            reads,
            remaining,
            merges_states,
            unobservable: None,
            overwrites,
            memo,
            memory,
            optional,
        }
    }

    fn run(mut self, start: u32) -> SearchResult {
        let mut nodes = 0;
        let mut reached = 0;
        let outcome = match self.explore(start, &mut nodes, &mut reached) {
            Ok(outcome) => outcome,
            Err(why) => SearchOutcome::GaveUp { reached: self.time(reached), why },
        };
        SearchResult { outcome, nodes }
    }

    fn explore(
        &mut self,
        start: u32,
        nodes: &mut u64,
        reached: &mut u32,
    ) -> Result<SearchOutcome, GaveUp> {
        self.hold(0).map_err(GaveUp::Budget)?;
        let end = self.timeline.events.len() as u32;
        let (event, mask) = self.advance(0, SlotSet::EMPTY, start);
        *reached = event;
        if event == end {
            return Ok(SearchOutcome::Legal);
        }
        self.remember(event, start, mask)?;
        let taken = self.remaining.taken.len() as u32;
        let mut stack = vec![Frame { event, state: start, next: 0, taken, mask }];
        while let Some(frame) = stack.last_mut() {
            self.remaining.undo(frame.taken as usize);
            let tried = frame.next;
            let open = self.timeline.open(frame.event);
            let candidate = self.candidate(frame, open);
            let tried = frame.next - tried;
            if self.pace.work(tried as usize * (open.len() + 1) + 4 * N) {
                self.pace.poll()?;
                self.hold(stack.capacity()).map_err(GaveUp::Budget)?;
            }
            let (Some(frame), Some(entry)) = (stack.last(), candidate) else {
                stack.pop();
                continue;
            };
            let (event, state, mut mask) = (frame.event, frame.state, frame.mask);
            let taken = frame.taken as usize;
            let kind = self.entries[entry as usize].kind;
            let next = self.automaton.step(state, kind);
            if next == ILLEGAL || !self.is_useful(entry, state, next) {
                continue;
            }
            self.take(entry, &mut mask);
            self.take_reads(event, next, &mut mask);
            let (event, mask) = self.advance(event, mask, next);
            if event == end {
                return Ok(SearchOutcome::Legal);
            }
            if state != next && self.is_dead_end(event, next, &mask) {
                self.remaining.undo(taken);
                continue;
            }
            let next = self.canonical_state(event, next, &mask);
            *reached = (*reached).max(event);
            if self.remember(event, next, mask)? {
                *nodes += 1;
                self.pace.visit(*nodes)?;
                let taken = self.remaining.taken.len() as u32;
                stack.push(Frame { event, state: next, next: 0, taken, mask });
            }
        }
        Ok(SearchOutcome::Illegal { reached: self.time(*reached) })
    }

    /// The time of an event.
    fn time(&self, event: u32) -> u32 {
        self.timeline.events.get(event as usize).map_or(NEVER, |event| {
            let entry = &self.entries[event.entry() as usize];
            if event.is_return() { entry.ret } else { entry.inv }
        })
    }

    /// The next operation to try: the returning one, then the other pending ones, then optional
    /// ones.
    fn candidate(&self, frame: &mut Frame<N>, open: &[u32]) -> Option<u32> {
        let timeline = self.timeline;
        let returning = timeline.events[frame.event as usize].entry();
        let optional = timeline.optional(frame.event);
        loop {
            let at = frame.next as usize;
            frame.next += 1;
            if at == 0 {
                return Some(returning);
            } else if at == 1 && self.goes_first(returning, open, frame) {
                return None;
            } else if let Some(&entry) = open.get(at - 1) {
                let taken = frame.mask.has(timeline.slot[entry as usize]);
                if entry != returning && !taken && !self.has_earlier_twin(entry, open, &frame.mask)
                {
                    return Some(entry);
                }
            } else {
                let &entry = optional.get(at - 1 - open.len())?;
                if self.is_first_of_its_kind(entry, open, &frame.mask) {
                    return Some(entry);
                }
            }
        }
    }

    /// Whether the returning operation commutes with every pending one (R7).
    fn goes_first(&self, returning: u32, open: &[u32], frame: &Frame<N>) -> bool {
        let kind = |entry: u32| self.entries[entry as usize].kind;
        let optional = self.timeline.optional(frame.event);
        open.iter().chain(optional).all(|&entry| {
            entry == returning
                || frame.mask.has(self.timeline.slot[entry as usize])
                || self.automaton.commute(kind(returning), kind(entry))
        })
    }

    /// Whether an equal pending operation returns before `entry` (R4).
    fn has_earlier_twin(&self, entry: u32, open: &[u32], mask: &SlotSet<N>) -> bool {
        let this = &self.entries[entry as usize];
        open.iter().any(|&other| {
            let that = &self.entries[other as usize];
            that.ret < this.ret
                && !mask.has(self.timeline.slot[other as usize])
                && that.kind == this.kind
        })
    }

    /// Whether an optional entry is the first unused operation of its kind (R4).
    fn is_first_of_its_kind(&self, entry: u32, open: &[u32], mask: &SlotSet<N>) -> bool {
        let slot = self.timeline.slot[entry as usize];
        if mask.has(slot) {
            return false;
        }
        let twin = self.timeline.twin[slot as usize];
        (twin == NEVER || mask.has(twin)) && !self.has_earlier_twin(entry, open, mask)
    }

    /// Applies rule R3 and skips optional operations whose effect nothing depends on.
    fn is_useful(&self, entry: u32, state: u32, next: u32) -> bool {
        let optional = self.entries[entry as usize].is_optional();
        if state == next {
            return !optional;
        }
        !(self.remaining.loses_required_state(entry, state)
            || optional && self.remaining.is_useless(next))
    }

    /// Whether `state` rules out a pending or upcoming read (R3b).
    fn is_dead_end(&mut self, event: u32, state: u32, mask: &SlotSet<N>) -> bool {
        if self.reads.is_empty() || !self.remaining.only_grows() {
            return false;
        }
        for &entry in self.timeline.open(event) {
            if self.remaining.of(entry).read_only
                && !mask.has(self.timeline.slot[entry as usize])
                && self.automaton.rules_out(state, self.entries[entry as usize].kind)
            {
                return true;
            }
        }
        let now = self.time(event);
        let next = self.reads.partition_point(|entry| self.entries[*entry as usize].inv < now);
        let end = (next + LOOK_AHEAD).min(self.reads.len());
        (next..end).any(|at| {
            let kind = self.entries[self.reads[at] as usize].kind;
            self.automaton.rules_out(state, kind)
        })
    }

    /// Replaces an unobservable state by the representative of all such states (R8).
    fn canonical_state(&mut self, event: u32, state: u32, mask: &SlotSet<N>) -> u32 {
        if !self.merges_states || !self.is_unobservable(event, state, mask) {
            return state;
        }
        // The representative may come from a later point, where fewer reads remained.
        let known = self.unobservable.filter(|&known| self.is_unobservable(event, known, mask));
        *self.unobservable.insert(known.unwrap_or(state))
    }

    /// Whether `state` rules out every read that can occur before it is certainly overwritten.
    fn is_unobservable(&mut self, event: u32, state: u32, mask: &SlotSet<N>) -> bool {
        let now = self.time(event);
        let entry = |at: u32| &self.entries[at as usize];
        let overwrite = self.overwrites.partition_point(|&at| entry(at).ret < now);
        let is_to_come =
            |at: u32| entry(at).inv > now || !mask.has(self.timeline.slot[at as usize]);
        let overwrite = self.overwrites[overwrite..].iter().find(|&&at| is_to_come(at));
        let until = overwrite.map_or(NEVER, |&at| entry(at).ret);
        let invoked = |time: u32| self.reads.partition_point(|&at| entry(at).inv < time);
        let (next, end) = (invoked(now), invoked(until));
        let later = next.min(end);
        if end - later > READS_MAX {
            return false;
        }
        let open = self.timeline.open(event).iter().copied();
        let open = open.filter(|&entry| {
            self.remaining.of(entry).read_only && !mask.has(self.timeline.slot[entry as usize])
        });
        let mut to_come = self.reads[later..end].iter().copied().chain(open);
        to_come.all(|entry| self.automaton.rules_out(state, self.entries[entry as usize].kind))
    }

    fn take(&mut self, entry: u32, mask: &mut SlotSet<N>) {
        mask.set(self.timeline.slot[entry as usize]);
        self.remaining.take(entry);
    }

    /// Linearizes the pending reads that `state` allows (R2).
    fn take_reads(&mut self, event: u32, state: u32, mask: &mut SlotSet<N>) {
        for &entry in self.timeline.open(event) {
            if !mask.has(self.timeline.slot[entry as usize]) && self.is_enabled_read(entry, state) {
                self.take(entry, mask);
            }
        }
    }

    /// Whether `entry` is read-only and allowed in `state`.
    fn is_enabled_read(&mut self, entry: u32, state: u32) -> bool {
        let PackedProperties { read_only, requires, .. } = self.remaining.of(entry);
        if read_only && requires != ILLEGAL {
            return requires == state;
        }
        read_only && self.automaton.step(state, self.entries[entry as usize].kind) == state
    }

    /// Advances to the first return of an operation that is not yet linearized.
    fn advance(&mut self, mut event: u32, mut mask: SlotSet<N>, state: u32) -> (u32, SlotSet<N>) {
        while let Some(&at) = self.timeline.events.get(event as usize) {
            let slot = self.timeline.slot[at.entry() as usize];
            if at.is_return() {
                if !mask.has(slot) {
                    break;
                }
                mask.clear(slot);
            } else if self.is_enabled_read(at.entry(), state) {
                self.take(at.entry(), &mut mask);
            }
            event += 1;
        }
        (event, mask)
    }

    /// Records a configuration and returns whether it needs to be explored.
    fn remember(&mut self, event: u32, state: u32, mask: SlotSet<N>) -> Result<bool, GaveUp> {
        self.memo
            .insert(Configuration { event, state, mask }, &self.optional)
            .map_err(GaveUp::Budget)
    }

    /// Updates the memory reservation for a stack of `frames` frames.
    fn hold(&mut self, frames: usize) -> Result<(), Exhausted> {
        let reads = self.reads.len() * size_of::<u32>();
        let own = frames * size_of::<Frame<N>>() + self.remaining.bytes() + reads;
        self.memory.hold(own as u64 + self.automaton.bytes())
    }
}

/// A node of the search.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Configuration<const N: usize> {
    event: u32,
    state: u32,
    mask: SlotSet<N>,
}

/// The visited configurations.
enum Memo<'b, const N: usize> {
    /// A plain set, for histories without optional operations.
    Exact(Visited<Configuration<N>, ()>),
    /// For each configuration of the definite operations, the minimal sets of optional operations
    /// used to reach it (R6).
    Antichain { used: Visited<Configuration<N>, Head>, sets: Lists<SlotSet<N>>, steps: Steps<'b> },
}

impl<const N: usize> Memo<'_, N> {
    /// Inserts a configuration. Returns false if it is already present or dominated.
    fn insert(
        &mut self,
        configuration: Configuration<N>,
        optional: &SlotSet<N>,
    ) -> Result<bool, Exhausted> {
        match self {
            Self::Exact(visited) => visited.entry(configuration).map(|(_, new)| new),
            Self::Antichain { used, sets, steps } => {
                let mask = configuration.mask.without(optional);
                let (head, _) = used.entry(Configuration { mask, ..configuration })?;
                let set = configuration.mask.and(optional);
                for smaller in sets.iter(*head) {
                    steps.step()?;
                    if smaller.is_subset(&set) {
                        return Ok(false);
                    }
                }
                sets.retain(head, |larger| !set.is_subset(larger));
                sets.push(head, set)?;
                Ok(true)
            }
        }
    }
}
