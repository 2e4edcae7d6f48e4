//! An SVG drawing surface that refuses any label that would be clipped or overlap another.

use maud::{Markup, PreEscaped, html};

use crate::text;

/// A position in pixels.
pub(super) type Point = (f64, f64);

/// A rectangle in pixels.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rect {
    pub(super) left: f64,
    pub(super) right: f64,
    pub(super) top: f64,
    pub(super) bottom: f64,
}

impl Rect {
    pub(super) fn around((x, y): Point, width: f64, height: f64) -> Self {
        Self {
            left: x - width / 2.0,
            right: x + width / 2.0,
            top: y - height / 2.0,
            bottom: y + height / 2.0,
        }
    }

    pub(super) fn center(self) -> Point {
        (self.left.midpoint(self.right), self.top.midpoint(self.bottom))
    }

    fn overlaps(self, other: Self) -> bool {
        self.left < other.right
            && other.left < self.right
            && self.top < other.bottom
            && other.top < self.bottom
    }
}

/// The part of a label that is placed at its position.
#[derive(Debug, Clone, Copy)]
pub(super) enum Anchor {
    Start,
    Middle,
    End,
}

/// The height that a label occupies.
const LINE_HEIGHT: f64 = 15.0;

/// A diagram. Shapes are painted in order, and labels on top of them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Canvas {
    /// The description for screen readers.
    pub(crate) title: String,
    pub(crate) width: f64,
    pub(super) height: f64,
    shapes: String,
    labels: String,
    occupied: Vec<Rect>,
}

impl Canvas {
    pub(crate) fn new(title: &str, width: f64, height: f64) -> Self {
        Self { title: title.into(), width, height, ..Self::default() }
    }

    /// Draws a rectangle, widened if necessary to stay visible. An empty tooltip is left out.
    pub(super) fn rect(&mut self, class: &str, rect: Rect, tooltip: &str) {
        let width = (rect.right - rect.left).max(1.5);
        let height = rect.bottom - rect.top;
        let radius = class.starts_with("round").then_some(height / 2.0);
        self.shapes += &html! {
            rect class=(class) x=(px(rect.left)) y=(px(rect.top)) width=(px(width))
                height=(px(height)) rx=[radius] {
                @if !tooltip.is_empty() { title { (text::cut(tooltip, 300)) } }
            }
        }
        .0;
    }

    pub(super) fn path(&mut self, class: &str, data: &str) {
        self.shapes += &html! { path class=(class) d=(data) {} }.0;
    }

    pub(super) fn line(&mut self, class: &str, from: Point, to: Point) {
        self.path(class, &format!("M{}L{}", point(from), point(to)));
    }

    /// Keeps later labels out of an area.
    pub(super) fn reserve(&mut self, area: Rect) {
        self.occupied.push(area);
    }

    pub(super) fn is_free(&self, area: Rect) -> bool {
        let inside = area.left >= 0.0
            && area.right <= self.width
            && area.top >= 0.0
            && area.bottom <= self.height;
        inside && !self.occupied.iter().any(|other| other.overlaps(area))
    }

    /// Draws a label, vertically centered on a point, if there is room. Returns whether there was.
    pub(super) fn label(
        &mut self,
        class: &str,
        (x, y): Point,
        anchor: Anchor,
        label: &str,
    ) -> bool {
        let label = text::clean(label);
        let width = text_width(class, &label);
        let (center, anchor) = match anchor {
            Anchor::Start => (x + width / 2.0, "start"),
            Anchor::Middle => (x, "middle"),
            Anchor::End => (x - width / 2.0, "end"),
        };
        let area = Rect::around((center, y), width + 2.0, LINE_HEIGHT);
        let fits = self.is_free(area);
        if fits {
            self.reserve(area);
            self.labels += &html! {
                text class=(class) x=(px(x)) y=(px(y + 4.2)) text-anchor=(anchor) { (label) }
            }
            .0;
        }
        fits
    }

    /// Draws the first of several wordings that fits inside a bar.
    pub(super) fn label_inside(&mut self, class: &str, bar: Rect, wordings: &[&str]) -> bool {
        wordings.iter().any(|label| {
            text_width(class, label) + 8.0 <= bar.right - bar.left
                && self.label(class, (bar.left + 5.0, bar.center().1), Anchor::Start, label)
        })
    }

    /// Draws a number in a circle, if there is room.
    pub(super) fn badge(&mut self, class: &str, at: Point, number: usize) -> bool {
        let circle = Rect::around(at, 18.0, 18.0);
        let fits = self.is_free(circle)
            && self.label("bold inverse", at, Anchor::Middle, &number.to_string());
        if fits {
            self.rect(&format!("round {class}"), circle, "");
            self.reserve(circle);
        }
        fits
    }

    /// Appends a legend of `(class, meaning)` entries below the diagram.
    pub(super) fn legend<'e>(
        &mut self,
        left: f64,
        entries: impl IntoIterator<Item = (&'e str, &'e str)>,
    ) {
        let mut x = self.width;
        for (class, meaning) in entries {
            let width = text_width("", meaning) + 28.0;
            if x + width > self.width {
                x = left;
                self.height += 20.0;
            }
            let y = self.height - 10.0;
            self.rect(class, Rect::around((x + 6.0, y), 12.0, 10.0), "");
            self.label("soft", (x + 17.0, y), Anchor::Start, meaning);
            x += width;
        }
    }

    /// Returns the SVG element for a page that includes the style sheet.
    pub(crate) fn inline(&self) -> Markup {
        self.svg(html! {})
    }

    /// Returns a self-contained SVG file in the light theme.
    pub(crate) fn file(&self) -> String {
        // Many SVG viewers do not support CSS variables.
        let (theme, rules) = include_str!("plot.css").split_once('}').unwrap_or_default();
        let colors = theme.split(['{', ';']).filter_map(|entry| entry.trim().split_once(": "));
        let rules = colors.fold(rules.to_owned(), |rules, (name, color)| {
            rules.replace(&format!("var({name})"), color)
        });
        let prelude =
            html! { style { (PreEscaped(rules)) } rect width="100%" height="100%" fill="white" {} };
        self.svg(prelude).0 + "\n"
    }

    fn svg(&self, prelude: Markup) -> Markup {
        let width = px(self.width);
        let height = px(self.height);
        html! {
            svg.diagram xmlns="http://www.w3.org/2000/svg" width=(width) height=(height)
                viewBox={ "0 0 " (width) " " (height) } role="img"
                aria-label=(text::clean(&self.title)) {
                (prelude) (PreEscaped(&self.shapes)) (PreEscaped(&self.labels))
            }
        }
    }
}

/// Estimates a label's width from above. The reader's font is unknown, so this assumes DejaVu
/// Sans, which is among the widest in common use.
pub(super) fn text_width(class: &str, label: &str) -> f64 {
    let ems = label.chars().map(|c| match c {
        ' ' | 'i' | 'j' | 'l' | '.' | ',' | ':' | ';' | '|' | '\'' | '/' => 0.34,
        'f' | 'r' | 't' | '-' | '(' | ')' | '[' | ']' => 0.42,
        'm' | 'w' | 'M' | 'W' | '%' | '@' => 1.0,
        'a'..='z' | '0'..='9' | '_' | 'µ' => 0.64,
        c if c.is_ascii() => 0.84,
        _ => 1.1,
    });
    ems.sum::<f64>() * if class.contains("bold") { 13.6 } else { 12.0 }
}

/// Truncates a label, with an ellipsis, to a width in pixels.
pub(super) fn shorten(class: &str, label: &str, width: f64) -> String {
    let mut cuts = (1..=label.chars().count().min(200)).rev().map(|chars| text::cut(label, chars));
    cuts.find(|cut| text_width(class, cut) <= width).unwrap_or_default()
}

fn px(coordinate: f64) -> f64 {
    deposed_analysis::round(coordinate, 1)
}

/// Formats a point for path data.
pub(super) fn point((x, y): Point) -> String {
    format!("{},{}", px(x), px(y))
}
