//! The anomalies by kind, each with one witness.

use std::collections::BTreeSet;

use deposed_analysis::{Crash, Finding, Interval, Status, acts_as};
use deposed_checkers::Verdict;
use deposed_core::FaultFamily;
use deposed_history::Injection;

use super::model::{Block, Style, Text};
use crate::plot;
use crate::summary::headline::phrase;
use crate::summary::witness::{Witness, abridge};
use crate::summary::{Report, glossary};
use crate::text::{self, sentence};

/// The number of kinds whose witness is printed. The others are collapsed.
const PRINTED_MAX: usize = 3;
const PROOF_LINES_MAX: usize = 12;
/// The number of lines of a crash report that are printed. The others are collapsed.
const CRASH_LINES_MAX: usize = 60;
/// A JSON log has a whole stack trace in one line.
const LINE_CHARS_MAX: usize = 4000;

pub(super) fn blocks(report: &Report<'_>) -> Vec<Block> {
    let overview =
        Block::table(["Anomaly", "Status", "Extent", "Meaning"], report.findings.iter().map(row));
    let mut blocks = vec![Block::Section("Anomalies".into(), vec![overview])];
    for (index, finding) in report.findings.iter().enumerate() {
        let is_new = finding.status == Status::Violation && !report.repeats_witness(index);
        let printed = index == 0 || index < PRINTED_MAX && is_new;
        let permitted = if finding.status == Status::Violation { "" } else { " (permitted)" };
        let block = if printed { Block::Section } else { Block::Collapsed };
        blocks.push(block(format!("Witness: {}{permitted}", finding.kind), witness(report, index)));
    }
    blocks
}

fn row(finding: &Finding<'_>) -> [Text; 4] {
    let status = match finding.status {
        Status::Violation => Text::new(Style::Colored(Verdict::Invalid), "violation"),
        Status::Waived(_) => {
            Text::new(Style::Colored(Verdict::Unknown), finding.status.waiver().unwrap_or_default())
        }
        Status::Permitted => "permitted".into(),
    };
    let meaning = glossary::anomaly(finding.kind).map_or("", |entry| entry.meaning);
    [
        Text::new(Style::Strong, finding.kind.as_str()),
        status,
        phrase(finding).into(),
        meaning.into(),
    ]
}

fn witness(report: &Report<'_>, index: usize) -> Vec<Block> {
    let Some((first, others)) = report.findings[index].examples.split_first() else {
        return Vec::new();
    };
    let summary = Text::from(sentence(&text::cut(&first.summary, 400)));
    let mut blocks = match Witness::new(report.run.history, first) {
        None => {
            let proof = Block::List(abridge(first.sentences.clone(), PROOF_LINES_MAX));
            let crash = report.run.crashes.found.iter().find(|crash| crash.kind == first.kind);
            let details = crash.into_iter().flat_map(|crash| crash_details(report, crash));
            [Block::Paragraph(summary), proof].into_iter().chain(details).collect()
        }
        Some(witness) => {
            let mut caption = witness.caption().to_owned();
            if witness.arrows.iter().any(|arrow| arrow.contradictory) {
                caption += " A red arrow contradicts real time or the other arrows.";
            }
            let lateness = witness.lateness().map(|lateness| format!(" {lateness}."));
            vec![
                Block::Paragraph(summary.plain(lateness.unwrap_or_default())),
                Block::Figure(
                    format!("witness-{}", index + 1),
                    plot::witness::draw(&witness, &report.faults),
                ),
                Block::Note(caption),
                Block::List(abridge(witness.proof(), PROOF_LINES_MAX)),
                Block::ShowInExplorer(index),
            ]
        }
    };
    let mut seen = BTreeSet::from([&first.summary]);
    let others: Vec<_> = others.iter().filter(|other| seen.insert(&other.summary)).collect();
    let summaries =
        Block::list(others.iter().map(|other| sentence(&text::cut(&other.summary, 300))));
    blocks.push(Block::Collapsed(
        text::counted(others.len() as u64, "further example"),
        vec![summaries],
    ));
    blocks
}

/// States when and under which fault a crash happened, if its time is known.
pub(super) fn crash_time(report: &Report<'_>, crash: &Crash) -> Option<String> {
    let Ok(time) = u64::try_from(crash.time_ns?) else {
        return Some("It happened during setup.".into());
    };
    // The orchestrator's outage is the crash itself, or the response to it.
    let is_before = |fault: &&Injection| fault.begin.time <= time && !fault.is_by_orchestrator();
    let begun = || report.faults.iter().filter(is_before);
    let named = |fault: &Injection| format!("#{} {}", fault.id, text::fault::name(fault));
    let active = || begun().filter(|fault| Interval::of_fault(fault).to >= time);
    let is_restarting = |fault: &&Injection| {
        acts_as(fault, FaultFamily::Crash)
            && fault.nodes.contains(&crash.node)
            && fault.heal.is_some_and(|heal| heal.time <= time)
    };
    let restart = (begun().find(|fault| Some(fault.id) == crash.restart_after))
        .or_else(|| active().find(is_restarting));
    let active: Vec<_> = active().map(named).collect();
    let circumstance = match (restart, begun().max_by_key(|fault| Interval::of_fault(fault).to)) {
        (Some(fault), _) => format!("in the restart after {}", named(fault)),
        (_, None) => "before any fault".into(),
        _ if !active.is_empty() => format!("under {}", text::list(&active)),
        (_, Some(last)) => {
            let since = text::duration(Interval::of_fault(last).distance(time));
            format!("{since} after the end of {}", named(last))
        }
    };
    let period = report.upgrade.as_ref().and_then(|upgrade| upgrade.period_at(&crash.node, time));
    let build = period.map_or(String::new(), |period| {
        format!(", with {} on {}", crash.node, report.build_label(period.build))
    });
    Some(format!("It happened at {}, {circumstance}{build}.", text::duration(time)))
}

/// Quotes the evidence of the fault after which a node could not restart, which names the files that
/// were torn or lost data.
fn cause_of_failed_restart(report: &Report<'_>, crash: &Crash) -> Option<String> {
    let fault = report.faults.iter().find(|fault| Some(fault.id) == crash.restart_after)?;
    let summary = &fault.evidence.as_ref()?.summary;
    let on_node =
        summary.split("; ").find(|part| part.starts_with(&format!("{}: ", crash.node)))?;
    Some(format!("The evidence of #{} on {}", fault.id, text::with_full_stop(on_node)))
}

/// Gives the time of a crash, and quotes the log.
pub(super) fn crash_details(report: &Report<'_>, crash: &Crash) -> Vec<Block> {
    let when = crash_time(report, crash);
    let mut lines: Vec<_> = crash
        .lines
        .iter()
        .map(|line| text::cut(&line.text.replace('\t', "    "), LINE_CHARS_MAX))
        .collect();
    let rest = lines.split_off(lines.len().min(CRASH_LINES_MAX));
    let more = Block::Collapsed(
        text::counted(rest.len() as u64, "further line"),
        vec![Block::Listing(rest)],
    );
    [when, cause_of_failed_restart(report, crash)]
        .into_iter()
        .flatten()
        .map(|sentence| Block::Paragraph(sentence.into()))
        .chain([Block::Listing(lines), more])
        .collect()
}
