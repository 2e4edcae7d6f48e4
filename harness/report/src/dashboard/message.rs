//! The message about a night, for a chat service that takes Slack's format.

use deposed_analysis::nightly::{CellResult, CellStatus, Night, Triage};

use super::wording;
use crate::text::{clean, counted, cut};

/// The size of a message after escaping. Discord refuses more, and Slack and Mattermost allow it.
const BYTES_MAX: usize = 2000;
/// The length of one item, so that several fit.
const ITEM_CHARS_MAX: usize = 300;
/// The space that is kept for the number of items that did not fit.
const REST_BYTES: usize = 48;

/// One point of a message, and the report on it, relative to the results directory.
type Item<'a> = (String, Option<&'a str>);

/// Words the latest night, unless it is green and has no news. `base` is the address or path at which
/// the reader finds the results directory.
///
/// A finding counts as told once these messages have arrived, so there are as many as it takes to name them all.
pub fn notifications(triage: &Triage<'_>, base: &str) -> Vec<String> {
    let night = triage.latest;
    let mut items = problem_and_findings(triage);
    let required = items.len();
    items.extend(other_items(triage));
    if items.is_empty() && night.status().is_green() {
        return Vec::new();
    }
    let base = base.trim_end_matches('/');
    let date = wording::date(night);
    let mut heading = format!("deposed {} ({date} UTC)", wording::headline(night));
    let mut messages = Vec::new();
    let mut told = 0;
    loop {
        let (message, count) = assemble(&heading, &items[told..], required - told, Some(base));
        messages.push(message);
        told += count;
        if told >= required {
            return messages;
        }
        heading = format!("deposed {} ({date} UTC), continued", night.suite);
    }
}

/// Words a problem that could not be recorded in any night.
pub fn problem_notification(command: &str, problem: &str) -> String {
    assemble(&format!("deposed {command} failed"), &[(problem.to_owned(), None)], 1, None).0
}

/// Lists the items that must not be left out.
fn problem_and_findings<'a>(triage: &'a Triage<'_>) -> Vec<Item<'a>> {
    let night = triage.latest;
    let mut items = Vec::from_iter(night.problem.iter().map(|problem| (problem.clone(), None)));
    for finding in triage.findings.iter().filter(|finding| finding.is_news) {
        let text = format!("{}: {}", finding.state.as_str(), wording::finding_line(finding));
        items.push((text, finding.last.link()));
    }
    items
}

/// Lists the rest, the most important first.
fn other_items<'a>(triage: &'a Triage<'_>) -> Vec<Item<'a>> {
    let night = triage.latest;
    let mut items = Vec::new();
    for (trend, change) in triage.new_changes() {
        items.push((wording::change_line(trend, change, triage.nights), None));
    }
    let changed = Vec::from_iter(triage.changed_cells());
    let mut cells = Vec::from_iter(night.cells.iter().filter(|cell| cell.status.has_run()));
    cells.sort_by_key(|cell| std::cmp::Reverse(cell.status));
    for cell in cells {
        let before = changed.iter().find(|(other, _)| other.name == cell.name).map(|entry| entry.1);
        match before {
            // An intermittent known issue is not news.
            _ if cell.status.is_green() && before.is_none_or(CellStatus::is_green) => {}
            Some(_) => items.push(cell_item(cell, "now")),
            None => items.push(cell_item(cell, "still")),
        }
    }
    if let left @ 1.. = night.count(CellStatus::NotRun) as u64 {
        items.push((format!("{} did not run to the end", counted(left, "cell")), None));
    }
    if night.problem.is_none() && matches!(triage.nights, [.., Night { problem: Some(_), .. }, _]) {
        items.push(("the problem of the previous execution is gone".into(), None));
    }
    items
}

fn cell_item<'a>(cell: &'a CellResult, adverb: &str) -> Item<'a> {
    let status = cell.status.as_str();
    let result = wording::result(cell);
    (format!("{} is {adverb} {status}: {result}", cell.name), cell.link.as_deref())
}

/// Joins as many items as fit, at least one, and returns their number too. If not all fit, their links go first. Those of
/// the first `required` that are left over are announced for the next message.
fn assemble(
    heading: &str,
    items: &[Item<'_>],
    required: usize,
    base: Option<&str>,
) -> (String, usize) {
    let footer = base.map(|base| escape(&format!("\n{base}/dashboard.html")));
    let footer = footer.filter(|footer| footer.len() < BYTES_MAX / 4).unwrap_or_default();
    let mut text = shorten(heading);
    let line = |(item, link): &Item<'_>, with_link: bool| {
        let link = base.zip(*link).filter(|_| with_link);
        let link = link.map(|(base, link)| escape(&format!("\n  {base}/{link}")));
        format!("\n• {}{}", shorten(item), link.unwrap_or_default())
    };
    let room = BYTES_MAX - footer.len() - REST_BYTES;
    let with_links =
        text.len() + items.iter().map(|item| line(item, true).len()).sum::<usize>() <= room;
    for (count, item) in items.iter().enumerate() {
        let line = line(item, with_links);
        if text.len() + line.len() > room {
            let place = if count < required { ", continued below" } else { "" };
            return (format!("{text}\n• and {} more{place}{footer}", items.len() - count), count);
        }
        text += &line;
    }
    (text + &footer, items.len())
}

/// Makes one escaped line of at most a quarter of a message.
fn shorten(text: &str) -> String {
    let text = clean(text);
    let lengths = (1..=ITEM_CHARS_MAX).rev();
    let mut candidates = lengths.map(|chars| escape(&cut(&text, chars)));
    candidates.find(|line| line.len() <= BYTES_MAX / 4).unwrap_or_default()
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
