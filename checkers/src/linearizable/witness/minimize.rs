//! Witness minimization, in the manner of delta debugging: weaken the history a little, search
//! again, and keep the change if there is still no linearization.
//!
//! | step | what is left |
//! |---|---|
//! | the history | `write 1; write 2; write 3; read 2; read 3` |
//! | the shortest prefix | `write 1; write 2; write 3; read 2` |
//! | its shortest suffix, from an unknown state | `write 3; read 2` |
//!
//! After that, reads are dropped, writes are made optional, and optional writes that nothing
//! observes are dropped. Every intermediate result is a witness, so minimization can stop at any
//! time.

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;

use super::Start;
use super::draft::{Draft, Weakened};
use crate::Budget;
use crate::linearizable::search::automaton::{Automaton, Entries, Entry, KindId, StateId};
use crate::linearizable::search::dfs::{SearchOutcome, search};
use crate::linearizable::search::effort::{GaveUp, Limits};
use crate::linearizable::time::Time;

/// The maximum number of configurations per attempt.
const NODES_PER_TRY: u64 = 200_000;

/// The maximum number of configurations per attempt on a prefix that is likely to be linearizable.
const NODES_PER_EARLY_PREFIX: u64 = 1_000;

/// The total work of all attempts (a few seconds). Unlike a time limit, this gives the same witness
/// on every machine.
const WORK_MAX: u64 = 1 << 22;

/// The maximum number of passes. A pass is repeated only if an attempt gave up, since it may
/// succeed on a smaller draft.
const PASSES_MAX: usize = 4;

/// The number of events in the shortest suffix tried.
const SUFFIX_MIN: usize = 4;

/// The size above which a window is also minimized from the initial state.
const SMALL_WITNESS: usize = 6;

/// Comparisons between two polls of the clock.
const WORK_PER_POLL: usize = 1 << 12;

/// Shrinks a non-linearizable history whose search got stuck at the time `reached`. If the budget
/// runs out, returns the smallest witness found so far.
pub(crate) fn minimize(
    automaton: &mut dyn Automaton,
    entries: &Entries,
    reached: Time,
    budget: &Budget,
) -> Draft {
    let whole = Draft::whole(entries);
    let mut minimizer = Minimizer::new(automaton, budget);
    // The shortest violating prefix usually ends at `reached`, and suffixes are cheap to try.
    let window = minimizer.shortest_suffix(&minimizer.prefix(&whole, reached));
    let draft = window.unwrap_or_else(|| {
        let prefix = minimizer.shortest_prefix(whole, reached);
        minimizer.shortest_suffix(&prefix).unwrap_or(prefix)
    });
    minimizer.shrink(draft)
}

/// Shrinks a non-linearizable window of `entries`.
pub(crate) fn minimize_window(
    automaton: &mut dyn Automaton,
    entries: &Entries,
    window: Draft,
    budget: &Budget,
) -> Draft {
    let window = Minimizer::new(automaton, budget).shrink(window);
    if window.ops.len() <= SMALL_WITNESS {
        return window;
    }
    // An unknown state needs a read to pin it down, and with it every indeterminate write that this
    // read could have seen. Starting from the initial state can avoid that.
    let from_start = Minimizer::new(automaton, budget).extend_to_start(&window, entries);
    from_start.filter(|other| other.ops.len() < window.ops.len()).unwrap_or(window)
}

/// Shrinks a part of a history that has few reads. Returns `None` unless a bounded search proves it
/// non-linearizable by the return of one of them.
pub(crate) fn minimize_part(
    automaton: &mut dyn Automaton,
    part: &Draft,
    budget: &Budget,
) -> Option<Draft> {
    let mut minimizer = Minimizer::new(automaton, budget);
    let reads = part.ops.iter().filter(|op| minimizer.is_read(op));
    let mut ends = BTreeSet::from_iter(reads.map(|op| op.entry.returned));
    let last = ends.pop_last()?;
    // A shorter prefix blames the first wrong read, not a later one that disagrees with it.
    minimizer.nodes_max = NODES_PER_EARLY_PREFIX;
    let early = ends.into_iter().find_map(|end| minimizer.illegal_until(part, end));
    minimizer.nodes_max = NODES_PER_TRY;
    let draft = early.or_else(|| minimizer.illegal_until(part, last))?;
    Some(minimizer.shrink(draft))
}

struct Minimizer<'a> {
    automaton: &'a mut dyn Automaton,
    budget: &'a Budget,
    /// The maximum number of configurations in the next attempt.
    nodes_max: u64,
    /// The work done so far, limited by [`WORK_MAX`].
    work: u64,
    /// Whether the work limit or the budget has run out.
    exhausted: bool,
    /// Whether an attempt in this pass gave up.
    gave_up: bool,
    /// Whether to end the pass as soon as an attempt gives up.
    stop_early: bool,
}

impl<'a> Minimizer<'a> {
    fn new(automaton: &'a mut dyn Automaton, budget: &'a Budget) -> Self {
        Self {
            automaton,
            budget,
            nodes_max: NODES_PER_TRY,
            work: 0,
            exhausted: false,
            gave_up: false,
            stop_early: false,
        }
    }

    const fn is_pass_over(&self) -> bool {
        self.exhausted || self.stop_early && self.gave_up
    }

    fn is_read(&self, op: &Weakened) -> bool {
        self.automaton.properties(op.entry.kind).read_only
    }

    /// Whether a bounded search proves the draft non-linearizable.
    fn is_illegal(&mut self, draft: &Draft) -> bool {
        self.exhausted |= self.work > WORK_MAX || self.budget.check().is_err();
        // If every operation is optional, the empty order is a linearization.
        if self.exhausted || draft.ops.iter().all(|op| op.entry.is_optional()) {
            return false;
        }
        let start = match (draft.start, self.automaton.unknown_state()) {
            (Start::Initial, _) => StateId::INITIAL,
            (Start::Unknown(_), Some(unknown)) => unknown,
            (Start::Unknown(_), None) => return false,
        };
        let limits = Limits { budget: self.budget, nodes_max: self.nodes_max };
        let result = search(self.automaton, start, &draft.entries(), limits);
        self.work += result.nodes + draft.ops.len() as u64;
        if let SearchOutcome::GaveUp { why, .. } = result.outcome {
            self.gave_up = true;
            self.exhausted |= matches!(why, GaveUp::Budget(_));
        }
        matches!(result.outcome, SearchOutcome::Illegal { .. })
    }

    /// Replaces `draft` by `weaker` if that is still non-linearizable.
    fn try_replace(&mut self, draft: &mut Draft, weaker: Draft) -> bool {
        self.is_illegal(&weaker).then(|| *draft = weaker).is_some()
    }

    /// Finds the shortest non-linearizable prefix by exponential search, then bisection. Prefixes
    /// ending before `reached` are known to be linearizable.
    fn shortest_prefix(&mut self, whole: Draft, reached: Time) -> Draft {
        let mut ends: Vec<Time> = whole.ops.iter().map(|op| op.entry.returned).collect();
        ends.retain(|end| (reached..Time::NEVER).contains(end));
        ends.sort_unstable();
        let mut low = 0;
        let mut high = ends.len();
        let mut next = 0;
        let mut stride = 1;
        let mut shortest = None;
        while low < high && !self.exhausted {
            let prefix = self.prefix(&whole, ends[next]);
            if self.is_illegal(&prefix) {
                (high, shortest) = (next, Some(prefix));
            } else {
                low = next + 1;
            }
            next =
                if shortest.is_none() { (low + stride).min(high - 1) } else { low.midpoint(high) };
            stride *= 2;
        }
        shortest.unwrap_or(whole)
    }

    /// The prefix that ends at `until`, or its shortest suffix, if that is non-linearizable.
    fn illegal_until(&mut self, draft: &Draft, until: Time) -> Option<Draft> {
        let prefix = self.prefix(draft, until);
        self.shortest_suffix(&prefix).or_else(|| self.is_illegal(&prefix).then_some(prefix))
    }

    /// Cuts off everything after `until` (W1).
    fn prefix(&self, draft: &Draft, until: Time) -> Draft {
        let begun = draft.ops.iter().take_while(|op| op.entry.invoked <= until);
        let ops = begun.filter_map(|&op| match op.entry.returned <= until {
            true => Some(op),
            false => self.made_optional(op, op.entry.invoked),
        });
        Draft { start: draft.start, until, ops: ops.collect() }
    }

    /// Cuts off everything before `from` (W2).
    fn suffix(&self, draft: &Draft, from: Time) -> Draft {
        let unfinished = draft.ops.iter().filter(|op| op.entry.returned >= from);
        let ops = unfinished.filter_map(|&op| match op.entry.invoked >= from {
            true => Some(op),
            false => self.made_optional(op, from),
        });
        Draft { start: Start::Unknown(from), until: draft.until, ops: ops.collect() }
    }

    /// `op` as an optional operation invoked at `invoked`; `None` for a read, which then says
    /// nothing.
    fn made_optional(&self, op: Weakened, invoked: Time) -> Option<Weakened> {
        let entry = Entry { invoked, returned: Time::NEVER, ..op.entry };
        (!self.is_read(&op)).then_some(Weakened { entry, ..op })
    }

    /// Finds the shortest suffix that is non-linearizable from an unknown state.
    fn shortest_suffix(&mut self, draft: &Draft) -> Option<Draft> {
        self.automaton.unknown_state()?;
        let mut times: Vec<Time> =
            draft.ops.iter().flat_map(|op| [op.entry.invoked, op.entry.returned]).collect();
        times.retain(|time| *time != Time::NEVER);
        times.sort_unstable();
        let mut illegal_suffix = |events: usize| {
            let from = (!self.exhausted).then(|| times[times.len() - events])?;
            let suffix = self.suffix(draft, from);
            self.is_illegal(&suffix).then_some(suffix)
        };
        let doubling = std::iter::successors(Some(SUFFIX_MIN), |events| Some(2 * events));
        let (mut enough, mut shortest) = doubling
            .take_while(|&events| events < times.len())
            .find_map(|events| Some((events, illegal_suffix(events)?)))?;
        let mut too_few = enough / 2;
        while too_few + 1 < enough {
            let events = too_few.midpoint(enough);
            match illegal_suffix(events) {
                Some(suffix) => (enough, shortest) = (events, suffix),
                None => too_few = events,
            }
        }
        Some(shortest)
    }

    /// Turns a window into a minimal prefix that has the same definite operations. Returns `None`
    /// if these prove nothing once all earlier operations are optional.
    fn extend_to_start(&mut self, window: &Draft, entries: &Entries) -> Option<Draft> {
        let prefix = self.prefix(&Draft::whole(entries), window.until);
        let weaken = |&(mut op): &Weakened| {
            let in_window = window.ops.binary_search_by_key(&op.original, |other| other.original);
            if in_window.is_ok_and(|index| !window.ops[index].entry.is_optional()) {
                return Some(op);
            }
            op = self.made_optional(op, op.entry.invoked)?;
            op.entry.kind = self.automaton.relaxed(op.entry.kind).unwrap_or(op.entry.kind);
            Some(op)
        };
        let mut draft = Draft { ops: prefix.ops.iter().filter_map(weaken).collect(), ..prefix };
        self.drop_dispensable(&mut draft);
        self.is_illegal(&draft).then(|| self.shrink(draft))
    }

    /// Drops reads, weakens mutations, and then drops the mutations that nothing observes.
    fn shrink(&mut self, mut draft: Draft) -> Draft {
        self.drop_dispensable(&mut draft);
        for pass in 0..PASSES_MAX {
            (self.gave_up, self.stop_early) = (false, pass == 0);
            let mut changed = pass > 0 && self.weaken_in_bulk(&mut draft);
            changed |= self.drop_reads(&mut draft);
            changed |= self.weaken_each(&mut draft);
            changed |= self.drop_dispensable(&mut draft);
            if !changed && pass > 0 || !self.gave_up || self.exhausted {
                break;
            }
        }
        draft
    }

    /// Tries to make each mutation optional (W4) and to drop its precondition (W5).
    fn weaken_each(&mut self, draft: &mut Draft) -> bool {
        let mut changed = false;
        for index in 0..draft.ops.len() {
            let op = draft.ops[index];
            if self.is_pass_over() || self.is_read(&op) {
                continue;
            }
            if !op.entry.is_optional() {
                let mut weaker = draft.clone();
                weaker.ops[index].entry.returned = Time::NEVER;
                changed |= self.try_replace(draft, weaker);
            }
            if let Some(relaxed) = self.automaton.relaxed(op.entry.kind) {
                let mut weaker = draft.clone();
                weaker.ops[index].entry.kind = relaxed;
                changed |= self.try_replace(draft, weaker);
            }
        }
        changed
    }

    /// Tries to make all but the last 1, 2, 4, ... mutations optional at once. Under high
    /// concurrency, weakening just one leaves a draft that is too hard to search.
    fn weaken_in_bulk(&mut self, draft: &mut Draft) -> bool {
        let is_definite_mutation = |op: &Weakened| !self.is_read(op) && !op.entry.is_optional();
        let mutations: Vec<usize> =
            (0..draft.ops.len()).filter(|&index| is_definite_mutation(&draft.ops[index])).collect();
        let mut spared = 1;
        while spared < mutations.len() && !self.exhausted {
            let mut weaker = draft.clone();
            for &index in &mutations[..mutations.len() - spared] {
                weaker.ops[index].entry.returned = Time::NEVER;
            }
            if self.try_replace(draft, weaker) {
                return true;
            }
            spared *= 2;
        }
        false
    }

    /// Tries to drop reads (W3), in chunks of decreasing size.
    fn drop_reads(&mut self, draft: &mut Draft) -> bool {
        let before = draft.ops.len();
        let mut size = before.div_ceil(2);
        while size > 0 {
            let mut start = 0;
            while start < draft.ops.len() && !self.is_pass_over() {
                let chunk = start..(start + size).min(draft.ops.len());
                let mut mutations = draft.ops[chunk.clone()].to_vec();
                mutations.retain(|op| !self.is_read(op));
                let reads = chunk.len() - mutations.len();
                start = chunk.end;
                if reads > 0 {
                    let mut weaker = draft.clone();
                    weaker.ops.splice(chunk, mutations);
                    if self.try_replace(draft, weaker) {
                        start -= reads;
                    }
                }
            }
            size /= 2;
        }
        draft.ops.len() < before
    }

    /// Drops unobserved optional operations (W6). This only removes orders, so it needs no search.
    fn drop_dispensable(&mut self, draft: &mut Draft) -> bool {
        let before = draft.ops.len();
        drop_dispensable(self.automaton, &mut draft.ops, |op| op.entry, self.budget);
        draft.ops.len() < before
    }
}

/// Removes optional operations that cannot affect the rest, until a fixed point or the deadline.
pub(crate) fn drop_dispensable<T>(
    automaton: &dyn Automaton,
    ops: &mut Vec<T>,
    entry: impl Fn(&T) -> Entry,
    budget: &Budget,
) {
    let mut work = 0;
    let mut exhausted = false;
    while ops.iter().any(|op| entry(op).is_optional()) {
        let kinds: Vec<KindId> = ops.iter().map(|op| entry(op).kind).collect();
        // The answer is the same for all operations of a kind.
        let mut is_dispensable: FxHashMap<KindId, bool> = FxHashMap::default();
        ops.retain(|op| {
            let entry = entry(op);
            if exhausted || !entry.is_optional() {
                return true;
            }
            !*is_dispensable.entry(entry.kind).or_insert_with(|| {
                work += kinds.len();
                if work > WORK_PER_POLL {
                    work = 0;
                    exhausted = budget.check().is_err();
                }
                automaton.dispensable(entry.kind, &kinds)
            })
        });
        if ops.len() == kinds.len() {
            return;
        }
    }
}
