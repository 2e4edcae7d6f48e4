//! The failover timeline: faults, each node's version and terms as leader, and lost or fenced writes.

use std::collections::{BTreeMap, BTreeSet};

use deposed_analysis::{BuildPeriod, Interval, Timeline};
use deposed_history::orchestrator::Action;
use deposed_history::{Build, Effect};

use super::canvas::{Anchor, Canvas, Rect};
use super::frame::{Frame, LEFT, TOP};
use crate::summary::Report;
use crate::text::{self, fault};

const ROW: f64 = 24.0;
const BAR: f64 = 18.0;
/// The height of the strip that shows a node's version.
const STRIP: f64 = 16.0;

/// Returns the title of the figure. A store without a leader has no failovers.
pub(crate) fn title(report: &Report<'_>) -> &'static str {
    if report.timeline.terms.is_empty() { "Timeline" } else { "Failover timeline" }
}

/// Draws the timeline of a run.
pub(crate) fn draw(report: &Report<'_>) -> Canvas {
    let timeline = &report.timeline;
    let kinds: BTreeSet<&str> = report.faults.iter().map(|fault| &*fault.fault).collect();
    let writes = || timeline.lost.values().chain(timeline.fenced.values());
    let mut seen = BTreeSet::new();
    let nodes: Vec<&str> = (report.run.plan.cluster.nodes.iter().map(|node| &*node.name))
        .chain(timeline.terms.iter().map(|term| &*term.node))
        .chain(writes().map(|write| &*write.node))
        .filter(|node| seen.insert(*node))
        .take(30)
        .collect();
    let witnessed = report
        .main_finding()
        .filter(|f| (!f.is_loss() || timeline.lost.is_empty()) && !f.times.is_empty());
    // A short wait around a failover is its RTO, although it is no outage.
    let waits = timeline.failovers.iter().filter_map(|failover| failover.outage);
    let outages: BTreeSet<Interval> = report.outages.iter().copied().chain(waits).collect();
    let has_dual = !timeline.dual_leaders.is_empty();
    let has_outages = !outages.is_empty() || !timeline.failovers.is_empty();
    let node_height = if writes().next().is_some() { ROW + 26.0 } else { ROW + 4.0 };
    let upgrade = report.upgrade.as_ref();
    let strip = if upgrade.is_some() { STRIP } else { 0.0 };
    let mixed = upgrade.map_or(&[][..], |upgrade| &upgrade.mixed);
    let node_height = node_height + strip;
    let nodes_height = node_height * nodes.len() as f64;
    let service = report.run.plan.system.service.as_deref();
    let rows = kinds.len()
        + usize::from(service.is_some())
        + usize::from(!mixed.is_empty())
        + usize::from(has_dual)
        + usize::from(has_outages)
        + usize::from(witnessed.is_some());
    let mut frame = Frame::new(report, title(report), ROW * rows as f64 + nodes_height + 4.0);

    let mut top = TOP;
    for kind in kinds {
        fault_row(&mut frame, report, kind, top);
        top += ROW;
    }
    if !mixed.is_empty() {
        mixed_row(&mut frame, report, mixed, top);
        top += ROW;
    }
    if let Some(service) = service {
        service_row(&mut frame, timeline, service, top);
        top += ROW;
    }
    if has_dual {
        for &window in &timeline.dual_leaders {
            let area = frame.bar(window, top + ROW - 3.0, nodes_height - 1.0);
            frame.canvas.rect("dual", area, &frame.period(window));
            let at = (area.center().0, top + 11.0);
            let length = text::duration(window.length());
            if !frame.canvas.label(
                "bold bad",
                at,
                Anchor::Middle,
                &format!("two leaders for {length}"),
            ) {
                frame.canvas.label("bold bad", at, Anchor::Middle, &length);
            }
        }
        top += ROW;
    }
    for node in nodes {
        for period in upgrade.and_then(|upgrade| upgrade.periods.get(node)).into_iter().flatten() {
            version_strip(&mut frame, report, period, top + 2.0);
        }
        node_row(&mut frame, timeline, node, top + 2.0 + strip);
        top += node_height;
    }
    if has_outages {
        outage_row(&mut frame, timeline, &outages, top);
        top += ROW;
    }
    if let Some(finding) = witnessed {
        frame.row("soft", top + BAR / 2.0, "witnesses");
        for &time in &finding.times {
            let dot = Rect::around((frame.x(time), top + BAR / 2.0), 10.0, 10.0);
            frame.canvas.rect("round lost", dot, &text::timestamp(time));
        }
    }
    let [old, new] = [Build::Old, Build::New].map(|build| report.build_label(build));
    let legend = [
        (!report.faults.is_empty(), "fault", "fault"),
        (report.faults.iter().any(|f| f.effect() != Effect::Proven), "unproven", "unproven fault"),
        (!timeline.terms.is_empty(), "leader", "reports leading"),
        (upgrade.is_some(), "old-build", &old),
        (upgrade.is_some(), "new-build", &new),
        (has_dual, "dual", "two leaders serve"),
        (!timeline.lost.is_empty(), "lost", "acknowledged, then lost"),
        (!timeline.fenced.is_empty(), "fenced", "fenced write"),
        (!outages.is_empty(), "outage", "no write survived"),
        (witnessed.is_some(), "round lost", witnessed.map_or("", |finding| finding.kind.as_str())),
    ];
    frame.canvas.legend(
        LEFT,
        legend.into_iter().filter_map(|(used, class, meaning)| used.then_some((class, meaning))),
    );
    frame.canvas
}

fn fault_row(frame: &mut Frame, report: &Report<'_>, kind: &str, top: f64) {
    frame.row("soft", top + BAR / 2.0, kind);
    for injection in report.faults.iter().filter(|injection| injection.fault == kind) {
        let time = Interval::of_fault(injection);
        let bar = frame.bar(time, top, BAR);
        let name = fault::name(injection);
        let class = if injection.effect() == Effect::Proven { "fault" } else { "unproven" };
        frame.canvas.rect(class, bar, &format!("{name}, {}", frame.period(time)));
        frame.canvas.label_inside(
            "",
            bar,
            &[&fault::nodes(injection), &format!("#{}", injection.id)],
        );
    }
}

/// Draws the members to which the clients' Service led, according to the API server.
fn service_row(frame: &mut Frame, timeline: &Timeline, name: &str, top: f64) {
    frame.row("soft", top + BAR / 2.0, "Service");
    let mut to = u64::MAX;
    for dated in timeline.orchestrator.iter().rev() {
        let Action::Routed { service, members, .. } = &dated.action else { continue };
        if service != name {
            continue;
        }
        let time = Interval { from: dated.to_ns.max(0) as u64, to };
        to = time.from;
        if time.from < time.to.min(timeline.end) && !members.is_empty() {
            let bar = frame.bar(time, top, BAR);
            let title = format!("{}, {}", text::orchestrator::describe(dated), frame.period(time));
            frame.canvas.rect("old-build", bar, &title);
            frame.canvas.label_inside("", bar, &[&members.join(" ")]);
        }
    }
}

/// Draws the periods in which the nodes had different builds.
fn mixed_row(frame: &mut Frame, report: &Report<'_>, mixed: &[Interval], top: f64) {
    frame.row("soft", top + BAR / 2.0, "versions");
    for &time in mixed {
        let length = text::duration(time.to.min(report.counts.span_ns).saturating_sub(time.from));
        let bar = frame.bar(time, top, BAR);
        frame.canvas.rect("fault", bar, &format!("mixed versions, {}", frame.period(time)));
        frame.canvas.label_inside("", bar, &[&format!("mixed for {length}"), "mixed"]);
    }
}

fn version_strip(frame: &mut Frame, report: &Report<'_>, period: &BuildPeriod, top: f64) {
    let version = report.build_label(period.build);
    let (class, label) = match period.build {
        _ if !period.is_proven => ("unproven", format!("not seen to run {version}")),
        Build::Old => ("old-build", version),
        Build::New => ("new-build", version),
    };
    let bar = frame.bar(period.time, top, STRIP - 1.0);
    frame.canvas.rect(class, bar, &format!("{label}, {}", frame.period(period.time)));
    frame.canvas.label_inside("", bar, &[&label]);
}

fn node_row(frame: &mut Frame, timeline: &Timeline, node: &str, top: f64) {
    frame.row("bold", top + BAR / 2.0, node);
    for term in timeline.terms.iter().filter(|term| term.node == node) {
        let bar = frame.bar(term.time, top, BAR);
        let epochs = Vec::from_iter(term.epochs.iter().map(u64::to_string)).join(", ");
        let short = if epochs.is_empty() { "leader".into() } else { format!("epoch {epochs}") };
        let long = if epochs.is_empty() { short.clone() } else { format!("leader, {short}") };
        frame.canvas.rect("leader", bar, &format!("{long}, {}", frame.period(term.time)));
        frame.canvas.label_inside("inverse", bar, &[&long, &short, &epochs]);
    }
    let y = top + BAR + 8.0;
    let mut labels = Vec::new();
    for (class, style, writes) in
        [("fenced", "good", &timeline.fenced), ("lost", "bold bad", &timeline.lost)]
    {
        // One mark per pixel bounds the size. Marks that are close together share a label.
        let mut pixels: BTreeMap<u32, u64> = BTreeMap::new();
        for write in writes.values().filter(|write| write.node == node) {
            *pixels.entry(frame.x(write.time) as u32).or_default() += 1;
        }
        let mark = |x: u32| Rect::around((x.into(), y), 2.0, 12.0);
        for burst in Vec::from_iter(pixels).chunk_by(|a, b| b.0 - a.0 < 70) {
            burst.iter().for_each(|&(x, _)| frame.canvas.rect(class, mark(x), ""));
            let area = Rect { left: mark(burst[0].0).left, ..mark(burst[burst.len() - 1].0) };
            frame.canvas.reserve(area);
            let count = text::count(burst.iter().map(|(_, count)| count).sum());
            labels.push((style, area, format!("{count} {class}")));
        }
    }
    for (style, area, label) in labels.into_iter().rev() {
        label_beside(&mut frame.canvas, style, area, &label);
    }
}

/// Draws every outage, and the number of each failover.
fn outage_row(frame: &mut Frame, timeline: &Timeline, outages: &BTreeSet<Interval>, top: f64) {
    frame.row("soft", top + BAR / 2.0, "outages");
    for &outage in outages {
        frame.canvas.rect("outage", frame.bar(outage, top, BAR), &frame.period(outage));
    }
    for (number, failover) in (1..).zip(&timeline.failovers) {
        frame.canvas.badge("ink", (frame.x(failover.change.time), top + BAR / 2.0), number);
    }
    for &outage in outages {
        let bar = frame.bar(outage, top, BAR);
        let label = text::duration(outage.length());
        if !frame.canvas.label_inside("on-fill", bar, &[&label]) {
            label_beside(&mut frame.canvas, "halo", bar, &label);
        }
    }
}

fn label_beside(canvas: &mut Canvas, class: &str, area: Rect, label: &str) {
    let y = area.center().1;
    if !canvas.label(class, (area.right + 5.0, y), Anchor::Start, label) {
        canvas.label(class, (area.left - 5.0, y), Anchor::End, label);
    }
}
