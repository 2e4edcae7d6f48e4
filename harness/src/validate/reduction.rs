//! The trials that follow a finding, which the [reducer](crate::shrink) chooses.

use std::collections::BTreeSet;
use std::time::Duration;

use deposed_analysis::validation::Injected;

use super::findings::FindingGroup;
use super::store::Store;
use crate::campaign::trial::{End, Purpose, Record, Trial};
use crate::shrink::remedy::{Remedy, protection_against};
use crate::shrink::{Answer, Origin, Reduction, Unshared};

/// The runs that measure the rate of a finding.
pub(super) const REPEATS: usize = 3;

/// The number of later occurrences of a finding that are tried beside its first.
const RIVALS_MAX: usize = 3;

/// The state of the search for a finding's cause.
pub(super) struct Investigation<'a> {
    /// A trial with the simplest configuration that is known to reproduce the finding.
    pub(super) simplest: &'a Record,
    pub(super) reduction: Reduction,
    /// The number of reduction trials so far.
    pub(super) trials: usize,
    /// The next trial, unless the investigation is complete or waits for a running one.
    pub(super) next: Option<Trial>,
    /// The same if there is only time to confirm what is known.
    pub(super) confirmation: Option<Trial>,
}

impl<'a> Investigation<'a> {
    /// Returns the remedy of its finding, if the description names one. Once that has been tried, it stays with the
    /// configuration that was the simplest then, so that a longer reduction does not discard those trials.
    pub(super) fn remedy(
        &self,
        finding: &FindingGroup<'a>,
        records: &'a [Record],
        store: &Store,
    ) -> Option<Remedy<'a>> {
        let purpose = Purpose::Remedy { finding: finding.key() };
        let first_try = records.iter().position(|record| record.trial.purpose == purpose);
        let earlier = first_try.map(|position| investigate(finding, &records[..position], store));
        let Self { simplest, reduction, .. } = earlier.as_ref().unwrap_or(self);
        let Trial { config, estimate, .. } = &simplest.trial;
        let mut options = store.options.clone();
        options.extend(config.settings.clone());
        let signature = &finding.main.signature;
        let faults =
            finding.suspect_injections().iter().map(|injection| injection.family).collect();
        Some(Remedy {
            key: finding.key(),
            signature,
            recurrence: finding.recurrence.clone(),
            protection: protection_against(signature, &faults, &store.protections, &options)?,
            config,
            estimate: *estimate,
            repeats: reduction.repeats,
            records,
        })
    }
}

/// Evaluates the reduction trials of a finding.
pub(super) fn investigate<'a>(
    finding: &FindingGroup<'a>,
    records: &'a [Record],
    store: &Store,
) -> Investigation<'a> {
    let first = finding.first;
    let purpose = Purpose::Reduction { finding: finding.key() };
    let own = Vec::from_iter(records.iter().filter(|record| record.trial.purpose == purpose));
    let mut ended = own.clone();
    ended.retain(|record| record.end().is_some_and(|end| *end != End::CutOff));
    let answers = Vec::from_iter(
        ended
            .iter()
            .map(|record| Answer { config: &record.trial.config, hit: finding.recurs_in(record) }),
    );
    let mut sizes = Vec::from_iter(store.clusters.iter().map(|cluster| cluster.nodes));
    sizes.sort_unstable();
    let is_idle = own.iter().all(|record| record.outcome.is_some());
    let seen_with_defaults = sightings_with_defaults(finding);
    // What is seen once the reduction has begun must not change its first step.
    let first_step = own.first().and_then(|record| record.outcome.as_ref());
    let began = first_step.map_or(Duration::MAX, |step| step.ended_after.saturating_sub(step.took));
    let mut earlier =
        Vec::from_iter(records.iter().take_while(|record| record.trial.purpose != purpose));
    earlier.retain(|record| record.outcome.as_ref().is_some_and(|end| end.ended_after <= began));
    let from = |occurrence: &'a Record, violation| {
        // A shorter scenario may have room for only one stall, which then has to count.
        let mut config = occurrence.trial.config.clone();
        if let Some(run) = occurrence.checked_run() {
            config.earlier_stalls.extend(run.stall_kinds.iter().cloned());
        }
        let config = &config;
        let played = occurrence.played();
        let unshared = if occurrence.number == first.number {
            unshared(finding, &earlier)
        } else {
            Unshared::default()
        };
        let origin =
            Origin { unshared, config, violation, played, sizes: sizes.clone(), repeats: REPEATS };
        let mut reduction = origin.reduce(&answers);
        // A rare finding may be reduced under other settings, although the search has seen it without them.
        reduction.with_defaults.hits += seen_with_defaults;
        reduction.with_defaults.runs += seen_with_defaults;
        let [next, confirmation] = [&reduction.next, &reduction.confirmation].map(|config| {
            let config = config.as_ref().filter(|_| is_idle)?;
            Some(Trial::new(purpose, config.clone(), origin.estimate(config, occurrence.cost())))
        });
        let simplest = reduction.simplest.map_or(occurrence, |position| ended[position]);
        Investigation { simplest, reduction, trials: own.len(), next, confirmation }
    };
    let mut known = from(first, finding.main);
    if known.reduction.repeats.hits > 0 || ended.is_empty() {
        return known;
    }
    // The first occurrence may have been luck. Each further try at it takes longer, and a later one may have a
    // trigger that is easier to repeat. So the shortest trial comes next.
    let time = |trial: &Option<Trial>| trial.as_ref().map_or(Duration::MAX, |trial| trial.estimate);
    let later =
        finding.later_occurrences().map(|(occurrence, violation)| from(occurrence, violation));
    let is_open = |other: &Investigation<'_>| {
        other.reduction.repeats.hits > 0 || other.reduction.next.is_some()
    };
    for other in later.filter(is_open).take(RIVALS_MAX) {
        if other.reduction.repeats.hits > 0 {
            return other;
        }
        if time(&other.next) < time(&known.next) {
            (known.next, known.confirmation) = (other.next, other.confirmation);
        }
    }
    known
}

/// Returns what the first occurrence of a finding had, and another among some trials lacked.
fn unshared(finding: &FindingGroup<'_>, records: &[&Record]) -> Unshared {
    let sightings =
        records.iter().filter_map(|&record| Some((record, finding.violation_in(record)?)));
    let names = |suspects: Vec<&Injected>| {
        BTreeSet::from_iter(suspects.iter().map(|one| one.fault.clone()))
    };
    let all = names(finding.suspects_shared_with(std::iter::empty()));
    let shared = names(finding.suspects_shared_with(sightings.clone()));
    let mut settings = finding.first.trial.config.settings.clone();
    settings.retain(|name, value| {
        sightings.clone().any(|(record, _)| record.trial.config.settings.get(name) != Some(value))
    });
    Unshared { faults: &all - &shared, settings: settings.into_keys().collect() }
}

/// Counts the trials of the search that showed a finding without any change of settings.
fn sightings_with_defaults(finding: &FindingGroup<'_>) -> u32 {
    let trials = finding.later_occurrences().map(|(record, _)| record).chain([finding.first]);
    let with_defaults = trials.filter(|record| record.trial.config.settings.is_empty());
    BTreeSet::from_iter(with_defaults.map(|record| record.number)).len() as u32
}
