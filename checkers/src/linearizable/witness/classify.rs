//! Assigns a standard anomaly name to a violation found by search, where one certainly applies.

use crate::linearizable::search::automaton::{Automaton, Entry, ILLEGAL, INITIAL, Properties};

/// The fallback name.
const FALLBACK: &str = "not-linearizable";

/// Names the violation in which the entry `stuck` cannot be linearized. `entries` is the whole
/// history rather than the witness, and `fork` is the model's name for consuming a state twice.
pub(crate) fn name(
    automaton: &mut dyn Automaton,
    fork: Option<&'static str>,
    entries: &[Entry],
    stuck: usize,
) -> &'static str {
    let properties: Vec<Properties> =
        entries.iter().map(|entry| automaton.properties(entry.kind)).collect();
    let all = || entries.iter().zip(&properties);
    let before = |at: usize| at != stuck && entries[at].inv < entries[stuck].ret;
    let (late, is_read) = (entries[stuck], properties[stuck].read_only);
    if properties.iter().all(|properties| properties.read_only || properties.produces.is_some()) {
        let Some(needed) = properties[stuck].requires else { return FALLBACK };
        let leads = |properties: &Properties| properties.produces.filter(|_| !properties.read_only);
        let writers: Vec<usize> =
            (0..entries.len()).filter(|&at| leads(&properties[at]) == Some(needed)).collect();
        let leaves =
            |properties: &Properties| leads(properties).is_some_and(|state| state != needed);
        // A cas observes the value too.
        let compares = is_read || automaton.relaxed(late.kind).is_some();
        if INITIAL != needed && writers.is_empty() && compares {
            return "read-of-unwritten-value";
        }
        if !is_read {
            let change = |(entry, properties): &(&Entry, &Properties)| {
                !entry.is_optional() && properties.requires == Some(needed) && leaves(properties)
            };
            let once = writers.len() + usize::from(INITIAL == needed) == 1;
            let twice = all().filter(change).count() > 1;
            return fork.filter(|_| once && twice).unwrap_or(FALLBACK);
        }
        if INITIAL != needed && !writers.iter().any(|&at| before(at)) {
            return "future-read";
        }
        let writers: Vec<Entry> =
            writers.into_iter().filter(|&at| before(at)).map(|at| entries[at]).collect();
        let overwrote = |(entry, properties): (&Entry, &Properties)| {
            entry.ret < late.inv
                && leaves(properties)
                && writers.iter().all(|writer| writer.ret < entry.inv)
        };
        return if all().any(overwrote) { "stale-read" } else { FALLBACK };
    }
    // A read of a grow-only object must include everything added before it was invoked.
    if !is_read || !properties.iter().all(|properties| properties.read_only || properties.grows) {
        return FALLBACK;
    }
    let Some(unknown_state) = automaton.unknown_state() else { return FALLBACK };
    let misses = |entry: &Entry| {
        entry.ret < late.inv
            && !automaton.properties(entry.kind).read_only
            && match automaton.step(unknown_state, entry.kind) {
                ILLEGAL => false,
                with => automaton.rules_out(with, late.kind),
            }
    };
    if entries.iter().any(misses) { "stale-read" } else { FALLBACK }
}
