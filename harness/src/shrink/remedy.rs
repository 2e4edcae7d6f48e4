//! Tries the protection that a description names for a finding, before a report recommends it.
//!
//! Once a finding has recurred in its simplest configuration, that configuration is played with the protection
//! on. Short runs at full load, with and without it in turns, then measure what it costs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_analysis::comparison::price;
use deposed_analysis::{HitRate, Recurrence, RunSummary, Signature};
use deposed_core::plan::Protection;
use deposed_core::{FaultFamily, FaultPlan};
use deposed_report::scorecard::RemedyResult;

use crate::campaign::TrialConfig;
use crate::campaign::trial::{End, FindingKey, Purpose, Record, Trial};

/// The runs with the protection, and those of each kind for its price. Fewer could not show a difference.
pub(crate) const RUNS: usize = 5;
/// The length of a run that measures the price.
const PRICE_TIME: Duration = Duration::from_secs(4);

/// A protection against one finding, and the trials that have tried it.
pub(crate) struct Remedy<'a> {
    pub(crate) key: FindingKey,
    pub(crate) signature: &'a Signature,
    pub(crate) recurrence: Recurrence,
    pub(crate) protection: Protection,
    /// The simplest configuration that shows the finding, its duration, and how often it has shown it again.
    pub(crate) config: &'a TrialConfig,
    pub(crate) estimate: Duration,
    pub(crate) repeats: HitRate,
    pub(crate) records: &'a [Record],
}

/// Returns the protection against a finding's anomaly, or else against its guarantee, that fits its faults and
/// was off with the `options` under which it showed.
pub(crate) fn protection_against(
    signature: &Signature,
    faults: &BTreeSet<FaultFamily>,
    all: &[Protection],
    options: &BTreeMap<String, String>,
) -> Option<Protection> {
    [signature.anomaly.clone(), signature.guarantee().name()]
        .iter()
        .filter_map(|subject| Protection::against(subject, faults, all, options))
        .find(|protection| !protection.is_on(options))
}

impl<'a> Remedy<'a> {
    /// Returns the next trial, unless the finding has not recurred or all trials have been begun.
    pub(crate) fn next(&self) -> Option<Trial> {
        if self.repeats.hits == 0 {
            return None;
        }
        let begun = |trial: &Trial| self.records_of(trial).count();
        let with_remedy = self.with_remedy();
        if begun(&with_remedy) < RUNS {
            return Some(with_remedy);
        }
        // Two runs at full load would measure how they share the machine.
        let is_measuring = |record: &Record| {
            record.outcome.is_none() && matches!(record.trial.purpose, Purpose::Price { .. })
        };
        if self.records.iter().any(is_measuring) {
            return None;
        }
        let prices = [self.at_full_load(true), self.at_full_load(false)];
        prices.into_iter().min_by_key(begun).filter(|trial| begun(trial) < RUNS)
    }

    /// Sums up the trials so far.
    pub(crate) fn result(&self) -> RemedyResult {
        let mut recurrences = HitRate::default();
        let mut other_anomalies = BTreeSet::new();
        for run in self.runs_of(&self.with_remedy()) {
            if let Some(has_recurred) = self.recurrence.in_run(run) {
                recurrences.record(has_recurred);
            }
            let violations = run.findings.iter().filter(|found| found.is_violation());
            let others = violations.filter(|found| !found.signature.has_symptom_of(self.signature));
            other_anomalies.extend(others.map(|found| found.signature.anomaly.clone()));
        }
        let without = self.runs_of(&self.at_full_load(false));
        let with = self.runs_of(&self.at_full_load(true));
        RemedyResult {
            protection: self.protection.name.clone(),
            settings: self.protection.on.clone(),
            note: self.protection.note.clone(),
            recurrences,
            recurrences_without: Some(self.repeats),
            other_anomalies,
            price: price(&without, &with),
        }
    }

    fn with_remedy(&self) -> Trial {
        let mut config = self.config.clone();
        config.settings.extend(self.protection.on.clone());
        let purpose = Purpose::Remedy { finding: self.key };
        // Another violation must not end the trial before the finding has had its chance.
        Trial { goes_on: true, ..Trial::new(purpose, config, self.estimate) }
    }

    fn at_full_load(&self, has_remedy: bool) -> Trial {
        let shown = self.config;
        let mut config = TrialConfig {
            workloads: shown.workloads.clone(),
            settings: Default::default(),
            nodes: shown.nodes,
            faults: FaultPlan::default(),
            concurrency: 0,
            rate: None,
            op_timeout: None,
            earlier_stalls: Default::default(),
            time: PRICE_TIME,
        };
        // Stress values would distort the price, so only the options of the protection are taken over.
        for (name, value) in &self.protection.on {
            let value = if has_remedy { Some(value) } else { shown.settings.get(name) };
            config.settings.extend(value.map(|value| (name.clone(), value.clone())));
        }
        let purpose = Purpose::Price { finding: self.key, has_remedy };
        Trial { goes_on: true, ..Trial::new(purpose, config, PRICE_TIME) }
    }

    /// Returns the records of a trial that are running or have ended by themselves.
    fn records_of(&self, trial: &Trial) -> impl Iterator<Item = &'a Record> {
        self.records.iter().filter(|record| {
            let is_same =
                record.trial.purpose == trial.purpose && record.trial.config == trial.config;
            is_same && record.end() != Some(&End::CutOff)
        })
    }

    fn runs_of(&self, trial: &Trial) -> Vec<&'a RunSummary> {
        let outcomes = self.records_of(trial).filter_map(|record| record.outcome.as_ref());
        let checked = outcomes.filter(|outcome| matches!(outcome.end, End::Checked { .. }));
        checked.map(|outcome| &outcome.run).collect()
    }
}
