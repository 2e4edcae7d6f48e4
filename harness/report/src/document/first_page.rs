//! The first page: what happened when, what broke, how badly, under which fault, how reliably, and what prevents it.

use deposed_analysis::{
    FailoverCost, Finding, GuaranteeResult, GuaranteeStatus, Impact, Interval, NEARBY, Status,
};
use deposed_checkers::{AnomalyKind, Guarantee, Verdict};

use super::model::{Block, Style, Text, Tile};
use crate::plot;
use crate::summary::guarantees::color;
use crate::summary::headline::{noun, phrase};
use crate::summary::story::StoryLine;
use crate::summary::{Report, assumptions, glossary, settings};
use crate::text::{self, count, counted, duration, fault, percent, sentence};

/// The number of failovers listed on the first page.
const FAILOVERS_MAX: usize = 4;

pub(super) fn blocks(report: &Report<'_>) -> Vec<Block> {
    let mut gaps = report.gap_sentences();
    if report.verdict() == Verdict::Unknown {
        let result = report.headline();
        gaps.retain(|gap| !result.contains(&sentence(gap)));
    }
    let gaps = Block::List(gaps);
    vec![
        Block::Section(plot::timeline::title(report).into(), story(report)),
        Block::Tiles(tiles(report)),
        Block::Facts(facts(report)),
        Block::Section("Guarantees".into(), guarantees(report)),
        Block::Section("Failovers".into(), failovers(report)),
        machines(report),
        Block::Section("Missing evidence".into(), vec![gaps]),
    ]
}

fn tiles(report: &Report<'_>) -> Vec<Tile> {
    let metrics = &report.metrics;
    let mut tiles = Vec::new();
    let (at_least, at_most) = if metrics.counts_lost_writes { ("≥ ", "≤ ") } else { ("", "") };
    let mut add = |label: &str, value, detail, alarm| {
        tiles.push(Tile { label: label.into(), value, detail, alarm });
    };
    if let Some(finding) =
        report.main_finding().filter(|f| !f.is_loss() || metrics.lost_writes.is_none())
    {
        let (value, detail) = match finding.counts_keys() {
            true => {
                (counted(finding.count, "key"), format!("with {}", glossary::noun(finding.kind, 2)))
            }
            false => (count(finding.count), noun(finding)),
        };
        let impact = Some(report.impact(finding));
        let bound = if finding.is_lower_bound { "≥ " } else { "" };
        add(finding.kind.as_str(), format!("{bound}{value}"), detail, impact);
        if let Some(lengths) = finding.analysis.figures.measures.get(finding.kind.as_str())
            && lengths.max_ns > 0
            && !glossary::measure(finding.kind.as_str()).is_empty()
            && report.timeline.dual_leaders.is_empty()
        {
            let median = format!("median {}", text::signed_duration(lengths.p50_ns));
            add("Longest", text::signed_duration(lengths.max_ns), median, impact);
        }
    }
    if let Some((lost, all)) = metrics.lost_writes.zip(metrics.acknowledged_writes) {
        let range = |format: &dyn Fn(u64) -> String| {
            Vec::from_iter([lost].into_iter().chain(metrics.lost_writes_max).map(format))
                .join(" to ")
        };
        let share = range(&|lost| percent(lost as f64 / all as f64));
        let is_bound = report.findings.iter().any(|f| f.is_loss() && f.is_lower_bound);
        let value = format!("{}{}", if is_bound { "≥ " } else { "" }, range(&count));
        add(
            "Writes lost",
            value,
            format!("{share} of {}", count(all)),
            (lost > 0).then_some(Impact::Safety),
        );
    }
    if let Some(time) = metrics.dual_leader_ns.filter(|&time| time > 0) {
        let windows = counted(report.timeline.dual_leaders.len() as u64, "window");
        add(
            "Two leaders",
            duration(time),
            format!("both serving, in {windows}"),
            Some(Impact::Safety),
        );
    }
    if report.timeline.polled {
        let is_changed = assumptions::changed_timers(&report.run.plan.system.timers).is_some();
        let timers = if is_changed { ", with changed timers" } else { "" };
        let worst = metrics
            .failover_ns
            .iter()
            .max()
            .map(|&ns| format!("worst RTO {at_least}{}{timers}", duration(ns)));
        add(
            "Failovers",
            report.timeline.failovers.len().to_string(),
            worst.unwrap_or_default(),
            None,
        );
    }
    if let Some(availability) = metrics.availability {
        let detail = match metrics.outages_ns.len() as u64 {
            0 if metrics.counts_lost_writes => "counting lost writes".into(),
            0 => "no outage".into(),
            n => format!(
                "{}, {} in all",
                counted(n, "outage"),
                duration(metrics.outages_ns.iter().sum())
            ),
        };
        add("Write availability", format!("{at_most}{}", percent(availability)), detail, None);
    }
    if let Some((median, p99)) = metrics.latency_p50_ns.zip(metrics.latency_p99_ns) {
        add("Median latency", duration(median), format!("p99 {}", duration(p99)), None);
    }
    // More would need a second row in print.
    tiles.truncate(5);
    tiles
}

fn facts(report: &Report<'_>) -> Vec<(&'static str, Text)> {
    let plan = report.run.plan;
    let shrink = report.shrink;
    let mut facts = Vec::new();
    if report.verdict() != Verdict::Invalid {
        facts.push(("Result", report.headline().into()));
    }
    if report.metrics.stalled_ns > 0 {
        let stalled = duration(report.metrics.stalled_ns);
        let text = format!(
            "For {stalled} the controller was stalled or all clients were restarting. That time \
             counts neither as an outage nor as testing."
        );
        facts.push(("Stalls", text.into()));
    }
    if let Some(finding) = report.main_finding() {
        facts.push(("What broke", what_broke(report, finding).into()));
        if finding.status == Status::Violation {
            facts.push(("Impact", text::sentence(text::impact(report.impact(finding))).into()));
        }
        facts.push(("Under which fault", circumstances(report, finding).into()));
        facts.extend(crash_point(report, finding).map(|point| ("Crash point", point.into())));
        let reliability = match shrink {
            Some(shrink) => sentence(&shrink.summary).into(),
            None => Text::from("This is one run. ")
                .and(Style::Code, format!("deposed shrink {}", plan.id))
                .plain(" finds which faults it needs, if any, and how often it recurs."),
        };
        facts.push(("How reliably", reliability));
        let unknown = "Unknown: the system description cites no documentation for this anomaly.";
        let position = vendor_position(report, finding).unwrap_or(unknown.into());
        facts.push(("Vendor's position", position));
        facts
            .extend(protection(report, finding).map(|protection| ("What prevents it", protection)));
    }
    let assumed = report.assumed();
    facts.extend((!assumed.is_empty()).then(|| ("Assumed", assumed.join(" ").into())));
    let stacks = &report.run.record.stacks;
    let dumps = format!("{}, from the end of the run, after any restarts", text::list(stacks));
    facts.extend((!stacks.is_empty()).then(|| ("Stack traces", dumps.into())));
    facts.extend(report.upgrade_sentence().map(|upgrade| ("Upgrade", upgrade.into())));
    let unshown = report.verdict_caveats();
    facts.extend((!unshown.is_empty()).then(|| ("Not shown", unshown.join(" ").into())));
    let caveats = report.fault_caveats();
    facts.extend((!caveats.is_empty()).then(|| ("About the faults", caveats.join(" ").into())));
    facts.extend(report.untried_sentence().map(|untried| {
        let text = Text::from(format!("{untried} For a wider search: "));
        ("Not tried", text.and(Style::Code, report.validate_command()))
    }));
    facts.extend(report.ending().map(|ending| ("Ending", sentence(&ending).into())));
    let options = settings::behavioral_options(&plan.system.options).join(", ");
    facts.push((
        "Configuration",
        Text::from(settings::test_description(plan, report.assessment.load_ns) + " ")
            .and(Style::Soft, text::cut(&options, 300)),
    ));
    facts.push(("Reproduce", Text::new(Style::Code, settings::command(plan))));
    if let Some(command) = shrink.and_then(|shrink| shrink.command.as_ref()) {
        facts.push(("Minimal plan", Text::new(Style::Code, command)));
    }
    facts
}

/// Lists the guarantees. Those of which the run says nothing are only named, and their reasons are folded away.
fn guarantees(report: &Report<'_>) -> Vec<Block> {
    let mut judged = Vec::new();
    let mut waived = Vec::new();
    let mut untested = Vec::new();
    for result in &report.guarantees {
        match &result.status {
            GuaranteeStatus::Waived { anomalies, .. } if anomalies.is_empty() => {
                waived.push(result)
            }
            GuaranteeStatus::NotTested { .. } => untested.push(result),
            _ => judged.push(result),
        }
    }
    let mut blocks = vec![guarantee_table(report, &judged)];
    for (label, results) in [("Waived", &waived), ("Not tested", &untested)] {
        let titles = text::titles(results.iter().map(|result| result.guarantee));
        if !titles.is_empty() {
            blocks.push(Block::Note(format!("{label}: {titles}.")));
        }
    }
    let folded = guarantee_table(report, &[waived, untested].concat());
    blocks.push(Block::Collapsed("Guarantees that were waived or not tested".into(), vec![folded]));
    blocks
}

fn guarantee_table(report: &Report<'_>, results: &[&GuaranteeResult]) -> Block {
    let mut previous = String::new();
    let rows = results.iter().map(|result| {
        let basis = match &result.status {
            // The page states each gap in full elsewhere.
            GuaranteeStatus::NotTested { reason, .. }
                if report.gaps.iter().any(|gap| gap.reason == *reason) =>
            {
                text::cut(text::first_clause(reason), 400)
            }
            _ => text::cut(&report.basis(result), 400),
        };
        // One gap often leaves every guarantee untested.
        let repeats = std::mem::replace(&mut previous, basis.clone()) == basis
            && matches!(result.status, GuaranteeStatus::NotTested { .. });
        let style = color(&result.status).map_or(Style::Soft, Style::Colored);
        [
            report.guarantee_title(result.guarantee).into(),
            Text::new(style, result.status.as_str()),
            if repeats { Text::new(Style::Soft, "as above") } else { basis.into() },
        ]
    });
    Block::table(["Guarantee", "Result", "Basis"], rows)
}

fn what_broke(report: &Report<'_>, main: &Finding<'_>) -> String {
    let meaning = glossary::anomaly(main.kind).map(|entry| entry.meaning.to_owned());
    let mut sentences = Vec::from_iter(meaning);
    if let Some(example) = main.examples.first().filter(|_| !main.is_loss() || main.counts_keys()) {
        sentences
            .push(text::with_full_stop(&format!("Example: {}", text::cut(&example.summary, 200))));
    }
    let others = report.findings[1..].iter().filter(|other| other.status == Status::Violation);
    let describe = |other: &Finding<'_>| {
        let is_ambiguous = report.findings.iter().filter(|any| any.kind == other.kind).count() > 1;
        match other.workload {
            Some(workload) if is_ambiguous => format!("{} in {workload}", phrase(other)),
            _ => phrase(other),
        }
    };
    let others: Vec<_> = others.map(describe).collect();
    if !others.is_empty() {
        sentences.push(format!("Also: {}.", text::cut(&text::list(&others), 200)));
    }
    let has_stale_reads = report
        .findings
        .iter()
        .any(|other| *other.kind == AnomalyKind::StaleRead && other.status == Status::Violation);
    if main.is_loss() && main.counts_keys() && has_stale_reads {
        sentences.push(
            "The stale reads may be losses too, of writes that were overwritten before the final reads."
                .into(),
        );
    }
    if report.verdict() == Verdict::Invalid {
        sentences.extend(report.waived().into_iter().take(1));
    }
    sentences.join(" ")
}

/// Says what deposed had done: the faults, the healing that the finding follows, and the repairs.
pub(super) fn circumstances(report: &Report<'_>, finding: &Finding<'_>) -> String {
    let mut words = faults_around(report, finding);
    if let Some(healing) = report.healing_before(finding) {
        words += &format!(" It was seen after {}.", fault::healing(&healing));
    }
    if let repairs @ [first, ..] = &report.repairs_before(finding)[..] {
        let time = duration(first.begin.time);
        words += &format!(" From {time}, deposed {} as a repair.", fault::repairs(repairs));
    }
    words
}

fn faults_around(report: &Report<'_>, finding: &Finding<'_>) -> String {
    let nearby = finding.nearby_faults(&report.faults);
    let all = report.faults.len() as u64;
    let crash = report.run.crashes.found.iter().find(|crash| crash.kind == *finding.kind);
    if all > 0
        && let Some(time) = crash.and_then(|crash| super::anomalies::crash_time(report, crash))
    {
        return if finding.count > 1 { time.replacen("It", "The first", 1) } else { time };
    }
    match nearby.first() {
        _ if all == 0 => "None: no fault was injected.".into(),
        _ if finding.precedes(&report.faults) => {
            "None is needed: it occurred before the first fault.".into()
        }
        _ if finding.times.is_empty() => {
            "Unknown: the evidence comes from logs. See the timeline.".into()
        }
        None => no_fault_nearby(report, finding),
        Some(first) if report.has_several_suspects(finding) => format!(
            "Unknown: it showed only when the replicas were compared. Any fault since {} at {} may be the cause.",
            fault::name(first),
            duration(first.begin.time)
        ),
        Some(only) if all == 1 => format!(
            "The only injection: {} on {} at {}.",
            fault::spec_without_nodes(only),
            fault::nodes(only),
            duration(only.begin.time)
        ),
        Some(first) => format!(
            "It occurred during or near {}{} of {}, first {} at {}.",
            if (finding.times.len() as u64) < finding.count && (nearby.len() as u64) < all {
                "at least "
            } else {
                ""
            },
            nearby.len(),
            counted(all, "injection"),
            fault::name(first),
            duration(first.begin.time),
        ),
    }
}

/// A store can take long to get over a fault, so the last one before a finding is a suspect all the same.
fn no_fault_nearby(report: &Report<'_>, finding: &Finding<'_>) -> String {
    let mut words = format!("No fault was active within {} of it.", duration(NEARBY));
    let Some(time) = finding.observed() else { return words };
    let earlier = report.faults.iter().filter(|fault| fault.begin.time <= time);
    let distances = earlier.map(|fault| (fault, Interval::of_fault(fault).distance(time)));
    if let Some((last, distance)) = distances.min_by_key(|&(_, distance)| distance)
        && distance > NEARBY
    {
        let (name, distance) = (fault::name(last), duration(distance));
        words += &format!(" The last before it, {name}, had ended {distance} earlier.");
    }
    words
}

/// Names the last crash point that was reached before a finding. A write is lost to a later fault.
fn crash_point(report: &Report<'_>, finding: &Finding<'_>) -> Option<String> {
    let observed = finding.times.first().filter(|_| !finding.is_loss());
    let mut earlier =
        report.faults.iter().rev().filter(|f| observed.is_none_or(|&time| f.begin.time <= time));
    earlier.find_map(|injection| {
        let (node, hit) = injection.hits().pop()?;
        let point = text::cut(&hit.trigger().to_string(), 200);
        let verb = if injection.has(deposed_history::Disturbance::excuses_crashes) {
            "hit"
        } else {
            "stopped"
        };
        Some(format!("#{} {} {verb} {node} {point}.", injection.id, injection.fault))
    })
}

/// Cites the system description's summary of the documentation. It is not a quotation.
pub(super) fn vendor_position(report: &Report<'_>, finding: &Finding<'_>) -> Option<Text> {
    let statement = report.statement(finding)?;
    let quote = text::with_full_stop(&statement.quote);
    let text = Text::from(format!("The documentation, paraphrased: {quote} "));
    Some(text.and(Style::Source, &statement.source))
}

fn protection(report: &Report<'_>, finding: &Finding<'_>) -> Option<Text> {
    let advice = report.advice(finding)?;
    let mut text = Text::default();
    if let Some(protection) = &advice.untried {
        let command = settings::protection_command(report.run.plan, &protection.name);
        text = text
            .plain(format!(
                "The description names {}, which this run has not tried; ",
                text::settings(&protection.on)
            ))
            .and(Style::Code, command)
            .plain(" tries it. ");
    }
    let text = text.plain(advice.text);
    Some(match advice.cell {
        None => text,
        Some(cell) => text
            .plain(" Demonstration: ")
            .and(Style::Code, format!("deposed suite run protections --only {cell}")),
    })
}

/// Shows the timeline, tells its most important part in dated sentences, and draws the cluster at that time.
fn story(report: &Report<'_>) -> Vec<Block> {
    if report.counts.total.total() == 0 {
        return Vec::new();
    }
    let mut blocks = vec![Block::Figure("timeline".into(), plot::timeline::draw(report))];
    let Some(episode) = report.episode() else { return blocks };
    let row = |line: StoryLine| {
        let mut text = Text::from(line.text);
        if let Some(quote) = line.quote {
            text = text
                .and(Style::Soft, format!(" {} logged: ", quote.log))
                .and(Style::Code, quote.text);
        }
        [format!("{:.1}\u{a0}s", line.time as f64 / 1e9).into(), text]
    };
    blocks
        .push(Block::table(["Time", "What happened"], report.story(&episode).into_iter().map(row)));
    if let Some(picture) = plot::cluster::draw(report, &episode) {
        blocks.push(Block::Figure("cluster".into(), picture));
    }
    blocks
}

fn machines(report: &Report<'_>) -> Block {
    let picture = plot::machines::draw(report).filter(|_| report.counts.total.total() > 0);
    let figure = Vec::from_iter(picture.map(|picture| Block::Figure("machines".into(), picture)));
    match report.verdict() {
        Verdict::Valid => Block::Collapsed("The machines".into(), figure),
        Verdict::Unknown | Verdict::Invalid => Block::Section("The machines".into(), figure),
    }
}

fn failovers(report: &Report<'_>) -> Vec<Block> {
    let timeline = &report.timeline;
    let mut blocks = Vec::new();
    let all: Vec<_> = (1..).zip(&timeline.failovers).collect();
    let mut worst = all.clone();
    worst.sort_by_key(|(_, f)| std::cmp::Reverse((f.lost.len(), f.outage.map(|o| o.length()))));
    worst.truncate(FAILOVERS_MAX);
    worst.sort_by_key(|(number, _)| *number);
    blocks.push(failover_table(report, &worst));
    if !all.is_empty() {
        blocks.push(Block::Note(assumptions::timers(&report.run.plan.system.timers)));
    }
    if all.len() > worst.len() {
        blocks.push(Block::Note(format!("These are the costliest of {} failovers.", all.len())));
        blocks.push(Block::Collapsed("All failovers".into(), vec![failover_table(report, &all)]));
    }
    let tested = timeline.failovers.iter().filter(|f| f.tested_old_leader()).count();
    if tested < all.len() {
        blocks.push(Block::Note(format!(
            "In {tested} of {}, clients wrote through the new leader while a fault held the old one. \
             Only such a failover tests the old leader.",
            counted(all.len() as u64, "failover")
        )));
    }
    let others = timeline.lost.len() - all.iter().map(|(_, f)| f.lost.len()).sum::<usize>();
    if others > 0 && timeline.polled {
        let noun =
            if report.metrics.lost_writes_max.is_some() { "missing write" } else { "lost write" };
        let text = counted(others as u64, noun) + " cannot be attributed to a failover.";
        blocks.push(Block::Paragraph(text.into()));
    }
    blocks
}

fn failover_table(report: &Report<'_>, failovers: &[(usize, &FailoverCost)]) -> Block {
    let is_durable = report.guarantees.iter().any(|result| {
        result.guarantee == Guarantee::Durability
            && matches!(
                result.status,
                GuaranteeStatus::Held { .. } | GuaranteeStatus::NotChallenged { .. }
            )
    });
    let row = |&(number, failover): &(usize, &FailoverCost)| {
        let outage = match failover.outage {
            None if failover.change.time > report.timeline.load_end => {
                Text::new(Style::Soft, "load had ended")
            }
            None => Text::new(Style::Soft, "not measured"),
            Some(outage)
                if outage.to == report.timeline.load_end || report.metrics.counts_lost_writes =>
            {
                format!("at least {}", duration(outage.length())).into()
            }
            Some(outage) => duration(outage.length()).into(),
        };
        let lost = match failover.lost.first().zip(failover.lost.last()) {
            Some((first, last)) => {
                let writes =
                    report.bound_of_losses().to_owned() + &count(failover.lost.len() as u64);
                Text::new(Style::Colored(Verdict::Invalid), writes)
                    .plain(format!(" over {}", duration(last - first)))
            }
            None if report.metrics.lost_writes.is_some() && !report.metrics.counts_lost_writes => {
                "0".into()
            }
            // On registers, only the loss of a write that was not overwritten can be seen.
            None if is_durable => Text::new(Style::Soft, "none seen"),
            None => Text::new(Style::Soft, "not measured"),
        };
        let preceding = failover.fault.map_or("none".into(), |index| {
            let injection = &report.faults[index];
            let start = failover.outage.map_or(failover.change.time, |outage| outage.from);
            let is_over = injection.healed.is_some_and(|healed| healed.time < start);
            fault::name(injection) + if is_over { ", already healed" } else { "" }
        });
        let group = failover.change.to.group.as_ref().map(|group| format!(" ({group})"));
        [
            number.to_string().into(),
            duration(failover.change.time).into(),
            format!(
                "{} → {}{}",
                failover.change.from.node,
                failover.change.to.node,
                group.unwrap_or_default()
            )
            .into(),
            preceding.into(),
            outage,
            lost,
        ]
    };
    Block::table(
        [
            "Failover",
            "Seen at",
            "Leader",
            "Preceding fault",
            "No write survived (RTO)",
            "Writes lost (RPO)",
        ],
        failovers.iter().map(row),
    )
}
