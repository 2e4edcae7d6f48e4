//! Finds local violations in histories that are too hard to search from the start.
//!
//! For each operation, a short window that ends with it is searched from an unknown state. Only a
//! few operations of the window stay definite; the rest are weakened as far as possible, which
//! keeps the search small under any concurrency. The method can refute a history but never accept
//! one (`PROOFS.md`, "Local refutation").

use std::collections::BTreeMap;
use std::iter::successors;

use super::minimize::drop_dispensable;
use crate::linearizable::NEVER;
use crate::linearizable::search::automaton::{Automaton, Entry};
use crate::linearizable::search::dfs::{SearchOutcome, search};
use crate::linearizable::search::limits::{GaveUp, Limits};
use crate::linearizable::subhistory::{Draft, Start, Weakened};
use crate::{Budget, Exhausted};

/// The window lengths to try, as numbers of consecutive, non-overlapping operations.
const LENGTHS: [usize; 3] = [2, 4, 8];

/// The maximum number of configurations per window.
const NODES_PER_WINDOW: u64 = 2_000;

/// Returns the first of the shortest windows that a bounded search proves non-linearizable.
pub(crate) fn find_illegal_window(
    automaton: &mut dyn Automaton,
    entries: &[Entry],
    budget: &Budget,
) -> Result<Option<Draft>, Exhausted> {
    let Some(unknown) = automaton.unknown_state() else { return Ok(None) };
    let _memory = budget.hold(2 * size_of_val(entries) as u64)?;
    let windows = Windows::new(automaton, entries, budget);
    let limits = Limits { budget, nodes_max: NODES_PER_WINDOW, cancelled: None };
    let mut refute = |chain: &[usize], copies| {
        let window = windows.around(automaton, chain, copies);
        match search(automaton, unknown, &window.entries(), limits).outcome {
            SearchOutcome::Illegal { .. } => Ok(Some(window)),
            SearchOutcome::GaveUp { why: GaveUp::Budget(exhausted), .. } => Err(exhausted),
            SearchOutcome::Legal | SearchOutcome::GaveUp { .. } => Ok(None),
        }
    };
    let predecessor =
        |&at: &usize| entries[..at].iter().rposition(|other| other.ret < entries[at].inv);
    for length in LENGTHS {
        for last in (0..entries.len()).filter(|&at| !entries[at].is_optional()) {
            let chain: Vec<usize> = successors(Some(last), predecessor).take(length).collect();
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
    entries: &'a [Entry],
    /// For each entry, the latest return of a definite entry up to and including it.
    latest_return: Vec<u32>,
    /// The optional entries, grouped by relaxed kind.
    optional: BTreeMap<u32, Vec<usize>>,
    budget: &'a Budget,
}

impl<'a> Windows<'a> {
    fn new(automaton: &dyn Automaton, entries: &'a [Entry], budget: &'a Budget) -> Self {
        let mut optional: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
        let (mut latest, mut latest_return) = (0, Vec::with_capacity(entries.len()));
        for (at, entry) in entries.iter().enumerate() {
            if entry.is_optional() {
                let kind = automaton.relaxed(entry.kind).unwrap_or(entry.kind);
                optional.entry(kind).or_default().push(at);
            } else {
                latest = entry.ret.max(latest);
            }
            latest_return.push(latest);
        }
        Self { entries, latest_return, optional, budget }
    }

    /// The window spanned by `chain` (latest first), with at most `copies` indeterminate operations
    /// of each kind. The chain stays definite, and so do the operations inside the window that
    /// require or produce the state that its latest operation requires.
    fn around(&self, automaton: &dyn Automaton, chain: &[usize], copies: usize) -> Draft {
        let entries = self.entries;
        let (first, last) = (entries[chain[chain.len() - 1]], entries[chain[0]]);
        let focus = automaton.properties(last.kind).requires;
        let weaken = |at: usize| {
            let mut entry = entries[at];
            let properties = automaton.properties(entry.kind);
            let is_inside = first.inv <= entry.inv && entry.ret <= last.ret;
            let is_related =
                focus.is_some() && [properties.requires, properties.produces].contains(&focus);
            if !(chain.contains(&at) || is_inside && is_related) {
                if properties.read_only {
                    return None;
                }
                let kind = automaton.relaxed(entry.kind).unwrap_or(entry.kind);
                entry = Entry { kind, inv: entry.inv.max(first.inv), ret: NEVER };
            }
            Some(Weakened { of: at as u32, entry })
        };
        let from = self.latest_return.partition_point(|&ret| ret < first.inv);
        let to = entries.partition_point(|entry| entry.inv < last.ret);
        let definite = (from..to).filter(|&at| (first.inv..NEVER).contains(&entries[at].ret));
        let optional = self.optional.values().flat_map(|same| same.iter().copied().take(copies));
        let overlapping = definite.chain(optional.filter(|&at| at < to));
        let mut kept: Vec<Weakened> = overlapping.filter_map(weaken).collect();
        kept.sort_unstable_by_key(|kept| kept.of);
        drop_dispensable(automaton, &mut kept, |kept| kept.entry, self.budget);
        Draft { begin: Start::Unknown(first.inv), until: last.ret, kept }
    }
}
