//! The content of reports and comparisons, in one model from which HTML and Markdown are rendered.

mod anomalies;
pub(crate) mod comparison;
mod details;
pub(crate) mod explorer;
mod first_page;
pub(crate) mod issue;
pub(crate) mod model;
pub(crate) mod scorecard;

use deposed_checkers::Verdict;

use crate::summary::Report;
use crate::text;
use model::{Block, Document};

/// Builds the report on a run: a first page that stands alone, the evidence, and the details.
pub(crate) fn report(report: &Report<'_>) -> Document {
    let plan = report.run.plan;
    let badge = match (report.verdict(), report.main_finding(), report.unchallenged().next()) {
        (Verdict::Invalid, ..) => (Verdict::Invalid, "Invalid"),
        (Verdict::Unknown, ..) => (Verdict::Unknown, "Unknown"),
        (_, Some(_), _) => (Verdict::Unknown, "Valid, with waived anomalies"),
        (_, _, Some(_)) => (Verdict::Unknown, "Valid, not fully challenged"),
        _ => (Verdict::Valid, "Valid"),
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
