//! The sentence that says what a finding breaks and what that takes.

use deposed_analysis::Signature;
use deposed_checkers::{AnomalyKind, Guarantee};
use deposed_core::scenario::{Scenario, Step, Victim};
use deposed_core::{FaultFamily, FaultPlan};

use super::ScorecardFinding;
use crate::text::{counted, list};

/// The most faults that a title names one by one.
const FAULTS_MAX: usize = 3;

impl ScorecardFinding {
    /// Words the title from the other fields: `toy loses acknowledged writes when all nodes lose power,
    /// on 3 nodes`. `scenario` is the one that shows the finding, and `family` looks up a fault by its
    /// name. Steps whose fault has none, such as a bulk load, are not named.
    pub fn word_title(
        &self,
        scenario: &Scenario,
        family: impl Fn(&str) -> Option<FaultFamily>,
    ) -> String {
        let (mut rule, mut clauses, mut families) = (scenario.victim, Vec::new(), Vec::new());
        for step in &scenario.steps {
            match step {
                Step::Victim(next) => rule = *next,
                Step::Inject { fault: spec, .. } => {
                    let Some(family) = family(FaultPlan::name_in(spec)) else { continue };
                    clauses.push(clause(spec, family, rule));
                    families.push(family);
                }
                _ => {}
            }
        }
        families.sort_unstable();
        families.dedup();
        let families = list(&Vec::from_iter(families.iter().map(|it| it.title().to_owned())));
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
            let set = self.settings.iter().map(|(name, value)| format!("{name}={value}"));
            title += &format!(" with {}", list(&Vec::from_iter(set)));
        }
        title
    }
}

/// Says what the store does wrong.
pub(super) fn failure(signature: &Signature) -> String {
    let phrase = match signature.guarantee() {
        Guarantee::NoCrash => match AnomalyKind::from(&*signature.anomaly) {
            AnomalyKind::CannotRestart => "cannot restart",
            _ => "crashes",
        },
        Guarantee::Durability => "loses acknowledged writes",
        Guarantee::LinearizableReads => "serves stale reads",
        Guarantee::Linearizability => "is not linearizable",
        Guarantee::WritesOnce => "applies a write twice",
        Guarantee::Fifo => "delivers out of order",
        Guarantee::Integrity => "returns data that no successful write explains",
        Guarantee::ChangeEvents => "sends watchers a wrong series of changes",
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
fn clause(spec: &str, family: FaultFamily, rule: Victim) -> String {
    let (fault, trigger) = spec.split_at(spec.find(' ').unwrap_or(spec.len()));
    let (name, target) = (FaultPlan::name_in(fault), fault.rsplit(':').next().unwrap_or_default());
    let (subject, is_plural) = match (target, rule) {
        ("all", _) => ("all nodes", true),
        ("others", Victim::Leader) => ("all followers", true),
        ("others", _) => ("all nodes but one", true),
        ("spares", _) => ("a minority", false),
        ("victim", Victim::Leader) | ("leader" | "successor", _) => ("the leader", false),
        ("partners", _) => ("the rest of a majority", false),
        ("victim/partners", _) => ("some links", true),
        ("former-leader", _) => ("the former leader", false),
        ("victim" | "furthest-behind" | "returned", _) => ("a node", false),
        ("first-start", _) => ("a node in its first start", false),
        _ => return format!("{fault} strikes{trigger}"),
    };
    let (is, s) = if is_plural { ("are", "") } else { ("is", "s") };
    let predicate = match (family, name) {
        (FaultFamily::Partition, _) => format!("{is} cut off"),
        (FaultFamily::PowerLoss, "disk-power-loss" | "power-off") => format!("lose{s} power"),
        (_, "wipe") => format!("lose{s} all data"),
        (_, "corrupt") => match fault.split([':', '=']).collect::<Vec<_>>()[..] {
            [_, "flip", kind, _] => format!("get{s} a flipped bit in {kind}"),
            [_, "truncate", kind, _] => format!("lose{s} the end of {kind}"),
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
        (FaultFamily::Packets, _) => format!("get{s} a slow or lossy network"),
        (FaultFamily::Clock, _) => format!("get{s} a wrong clock"),
        (FaultFamily::Membership, _) => format!("{is} removed and added again"),
        (FaultFamily::Operation, _) => format!("run{s} {name}"),
        _ => format!("{is} hit by {name}"),
    };
    // These replace the call, so they strike neither before nor after it.
    let trigger = match name {
        "torn-write" | "failed-call" => trigger.replacen(" before ", " at ", 1),
        _ => trigger.to_owned(),
    };
    format!("{subject} {predicate}{trigger}")
}

#[cfg(test)]
mod tests {
    use deposed_core::scenario::Role;

    use super::*;

    #[test]
    fn every_role_is_put_into_words() {
        for role in Role::ALL {
            let clause = clause(&format!("kill:{role}"), FaultFamily::Crash, Victim::Follower);
            assert!(clause.ends_with(" killed"), "{role}: {clause}");
        }
    }
}
