//! The supporting sections of a report: performance, checks, limits and collapsed appendices.

use deposed_analysis::Check;
use deposed_core::scenario::{ReadBackRecord, last_checkpoint};
use deposed_history::{Disturbance, Injection};

use super::model::{Block, Style, Text};
use crate::plot::performance::Performance;
use crate::summary::journal::journal_lines;
use crate::summary::{Report, glossary, settings};
use crate::text::{self, count, fault, sentence};

const REPEAT_LIMIT: &str = "A run can show that a defect exists, but not that none does. The seed fixes \
    the operations and faults, not their interleaving, so a repeat may end differently.";
const TIMING_LIMIT: &str = "Operations are timed by one monotonic clock on the controller. One that times \
    out is indeterminate: it may take effect later or never, and is never counted as lost.";
const POLLING_LIMIT: &str = "Leaders are polled, so their terms can lag by a second or two, and a paused \
    leader is not shown. No anomaly is derived from these polls. RTO is the longest wait for a surviving \
    write around a failover.";
const UNPOLLED_LIMIT: &str =
    "No poll found a node that leads, so if the store has one, its changes were not counted.";
const OUTAGE_LIMIT: &str = "An outage is a time of at least 250 ms in which clients tried to write and no \
    write survived, and availability is the share of the load outside outages. Both depend on the clients' \
    rate and timeout.";

pub(super) fn blocks(report: &Report<'_>) -> Vec<Block> {
    let section = |title: &str, blocks| Block::Section(title.into(), blocks);
    let collapsed = |title: &str, blocks| Block::Collapsed(title.into(), blocks);
    let checks = Block::table(
        ["Check", "Verdict", "Result", "Property"],
        report.run.checks.iter().map(|own| check(report, own)),
    );
    let undecided = Block::list(report.undecided().iter().map(|part| sentence(part)));
    let leaders = if report.timeline.polled { POLLING_LIMIT } else { UNPOLLED_LIMIT };
    let limits = [REPEAT_LIMIT, TIMING_LIMIT, leaders, OUTAGE_LIMIT];
    vec![
        section("Throughput and latency", plots(report)),
        section("Checks", vec![checks, collapsed("Undecided parts", vec![undecided])]),
        section("Time that the store needed", vec![waits(report)]),
        section("Limits of this report", vec![Block::list(limits.map(Into::into))]),
        collapsed("Faults and their evidence", vec![faults(report)]),
        collapsed("Measured durations", vec![durations(report)]),
        collapsed("Operation counts", vec![operations(report)]),
        collapsed("Node logs around the first finding", logs(report)),
        collapsed("Plan and machines", plan(report)),
    ]
}

fn check(report: &Report<'_>, Check { analysis, .. }: &Check) -> [Text; 4] {
    [
        Text::new(Style::Strong, &analysis.checker),
        Text::new(Style::Colored(analysis.verdict), analysis.verdict.as_str()),
        text::cut(&analysis.summary, 400).into(),
        Text::new(
            Style::Soft,
            glossary::property(&analysis.checker, &report.run.plan.workload.guarantees),
        ),
    ]
}

fn plots(report: &Report<'_>) -> Vec<Block> {
    if report.counts.total.total() == 0 {
        return Vec::new();
    }
    let performance = Performance::new(report);
    vec![
        Block::Figure("throughput".into(), performance.throughput()),
        Block::Figure("latency".into(), performance.latency()),
        Block::Note("Shading marks the times at which a fault was active.".into()),
    ]
}

fn faults(report: &Report<'_>) -> Block {
    let mut all: Vec<_> = report.faults.iter().chain(&report.skipped_faults).collect();
    all.sort_by_key(|injection| injection.begin.time);
    let row = |injection: &Injection| {
        [
            format!("#{} {}", injection.id, fault::name(injection)),
            text::timestamp(injection.begin.time),
            injection.healed.map_or("–".into(), |healed| text::timestamp(healed.time)),
            fault::evidence(injection.evidence.as_ref()),
            fault::evidence(injection.healing.as_ref()),
        ]
    };
    Block::table(
        ["Fault", "From", "To", "Evidence of effect", "Evidence of healing"],
        all.into_iter().map(row),
    )
}

/// Lists the waits that go on for as long as the store makes progress.
fn waits(report: &Report<'_>) -> Block {
    let history = report.run.history;
    let checkpoints = report.experiments.iter().flat_map(|record| &record.checkpoints);
    let attempts = checkpoints
        .flat_map(|checkpoint| checkpoint.attempts.clone())
        .chain(last_checkpoint(history));
    let restarts = report.faults.iter().filter(|fault| fault.has(Disturbance::restarts_store));
    let restart_ns = |fault: &Injection| Some(fault.healed?.time.saturating_sub(fault.heal?.time));
    let read_backs = ReadBackRecord::all(history);
    let all = [
        ("Starts after a fault", Vec::from_iter(restarts.filter_map(restart_ns))),
        ("Checkpoints, with catching up", attempts.map(|attempt| attempt.took_ns).collect()),
        (
            "Reading everything back, with the wait for any missing data",
            read_backs.iter().map(|record| record.attempt.took_ns).collect(),
        ),
    ];
    let row = |(what, times): (&str, Vec<u64>)| {
        Some([what.into(), count(times.len() as u64), text::duration(*times.iter().max()?)])
    };
    Block::table(["Wait", "Count", "Longest"], all.into_iter().filter_map(row))
}

fn durations(report: &Report<'_>) -> Block {
    let all = report.analyses().flat_map(|analysis| {
        let permitted =
            analysis.figures.permitted.iter().map(|(name, all)| (name.as_str(), &all.sizes));
        analysis.figures.measures.iter().map(|(name, all)| (name.as_str(), all)).chain(permitted)
    });
    let rows = all.filter(|(_, d)| d.count > 0).map(|(name, d)| {
        let [min, median, max] = [d.min_ns, d.p50_ns, d.max_ns].map(text::signed_duration);
        [name.into(), glossary::measure(name).into(), count(d.count), min, median, max]
    });
    Block::table(["Measure", "Meaning", "Count", "Minimum", "Median", "Maximum"], rows)
}

fn operations(report: &Report<'_>) -> Block {
    let tallies = report.counts.by_f.iter().chain(&report.counts.by_node);
    let rows = tallies.map(|(name, t)| [name.clone(), count(t.ok), count(t.fail), count(t.info)]);
    Block::table(["Function or node", "Ok", "Failed", "Indeterminate"], rows)
}

fn logs(report: &Report<'_>) -> Vec<Block> {
    if report.logs.is_empty() {
        return Vec::new();
    }
    let note = format!(
        "Seconds since the start of the run; ~ marks the time at which something without a timestamp \
         was seen. `deposed logs {}` prints more, with filters.",
        report.run.plan.id
    );
    vec![Block::Note(note), Block::Listing(journal_lines(&report.excerpted_journal()))]
}

fn plan(report: &Report<'_>) -> Vec<Block> {
    let plan = report.run.plan;
    let hosts = plan.environment.iter().flat_map(|environment| &environment.nodes);
    let hosts = hosts.map(|(name, host)| {
        let packages = host.packages.iter().map(|(name, version)| format!("{name} {version}"));
        [name.clone(), host.os.clone(), host.kernel.clone(), Vec::from_iter(packages).join(", ")]
    });
    vec![
        Block::table(["Setting", "Value"], settings::all(plan).into_iter().map(|(k, v)| [k, v])),
        Block::table(["Node", "System", "Kernel", "Packages"], hosts),
    ]
}
