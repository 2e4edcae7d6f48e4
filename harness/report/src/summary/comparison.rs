//! Aggregates the metrics of two sets of runs.

use std::collections::{BTreeMap, BTreeSet};

use deposed_analysis::{Metrics, Results};
use deposed_checkers::Verdict;
use deposed_core::plan::Plan;

use super::settings;
use crate::text::{self, count, counted, percent};

/// A checked run on one side of a comparison.
#[derive(Debug, Clone)]
pub struct ComparedRun {
    /// The content of `plan.json`.
    pub plan: Plan,
    /// The content of `results.json`.
    pub results: Results,
}

/// Two sets of runs, A and B, side by side. Neither is empty, and each has one configuration.
#[derive(Debug)]
pub struct Comparison<'a>(pub(crate) [Vec<&'a ComparedRun>; 2]);

/// One metric on both sides.
pub(crate) struct Row {
    pub(crate) name: String,
    /// Whether the metric belongs in an overview.
    pub(crate) is_key: bool,
    pub(crate) sides: [Option<Aggregate>; 2],
}

/// A metric over several runs.
pub(crate) struct Aggregate {
    pub(crate) value: String,
    /// The number of runs behind the value, and its range.
    pub(crate) basis: String,
}

impl<'a> Comparison<'a> {
    /// Compares two sides, each of runs that differ only in their seeds.
    ///
    /// # Errors
    /// With the name of a setting that differs within a side, since such runs cannot be pooled.
    ///
    /// # Panics
    /// If a side is empty.
    pub fn new(a: &'a [ComparedRun], b: &'a [ComparedRun]) -> Result<Self, String> {
        assert!(!a.is_empty() && !b.is_empty(), "each side needs a run");
        match [a, b].iter().find_map(|side| varying(side.iter()).pop_first()) {
            Some(setting) => Err(setting),
            None => Ok(Self([a, b].map(Vec::from_iter))),
        }
    }
}

/// Returns the names of the settings that differ among runs.
fn varying<'r>(runs: impl Iterator<Item = &'r ComparedRun>) -> BTreeSet<String> {
    let all: Vec<_> = runs.map(|run| settings::all(&run.plan)).collect();
    let names: BTreeSet<_> = all.iter().flat_map(BTreeMap::keys).collect();
    let varies = |name: &&String| all.iter().any(|run| run.get(*name) != all[0].get(*name));
    names.into_iter().filter(varies).cloned().collect()
}

impl Comparison<'_> {
    /// Returns each setting that differs, as its name and its values in A and B.
    pub(crate) fn differences(&self) -> Vec<[String; 3]> {
        let [a, b] = self.0.each_ref().map(|side| side[0]);
        let sides = [a, b].map(|run| settings::all(&run.plan));
        let row = |name: String| {
            let [a, b] = sides.each_ref().map(|all| all.get(&name).map_or("not set", |v| v).into());
            [name, a, b]
        };
        varying([a, b].into_iter()).into_iter().map(row).collect()
    }

    /// Returns the metrics that at least one side measured.
    pub(crate) fn rows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        let mut add =
            |name: &str, is_key, aggregate: &dyn Fn(&[&ComparedRun]) -> Option<Aggregate>| {
                let sides = self.0.each_ref().map(|runs| aggregate(runs));
                if sides.iter().any(Option::is_some) {
                    rows.push(Row { name: name.into(), is_key, sides });
                }
            };
        let time = |ns: f64| text::duration(ns as u64);
        let floats = |ns: &[u64]| Vec::from_iter(ns.iter().map(|&ns| ns as f64));
        add("Verdict", true, &verdicts);
        add("Writes lost", true, &lost_writes);
        add("Proven faults", false, &proven_faults);
        add("Failovers", false, &|runs| total(runs, |results| results.failovers, count));
        add("Failover time", true, &|runs| {
            bound(runs, "≥", median(runs, |m| floats(&m.failover_ns), time))
        });
        if self.0.iter().flatten().any(|run| run.results.metrics.dual_leader_ns > Some(0)) {
            add("Time with two leaders", false, &|runs| {
                total(runs, |r| r.metrics.dual_leader_ns, text::duration)
            });
        }
        add("Write availability", true, &|runs| {
            bound(runs, "≤", median(runs, |m| Vec::from_iter(m.availability), percent))
        });
        add("Median latency", true, &|runs| {
            median(runs, |m| floats(m.latency_p50_ns.as_slice()), time)
        });
        add("99th percentile latency", false, &|runs| {
            median(runs, |m| floats(m.latency_p99_ns.as_slice()), time)
        });
        add("Successful operations", false, &|runs| {
            median(runs, |m| Vec::from_iter(m.throughput), |n| format!("{n:.1}/s"))
        });
        let anomalies: BTreeSet<_> = (self.0.iter().flatten().map(|run| &run.results.metrics))
            .flat_map(|metrics| metrics.violations.keys().chain(metrics.permitted.keys()))
            .collect();
        for name in anomalies {
            // Waiving a guarantee on one side must not look like an improvement.
            let occurrences = |Results { metrics, .. }: &Results| -> u64 {
                metrics.violations.get(name).into_iter().chain(metrics.permitted.get(name)).sum()
            };
            add(&format!("Anomaly {name}"), false, &|runs| {
                total(runs, |results| Some(occurrences(results)), count)
            });
        }
        rows
    }
}

fn verdicts(runs: &[&ComparedRun]) -> Option<Aggregate> {
    let worst = runs.iter().map(|run| run.results.verdict).max()?;
    let counts = [Verdict::Invalid, Verdict::Unknown, Verdict::Valid].into_iter().filter_map(|v| {
        let n = runs.iter().filter(|run| run.results.verdict == v).count();
        (n > 0).then(|| format!("{} {v}", counted(n as u64, "run")))
    });
    Some(Aggregate { value: worst.to_string(), basis: Vec::from_iter(counts).join(", ") })
}

/// Totals the proven injections. More faults mean more outages and more chances to lose writes.
fn proven_faults(runs: &[&ComparedRun]) -> Option<Aggregate> {
    let mut by_fault: BTreeMap<&str, u64> = BTreeMap::new();
    for (fault, coverage) in runs.iter().flat_map(|run| &run.results.faults) {
        *by_fault.entry(fault).or_default() += coverage.proven;
    }
    let each = Vec::from_iter(by_fault.iter().map(|(fault, n)| format!("{} {fault} ", count(*n))));
    let basis = format!("{}in {}", each.join("+ "), counted(runs.len() as u64, "run"));
    Some(Aggregate { value: count(by_fault.values().sum()), basis })
}

/// Marks a figure as a bound if it counts writes that were lost.
fn bound(runs: &[&ComparedRun], sign: &str, figure: Option<Aggregate>) -> Option<Aggregate> {
    let is_bound = runs.iter().any(|run| run.results.metrics.counts_lost_writes);
    figure.map(|figure| match is_bound {
        true => Aggregate { value: format!("{sign} {}", figure.value), ..figure },
        false => figure,
    })
}

fn lost_writes(runs: &[&ComparedRun]) -> Option<Aggregate> {
    let metrics = runs.iter().map(|run| &run.results.metrics);
    let measured: Vec<_> = metrics.filter(|metrics| metrics.lost_writes.is_some()).collect();
    let lost: u64 = measured.iter().filter_map(|metrics| metrics.lost_writes).sum();
    let all: u64 = measured.iter().filter_map(|metrics| metrics.acknowledged_writes).sum();
    let at_least =
        if measured.iter().any(|metrics| metrics.lost_writes_max.is_some()) { "≥ " } else { "" };
    (all > 0).then(|| Aggregate {
        value: format!("{at_least}{}", percent(lost as f64 / all as f64)),
        basis: format!(
            "{} of {} in {}",
            count(lost),
            count(all),
            counted(measured.len() as u64, "run")
        ),
    })
}

fn total(
    runs: &[&ComparedRun],
    value: impl Fn(&Results) -> Option<u64>,
    format: fn(u64) -> String,
) -> Option<Aggregate> {
    // Runs that did not measure the figure are left out.
    let runs: Vec<u64> = runs.iter().filter_map(|run| value(&run.results)).collect();
    let values: Vec<u64> = runs.iter().copied().filter(|&n| n > 0).collect();
    let share = if values.is_empty() || values.len() == runs.len() {
        String::new()
    } else {
        format!("{} of ", values.len())
    };
    let basis = format!("in {share}{}", counted(runs.len() as u64, "run"));
    (!runs.is_empty()).then(|| Aggregate { value: format(values.iter().sum()), basis })
}

fn median(
    runs: &[&ComparedRun],
    samples: impl Fn(&Metrics) -> Vec<f64>,
    format: fn(f64) -> String,
) -> Option<Aggregate> {
    let by_run: Vec<_> =
        runs.iter().map(|run| samples(&run.results.metrics)).filter(|s| !s.is_empty()).collect();
    let mut values = by_run.concat();
    values.sort_by(f64::total_cmp);
    let (min, max) = (format(*values.first()?), format(*values.last()?));
    let range = if min == max { String::new() } else { format!("{min} to {max} ") };
    Some(Aggregate {
        value: format(values[(values.len() - 1) / 2].midpoint(values[values.len() / 2])),
        basis: format!("{range}in {}", counted(by_run.len() as u64, "run")),
    })
}
