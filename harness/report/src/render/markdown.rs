//! Renders a document as GitHub-flavored Markdown, with its diagrams as separate SVG files.

use super::{TEXT_MAX, is_link, local_link};
use crate::document::model::{Block, Document, Entry, Style, Text};
use crate::text;

/// The names and contents of SVG files.
type Figures = Vec<(String, String)>;

/// Returns the Markdown and the diagrams to which it refers, whose names start with `stem`.
pub(super) fn render(document: &Document, stem: &str) -> (String, Figures) {
    let mut figures = Vec::new();
    let badge = document.badge.map_or(String::new(), |(_, label)| format!("**{label}** · "));
    let title = escape(&document.title);
    let byline = escape(&document.byline);
    let body = blocks(&document.blocks, stem, &mut figures);
    (format!("# {title}\n\n{badge}{byline}\n\n{body}\n"), figures)
}

fn blocks(all: &[Block], stem: &str, figures: &mut Figures) -> String {
    let render = |block: &Block| {
        Some(match block {
            Block::Section(title, inner) => {
                format!("## {}\n\n{}", escape(title), blocks(inner, stem, figures))
            }
            Block::Collapsed(title, inner) => {
                let summary = maud::html! { summary { (text::cut(title, TEXT_MAX)) } }.0;
                format!("<details>{summary}\n\n{}\n\n</details>", blocks(inner, stem, figures))
            }
            Block::Paragraph(text) => styled(text, false),
            Block::Note(text) => format!("*{}*", escape(text)),
            Block::List(items) => lines(items.iter().map(|item| format!("- {}", escape(item)))),
            Block::Facts(facts) => lines(
                facts.iter().map(|(label, text)| format!("- **{label}:** {}", styled(text, false))),
            ),
            Block::Tiles(tiles) => {
                let values =
                    tiles.iter().map(|t| format!("**{}** {}", escape(&t.value), escape(&t.detail)));
                table(tiles.iter().map(|tile| &tile.label), [values.collect()])
            }
            Block::Table(head, rows) => table(
                head.iter(),
                rows.iter().map(|row| row.iter().map(|entry| styled(entry, true)).collect()),
            ),
            Block::Matrix(head, rows) => {
                let entry = |Entry { label, detail, .. }: &Entry| {
                    format!("**{label}** {}", styled(detail, true)).trim_end().to_owned()
                };
                let row = |(name, entries): &(Text, Vec<Entry>)| {
                    [styled(name, true)].into_iter().chain(entries.iter().map(entry)).collect()
                };
                table([&String::new()].into_iter().chain(head), rows.iter().map(row))
            }
            Block::Card(anchor, _, title, inner) => {
                let anchor = maud::html! { a id=(anchor) {} }.0;
                format!("### {anchor}{}\n\n{}", styled(title, false), blocks(inner, stem, figures))
            }
            Block::Listing(listing) => {
                let listing = lines(listing.iter().map(|line| text::cut(line, TEXT_MAX)));
                let fence = fence(&listing, 3);
                format!("{fence}text\n{listing}\n{fence}")
            }
            Block::Figure(name, canvas) => {
                figures.push((format!("{stem}-{name}.svg"), canvas.file()));
                format!("![{}]({stem}-{name}.svg)", escape(&canvas.title))
            }
            Block::Explorer(_) | Block::ShowInExplorer(_) => return None,
        })
    };
    Vec::from_iter(all.iter().filter(|block| !block.is_empty()).filter_map(render)).join("\n\n")
}

fn lines(lines: impl Iterator<Item = String>) -> String {
    Vec::from_iter(lines).join("\n")
}

fn table<'h>(
    head: impl Iterator<Item = &'h String>,
    rows: impl IntoIterator<Item = Vec<String>>,
) -> String {
    let head: Vec<_> = head.map(|name| escape(name)).collect();
    let rule = vec!["---".into(); head.len()];
    lines([head, rule].into_iter().chain(rows).map(|row| format!("| {} |", row.join(" | "))))
}

fn styled(text: &Text, in_table: bool) -> String {
    let span = |(style, text): &(Style, String)| match style {
        Style::Strong | Style::Colored(_) => format!("**{}**", escape(text)),
        Style::Source if is_link(text) => format!("<{text}>"),
        Style::Link(target) => format!("[{}]({})", escape(text), local_link(target)),
        // A pipe would end the table entry, and the rest of the code would be read as markup.
        Style::Code if !(in_table && text.contains('|')) => {
            let code = text::cut(text, TEXT_MAX);
            let fence = fence(&code, 1);
            let pad = if code.contains('`') { " " } else { "" };
            format!("{fence}{pad}{code}{pad}{fence}")
        }
        _ => escape(text),
    };
    text.0.iter().filter(|(_, text)| !text.is_empty()).map(span).collect::<String>().trim().into()
}

fn escape(text: &str) -> String {
    let escape = |c| match c {
        '<' => "&lt;".into(),
        '>' => "&gt;".into(),
        '&' => "&amp;".into(),
        '\\' | '`' | '*' | '_' | '[' | ']' | '|' | '#' | '~' | '$' => format!("\\{c}"),
        c => c.to_string(),
    };
    text::cut(text, TEXT_MAX).chars().map(escape).collect()
}

/// Returns a run of backticks that is longer than any in the code.
fn fence(code: &str, at_least: usize) -> String {
    "`".repeat(code.split(|c| c != '`').map(|run| run.len() + 1).fold(at_least, usize::max))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_become_markup() {
        let code = Text(vec![(Style::Code, "`|<b>".into())]);
        assert_eq!(styled(&code, false), "`` `|<b> ``");
        assert_eq!(styled(&code, true), "\\`\\|&lt;b&gt;");
        let listing = [Block::Listing(vec!["```".into(), "<b>".into()])];
        assert_eq!(blocks(&listing, "", &mut Vec::new()), "````text\n```\n<b>\n````");
    }
}
