//! The sentence that says what a finding breaks and what that takes.

use deposed_analysis::{FindingRecord, Signature};
use deposed_checkers::{AnomalyKind, Guarantee};
use deposed_core::scenario::{Role, Scenario, Step, Victim};
use deposed_core::{FaultFamily, FaultSpec, Target};

use super::ScorecardFinding;
use crate::text::{counted, fault, list, settings};

/// The most faults that a title names one by one.
const FAULTS_MAX: usize = 3;

impl ScorecardFinding {
    /// Words the title from the other fields: `toy loses acknowledged writes when all nodes lose power,
    /// on 3 nodes`. `scenario` is the one that shows the finding, and `family` looks up a fault by its
    /// name. Steps whose fault has none, such as a bulk load, are not named. `seen` is the finding in that run.
    pub fn word_title(
        &self,
        scenario: &Scenario,
        seen: &FindingRecord,
        family: impl Fn(&str) -> Option<FaultFamily>,
    ) -> String {
        let mut rule = scenario.victim;
        let mut clauses = Vec::new();
        let mut families = Vec::new();
        for step in scenario.steps() {
            if let Step::Victim(next) = step {
                rule = *next;
            }
            let Some(spec) = step.cause() else { continue };
            let Some(family) = family(&spec.kind) else { continue };
            clauses.push(clause(&spec, family, rule));
            families.push(family);
        }
        families.sort_unstable();
        families.dedup();
        let families = list(families.iter().map(|family| family.title()));
        let mut title = format!("{} {}", self.signature.system, failure(&self.signature));
        title += &match clauses.len() {
            0 => " without faults".into(),
            1..=FAULTS_MAX if !self.reduced => {
                format!(", seen when {}", clauses.join(" and then "))
            }
            _ if !self.reduced => format!(", seen with {families}"),
            1..=FAULTS_MAX => format!(" when {}", clauses.join(" and then ")),
            _ => format!(" after a series of {families}"),
        };
        title += &format!(", on {}", counted(self.nodes as u64, "node"));
        if self.reduced && !self.settings.is_empty() {
            title += &format!(" with {}", settings(&self.settings));
        }
        if let Some(healing) =
            seen.follows.as_ref().filter(|healing| family(&healing.fault).is_some())
        {
            title += &format!("; it showed after {}", fault::healing(healing));
        }
        if !seen.repairs.is_empty() {
            title +=
                &format!("; deposed also {}", fault::repairs_by_name(&seen.repairs, "the store"));
        }
        title
    }
}

/// Says what the store does wrong.
pub(super) fn failure(signature: &Signature) -> String {
    let phrase = match signature.guarantee() {
        Guarantee::NoCrash => match AnomalyKind::from(&*signature.anomaly) {
            AnomalyKind::CannotRestart => "cannot restart",
            AnomalyKind::OrchestratorKill => "is killed by its orchestrator",
            _ => "crashes",
        },
        // No client need have lost anything.
        Guarantee::Durability if signature.anomaly == AnomalyKind::PositionRegression.as_str() => {
            "reports a position that goes back"
        }
        Guarantee::Durability => "loses acknowledged writes",
        Guarantee::LinearizableReads => "serves stale reads",
        Guarantee::Linearizability => "is not linearizable",
        Guarantee::WritesOnce => "applies a write twice",
        Guarantee::Fifo => "delivers out of order",
        Guarantee::LogOrder => "reorders its log",
        Guarantee::Integrity => "returns data that no successful write explains",
        Guarantee::ChangeEvents => "sends watchers a wrong series of changes",
        Guarantee::Delivery => "lets consumers skip records or go back",
        Guarantee::ZombieFencing => "lets a replaced client commit",
        Guarantee::MutualExclusion => "lets two clients hold one lock",
        Guarantee::LeaseExpiry => "does not end leases on time",
        Guarantee::Fencing => "breaks fencing",
        Guarantee::OneLeader => "has two leaders at once",
        Guarantee::Convergence if signature.anomaly == AnomalyKind::StuckReplica.as_str() => {
            "does not catch up with its peers"
        }
        Guarantee::Convergence => "has replicas that disagree",
        Guarantee::Damage => "does not repair damage",
        Guarantee::Recovery => "does not recover",
        Guarantee::Progress => match AnomalyKind::from(&*signature.anomaly) {
            AnomalyKind::NoCatchUp => "does not catch up with its peers",
            AnomalyKind::NeverQuiet => "keeps working while idle",
            _ => "stops serving despite a healthy majority",
        },
        _ => return format!("shows {}", signature.anomaly),
    };
    phrase.into()
}

/// Says what one injection does: `the leader is killed after rename snapshot`.
fn clause(spec: &FaultSpec, family: FaultFamily, rule: Victim) -> String {
    let name = spec.kind.as_str();
    let trigger = spec.trigger.as_ref().map_or(String::new(), |trigger| match name {
        // These replace the call, so they strike neither before nor after it.
        "torn-write" | "failed-call" => {
            format!(" at {} {}", trigger.call.as_str(), trigger.pattern)
        }
        _ => format!(" {trigger}"),
    });
    let Some((subject, is_plural)) = spec.target.as_ref().and_then(|target| subject(target, rule))
    else {
        return format!("{} strikes{trigger}", spec.without_trigger());
    };
    let (is, s) = if is_plural { ("are", "") } else { ("is", "s") };
    let predicate = match (family, name) {
        (FaultFamily::Partition, _) => format!("{is} cut off"),
        (FaultFamily::PowerLoss, "disk-power-loss" | "power-off") => format!("lose{s} power"),
        (_, "wipe") => format!("lose{s} all data"),
        (_, "corrupt") => match spec.setting() {
            Some(("flip", kind)) => format!("get{s} a flipped bit in {kind}"),
            Some(("truncate", kind)) => format!("lose{s} the end of {kind}"),
            _ => format!("get{s} a damaged file"),
        },
        (_, "partial-power-loss") => format!("lose{s} power and some unsynced data"),
        (_, "torn-write") => format!("die{s} in a torn write"),
        (_, "failed-call") => format!("get{s} an I/O error or a short write"),
        (_, "kill") => format!("{is} killed"),
        (_, "stop") => format!("{is} stopped"),
        (_, "pause") => format!("{is} paused"),
        (_, "suspend") => format!("{is} suspended"),
        (_, "hold") => format!("stall{s} in one thread"),
        (_, "disk-full") => format!("run{s} out of disk space"),
        (_, "disk-error") => format!("get{s} disk errors"),
        (_, "slow-disk") => format!("get{s} a slow disk"),
        (_, "client-partition") => format!("{is} cut off from the clients"),
        (_, "late-requests") => format!("get{s} the clients' requests late"),
        (_, "lost-replies") => format!("lose{s} the replies to clients"),
        (FaultFamily::Storm, _) => match spec.setting() {
            Some((_, rules)) => format!("{is} in a storm (without {rules})"),
            None => format!("{is} in a storm"),
        },
        (FaultFamily::Packets, _) => format!("get{s} a slow or lossy network"),
        (FaultFamily::Clock, _) => format!("get{s} a wrong clock"),
        (FaultFamily::Membership, _) => format!("{is} removed and added again"),
        (FaultFamily::Operation, _) => format!("run{s} {name}"),
        _ => format!("{is} hit by {name}"),
    };
    format!("{subject} {predicate}{trigger}")
}

/// Names the nodes of a target, if words can, and says whether that name is a plural.
const fn subject(target: &Target, rule: Victim) -> Option<(&'static str, bool)> {
    let role = match target {
        Target::All => return Some(("all nodes", true)),
        Target::Between(_) => return Some(("some links", true)),
        Target::Role(role) => role,
        _ => return None,
    };
    Some(match (role, rule) {
        (Role::Others, Victim::Leader) => ("all followers", true),
        (Role::Others, _) => ("all nodes but one", true),
        (Role::Spares, _) => ("a minority", false),
        (Role::Victim, Victim::Leader) | (Role::Leader | Role::Successor, _) => {
            ("the leader", false)
        }
        (Role::Partners, _) => ("the rest of a majority", false),
        (Role::FormerLeader, _) => ("the former leader", false),
        (Role::Victim | Role::FurthestBehind | Role::Returned, _) => ("a node", false),
        (Role::FirstStart, _) => ("a node in its first start", false),
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_pauses_that_move_the_leadership_are_among_the_causes() {
        let steps = r#"{ "steps": [{ "inject": "kill:leader" }, { "lead": "victim" }] }"#;
        let scenario = serde_json::from_str(steps).unwrap();
        let family = |_: &str| Some(FaultFamily::Other);
        let title = ScorecardFinding::default().word_title(&scenario, &Default::default(), family);
        assert!(title.contains("is killed and then the leader is paused"), "{title}");
    }

    #[test]
    fn every_role_is_put_into_words() {
        for role in Role::ALL {
            let clause =
                clause(&FaultSpec::new("kill").on(role), FaultFamily::Crash, Victim::Follower);
            assert!(clause.ends_with(" killed"), "{role}: {clause}");
        }
    }
}
