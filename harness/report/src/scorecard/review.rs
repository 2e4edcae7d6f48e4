//! The answers that a design review asks of a scorecard, in the words that all its formats share.

use deposed_analysis::validation::{Column, EntryResult};
use deposed_analysis::{Impact, Status};
use deposed_checkers::Guarantee;
use deposed_core::FaultFamily;

use super::{Failovers, Scorecard};
use crate::summary::assumptions;
use crate::summary::guarantees::UNFENCED_LOCK;
use crate::text::{count, counted, duration, list, sentence, titles};

/// The faults under which a leader or a lock's holder can be replaced without knowing it.
pub(crate) const DEPOSING: [FaultFamily; 4] =
    [FaultFamily::Pause, FaultFamily::Suspend, FaultFamily::Partition, FaultFamily::Clock];

/// The harm that it can then do, by the guarantee that rules it out.
const HARMS: [(Guarantee, &str); 7] = [
    (Guarantee::OneLeader, "Two nodes lead at once"),
    (Guarantee::Durability, "An acknowledged write is lost"),
    (Guarantee::LinearizableReads, "A read is stale"),
    (Guarantee::MutualExclusion, "Two clients hold one lock"),
    (Guarantee::LeaseExpiry, "A lease ends early or late"),
    (Guarantee::Fencing, "A superseded token is accepted"),
    (Guarantee::ZombieFencing, "A replaced producer or consumer commits"),
];

impl Scorecard {
    /// Returns the entries that could not be filled, what the store survived, what its failovers cost, and what was assumed, with labels.
    pub(crate) fn answers(&self) -> Vec<(&'static str, String)> {
        let timers = assumptions::timers(&self.timers);
        let unfilled = Vec::from_iter(
            self.unfilled()
                .into_iter()
                .map(|(family, what)| sentence(&format!("{family}: {what}"))),
        );
        let answers = [
            ("Scope", (!unfilled.is_empty()).then(|| unfilled.join(" "))),
            ("Survived", self.survived()),
            ("Failovers", self.failovers.as_ref().map(|failovers| failovers.describe(&timers))),
            ("Assumed", Some(self.assumed())),
            ("Tested on", Some(self.place())),
        ];
        answers.into_iter().filter_map(|(label, text)| Some((label, text?))).collect()
    }

    fn place(&self) -> String {
        let place = match &self.hosts[..] {
            [] => "A lab, whose nodes share one machine.".into(),
            hosts => format!("The hosts {}.", list(hosts)),
        };
        match &self.regions {
            Some(regions) => format!("{place} Links were delayed for the regions {regions}."),
            None => place,
        }
    }

    /// Counts the faults under which some guarantee of safety held. Those that overlapped are in two
    /// columns, and count once.
    pub(crate) fn safety_challenges(&self) -> u64 {
        let families = self.judgement.guarantees.families.iter();
        families
            .filter(|family| *family != Column::Mixes.title())
            .map(|family| self.challenges_in(family))
            .sum()
    }

    /// One fault challenges many guarantees, so a sum over a column would count it many times.
    fn challenges_in(&self, family: &str) -> u64 {
        self.safety_entries(family).map(EntryResult::challenges).max().unwrap_or(0)
    }

    fn safety_entries<'a>(&'a self, family: &'a str) -> impl Iterator<Item = &'a EntryResult> {
        let entries = self.judgement.guarantees.entries().filter(move |entry| entry.1 == family);
        entries.filter(|entry| Impact::is_safety(entry.0)).map(|entry| entry.2)
    }

    /// Returns the guarantees whose anomalies were seen, but waived.
    pub(super) fn waived_and_broken(&self) -> impl Iterator<Item = Guarantee> {
        let is_broken =
            |entry: &EntryResult| matches!(entry, EntryResult::Waived { anomalies: 1.. });
        let rows = self.judgement.guarantees.rows.iter();
        rows.filter(move |row| row.entries.iter().any(is_broken)).map(|row| row.guarantee)
    }

    /// Names the families of faults that challenged the store's safety, and did not break it.
    fn survived(&self) -> Option<String> {
        let violations = || self.findings.iter().filter(|finding| finding.impact == Impact::Safety);
        let mut survived = Vec::new();
        for family in &self.judgement.guarantees.families {
            let is_suspect = violations().any(|finding| finding.families.contains(family));
            let challenges = self.challenges_in(family);
            let has_bad_news = self.safety_entries(family).any(|entry| {
                matches!(
                    entry,
                    EntryResult::Violated { .. }
                        | EntryResult::InDoubt { .. }
                        | EntryResult::Waived { anomalies: 1.. }
                )
            });
            if challenges > 0 && !is_suspect && !has_bad_news {
                survived.push(format!("{family} ({})", count(challenges)));
            }
        }
        let mut exceptions = Vec::new();
        if violations().any(|finding| finding.families.is_empty()) {
            exceptions.push("what breaks without any fault");
        }
        if self.waived_and_broken().next().is_some() {
            exceptions.push("what is waived");
        } else if !self.waived_anomalies.is_empty() {
            exceptions.push("what is not judged");
        }
        let start = if exceptions.is_empty() {
            "No".into()
        } else {
            format!("Apart from {}, no", list(exceptions))
        };
        (!survived.is_empty()).then(|| {
            format!(
                "{start} wrong answer and no lost data under {}; the numbers are challenges.",
                list(&survived)
            )
        })
    }

    fn assumed(&self) -> String {
        let declared = &self.declared;
        let rows = self.judgement.guarantees.rows.iter().map(|row| row.guarantee);
        let rows = rows.filter(|&guarantee| self.has_row(guarantee));
        let waived = titles(rows.clone().filter(|&guarantee| declared.waives(guarantee)));
        let mut sentences = assumptions::exceptions(declared);
        // This waiver has no row, since it leaves faults out.
        sentences.extend((!declared.damage).then(|| "No node's files are damaged or lost.".into()));
        if !waived.is_empty() {
            sentences.insert(0, format!("Waived: {waived}."));
        } else if sentences.is_empty() {
            sentences.push("No guarantee is waived.".into());
        }
        let mut declined = std::collections::BTreeMap::<_, Vec<_>>::new();
        for (fault, reason) in &self.declined_faults {
            declined.entry(reason).or_default().push(fault.clone());
        }
        for (reason, faults) in declined {
            sentences.push(match &faults[..] {
                [fault] => format!("The fault {fault} does not happen ({reason})."),
                _ => format!("The faults {} do not happen ({reason}).", list(&faults)),
            });
        }
        sentences.extend(self.has_client_retries.then(|| assumptions::CLIENT_RETRIES.into()));
        sentences.extend(self.has_service.then(|| assumptions::THROUGH_SERVICE.into()));
        if !declared.fencing && self.has_row(Guarantee::MutualExclusion) {
            sentences.push(format!("Without fencing, {UNFENCED_LOCK}."));
        }
        sentences.extend(
            declared.consistency.iter().map(|level| format!("Transactions are held to {level}.")),
        );
        sentences.extend(assumptions::clocks(declared, &Vec::from_iter(rows)));
        if !self.alternatives.is_empty() {
            sentences.push(format!(
                "Some trials had other settings, with which the store may promise less: {}.",
                self.alternatives.join(", ")
            ));
        }
        for (setting, counts) in &self.waived_anomalies {
            let seen =
                counts.iter().map(|(anomaly, &number)| format!("{} {anomaly}", count(number)));
            sentences.push(assumptions::not_judged(Status::Waived(setting), &Vec::from_iter(seen)));
        }
        sentences.join(" ")
    }

    /// Returns, for a store with a leader, locks or producers, each harm that an old leader or holder might do
    /// and what was seen of it under each of the [`DEPOSING`] faults.
    pub(crate) fn old_leader(&self) -> Vec<(&'static str, [String; 4])> {
        let roles = [Guarantee::OneLeader, Guarantee::MutualExclusion, Guarantee::ZombieFencing];
        if !roles.into_iter().any(|guarantee| self.has_row(guarantee)) {
            return Vec::new();
        }
        let harms = HARMS.into_iter().filter(|(guarantee, _)| self.has_row(*guarantee));
        harms
            .map(|(guarantee, harm)| {
                (harm, DEPOSING.map(|family| self.seen(guarantee, family.title())))
            })
            .collect()
    }

    fn has_row(&self, guarantee: Guarantee) -> bool {
        // A store without a leader has this row too, but no trial can have a result in it.
        let says_nothing = |entry: &EntryResult| {
            guarantee == Guarantee::OneLeader
                && matches!(
                    entry,
                    EntryResult::NotApplicable { .. }
                        | EntryResult::InDoubt { .. }
                        | EntryResult::Unsupported
                )
        };
        let mut rows = self.judgement.guarantees.rows.iter();
        rows.any(|row| row.guarantee == guarantee && !row.entries.iter().all(says_nothing))
    }

    /// Says whether a guarantee was seen to break under a family of faults.
    fn seen(&self, guarantee: Guarantee, family: &str) -> String {
        // A finding that has not been reduced to one family is in the column of mixes.
        let may_be_cause = |id: &String| {
            let finding = self.number_of(id).map(|number| &self.findings[number - 1]);
            finding.is_some_and(|found| {
                found.families.is_empty() || found.families.iter().any(|own| own == family)
            })
        };
        let is_suspect = self.judgement.guarantees.entries().any(|(own, _, entry)| {
            own == guarantee
                && matches!(entry, EntryResult::Violated { findings } if findings.iter().any(may_be_cause))
        });
        match self.judgement.guarantees.entry(guarantee, family) {
            Some(EntryResult::Violated { .. }) => "seen".into(),
            Some(EntryResult::Waived { anomalies: 1.. }) => "seen, and waived".into(),
            _ if is_suspect => "perhaps: see the findings".into(),
            Some(entry @ (EntryResult::InDoubt { .. } | EntryResult::SeenOnce { .. })) => {
                entry.label().into()
            }
            Some(held @ EntryResult::Held { .. }) => {
                format!("not in {}", counted(held.challenges(), "challenge"))
            }
            Some(EntryResult::Waived { .. })
                if self.waived_and_broken().any(|broken| broken == guarantee) =>
            {
                "waived; seen under other or mixed faults".into()
            }
            Some(EntryResult::Waived { .. }) => "waived".into(),
            Some(EntryResult::Unsupported) => "not tested on these nodes".into(),
            Some(EntryResult::NotApplicable { .. }) => "does not apply".into(),
            Some(EntryResult::NotChallenged { .. }) | None => "not challenged".into(),
        }
    }
}

impl Failovers {
    fn describe(&self, timers: &str) -> String {
        let lost = match self.lost_writes {
            None => "No workload could put a number on lost writes".into(),
            Some(0) => "No lost write was seen".into(),
            Some(lost) => format!("At least {} lost", counted(lost, "acknowledged write")),
        };
        format!(
            "In {} under long faults, writes stopped for a median of {} and at most {}. {timers} {lost} in those trials.",
            counted(self.count, "failover"),
            duration(self.median_ns),
            duration(self.longest_ns),
        )
    }
}
