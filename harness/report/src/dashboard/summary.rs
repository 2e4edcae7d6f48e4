//! The summary of the latest night, for a terminal and as Markdown.

use deposed_analysis::nightly::{CellResult, TrackedFinding, Triage};

use super::wording;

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

/// Returns labeled remarks on the night as a whole.
fn remarks(triage: &Triage<'_>) -> Vec<[String; 2]> {
    let tested =
        Some(wording::stores(triage.latest).join(", ")).filter(|stores| !stores.is_empty());
    let removed = &triage.latest.removed;
    let removed = (!removed.is_empty())
        .then(|| format!("what earlier runs had left: {}", removed.join(", ")));
    let remarks =
        [("tested", tested), ("removed", removed), ("problem", triage.latest.problem.clone())];
    let changes = triage.new_changes().map(|(trend, change)| {
        ("lasting change", Some(wording::change_line(trend, change, triage.nights)))
    });
    let all = remarks.into_iter().chain(changes);
    all.filter_map(|(label, text)| Some([label.into(), text?])).collect()
}

fn current_findings<'a>(triage: &'a Triage<'_>) -> impl Iterator<Item = &'a TrackedFinding<'a>> {
    triage.findings.iter().filter(|finding| finding.state.is_open() || finding.is_news)
}

/// Returns the table's header, and its rows with the worst cells first.
fn table<'a>(triage: &Triage<'a>) -> (Vec<String>, Vec<(&'a CellResult, Vec<String>)>) {
    let mut cells: Vec<_> = triage.latest.cells.iter().collect();
    cells.sort_by_key(|cell| std::cmp::Reverse(cell.status));
    let mut labels: Vec<String> = Vec::new();
    for (name, _) in cells.iter().flat_map(|cell| &cell.labels) {
        labels.extend((!labels.contains(name)).then(|| name.clone()));
    }
    let row = |cell: &CellResult| {
        let value = |name: &String| {
            cell.labels.iter().find(|label| label.0 == *name).map(|label| label.1.clone())
        };
        let values = labels.iter().map(|name: &String| value(name).unwrap_or_default()).collect();
        [vec![cell.status.as_str().into(), cell.name.clone()], values, vec![wording::result(cell)]]
            .concat()
    };
    let rows = cells.into_iter().map(|cell| (cell, row(cell))).collect();
    ([vec!["status".into(), "cell".into()], labels, vec!["result".into()]].concat(), rows)
}

/// Renders the cells, the findings and the tally for a terminal.
pub fn terminal(triage: &Triage<'_>) -> String {
    let (header, rows) = table(triage);
    let cells: Vec<_> = [header].into_iter().chain(rows.into_iter().map(|(_, row)| row)).collect();
    let findings =
        current_findings(triage).map(|f| [f.state.as_str().into(), wording::finding_line(f)]);
    let findings: Vec<_> = findings.chain(remarks(triage)).map(Vec::from).collect();
    format!(
        "{}\n{} {}\n",
        text_table(&cells),
        text_table(&findings),
        wording::headline(triage.latest)
    )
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
    let (header, rows) = table(triage);
    let escaped = |row: &[String]| row.iter().map(|text| escape(text)).collect::<Vec<_>>();
    text += &format!(
        "\n| {} | about |\n|{}\n",
        escaped(&header).join(" | "),
        "---|".repeat(header.len() + 1)
    );
    for (cell, row) in rows {
        let mut row = escaped(&row);
        if let Some(link) = wording::local_link(triage.latest, cell) {
            row[1] = format!("[{}]({link})", row[1]);
        }
        text += &format!("| {} | {} |\n", row.join(" | "), escape(&cell.about));
    }
    text
}

fn escape(text: &str) -> String {
    let text = text.replace(char::is_control, " ");
    text.chars()
        .flat_map(|c| "\\`*[]<>|&~".contains(c).then_some('\\').into_iter().chain([c]))
        .collect()
}
