//! The content of reports and scorecards, in one model from which HTML and Markdown are rendered.

mod anomalies;
pub(crate) mod comparison;
mod details;
pub(crate) mod explorer;
mod first_page;
pub(crate) mod issue;
pub(crate) mod model;
pub(crate) mod scorecard;

use deposed_analysis::Impact;
use deposed_checkers::Verdict;

use crate::summary::Report;
use crate::text;
use model::{Block, Color, Document};

/// Builds the report on a run: a first page that stands alone, the evidence, and the details.
pub(crate) fn report(report: &Report<'_>) -> Document {
    let plan = report.run.plan;
    let badge = match (report.verdict(), report.main_finding(), report.unchallenged().next()) {
        (Verdict::Invalid, finding, _) => {
            Color::badge(finding.map_or(Impact::Safety, |found| report.impact(found)))
        }
        (Verdict::Unknown, ..) => (Color::Verdict(Verdict::Unknown), "Unknown"),
        (_, Some(_), _) => (Color::Verdict(Verdict::Unknown), "Valid, with waived anomalies"),
        (_, _, Some(_)) => (Color::Verdict(Verdict::Unknown), "Valid, not fully challenged"),
        _ => (Color::Verdict(Verdict::Valid), "Valid"),
    };
    let mut blocks = first_page::blocks(report);
    blocks.extend(anomalies::blocks(report));
    if report.counts.total.total() > 0 {
        blocks.push(Block::Explorer(explorer::Explorer::new(report)));
    }
    blocks.extend(details::blocks(report));
    Document {
        badge: Some(badge),
        title: report.title(),
        byline: format!(
            "Run {} · {} · deposed {}",
            plan.id,
            text::date(&plan.created),
            plan.deposed
        ),
        blocks,
    }
}
