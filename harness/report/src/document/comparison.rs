//! The page of a comparison.

use std::collections::BTreeMap;

use deposed_analysis::comparison::{
    ComparedDesign, Difference, Measure, ProtectionResult, Reliance, Row, Sample,
};
use deposed_checkers::Verdict;

use super::model::{Block, Document, Style, Text};
use crate::comparison::{ComparisonReport, wording};
use crate::plot;
use crate::scorecard::wording::clock_time;
use crate::summary::Report;
use crate::text::{self, count, counted, list};

const METHOD: &str = "A figure is the median of its runs, followed by their range. The designs took turns, with \
    the same faults and seeds. One is called better or worse only if a rank test over the whole page rules out \
    chance, so that at most one in twenty comparisons of equal designs would show any difference.";
const LAB: &str = "All nodes and clients shared one machine with other runs, and had no delay between them. So \
    latency and throughput compare the designs with each other, and say little about your hardware.";

/// Builds the page. `runs` are the reports of the trials whose timelines it shows, each with its number.
pub(crate) fn document(report: &ComparisonReport, runs: Vec<(usize, Report<'_>)>) -> Document {
    let comparison = &report.comparison;
    let has_protections = !comparison.layout.protections.is_empty();
    let mut blocks = vec![if has_protections { protections(report) } else { findings(report) }];
    blocks.extend(report.caveats().into_iter().map(|caveat| Block::Paragraph(caveat.into())));

    let experiments = 0..comparison.layout.experiments.len();
    blocks.extend(experiments.clone().map(|experiment| figures(report, experiment)));
    let mut runs = BTreeMap::from_iter(runs);
    blocks.extend(experiments.map(|experiment| timelines(report, experiment, &mut runs)));
    blocks.push(Block::Section("Designs and method".into(), method(report)));
    blocks.push(Block::Section(
        "Trials that showed less than they should".into(),
        vec![shortfalls(report)],
    ));

    let byline = format!(
        "Comparison · {} in {} · {} · deposed {}",
        counted(comparison.runs as u64, "run"),
        clock_time(report.elapsed_seconds),
        text::date(&report.started),
        report.deposed
    );
    Document { badge: None, title: report.title(), byline, blocks }
}

fn findings(report: &ComparisonReport) -> Block {
    let row = |(label, sentence): (&'static str, String)| {
        [Text::new(Style::Strong, label), sentence.into()]
    };
    Block::table(["", "What differs"], report.findings().into_iter().map(row))
}

fn protections(report: &ComparisonReport) -> Block {
    let comparison = &report.comparison;
    let mut previous = "";
    let mut rows = Vec::new();
    for result @ ProtectionResult { protection, reliance, .. } in &comparison.reliances {
        let experiment = &comparison.layout.experiments[result.experiment];
        let style = match reliance {
            Reliance::LoadBearing => Style::Colored(Verdict::Valid),
            Reliance::Insufficient => Style::Colored(Verdict::Invalid),
            Reliance::PerhapsLoadBearing => Style::Colored(Verdict::Unknown),
            Reliance::Covered(_) => Style::Strong,
            Reliance::TooFewRuns
            | Reliance::NotSeenToMatter
            | Reliance::NotChallenged
            | Reliance::NotTested => Style::Soft,
        };
        rows.push([
            Text::new(Style::Strong, if previous == protection { "" } else { protection }),
            Text::new(style, wording::reliance(reliance)),
            result.guarantee.title().into(),
            experiment.workload.as_str().into(),
            experiment.fault_names().into(),
            result.broken_with.to_string().into(),
            result.broken_without.to_string().into(),
        ]);
        previous = protection;
    }
    let head = [
        "Protection",
        "Result",
        "Guarantee",
        "Workload",
        "Fault",
        "Broken with it",
        "Broken without",
    ];
    let mut blocks = vec![
        Block::table(head, rows),
        Block::Note(
            "Load-bearing: the guarantee breaks only without the protection. Not enough: it breaks with it too. \
             Covered: it holds without it, thanks to the other protection, which this one need not be able to replace. Not seen to matter: it held without it under \
             this fault, which says nothing about others."
                .into(),
        ),
    ];
    for protection in &comparison.layout.protections {
        if let Some(note) = &protection.note {
            blocks.push(Block::Note(format!(
                "{}, according to the description: {note}",
                protection.name
            )));
        }
    }
    Block::Section("Protections".into(), blocks)
}

/// Builds the table of one experiment, with a column for each design that has played it.
fn figures(report: &ComparisonReport, position: usize) -> Block {
    let experiment = &report.comparison.layout.experiments[position];
    let rows = Vec::from_iter(report.comparison.rows_of(position));
    let has_values = |design: &usize| {
        rows.iter().filter_map(|row| row.sample(*design)).any(|sample| !sample.values.is_empty())
    };
    // A design that lacks two protections plays only where it is needed.
    let is_shown = |design: &usize| {
        has_values(design) || report.comparison.layout.covered_by(*design).is_none()
    };
    let designs = Vec::from_iter(experiment.designs.iter().copied().filter(is_shown));
    let mut head = vec![String::new()];
    head.extend(designs.iter().map(|&design| report.design(design).name.clone()));

    // The guarantees that tell no design from another are only named.
    let mut table = Vec::new();
    let mut unbroken = BTreeMap::<&str, Vec<String>>::new();
    for row in &rows {
        let samples = Vec::from_iter(designs.iter().filter_map(|&design| row.sample(design)));
        if let Some(label) = common_result(row, &samples) {
            unbroken.entry(label).or_default().push(format!("\"{}\"", wording::title(row.measure)));
            continue;
        }
        let mut entries = vec![Text::from(wording::title(row.measure))];
        entries.extend(samples.iter().map(|sample| entry(report, row.measure, sample)));
        table.push(entries);
    }
    let mut notes = Vec::from_iter(
        unbroken.iter().map(|(label, titles)| format!("{label}: {}.", list(titles))),
    );
    notes.push(wording::conditions(experiment));
    if rows.iter().any(|row| matches!(row.measure, Measure::Failover | Measure::Outage)) {
        notes.extend(report.timer_sentences());
    }
    let title = text::sentence(&report.setting(position)).trim_end_matches('.').to_owned();
    Block::Section(title, vec![Block::Table(head, table), Block::Note(notes.join(" "))])
}

/// Returns the words for a guarantee that broke in no design, and has the same result in all.
fn common_result(row: &Row, samples: &[&Sample]) -> Option<&'static str> {
    let is_unbroken = |sample: &&Sample| {
        sample.rate().hits == 0 && !sample.values.is_empty() && sample.unmeasured == 0
    };
    if !matches!(row.measure, Measure::Broken(_)) || !samples.iter().all(is_unbroken) {
        None
    } else if samples.iter().all(|sample| sample.held == sample.values.len()) {
        Some("Held in every run")
    } else if samples.iter().all(|sample| sample.is_waived) {
        Some("Promised by no design, and not seen to break")
    } else if samples.iter().all(|sample| sample.held == 0) {
        Some("Not challenged")
    } else {
        None
    }
}

fn entry(report: &ComparisonReport, measure: Measure, sample: &Sample) -> Text {
    let mut text = if sample.values.is_empty() {
        Text::new(Style::Soft, "not measured")
    } else if matches!(measure, Measure::Broken(_)) {
        let undecided =
            (sample.unmeasured > 0).then(|| format!(", undecided in {} more", sample.unmeasured));
        guarantee_entry(sample).plain(undecided.unwrap_or_default())
    } else {
        let out_of = sample.out_of.map(|all| format!(" of {}", count(all))).unwrap_or_default();
        Text::new(Style::Strong, wording::middle(measure, sample))
            .plain(out_of)
            .and(Style::Soft, format!(" ({})", wording::range(measure, sample)))
    };
    let Some(contrast) = sample.contrast else { return text };
    let style = match contrast.difference {
        Difference::Better => Style::Colored(Verdict::Valid),
        Difference::Worse => Style::Colored(Verdict::Invalid),
        Difference::Alike
        | Difference::WithinNoise
        | Difference::TooFewRuns
        | Difference::Incomplete => Style::Soft,
    };
    text = text.and(Style::Soft, " · ").and(style, wording::difference(contrast.difference));
    // Among protections, the reference is not always the first column.
    if contrast.difference.is_significant() && !report.comparison.layout.protections.is_empty() {
        text = text.and(Style::Soft, format!(" than {}", report.design(contrast.reference).name));
    }
    text
}

fn guarantee_entry(sample: &Sample) -> Text {
    let rate = sample.rate();
    let runs = counted(rate.runs.into(), "run");
    let promise = if sample.is_waived { "; not promised" } else { "" };
    if rate.hits > 0 {
        Text::new(Style::Strong, "broken").and(Style::Soft, format!(" (in {rate}{promise})"))
    } else if sample.held > 0 {
        Text::new(Style::Strong, "held")
            .and(Style::Soft, format!(" (in {runs}; challenged in {})", sample.held))
    } else {
        let reason = if sample.is_waived { "not promised" } else { "not challenged" };
        Text::from("not broken").and(Style::Soft, format!(" (in {runs}; {reason})"))
    }
}

/// Draws the typical run of each design in an experiment, all on the axis of the longest.
fn timelines(
    report: &ComparisonReport,
    experiment: usize,
    runs: &mut BTreeMap<usize, Report<'_>>,
) -> Block {
    let typical = report.shown_runs().filter(|typical| typical.experiment == experiment);
    let own =
        Vec::from_iter(typical.filter_map(|typical| Some((typical, runs.remove(&typical.trial)?))));
    let end = own.iter().map(|(_, run)| run.timeline.end).max().unwrap_or_default();
    let mut blocks = Vec::new();
    for (typical, mut run) in own {
        run.assessment.timeline.end = end;
        let name = &report.design(typical.design).name;
        let mut picture = plot::timeline::draw(&run);
        picture.title = format!("{name} {}", report.setting(experiment));
        let caption = format!(" · trial {}, the run in the middle of its figures", typical.trial);
        blocks.push(Block::Paragraph(Text::new(Style::Strong, name).and(Style::Soft, caption)));
        blocks.push(Block::Figure(format!("trial-{}", typical.trial), picture));
    }
    Block::Section(format!("Timelines {}", report.setting(experiment)), blocks)
}

fn method(report: &ComparisonReport) -> Vec<Block> {
    let comparison = &report.comparison;
    let row = |(design, version): (&ComparedDesign, &Option<String>)| {
        [
            Text::new(Style::Strong, &design.name),
            version.clone().unwrap_or_default().into(),
            design.nodes.to_string().into(),
            Text::new(Style::Code, design.arguments.join(" ")),
        ]
    };
    let designs = comparison.layout.designs.iter().zip(&comparison.versions);
    let place = match &report.hosts[..] {
        [] => LAB.into(),
        hosts => format!("The hosts were {}.", list(hosts)),
    };
    vec![
        Block::table(["Design", "Version", "Nodes", "Arguments"], designs.map(row)),
        Block::Note(METHOD.into()),
        Block::Note(place),
    ]
}

fn shortfalls(report: &ComparisonReport) -> Block {
    let mut trials = BTreeMap::<_, Vec<String>>::new();
    for shortfall in &report.comparison.shortfalls {
        let key = (shortfall.design, shortfall.is_left_out, text::cut(&shortfall.reason, 200));
        trials.entry(key).or_default().push(shortfall.trial.to_string());
    }
    let mut rows = Vec::new();
    for ((design, is_left_out, reason), numbers) in trials {
        let figures = if is_left_out { "left out" } else { "used" };
        rows.push([report.design(design).name.clone(), numbers.join(", "), figures.into(), reason]);
    }
    Block::table(["Design", "Trials", "Figures", "Reason"], rows)
}
