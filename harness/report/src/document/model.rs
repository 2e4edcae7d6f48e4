//! The document model. Its strings are untrusted plain text, which the renderers escape.

use deposed_analysis::Impact;
use deposed_checkers::Verdict;

use super::explorer::Explorer;
use crate::plot::canvas::Canvas;

/// A report, a scorecard or an issue.
pub(crate) struct Document {
    /// A label above the title.
    pub(crate) badge: Option<(Color, &'static str)>,
    pub(crate) title: String,
    pub(crate) byline: String,
    pub(crate) blocks: Vec<Block>,
}

/// The color of a result. That of a violation follows its impact.
#[derive(Clone, Copy)]
pub(crate) enum Color {
    Verdict(Verdict),
    Impact(Impact),
}

impl Color {
    /// Returns the class that the style sheet has for it.
    pub(crate) const fn class(self) -> &'static str {
        match self {
            Self::Verdict(verdict) => verdict.as_str(),
            Self::Impact(Impact::Safety) => "invalid",
            Self::Impact(impact) => impact.as_str(),
        }
    }

    /// Returns the badge of an `invalid` result whose worst finding has this impact.
    pub(super) const fn badge(impact: Impact) -> (Self, &'static str) {
        let label = match impact {
            Impact::Safety => "Invalid: safety",
            Impact::Availability => "Invalid: availability",
            Impact::Operations => "Invalid: operations",
        };
        (Self::Impact(impact), label)
    }
}

/// A vertical unit of a document.
pub(crate) enum Block {
    /// A heading and its content, which are printed on one page if possible.
    Section(String, Vec<Block>),
    /// Content that is hidden until it is opened, and is never printed.
    Collapsed(String, Vec<Block>),
    Paragraph(Text),
    /// A caption or caveat in small print.
    Note(String),
    List(Vec<String>),
    Tiles(Vec<Tile>),
    /// Labeled statements.
    Facts(Vec<(&'static str, Text)>),
    /// Column headings and rows.
    Table(Vec<String>, Vec<Vec<Text>>),
    /// Column headings, and rows that each have a heading and one colored entry per column.
    Matrix(Vec<String>, Vec<(Text, Vec<Entry>)>),
    /// A framed heading and its content, with the anchor by which links refer to it.
    Card(String, Color, Text, Vec<Block>),
    /// Preformatted lines.
    Listing(Vec<String>),
    /// A diagram, with a name for its file that is unique within the document.
    Figure(String, Canvas),
    /// The history explorer. HTML only.
    Explorer(Explorer),
    /// A button that shows the first witness of the finding with this index. HTML only.
    ShowInExplorer(usize),
}

/// A prominent figure.
pub(crate) struct Tile {
    pub(crate) label: String,
    pub(crate) value: String,
    pub(crate) detail: String,
    /// The impact of what it counts, if that is bad news.
    pub(crate) alarm: Option<Impact>,
}

/// An entry of a matrix.
pub(crate) struct Entry {
    /// `None` is gray.
    pub(crate) color: Option<Color>,
    pub(crate) label: &'static str,
    pub(crate) detail: Text,
}

/// A line of styled text.
#[derive(Default)]
pub(crate) struct Text(pub(crate) Vec<(Style, String)>);

/// The presentation of a piece of text.
#[derive(Clone)]
pub(crate) enum Style {
    Plain,
    Strong,
    /// A secondary remark.
    Soft,
    Code,
    /// A reference, which becomes a link if it is an HTTPS address.
    Source,
    Colored(Verdict),
    /// A link to an anchor (`#name`), or to a file relative to the document.
    Link(String),
}

impl Text {
    pub(super) fn new(style: Style, text: impl Into<String>) -> Self {
        Self::default().and(style, text)
    }

    pub(super) fn and(mut self, style: Style, text: impl Into<String>) -> Self {
        self.0.push((style, text.into()));
        self
    }

    pub(super) fn plain(self, text: impl Into<String>) -> Self {
        self.and(Style::Plain, text)
    }
}

impl<T: Into<String>> From<T> for Text {
    fn from(text: T) -> Self {
        Self::new(Style::Plain, text)
    }
}

/// The largest number of rows in a table or list.
const ROWS_MAX: usize = 200;

impl Block {
    /// Creates a table of bounded length, which says how many rows it leaves out.
    pub(super) fn table<T: Into<Text>, const N: usize>(
        head: [&str; N],
        rows: impl IntoIterator<Item = [T; N]>,
    ) -> Self {
        let rows = rows.into_iter().map(|row| Vec::from(row.map(Into::into)));
        Self::Table(head.map(Into::into).into(), bounded(rows, |note| vec![note.into()]))
    }

    /// Creates a list of bounded length, which says how many items it leaves out.
    pub(super) fn list(items: impl IntoIterator<Item = String>) -> Self {
        Self::List(bounded(items.into_iter(), |note| note))
    }

    /// Returns whether the block has no content, in which case it is not rendered.
    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::Section(_, blocks) | Self::Collapsed(_, blocks) => {
                blocks.iter().all(|block| block.is_empty() || matches!(block, Self::Note(_)))
            }
            Self::List(lines) | Self::Listing(lines) => lines.is_empty(),
            Self::Table(_, rows) => rows.is_empty(),
            Self::Matrix(_, rows) => rows.is_empty(),
            Self::Tiles(tiles) => tiles.is_empty(),
            _ => false,
        }
    }
}

fn bounded<T>(mut items: impl Iterator<Item = T>, note: fn(String) -> T) -> Vec<T> {
    let mut shown: Vec<_> = items.by_ref().take(ROWS_MAX).collect();
    let more = items.count();
    shown.extend((more > 0).then(|| note(format!("{more} more are not listed"))));
    shown
}
