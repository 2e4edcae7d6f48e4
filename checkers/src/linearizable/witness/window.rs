//! Finds local violations in histories that are too hard to search from the start.
//!
//! Suppose a thousand operations, many of them indeterminate, end with `write 7; write 1; read 7`,
//! and nothing else writes 7. Before the full search can reject the read, it must exhaust every
//! explanation of what came before. Yet `write 1; read 7` is illegal from *any* state.
//!
//! So for each operation, a short window that ends with it is searched from an unknown state. Only
//! a few operations of the window stay definite; the rest are weakened as far as possible, which
//! keeps the search small under any concurrency. The method can refute a history but never accept
//! one (`PROOFS.md`, W8).

use std::collections::BTreeMap;
use std::iter::successors;

use super::Start;
use super::draft::{Draft, Weakened};
use super::minimize::drop_dispensable;
use crate::linearizable::search::automaton::{Automaton, Entries, Entry, EntryId, KindId};
use crate::linearizable::search::dfs::{SearchOutcome, search};
use crate::linearizable::search::effort::{GaveUp, Limits};
use crate::linearizable::time::Time;
use crate::{Budget, Exhausted};

/// The window lengths to try, as numbers of consecutive, non-overlapping operations.
const LENGTHS: [usize; 3] = [2, 4, 8];

/// The maximum number of configurations per window.
const NODES_PER_WINDOW: u64 = 2_000;

/// Returns the first of the shortest windows that a bounded search proves non-linearizable.
pub(crate) fn find_illegal_window(
    automaton: &mut dyn Automaton,
    entries: &Entries,
    budget: &Budget,
) -> Result<Option<Draft>, Exhausted> {
    let Some(unknown) = automaton.unknown_state() else { return Ok(None) };
    let windows = Windows::new(automaton, entries, budget);
    let limits = Limits { budget, nodes_max: NODES_PER_WINDOW };
    let mut refute = |chain: &[EntryId], copies| {
        let window = windows.around(automaton, chain, copies);
        match search(automaton, unknown, &window.entries(), limits).outcome {
            SearchOutcome::Illegal { .. } => Ok(Some(window)),
            SearchOutcome::GaveUp { why: GaveUp::Budget(exhausted), .. } => Err(exhausted),
            SearchOutcome::Legal | SearchOutcome::GaveUp { .. } => Ok(None),
        }
    };
    let predecessor = |&op: &EntryId| {
        EntryId::range(op.index()).rfind(|&other| entries[other].returned < entries[op].invoked)
    };
    for length in LENGTHS {
        for last in entries.indices().filter(|&op| !entries[op].is_optional()) {
            let chain: Vec<EntryId> = successors(Some(last), predecessor).take(length).collect();
            // A few copies of each indeterminate operation explain most windows cheaply. Omitting
            // the others is not a weakening, so a violation must be confirmed with all of them.
            if refute(&chain, length)?.is_some()
                && let Some(window) = refute(&chain, usize::MAX)?
            {
                return Ok(Some(window));
            }
        }
    }
    Ok(None)
}

/// An index for finding the operations that overlap a window.
struct Windows<'a> {
    entries: &'a Entries,
    /// For each entry, the latest return of a definite entry up to and including it.
    latest_return: Vec<Time>,
    /// The optional entries, grouped by relaxed kind.
    optional: BTreeMap<KindId, Vec<EntryId>>,
    budget: &'a Budget,
}

impl<'a> Windows<'a> {
    fn new(automaton: &dyn Automaton, entries: &'a Entries, budget: &'a Budget) -> Self {
        let mut optional: BTreeMap<KindId, Vec<EntryId>> = BTreeMap::new();
        let mut latest = Time::START;
        let mut latest_return = Vec::with_capacity(entries.len());
        for (id, entry) in entries.iter_enumerated() {
            if entry.is_optional() {
                let kind = automaton.relaxed(entry.kind).unwrap_or(entry.kind);
                optional.entry(kind).or_default().push(id);
            } else {
                latest = entry.returned.max(latest);
            }
            latest_return.push(latest);
        }
        Self { entries, latest_return, optional, budget }
    }

    /// The window spanned by `chain` (latest first), with at most `copies` indeterminate operations
    /// of each kind. The chain stays definite, and so do the operations inside the window that
    /// require or produce the state that its latest operation requires.
    fn around(&self, automaton: &dyn Automaton, chain: &[EntryId], copies: usize) -> Draft {
        let entries = self.entries;
        let from = entries[chain[chain.len() - 1]].invoked;
        let until = entries[chain[0]].returned;
        let focus = automaton.properties(entries[chain[0]].kind).requires;
        let weaken = |original: EntryId| {
            let entry = entries[original];
            let properties = automaton.properties(entry.kind);
            let is_inside = from <= entry.invoked && entry.returned <= until;
            let is_related =
                focus.is_some() && [properties.requires, properties.produces].contains(&focus);
            if chain.contains(&original) || is_inside && is_related {
                return Some(Weakened { original, entry });
            }
            let kind = automaton.relaxed(entry.kind).unwrap_or(entry.kind);
            let entry = Entry { kind, invoked: entry.invoked.max(from), returned: Time::NEVER };
            (!properties.read_only).then_some(Weakened { original, entry })
        };
        let over = self.latest_return.partition_point(|&returned| returned < from);
        let begun = entries.raw.partition_point(|entry| entry.invoked < until);
        let definite = (over..begun).map(EntryId::new);
        let definite = definite.filter(|&op| (from..Time::NEVER).contains(&entries[op].returned));
        let optional = self.optional.values().flat_map(|same| same.iter().copied().take(copies));
        let overlapping = definite.chain(optional.filter(|op| op.index() < begun));
        let mut ops: Vec<Weakened> = overlapping.filter_map(weaken).collect();
        ops.sort_unstable_by_key(|op| op.original);
        drop_dispensable(automaton, &mut ops, |op| op.entry, self.budget);
        Draft { start: Start::Unknown(from), until, ops }
    }
}
