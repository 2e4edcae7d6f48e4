//! The page that sets two sets of runs side by side.

use super::model::{Block, Document, Style, Text, Tile};
use crate::plot;
use crate::summary::comparison::{Aggregate, Comparison, Row};
use crate::summary::{Report, settings};
use crate::text::{self, counted};

/// Builds a comparison. `examples` is empty, or has one run of each side, whose timeline is shown.
pub(crate) fn document(comparison: &Comparison<'_>, examples: &[Report<'_>]) -> Document {
    let [a, b] = comparison.0.each_ref().map(|runs| counted(runs.len() as u64, "run"));
    let (title, mut blocks) = (title(comparison), figures(comparison));
    blocks.push(Block::Note(
        "Counts are totals; times and rates are medians. Failover time is the longest time without \
         a surviving write. It and availability depend on the faults that each side got. A \
         difference within the ranges shown, or between single runs, may be chance.".into(),
    ));
    for (side, report) in ["A", "B"].iter().zip(examples) {
        let figure = Block::Figure(
            format!("timeline-{}", side.to_lowercase()),
            plot::timeline::draw(report),
        );
        blocks.push(Block::Section(
            format!("Timeline of {side}, run {}", report.run.plan.id),
            vec![figure],
        ));
    }
    let runs = ["A", "B"].into_iter().zip(&comparison.0).flat_map(|(side, runs)| {
        runs.iter()
            .map(move |run| [side, &run.plan.id, run.results.verdict.as_str(), &run.results.title])
    });
    blocks.push(Block::Collapsed(
        "All runs".into(),
        vec![Block::table(["Side", "Run", "Verdict", "Result"], runs)],
    ));
    Document { badge: None, title, byline: format!("Comparison of A ({a}) with B ({b})"), blocks }
}

fn title(comparison: &Comparison<'_>) -> String {
    let [a, b] = comparison.0.each_ref().map(|runs| settings::system_label(&runs[0].plan));
    let system = a.split(',').next().unwrap_or_default();
    let mut differences = comparison.differences();
    differences.retain(|[name, ..]| !name.starts_with("guarantee"));
    match &differences[..] {
        [[name, a, b]] if name != "version" && name != "system" => {
            format!("{system}: {} {a} (A) against {b} (B)", name.trim_start_matches("option "))
        }
        _ => format!("{a} (A) against {b} (B)"),
    }
}

fn figures(comparison: &Comparison<'_>) -> Vec<Block> {
    let key_rows = comparison.rows().into_iter().filter(|row| row.is_key).skip(1);
    let tile = |row: Row| Tile {
        value: change(&row),
        label: row.name,
        detail: String::new(),
        alarm: None,
    };
    let mut blocks = vec![Block::Tiles(key_rows.map(tile).collect())];
    blocks.extend(tables(comparison));
    blocks
}

fn change(row: &Row) -> String {
    row.sides.each_ref().map(|side| side.as_ref().map_or("–", |side| &side.value)).join(" → ")
}

fn tables(comparison: &Comparison<'_>) -> Vec<Block> {
    let cell = |side: Option<Aggregate>| match side {
        Some(side) => {
            Text::new(Style::Strong, side.value).and(Style::Soft, format!(" ({})", side.basis))
        }
        None => Text::new(Style::Soft, "not measured"),
    };
    let differences = comparison.differences();
    let note = format!(
        "A: {} B differs in {}.",
        settings::test_description(&comparison.0[0][0].plan, None),
        counted(differences.len() as u64, "setting"),
    );
    let settings = differences.into_iter().map(|[name, a, b]| {
        [
            text::sentence(&name).trim_end_matches('.').into(),
            Text::new(Style::Code, a),
            Text::new(Style::Code, b),
        ]
    });
    let figures = comparison
        .rows()
        .into_iter()
        .map(|Row { name, sides: [a, b], .. }| [name.into(), cell(a), cell(b)]);
    vec![Block::Paragraph(note.into()), Block::table(["", "A", "B"], settings.chain(figures))]
}
