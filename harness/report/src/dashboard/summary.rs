//! The summary of the latest night, for a terminal and as Markdown.

use deposed_analysis::nightly::{CellResult, Night, TrackedFinding, Triage};

use super::wording;

/// Aligns rows of text in columns. Control characters are replaced.
pub fn text_table(rows: &[Vec<String>]) -> String {
    let mut widths = vec![0; rows.iter().map(Vec::len).max().unwrap_or(0)];
    for row in rows {
        for (width, text) in widths.iter_mut().zip(row) {
            *width = text.chars().count().max(*width);
        }
    }
    let mut table = String::new();
    for row in rows {
        let line: String = row
            .iter()
            .zip(&widths)
            .map(|(text, width)| format!(" {text}{} ", " ".repeat(width - text.chars().count())))
            .collect();
        table += line.replace(char::is_control, " ").trim_end();
        table.push('\n');
    }
    table
}

/// Returns labeled remarks on the night as a whole.
fn remarks(triage: &Triage<'_>) -> Vec<[String; 2]> {
    let night = triage.latest;
    let mut remarks = Vec::new();
    let stores = wording::stores(night).join(", ");
    if !stores.is_empty() {
        remarks.push(["tested".into(), stores]);
    }
    if !night.removed.is_empty() {
        remarks.push([
            "removed".into(),
            format!("what earlier runs had left: {}", night.removed.join(", ")),
        ]);
    }
    if let Some(problem) = &night.problem {
        remarks.push(["problem".into(), problem.clone()]);
    }
    for (trend, change) in triage.new_changes() {
        remarks.push(["lasting change".into(), wording::change_line(trend, change, triage.nights)]);
    }
    remarks
}

fn current_findings<'a>(triage: &'a Triage<'_>) -> impl Iterator<Item = &'a TrackedFinding<'a>> {
    triage.findings.iter().filter(|finding| finding.state.is_open() || finding.is_news)
}

/// The cells of a night, with a column for each label that any of them has.
struct CellTable<'a> {
    /// The worst first.
    cells: Vec<&'a CellResult>,
    labels: Vec<&'a String>,
}

impl<'a> CellTable<'a> {
    fn new(night: &'a Night) -> Self {
        let mut cells = Vec::from_iter(&night.cells);
        cells.sort_by_key(|cell| std::cmp::Reverse(cell.status));
        let mut labels = Vec::new();
        for (name, _) in cells.iter().flat_map(|cell| &cell.labels) {
            if !labels.contains(&name) {
                labels.push(name);
            }
        }
        Self { cells, labels }
    }

    fn header(&self) -> Vec<String> {
        let mut header = vec!["status".into(), "cell".into()];
        header.extend(self.labels.iter().copied().cloned());
        header.push("result".into());
        header
    }

    fn row(&self, cell: &CellResult) -> Vec<String> {
        let mut row = vec![cell.status.as_str().into(), cell.name.clone()];
        for &label in &self.labels {
            let own = cell.labels.iter().find(|(name, _)| name == label);
            row.push(own.map(|(_, value)| value.clone()).unwrap_or_default());
        }
        row.push(wording::result(cell));
        row
    }
}

/// Renders the cells, the findings and the tally for a terminal.
pub fn terminal(triage: &Triage<'_>) -> String {
    let table = CellTable::new(triage.latest);
    let mut cells = vec![table.header()];
    cells.extend(table.cells.iter().map(|cell| table.row(cell)));
    let mut notes = Vec::new();
    for finding in current_findings(triage) {
        notes.push(vec![finding.state.as_str().into(), wording::finding_line(finding)]);
    }
    notes.extend(remarks(triage).into_iter().map(Vec::from));
    format!("{}\n{} {}\n", text_table(&cells), text_table(&notes), wording::headline(triage.latest))
}

/// Renders the same as Markdown, with links relative to the night's directory.
pub fn markdown(triage: &Triage<'_>) -> String {
    let mut text = format!(
        "# {}\n\nStarted {} UTC.\n\n",
        escape(&wording::headline(triage.latest)),
        wording::date(triage.latest)
    );
    for [label, remark] in remarks(triage) {
        text += &format!("- **{label}**: {}\n", escape(&remark));
    }
    for finding in current_findings(triage) {
        text += &format!(
            "- **{}**: {}\n",
            finding.state.as_str(),
            escape(&wording::finding_line(finding))
        );
    }
    let table = CellTable::new(triage.latest);
    let header = table.header();
    let escaped = |row: &[String]| row.iter().map(|text| escape(text)).collect::<Vec<_>>();
    text += &format!(
        "\n| {} | about |\n|{}\n",
        escaped(&header).join(" | "),
        "---|".repeat(header.len() + 1)
    );
    for cell in &table.cells {
        let mut row = escaped(&table.row(cell));
        if let Some(link) = wording::local_link(triage.latest, cell) {
            row[1] = format!("[{}]({link})", row[1]);
        }
        text += &format!("| {} | {} |\n", row.join(" | "), escape(&cell.about));
    }
    text
}

fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.replace(char::is_control, " ").chars() {
        if "\\`*[]<>|&~".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
