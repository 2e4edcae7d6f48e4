//! Breadth-first search over a register's events.
//!
//! Most writes are overwritten before anything reads them. A write is *absorbed* if, since its
//! invocation, another write took effect or the register already held its value: it can then be
//! linearized unobserved, without branching. Only the undominated configurations of the current
//! event are kept ([`Layer`]). The first event that none survives ends the shortest
//! non-linearizable prefix.

use super::automaton::RegisterAutomaton;
use super::layer::{Classes, Configuration, Layer};
use super::{CompactOp, F};
use crate::Budget;
use crate::budget::ReservedVec;
use crate::linearizable::search::automaton::{Automaton as _, Entry};
use crate::linearizable::search::dfs::{SearchOutcome, SearchResult};
use crate::linearizable::search::limits::{GaveUp, LimitTracker, Limits};
use crate::linearizable::search::slot_set::SlotSet;
use crate::linearizable::search::timeline::Timeline;
use crate::linearizable::search::visited::Visited;

/// Searches breadth first for a linearization.
pub(crate) fn frontier(
    register: &RegisterAutomaton,
    entries: &[Entry],
    limits: Limits<'_>,
) -> SearchResult {
    let timeline = match Timeline::new(entries, limits.budget) {
        Ok(timeline) => timeline,
        Err(exhausted) => return SearchResult::gave_up(GaveUp::Budget(exhausted)),
    };
    match timeline.slots {
        0..=64 => Frontier::<1>::new(register, entries, &timeline, limits).run(),
        65..=128 => Frontier::<2>::new(register, entries, &timeline, limits).run(),
        129..=512 => Frontier::<8>::new(register, entries, &timeline, limits).run(),
        slots => SearchResult::gave_up(GaveUp::TooManyPending(slots)),
    }
}

/// Per-value counts of operations not yet invoked.
struct Future {
    /// Definite reads and cas operations that require the value.
    observers: Vec<u32>,
    /// Operations that write the value.
    writers: Vec<u32>,
    /// Optional cas operations that expect the value.
    optional_cas: Vec<u32>,
    /// Failed cas operations that expected the value.
    misses: Vec<u32>,
}

impl Future {
    fn new(register: &RegisterAutomaton, entries: &[Entry]) -> Self {
        let zeroes = || vec![0; register.known_states()];
        let mut future = Self {
            observers: zeroes(),
            writers: zeroes(),
            optional_cas: zeroes(),
            misses: zeroes(),
        };
        for entry in entries {
            future.count(register.call(*entry), 1);
        }
        future
    }

    fn count(&mut self, call: CompactOp, by: i32) {
        let add = |counts: &mut Vec<u32>, value: u32| {
            let count = &mut counts[value as usize];
            *count = count.wrapping_add_signed(by);
        };
        match call.f {
            F::Read => add(&mut self.observers, call.value),
            F::FailedCas => add(&mut self.misses, call.value),
            F::Write => add(&mut self.writers, call.value),
            F::Cas => {
                let from =
                    if call.is_optional() { &mut self.optional_cas } else { &mut self.observers };
                add(from, call.value);
                add(&mut self.writers, call.new);
            }
        }
    }
}

struct Frontier<'a, const N: usize> {
    register: &'a RegisterAutomaton,
    entries: &'a [Entry],
    timeline: &'a Timeline,
    budget: &'a Budget,
    pace: LimitTracker<'a>,
    /// The pending operations by return time, followed by optional ones by invocation time.
    open: Vec<u32>,
    classes: Classes<N>,
    future: Future,
    layer: ReservedVec<Configuration<N>>,
    nodes: u64,
}

impl<'a, const N: usize> Frontier<'a, N> {
    fn new(
        register: &'a RegisterAutomaton,
        entries: &'a [Entry],
        timeline: &'a Timeline,
        limits: Limits<'a>,
    ) -> Self {
        let empty = SlotSet::EMPTY;
        Self {
            register,
            entries,
            timeline,
            budget: limits.budget,
            pace: LimitTracker::new(limits),
            open: Vec::new(),
            classes: Classes { cas: empty, reads: empty, writes: empty },
            future: Future::new(register, entries),
            layer: ReservedVec::new(limits.budget),
            nodes: 0,
        }
    }

    fn run(mut self) -> SearchResult {
        let start = Configuration { value: 0, done: SlotSet::EMPTY, absorbed: SlotSet::EMPTY };
        if let Err(exhausted) = self.layer.push(start) {
            let why = GaveUp::Budget(exhausted);
            return SearchResult { outcome: SearchOutcome::GaveUp { reached: 0, why }, nodes: 0 };
        }
        let mut outcome = SearchOutcome::Legal;
        for event in &self.timeline.events {
            let entry = event.entry();
            if !event.is_return() {
                self.invoke(entry);
                continue;
            }
            let reached = self.entries[entry as usize].ret;
            if let Err(why) = self.finish(entry) {
                outcome = SearchOutcome::GaveUp { reached, why };
                break;
            }
            if self.layer.is_empty() {
                outcome = SearchOutcome::Illegal { reached };
                break;
            }
        }
        SearchResult { outcome, nodes: self.nodes }
    }

    fn call(&self, entry: u32) -> CompactOp {
        self.register.call(self.entries[entry as usize])
    }

    /// Whether two entries are equal operations.
    fn same(&self, one: u32, other: u32) -> bool {
        self.entries[one as usize].kind == self.entries[other as usize].kind
    }

    fn slot(&self, entry: u32) -> u32 {
        self.timeline.slot[entry as usize]
    }

    fn invoke(&mut self, entry: u32) {
        let (call, slot) = (self.call(entry), self.slot(entry));
        self.future.count(call, -1);
        match call.f {
            F::Read | F::FailedCas => self.classes.reads.set(slot),
            F::Write if !call.is_optional() => self.classes.writes.set(slot),
            F::Cas if !call.is_optional() => self.classes.cas.set(slot),
            F::Write | F::Cas => {}
        }
        let at = self.open.partition_point(|other| self.call(*other).ret <= call.ret);
        self.open.insert(at, entry);
        for configuration in self.layer.iter_mut() {
            let same = configuration.value == call.value;
            match call.f {
                F::Read if same => configuration.done.set(slot),
                F::FailedCas if !same => configuration.done.set(slot),
                F::Write if same => {
                    configuration.absorbed.set(slot);
                }
                _ => {}
            }
        }
    }

    /// Processes the return of `entry` in every configuration.
    fn finish(&mut self, entry: u32) -> Result<(), GaveUp> {
        let slot = self.slot(entry);
        let mut classes = self.classes;
        classes.cas.clear(slot);
        classes.reads.clear(slot);
        classes.writes.clear(slot);
        if self.layer.iter().all(|configuration| configuration.done.has(slot)) {
            for configuration in self.layer.iter_mut() {
                configuration.done.clear(slot);
                configuration.absorbed.clear(slot);
            }
        } else {
            let layer = std::mem::replace(&mut self.layer, ReservedVec::new(self.budget));
            let mut out = Layer::new(slot, classes, self.budget);
            let mut seen = Visited::new(self.budget);
            for configuration in layer.iter() {
                self.continue_from(configuration, entry, &mut out, &mut seen)?;
            }
            drop(seen);
            self.layer = layer;
            self.layer.clear();
            out.drain_into(&mut self.layer).map_err(GaveUp::Budget)?;
        }
        self.classes = classes;
        self.open.retain(|other| *other != entry);
        Ok(())
    }

    /// Adds to `out` every way to extend `configuration` until `entry` is linearized.
    fn continue_from(
        &mut self,
        configuration: &Configuration<N>,
        entry: u32,
        out: &mut Layer<N>,
        seen: &mut Visited<Configuration<N>, ()>,
    ) -> Result<(), GaveUp> {
        let slot = self.slot(entry);
        let is_write = self.call(entry).f == F::Write;
        if configuration.done.has(slot) {
            return self.put(out, *configuration);
        }
        if is_write && configuration.absorbed.has(slot) {
            let needed = self.is_awaited(configuration, entry);
            // Absorbing the last write of a value would strand the operations that require it.
            if !needed || self.has_other_writer(configuration, self.call(entry).value, entry) {
                self.put(out, *configuration)?;
            }
            if !needed && !self.is_explicit_useful(configuration, entry) {
                return Ok(());
            }
        }
        let mut pending = vec![*configuration];
        while let Some(from) = pending.pop() {
            for at in 0..self.open.len() {
                if self.pace.work(self.open.len()) {
                    self.pace.poll()?;
                }
                let Some(step) = self.step(&from, at, entry) else { continue };
                self.nodes += 1;
                self.pace.visit(self.nodes)?;
                let to = step.to;
                if to.done.has(slot) {
                    self.put(out, to)?;
                    continue;
                }
                if is_write && to.absorbed.has(slot) && !step.optional {
                    self.put(out, to)?;
                }
                if (!step.write || step.useful) && seen.entry(to).map_err(GaveUp::Budget)?.1 {
                    pending.push(to);
                }
            }
        }
        Ok(())
    }

    /// Puts a configuration into the next layer.
    fn put(&mut self, out: &mut Layer<N>, new: Configuration<N>) -> Result<(), GaveUp> {
        let compared = out.insert(new).map_err(GaveUp::Budget)?;
        if self.pace.work(4 * compared) { self.pace.poll() } else { Ok(()) }
    }

    /// Whether a definite operation requires the value of `write` and the register does not hold
    /// it.
    fn is_awaited(&self, configuration: &Configuration<N>, write: u32) -> bool {
        let value = self.call(write).value;
        configuration.value != value
            && (self.future.observers[value as usize] > 0
                || self.undone(configuration).any(|other| {
                    let call = self.call(other);
                    other != write && !call.is_optional() && call.observed() == Some(value)
                }))
    }

    fn has_other_writer(&self, configuration: &Configuration<N>, value: u32, except: u32) -> bool {
        self.future.writers[value as usize] > 0
            || self
                .undone(configuration)
                .any(|other| other != except && self.call(other).written() == Some(value))
    }

    /// Whether linearizing an absorbable write explicitly could still help: by enabling an optional
    /// cas, absorbing other writes, or justifying a failed cas.
    fn is_explicit_useful(&self, configuration: &Configuration<N>, write: u32) -> bool {
        let value = self.call(write).value;
        let is_missed = |value: u32| self.future.misses[value as usize] > 0;
        configuration.value == value
            || self.future.optional_cas[value as usize] > 0
            || is_missed(configuration.value)
            || self.undone(configuration).filter(|other| *other != write).any(|other| {
                let call = self.call(other);
                if call.written().is_some_and(is_missed) {
                    return true;
                }
                match call.f {
                    F::FailedCas => true,
                    F::Cas => call.is_optional() && call.value == value,
                    F::Write => {
                        !call.is_optional() && !configuration.absorbed.has(self.slot(other))
                    }
                    F::Read => false,
                }
            })
    }

    /// The pending operations that are not yet linearized.
    fn undone<'s>(&'s self, configuration: &'s Configuration<N>) -> impl Iterator<Item = u32> + 's {
        self.open.iter().copied().filter(|open| !configuration.done.has(self.slot(*open)))
    }

    /// Linearizes the pending operation at index `at`. Returns `None` if that is illegal or pruned.
    fn step(&self, from: &Configuration<N>, at: usize, returning: u32) -> Option<Step<N>> {
        let entry = self.open[at];
        let (call, slot) = (self.call(entry), self.slot(entry));
        if from.done.has(slot) {
            return None;
        }
        let value = match call.f {
            F::Write => call.value,
            F::Cas if call.value == from.value => call.new,
            _ => return None,
        };
        let write = call.f == F::Write;
        if value == from.value {
            // Rewriting the current value is useful only if it absorbs other writes.
            let mut hiding = self.classes.writes.without(&from.done).without(&from.absorbed);
            hiding.clear(slot);
            let hides = !hiding.is_empty();
            if call.is_optional() || entry != returning && !hides {
                return None;
            }
        }
        let twin = self.open[..at]
            .iter()
            .any(|other| self.same(*other, entry) && !from.done.has(self.slot(*other)));
        if twin || value != from.value && self.loses_required_state(from, entry) {
            return None;
        }
        let mut to = Configuration { value, ..*from };
        to.done.set(slot);
        if write {
            to.absorbed = to.absorbed.or(&self.classes.writes);
        }
        let mut useful = false;
        for &other in &self.open {
            let (that, slot) = (self.call(other), self.slot(other));
            if to.done.has(slot) {
                continue;
            }
            match that.f {
                F::Read if that.value == value => {
                    to.done.set(slot);
                    useful = true;
                }
                F::FailedCas if that.value != value => {
                    to.done.set(slot);
                    useful = true;
                }
                F::Cas if that.value == value => useful = true,
                F::Write if that.value == value && !that.is_optional() => to.absorbed.set(slot),
                _ => {}
            }
        }
        Some(Step { to, write, optional: write && call.is_optional(), useful })
    }

    /// Whether `entry` irreversibly overwrites a value that a definite operation still requires.
    fn loses_required_state(&self, from: &Configuration<N>, entry: u32) -> bool {
        let value = from.value;
        let needed = self.future.observers[value as usize] > 0
            || self.undone(from).any(|other| {
                let call = self.call(other);
                other != entry && !call.is_optional() && call.observed() == Some(value)
            });
        needed && !self.has_other_writer(from, value, entry)
    }
}

/// A step from one configuration to another.
struct Step<const N: usize> {
    to: Configuration<N>,
    /// Whether the operation is a write.
    write: bool,
    /// Whether the operation is an optional write.
    optional: bool,
    /// Whether a pending operation observes the new value.
    useful: bool,
}
