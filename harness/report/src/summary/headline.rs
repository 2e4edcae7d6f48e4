//! The one-line statements of a run's result.

use deposed_analysis::{Ending, Finding, Status, acts_as};
use deposed_checkers::{AnomalyKind, Guarantee, Verdict};
use deposed_core::scenario::Repair;
use deposed_core::{FaultFamily, corruption_of};
use deposed_history::Injection;

use super::Report;
use super::{glossary, settings};
use crate::text::{self, count, counted, sentence};

impl Report<'_> {
    /// Returns the result in the system's terms, such as `patroni 3.0.2: 457 of 2,271 acknowledged
    /// writes lost when the leader was partitioned`.
    pub fn title(&self) -> String {
        let result = match self.main_finding() {
            Some(finding) => self.describe(finding),
            None if self.verdict() == Verdict::Valid => {
                format!("no violation found {}", self.scope())
            }
            None => format!("inconclusive, because {}", self.unknown_cause()),
        };
        let mut title =
            format!("{}: {}", settings::system_label(self.run.plan), text::cut(&result, 200));
        let probed =
            self.guarantees.iter().filter(|row| self.waivers.probe_of(row.guarantee).is_some());
        if let (Verdict::Valid, None, probed @ 1..) =
            (self.verdict(), self.main_finding(), probed.count())
        {
            title += &format!("; {} not judged to the end", counted(probed as u64, "guarantee"));
        }
        title
    }

    /// Returns the reason for the verdict. Unless there is a violation, waived anomalies lead.
    pub fn headline(&self) -> String {
        text::clean(&self.headline_sentences().join(" "))
    }

    /// Returns the sentences of the headline. The one that states the verdict is the first or the second.
    pub(crate) fn headline_sentences(&self) -> Vec<String> {
        let mut waived = self.waived().into_iter();
        let mut parts = Vec::from_iter(waived.next());
        match self.verdict() {
            Verdict::Invalid => {
                let first = self.main_finding().and_then(|finding| finding.examples.first());
                return vec![sentence(
                    first.map_or("a violation was found", |first| &first.summary),
                )];
            }
            Verdict::Unknown => parts.push(sentence(&self.unknown_reason())),
            Verdict::Valid => {
                let other = if parts.is_empty() { "" } else { " other" };
                parts.push(format!("No{other} violation found {}.", self.scope()));
                if let open @ 1.. = self.unchallenged().count() {
                    let all = self.guarantees.len();
                    parts.push(format!("No fault challenged {open} of the {all} guarantees."));
                }
            }
        }
        parts.extend(waived);
        let permitted: Vec<_> = (self.findings.iter())
            .filter(|finding| finding.status == Status::Permitted)
            .map(|finding| format!("{} {}", text::count(finding.count), finding.kind))
            .collect();
        if self.verdict() == Verdict::Valid && !permitted.is_empty() {
            parts.push(format!("Permitted anomalies: {}.", text::list(&permitted)));
        }
        parts.extend(self.not_judged_sentences());
        parts.extend(self.failover_sentence());
        parts
    }

    /// Describes the size of a finding and the faults around it.
    pub(crate) fn describe(&self, finding: &Finding<'_>) -> String {
        let nearby = self.faults_behind(finding);
        let mut repairs = self.repairs_before(finding);
        let mut words = phrase(finding);
        words.extend(finding.workload.map(|name| format!(" in the {name} workload")));
        let damage = self.faults.iter().find(|fault| Some(fault.id) == finding.damage);
        // Damage can show long afterwards, when the faults nearby say little.
        if let Some(damage) = damage {
            let nodes = text::list(&damage.nodes);
            words += &match corruption_of(damage).and_then(|option| option.split_once('=')) {
                Some(("flip", kind)) => format!(" after a bit flipped in {kind} on {nodes}"),
                Some((_, kind)) => format!(" after {kind} was truncated on {nodes}"),
                None if damage.fault == "wipe" => format!(" after the disk of {nodes} was emptied"),
                None => format!(" after the data of {nodes} was damaged"),
            };
            // The damage is related by time alone, so the faults nearby may be the cause instead.
            if !nearby.is_empty() && !nearby.contains(&damage) {
                let active =
                    finding.is_loss() || nearby.iter().any(|injection| finding.overlaps(injection));
                words += &format!(" and {}", text::fault::circumstance(&nearby, active));
            }
        } else if self.faults.is_empty() {
            words += " without any fault";
        } else if finding.precedes(&self.faults) {
            words += ", starting before the first fault";
        } else if self.has_several_suspects(finding) {
            let kinds = text::fault::kinds(&nearby);
            words +=
                &format!(" after {} faults ({kinds}), any of which may be the cause", nearby.len());
        } else if !nearby.is_empty()
            && finding.nearby_faults(&self.faults).into_iter().all(Repair::is_repair)
        {
            // The repair is the likelier cause, so it comes first.
            let deeds = text::fault::repairs(&std::mem::take(&mut repairs));
            words += &format!(
                " after deposed {deeds}, as a repair {}",
                text::fault::circumstance(&nearby, false)
            );
        } else if !nearby.is_empty() {
            // A node does not crash while it is down, but when it starts again.
            let is_restart = *finding.kind == AnomalyKind::CannotRestart
                || finding.guarantees == [Guarantee::NoCrash]
                    && nearby.iter().all(|fault| acts_as(fault, FaultFamily::Crash));
            let overlaps = nearby.iter().any(|fault| finding.overlaps(fault));
            let active = finding.is_loss() || overlaps && !is_restart;
            words += &format!(" {}", text::fault::circumstance(&nearby, active));
        }
        if let Some(healing) = self.healing_before(finding) {
            words += &format!(", seen after {}", text::fault::healing(&healing));
        }
        if !repairs.is_empty() {
            words += &format!("; deposed also {}", text::fault::repairs(&repairs));
        }
        if let Some(waiver) = finding.status.waiver() {
            words += &format!("; {waiver}");
        }
        words
    }

    /// Returns the faults near a finding, without repairs. If only repairs are near, it is the faults of the
    /// experiment that led to the first.
    pub(crate) fn faults_behind(&self, finding: &Finding<'_>) -> Vec<&Injection> {
        let (repairs, faults): (Vec<_>, Vec<_>) = finding
            .nearby_faults(&self.faults)
            .into_iter()
            .partition(|fault| Repair::is_repair(fault));
        let Some(repair) = repairs.first().filter(|_| faults.is_empty()) else { return faults };
        let mut starts = self.experiments.iter().map(|experiment| experiment.began_ns);
        let before =
            starts.rfind(|&start| start < repair.begin.time).unwrap_or(0)..repair.begin.time;
        let led_to_it =
            |fault: &&Injection| before.contains(&fault.begin.time) && !Repair::is_repair(fault);
        self.faults.iter().filter(led_to_it).collect()
    }

    /// Returns whether replicas were found to differ only after several faults.
    pub(crate) fn has_several_suspects(&self, finding: &Finding<'_>) -> bool {
        let suspects = finding.faults_before_comparison(&self.faults);
        suspects.iter().filter(|fault| !Repair::is_repair(fault)).count() > 1
    }

    /// Returns a sentence for each kind of anomaly that occurred but is waived.
    pub(crate) fn waived(&self) -> Vec<String> {
        let waived = |finding: &Finding<'_>| {
            let waiver = finding.status.waiver()?;
            let what = match finding.is_loss() && !finding.counts_keys() {
                true => {
                    let bound = if finding.is_lower_bound { "at least " } else { "" };
                    format!("{bound}{} lost", counted(finding.count, "acknowledged write"))
                }
                false => phrase(finding),
            };
            Some(sentence(&format!("{what}; {waiver}")))
        };
        self.findings.iter().filter_map(waived).collect()
    }

    /// States the number of failovers, the longest overlap of leaders and every epoch that went back, if
    /// leadership was recorded.
    pub(crate) fn failover_sentence(&self) -> Option<String> {
        let count = self.timeline.failovers.len() as u64;
        let longest =
            self.timeline.leader_overlaps.iter().max_by_key(|overlap| overlap.time.length());
        // Two leaders in a single poll can be an artifact of asking the nodes at different moments.
        let overlap = longest.filter(|overlap| overlap.time.length() > 0).map(|overlap| {
            let nodes = overlap.nodes.join(" and ");
            let time = text::duration(overlap.time.length());
            format!("{nodes} reported leading at once for {time}")
        });
        let mut parts = Vec::from_iter(self.timeline.polled.then(|| counted(count, "failover")));
        parts.extend(overlap);
        let regressions = self.timeline.epoch_regressions.iter().map(ToString::to_string);
        parts.extend(regressions.filter(|text| self.gaps.iter().all(|g| !g.reason.contains(text))));
        (!parts.is_empty()).then(|| parts.join("; ") + ".")
    }

    /// Returns a sentence for each gap in the evidence.
    pub(crate) fn gap_sentences(&self) -> Vec<String> {
        self.gaps.iter().map(|gap| text::with_full_stop(&gap.to_string())).collect()
    }

    /// Describes an abnormal ending.
    pub(crate) fn ending(&self) -> Option<String> {
        Some(match &self.run.record.ending {
            Ending::Normal => return None,
            Ending::Interrupted { by } => format!("the run was interrupted by {by}"),
            Ending::CrashedInSetup => "the store crashed during setup".into(),
            Ending::Client { reason } | Ending::Infrastructure { reason } => {
                format!("the run failed: {reason}")
            }
            Ending::Bug { reason } => format!("a bug in deposed ended the run: {reason}"),
            Ending::Unknown => "the end of the run was not recorded".into(),
        })
    }

    /// Describes each part of the history that a checker left undecided, other than the gaps.
    pub(crate) fn undecided(&self) -> Vec<String> {
        let mut parts = Vec::new();
        for analysis in self.analyses() {
            for part in analysis.undecided.iter().filter(|part| !part.is_vacuous()) {
                let key = part.key.as_ref().map_or(String::new(), |key| format!(" on key {key}"));
                let known = part.known.as_ref().map_or(String::new(), |known| format!("; {known}"));
                parts.push(format!(
                    "not decided by {}{key}: {}{known}",
                    analysis.checker, part.reason
                ));
            }
        }
        parts
    }

    fn unknown_reason(&self) -> String {
        (self.ending().filter(|_| self.run.record.ending.is_failure()))
            .or_else(|| self.gaps.first().map(ToString::to_string))
            .or_else(|| self.undecided().into_iter().next())
            .unwrap_or_else(|| "no checker decided this history".into())
    }

    /// Returns the first clause of the reason for `unknown`, without details and advice.
    fn unknown_cause(&self) -> String {
        let has_gap = !self.gaps.is_empty() || self.run.record.ending.is_failure();
        match self.analyses().find(|analysis| !analysis.undecided.is_empty()) {
            Some(analysis) if !has_gap => format!("the {} check was undecided", analysis.checker),
            _ => text::first_clause(&self.unknown_reason()).into(),
        }
    }

    fn scope(&self) -> String {
        let faults = match self.coverage.values().map(|fault| fault.proven).sum() {
            0 if self.run.plan.fault_specs().is_empty() => " without faults".into(),
            0 => " with no fault proven".into(),
            proven => format!(
                ", {} of them under {}",
                count(self.counts.ok_under_fault),
                counted(proven, "proven fault")
            ),
        };
        format!("in {}{faults}", counted(self.counts.total.ok, "successful operation"))
    }
}

/// Describes the kind and size of a finding: `5 overlapping lock leases`.
pub(crate) fn phrase(finding: &Finding<'_>) -> String {
    let n = count(finding.count);
    let acknowledged = finding.analysis.figures.acknowledged_writes;
    let bound = if finding.is_lower_bound { "at least " } else { "" };
    if finding.is_loss() && acknowledged > 0 {
        let missing = finding.analysis.figures.lost_writes.len() as u64;
        let n = if missing > finding.count { format!("{n} to {}", count(missing)) } else { n };
        format!("{bound}{n} of {} lost", counted(acknowledged, "acknowledged write"))
    } else if finding.counts_keys() {
        format!("{} on {bound}{}", glossary::noun(finding.kind, 2), counted(finding.count, "key"))
    } else {
        format!("{bound}{n} {}", noun(finding))
    }
}

/// Names the occurrences of a finding. Waivers may leave only the reads or the writes of a deposed
/// leader in it.
pub(crate) fn noun(finding: &Finding<'_>) -> String {
    let noun = glossary::noun(finding.kind, finding.count);
    match (finding.status, &finding.guarantees[..]) {
        _ if *finding.kind != AnomalyKind::DualLeaderEffect => noun,
        (Status::Violation, [Guarantee::Durability]) => noun.replace("operation", "write"),
        (Status::Violation, [Guarantee::LinearizableReads])
        | (Status::Waived("linearizable_reads"), _) => noun.replace("operation", "read"),
        _ => noun,
    }
}
