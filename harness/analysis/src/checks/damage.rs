//! Checks for values that clients could not parse, and for damage that a store ran on or failed to
//! repair.

use deposed_checkers::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, Guarantee, Undecided, introduction,
};
use deposed_core::{DamageOutcome, DigestDifference, GARBLED};
use deposed_history::{Call, History, injections};

use crate::{Excuses, Interval, Symptom};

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
            let did = format!(
                "tried to {} through {}",
                op.f(),
                crate::route::entrance_of(history, op.position())
            );
            let summary = format!("the store returned a value that nobody wrote: {value}");
            let sentences = vec![
                introduction(history, 1, call.invocation(), &did),
                "Its client could not parse the value in the store's reply.".into(),
            ];
            Anomaly::new(AnomalyKind::GarbledValue, summary, sentences, vec![call.invocation()])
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

/// The checker for a `digest-mismatch` that a fault saw just before it healed the damage.
pub(super) struct Differences;

impl Differences {
    pub(super) fn anomalies(history: &History) -> Vec<Anomaly> {
        let mut anomalies = Vec::new();
        for damage in injections(history) {
            for node in &damage.nodes {
                let Some(difference) = DigestDifference::of(&damage, node) else { continue };
                let DigestDifference { position, digest, peer, peer_digest } = difference;
                let summary =
                    format!("{peer} and {node} had different data at position {position}");
                let sentences = vec![
                    format!("{node} ran on the damage that {} had done.", damage.fault),
                    format!(
                        "Before that was healed, and with the clients paused, it kept reporting \
                         digest {digest}, and {peer} digest {peer_digest}."
                    ),
                    "Replicas that have applied the same changes must hold the same data.".into(),
                ];
                let witness = Vec::from_iter(damage.heal.map(|heal| heal.position));
                let kind = AnomalyKind::DigestMismatch;
                anomalies.push(Anomaly::new(kind, summary, sentences, witness));
            }
        }
        anomalies
    }
}

impl Checker for Differences {
    fn name(&self) -> &str {
        "damaged-replicas"
    }

    fn check(&self, history: &History, _: &Budget) -> Analysis {
        let summary = "a node that ran on damaged data differed from its peers";
        let analysis =
            Analysis::from_findings(self.name(), summary, Self::anomalies(history), vec![]);
        analysis.about(Guarantee::Convergence)
    }
}

/// The checker for `damage-not-repaired`, for a system that declares `repairs_damage`.
pub(super) struct Repairs(pub(super) Excuses);

impl Checker for Repairs {
    fn name(&self) -> &str {
        "repairs"
    }

    fn check(&self, history: &History, _: &Budget) -> Analysis {
        let mut anomalies = Vec::new();
        let mut undecided = Vec::new();
        for damage in &injections(history) {
            let is_refused =
                |node: &&String| DamageOutcome::of(damage, node) == Some(DamageOutcome::Refused);
            let Some(node) = damage.nodes.iter().find(is_refused) else { continue };
            let summary = format!("{node} did not serve again after {}", damage.fault);
            let mut causes = self.0.causes(Symptom::FailedJoin, None, Interval::of_fault(damage));
            match causes.find(|other| other.nodes != damage.nodes) {
                Some(other) => undecided.push(Undecided::new(
                    (damage.begin.position, history.last_position()),
                    format!("{summary}, but {} may have kept it from that", other.fault),
                )),
                None => anomalies.push(Anomaly::new(
                    AnomalyKind::DamageNotRepaired,
                    summary,
                    vec![
                        "It exited or was not ready, and no fault disturbed its peers.".into(),
                        "The system declares that it repairs damage.".into(),
                    ],
                    Vec::new(),
                )),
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
            let history = &history(script);
            let excuses = Excuses::new(&Default::default(), &Default::default(), history);
            assert_eq!(Repairs(excuses).check(history, &Budget::unlimited()).verdict, expected);
        }
    }

    #[test]
    fn a_difference_that_healing_has_removed_is_still_an_anomaly() {
        for (end, expected) in [("differed", Verdict::Invalid), ("reverted", Verdict::Valid)] {
            let history = history(&format!("corrupt:n1 {end}:n1 digest:n1 digest:n2"));
            let analysis = Differences.check(&history, &Budget::unlimited());
            assert_eq!(analysis.verdict, expected);
        }
    }

    #[test]
    fn a_value_that_the_client_cannot_parse_is_an_anomaly() {
        let history = history("ok:n1 refuse:n1 garbled:n2");
        let analysis = GarbledValues.check(&history, &Budget::unlimited());
        assert_eq!((analysis.verdict, analysis.anomaly_count), (Verdict::Invalid, 1));
    }
}
