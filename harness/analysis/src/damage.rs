//! Decides which findings can follow from damage that a fault did to the store's files.
//!
//! Those count against [`Guarantee::Damage`] too, and are waived with it. One run cannot prove the
//! cause, so the rule goes by time. A validation's follow-ups show whether the damage is needed.

use deposed_checkers::{AnomalyKind, Guarantee};
use deposed_core::{DamageOutcome, damages_data};
use deposed_history::{History, Injection, Outcome};

use crate::{Finding, Interval, Run, Status};

/// Relates a finding to the latest damage from which all its occurrences can follow, if any.
pub(crate) fn attribute(finding: &mut Finding<'_>, run: &Run<'_>, faults: &[Injection]) {
    // A crash on the damaged node has its excuse, and one elsewhere is known by its message.
    if finding.status != Status::Violation || finding.guarantees.contains(&Guarantee::NoCrash) {
        return;
    }
    let reaches = faults.iter().filter_map(|it| Some((it, reach(it, finding.kind, run.history)?)));
    let reaches = Vec::from_iter(reaches);
    let cause = |span: &Interval| {
        reaches.iter().rfind(|(_, reach)| reach.from <= span.to && span.from <= reach.to)
    };
    // Only some lost writes have a witness, but all have the time of their acknowledgement.
    let losses = finding.times.iter().filter(|_| finding.is_loss());
    let losses = losses.map(|&from| Interval { from, to: u64::MAX });
    let mut spans = finding.spans.iter().copied().chain(losses);
    let Some((injection, _)) = finding.spans.first().and_then(cause) else { return };
    if !spans.all(|span| cause(&span).is_some()) {
        return;
    }
    finding.damage = Some(injection.id);
    if !finding.guarantees.contains(&Guarantee::Damage) {
        finding.guarantees.push(Guarantee::Damage);
    }
    if run.plan.system.guarantees.waives(Guarantee::Damage) {
        finding.status = Status::Waived("damage");
    }
}

/// Returns the time in which an injection can show as an anomaly of this kind. `None` if it damaged
/// nothing, or the store gave up before it had served anyone.
fn reach(injection: &Injection, kind: &AnomalyKind, history: &History) -> Option<Interval> {
    if !damages_data(injection) {
        return None;
    }
    let active = Interval::of_fault(injection);
    let outcomes =
        Vec::from_iter(injection.nodes.iter().map(|it| DamageOutcome::of(injection, it)));
    let is_refusal = |outcome: &Option<DamageOutcome>| {
        matches!(outcome, Some(DamageOutcome::Refused | DamageOutcome::Untried))
    };
    if outcomes.iter().all(is_refusal) && !has_served(injection, history) {
        return None;
    }
    // Wrong contents stay until someone looks at them.
    let is_about_contents = *kind == AnomalyKind::ReadOfUnwrittenValue
        || *kind == AnomalyKind::Transactional("garbage-read")
        || matches!(kind.guarantees()[0], Guarantee::Integrity | Guarantee::Convergence);
    let has_ended = outcomes.iter().all(|it| it.is_some_and(DamageOutcome::ends_damage));
    Some(if is_about_contents || !has_ended { Interval { to: u64::MAX, ..active } } else { active })
}

/// Returns whether a client of a node succeeded while that ran on the damage.
fn has_served(injection: &Injection, history: &History) -> bool {
    let Some((from, to)) = injection.applied.zip(injection.heal) else { return false };
    history.calls().iter().filter(|call| call.outcome() == Outcome::Ok).any(|call| {
        let node = history.op(call.invocation()).node();
        (from.position..to.position).contains(&call.invocation())
            && injection.nodes.iter().any(|name| Some(&**name) == node)
    })
}

#[cfg(test)]
mod tests {
    use deposed_checkers::{Analysis, Anomaly, Verdict};

    use super::*;
    use crate::script::{NO_CRASHES, history};
    use crate::{Assessment, Check, RunRecord, Standing};

    /// Assesses a run whose only read through `n2` is an anomaly. Returns whether the verdict is
    /// `invalid`, and the standing of the guarantee about damage.
    fn assess(script: &str, kind: AnomalyKind, setting: &str) -> (bool, &'static str) {
        let (history, mut plan) = (history(script), deposed_core::plan::Plan::default());
        plan.system.guarantees.apply(setting).unwrap();
        let reads = history.calls().iter().map(|call| call.invocation());
        let witness = reads.filter(|&at| history.op(at).node() == Some("n2")).collect();
        let (summary, sentences, edges) = Default::default();
        let anomaly = Anomaly { kind, key: None, summary, sentences, witness, edges };
        let analysis = Analysis::from_findings("workload", "", vec![anomaly], vec![]);
        let (checks, record) = (&[Check { analysis, elapsed_ms: 0 }], &RunRecord::default());
        let run = Run { plan: &plan, record, history: &history, crashes: &NO_CRASHES, checks };
        let assessment = Assessment::new(run);
        let row = assessment.guarantees.iter().find(|row| row.guarantee == Guarantee::Damage);
        let standing = row.map(|row| &row.standing);
        (assessment.verdict() == Verdict::Invalid, standing.map_or("", Standing::as_str))
    }

    #[test]
    fn only_what_can_follow_from_damage_counts_against_it_and_is_waived_with_it() {
        use AnomalyKind::{StaleRead, UnexpectedElement};
        for (script, kind, follows) in [
            ("corrupt:n1 ok:n2 reverted:n1", StaleRead, true),
            ("corrupt:n1 kept:n1 ok:n2", StaleRead, true),
            ("corrupt:n1 caught-up:n1 ok:n2", UnexpectedElement, true),
            ("corrupt:n1 ok:n1 refused:n1 ok:n2", UnexpectedElement, true),
            ("corrupt:n1 refused:n1 ok:n2", UnexpectedElement, false),
            ("corrupt:n1 caught-up:n1 ok:n2", StaleRead, false),
            ("ok:n2 corrupt:n1 kept:n1 ok:n1", UnexpectedElement, false),
        ] {
            let standing = if follows { "violated" } else { "held" };
            assert_eq!(assess(script, kind.clone(), "damage=true"), (true, standing), "{script}");
            assert_eq!(assess(script, kind, "damage=false"), (!follows, "waived"), "{script}");
        }
    }
}
