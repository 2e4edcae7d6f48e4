//! Renders a document as one HTML file that loads nothing. Only the explorer needs JavaScript.

use base64::prelude::{BASE64_STANDARD, Engine};
use maud::{DOCTYPE, Markup, PreEscaped, html};
use sha2::{Digest, Sha256};

use super::{TEXT_MAX, is_link, local_link};
use crate::document::explorer::Explorer;
use crate::document::model::{Block, Color, Document, Style, Text};
use crate::text;

const STYLE: &str = concat!(include_str!("../plot/plot.css"), include_str!("page.css"));
/// The content security policy, a second defense in case any text escapes its quoting.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; img-src data:";
const SCRIPT: &str = include_str!("explorer.js");

pub(super) fn render(document: &Document) -> String {
    let script_hash = BASE64_STANDARD.encode(Sha256::digest(SCRIPT));
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta http-equiv="Content-Security-Policy"
                    content={ (POLICY) "; script-src 'sha256-" (script_hash) "'" };
                link rel="icon" href="data:,";
                title { (plain(&document.title)) }
                style { (PreEscaped(STYLE)) }
            }
            body {
                header {
                    p.soft {
                        @if let Some((color, label)) = document.badge {
                            span class={ "verdict " (color.class()) } { (label) } " "
                        }
                        (plain(&document.byline))
                    }
                    h1 { (plain(&document.title)) }
                }
                main { (blocks(&document.blocks)) }
            }
        }
    };
    page.0 + "\n"
}

fn blocks(all: &[Block]) -> Markup {
    html! { @for one in all.iter().filter(|one| !one.is_empty()) { (block(one)) "\n" } }
}

fn block(block: &Block) -> Markup {
    match block {
        Block::Section(title, inner) => html! { section { h2 { (plain(title)) } (blocks(inner)) } },
        Block::Collapsed(title, inner) => html! {
            details { summary { (plain(title)) } (blocks(inner)) }
        },
        Block::Paragraph(text) => html! { p { (styled(text)) } },
        Block::Note(text) => html! { p.note { (plain(text)) } },
        Block::List(items) => html! { ul { @for item in items { li { (plain(item)) } } } },
        Block::Listing(lines) => html! { pre { @for line in lines { (plain(line)) "\n" } } },
        Block::Tiles(tiles) => html! {
            div.tiles {
                @for tile in tiles {
                    div class=[tile.alarm.map(|impact| Color::Impact(impact).class())] {
                        (plain(&tile.label)) b { (plain(&tile.value)) } (plain(&tile.detail))
                    }
                }
            }
        },
        Block::Facts(facts) => html! {
            dl { @for (label, text) in facts { dt { (label) } dd { (styled(text)) } } }
        },
        Block::Table(head, rows) => html! {
            div.scroll { table {
                thead { tr { @for name in head { th { (plain(name)) } } } }
                tbody { @for row in rows { tr { @for entry in row { td { (styled(entry)) } } } } }
            } }
        },
        Block::Matrix(head, rows) => html! {
            div.scroll { table.matrix {
                thead { tr { td {} @for name in head { th { (plain(name)) } } } }
                tbody { @for (name, entries) in rows { tr {
                    th { (styled(name)) }
                    @for entry in entries {
                        td class=[entry.color.map(Color::class)] { b { (entry.label) } (styled(&entry.detail)) }
                    }
                } } }
            } }
        },
        Block::Card(anchor, color, title, inner) => html! {
            article id=(anchor) class=(color.class()) { h3 { (styled(title)) } (blocks(inner)) }
        },
        Block::Figure(name, canvas) => html! {
            figure.scroll id=(name) style={ "--width:" (canvas.width.round()) "px" } {
                (canvas.inline())
            }
        },
        Block::Explorer(data) => explorer(data),
        Block::ShowInExplorer(finding) => html! {
            button hidden data-finding=(finding) { "Show in the history explorer" }
        },
    }
}

fn explorer(explorer: &Explorer) -> Markup {
    html! {
        section #explorer {
            h2 { "History explorer" }
            p.note { (explorer.scope) noscript { " The explorer needs JavaScript." } }
            div #controls hidden {
                @for name in ["key", "process", "node", "outcome"] {
                    label { (name) " " select id=(name) { option { "all" } } }
                }
                select #witness aria-label="witness" { option { "Jump to a witness" } }
                button #zoom-in aria-label="zoom in" { "+" }
                button #zoom-out aria-label="zoom out" { "−" }
                button #reset { "Reset" }
            }
            canvas #chart tabindex="0" height="0" aria-label="Operations over time, listed below" {}
            div #tooltip hidden {}
            p.note #status aria-live="polite" {}
            div.scroll #operations { table {} }
            pre #journal hidden {}
            script #history type="application/json" { (PreEscaped(&explorer.json)) }
            script type="module" { (PreEscaped(SCRIPT)) }
        }
    }
}

fn styled(text: &Text) -> Markup {
    html! {
        @for (style, text) in &text.0 {
            @let text = plain(text);
            @match style {
                Style::Plain => (text),
                Style::Strong => b { (text) },
                // A line must not break at the hyphens of a flag.
                Style::Code => code { @for word in text.split_inclusive(' ') { span { (word) } } },
                Style::Source if is_link(&text) => a href=(text) rel="noreferrer" { (text) },
                Style::Soft | Style::Source => span.soft { (text) },
                Style::Colored(verdict) => b class=(verdict) { (text) },
                Style::Link(target) => a href=(local_link(target)) { (text) },
            }
        }
    }
}

fn plain(text: &str) -> String {
    text::cut(text, TEXT_MAX)
}
