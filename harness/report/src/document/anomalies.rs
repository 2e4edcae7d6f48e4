//! The anomalies by kind, each with one witness.

use deposed_analysis::{Finding, Status};
use deposed_checkers::Verdict;

use super::model::{Block, Style, Text};
use crate::plot;
use crate::summary::headline::phrase;
use crate::summary::witness::{Witness, abridge};
use crate::summary::{Report, glossary};
use crate::text::{self, sentence};

/// The number of kinds whose witness is printed. The others are collapsed.
const PRINTED_MAX: usize = 3;
const PROOF_LINES_MAX: usize = 12;

pub(super) fn blocks(report: &Report<'_>) -> Vec<Block> {
    let overview =
        Block::table(["Anomaly", "Status", "Extent", "Meaning"], report.findings.iter().map(row));
    let mut blocks = vec![Block::Section("Anomalies".into(), vec![overview])];
    for (index, finding) in report.findings.iter().enumerate() {
        let printed = index == 0 || index < PRINTED_MAX && finding.status == Status::Violation;
        let permitted = if finding.status == Status::Violation { "" } else { " (permitted)" };
        let block = if printed { Block::Section } else { Block::Collapsed };
        blocks.push(block(format!("Witness: {}{permitted}", finding.kind), witness(report, index)));
    }
    blocks
}

fn row(finding: &Finding<'_>) -> [Text; 4] {
    let status = match finding.status {
        Status::Violation => Text::new(Style::Colored(Verdict::Invalid), "violation"),
        Status::Waived(name) => {
            Text::new(Style::Colored(Verdict::Unknown), format!("{name} is waived"))
        }
        Status::Permitted => "permitted".into(),
    };
    let meaning = glossary::anomaly(finding.kind).map_or("", |entry| entry.meaning);
    [
        Text::new(Style::Strong, finding.kind.as_str()),
        status,
        phrase(finding).into(),
        meaning.into(),
    ]
}

fn witness(report: &Report<'_>, index: usize) -> Vec<Block> {
    let Some((first, others)) = report.findings[index].examples.split_first() else {
        return Vec::new();
    };
    let summary = Text::from(sentence(&text::cut(&first.summary, 400)));
    let mut blocks = match Witness::new(report.run.history, first) {
        None => vec![
            Block::Paragraph(summary),
            Block::List(abridge(first.sentences.clone(), PROOF_LINES_MAX)),
        ],
        Some(witness) => {
            let mut caption = witness.caption().to_owned();
            if witness.arrows.iter().any(|arrow| arrow.contradictory) {
                caption += " A red arrow contradicts real time or the other arrows.";
            }
            let lateness = witness.lateness().map(|lateness| format!(" {lateness}."));
            vec![
                Block::Paragraph(summary.plain(lateness.unwrap_or_default())),
                Block::Figure(
                    format!("witness-{}", index + 1),
                    plot::witness::draw(&witness, &report.faults),
                ),
                Block::Note(caption),
                Block::List(abridge(witness.proof(), PROOF_LINES_MAX)),
                Block::ShowInExplorer(index),
            ]
        }
    };
    let summaries =
        Block::list(others.iter().map(|other| sentence(&text::cut(&other.summary, 300))));
    blocks.push(Block::Collapsed(
        text::counted(others.len() as u64, "further example"),
        vec![summaries],
    ));
    blocks
}
