//! The summary of the latest night, for a terminal and as Markdown.

use super::night::CellResult;
use super::triage::{Finding, State, Triage};

/// Aligns rows of text in columns. Control characters are replaced.
pub fn text_table(rows: &[Vec<String>]) -> String {
    let width = |column: usize| {
        rows.iter().filter_map(|row| row.get(column)).map(|text| text.chars().count()).max()
    };
    let widths: Vec<usize> = (0..).map_while(width).collect();
    let line = |row: &Vec<String>| {
        let padded = row
            .iter()
            .zip(&widths)
            .map(|(text, width)| format!(" {text}{} ", " ".repeat(width - text.chars().count())));
        format!("{}\n", padded.collect::<String>().replace(char::is_control, " ").trim_end())
    };
    rows.iter().map(line).collect()
}

impl Finding<'_> {
    pub(super) fn sentence(&self) -> String {
        let known = self
            .known_issue
            .map(|issue| format!("; known issue {} ({})", issue.link, issue.reason));
        let (first, last) = (self.first.describe(), self.last.describe());
        format!(
            "{}: {}; first {first}, last {last}{}",
            self.title(),
            self.hit_rate(),
            known.unwrap_or_default()
        )
    }
}

impl Triage<'_> {
    pub(super) fn headline(&self) -> String {
        format!("{}: {}", self.latest.suite, self.latest.tally())
    }

    fn current_findings(&self) -> impl Iterator<Item = &Finding<'_>> {
        self.findings.iter().filter(|finding| finding.state != State::Gone || finding.changed)
    }

    /// Returns the table's header, and its rows with the worst cells first.
    fn table(&self) -> (Vec<String>, Vec<(&CellResult, Vec<String>)>) {
        let mut cells: Vec<_> = self.latest.cells.iter().collect();
        cells.sort_by_key(|cell| std::cmp::Reverse(cell.status));
        let mut labels: Vec<String> = Vec::new();
        for (name, _) in cells.iter().flat_map(|cell| &cell.labels) {
            labels.extend((!labels.contains(name)).then(|| name.clone()));
        }
        let row = |cell: &CellResult| {
            let value = |name: &String| {
                cell.labels.iter().find(|label| label.0 == *name).map(|label| label.1.clone())
            };
            let values =
                labels.iter().map(|name: &String| value(name).unwrap_or_default()).collect();
            [
                vec![cell.status.as_str().into(), cell.name.clone()],
                values,
                vec![cell.detail.clone()],
            ]
            .concat()
        };
        let rows = cells.into_iter().map(|cell| (cell, row(cell))).collect();
        ([vec!["status".into(), "cell".into()], labels, vec!["result".into()]].concat(), rows)
    }

    /// Renders the cells, the findings and the tally for a terminal.
    pub fn terminal(&self) -> String {
        let (header, rows) = self.table();
        let cells: Vec<_> =
            [header].into_iter().chain(rows.into_iter().map(|(_, row)| row)).collect();
        let findings: Vec<_> =
            self.current_findings().map(|f| vec![f.state.as_str().into(), f.sentence()]).collect();
        format!("{}\n{} {}\n", text_table(&cells), text_table(&findings), self.headline())
    }

    /// Renders the same as Markdown, optionally with links relative to the night's directory.
    pub fn markdown(&self, links: bool) -> String {
        let mut text =
            format!("# {}\n\nStarted {} UTC.\n\n", escape(&self.headline()), self.latest.date());
        for finding in self.current_findings() {
            text += &format!("- **{}**: {}\n", finding.state.as_str(), escape(&finding.sentence()));
        }
        let (header, rows) = self.table();
        let escaped = |row: &[String]| row.iter().map(|text| escape(text)).collect::<Vec<_>>();
        text += &format!(
            "\n| {} | about |\n|{}\n",
            escaped(&header).join(" | "),
            "---|".repeat(header.len() + 1)
        );
        for (cell, row) in rows {
            let mut row = escaped(&row);
            if let Some(link) = self.latest.local_link(cell).filter(|_| links) {
                row[1] = format!("[{}]({link})", row[1]);
            }
            text += &format!("| {} | {} |\n", row.join(" | "), escape(&cell.about));
        }
        text
    }
}

fn escape(text: &str) -> String {
    let text = text.replace(char::is_control, " ");
    text.chars()
        .flat_map(|c| "\\`*[]<>|&~".contains(c).then_some('\\').into_iter().chain([c]))
        .collect()
}
