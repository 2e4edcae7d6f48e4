//! Plain-text output for a terminal. The caller adds color.

use std::collections::BTreeSet;
use std::fmt;

use deposed_analysis::{Check, GuaranteeResult, GuaranteeStatus, Status};
use deposed_checkers::Verdict;

use crate::summary::guarantees::color;
use crate::summary::witness::Witness;
use crate::summary::{Report, assumptions};
use crate::text::{self, VERDICT_SENTENCES_MAX, clean, sentence};

/// The width of the column of guarantees, which fits every title but those with a level.
const TITLE: usize = 34;

/// A line with a label in its left column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// The label, such as `check` or `INVALID`. Empty if the line continues the previous one.
    pub label: String,
    /// The content.
    pub text: String,
    /// The verdict whose color the line should have.
    pub verdict: Option<Verdict>,
    /// The number of characters at the start of the text that are columns of a table. The rest is
    /// wrapped to their right.
    unwrapped: usize,
}

impl Line {
    /// Creates a line, replacing any control characters in its text.
    pub fn new(label: &str, text: impl Into<String>, verdict: Option<Verdict>) -> Self {
        Self { label: label.into(), text: clean(&text.into()), verdict, unwrapped: 0 }
    }

    fn row(label: &str, columns: &str, last: &str, verdict: Option<Verdict>) -> Self {
        let line = Self::new(label, format!("{columns}{last}"), verdict);
        Self { unwrapped: columns.chars().count(), ..line }
    }

    /// A command stays on one line, so that it can be copied.
    fn command(label: &str, command: &str) -> Self {
        Self::row(label, command, "", None)
    }
}

/// Wraps the text to 80 columns.
impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = self.text.char_indices().nth(self.unwrapped);
        let (columns, rest) = self.text.split_at(end.map_or(self.text.len(), |(at, _)| at));
        f.write_str(&text::wrap(&format!(" {:<9} {columns}", self.label), rest))
    }
}

/// Formats a checker's name, verdict, summary and, if it took a second or more, its running time.
pub fn check_line(Check { analysis, elapsed_ms }: &Check) -> Line {
    let verdict = text::verdict(analysis.verdict);
    let columns = format!("{:<12} {verdict:<7} ", analysis.checker);
    let mut text = analysis.summary.clone();
    if *elapsed_ms >= 1000 {
        text += &format!(" ({})", text::duration_ms(*elapsed_ms));
    }
    Line::row("check", &columns, &text, Some(analysis.verdict))
}

impl Report<'_> {
    /// Returns the last lines of a run. `report` is the path of the HTML report, and `run` the
    /// argument that names the run in commands.
    pub fn closing(&self, report: &str, run: &str) -> Vec<Line> {
        let mut lines = self.verdict_lines();
        if let Some(untried) = self.untried_sentence() {
            lines.push(Line::new("not tried", untried, None));
            lines.push(Line::command("go wider", &self.validate_command()));
        }
        lines.extend([
            Line::new("report", report, None),
            Line::command("recheck", &format!("deposed check {run}")),
            Line::command("repeat", &format!("deposed run --plan {run}")),
        ]);
        lines
    }

    /// Returns the result for each guarantee, then the verdict with one example of each kind of
    /// violation, and all missing evidence.
    pub fn verdict_lines(&self) -> Vec<Line> {
        let verdict = self.verdict();
        let headline = self.headline();
        let mut lines = Vec::new();
        let findings = self.findings.iter().enumerate();
        for (index, finding) in findings.filter(|(_, f)| f.status == Status::Violation) {
            let label = if lines.is_empty() { text::verdict(verdict) } else { "also" };
            lines.push(Line::new(label, sentence(&self.describe(finding)), Some(verdict)));
            if let Some(example) = finding.examples.first().filter(|_| !self.repeats_witness(index))
            {
                let summary = sentence(&text::cut(&example.summary, 400));
                let lateness = Witness::new(self.run.history, example).and_then(|w| w.lateness());
                let lateness = lateness.as_deref().map(sentence);
                lines.extend(
                    [summary].into_iter().chain(lateness).map(|text| Line::new("", text, None)),
                );
            }
        }
        let mut remarks = self.waived();
        remarks.extend(assumptions::exceptions(&self.run.plan.system.guarantees));
        remarks.extend(self.usage_sentences());
        remarks.extend(self.upgrade_sentence());
        remarks.extend(self.gap_sentences());
        remarks.extend(self.verdict_caveats());
        remarks.extend(self.fault_caveats());
        if lines.is_empty() {
            remarks.retain(|remark| !headline.contains(&sentence(remark)));
            let mut sentences = self.headline_sentences();
            let further = sentences.split_off(sentences.len().min(VERDICT_SENTENCES_MAX));
            lines.push(Line::new(text::verdict(verdict), sentences.join(" "), Some(verdict)));
            remarks.splice(..0, further);
        } else {
            remarks.splice(..0, self.failover_sentence());
        }
        // One cause can leave a gap in several guarantees.
        let mut said = BTreeSet::new();
        remarks.retain(|remark| said.insert(remark.clone()));
        lines.extend(remarks.into_iter().map(|remark| Line::new("also", remark, None)));
        self.guarantees
            .iter()
            .flat_map(|result| self.guarantee_lines(result))
            .chain(lines)
            .collect()
    }

    fn guarantee_lines(&self, result: &GuaranteeResult) -> Vec<Line> {
        let title = self.guarantee_title(result.guarantee);
        let basis = self.basis(result);
        let (label, basis) = match &result.status {
            // The gap follows the verdict, where it is printed once for all guarantees.
            GuaranteeStatus::NotTested { reason, .. }
                if self.gaps.iter().any(|gap| gap.reason == *reason) =>
            {
                ("untested", "see below".into())
            }
            GuaranteeStatus::NotTested { .. } => ("untested", basis),
            GuaranteeStatus::NotChallenged { .. } => {
                ("untested", format!("not challenged; {basis}"))
            }
            other => (other.as_str(), basis),
        };
        let row = |label, title: &str| {
            Line::row(label, &format!("{title:<TITLE$} "), &basis, color(&result.status))
        };
        // A title that names a consistency level would leave no room beside it.
        if title.chars().count() > TITLE {
            return vec![Line::new(label, title, color(&result.status)), row("", "")];
        }
        vec![row(label, &title)]
    }
}
