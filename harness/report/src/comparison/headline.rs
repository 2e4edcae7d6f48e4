//! The sentences that sum up a comparison.

use std::collections::{BTreeMap, BTreeSet};

use deposed_analysis::comparison::{ComparedDesign, Difference, Measure, Reliance, Row, Sample};

use super::ComparisonReport;
use super::wording::{self, circumstance, middle, spread};
use crate::summary::assumptions;
use crate::text::{counted, list, titles};

impl ComparisonReport {
    /// States the result, without a full stop.
    pub fn title(&self) -> String {
        let result = if self.comparison.layout.protections.is_empty() {
            self.design_result()
        } else {
            self.protection_result()
        };
        self.common_store().map_or(result.clone(), |store| format!("{store}: {result}"))
    }

    /// Names the store with its version, if all designs have the same.
    fn common_store(&self) -> Option<String> {
        let designs = &self.comparison.layout.designs;
        let system = &designs.first()?.system;
        if designs.iter().any(|design| design.system != *system) {
            return None;
        }
        let versions = BTreeSet::from_iter(self.comparison.versions.iter().flatten());
        Some(match Vec::from_iter(versions)[..] {
            [only] => format!("{system} {only}"),
            _ => system.clone(),
        })
    }

    /// States the most important difference, and the most important one of the same design in the other direction.
    /// A violation comes first, even if the designs share it.
    fn design_result(&self) -> String {
        let changes = self.changes();
        let is_about_violation =
            |row: &Row| matches!(row.measure, Measure::LostWrites | Measure::Broken(_));
        let mut text = match changes.first() {
            Some((row, ..)) if is_about_violation(row) => String::new(),
            _ => self.first_violation().map(|clause| clause + "; ").unwrap_or_default(),
        };
        let Some(&(row, sample, direction)) = changes.first() else {
            return text + &self.lack_of_difference();
        };
        text += &format!("with {}, {}", self.design(sample.design).name, self.change(row, sample));
        let price = changes
            .iter()
            .find(|(_, other, own)| other.design == sample.design && *own != direction);
        text.extend(price.map(|(row, other, _)| format!(", but {}", self.change(row, other))));
        text
    }

    /// Lists the ways in which designs are better or worse than their references, the most important first. A
    /// violation is a proof, so one in only one of the two counts whatever the rank test says of its rate.
    fn changes(&self) -> Vec<(&Row, &Sample, Difference)> {
        let mut changes = Vec::new();
        for row in &self.comparison.rows {
            for sample in &row.samples {
                let Some(difference) = sample.difference() else { continue };
                let has_broken =
                    [sample, self.reference(row, sample)].map(|one| one.rate().hits > 0);
                let direction = match (row.measure, has_broken) {
                    _ if difference.is_significant() => difference,
                    (Measure::Broken(_), [true, false]) => Difference::Worse,
                    (Measure::Broken(_), [false, true]) => Difference::Better,
                    _ => continue,
                };
                changes.push((row, sample, direction));
            }
        }
        changes.sort_by_key(|(row, sample, _)| {
            (row.measure, !sample.difference().is_some_and(Difference::is_significant))
        });
        changes
    }

    /// Names the most important guarantee that broke, and the designs in which it did.
    fn first_violation(&self) -> Option<String> {
        let has_broken = |sample: &Sample| !sample.anomalies.is_empty();
        let rows = self.comparison.rows.iter().filter(|row| row.samples.iter().any(has_broken));
        let row = rows.min_by_key(|row| row.measure)?;
        let broken = row.samples.iter().filter(|sample| has_broken(sample));
        let names = broken.clone().map(|sample| &self.design(sample.design).name);
        Some(format!(
            "\"{}\" breaks{} with {} {}",
            wording::title(row.measure),
            wording::anomalies(broken),
            list(names),
            self.setting(row.experiment)
        ))
    }

    fn lack_of_difference(&self) -> String {
        let names =
            Vec::from_iter(self.comparison.layout.designs.iter().map(|design| design.name.clone()));
        let runs = counted(self.comparison.runs as u64, "run");
        let samples = self.comparison.rows.iter().flat_map(|row| &row.samples);
        let conclusions = Vec::from_iter(samples.filter_map(Sample::difference));
        let is_open = |conclusion: &Difference| {
            matches!(conclusion, Difference::TooFewRuns | Difference::Incomplete)
        };
        if !self.comparison.untested_designs().is_empty()
            || conclusions.is_empty()
            || conclusions.iter().any(is_open)
        {
            format!("too few runs to tell whether {} differ ({runs})", list(&names))
        } else {
            format!(
                "no difference beyond the noise between {} and {} in {runs}",
                names[0],
                names[1..].join(" or ")
            )
        }
    }

    /// Describes a difference in a clause: `120 writes are lost instead of 1,400 under partition:primaries`.
    fn change(&self, row: &Row, sample: &Sample) -> String {
        let reference = self.reference(row, sample);
        let has_equal_medians = sample.median() == reference.median();
        let format = if has_equal_medians { spread } else { middle };
        let own = format(row.measure, sample);
        let other = format(row.measure, reference);
        let what = match row.measure {
            Measure::LostWrites => format!("the writes lost are {own} instead of {other}"),
            Measure::Broken(guarantee) => {
                let anomalies = wording::anomalies([sample, reference]);
                format!("\"{}\" breaks{anomalies} in {own} instead of {other}", guarantee.title())
            }
            Measure::TwoLeaders => format!("two nodes lead for {own} instead of {other}"),
            Measure::Failover => format!("a failover takes {own} instead of {other}"),
            Measure::Outage => format!("writes stop for {own} instead of {other}"),
            Measure::WriteLatency => format!("a write takes {own} instead of {other}"),
            Measure::Throughput => format!("the throughput is {own} instead of {other}"),
        };
        format!("{what} {}", self.setting(row.experiment))
    }

    /// Names an experiment by its fault and, if the comparison has several, by its workload.
    pub(crate) fn setting(&self, experiment: usize) -> String {
        let experiments = &self.comparison.layout.experiments;
        let own = &experiments[experiment];
        if experiments.iter().all(|other| other.workload == own.workload) {
            circumstance(own)
        } else {
            format!("{} in {}", circumstance(own), own.workload)
        }
    }

    /// Returns a sentence for each difference, labeled `better` or `worse`. A guarantee that broke in only one
    /// of two designs is a fact even if its rate may be chance, and is labeled `seen`.
    pub(crate) fn findings(&self) -> Vec<(&'static str, String)> {
        let sentence = |row: &Row, sample: &Sample| {
            let reference = self.reference(row, sample);
            let subject = match row.measure {
                Measure::Broken(guarantee) => {
                    format!("\"{}\" broke {} in", guarantee.title(), self.setting(row.experiment))
                }
                measure => format!("{} {}:", wording::title(measure), self.setting(row.experiment)),
            };
            format!(
                "{subject} {} with {}, against {} with {}.",
                spread(row.measure, sample),
                self.design(sample.design).name,
                spread(row.measure, reference),
                self.design(reference.design).name,
            )
        };
        let labeled = |(row, sample, direction): (&Row, &Sample, Difference)| {
            let is_significant = sample.difference() == Some(direction);
            (
                if is_significant { wording::difference(direction) } else { "seen" },
                sentence(row, sample),
            )
        };
        self.changes().into_iter().map(labeled).collect()
    }

    /// Names each protection by the most that any guarantee owes to it.
    fn protection_result(&self) -> String {
        let mut by_result = BTreeMap::<(Reliance, String), Vec<String>>::new();
        for protection in &self.comparison.layout.protections {
            let own = self
                .comparison
                .reliances
                .iter()
                .filter(|result| result.protection == protection.name);
            let reliances = BTreeSet::from_iter(own.clone().map(|result| result.reliance.clone()));
            let most = reliances.first().cloned().unwrap_or(Reliance::NotTested);
            let limit =
                if most < Reliance::Insufficient && reliances.contains(&Reliance::Insufficient) {
                    ", but not always enough".into()
                } else if most == Reliance::NotSeenToMatter {
                    let challenged = own.filter(|result| result.reliance == most);
                    let runs = BTreeMap::from_iter(
                        challenged.map(|result| (result.experiment, result.broken_without.runs)),
                    );
                    format!(" in {}", counted(runs.values().sum::<u32>().into(), "run"))
                } else {
                    String::new()
                };
            by_result.entry((most, limit)).or_default().push(protection.name.clone());
        }
        let tells_of_violation =
            by_result.keys().any(|(reliance, _)| *reliance < Reliance::TooFewRuns);
        let mut clauses = Vec::from_iter(self.first_violation().filter(|_| !tells_of_violation));
        for ((reliance, limit), names) in by_result {
            let verb = if names.len() == 1 { "is" } else { "are" };
            clauses.push(format!(
                "{} {verb} {}{limit}",
                list(&names),
                wording::reliance(&reliance)
            ));
        }
        clauses.join("; ")
    }

    /// Says for which guarantees and under which faults a protection is load-bearing, and so on.
    pub(crate) fn protection_sentences(&self, name: &str) -> Vec<String> {
        let experiments = &self.comparison.layout.experiments;
        let mut faults = BTreeMap::<_, Vec<String>>::new();
        for result in self.comparison.reliances.iter().filter(|result| result.protection == name) {
            let experiment = &experiments[result.experiment];
            let key = (&result.reliance, result.guarantee, &experiment.workload);
            faults
                .entry(key)
                .or_default()
                .extend(experiment.fault.is_some().then(|| experiment.fault_names()));
        }
        if faults.is_empty() {
            return vec![format!("{name} is not tested: no run has a result for its guarantees.")];
        }
        let sentences = faults.into_iter().map(|((reliance, guarantee, workload), faults)| {
            let reliance = wording::reliance(reliance);
            let title = guarantee.title();
            format!("{name} is {reliance} for \"{title}\" in {workload} under {}.", list(faults))
        });
        sentences.collect()
    }

    /// States the timers on which the times of failovers rest, once if all designs have the same.
    pub(crate) fn timer_sentences(&self) -> Vec<String> {
        let is_timed = |row: &Row| matches!(row.measure, Measure::Failover | Measure::Outage);
        let designs = &self.comparison.layout.designs;
        if !self.comparison.rows.iter().any(is_timed) {
            Vec::new()
        } else if designs.iter().all(|design| design.timers == designs[0].timers) {
            vec![assumptions::timers(&designs[0].timers)]
        } else {
            let sentence = |design: &ComparedDesign| {
                format!("{}: {}", design.name, assumptions::timers(&design.timers))
            };
            designs.iter().map(sentence).collect()
        }
    }

    /// Explains what the comparison has not shown, the most important first.
    pub(crate) fn caveats(&self) -> Vec<String> {
        let comparison = &self.comparison;
        let mut sentences =
            Vec::from_iter(self.interrupted.iter().map(|by| format!("It was stopped by {by}.")));
        let untested = comparison.untested_designs();
        if !untested.is_empty() {
            let names = list(untested.iter().map(|design| &design.name));
            sentences.push(format!("No run gave figures for {names}."));
        }
        if let Some(level) = &comparison.layout.level {
            sentences
                .push(format!("All designs are held to {level}, although not all promise it."));
        }
        let untested = titles(comparison.layout.untested.iter().copied());
        if !untested.is_empty() {
            sentences.push(format!("No workload tested {untested}; --workload selects others."));
        }
        let mut open = Vec::new();
        for experiment in 0..comparison.layout.experiments.len() {
            let samples = comparison.rows_of(experiment).flat_map(|row| &row.samples);
            let conclusions = Vec::from_iter(samples.filter_map(Sample::difference));
            if conclusions.is_empty() || conclusions.contains(&Difference::TooFewRuns) {
                open.push(self.setting(experiment));
            }
        }
        if !open.is_empty() {
            let open =
                if open.len() > 3 { format!("in {} experiments", open.len()) } else { list(&open) };
            sentences.push(format!(
                "Some figures have too few runs {open}; --resume with a larger --budget adds more."
            ));
        }
        let left_out =
            comparison.shortfalls.iter().filter(|shortfall| shortfall.is_left_out).count();
        if left_out > 0 {
            sentences.push(format!("{} gave no figures.", counted(left_out as u64, "trial")));
        }
        sentences
    }

    pub(crate) fn design(&self, position: usize) -> &ComparedDesign {
        &self.comparison.layout.designs[position]
    }

    /// Returns the sample with which another has been contrasted.
    fn reference<'r>(&self, row: &'r Row, sample: &'r Sample) -> &'r Sample {
        self.design(sample.design).reference.and_then(|design| row.sample(design)).unwrap_or(sample)
    }
}
