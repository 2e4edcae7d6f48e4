//! The state of all suites, in the subset of OpenMetrics that Prometheus's text format shares.

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};
use deposed_analysis::nightly::{CellStatus, Figure, FindingState, Night, Triage};

/// The time without a start after which a suite is taken to be retired. Until then it is overdue.
const RETIREMENT: TimeDelta = TimeDelta::days(14);

/// The name of a gauge, after `deposed_`, and its description.
type Gauge = (&'static str, &'static str);

const START: Gauge = ("suite_start_timestamp_seconds", "Start of the latest execution.");
const UPDATE: Gauge =
    ("suite_update_timestamp_seconds", "Time of this file, which a running suite keeps recent.");
const STATE: Gauge = ("suite_state", "Whether the latest execution is running, ended or died.");
const SUCCESS: Gauge = (
    "suite_success",
    "Whether the last execution that is over was green, and nothing has failed since.",
);
const CELLS: Gauge = ("suite_cells", "Cells of the latest execution by status.");
const FINDINGS: Gauge = ("suite_findings", "Findings by state.");
const CELL_SUCCESS: Gauge = ("cell_success", "Whether the cell was green when it last ran.");
const CELL_RETRIES: Gauge = ("cell_retries", "Trials that had to be repeated when it last ran.");

const fn gauge_of(figure: Figure) -> Gauge {
    match figure {
        Figure::Failover => ("cell_failover_seconds", "The longest failover."),
        Figure::Availability => ("cell_availability_ratio", "The availability of writes."),
        Figure::LostWrites => ("cell_lost_writes", "Acknowledged writes that were lost."),
        Figure::TwoLeaders => ("cell_two_leaders_seconds", "The time with two leaders."),
    }
}

/// Renders the gauges of all suites that still run, as of the time `now`.
pub fn metrics(suites: &[Triage<'_>], now: DateTime<Utc>) -> String {
    let mut lines = BTreeMap::<Gauge, String>::new();
    for triage in suites.iter().filter(|triage| still_runs(triage.latest, suites, now)) {
        for (gauge, label, value) in samples(triage, now) {
            let label = label.map(|(name, text)| format!(",{name}=\"{}\"", quote(text)));
            let suite = quote(&triage.latest.suite);
            let label = label.unwrap_or_default();
            *lines.entry(gauge).or_default() +=
                &format!("deposed_{}{{suite=\"{suite}\"{label}}} {value}\n", gauge.0);
        }
    }
    let family = |((name, help), lines)| {
        format!("# HELP deposed_{name} {help}\n# TYPE deposed_{name} gauge\n{lines}")
    };
    String::from_iter(lines.into_iter().map(family)) + "# EOF\n"
}

/// Returns false for the latest night of a suite that is retired, or of a selection whose whole suite has run since.
fn still_runs(night: &Night, suites: &[Triage<'_>], now: DateTime<Utc>) -> bool {
    let supersedes = |other: &Night| {
        let has_run = !other.in_progress && other.problem.is_none();
        has_run
            && Some(&other.suite) == night.selection_of.as_ref()
            && other.started > night.started
    };
    night.in_progress
        || now - night.started < RETIREMENT
            && !suites.iter().flat_map(|suite| suite.nights).any(supersedes)
}

/// A gauge, its label besides the suite's name, and its value.
type Sample<'a> = (Gauge, Option<(&'static str, &'a str)>, f64);

fn samples<'a>(triage: &Triage<'a>, now: DateTime<Utc>) -> Vec<Sample<'a>> {
    let night = triage.latest;
    let mut samples = vec![
        (START, None, night.started.timestamp() as f64),
        (UPDATE, None, now.timestamp() as f64),
        (SUCCESS, None, is_successful(triage.nights).into()),
    ];
    let has_ended = !night.in_progress && !night.has_died;
    for (state, holds) in
        [("running", night.in_progress), ("ended", has_ended), ("died", night.has_died)]
    {
        samples.push((STATE, Some(("state", state)), holds.into()));
    }
    for status in CellStatus::ALL {
        samples.push((CELLS, Some(("status", status.as_str())), night.count(status) as f64));
    }
    for state in FindingState::ALL {
        let count = triage.findings.iter().filter(|finding| finding.state == state).count();
        samples.push((FINDINGS, Some(("state", state.as_str())), count as f64));
    }
    // A series that vanished while its cell waits for its turn would end an alert.
    let planned = triage.nights.iter().rfind(|night| !night.cells.is_empty()).unwrap_or(night);
    let results = triage.nights.iter().flat_map(|night| &night.cells);
    let results = results.filter(|cell| cell.status.has_run());
    let last_run = BTreeMap::from_iter(results.map(|cell| (&cell.name, cell)));
    for cell in planned.cells.iter().filter_map(|cell| last_run.get(&cell.name)) {
        let label = Some(("cell", cell.name.as_str()));
        samples.push((CELL_SUCCESS, label, cell.status.is_green().into()));
        samples.push((CELL_RETRIES, label, cell.retries.len() as f64));
    }
    for trend in &triage.trends {
        if planned.cells.iter().any(|cell| cell.experiment() == trend.experiment) {
            samples.push((
                gauge_of(trend.figure),
                Some(("cell", trend.experiment)),
                trend.latest(),
            ));
        }
    }
    samples
}

/// A night that is running can only make this false.
fn is_successful(nights: &[Night]) -> bool {
    for night in nights.iter().rev() {
        if !night.in_progress {
            return night.status().is_green();
        }
        if night.count(CellStatus::Failed) > 0 {
            return false;
        }
    }
    true
}

fn quote(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
