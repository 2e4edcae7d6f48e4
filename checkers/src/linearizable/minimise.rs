//! Makes a case small by weakenings only: what is left still proves the whole illegal.

use rustc_hash::FxHashMap;

use super::NEVER;
use super::automaton::{Entry, Weaken};
use super::case::{Begin, Draft, Weakened};
use super::dfs::Found;
use super::limits::{GaveUp, Limits};
use crate::Budget;
use crate::reservation::Reservation;

/// Configurations each attempt may visit: one that takes more is not worth making.
const NODES_PER_TRY: u64 = 200_000;

/// Configurations and calls that all attempts together may look at: some seconds. Where that ends the work, and not the
/// time, the witness is the same on every machine.
const WORK_MAX: u64 = 1 << 22;

/// How often all calls are gone through, as long as some try took too long: it may not, once there is
/// less. What was tried and had an order has one in all weaker forms, too.
const PASSES_MAX: usize = 4;

/// Forms of a case that exist at the same time.
const CASES: usize = 4;

/// Events in the shortest window that is tried.
const WINDOW_MIN: usize = 4;

/// How much is compared between looks at the clock.
const WORK_PER_LOOK: usize = 1 << 12;

/// Shrinks the entries of an object, of which it is known that they have no legal order; `reached` is
/// the time of a return that a search could not pass. Stops early when the budget runs out: what
/// it returns is a proof in any case.
pub(crate) fn minimise(
    automaton: &mut dyn Weaken,
    entries: &[Entry],
    reached: u32,
    budget: &Budget,
) -> Draft {
    let mut memory = Reservation::new(budget);
    if memory.hold((entries.len() * CASES * size_of::<Weakened>()) as u64).is_err() {
        return Draft::whole(entries);
    }
    let mut minimiser = Minimiser {
        automaton,
        budget,
        entries: Vec::new(),
        work: 0,
        gave_up: false,
        hasty: false,
        exhausted: false,
    };
    let whole = Draft::whole(entries);
    // What the search could not pass is mostly where the shortest prefix ends, and windows are cheap.
    let window = minimiser.cut_begin(&minimiser.until(&whole, reached));
    let case = window.unwrap_or_else(|| {
        let prefix = minimiser.cut_end(whole, reached);
        minimiser.cut_begin(&prefix).unwrap_or(prefix)
    });
    let mut case = minimiser.thin_out(case);
    minimiser.trust_again(&mut case, entries);
    case
}

struct Minimiser<'a> {
    automaton: &'a mut dyn Weaken,
    budget: &'a Budget,
    /// Of the case that is tried.
    entries: Vec<Entry>,
    /// Done so far.
    work: u64,
    /// Whether some try took too long.
    gave_up: bool,
    /// Whether that is a reason to go another way.
    hasty: bool,
    exhausted: bool,
}

impl Minimiser<'_> {
    /// Whether nothing more can be tried.
    fn is_exhausted(&mut self) -> bool {
        self.exhausted |= self.work > WORK_MAX || self.budget.check().is_err();
        self.exhausted
    }

    /// Whether what is being tried is to be left as it is.
    const fn is_over(&self) -> bool {
        self.exhausted || self.hasty && self.gave_up
    }

    fn is_pure(&self, kept: &Weakened) -> bool {
        self.automaton.traits(kept.entry.kind).pure
    }

    /// Whether it is certain that a case has no legal order.
    fn is_illegal(&mut self, case: &Draft) -> bool {
        // Where nothing has to have happened, nothing did.
        if self.is_exhausted() || case.kept.iter().all(|kept| kept.entry.is_optional()) {
            return false;
        }
        match (case.begin, self.automaton.anything()) {
            (Begin::Initially, _) => self.automaton.begin_in(self.automaton.init()),
            (Begin::Anyhow(_), Some(anything)) => self.automaton.begin_in(anything),
            (Begin::Anyhow(_), None) => return false,
        }
        self.entries.clear();
        self.entries.extend(case.kept.iter().map(|kept| kept.entry));
        let limits = Limits { budget: self.budget, nodes_max: NODES_PER_TRY, cancelled: None };
        let searched = self.automaton.search(&self.entries, limits);
        self.work += searched.nodes + self.entries.len() as u64;
        match searched.found {
            Found::Illegal { .. } => true,
            Found::GaveUp { why, .. } => {
                self.gave_up = true;
                self.exhausted |= matches!(why, GaveUp::Budget(_));
                false
            }
            Found::Legal => false,
        }
    }

    /// The shortest prefix without a legal order: what returns later may not have happened. A
    /// search came as far as `reached`, so all that is shorter has one.
    fn cut_end(&mut self, whole: Draft, reached: u32) -> Draft {
        let mut returns: Vec<u32> =
            whole.kept.iter().map(|kept| kept.entry.ret).filter(|ret| *ret != NEVER).collect();
        returns.sort_unstable();
        let mut low = returns.partition_point(|ret| *ret < reached);
        let mut high = returns.len();
        let mut best = None;
        // Wider and wider steps until it is illegal, then halves.
        let mut at = low;
        let mut step = 1;
        while low < high && !self.exhausted {
            let case = self.until(&whole, returns[at]);
            if self.is_illegal(&case) {
                best = Some(case);
                high = at;
            } else {
                low = at + 1;
            }
            at = if best.is_none() { (low + step).min(high - 1) } else { low + (high - low) / 2 };
            step *= 2;
        }
        best.unwrap_or(whole)
    }

    fn until(&self, case: &Draft, until: u32) -> Draft {
        let invoked = case.kept.partition_point(|kept| kept.entry.inv <= until);
        let mut kept = case.kept[..invoked].to_vec();
        kept.retain_mut(|kept| {
            let has_returned = kept.entry.ret <= until;
            if !has_returned {
                kept.entry.ret = NEVER;
            }
            has_returned || !self.is_pure(kept)
        });
        Draft { begin: case.begin, until, kept }
    }

    /// The latest beginning, in a state that stands for any, without a legal order, if there is one.
    fn cut_begin(&mut self, case: &Draft) -> Option<Draft> {
        self.automaton.anything()?;
        let mut times: Vec<u32> =
            case.kept.iter().flat_map(|kept| [kept.entry.inv, kept.entry.ret]).collect();
        times.retain(|time| *time != NEVER);
        times.sort_unstable();
        let mut size = WINDOW_MIN;
        let mut best = None;
        while size < times.len() && !self.exhausted {
            let window = self.from(case, times[times.len() - size]);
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
            let window = self.from(case, times[times.len() - size]);
            if self.is_illegal(&window) {
                (high, best) = (size, window);
            } else {
                low = size;
            }
        }
        Some(best)
    }

    fn from(&self, case: &Draft, begin: u32) -> Draft {
        let kept = case.kept.iter().filter(|kept| kept.entry.ret >= begin).filter_map(|kept| {
            let mut kept = *kept;
            if kept.entry.inv < begin {
                (kept.entry.inv, kept.entry.ret) = (begin, NEVER);
                if self.is_pure(&kept) {
                    return None;
                }
            }
            Some(kept)
        });
        Draft { begin: Begin::Anyhow(begin), until: case.until, kept: kept.collect() }
    }

    /// Leaves out what is not needed: reads one by one, then makes what happened optional, then
    /// leaves out what nobody saw.
    fn thin_out(&mut self, mut case: Draft) -> Draft {
        self.drop_dispensable(&mut case);
        for pass in 0..PASSES_MAX {
            (self.gave_up, self.hasty) = (false, pass == 0);
            let mut changed = pass > 0 && self.doubt_many(&mut case);
            changed |= self.drop_pure(&mut case);
            changed |= self.doubt_each(&mut case);
            changed |= self.drop_dispensable(&mut case);
            if !changed && pass > 0 || !self.gave_up || self.exhausted {
                break;
            }
        }
        case
    }

    /// Takes it for open whether each call happened that changes something, and what it needed.
    fn doubt_each(&mut self, case: &mut Draft) -> bool {
        let mut changed = false;
        for at in 0..case.kept.len() {
            let kept = case.kept[at];
            if self.is_over() || self.is_pure(&kept) {
                continue;
            }
            let Entry { kind, ret, .. } = kept.entry;
            if !kept.entry.is_optional() {
                case.kept[at].entry.ret = NEVER;
                if self.is_illegal(case) {
                    changed = true;
                } else {
                    case.kept[at].entry.ret = ret;
                }
            }
            if let Some(relaxed) = self.automaton.relaxed(kind) {
                case.kept[at].entry.kind = relaxed;
                if self.is_illegal(case) {
                    changed = true;
                } else {
                    case.kept[at].entry.kind = kind;
                }
            }
        }
        changed
    }

    /// Takes it for open whether calls happened, all but the last 1, 2, 4... of them: where many were concurrent,
    /// to doubt a single one leaves a case that is too hard to try.
    fn doubt_many(&mut self, case: &mut Draft) -> bool {
        let certain = |kept: &Weakened| !self.is_pure(kept) && !kept.entry.is_optional();
        let certain: Vec<usize> =
            (0..case.kept.len()).filter(|&at| certain(&case.kept[at])).collect();
        let mut left = 1;
        while left < certain.len() && !self.exhausted {
            let mut weaker = case.clone();
            for &at in &certain[..certain.len() - left] {
                weaker.kept[at].entry.ret = NEVER;
            }
            if self.is_illegal(&weaker) {
                *case = weaker;
                return true;
            }
            left *= 2;
        }
        false
    }

    /// Leaves out calls that change nothing: halves, quarters, ..., single ones.
    fn drop_pure(&mut self, case: &mut Draft) -> bool {
        let mut changed = false;
        let mut size = case.kept.len().div_ceil(2).max(1);
        loop {
            let mut at = 0;
            while at < case.kept.len() && !self.is_over() {
                let end = (at + size).min(case.kept.len());
                if !case.kept[at..end].iter().any(|kept| self.is_pure(kept)) {
                    at = end;
                    continue;
                }
                let mut smaller = case.clone();
                let mut index = 0;
                smaller.kept.retain(|kept| {
                    index += 1;
                    !(at < index && index <= end && self.is_pure(kept))
                });
                if self.is_illegal(&smaller) {
                    let dropped = case.kept.len() - smaller.kept.len();
                    *case = smaller;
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

    /// Takes it for certain again that calls happened which did, where all that change something can change places:
    /// if they happened, one order stands for all; if they may have, there are many to be refuted.
    fn trust_again(&self, case: &mut Draft, entries: &[Entry]) {
        let changes: Vec<u32> = case
            .kept
            .iter()
            .filter(|kept| !self.is_pure(kept))
            .map(|kept| kept.entry.kind)
            .collect();
        let commutes = |one: &u32| changes.iter().all(|&other| self.automaton.commute(*one, other));
        if !changes.iter().all(commutes) {
            return;
        }
        for kept in &mut case.kept {
            let whole = entries[kept.of as usize];
            if whole.inv == kept.entry.inv && whole.ret <= case.until {
                kept.entry.ret = whole.ret;
            }
        }
    }

    /// Fewer optional calls mean fewer orders, so the case stays illegal.
    fn drop_dispensable(&mut self, case: &mut Draft) -> bool {
        let before = case.kept.len();
        drop_dispensable(self.automaton, &mut case.kept, |kept| kept.entry, self.budget);
        case.kept.len() < before
    }
}

/// Leaves out optional calls that cannot make a difference to the rest, as long as there is time.
pub(crate) fn drop_dispensable<T>(
    automaton: &dyn Weaken,
    calls: &mut Vec<T>,
    entry: impl Fn(&T) -> Entry,
    budget: &Budget,
) {
    let mut work = 0;
    let mut exhausted = false;
    while calls.iter().any(|call| entry(call).is_optional()) {
        let before = calls.len();
        let kinds: Vec<u32> = calls.iter().map(|call| entry(call).kind).collect();
        // Calls of one kind can all go or none.
        let mut known: FxHashMap<u32, bool> = FxHashMap::default();
        calls.retain(|call| {
            let entry = entry(call);
            if exhausted || !entry.is_optional() {
                return true;
            }
            let is_dispensable = known.entry(entry.kind).or_insert_with(|| {
                work += before;
                if work > WORK_PER_LOOK {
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
