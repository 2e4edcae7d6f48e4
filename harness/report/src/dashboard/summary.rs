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
        let mut parts = Vec::from_iter(self.change.clone());
        parts.push(self.rate.with_interval());
        parts.extend(self.describe_last_good().map(|build| format!("last good {build}")));
        parts.push(format!("first bad {}", self.first_bad.describe()));
        if self.last.night.path != self.first_bad.night.path {
            parts.push(format!("last seen {}", self.last.describe()));
        }
        parts.extend(self.known_issue.iter().map(|(issue, objection)| match objection {
            None => format!("known issue {} ({})", issue.link, issue.reason),
            Some(why) => format!("not covered by the known issue {}: {why}", issue.link),
        }));
        format!("{}: {}", self.title(), parts.join("; "))
    }
}

impl Triage<'_> {
    pub(super) fn headline(&self) -> String {
        let label = self.latest.label.iter().map(|label| format!(" at {label}"));
        format!("{}{}: {}", self.latest.suite, String::from_iter(label), self.latest.tally())
    }

    /// Returns labeled remarks on the night as a whole.
    fn remarks(&self) -> Vec<[String; 2]> {
        let tested = Some(self.latest.tested().join(", ")).filter(|stores| !stores.is_empty());
        let remarks = [("tested", tested), ("problem", self.latest.problem.clone())];
        remarks.into_iter().filter_map(|(label, text)| Some([label.into(), text?])).collect()
    }

    fn current_findings(&self) -> impl Iterator<Item = &Finding<'_>> {
        self.findings.iter().filter(|finding| finding.state != State::Gone || finding.is_news)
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
            [vec![cell.status.as_str().into(), cell.name.clone()], values, vec![cell.result()]]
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
        let findings = self.current_findings().map(|f| [f.state.as_str().into(), f.sentence()]);
        let findings: Vec<_> = findings.chain(self.remarks()).map(Vec::from).collect();
        format!("{}\n{} {}\n", text_table(&cells), text_table(&findings), self.headline())
    }

    /// Renders the same as Markdown, optionally with links relative to the night's directory.
    pub fn markdown(&self, links: bool) -> String {
        let mut text =
            format!("# {}\n\nStarted {} UTC.\n\n", escape(&self.headline()), self.latest.date());
        for [label, remark] in self.remarks() {
            text += &format!("- **{label}**: {}\n", escape(&remark));
        }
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
