//! Witness minimization. Only weakenings are applied, so every intermediate result is a witness.

use rustc_hash::FxHashMap;

use crate::Budget;
use crate::budget::Reservation;
use crate::linearizable::NEVER;
use crate::linearizable::search::automaton::{Automaton, Entry, INITIAL};
use crate::linearizable::search::dfs::{SearchOutcome, search};
use crate::linearizable::search::limits::{GaveUp, Limits};
use crate::linearizable::subhistory::{Draft, Start, Weakened};

/// The maximum number of configurations per attempt.
const NODES_PER_TRY: u64 = 200_000;

/// The total work of all attempts (a few seconds). Unlike a time limit, this gives the same witness
/// on every machine.
const WORK_MAX: u64 = 1 << 22;

/// The maximum number of passes. A pass is repeated only if an attempt gave up, since it may
/// succeed on a smaller draft.
const PASSES_MAX: usize = 4;

/// The number of drafts in memory at once.
const DRAFTS: usize = 4;

/// The number of events in the smallest window tried.
const WINDOW_MIN: usize = 4;

/// Comparisons between two polls of the clock.
const WORK_PER_POLL: usize = 1 << 12;

/// Shrinks a non-linearizable history whose search got stuck at the time `reached`. If the budget
/// runs out, returns the smallest witness found so far.
pub(crate) fn minimize(
    automaton: &mut dyn Automaton,
    entries: &[Entry],
    reached: u32,
    budget: &Budget,
) -> Draft {
    let mut memory = Reservation::new(budget);
    if memory.hold((entries.len() * DRAFTS * size_of::<Weakened>()) as u64).is_err() {
        return Draft::whole(entries);
    }
    let mut minimizer = Minimizer::new(automaton, budget);
    let whole = Draft::whole(entries);
    // The shortest violating prefix usually ends at `reached`, and windows are cheap to try.
    let window = minimizer.shortest_suffix(&minimizer.prefix(&whole, reached));
    let draft = window.unwrap_or_else(|| {
        let prefix = minimizer.shortest_prefix(whole, reached);
        minimizer.shortest_suffix(&prefix).unwrap_or(prefix)
    });
    minimizer.shrink(draft, entries)
}

/// Like [`minimize`], but keeps the initial state.
pub(crate) fn minimize_prefix(
    automaton: &mut dyn Automaton,
    entries: &[Entry],
    reached: u32,
    budget: &Budget,
) -> Draft {
    let mut minimizer = Minimizer::new(automaton, budget);
    let prefix = minimizer.shortest_prefix(Draft::whole(entries), reached);
    minimizer.shrink(prefix, entries)
}

/// Shrinks a non-linearizable window of `entries` without moving its ends.
pub(crate) fn minimize_window(
    automaton: &mut dyn Automaton,
    entries: &[Entry],
    window: Draft,
    budget: &Budget,
) -> Draft {
    Minimizer::new(automaton, budget).shrink(window, entries)
}

/// Shrinks a window again, this time from the initial state. An unknown state needs a read to pin
/// it down, and with it every indeterminate write that this read could have seen. Returns `None`
/// if the window's definite operations prove nothing once all earlier ones are optional.
pub(crate) fn minimize_from_start(
    automaton: &mut dyn Automaton,
    entries: &[Entry],
    window: &Draft,
    budget: &Budget,
) -> Option<Draft> {
    let mut minimizer = Minimizer::new(automaton, budget);
    let mut draft = minimizer.prefix(&Draft::whole(entries), window.until);
    draft.kept.retain_mut(|kept| {
        let found = window.kept.binary_search_by_key(&kept.of, |other| other.of);
        if found.is_ok_and(|at| !window.kept[at].entry.is_optional()) {
            return true;
        }
        let is_read = minimizer.is_read_only(kept);
        kept.entry.kind = minimizer.automaton.relaxed(kept.entry.kind).unwrap_or(kept.entry.kind);
        kept.entry.ret = NEVER;
        !is_read
    });
    minimizer.drop_dispensable(&mut draft);
    minimizer.is_illegal(&draft).then(|| minimizer.shrink(draft, entries))
}

struct Minimizer<'a> {
    automaton: &'a mut dyn Automaton,
    budget: &'a Budget,
    /// The work done so far, limited by [`WORK_MAX`].
    work: u64,
    /// Whether an attempt in this pass gave up.
    gave_up: bool,
    /// Whether to end the pass as soon as an attempt gives up.
    stop_early: bool,
    exhausted: bool,
}

impl<'a> Minimizer<'a> {
    fn new(automaton: &'a mut dyn Automaton, budget: &'a Budget) -> Self {
        Self { automaton, budget, work: 0, gave_up: false, stop_early: false, exhausted: false }
    }

    /// Whether the work limit or the deadline has been reached.
    fn is_exhausted(&mut self) -> bool {
        self.exhausted |= self.work > WORK_MAX || self.budget.check().is_err();
        self.exhausted
    }

    /// Whether to end the current pass.
    const fn is_over(&self) -> bool {
        self.exhausted || self.stop_early && self.gave_up
    }

    fn is_read_only(&self, kept: &Weakened) -> bool {
        self.automaton.properties(kept.entry.kind).read_only
    }

    /// Whether a bounded search proves the draft non-linearizable.
    fn is_illegal(&mut self, draft: &Draft) -> bool {
        // If every operation is optional, the empty order is a linearization.
        if self.is_exhausted() || draft.kept.iter().all(|kept| kept.entry.is_optional()) {
            return false;
        }
        let start = match (draft.begin, self.automaton.unknown_state()) {
            (Start::Initial, _) => INITIAL,
            (Start::Unknown(_), Some(unknown)) => unknown,
            (Start::Unknown(_), None) => return false,
        };
        let entries = draft.entries();
        let limits = Limits { budget: self.budget, nodes_max: NODES_PER_TRY, cancelled: None };
        let searched = search(self.automaton, start, &entries, limits);
        self.work += searched.nodes + entries.len() as u64;
        match searched.outcome {
            SearchOutcome::Illegal { .. } => true,
            SearchOutcome::GaveUp { why, .. } => {
                self.gave_up = true;
                self.exhausted |= matches!(why, GaveUp::Budget(_));
                false
            }
            SearchOutcome::Legal => false,
        }
    }

    /// Finds the shortest non-linearizable prefix (W1). Prefixes ending before `reached` are known
    /// to be linearizable.
    fn shortest_prefix(&mut self, whole: Draft, reached: u32) -> Draft {
        let mut returns: Vec<u32> =
            whole.kept.iter().map(|kept| kept.entry.ret).filter(|ret| *ret != NEVER).collect();
        returns.sort_unstable();
        let mut low = returns.partition_point(|ret| *ret < reached);
        let mut high = returns.len();
        let mut best = None;
        // Exponential search, then binary search.
        let mut at = low;
        let mut step = 1;
        while low < high && !self.exhausted {
            let draft = self.prefix(&whole, returns[at]);
            if self.is_illegal(&draft) {
                best = Some(draft);
                high = at;
            } else {
                low = at + 1;
            }
            at = if best.is_none() { (low + step).min(high - 1) } else { low + (high - low) / 2 };
            step *= 2;
        }
        best.unwrap_or(whole)
    }

    fn prefix(&self, draft: &Draft, until: u32) -> Draft {
        let invoked = draft.kept.partition_point(|kept| kept.entry.inv <= until);
        let mut kept = draft.kept[..invoked].to_vec();
        kept.retain_mut(|kept| {
            let has_returned = kept.entry.ret <= until;
            if !has_returned {
                kept.entry.ret = NEVER;
            }
            has_returned || !self.is_read_only(kept)
        });
        Draft { begin: draft.begin, until, kept }
    }

    /// Finds the shortest suffix that is non-linearizable from an unknown state (W2).
    fn shortest_suffix(&mut self, draft: &Draft) -> Option<Draft> {
        self.automaton.unknown_state()?;
        let mut times: Vec<u32> =
            draft.kept.iter().flat_map(|kept| [kept.entry.inv, kept.entry.ret]).collect();
        times.retain(|time| *time != NEVER);
        times.sort_unstable();
        let mut size = WINDOW_MIN;
        let mut best = None;
        while size < times.len() && !self.exhausted {
            let window = self.suffix(draft, times[times.len() - size]);
            if self.is_illegal(&window) {
                best = Some((size, window));
                break;
            }
            size *= 2;
        }
        let (mut high, mut best) = best?;
        let mut low = high / 2;
        while low + 1 < high && !self.exhausted {
            let size = low + (high - low) / 2;
            let window = self.suffix(draft, times[times.len() - size]);
            if self.is_illegal(&window) {
                (high, best) = (size, window);
            } else {
                low = size;
            }
        }
        Some(best)
    }

    fn suffix(&self, draft: &Draft, begin: u32) -> Draft {
        let kept = draft.kept.iter().filter(|kept| kept.entry.ret >= begin).filter_map(|kept| {
            let mut kept = *kept;
            if kept.entry.inv < begin {
                (kept.entry.inv, kept.entry.ret) = (begin, NEVER);
                if self.is_read_only(&kept) {
                    return None;
                }
            }
            Some(kept)
        });
        Draft { begin: Start::Unknown(begin), until: draft.until, kept: kept.collect() }
    }

    /// Drops reads, weakens mutations, and then drops the mutations that nothing observes.
    fn shrink(&mut self, mut draft: Draft, entries: &[Entry]) -> Draft {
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
        self.restore_definite(&mut draft, entries);
        draft
    }

    /// Tries to make each mutation optional (W4) and to drop its precondition (W5).
    fn weaken_each(&mut self, draft: &mut Draft) -> bool {
        let mut changed = false;
        for at in 0..draft.kept.len() {
            let kept = draft.kept[at];
            if self.is_over() || self.is_read_only(&kept) {
                continue;
            }
            let Entry { kind, ret, .. } = kept.entry;
            if !kept.entry.is_optional() {
                draft.kept[at].entry.ret = NEVER;
                if self.is_illegal(draft) {
                    changed = true;
                } else {
                    draft.kept[at].entry.ret = ret;
                }
            }
            if let Some(relaxed) = self.automaton.relaxed(kind) {
                draft.kept[at].entry.kind = relaxed;
                if self.is_illegal(draft) {
                    changed = true;
                } else {
                    draft.kept[at].entry.kind = kind;
                }
            }
        }
        changed
    }

    /// Tries to make all but the last 1, 2, 4, ... mutations optional at once. Under high
    /// concurrency, weakening just one leaves a draft that is too hard to search.
    fn weaken_in_bulk(&mut self, draft: &mut Draft) -> bool {
        let certain = |kept: &Weakened| !self.is_read_only(kept) && !kept.entry.is_optional();
        let certain: Vec<usize> =
            (0..draft.kept.len()).filter(|&at| certain(&draft.kept[at])).collect();
        let mut left = 1;
        while left < certain.len() && !self.exhausted {
            let mut weaker = draft.clone();
            for &at in &certain[..certain.len() - left] {
                weaker.kept[at].entry.ret = NEVER;
            }
            if self.is_illegal(&weaker) {
                *draft = weaker;
                return true;
            }
            left *= 2;
        }
        false
    }

    /// Tries to drop reads (W3), in chunks of decreasing size.
    fn drop_reads(&mut self, draft: &mut Draft) -> bool {
        let mut changed = false;
        let mut size = draft.kept.len().div_ceil(2).max(1);
        loop {
            let mut at = 0;
            while at < draft.kept.len() && !self.is_over() {
                let end = (at + size).min(draft.kept.len());
                if !draft.kept[at..end].iter().any(|kept| self.is_read_only(kept)) {
                    at = end;
                    continue;
                }
                let mut smaller = draft.clone();
                let mut index = 0;
                smaller.kept.retain(|kept| {
                    index += 1;
                    !(at < index && index <= end && self.is_read_only(kept))
                });
                if self.is_illegal(&smaller) {
                    let dropped = draft.kept.len() - smaller.kept.len();
                    *draft = smaller;
                    changed = true;
                    at = end - dropped;
                } else {
                    at = end;
                }
            }
            if size == 1 || self.is_over() {
                return changed;
            }
            size /= 2;
        }
    }

    /// Makes completed operations definite again if all mutations commute. The verifier then checks
    /// one order instead of every subset.
    fn restore_definite(&self, draft: &mut Draft, entries: &[Entry]) {
        let changes: Vec<u32> = draft
            .kept
            .iter()
            .filter(|kept| !self.is_read_only(kept))
            .map(|kept| kept.entry.kind)
            .collect();
        let commutes = |one: &u32| changes.iter().all(|&other| self.automaton.commute(*one, other));
        if changes.iter().all(commutes) {
            draft.restore_returns(entries);
        }
    }

    /// Drops unobserved optional operations (W6). This only removes orders, so it needs no search.
    fn drop_dispensable(&mut self, draft: &mut Draft) -> bool {
        let before = draft.kept.len();
        drop_dispensable(self.automaton, &mut draft.kept, |kept| kept.entry, self.budget);
        draft.kept.len() < before
    }
}

/// Removes optional operations that cannot affect the rest, until a fixed point or the deadline.
pub(crate) fn drop_dispensable<T>(
    automaton: &dyn Automaton,
    calls: &mut Vec<T>,
    entry: impl Fn(&T) -> Entry,
    budget: &Budget,
) {
    let mut work = 0;
    let mut exhausted = false;
    while calls.iter().any(|call| entry(call).is_optional()) {
        let before = calls.len();
        let kinds: Vec<u32> = calls.iter().map(|call| entry(call).kind).collect();
        // The answer is the same for all operations of a kind.
        let mut known: FxHashMap<u32, bool> = FxHashMap::default();
        calls.retain(|call| {
            let entry = entry(call);
            if exhausted || !entry.is_optional() {
                return true;
            }
            let is_dispensable = known.entry(entry.kind).or_insert_with(|| {
                work += before;
                if work > WORK_PER_POLL {
                    work = 0;
                    exhausted = budget.check().is_err();
                }
                automaton.dispensable(entry.kind, &kinds)
            });
            !*is_dispensable
        });
        if calls.len() == before {
            return;
        }
    }
}
