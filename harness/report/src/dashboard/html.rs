//! The dashboard: one self-contained page with findings, problems and a grid of cells by night.

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};
use deposed_analysis::Impact;
use deposed_analysis::nightly::{
    CellResult, CellStatus, FindingState, Mark, Night, Sighting, TrackedFinding, Triage,
};
use maud::{DOCTYPE, Markup, PreEscaped, html};

use super::{trends, wording};
use crate::summary::glossary;
use crate::text::sentence;

/// The number of nights in a grid. Findings take all nights into account.
const NIGHTS_SHOWN: usize = 30;
const POLICY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; img-src data:";

/// The longest time between two updates of the page while a suite runs.
pub const HEARTBEAT: TimeDelta = TimeDelta::minutes(5);

/// Renders the dashboard as of the time `now`. Its links are relative to the results directory.
pub fn dashboard(suites: &[Triage<'_>], now: DateTime<Utc>) -> String {
    let mut findings: Vec<_> = suites.iter().flat_map(|suite| &suite.findings).collect();
    findings.sort_by_key(|finding| finding.urgency());
    let cells = || {
        suites.iter().flat_map(|suite| suite.latest.cells.iter().map(|cell| (suite.latest, cell)))
    };
    let mut problems: Vec<_> =
        cells().filter(|(night, cell)| !cell.status.is_green() && !is_due(night, cell)).collect();
    problems.sort_by_key(|(_, cell)| std::cmp::Reverse(cell.status));
    let title = title(suites, problems.len());
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta http-equiv="Content-Security-Policy" content=(POLICY);
                link rel="icon" href="data:,";
                title { (title) " · deposed" }
                style { (PreEscaped(include_str!("style.css"))) }
            }
            body {
                h1 { (title) }
                @for suite in suites { (overview(suite, now)) }
                nav {
                    input #filter type="search" aria-label="Filter" placeholder="Filter by cell, system, workload, status or anomaly";
                    label { input #attention type="checkbox"; " Only what needs attention" }
                }
                @if !findings.is_empty() {
                    section #findings {
                        h2 { "Findings" }
                        table {
                            tr { th {} th { "Finding" } th { "Last good" } th { "First bad" } th { "Last seen" } th { "Hit rate" } }
                            @for finding in findings { (finding_row(finding)) }
                        }
                    }
                }
                @if !problems.is_empty() {
                    section #problems {
                        h2 { "Cells that need attention" }
                        table {
                            @for (night, cell) in problems {
                                tr data-search=(keywords(night, cell)) data-attention {
                                    td.state { span.badge.(cell.status.as_str()) { (cell.status.as_str()) } }
                                    td.name { a href=[href(cell.link.as_deref())] { (cell.name) } " " small { (night.suite) } }
                                    td { (cell.detail) }
                                }
                            }
                        }
                    }
                }
                @for suite in suites { (grid(suite)) (trends::table(suite)) }
                footer { @for status in CellStatus::ALL { span { (square(status)) " " (status.as_str()) } }
                    span { "updated " (now.format("%Y-%m-%d %H:%M")) " UTC" } }
                script { (PreEscaped(concat!(include_str!("filter.js"), include_str!("overdue.js")))) }
            }
        }
    };
    page.into_string()
}

/// Whether a cell has no result merely because its turn has not come.
fn is_due(night: &Night, cell: &CellResult) -> bool {
    night.in_progress && cell.status == CellStatus::NotRun
}

fn title(suites: &[Triage<'_>], problem_cells: usize) -> String {
    let nights = || suites.iter().map(|suite| suite.latest);
    let broken = nights().filter(|night| night.problem.is_some());
    let mut parts = Vec::from_iter(broken.map(|night| match night.cells.is_empty() {
        true => format!("The suite {} could not start", night.suite),
        false if night.has_died => format!("The suite {} died", night.suite),
        false => format!("The suite {} has a problem", night.suite),
    }));
    let findings = suites.iter().flat_map(|suite| &suite.findings);
    let news = findings.filter(|finding| finding.state <= FindingState::Changed);
    parts.extend(match (news.clone().count(), news.map(TrackedFinding::impact).min()) {
        (_, None) if !parts.is_empty() => None,
        (_, None) if nights().any(|night| night.in_progress) => {
            Some("No new findings so far".into())
        }
        (_, None) => Some("No new findings".into()),
        (1, Some(impact)) => Some(format!("1 new or changed finding, of {impact}")),
        (count, Some(worst)) => {
            Some(format!("{count} new or changed findings, the worst of {worst}"))
        }
    });
    parts.extend(match problem_cells {
        0 => None,
        1 => Some("1 cell needs attention".into()),
        count => Some(format!("{count} cells need attention")),
    });
    parts.join("; ")
}

/// Summarizes a suite's latest night. The page outlives the process that wrote it, so the browser
/// reveals the warning once its time has come.
fn overview(suite: &Triage<'_>, now: DateTime<Utc>) -> Markup {
    let night = suite.latest;
    let (overdue_at, warning) = if night.in_progress {
        (
            now + HEARTBEAT * 3,
            "This page is no longer being updated: the suite was probably killed.",
        )
    } else {
        let pauses =
            suite.nights.windows(2).rev().take(7).map(|pair| pair[1].started - pair[0].started);
        let usual = pauses.fold(TimeDelta::days(1), TimeDelta::max);
        (night.started + usual * 3 / 2, "These results are old: the suite has not run as usual.")
    };
    let running = Vec::from_iter(night.cells.iter().filter(|c| c.running).map(|c| c.name.as_str()));
    let tested = wording::stores(night);
    html! {
        p {
            (square(night.status())) " " a href={ "#suite-" (night.suite) } { (night.suite) } " "
            (wording::tally(night))
            small {
                " · started " (wording::date(night)) " UTC"
                @if let Some(label) = &night.label { " · " b { (label) } }
                @if !tested.is_empty() { " · tested " (tested.join(", ")) }
            }
        }
        @if night.in_progress { p.running { "Running: " (if running.is_empty() { "no cell yet".into() } else { running.join(", ") }) } }
        @if let Some(problem) = &night.problem { p.alert.problem { (problem) } }
        p.alert.overdue data-from=(overdue_at.timestamp()) hidden[now < overdue_at] { (warning) }
    }
}

/// The prefix keeps a path from being read as a URL with a scheme.
fn href(link: Option<&str>) -> Option<String> {
    link.map(|link| format!("./{link}"))
}

fn keywords(night: &Night, cell: &CellResult) -> String {
    format!(
        "{} {} {} {} {}",
        night.suite,
        cell.name,
        cell.subject,
        cell.status.as_str(),
        wording::result(cell)
    )
}

/// Introduces the entry of a known-issues file that is about a finding.
const fn entry_label(mark: Mark, has_objection: bool) -> &'static str {
    match (mark, has_objection) {
        (Mark::False, false) => "Marked as false ",
        (Mark::False, true) => "Not covered by its mark as false ",
        (_, false) => "Known issue ",
        (_, true) => "Not covered by the known issue ",
    }
}

fn square(status: CellStatus) -> Markup {
    let symbol = match status {
        CellStatus::Passed => "✓",
        CellStatus::Deferred => "·",
        CellStatus::Known => "K",
        CellStatus::Tolerated => "T",
        CellStatus::Unknown => "?",
        CellStatus::NotRun => "–",
        CellStatus::Error => "!",
        CellStatus::Missed => "M",
        CellStatus::Failed => "✕",
    };
    html! { span.square.(status.as_str()) { (symbol) } }
}

fn finding_row(finding: &TrackedFinding<'_>) -> Markup {
    let Sighting { night, cell, .. } = finding.last;
    let signature = &finding.summary.signature;
    let colour = match finding.state {
        FindingState::Gone | FindingState::Fixed => CellStatus::Passed,
        FindingState::Changed if finding.is_known() => CellStatus::Unknown,
        _ if finding.is_known() => CellStatus::Known,
        _ if !night.fail_on.includes(finding.impact()) => CellStatus::Tolerated,
        FindingState::SeenBefore => CellStatus::Unknown,
        _ if finding.impact() == Impact::Safety => CellStatus::Failed,
        FindingState::New | FindingState::Regressed | FindingState::Changed => CellStatus::Unknown,
    };
    html! {
        tr data-search={ (night.suite) " " (cell.name) " " (wording::title(finding)) " " (finding.state.as_str()) } data-attention[!colour.is_green()] {
            td.state { span.badge.(colour.as_str()) { (finding.state.as_str()) } }
            td {
                a href=[href(finding.last.link())] { b { (signature.anomaly) } " in " (cell.subject) } " "
                small { (finding.impact()) " · " (night.suite) " · " code { (signature.id()) } }
                @if let Some(detail) = signature.message.as_ref().or(signature.crash_point.as_ref()) {
                    br; code { (detail) }
                } @else if let Some(entry) = glossary::anomaly(&signature.anomaly.as_str().into()) { br; small { (entry.meaning) } }
                @if let Some(change) = &finding.change { br; b { (sentence(change)) } }
                @if let Some((issue, objection)) = &finding.known_issue {
                    @let is_web = ["https://", "http://"].iter().any(|scheme| issue.link.starts_with(scheme));
                    br; (entry_label(issue.mark, objection.is_some()))
                    a href=[is_web.then_some(&issue.link)] { (issue.link) } ": " (objection.as_ref().unwrap_or(&issue.reason))
                }
            }
            td.when { (wording::last_good(finding).unwrap_or_else(|| "none".into())) }
            @for sighting in [finding.first_bad, finding.last] {
                td.when { a href=[href(sighting.link())] { (wording::seen_in(&sighting)) } }
            }
            td.rate {
                (finding.rate.with_interval())
                @if finding.state == FindingState::SeenBefore && finding.clean_runs > 0 {
                    br; small { "clean since: " (finding.clean_runs) " of " (finding.clean_runs_needed()) " runs needed" }
                }
            }
        }
    }
}

fn grid(suite: &Triage<'_>) -> Markup {
    let nights = &suite.nights[suite.nights.len().saturating_sub(NIGHTS_SHOWN)..];
    let mut rows: BTreeMap<&str, Vec<Option<&CellResult>>> = BTreeMap::new();
    for (column, night) in nights.iter().enumerate() {
        for cell in &night.cells {
            rows.entry(&cell.name).or_insert_with(|| vec![None; nights.len()])[column] = Some(cell);
        }
    }
    html! {
        section.grid id={ "suite-" (suite.latest.suite) } {
            h2 { (suite.latest.suite) }
            table {
                tr {
                    th { "Cell" }
                    @for night in nights { th.night title={ (wording::date(night)) " " (night.label.as_deref().unwrap_or_default()) " " (wording::stores(night).join(", ")) } { span { (night.started.format("%m-%d")) } } }
                }
                @for row in rows.values() {
                    @if let Some(last) = row.iter().flatten().next_back() {
                        tr data-search=(keywords(suite.latest, last)) data-attention[!last.status.is_green()] {
                            td.name title=(last.about) {
                                (last.name)
                                @if !last.labels.is_empty() {
                                    br; small { @for (_, value) in &last.labels { (value) " · " } b { (last.detail) } }
                                }
                            }
                            @for (night, cell) in nights.iter().zip(row) {
                                td.night { @if let Some(cell) = cell {
                                    a href=[href(cell.link.as_deref())] title={ (wording::date(night)) " " (cell.status.as_str()) ": " (wording::result(cell)) } { (square(cell.status)) }
                                } }
                            }
                        }
                    }
                }
            }
        }
    }
}
