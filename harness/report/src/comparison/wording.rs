//! The words for the measures, figures and conclusions of a comparison.

use std::collections::BTreeSet;

use deposed_analysis::comparison::{ComparedExperiment, Difference, Measure, Reliance, Sample};

use crate::text::{self, count, counted, duration, list};

/// The most anomalies that a headline names.
const ANOMALIES_MAX: usize = 3;

/// Names a measure, as the heading of a row.
pub(crate) const fn title(measure: Measure) -> &'static str {
    match measure {
        Measure::LostWrites => "Writes lost",
        Measure::Broken(guarantee) => guarantee.title(),
        Measure::TwoLeaders => "Time with two leaders",
        Measure::Failover => "Time of a failover",
        Measure::Outage => "Longest outage",
        Measure::WriteLatency => "Latency of a write",
        Measure::Throughput => "Throughput",
    }
}

/// Formats one value with its unit.
fn value(measure: Measure, value: f64) -> String {
    match measure {
        Measure::LostWrites | Measure::Broken(_) => count(value as u64),
        Measure::Throughput => format!("{}/s", count(value.round() as u64)),
        _ => duration((value * 1e9).round() as u64),
    }
}

/// Formats the median of a sample, or the rate at which a guarantee broke.
pub(crate) fn middle(measure: Measure, sample: &Sample) -> String {
    match (measure, sample.median()) {
        (_, None) => "not measured".into(),
        (Measure::Broken(_), _) => sample.rate().to_string(),
        (_, Some(median)) => value(measure, median),
    }
}

/// States the range of a sample and its number of runs: `1.2 s to 1.9 s in 6 runs`.
pub(crate) fn range(measure: Measure, sample: &Sample) -> String {
    let runs = counted(sample.values.len() as u64, "run");
    let mut text = match &sample.values[..] {
        [] => return String::new(),
        [_] => runs,
        [least, .., most] if least == most => format!("in all {runs}"),
        [least, .., most] => {
            format!("{} to {} in {runs}", value(measure, *least), value(measure, *most))
        }
    };
    if sample.unmeasured > 0 {
        text += &format!("; not measured in {} more", sample.unmeasured);
    }
    text
}

/// Formats a figure with its spread: `1.5 s (1.2 s to 1.9 s in 6 runs)`.
pub(crate) fn spread(measure: Measure, sample: &Sample) -> String {
    if matches!(measure, Measure::Broken(_)) || sample.values.is_empty() {
        return middle(measure, sample);
    }
    format!("{} ({})", middle(measure, sample), range(measure, sample))
}

/// Names the first anomalies that broke a guarantee, after a space and in parentheses.
pub(super) fn anomalies<'s>(samples: impl IntoIterator<Item = &'s Sample>) -> String {
    let all = BTreeSet::from_iter(samples.into_iter().flat_map(|sample| &sample.anomalies));
    let mut names = Vec::from_iter(all.iter().take(ANOMALIES_MAX).map(ToString::to_string));
    if all.len() > ANOMALIES_MAX {
        names.push(format!("{} more", all.len() - ANOMALIES_MAX));
    }
    if names.is_empty() { String::new() } else { format!(" ({})", list(&names)) }
}

/// Says how a design relates to its reference.
pub(crate) const fn difference(difference: Difference) -> &'static str {
    match difference {
        Difference::Better => "better",
        Difference::Worse => "worse",
        Difference::Alike => "about the same",
        Difference::WithinNoise => "within the noise",
        Difference::Incomplete => "too often not measured to tell",
        Difference::TooFewRuns => "too few runs to tell",
    }
}

/// Says what a guarantee owes to a protection.
pub(crate) fn reliance(reliance: &Reliance) -> String {
    match reliance {
        Reliance::LoadBearing => "load-bearing".into(),
        Reliance::PerhapsLoadBearing => "perhaps load-bearing".into(),
        Reliance::Insufficient => "not enough".into(),
        Reliance::Covered(others) => format!("covered by {}", list(others)),
        Reliance::TooFewRuns => "undecided".into(),
        Reliance::NotSeenToMatter => "not seen to matter".into(),
        Reliance::NotChallenged => "not challenged".into(),
        Reliance::NotTested => "not tested".into(),
    }
}

/// Names the fault of an experiment: `under partition:primaries`.
pub(crate) fn circumstance(experiment: &ComparedExperiment) -> String {
    match experiment.fault {
        Some(_) => format!("under {}", experiment.fault_names()),
        None => "without faults".into(),
    }
}

/// Describes the load and the length of an experiment, in whole sentences.
pub(crate) fn conditions(experiment: &ComparedExperiment) -> String {
    let clients = counted(experiment.clients as u64, "client");
    let length = text::duration_ms(experiment.length_ms);
    let workload = &experiment.workload;
    match experiment.rate {
        Some(rate) => format!(
            "The fault lasts {length}, while {clients} run {workload} at {rate} operations a second."
        ),
        None => format!(
            "For the throughput, {clients} run {workload} as fast as they can for {length}. The latency is the \
             median in the runs with faults, before those begin."
        ),
    }
}
