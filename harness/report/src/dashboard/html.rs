//! The dashboard: one self-contained page with findings, problems and a grid of cells by night.

use std::collections::BTreeMap;

use maud::{DOCTYPE, Markup, PreEscaped, html};

use super::night::{CellResult, Night, RunSummary, Status};
use super::triage::{Finding, Sighting, State, Triage};
use crate::summary::glossary;

/// The number of nights in a grid. Findings take all nights into account.
const NIGHTS_SHOWN: usize = 30;
const POLICY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; img-src data:";

/// Renders the dashboard. Its links are relative to the results directory.
pub fn dashboard(suites: &[Triage<'_>]) -> String {
    let mut findings: Vec<_> = suites.iter().flat_map(|suite| &suite.findings).collect();
    findings.sort_by_key(|finding| (finding.state, finding.known_issue.is_some()));
    let cells =
        suites.iter().flat_map(|suite| suite.latest.cells.iter().map(|cell| (suite.latest, cell)));
    let mut problems: Vec<_> = cells.filter(|(_, cell)| !cell.status.is_green()).collect();
    problems.sort_by_key(|(_, cell)| std::cmp::Reverse(cell.status));
    let news = match findings.iter().filter(|finding| finding.state <= State::Regressed).count() {
        0 => "No new findings".into(),
        1 => "1 new or regressed finding".into(),
        count => format!("{count} new or regressed findings"),
    };
    let title = match problems.len() {
        0 => news,
        1 => format!("{news}; 1 cell needs attention"),
        count => format!("{news}; {count} cells need attention"),
    };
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
                @for Triage { latest, .. } in suites {
                    p { (square(latest.status())) " " a href={ "#suite-" (latest.suite) } { (latest.suite) }
                        " " (latest.tally()) small { " · started " (latest.date()) " UTC" } }
                }
                nav {
                    input #filter type="search" aria-label="Filter" placeholder="Filter by cell, system, workload, status or anomaly";
                    label { input #attention type="checkbox"; " Only what needs attention" }
                }
                @if !findings.is_empty() {
                    section #findings {
                        h2 { "Findings" }
                        table {
                            tr { th {} th { "Finding" } th { "First seen" } th { "Last seen" } th { "Hit rate" } }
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
                                    td.name { a href=[href(cell)] { (cell.name) } " " small { (night.suite) } }
                                    td { (cell.detail) }
                                }
                            }
                        }
                    }
                }
                @for suite in suites { (grid(suite)) }
                footer { @for status in Status::ALL { span { (square(status)) " " (status.as_str()) } } }
                script { (PreEscaped(include_str!("filter.js"))) }
            }
        }
    };
    page.into_string()
}

/// The prefix keeps a path from being read as a URL with a scheme.
fn href(cell: &CellResult) -> Option<String> {
    cell.link.as_ref().map(|link| format!("./{link}"))
}

fn keywords(night: &Night, cell: &CellResult) -> String {
    format!(
        "{} {} {} {} {}",
        night.suite,
        cell.name,
        cell.subject,
        cell.status.as_str(),
        cell.detail
    )
}

fn square(status: Status) -> Markup {
    let symbol = match status {
        Status::Passed => "✓",
        Status::Known => "K",
        Status::Unknown => "?",
        Status::NotRun => "–",
        Status::Error => "!",
        Status::Missed => "M",
        Status::Failed => "✕",
    };
    html! { span.square.(status.as_str()) { (symbol) } }
}

fn finding_row(finding: &Finding<'_>) -> Markup {
    let Sighting { night, cell } = finding.last;
    let colour = match finding.state {
        State::Gone => Status::Passed,
        _ if finding.known_issue.is_some() => Status::Known,
        State::SeenBefore => Status::Unknown,
        State::New | State::Regressed => Status::Failed,
    };
    html! {
        tr data-search={ (night.suite) " " (cell.name) " " (finding.title()) " " (finding.state.as_str()) } data-attention[!colour.is_green()] {
            td.state { span.badge.(colour.as_str()) { (finding.state.as_str()) } }
            td {
                a href=[href(cell)] { b { (finding.anomaly) } " in " (cell.subject) } " " small { (night.suite) }
                @if let Some(entry) = glossary::anomaly(finding.anomaly) { br; small { (entry.meaning) } }
                @if let Some(issue) = finding.known_issue {
                    @let is_web = ["https://", "http://"].iter().any(|scheme| issue.link.starts_with(scheme));
                    br; "Known issue " a href=[is_web.then_some(&issue.link)] { (issue.link) } ": " (issue.reason)
                }
            }
            @for sighting in [finding.first, finding.last] {
                td.when { a href=[href(sighting.cell)] { (sighting.describe()) } }
            }
            td.rate {
                (finding.hit_rate())
                @if finding.state == State::SeenBefore && finding.clean_runs > 0 {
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
                    @for night in nights { th.night title=(night.date()) { span { (night.started.format("%m-%d")) } } }
                    th.trend { "Availability" } th.trend { "Longest failover" } th.trend { "Lost writes" }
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
                                    a href=[href(cell)] title={ (night.date()) " " (cell.status.as_str()) ": " (cell.detail) } { (square(cell.status)) }
                                } }
                            }
                            (trend(row, |run| run.availability, |ratio| format!("{:.0}%", ratio * 100.0)))
                            (trend(row, |run| run.failover_seconds, |seconds| format!("{seconds:.1} s")))
                            (trend(row, |run| Some(run.lost_writes? as f64), |count| count.to_string()))
                        }
                    }
                }
            }
        }
    }
}

/// Draws a sparkline from zero to the row's maximum, followed by the latest night's value.
fn trend(
    row: &[Option<&CellResult>],
    metric: fn(&RunSummary) -> Option<f64>,
    label: fn(f64) -> String,
) -> Markup {
    let value = |cell: &CellResult| cell.runs.last().filter(|run| run.complete).and_then(metric);
    let points: Vec<_> = row
        .iter()
        .enumerate()
        .filter_map(|(column, &cell)| Some((column, cell?, value(cell?)?)))
        .collect();
    let max = points.iter().map(|point| point.2).fold(f64::MIN_POSITIVE, f64::max);
    let x = |column: usize| 93 - 90 * (row.len() - 1 - column) / (row.len() - 1).max(1);
    let y = |value: f64| (21.0 - 18.0 * value / max).round();
    html! {
        td.trend { @if let Some(&(last_column, _, last)) = points.last() {
            svg width="96" height="24" {
                polyline points={ @for &(column, _, value) in &points { (x(column)) "," (y(value)) " " } } {}
                @for &(column, cell, value) in &points {
                    a href=[href(cell)] tabindex="-1" { circle cx=(x(column)) cy=(y(value)) r="2" { title { (label(value)) } } }
                }
            }
            @if last_column + 1 == row.len() { " " (label(last)) }
        } }
    }
}
