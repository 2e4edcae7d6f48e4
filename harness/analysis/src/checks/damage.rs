//! Checks for values that clients could not parse, and for damage that a store failed to repair.

use deposed_checkers::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, Guarantee, Undecided, introduction,
};
use deposed_core::{DamageOutcome, GARBLED};
use deposed_history::{Call, Effect, History, Injection, injections};

use crate::Interval;

/// At most this many values are listed; all are counted.
const LISTED_MAX: usize = 16;

/// The checker for `garbled-value`. No other checker sees such a value, since its operation failed.
pub(super) struct GarbledValues;

impl GarbledValues {
    /// Returns the calls whose clients reported such a value, each with the client's words.
    pub(super) fn reports(history: &History) -> impl Iterator<Item = (&Call, &str)> {
        history.calls().iter().filter_map(|call| {
            Some((call, history.op(call.completion()?).error().as_str()?.strip_prefix(GARBLED)?))
        })
    }
}

impl Checker for GarbledValues {
    fn name(&self) -> &str {
        "garbled-values"
    }

    fn check(&self, history: &History, _: &Budget) -> Analysis {
        let anomaly = |(call, value): (&Call, &str)| {
            let op = history.op(call.invocation());
            let did = format!("tried to {} through {}", op.f(), op.node().unwrap_or("a node"));
            Anomaly {
                kind: AnomalyKind::GarbledValue,
                key: None,
                summary: format!("the store returned a value that nobody wrote: {value}"),
                sentences: vec![
                    introduction(history, 1, call.invocation(), &did),
                    "Its client could not parse the value in the store's reply.".into(),
                ],
                witness: vec![call.invocation()],
                edges: Vec::new(),
            }
        };
        let anomalies = Self::reports(history).take(LISTED_MAX).map(anomaly).collect();
        let summary = "clients could not parse some values";
        Analysis {
            anomaly_count: Self::reports(history).count() as u64,
            ..Analysis::from_findings(self.name(), summary, anomalies, Vec::new())
        }
        .about(Guarantee::Integrity)
    }
}

/// The checker for `damage-not-repaired`, for a system that declares `repairs_damage`.
pub(super) struct Repairs;

impl Checker for Repairs {
    fn name(&self) -> &str {
        "repairs"
    }

    fn check(&self, history: &History, _: &Budget) -> Analysis {
        let mut faults = injections(history);
        faults.retain(|fault| fault.effect() != Effect::Skipped);
        let (mut anomalies, mut undecided) = (Vec::new(), Vec::new());
        for damage in &faults {
            let is_refused =
                |node: &&String| DamageOutcome::of(damage, node) == Some(DamageOutcome::Refused);
            let Some(node) = damage.nodes.iter().find(is_refused) else { continue };
            let summary = format!("{node} did not serve again after {}", damage.fault);
            // A node may well be unable to start while it is cut off or its peers are down.
            let disturbs = |other: &&Injection| {
                other.nodes != damage.nodes
                    && Interval::of_fault(other).overlaps(Interval::of_fault(damage))
            };
            match faults.iter().find(disturbs) {
                Some(other) => undecided.push(Undecided {
                    key: None,
                    window: (damage.begin.position, history.last_position()),
                    reason: format!("{summary}, but {} may have kept it from that", other.fault),
                    known: None,
                }),
                None => anomalies.push(Anomaly {
                    kind: AnomalyKind::DamageNotRepaired,
                    key: None,
                    summary,
                    sentences: vec![
                        "It exited or was not ready, with no fault on any other node.".into(),
                        "The system declares that it repairs damage.".into(),
                    ],
                    witness: Vec::new(),
                    edges: Vec::new(),
                }),
            }
        }
        let summary = format!("{} refusals of damaged data", anomalies.len() + undecided.len());
        Analysis::from_findings(self.name(), summary, anomalies, undecided).about(Guarantee::Damage)
    }
}

#[cfg(test)]
mod tests {
    use deposed_checkers::Verdict;

    use super::*;
    use crate::script::history;

    #[test]
    fn a_store_that_promises_repair_may_not_refuse_damage() {
        for (script, expected) in [
            ("corrupt:n1 caught-up:n1", Verdict::Valid),
            ("corrupt:n1 refused:n1", Verdict::Invalid),
            ("partition:n2 corrupt:n1 refused:n1", Verdict::Unknown),
        ] {
            assert_eq!(Repairs.check(&history(script), &Budget::unlimited()).verdict, expected);
        }
    }

    #[test]
    fn a_value_that_the_client_cannot_parse_is_an_anomaly() {
        let history = history("ok:n1 refuse:n1 garbled:n2");
        let analysis = GarbledValues.check(&history, &Budget::unlimited());
        assert_eq!((analysis.verdict, analysis.anomaly_count), (Verdict::Invalid, 1));
    }
}
