//! The short form of a scorecard for a terminal of 80 columns.

use super::{EntryResult, Scorecard};
use crate::text::{COLUMNS, LABEL, clean, counted, cut, paragraph, with_full_stop};

/// The width of the column of guarantees.
const GUARANTEE: usize = 34;

impl Scorecard {
    /// Renders the table, the findings with their commands, what was left out, and the verdict.
    pub fn terminal(&self) -> String {
        let mut text = self.table();
        for finding in &self.findings {
            text += &paragraph(&finding.id(), &with_full_stop(&finding.title));
            text += &paragraph("", &finding.weight());
            let conditions = finding.conditions();
            let rate = finding.rate_phrase();
            if let Some(message) = &finding.signature.message {
                text += &paragraph("", message);
            }
            text +=
                &paragraph("", &format!("{}; {conditions}; {rate}", finding.symptoms.join(", ")));
            if !finding.settings.is_empty() {
                text += &paragraph("", &format!("settings: {}", finding.settings_phrase()));
            }
            if let Some(remedy) = finding.remedy_sentences() {
                text += &paragraph("", &format!("remedy: {remedy}"));
            }
            // A command stays on one line, so that it can be copied.
            text += &format!(" {:LABEL$}{}\n\n", "", clean(&finding.command));
        }
        for (label, answer) in self.answers() {
            text += &paragraph(&label.to_lowercase(), &answer);
        }
        for omission in &self.left_out {
            text += &paragraph("left out", &format!("{}: {}", omission.what, omission.why));
        }
        for (line, label) in self.depth_lines().iter().zip(["tried", "", ""]) {
            text += &paragraph(label, &line.1);
        }
        let caveats = self.caveats();
        let mut sentences = vec![with_full_stop(&self.title())];
        sentences.extend(caveats.first().cloned());
        if let more @ 1.. = caveats.len().saturating_sub(1) as u64 {
            sentences.push(format!(
                "The page has {} on what was not shown.",
                counted(more, "more item")
            ));
        }
        text + &paragraph(crate::text::verdict(self.verdict()), &sentences.join(" "))
    }

    /// Draws one mark for each entry. The names of the columns form a staircase above them.
    fn table(&self) -> String {
        let table = &self.judgement.guarantees;
        if table.rows.is_empty() {
            return String::new();
        }
        let mut text = String::new();
        for (column, family) in table.families.iter().enumerate() {
            let line = format!(" {:GUARANTEE$} {}{family}", "", "| ".repeat(column));
            text += &(cut(&line, COLUMNS) + "\n");
        }
        let mark = |entry: &EntryResult| match entry {
            EntryResult::Held { .. } if (1..10).contains(&entry.challenges()) => {
                format!(" {}", entry.challenges())
            }
            EntryResult::Held { .. } => " +".into(),
            EntryResult::InDoubt { .. } => " ?".into(),
            EntryResult::SeenOnce { .. } => " o".into(),
            EntryResult::Violated { .. } => " X".into(),
            EntryResult::Waived { .. } => " w".into(),
            EntryResult::NotChallenged { .. } => " !".into(),
            EntryResult::Unsupported => " -".into(),
            EntryResult::NotApplicable { .. } => " .".into(),
        };
        for row in &table.rows {
            let marks = String::from_iter(row.entries.iter().map(mark));
            text += &format!(" {:GUARANTEE$}{marks}\n", cut(row.guarantee.title(), GUARANTEE));
        }
        text + " (1-9 held in so many challenges, + in ten or more, or without faults,\n  \
                ! not challenged, X violated, ? in doubt, w waived, . does not apply,\n  \
                o odd once, - cannot be tested on these nodes)\n\n"
    }
}
