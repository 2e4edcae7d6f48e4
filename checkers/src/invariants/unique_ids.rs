//! The unique id checker. It remembers the first operation to return each id: of the results 7, 8
//! and 7, the third is a `duplicate-id`, with the first as the rest of its witness.

use deposed_history::{History, Position, ValueRef};

use super::{ByValue, LISTED_MAX, successes, untested, verify};
use crate::analysis::introduction;
use crate::{Analysis, Anomaly, AnomalyKind, Budget, Checker, Undecided};

/// Checks that no two `generate` operations return the same id.
#[derive(Debug, Clone, Copy, Default)]
pub struct UniqueIds;

impl Checker for UniqueIds {
    fn name(&self) -> &str {
        "unique-ids"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let mut first: ByValue<'_, Position> = ByValue::default();
        let mut anomalies = Vec::new();
        let mut duplicated = 0u64;
        let mut acknowledged = 0u64;
        // The first successful operation that returned no id, and the number of them.
        let mut without_id: Option<(Position, u64)> = None;
        for (invocation, completion) in successes(history, "generate") {
            let id = history.op(completion).value();
            if id.is_nil() {
                without_id.get_or_insert((invocation, 0)).1 += 1;
                continue;
            }
            acknowledged += 1;
            let earlier = *first.entry(id).or_insert(invocation);
            if earlier != invocation {
                duplicated += 1;
                if anomalies.len() < LISTED_MAX {
                    anomalies.push(explain(history, id, earlier, invocation));
                }
            }
        }
        let mut undecided: Vec<Undecided> = untested(history, "generate").into_iter().collect();
        undecided.extend(without_id.map(|(first, count)| {
            let reason = format!(
                "{count} operations succeeded without returning an id; the first is op {}",
                history.op(first).index()
            );
            Undecided::since(history, first, reason)
        }));
        let summary = format!("{acknowledged} ids, {duplicated} of them handed out before");
        Analysis::from_findings(self.name(), summary, anomalies, undecided)
            .counting(duplicated)
            .verified(history, budget, |anomaly| verify::duplicate_id(history, anomaly))
    }
}

fn explain(history: &History, id: ValueRef<'_>, earlier: Position, later: Position) -> Anomaly {
    let a = history.op(earlier).process();
    let b = history.op(later).process();
    let summary = format!("the id {id} was handed out to process {a} and again to process {b}");
    let sentences = vec![
        introduction(history, 1, earlier, &format!("was given the id {id}")),
        introduction(history, 2, later, &format!("was given the id {id}")),
        "An id is handed out once: a contradiction.".into(),
    ];
    Anomaly::new(AnomalyKind::DuplicateId, summary, sentences, vec![earlier, later])
}
