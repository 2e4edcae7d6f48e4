//! The phrases that all reports on suites share.

use std::collections::BTreeSet;

use deposed_analysis::Impact;
use deposed_analysis::nightly::{
    CellResult, CellStatus, LastingChange, Mark, Night, Sighting, TrackedFinding, Trend,
    TrialResult,
};

use crate::text::counted;

/// Returns when a night started, in UTC: `2026-01-05 02:00`.
pub(super) fn date(night: &Night) -> String {
    night.started.format("%Y-%m-%d %H:%M").to_string()
}

/// Names a night's suite and label, counts its cells, and says how bad its worst finding is.
pub(super) fn headline(night: &Night) -> String {
    let label = night.label.iter().map(|label| format!(" at {label}"));
    let runs = night.cells.iter().map(|cell| cell.runs.len() as u64).sum();
    let none = format!("no unexpected safety violation in {}", counted(runs, "run"));
    let worst = match night.worst_impact() {
        _ if runs == 0 => String::new(),
        Some(Impact::Safety) => "; safety was violated".into(),
        Some(impact) => format!("; {none}, and the worst finding is one of {impact}"),
        None => format!("; {none}"),
    };
    let mut untested = String::new();
    for (label, names) in [
        ("not tested on these nodes", night.unsupported_faults()),
        ("no challenge of some guarantees by", night.unfilled_families()),
    ] {
        if !names.is_empty() {
            untested += &format!("; {label}: {}", Vec::from_iter(names).join(", "));
        }
    }
    format!("{}{}: {}{worst}{untested}", night.suite, String::from_iter(label), tally(night))
}

/// Counts the cells by status: `1 failed, 2 not-run, 9 passed`.
pub(super) fn tally(night: &Night) -> String {
    let present = CellStatus::ALL.into_iter().filter(|status| night.count(*status) > 0);
    let counts = present.map(|status| format!("{} {}", night.count(status), status.as_str()));
    let retried = night.cells.iter().filter(|cell| !cell.retries.is_empty()).count();
    match (Vec::from_iter(counts).join(", "), retried) {
        (counts, _) if counts.is_empty() => "could not start".into(),
        (counts, 0) => counts,
        (counts, _) => format!("{counts} ({retried} retried)"),
    }
}

/// Lists the stores that ran in a night, each with its version and build.
pub(super) fn stores(night: &Night) -> Vec<String> {
    let runs = night.cells.iter().flat_map(|cell| cell.runs.iter().map(move |run| (cell, run)));
    let named =
        runs.filter_map(|(cell, run)| Some(format!("{} {}", cell.subject.system, run.tested()?)));
    BTreeSet::from_iter(named).into_iter().collect()
}

/// Returns a cell's detail, followed by the reasons for any retries.
pub(super) fn result(cell: &CellResult) -> String {
    let retries = cell.retries.iter().map(|reason| format!("; retried after: {reason}"));
    cell.detail.clone() + &String::from_iter(retries)
}

/// Returns a cell's link relative to its night's own directory.
pub(super) fn local_link<'a>(night: &Night, cell: &'a CellResult) -> Option<&'a str> {
    cell.link.as_ref()?.strip_prefix(&night.path)?.strip_prefix('/')
}

/// Names a finding, its latest configuration and its id: `stale-read in etcd set [5d41402a]`.
pub(super) fn title(finding: &TrackedFinding<'_>) -> String {
    let signature = &finding.summary.signature;
    format!("{} in {} [{}]", signature, finding.last.cell.subject, signature.id())
}

/// Describes a finding and its past in one line.
pub(super) fn finding_line(finding: &TrackedFinding<'_>) -> String {
    let mut parts = vec![finding.impact().to_string()];
    parts.extend(finding.change.clone());
    parts.push(finding.rate.with_interval());
    parts.extend(last_good(finding).map(|build| format!("last good {build}")));
    parts.push(format!("first bad {}", seen_in(&finding.first_bad)));
    if finding.last.night.path != finding.first_bad.night.path {
        parts.push(format!("last seen {}", seen_in(&finding.last)));
    }
    parts.extend(finding.known_issue.iter().map(|(issue, objection)| match objection {
        None if issue.mark == Mark::False => format!("marked as false ({})", issue.reason),
        Some(why) if issue.mark == Mark::False => {
            format!("not covered by its mark as false: {why}")
        }
        None => format!("known issue {} ({})", issue.link, issue.reason),
        Some(why) => format!("not covered by the known issue {}: {why}", issue.link),
    }));
    format!("{}: {}", title(finding), parts.join("; "))
}

/// Describes a lasting change: `from 1.02 s to 9.80 s since 2026-01-05 02:00, a1b2c3`.
pub(super) fn change(trend: &Trend<'_>, change: &LastingChange, nights: &[Night]) -> String {
    let [before, after] = [change.before, change.after].map(|value| trend.figure.format(value));
    format!("from {before} to {after} since {}", build(&nights[change.since], None))
}

/// Does the same, and names the figure and the experiment.
pub(super) fn change_line(trend: &Trend<'_>, it: &LastingChange, nights: &[Night]) -> String {
    let figure = trend.figure.title();
    let step = change(trend, it, nights);
    format!("the {figure} of {} went {step}", trend.experiment)
}

/// Names the night and the build of a sighting.
pub(super) fn seen_in(sighting: &Sighting<'_>) -> String {
    build(sighting.night, sighting.trial())
}

/// Names the last night and build before a finding began.
pub(super) fn last_good(finding: &TrackedFinding<'_>) -> Option<String> {
    finding.last_good.map(|(night, run)| build(night, Some(run)))
}

/// Names a night with what it tested: `2026-01-05 02:00, 3.4.23 (build 5d41402a), a1b2c3`.
fn build(night: &Night, run: Option<&TrialResult>) -> String {
    let parts = [Some(date(night)), run.and_then(TrialResult::tested), night.label.clone()];
    Vec::from_iter(parts.into_iter().flatten()).join(", ")
}
