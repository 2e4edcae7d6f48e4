//! The wording of what a store does not promise, which runs and scorecards share.

use std::collections::BTreeMap;

use deposed_analysis::{GuaranteeResult, GuaranteeStatus, Status};
use deposed_checkers::{Guarantee, Guarantees, ReplicaCount};
use deposed_core::FaultFamily;
use deposed_core::plan::Timer;

use super::Report;
use super::headline::phrase;
use crate::text::{duration, list, titles};

pub(crate) const CLIENT_RETRIES: &str = "The driver's own retries and failover were on, so the result is about the \
    store and the driver together.";
pub(crate) const THROUGH_SERVICE: &str = "Clients that went through the Service tested only the members to which it led, \
    unless their reads bypass it. The node of such an operation is the member on whose host its client stood, which need not have served it.";
const REGULAR_READS: &str = "Reads are only regular: each sees every write that had been acknowledged, but two \
    may disagree about an unfinished write, or about the order of overlapping ones.";

impl Report<'_> {
    /// Returns a sentence for the guarantees that were never judged, and one for each start of a probe.
    pub(crate) fn not_judged_sentences(&self) -> Vec<String> {
        let mut by_start = BTreeMap::<_, Vec<_>>::new();
        for GuaranteeResult { guarantee, status } in &self.guarantees {
            if let GuaranteeStatus::Waived { from_ms, .. } = status {
                by_start.entry(from_ms).or_default().push(*guarantee);
            }
        }
        let sentence = |guarantees: &Vec<Guarantee>| {
            let start = self.probe_start(guarantees[0]).unwrap_or_default();
            format!("Not judged{start}: {}.", titles(guarantees.clone()))
        };
        by_start.values().map(sentence).collect()
    }

    /// Says from when a guarantee was not judged, with a leading space: ` from the kill at 12 s on`.
    pub(crate) fn probe_start(&self, guarantee: Guarantee) -> Option<String> {
        let probe = self.waivers.probe_of(guarantee)?;
        Some(format!(" from the {} fault at {} on", probe.fault, duration(probe.begin.time)))
    }

    /// Says that the clients have retried or gone through a Service, and which declined faults were injected all the same.
    pub(crate) fn usage_sentences(&self) -> Vec<String> {
        let system = &self.run.plan.system;
        let mut sentences =
            Vec::from_iter(system.has_client_retries.then(|| CLIENT_RETRIES.to_owned()));
        sentences.extend(system.service.as_ref().map(|_| THROUGH_SERVICE.into()));
        for (kind, reason) in &system.declined_faults {
            if self.faults.iter().any(|fault| fault.fault == *kind) {
                sentences.push(format!(
                    "The run injected {kind}, which the description declines ({reason})."
                ));
            }
        }
        sentences
    }

    /// States how the waivers were read and what the probes showed. Empty if nothing was assumed.
    pub(crate) fn assumed(&self) -> Vec<String> {
        let declared = &self.run.plan.system.guarantees;
        let rows = Vec::from_iter(self.guarantees.iter().map(|row| row.guarantee));
        let mut sentences = exceptions(declared);
        sentences.extend(self.usage_sentences());
        let is_about_clocks = |fault| {
            matches!(FaultFamily::of_injection(fault), FaultFamily::Clock | FaultFamily::Suspend)
        };
        if self.faults.iter().any(is_about_clocks) {
            sentences.extend(clocks(declared, &rows));
        }
        let mut waivers = Vec::new();
        for finding in self.findings.iter().filter(|finding| finding.status.waiver().is_some()) {
            if !waivers.contains(&finding.status) {
                waivers.push(finding.status);
                let alike = self.findings.iter().filter(|other| other.status == finding.status);
                sentences.push(not_judged(finding.status, &Vec::from_iter(alike.map(phrase))));
            }
        }
        sentences
    }
}

/// Returns a sentence for each promise that is given only in part, or not under some faults.
pub(crate) fn exceptions(declared: &Guarantees) -> Vec<String> {
    let mut sentences = Vec::from_iter(declared.regular_reads.then(|| REGULAR_READS.to_owned()));
    for (setting, families) in declared.exceptions() {
        let name = |family: &FaultFamily| match family {
            FaultFamily::Crash => "any fault that ends the store's processes".to_owned(),
            FaultFamily::Other => "faults whose effect is not known".to_owned(),
            _ => family.title().to_owned(),
        };
        let mut faults = Vec::from_iter(families.iter().map(name)).join(", or after ");
        if families.len() == FaultFamily::ALL.len() {
            faults = "any fault".into();
        }
        sentences.push(if setting == "durability" && !declared.durability {
            format!("The setting durability = false is read as: writes may be lost after {faults}.")
        } else {
            format!("The store does not promise {setting} after {faults}.")
        });
    }
    if !declared.tolerates_crashes.is_all() {
        sentences
            .push(format!("{} crashed and not yet rejoined.", at_most(declared.tolerates_crashes)));
    }
    if !declared.tolerates_lost_disks.is_default() {
        let subject = at_most(declared.tolerates_lost_disks.count);
        sentences.push(format!("{subject} lost a disk and not yet rejoined."));
    }
    sentences
}

fn at_most(count: ReplicaCount) -> String {
    match count {
        ReplicaCount::Number(0) => "At any time, no replica has".into(),
        ReplicaCount::Number(1) => "At any time, at most one replica has".into(),
        ReplicaCount::Minority => "At any time, at most a minority of the replicas has".into(),
        _ => format!("At any time, at most {count} replicas have"),
    }
}

/// States the bounds of a store's clocks and which of the `tested` guarantees rest on them, if any does.
pub(crate) fn clocks(declared: &Guarantees, tested: &[Guarantee]) -> Option<String> {
    let waived = declared.waived_beyond_clock_bounds();
    let mut resting = tested.to_vec();
    resting.retain(|&guarantee| waived.contains(guarantee) && !declared.waives(guarantee));
    let mut sentences = Vec::new();
    if declared.clock_error_ms > 0 {
        let bound = duration(declared.clock_error_ms * 1_000_000);
        sentences.push(format!("Clocks differ by at most {bound}, and no suspend is longer."));
    }
    if declared.clock_drift > 0.0 {
        sentences.push(format!("Clocks drift by at most {} %.", declared.clock_drift * 100.0));
    }
    if sentences.is_empty() || resting.is_empty() {
        return None;
    }
    Some(format!("{} Beyond that, these are not judged: {}.", sentences.join(" "), titles(resting)))
}

/// Lists what was `seen` under one waiver.
pub(crate) fn not_judged(waiver: Status<'_>, seen: &[String]) -> String {
    format!("Seen, and not judged because {}: {}.", waiver.waiver().unwrap_or_default(), list(seen))
}

/// Names the timers that differ from the vendor's defaults, if any do: `ttl at 20 s instead of the vendor's 30 s`.
pub(crate) fn changed_timers(timers: &[Timer]) -> Option<String> {
    let duration = |time: std::time::Duration| crate::text::duration(time.as_nanos() as u64);
    let mut changes = Vec::new();
    for Timer { name, value, vendor } in timers.iter().filter(|timer| timer.value != timer.vendor) {
        let whose = if changes.is_empty() { "the vendor's " } else { "" };
        changes.push(format!(
            "{name} at {} instead of {whose}{}",
            duration(*value),
            duration(*vendor)
        ));
    }
    (!changes.is_empty()).then(|| changes.join(", "))
}

/// States the timers on which the time of a failover rests, in one sentence.
pub(crate) fn timers(timers: &[Timer]) -> String {
    match changed_timers(timers) {
        Some(changes) => format!("These times are with {changes}."),
        None if timers.is_empty() => {
            "The description does not say whether its timers are the vendor's defaults.".into()
        }
        None => "These times are with the vendor's default timers.".into(),
    }
}
