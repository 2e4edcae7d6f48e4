//! Assigns a standard anomaly to a violation found by search, where one certainly applies.
//!
//! A name is an assertion about the whole history, not only about the witness. A read of 1 that cannot
//! be linearized is called stale only if some write of another value began after *every* earlier
//! write of 1 had returned, and itself returned before the read began.

use crate::AnomalyKind;
use crate::linearizable::search::automaton::{
    Automaton, Entries, Entry, EntryId, Properties, StateId,
};

/// Classifies the violation in which `stuck` cannot be linearized. `entries` is the whole history,
/// and `fork` is the model's anomaly for consuming a state twice.
pub(crate) fn classify(
    automaton: &mut dyn Automaton,
    entries: &Entries,
    stuck: EntryId,
    fork: Option<AnomalyKind>,
) -> AnomalyKind {
    let mut changes = Vec::from_iter(entries.iter().map(|entry| automaton.properties(entry.kind)));
    changes.retain(|properties| !properties.read_only);
    let stuck = &entries[stuck];
    if changes.iter().all(|change| change.produces.is_some()) {
        let object = Overwritten { automaton, entries };
        return object.classify(stuck, fork).unwrap_or(AnomalyKind::NotLinearizable);
    }
    if changes.iter().all(|change| change.grows) && misses_an_addition(automaton, entries, stuck) {
        return AnomalyKind::StaleRead;
    }
    AnomalyKind::NotLinearizable
}

/// The history of an object such as a register or a lock, where every change sets a fixed state.
struct Overwritten<'a> {
    automaton: &'a dyn Automaton,
    entries: &'a Entries,
}

impl Overwritten<'_> {
    fn classify(&self, stuck: &Entry, fork: Option<AnomalyKind>) -> Option<AnomalyKind> {
        let needed = self.properties(stuck).requires?;
        let is_read = self.properties(stuck).read_only;
        let is_initial = needed == StateId::INITIAL;
        let mut writers = Vec::from_iter(self.entries.iter());
        writers.retain(|entry| self.written(entry) == Some(needed));

        // A cas observes the value too.
        let observes = is_read || self.automaton.relaxed(stuck.kind).is_some();
        if observes && !is_initial && writers.is_empty() {
            return Some(AnomalyKind::ReadOfUnwrittenValue);
        }
        if !is_read {
            let occurrences = writers.len() + usize::from(is_initial);
            let is_fork = occurrences == 1 && self.consumers(needed) > 1;
            return if is_fork { fork } else { None };
        }

        writers.retain(|writer| writer.invoked < stuck.returned);
        if !is_initial && writers.is_empty() {
            return Some(AnomalyKind::FutureRead);
        }
        let is_overwritten = self.entries.iter().any(|entry| {
            entry.returned < stuck.invoked
                && self.replaces(entry, needed)
                && writers.iter().all(|writer| writer.returned < entry.invoked)
        });
        is_overwritten.then_some(AnomalyKind::StaleRead)
    }

    /// Counts the operations that certainly found a state and left another.
    fn consumers(&self, state: StateId) -> usize {
        let consumes = |entry: &&Entry| {
            !entry.is_optional()
                && self.properties(entry).requires == Some(state)
                && self.replaces(entry, state)
        };
        self.entries.iter().filter(consumes).count()
    }

    fn replaces(&self, entry: &Entry, state: StateId) -> bool {
        self.written(entry).is_some_and(|written| written != state)
    }

    /// Returns the state that an operation sets, unless it is a read.
    fn written(&self, entry: &Entry) -> Option<StateId> {
        let properties = self.properties(entry);
        if properties.read_only { None } else { properties.produces }
    }

    fn properties(&self, entry: &Entry) -> Properties {
        self.automaton.properties(entry.kind)
    }
}

/// Returns whether `stuck` is a read of a grow-only object that lacks something added before it began.
fn misses_an_addition(automaton: &mut dyn Automaton, entries: &Entries, stuck: &Entry) -> bool {
    let Some(unknown) = automaton.unknown_state() else { return false };
    if !automaton.properties(stuck.kind).read_only {
        return false;
    }
    for earlier in entries.iter().filter(|entry| entry.returned < stuck.invoked) {
        if !automaton.properties(earlier.kind).read_only
            && let Some(with_addition) = automaton.step(unknown, earlier.kind)
            && automaton.rules_out(with_addition, stuck.kind)
        {
            return true;
        }
    }
    false
}
