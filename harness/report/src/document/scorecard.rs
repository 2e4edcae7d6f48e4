//! The page of a scorecard.

use deposed_analysis::Impact;
use deposed_analysis::validation::EntryResult;
use deposed_checkers::Verdict;

use super::model::{Block, Color, Document, Entry, Style, Text, Tile};
use crate::scorecard::review::DEPOSING;
use crate::scorecard::wording::{NO_TRIAL, clause, clock_time};
use crate::scorecard::{Scorecard, ScorecardFinding};
use crate::text::{self, count, counted};

/// The number of challenges below which an entry that held is not colored.
const FEW_CHALLENGES: u64 = 3;

/// Builds the page. What a design review asks comes first, and then the table that it follows from.
pub(crate) fn document(card: &Scorecard) -> Document {
    let findings = (1..).zip(&card.findings).map(|(number, one)| finding(number, one));
    let answers = card.answers().into_iter().map(|(label, text)| (label, text.into()));
    let left_out = card.left_out.iter().map(|part| [&*part.what, &part.why]);
    let blocks = vec![
        Block::Tiles(tiles(card)),
        Block::Section("What broke".into(), findings.collect()),
        Block::Facts(answers.collect()),
        Block::Section("Not shown".into(), not_shown(card)),
        Block::Section(
            "What an old leader or holder could still do".into(),
            vec![old_leader(card)],
        ),
        Block::Section("Guarantees under each family of faults".into(), guarantees(card)),
        Block::Section("What was tried".into(), depth(card)),
        Block::Section("Left out".into(), vec![Block::table(["What", "Why"], left_out)]),
    ];
    let byline = format!("Scorecard · {} · deposed {}", text::date(&card.started), card.deposed);
    Document { badge: Some(badge(card)), title: card.title(), byline, blocks }
}

fn not_shown(card: &Scorecard) -> Vec<Block> {
    let gaps =
        card.judgement.doubts.iter().chain(&card.judgement.seen_once).chain(&card.judgement.stalls);
    let rows = gaps.map(|open| [clause(open), open.gap.error.clone().unwrap_or_default()]);
    vec![
        Block::list(card.caveats()),
        Block::Collapsed(
            "What trials could not judge, with the errors".into(),
            vec![Block::table(["What", "Last error"], rows)],
        ),
    ]
}

fn badge(card: &Scorecard) -> (Color, &'static str) {
    let mut entries = card.judgement.guarantees.entries();
    match card.verdict() {
        Verdict::Invalid => Color::badge(card.worst_impact().unwrap_or_default()),
        Verdict::Unknown => (Color::Verdict(Verdict::Unknown), "Unknown"),
        _ if entries
            .any(|(.., entry)| matches!(entry, EntryResult::Waived { anomalies: 1.., .. })) =>
        {
            (Color::Verdict(Verdict::Unknown), "Valid, with waived anomalies")
        }
        Verdict::Valid => (Color::Verdict(Verdict::Valid), "Valid"),
    }
}

fn tiles(card: &Scorecard) -> Vec<Tile> {
    let tile =
        |label: &str, value, detail| Tile { label: label.into(), value, detail, alarm: None };
    let findings = |label, impact| {
        let found = card.findings.iter().filter(|finding| finding.impact == impact).count() as u64;
        let noun = if found == 1 { "finding" } else { "findings" };
        Tile { alarm: (found > 0).then_some(impact), ..tile(label, count(found), noun.into()) }
    };
    let faults = format!("among {}", counted(card.depth.injections, "fault"));
    vec![
        findings("Safety", Impact::Safety),
        findings("Availability", Impact::Availability),
        findings("Operations", Impact::Operations),
        tile("Challenges to safety passed", count(card.safety_challenges()), faults),
        tile(
            "Time",
            clock_time(card.elapsed_seconds),
            format!("in {}", counted(card.trials, "trial")),
        ),
    ]
}

fn old_leader(card: &Scorecard) -> Block {
    let [a, b, c, d] = DEPOSING.map(|family| format!("Under {}", family.title()));
    let rows = card.old_leader().into_iter().map(|(harm, [a, b, c, d])| [harm.into(), a, b, c, d]);
    Block::table(["", &a, &b, &c, &d], rows)
}

fn guarantees(card: &Scorecard) -> Vec<Block> {
    let table = &card.judgement.guarantees;
    let rows = table.rows.iter().map(|row| {
        (
            Text::from(row.guarantee.title()),
            row.entries.iter().map(|entry| grid_entry(card, entry)).collect(),
        )
    });
    let mut untested: Vec<(&str, &str, Vec<&str>)> = Vec::new();
    for (guarantee, family, entry) in table.entries() {
        let why = match entry {
            EntryResult::NotChallenged { why } => why.as_deref().unwrap_or(NO_TRIAL),
            EntryResult::NotApplicable { why: Some(why) } => why,
            _ => continue,
        };
        let guarantee = guarantee.title();
        match untested.iter_mut().find(|group| (group.0, group.1) == (guarantee, why)) {
            Some((.., families)) => families.push(family),
            None => untested.push((guarantee, why, vec![family])),
        }
    }
    let held = table.entries().filter_map(|(guarantee, family, entry)| {
        let EntryResult::Held { trials, challenges } = entry else { return None };
        let faults = Vec::from_iter(challenges.iter().map(|(fault, n)| format!("{n} {fault}")));
        let [guarantee, family] = [guarantee.title(), family].map(String::from);
        Some([guarantee, family, count(*trials), faults.join(", ")])
    });
    let reasons = untested
        .into_iter()
        .map(|(guarantee, why, families)| [guarantee.into(), families.join(", "), why.to_owned()]);
    vec![
        Block::Matrix(table.families.clone(), rows.collect()),
        Block::Note(
            "Held: no violation in so many challenges, which are faults during which a store without \
             the guarantee would have been caught. That is evidence and not proof, and it is gray if \
             there were fewer than three. In doubt: the store did something that may have broken it. \
             Odd once: it did something unexplained that did not recur. \
             Waived: the system's description does not promise it. Not tested: these faults do not work on these \
             nodes. N/a: these faults cannot challenge it."
                .into(),
        ),
        Block::Collapsed(
            "The faults behind each entry that held".into(),
            vec![Block::table(["Guarantee", "Family", "Trials", "Challenges"], held)],
        ),
        Block::Collapsed(
            "Why entries were not challenged".into(),
            vec![Block::table(["Guarantee", "Faults", "Reason"], reasons)],
        ),
    ]
}

fn grid_entry(card: &Scorecard, entry: &EntryResult) -> Entry {
    let (color, detail) = match entry {
        EntryResult::Held { trials, .. } => match entry.challenges() {
            0 => (Some(Verdict::Valid), counted(*trials, "trial").into()),
            n => (
                (n >= FEW_CHALLENGES).then_some(Verdict::Valid),
                format!("{}\u{a0}×", count(n)).into(),
            ),
        },
        EntryResult::InDoubt { trials } | EntryResult::SeenOnce { trials } => {
            let numbers = Vec::from_iter(trials.iter().map(ToString::to_string));
            (Some(Verdict::Unknown), format!("trial {}", numbers.join(", ")).into())
        }
        EntryResult::Violated { findings, .. } => {
            let mut numbers = Vec::from_iter(findings.iter().filter_map(|id| card.number_of(id)));
            numbers.sort_unstable();
            let noun = ["", "finding", "findings"][numbers.len().min(2)];
            let links = numbers.iter().enumerate().fold(noun.into(), |text: Text, (i, number)| {
                let link = Style::Link(format!("#finding-{number}"));
                text.plain(if i == 0 { " " } else { ", " }).and(link, number.to_string())
            });
            let worst = numbers.first().map(|number| card.findings[number - 1].impact);
            let color = Some(Color::Impact(worst.unwrap_or_default()));
            return Entry { color, label: entry.label(), detail: links };
        }
        EntryResult::Waived { anomalies: 0, .. } => (None, Text::default()),
        EntryResult::Waived { .. } => (Some(Verdict::Unknown), "and broken".into()),
        EntryResult::NotChallenged { .. } | EntryResult::Unsupported => {
            (Some(Verdict::Unknown), Text::default())
        }
        EntryResult::NotApplicable { .. } => (None, Text::default()),
    };
    Entry { color: color.map(Color::Verdict), label: entry.label(), detail }
}

fn finding(number: usize, finding: &ScorecardFinding) -> Block {
    let signature = &finding.signature;
    let found = clock_time(finding.found_after_seconds);
    let mut byline =
        Text::new(Style::Strong, text::sentence(&finding.weight()).trim_end_matches('.')).and(
            Style::Soft,
            format!(" · id {} · found after {found} · {}", finding.id(), finding.rate_phrase()),
        );
    if let Some(path) = &finding.report {
        byline = byline.and(Style::Soft, " · ").and(Style::Link(path.clone()), "report");
    }
    let message = signature.message.iter().map(|text| ("Message", Text::new(Style::Code, text)));
    let facts = message.chain([
        ("Symptoms", finding.symptoms.join(", ").into()),
        ("Example", finding.occurrence.as_str().into()),
        (if finding.reduced { "Needs" } else { "Seen with" }, finding.conditions().into()),
        ("Settings", finding.settings_phrase().into()),
        ("Reproduce", Text::new(Style::Code, &*finding.command)),
    ]);
    let facts = facts.chain(finding.remedy_sentences().map(|remedy| ("Remedy", remedy.into())));
    Block::Card(
        format!("finding-{number}"),
        Color::Impact(finding.impact),
        format!("{number}. {}", finding.title).into(),
        vec![Block::Paragraph(byline), Block::Facts(facts.collect())],
    )
}

fn depth(card: &Scorecard) -> Vec<Block> {
    let facts = card.depth_lines().map(|(label, text)| (label, text.into()));
    let note = "A crash point is a file operation or log line at which the store can be stopped. The \
                next validation of this build begins with what this one has not tried.";
    vec![Block::Facts(facts.into()), Block::Note(note.into())]
}
