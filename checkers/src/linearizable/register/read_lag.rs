//! Finds the smallest read lag under which a register history is linearizable.
//!
//! Allowing a read to lag is the same as moving its invocation earlier. That makes many reads
//! concurrent, so each interval is trimmed again to the part the read can use. The result is a
//! measurement and has no witness. Lemmas L1 to L3 are in `PROOFS.md`.

use deposed_history::History;

use super::F;
use super::portfolio::search_register;
use super::{Compact, CompactOp, Zone, compact, zone};
use crate::budget::{Reservation, ReservedVec};
use crate::linearizable::model::Malformed;
use crate::linearizable::models::Register;
use crate::linearizable::search::dfs::SearchOutcome;
use crate::linearizable::search::effort::Effort;
use crate::linearizable::search::limits::GaveUp;
use crate::{Budget, Exhausted};

/// A register history with wall-clock times.
pub(crate) struct LagSearch {
    register: Compact,
    /// Indexed by operation.
    spans: Vec<Span>,
    /// Indexed by value.
    writers: Vec<Writers>,
    _memory: Reservation,
}

/// The interval of an operation, in nanoseconds.
#[derive(Debug, Clone, Copy)]
struct Span {
    inv: u64,
    ret: u64,
    /// Whether the operation is a read and may therefore lag.
    lags: bool,
}

/// A summary of the operations that may have written a value.
#[derive(Debug, Clone, Copy)]
struct Writers {
    count: u32,
    /// The earliest invocation.
    inv: u64,
    /// The latest return, or `u64::MAX` if a writer is indeterminate.
    ret: u64,
}

/// The smallest lag that explains a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MinimumLag {
    /// The lag in nanoseconds.
    Lag(u64),
    /// No lag makes the history linearizable.
    None,
}

/// Bounds on the smallest lag, in nanoseconds, when the search gave up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LagBounds {
    pub(crate) low: u64,
    pub(crate) high: Option<u64>,
    pub(crate) why: GaveUp,
}

impl LagSearch {
    /// Parses the operations at the indices `calls`. The inner error is the first malformed one.
    pub(crate) fn new(
        history: &History,
        calls: &[u32],
        keyed: bool,
        budget: &Budget,
    ) -> Result<Result<Self, (u32, Malformed)>, Exhausted> {
        let mut memory = Reservation::new(budget);
        memory.hold((calls.len() * BYTES_PER_OP) as u64)?;
        let register = match compact(history, calls, keyed, Register::new(true), budget)? {
            Ok(register) => register,
            Err(malformed) => return Ok(Err(malformed)),
        };
        let read = history.symbol("read");
        let time = |position: u32| history.op(position).time();
        let span = |call: &CompactOp| {
            let invoke = call.inv - 1;
            let ret = if call.is_optional() { u64::MAX } else { time(call.ret - 1) };
            let lags = call.f == F::Read && Some(history.op(invoke).f_symbol()) == read;
            Span { inv: time(invoke), ret, lags }
        };
        let spans = budget.pace(&register.calls).map(|call| Ok(span(call?)));
        let spans = spans.collect::<Result<Vec<Span>, Exhausted>>()?;
        let nobody = Writers { count: 0, inv: u64::MAX, ret: 0 };
        let mut writers = vec![nobody; register.values as usize];
        for (call, span) in budget.pace(&register.calls).zip(&spans) {
            if let Some(value) = call?.written() {
                let writers = &mut writers[value as usize];
                writers.count += 1;
                writers.inv = writers.inv.min(span.inv);
                writers.ret = writers.ret.max(span.ret);
            }
        }
        Ok(Ok(Self { register, spans, writers, _memory: memory }))
    }

    /// The value and interval of each read.
    fn reads(&self) -> impl Iterator<Item = (u32, Span)> {
        let calls = self.register.calls.iter().zip(&self.spans);
        calls.filter(|(_, span)| span.lags).map(|(call, span)| (call.value, *span))
    }

    /// The number of reads.
    pub(crate) fn reads_count(&self) -> usize {
        self.reads().count()
    }

    /// For each stale read, the nanoseconds between its value certainly being overwritten and its
    /// invocation. Values with several possible writers are skipped.
    pub(crate) fn certain_lags(&self, budget: &Budget) -> Result<Vec<u64>, Exhausted> {
        let changes = self.register.calls.iter().zip(&self.spans);
        let changes = changes.filter(|(call, _)| call.written().is_some() && !call.is_optional());
        let mut changes = ReservedVec::of(changes.map(|(_, span)| *span), budget)?;
        changes.sort_by(|one, other| one.inv.cmp(&other.inv))?;
        // Compute the suffix minima of the return times.
        let mut first = u64::MAX;
        for change in changes.iter_mut().rev() {
            first = first.min(change.ret);
            change.ret = first;
        }
        budget.check()?;
        let lag = |(value, read): (u32, Span)| {
            let writers = self.writers[value as usize];
            let after = match (value, writers.count) {
                (0, 0) => 0,
                (0, _) | (_, 0 | 2..) => return None,
                (_, 1) => changes.partition_point(|change| change.inv <= writers.ret),
            };
            let gone = changes.get(after)?.ret;
            read.inv.checked_sub(gone).filter(|lag| *lag > 0)
        };
        Ok(self.reads().filter_map(lag).collect())
    }

    /// Finds the smallest sufficient lag by bisection (L1). The zone algorithm gives an exact lower
    /// bound (L3); if searches are needed above it, the result is accurate to 0.1%.
    ///
    /// # Errors
    /// Returns the known bounds if the budget or the effort runs out.
    pub(crate) fn least(&self, effort: Effort, budget: &Budget) -> Result<MinimumLag, LagBounds> {
        let give_up = |low, high| move |why| LagBounds { low, high, why };
        let zones = |lag| Ok(!matches!(self.zones(lag, budget)?.0, Zone::Violation(_)));
        // With this lag, every read may precede all other operations.
        let most = self.reads().map(|(_, read)| read.inv).max().unwrap_or(0);
        if !zones(most).map_err(give_up(0, None))? {
            return Ok(MinimumLag::None);
        }
        let low = if zones(0).map_err(give_up(0, None))? {
            0
        } else {
            bisect(0, most, u64::MAX, zones).map_err(|at| LagBounds { high: None, ..at })?
        };
        let is_enough = |lag| self.is_linearizable(lag, effort, budget);
        if is_enough(low).map_err(give_up(low, None))? {
            return Ok(MinimumLag::Lag(low));
        }
        Self::gallop(low, most, is_enough)
    }

    /// Searches `(low, most]` in exponentially growing steps. Plain bisection would start with
    /// large lags, which are much harder to search than those near the answer.
    fn gallop(
        mut low: u64,
        most: u64,
        is_enough: impl Fn(u64) -> Result<bool, GaveUp>,
    ) -> Result<MinimumLag, LagBounds> {
        let mut gallop = (most - low) / FIRST_STEP + 1;
        while low < most {
            let high = low.saturating_add(gallop).min(most);
            match is_enough(high) {
                Ok(true) => return bisect(low, high, PRECISION, is_enough).map(MinimumLag::Lag),
                Ok(false) => low = high,
                Err(why) => return Err(LagBounds { low: low + 1, high: None, why }),
            }
            gallop = gallop.saturating_mul(2);
        }
        Ok(MinimumLag::None)
    }

    /// Whether the history is linearizable when reads may lag by `lag`.
    fn is_linearizable(&self, lag: u64, effort: Effort, budget: &Budget) -> Result<bool, GaveUp> {
        match self.zones(lag, budget)? {
            (Zone::Linearizable, _) => Ok(true),
            (Zone::Violation(_), _) => Ok(false),
            (Zone::Undecided, register) => {
                match search_register(&register, effort, budget).outcome {
                    SearchOutcome::Legal => Ok(true),
                    SearchOutcome::Illegal { .. } => Ok(false),
                    SearchOutcome::GaveUp { why, .. } => Err(why),
                }
            }
        }
    }

    /// Runs the zone algorithm under `lag`, and also returns the adjusted history.
    fn zones(&self, lag: u64, budget: &Budget) -> Result<(Zone, Compact), GaveUp> {
        let register = self.with_lag(lag, budget).map_err(GaveUp::Budget)?;
        let zone = zone(&register, budget).map_err(GaveUp::Budget)?;
        Ok((zone, register))
    }

    /// The history with read intervals adjusted for `lag`. Times become ranks again, and operations
    /// that touch are concurrent.
    fn with_lag(&self, lag: u64, budget: &Budget) -> Result<Compact, Exhausted> {
        let mut memory = Reservation::new(budget);
        memory.hold((self.spans.len() * BYTES_PER_LAGGED_OP) as u64)?;
        let mut events = ReservedVec::with_capacity(2 * self.spans.len(), budget)?;
        for at in 0..self.spans.len() {
            let (inv, ret) = self.interval(at, lag);
            events.push((inv, false, at as u32))?;
            if !self.register.calls[at].is_optional() {
                events.push((ret, true, at as u32))?;
            }
        }
        events.sort_by(Ord::cmp)?;
        let mut calls: Vec<CompactOp> = Vec::with_capacity(self.spans.len());
        let mut place = vec![0; self.spans.len()];
        for (time, event) in (1..).zip(budget.pace(events.iter())) {
            let &(_, is_return, at) = event?;
            let at = at as usize;
            if is_return {
                calls[place[at]].ret = time;
            } else {
                place[at] = calls.len();
                let mut call = self.register.calls[at];
                call.inv = time;
                calls.push(call);
            }
        }
        Ok(Compact { calls, values: self.register.values })
    }

    /// The interval in which an operation can take effect under `lag` (L2).
    fn interval(&self, at: usize, lag: u64) -> (u64, u64) {
        let (call, span) = (&self.register.calls[at], self.spans[at]);
        let inv = if span.lags { span.inv.saturating_sub(lag) } else { span.inv };
        if call.f != F::Read {
            return (inv, span.ret);
        }
        let writers = self.writers[call.value as usize];
        // The initial value needs no writer.
        let first = if call.value == 0 { 0 } else { writers.inv };
        let last = writers.ret;
        if first > span.ret {
            // No write of the value began before the read returned, so L2 does not apply.
            return (inv, span.ret);
        }
        let inv = inv.max(first);
        let ret = inv.max(last);
        (inv, ret.min(span.ret))
    }
}

/// The first step of the exponential search is the range divided by this.
const FIRST_STEP: u64 = 1000;

/// The reciprocal of the relative error allowed. The last bisection steps cost the most and add the
/// least.
const PRECISION: u64 = 1000;

/// Approximate memory per operation.
const BYTES_PER_OP: usize =
    2 * size_of::<CompactOp>() + size_of::<Span>() + 2 * size_of::<Writers>();

/// Approximate memory per operation of an adjusted copy.
const BYTES_PER_LAGGED_OP: usize = 2 * size_of::<CompactOp>() + size_of::<usize>();

/// Finds where a monotonic predicate becomes true in `(low, high]`, to a relative error of `1 /
/// parts`.
fn bisect(
    mut low: u64,
    mut high: u64,
    parts: u64,
    holds: impl Fn(u64) -> Result<bool, GaveUp>,
) -> Result<u64, LagBounds> {
    while high - low > 1 + low / parts {
        let middle = low + (high - low) / 2;
        match holds(middle) {
            Ok(true) => high = middle,
            Ok(false) => low = middle,
            Err(why) => return Err(LagBounds { low: low + 1, high: Some(high), why }),
        }
    }
    Ok(high)
}
