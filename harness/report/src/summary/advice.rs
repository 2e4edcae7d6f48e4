//! The vendor's position on a finding, and what prevents it.

use deposed_analysis::{Finding, GuaranteeStatus, acts_as};
use deposed_checkers::{AnomalyKind, Guarantee};
use deposed_core::FaultFamily;
use deposed_core::plan::{Plan, Protection, VendorStatement};
use deposed_core::scenario::Repair;

use super::{Report, glossary};
use crate::text;

/// The recommendation of a report.
pub(crate) struct Advice {
    /// The system's own protection, if it has one that was off.
    pub(crate) untried: Option<Protection>,
    /// Whole sentences.
    pub(crate) text: String,
    /// The cell of the suite `protections` that demonstrates the mechanism.
    pub(crate) cell: Option<&'static str>,
}

impl Report<'_> {
    /// Returns the system's most specific statement about a finding.
    pub(crate) fn statement(&self, finding: &Finding<'_>) -> Option<&VendorStatement> {
        let statements = &self.run.plan.system.statements;
        most_specific(self.run.plan, finding, |subject| {
            statements.iter().find(|statement| statement.subject == subject)
        })
    }

    /// Returns what prevents a finding, without recommending anything that the run already had.
    pub(crate) fn advice(&self, finding: &Finding<'_>) -> Option<Advice> {
        let system = &self.run.plan.system;
        let mut general = glossary::anomaly(finding.kind).map(|entry| entry.protection);
        // Isolation levels do nothing for single registers.
        if *finding.kind == AnomalyKind::LostUpdate
            && !finding.guarantees.contains(&Guarantee::Isolation)
        {
            general = Some(glossary::QUORUM);
        }
        // Without a failover, or once the power was cut, no deposed leader is to blame for a loss.
        let mut nearby = finding.nearby_faults(&self.faults);
        if !nearby.iter().all(|fault| Repair::is_repair(fault)) {
            nearby.retain(|fault| !Repair::is_repair(fault));
        }
        let all_of = |family: FaultFamily| {
            !nearby.is_empty() && nearby.iter().all(|fault| acts_as(fault, family))
        };
        if finding.is_loss()
            && (all_of(FaultFamily::PowerLoss)
                || all_of(FaultFamily::Crash) && self.timeline.failovers.is_empty())
        {
            general = Some(glossary::SYNC);
        }
        if finding.damage.is_some()
            && nearby.iter().any(|fault| acts_as(fault, FaultFamily::Damage))
        {
            general = Some(glossary::CHECKSUMS);
        }
        if self.timeline.terms.is_empty() {
            general = general.map(glossary::Protection::for_leaderless);
        }
        let mut sentences = Vec::new();
        let held = general.as_ref().and_then(|general| self.held(general.shown_by?));
        let mut general = general.filter(|_| held.is_none());
        let mut untried = None;
        let faults = nearby.iter().map(|fault| FaultFamily::of_injection(fault)).collect();
        let against = |subject: &str| {
            Protection::against(subject, &faults, &system.protections, &system.options)
        };
        if let Some(protection) = most_specific(self.run.plan, finding, against) {
            if protection.is_on(&system.options) {
                let settings = text::settings(&protection.on);
                sentences.push(format!("The run had {settings}, which did not prevent it."));
                general = None;
            } else {
                untried = Some(protection.clone());
            }
            sentences.extend(protection.note.as_deref().map(text::with_full_stop));
        }
        sentences.extend(held);
        sentences.extend(general.as_ref().map(|general| general.advice.to_owned()));
        if *finding.kind == AnomalyKind::StaleRead
            && finding.counts_keys()
            && !self.faults.is_empty()
        {
            sentences.push(
                "On a register, a lost write that is soon overwritten also looks like this; the set \
                 and failover-log workloads tell the two apart."
                    .into(),
            );
        }
        let cell = general.and_then(|general| general.cell);
        (untried.is_some() || !sentences.is_empty()).then(|| Advice {
            untried,
            text: sentences.join(" "),
            cell,
        })
    }

    /// States that the protection behind a guarantee was on and held, if it did.
    fn held(&self, guarantee: Guarantee) -> Option<String> {
        let result = self.guarantees.iter().find(|result| result.guarantee == guarantee)?;
        matches!(result.status, GuaranteeStatus::Held { .. }).then(|| {
            format!(
                "The guarantee \"{}\" held, so the guarded resource came to no harm. \
             Anything else that the old holder touches is not protected.",
                guarantee.title(),
            )
        })
    }
}

/// Selects the entry about the finding's anomaly, or else about its guarantee or its checker.
fn most_specific<T>(
    plan: &Plan,
    finding: &Finding<'_>,
    entry_about: impl Fn(&str) -> Option<T>,
) -> Option<T> {
    // On a register, a stale read is still a matter of read guarantees if those are waived.
    let tested = &plan.workload.guarantees;
    let own = finding.kind.guarantees().iter().filter(|guarantee| tested.contains(guarantee));
    let guarantees = own.chain(&finding.guarantees).map(|guarantee| guarantee.name());
    // The checker `fencing` shares its name with one of the many guarantees that it decides.
    let checker =
        Some(finding.analysis.checker.clone()).filter(|name| *name != Guarantee::Fencing.name());
    let mut subjects = [finding.kind.to_string()].into_iter().chain(guarantees).chain(checker);
    subjects.find_map(|name| entry_about(&name))
}
