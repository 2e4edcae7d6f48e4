//! The output formats.

mod html;
mod markdown;
pub(crate) mod terminal;

use crate::comparison::ComparisonReport;
use crate::document::{self, issue::Issue, model::Document};
use crate::scorecard::{SCORECARD_FILE, Scorecard};
use crate::summary::Report;

/// The longest piece of text in a document, in characters.
const TEXT_MAX: usize = 2_000;

/// A rendered file. Files refer to each other by name, so they belong in one directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutputFile {
    /// The file name, without a directory.
    pub name: String,
    /// The content.
    pub text: String,
}

impl Report<'_> {
    /// Renders `results.json`, the self-contained `report.html`, and `report.md` with
    /// its diagrams `report-*.svg`.
    pub fn files(&self) -> Vec<OutputFile> {
        let mut files = vec![OutputFile { name: "results.json".into(), text: self.results_json() }];
        files.extend(pages(&document::report(self), "report"));
        files
    }

    /// Renders `issue.md`: the main finding, for a maintainer of the store who does not know deposed.
    pub fn issue(&self, issue: &Issue) -> String {
        markdown::render(&document::issue::document(self, issue), "issue").0
    }

    /// Renders `results.json`, with sorted keys.
    pub fn results_json(&self) -> String {
        let mut value = serde_json::json!(self.results());
        value.sort_all_objects();
        format!("{value:#}\n")
    }
}

impl Scorecard {
    /// Renders `scorecard.json`, the self-contained `scorecard.html`, and `scorecard.md`.
    pub fn files(&self) -> Vec<OutputFile> {
        let mut value = serde_json::json!(self);
        // Readers of the file should not have to derive these.
        value["verdict"] = self.verdict().as_str().into();
        for (index, finding) in self.findings.iter().enumerate() {
            value["findings"][index]["id"] = finding.id().into();
        }
        let json = OutputFile { name: SCORECARD_FILE.into(), text: format!("{value:#}\n") };
        [vec![json], pages(&document::scorecard::document(self), "scorecard")].concat()
    }
}

impl ComparisonReport {
    /// Renders `comparison.json`, the self-contained `comparison.html`, and `comparison.md` with its timelines
    /// `comparison-*.svg`. `runs` are the reports of the [shown trials](Self::shown_trials), each with its number.
    pub fn files(&self, runs: Vec<(usize, Report<'_>)>) -> Vec<OutputFile> {
        let json = OutputFile {
            name: "comparison.json".into(),
            text: format!("{:#}\n", serde_json::json!(self)),
        };
        [vec![json], pages(&document::comparison::document(self, runs), "comparison")].concat()
    }
}

fn pages(document: &Document, stem: &str) -> Vec<OutputFile> {
    let (markdown, figures) = markdown::render(document, stem);
    let pages =
        [(format!("{stem}.html"), html::render(document)), (format!("{stem}.md"), markdown)];
    pages.into_iter().chain(figures).map(|(name, text)| OutputFile { name, text }).collect()
}

/// Returns whether text is an HTTPS address that needs no escaping in a link.
fn is_link(text: &str) -> bool {
    text.starts_with("https://")
        && text.chars().all(|c| c.is_ascii_alphanumeric() || ":/.-_#?=%~+".contains(c))
}

/// Percent-encodes an anchor or a relative path, so that it can never be an address with a scheme.
fn local_link(target: &str) -> String {
    let (prefix, rest) = target.strip_prefix('#').map_or(("./", target), |anchor| ("#", anchor));
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() || b"/.-_".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    prefix.to_owned() + &rest.bytes().map(encode).collect::<String>()
}
