//! The dashboard's plots of each experiment's figures over the nights.

use deposed_analysis::nightly::{Figure, Trend, Triage};
use maud::{Markup, html};

use super::wording;

/// The number of nights in a plot.
const NIGHTS_SHOWN: usize = 90;
/// The size of a plot, and its margin, in pixels.
const WIDTH: f64 = 150.0;
const HEIGHT: f64 = 28.0;
const MARGIN: f64 = 3.0;

/// Renders a table with a row for each experiment, unless nothing was measured.
pub(super) fn table(suite: &Triage<'_>) -> Markup {
    let rows = suite.trends.chunk_by(|a, b| a.experiment == b.experiment);
    let name = &suite.latest.suite;
    html! {
        @if !suite.trends.is_empty() {
            section.trends {
                h2 { (name) ": what the faults cost" }
                table {
                    tr { th { "Cell" } @for figure in Figure::ALL { th { (figure.title()) } } }
                    @for row in rows {
                        @let is_news = suite.new_changes().any(|(trend, _)| trend.experiment == row[0].experiment);
                        tr data-search={ (name) " " (row[0].experiment) } data-attention[is_news] {
                            td.name { (row[0].experiment) }
                            @for figure in Figure::ALL {
                                td { @for trend in row.iter().filter(|trend| trend.figure == figure) { (plot(suite, trend)) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Draws a line from zero up to the greatest value, with a bar at each lasting change.
fn plot(suite: &Triage<'_>, trend: &Trend<'_>) -> Markup {
    let first = suite.nights.len().saturating_sub(NIGHTS_SHOWN);
    let points = Vec::from_iter(trend.points.iter().filter(|(night, _)| *night >= first));
    let top = points.iter().map(|(_, value)| *value).fold(f64::MIN_POSITIVE, f64::max);
    let steps = (suite.nights.len() - first).max(2) - 1;
    let x = |night: usize| MARGIN + (WIDTH - 2.0 * MARGIN) * (night - first) as f64 / steps as f64;
    let y = |value: f64| HEIGHT - MARGIN - (HEIGHT - 2.0 * MARGIN) * value / top;
    let line = points.iter().map(|&&(night, value)| format!("{:.1},{:.1} ", x(night), y(value)));
    let changes = Vec::from_iter(trend.changes.iter().filter(|change| change.since >= first));
    html! {
        svg width=(WIDTH) height=(HEIGHT) role="img" aria-label=(trend.figure.title()) {
            @for change in &changes {
                rect.change x=(format!("{:.1}", x(change.since) - 1.0)) width="2" height=(HEIGHT) {}
            }
            polyline points=(String::from_iter(line)) {}
            @for &&(night, value) in &points {
                circle cx=(format!("{:.1}", x(night))) cy=(format!("{:.1}", y(value))) r="1.8" {
                    title { (wording::date(&suite.nights[night])) ": " (trend.figure.format(value)) }
                }
            }
        }
        " " (trend.figure.format(trend.latest()))
        @if let Some(change) = changes.last() {
            br; small { b { (wording::change(trend, change, suite.nights)) } }
        }
    }
}
