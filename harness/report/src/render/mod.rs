//! The output formats.

mod html;
mod junit;
mod markdown;
pub(crate) mod picture;
pub(crate) mod terminal;

use crate::document::{self, model::Document};
use crate::summary::Report;
use crate::summary::comparison::Comparison;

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
    /// Renders `results.json`, `junit.xml`, the self-contained `report.html`, and `report.md` with
    /// its diagrams `report-*.svg`.
    pub fn files(&self) -> Vec<OutputFile> {
        let mut files = vec![
            OutputFile { name: "results.json".into(), text: self.results_json() },
            OutputFile { name: "junit.xml".into(), text: junit::render(self) },
        ];
        files.extend(pages(&document::report(self), "report"));
        files
    }

    /// Renders `results.json`, with sorted keys.
    pub fn results_json(&self) -> String {
        let mut value = serde_json::json!(self.results());
        value.sort_all_objects();
        format!("{value:#}\n")
    }
}

impl Comparison<'_> {
    /// Renders `comparison.html`, and `comparison.md` with its diagrams. `examples` is empty, or
    /// has one run of each side, whose timeline is shown.
    pub fn files(&self, examples: &[Report<'_>]) -> Vec<OutputFile> {
        pages(&document::comparison::document(self, examples), "comparison")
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
