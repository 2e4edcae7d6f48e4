//! Just-in-time depth-first search for a legal order (Lowe 2017), with the rules that keep it small.
//!
//! A configuration is an event, the set of open calls that have already taken effect, and a state.
//!
//! - R1: a call takes effect only when some return cannot wait any longer.
//! - R2: pure calls take effect the moment the state allows, without branching.
//! - R3: a state is never left while a call that needs it remains and none that leads to it does.
//! - R3b: neither is a state entered that rules out one of the next calls that only look.
//! - R4: of calls that do the same, the one that must return first goes first, optional ones last.
//! - R7: a call that must return, and can change places with all that are open, goes first.
//! - R8: states that rule out all that is still looked at are one state.
//! - R6: a configuration that used more optional calls than another one, and is otherwise the same,
//!   can do nothing that the other cannot.

use super::NEVER;
use super::ahead::{Ahead, Needs};
use super::automaton::{Automaton, Entry, REFUSED};
use super::limits::{GaveUp, Limits, Pace};
use super::mask::Mask;
use super::planted::{Bug, planted};
use super::timeline::Timeline;
use super::visited::{Head, Key, Lists, Visited};
use crate::Exhausted;
use crate::budget::Steps;
use crate::reservation::Reservation;

/// How a search ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Found {
    /// There is a legal order.
    Legal,
    /// There is none. Holds the time of the furthest return that could not be reached.
    Illegal {
        /// A hint where to look.
        reached: u32,
    },
    /// It gave up.
    GaveUp {
        /// Everything before this time has a legal order.
        reached: u32,
        /// Why.
        why: GaveUp,
    },
}

/// A result and what it took.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Searched {
    pub(crate) found: Found,
    pub(crate) nodes: u64,
}

impl Searched {
    /// It gave up before it began.
    pub(crate) const fn gave_up(why: GaveUp) -> Self {
        Self { found: Found::GaveUp { reached: 0, why }, nodes: 0 }
    }
}

/// How many calls that only look, and have not been invoked yet, a new state is held against.
const LOOK_AHEAD: usize = 4;

/// How many calls that only look a state may be held against to find that none of them can see it.
const LOOKERS_MAX: usize = 1 << 10;

/// Searches for a legal order of entries, which are in the order of their invocations.
pub(crate) fn search<A: Automaton>(
    automaton: &mut A,
    entries: &[Entry],
    limits: Limits<'_>,
) -> Searched {
    let timeline = match Timeline::new(entries, limits.budget) {
        Ok(timeline) => timeline,
        Err(exhausted) => return Searched::gave_up(GaveUp::Budget(exhausted)),
    };
    match timeline.slots {
        0..=64 => Search::<A, 1>::new(automaton, entries, &timeline, limits).run(),
        65..=128 => Search::<A, 2>::new(automaton, entries, &timeline, limits).run(),
        129..=512 => Search::<A, 8>::new(automaton, entries, &timeline, limits).run(),
        513..=8192 => Search::<A, 128>::new(automaton, entries, &timeline, limits).run(),
        slots => Searched::gave_up(GaveUp::TooManyOpen(slots)),
    }
}

struct Search<'a, A, const N: usize> {
    automaton: &'a mut A,
    entries: &'a [Entry],
    timeline: &'a Timeline,
    pace: Pace<'a>,
    /// The entries that only look, in the order of their invocations, if states can be ruled out.
    lookers: Vec<u32>,
    ahead: Ahead<'a>,
    /// Whether states that nobody can see any more are interchangeable, and one that stands for them all.
    forgets: bool,
    forgotten: Option<u32>,
    /// If they are: the calls that happened and lead to a certain state, in the order of their returns.
    anchors: Vec<u32>,
    memo: Memo<'a, N>,
    /// Of all but the memo.
    memory: Reservation,
    /// The slots of optional calls.
    optional: Mask<N>,
}

/// A configuration and which of its continuations comes next.
struct Frame<const N: usize> {
    event: u32,
    state: u32,
    next: u32,
    /// How many calls had taken effect.
    taken: u32,
    mask: Mask<N>,
}

impl<'a, A: Automaton, const N: usize> Search<'a, A, N> {
    fn new(
        automaton: &'a mut A,
        entries: &'a [Entry],
        timeline: &'a Timeline,
        limits: Limits<'a>,
    ) -> Self {
        let ahead = Ahead::new(automaton, entries);
        let lookers = if ahead.further > 0 {
            (0..entries.len() as u32).filter(|at| ahead.of(*at).pure).collect()
        } else {
            Vec::new()
        };
        let forgets = automaton.is_total() && ahead.anywhere == 0;
        let mut anchors: Vec<u32> = Vec::new();
        if forgets {
            let leads = |at: &u32| ahead.of(*at).leads_to != REFUSED;
            let happened = |at: &u32| !entries[*at as usize].is_optional();
            anchors.extend((0..entries.len() as u32).filter(leads).filter(happened));
            anchors.sort_unstable_by_key(|&at| entries[at as usize].ret);
        }
        let optional = Mask::first(timeline.optional.len());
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
        let pace = Pace::new(limits);
        Self {
            automaton,
            entries,
            timeline,
            pace,
            lookers,
            ahead,
            forgets,
            forgotten: None,
            anchors,
            memo,
            memory,
            optional,
        }
    }

    fn run(mut self) -> Searched {
        let mut nodes = 0;
        let mut reached = 0;
        let found = match self.explore(&mut nodes, &mut reached) {
            Ok(found) => found,
            Err(why) => Found::GaveUp { reached: self.time(reached), why },
        };
        Searched { found, nodes }
    }

    fn explore(&mut self, nodes: &mut u64, reached: &mut u32) -> Result<Found, GaveUp> {
        self.hold(0).map_err(GaveUp::Budget)?;
        let end = self.timeline.events.len() as u32;
        let start = self.automaton.start();
        let (event, mask) = self.advance(0, Mask::EMPTY, start);
        *reached = event;
        if event == end {
            return Ok(Found::Legal);
        }
        let mut room = self.configurations_min();
        if self.hold(room).is_err() || self.memo.expect(room).is_err() {
            // There may still be enough to find that there is no order.
            room = 0;
            self.hold(room).map_err(GaveUp::Budget)?;
        }
        self.remember(event, start, mask)?;
        let taken = self.ahead.taken.len() as u32;
        let mut stack = Vec::with_capacity(room + 1);
        stack.push(Frame { event, state: start, next: 0, taken, mask });
        while let Some(frame) = stack.last_mut() {
            self.ahead.undo(frame.taken as usize);
            let tried = frame.next;
            let open = self.timeline.open(frame.event);
            let candidate = self.candidate(frame, open);
            let tried = frame.next - tried;
            if self.pace.work(tried as usize * (open.len() + 1) + 4 * N) {
                self.pace.look()?;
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
            if next == REFUSED || !self.is_worth_it(entry, state, next) {
                continue;
            }
            self.take(entry, &mut mask);
            self.take_pure(event, next, &mut mask);
            let (event, mask) = self.advance(event, mask, next);
            if event == end {
                return Ok(Found::Legal);
            }
            if state != next && self.is_dead_end(event, next, &mask) {
                self.ahead.undo(taken);
                continue;
            }
            let next = self.what_is_left_of(event, next, &mask);
            *reached = (*reached).max(event);
            if self.remember(event, next, mask)? {
                *nodes += 1;
                self.pace.visit(*nodes)?;
                let taken = self.ahead.taken.len() as u32;
                stack.push(Frame { event, state: next, next: 0, taken, mask });
            }
        }
        Ok(Found::Illegal { reached: self.time(*reached) })
    }

    /// How many configurations there are at least on the way to an order: one for each call that changes
    /// something. None are expected where they are large: most of these searches end early.
    fn configurations_min(&self) -> usize {
        if N > 2 {
            return 0;
        }
        let changes = |entry: &u32| !self.ahead.of(*entry).pure;
        let changing = (0..self.entries.len() as u32).filter(changes).count();
        changing.min(self.pace.nodes_max())
    }

    /// The time of an event.
    fn time(&self, event: u32) -> u32 {
        self.timeline.events.get(event as usize).map_or(NEVER, |event| {
            let entry = &self.entries[event.entry() as usize];
            if event.is_return() { entry.ret } else { entry.inv }
        })
    }

    /// The next call that could take effect now: the one that must return, then the others that
    /// are `open`, then optional ones.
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

    /// Rule R7.
    fn goes_first(&self, returning: u32, open: &[u32], frame: &Frame<N>) -> bool {
        let kind = |entry: u32| self.entries[entry as usize].kind;
        let optional = self.timeline.optional(frame.event);
        open.iter().chain(optional).all(|&entry| {
            entry == returning
                || frame.mask.has(self.timeline.slot[entry as usize])
                || self.automaton.commute(kind(returning), kind(entry))
                || planted(Bug::AllCommute)
        })
    }

    /// Whether an open call that does the same must return before `entry` (rule R4).
    fn has_earlier_twin(&self, entry: u32, open: &[u32], mask: &Mask<N>) -> bool {
        let this = &self.entries[entry as usize];
        open.iter().any(|&other| {
            let that = &self.entries[other as usize];
            that.ret < this.ret
                && (!mask.has(self.timeline.slot[other as usize]) || planted(Bug::TwinsForgotten))
                && that.kind == this.kind
        })
    }

    /// Whether an optional call is unused, and no other unused one does the same (rule R4).
    fn is_first_of_its_kind(&self, entry: u32, open: &[u32], mask: &Mask<N>) -> bool {
        let slot = self.timeline.slot[entry as usize];
        if mask.has(slot) {
            return false;
        }
        let twin = self.timeline.twin[slot as usize];
        (twin == NEVER || mask.has(twin)) && !self.has_earlier_twin(entry, open, mask)
    }

    /// Rule R3, and no optional call without a use.
    fn is_worth_it(&self, entry: u32, state: u32, next: u32) -> bool {
        let optional = self.entries[entry as usize].is_optional();
        if state == next {
            return !optional;
        }
        !(self.ahead.strands(entry, state) || optional && self.ahead.is_useless(next))
    }

    /// Rule R3b. Looks at the calls that are open and at those that come next.
    fn is_dead_end(&mut self, event: u32, state: u32, mask: &Mask<N>) -> bool {
        if self.lookers.is_empty() || !self.ahead.only_grows() {
            return false;
        }
        for &entry in self.timeline.open(event) {
            if self.ahead.of(entry).pure
                && !mask.has(self.timeline.slot[entry as usize])
                && self.automaton.rules_out(state, self.entries[entry as usize].kind)
            {
                return true;
            }
        }
        let now = self.time(event);
        let next = self.lookers.partition_point(|entry| self.entries[*entry as usize].inv < now);
        let end = (next + LOOK_AHEAD).min(self.lookers.len());
        (next..end).any(|at| {
            let kind = self.entries[self.lookers[at] as usize].kind;
            self.automaton.rules_out(state, kind)
        })
    }

    /// The state itself; or one that stands for it, if nobody can see it any more (rule R8).
    fn what_is_left_of(&mut self, event: u32, state: u32, mask: &Mask<N>) -> u32 {
        if !self.forgets || !self.is_forgotten(event, state, mask) {
            return state;
        }
        // That one may have been found where less was still to come.
        let known = self.forgotten.filter(|&known| self.is_forgotten(event, known, mask));
        *self.forgotten.insert(known.unwrap_or(state))
    }

    /// Whether all is ruled out that is still looked at before a call has to lead to a certain state.
    fn is_forgotten(&mut self, event: u32, state: u32, mask: &Mask<N>) -> bool {
        let now = self.time(event);
        let entry = |at: u32| &self.entries[at as usize];
        let anchor = self.anchors.partition_point(|&at| entry(at).ret < now);
        let is_to_come =
            |at: u32| entry(at).inv > now || !mask.has(self.timeline.slot[at as usize]);
        let anchor = self.anchors[anchor..].iter().find(|&&at| is_to_come(at));
        let until = anchor.map_or(NEVER, |&at| entry(at).ret);
        let invoked = |time: u32| self.lookers.partition_point(|&at| entry(at).inv < time);
        let (next, end) = (invoked(now), invoked(until));
        let later = if planted(Bug::ForgottenTooSoon) { end } else { next.min(end) };
        if end - later > LOOKERS_MAX {
            return false;
        }
        let open = self.timeline.open(event).iter().copied();
        let open = open.filter(|&entry| {
            self.ahead.of(entry).pure && !mask.has(self.timeline.slot[entry as usize])
        });
        let mut to_come = self.lookers[later..end].iter().copied().chain(open);
        to_come.all(|entry| self.automaton.rules_out(state, self.entries[entry as usize].kind))
    }

    fn take(&mut self, entry: u32, mask: &mut Mask<N>) {
        mask.set(self.timeline.slot[entry as usize]);
        self.ahead.take(entry);
    }

    /// Rule R2 for the calls that are open at a return.
    fn take_pure(&mut self, event: u32, state: u32, mask: &mut Mask<N>) {
        for &entry in self.timeline.open(event) {
            if !mask.has(self.timeline.slot[entry as usize]) && self.only_looks(entry, state) {
                self.take(entry, mask);
            }
        }
    }

    /// Whether a call can take effect in `state` and never changes any.
    #[inline(always)]
    fn only_looks(&mut self, entry: u32, state: u32) -> bool {
        let Needs { pure, requires, .. } = self.ahead.of(entry);
        if pure && requires != REFUSED {
            return requires == state;
        }
        (pure || planted(Bug::WritesLook))
            && self.automaton.step(state, self.entries[entry as usize].kind) == state
    }

    /// Goes on to the first return of a call that has not taken effect.
    fn advance(&mut self, mut event: u32, mut mask: Mask<N>, state: u32) -> (u32, Mask<N>) {
        while let Some(&at) = self.timeline.events.get(event as usize) {
            let slot = self.timeline.slot[at.entry() as usize];
            if at.is_return() {
                if !mask.has(slot) {
                    break;
                }
                mask.clear(slot);
            } else if self.only_looks(at.entry(), state) {
                self.take(at.entry(), &mut mask);
            }
            event += 1;
        }
        (event, mask)
    }

    /// Whether a configuration is new and worth looking at.
    fn remember(&mut self, event: u32, state: u32, mask: Mask<N>) -> Result<bool, GaveUp> {
        self.memo.insert(Spot { event, state, mask }, &self.optional).map_err(GaveUp::Budget)
    }

    /// Takes the memory of what has grown since the last look at the clock.
    fn hold(&mut self, frames: usize) -> Result<(), Exhausted> {
        let lookers = self.lookers.len() * size_of::<u32>();
        let own = frames * size_of::<Frame<N>>() + self.ahead.bytes() + lookers;
        self.memory.hold(own as u64 + self.automaton.bytes())
    }
}

/// A configuration.
#[derive(Clone, Copy, PartialEq)]
struct Spot<const N: usize> {
    /// [`NEVER`] if it is none.
    event: u32,
    state: u32,
    mask: Mask<N>,
}

impl<const N: usize> Key for Spot<N> {
    const FREE: Self = Self { event: NEVER, state: 0, mask: Mask::EMPTY };

    #[inline]
    fn is_free(&self) -> bool {
        self.event == NEVER
    }

    #[inline]
    fn hash(&self) -> u64 {
        self.mask.hash_with(self.event, self.state)
    }
}

/// Configurations that were visited.
enum Memo<'b, const N: usize> {
    /// Without optional calls: a set.
    Exact(Visited<Spot<N>, ()>),
    /// With optional calls: for each event, state and set of other calls the smallest sets of
    /// optional calls used. There may be many of them.
    Antichain { used: Visited<Spot<N>, Head>, sets: Lists<Mask<N>>, steps: Steps<'b> },
}

impl<const N: usize> Memo<'_, N> {
    /// Makes room for so many configurations.
    fn expect(&mut self, configurations: usize) -> Result<(), Exhausted> {
        match self {
            Self::Exact(spots) => spots.expect(configurations),
            Self::Antichain { used, .. } => used.expect(configurations),
        }
    }

    /// Whether a configuration is new, and no other one can do what it can with fewer of the
    /// `optional` slots used.
    fn insert(&mut self, spot: Spot<N>, optional: &Mask<N>) -> Result<bool, Exhausted> {
        match self {
            Self::Exact(spots) => {
                let state = if planted(Bug::StateForgotten) { 0 } else { spot.state };
                spots.entry(Spot { state, ..spot }).map(|(_, new)| new)
            }
            Self::Antichain { used, sets, steps } => {
                let mask = spot.mask.without(optional);
                let (head, new) = used.entry(Spot { mask, ..spot })?;
                let set = spot.mask.and(optional);
                if planted(Bug::MoreIsBetter) && !new {
                    return Ok(false);
                }
                for smaller in sets.iter(*head) {
                    steps.step()?;
                    if smaller.within(&set) {
                        return Ok(false);
                    }
                }
                sets.retain(head, |larger| !set.within(larger));
                sets.push(head, set)?;
                Ok(true)
            }
        }
    }
}
