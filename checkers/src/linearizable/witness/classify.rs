//! Assigns a standard anomaly to a violation found by search, where one certainly applies.
//!
//! A name is a claim about the whole history, not only about the witness. A read of 1 that cannot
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
    let all_changes = |holds: fn(Properties) -> bool| {
        let mut all = entries.iter().map(|entry| automaton.properties(entry.kind));
        all.all(|properties| properties.read_only || holds(properties))
    };
    let kind = if all_changes(|properties| properties.produces.is_some()) {
        among_overwrites(automaton, entries, &entries[stuck], fork)
    } else if all_changes(|properties| properties.grows) {
        misses_an_addition(automaton, entries, &entries[stuck]).then_some(AnomalyKind::StaleRead)
    } else {
        None
    };
    kind.unwrap_or(AnomalyKind::NotLinearizable)
}

/// Classifies a violation on an object such as a register or a lock, where every change sets a
/// fixed state.
fn among_overwrites(
    automaton: &dyn Automaton,
    entries: &Entries,
    stuck: &Entry,
    fork: Option<AnomalyKind>,
) -> Option<AnomalyKind> {
    let properties = |entry: &Entry| automaton.properties(entry.kind);
    let needed = properties(stuck).requires?;
    let is_read = properties(stuck).read_only;
    let is_initial = needed == StateId::INITIAL;
    let written =
        |entry: &Entry| properties(entry).produces.filter(|_| !properties(entry).read_only);
    let replaces = |entry: &Entry| written(entry).is_some_and(|state| state != needed);
    let mut writers: Vec<&Entry> =
        entries.iter().filter(|entry| written(entry) == Some(needed)).collect();
    // A cas observes the value too.
    let observes = is_read || automaton.relaxed(stuck.kind).is_some();
    if observes && !is_initial && writers.is_empty() {
        return Some(AnomalyKind::ReadOfUnwrittenValue);
    }
    if !is_read {
        let consumes = |entry: &&Entry| {
            !entry.is_optional() && properties(entry).requires == Some(needed) && replaces(entry)
        };
        let occurred_once = writers.len() + usize::from(is_initial) == 1;
        return fork.filter(|_| occurred_once && entries.iter().filter(consumes).count() > 1);
    }
    writers.retain(|writer| writer.invoked < stuck.returned);
    if !is_initial && writers.is_empty() {
        return Some(AnomalyKind::FutureRead);
    }
    let overwrote = |entry: &Entry| {
        entry.returned < stuck.invoked
            && replaces(entry)
            && writers.iter().all(|writer| writer.returned < entry.invoked)
    };
    entries.iter().any(overwrote).then_some(AnomalyKind::StaleRead)
}

/// Whether `stuck` is a read of a grow-only object that lacks something added before it began.
fn misses_an_addition(automaton: &mut dyn Automaton, entries: &Entries, stuck: &Entry) -> bool {
    let Some(unknown) = automaton.unknown_state() else { return false };
    automaton.properties(stuck.kind).read_only
        && entries.iter().filter(|entry| entry.returned < stuck.invoked).any(|entry| {
            !automaton.properties(entry.kind).read_only
                && (automaton.step(unknown, entry.kind))
                    .is_some_and(|with_it| automaton.rules_out(with_it, stuck.kind))
        })
}
