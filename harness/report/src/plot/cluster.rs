//! The cluster during one fault: its nodes, the cut between them, and the nodes through which clients worked.

use std::collections::BTreeMap;

use deposed_analysis::Interval;
use deposed_history::disturbance::Links;
use deposed_history::{Effect, Injection};

use super::canvas::{Anchor, Canvas, Rect, shorten};
use super::frame::{LEFT, RIGHT, WIDTH};
use crate::summary::Report;
use crate::summary::story::Episode;
use crate::text::{self, fault};

/// More nodes would have no room for their names.
const NODES_MAX: usize = 16;
const NODE_WIDTH_MAX: f64 = 140.0;
/// The distance between two nodes, and the further room for a cut.
const GAP: f64 = 8.0;
const CUT: f64 = 64.0;
/// The vertical extent of a node, and the middle of its clients.
const NODE_TOP: f64 = 4.0;
const NODE_BOTTOM: f64 = 42.0;
const CLIENTS: f64 = 64.0;

/// Draws the cluster during the fault of an episode, if that has one that is proven.
pub(crate) fn draw(report: &Report<'_>, episode: &Episode<'_>) -> Option<Canvas> {
    let injection = episode.fault.filter(|fault| fault.effect() == Effect::Proven)?;
    let hit = injection.hit_nodes();
    let mut nodes = Vec::from_iter(report.run.plan.cluster.nodes.iter().map(|node| &*node.name));
    if nodes.is_empty() || nodes.len() > NODES_MAX {
        return None;
    }
    let is_cut =
        injection.has(|disturbance| matches!(disturbance.links, Links::Cut | Links::CutOff));
    let is_clean_cut =
        injection.has(|disturbance| disturbance.links == Links::CutOff && !disturbance.is_partial);
    if is_cut {
        nodes.sort_by_key(|node| !hit.contains(node));
    }
    let cut_at = nodes.iter().position(|node| !hit.contains(node)).filter(|&at| is_cut && at > 0);

    let mut canvas = Canvas::new("The cluster during the fault", WIDTH, CLIENTS + 14.0);
    let middle = NODE_TOP.midpoint(NODE_BOTTOM);
    canvas.label("soft", (LEFT - 8.0, middle), Anchor::End, "nodes");
    if report.run.plan.system.service.is_none() {
        canvas.label("soft", (LEFT - 8.0, CLIENTS), Anchor::End, "clients");
    }
    let width = ((RIGHT - LEFT - CUT) / nodes.len() as f64 - GAP).min(NODE_WIDTH_MAX);
    let requests = requests_by_node(report, injection);
    let mut left = LEFT;
    for (position, node) in nodes.into_iter().enumerate() {
        if cut_at == Some(position) {
            let x = left + (CUT - GAP) / 2.0;
            canvas.line("cut", (x, 0.0), (x, NODE_BOTTOM + 6.0));
            let label = if is_clean_cut { "cut" } else { "partly cut" };
            canvas.label("bad", (x, CLIENTS - 6.0), Anchor::Middle, label);
            left += CUT;
        }
        let area = Rect { left, right: left + width, top: NODE_TOP, bottom: NODE_BOTTOM };
        let x = area.center().0;
        let is_hit = hit.contains(&node);
        canvas.rect(if is_hit { "fault" } else { "lease" }, area, node);
        let mut write = |class: &str, y, label: &str| {
            canvas.label(class, (x, y), Anchor::Middle, &shorten(class, label, width - 4.0));
        };
        write("bold", middle - 8.0, node);
        let mut remarks = Vec::from_iter(role(episode, node).map(String::from));
        if is_hit && cut_at.is_none() {
            remarks.push(fault::participle(&[injection]).unwrap_or(&injection.fault).into());
        }
        write("", middle + 9.0, &remarks.join(", "));
        if let Some(&count) = requests.get(node) {
            canvas.line("axis", (x, NODE_BOTTOM), (x, CLIENTS - 9.0));
            let label = shorten("", &text::counted(count, "request"), width);
            canvas.label("soft", (x, CLIENTS), Anchor::Middle, &label);
        }
        left += width + GAP;
    }
    Some(canvas)
}

fn role(episode: &Episode<'_>, node: &str) -> Option<&'static str> {
    let change = &episode.failover?.change;
    if change.from.node == node {
        Some("old leader")
    } else {
        (change.to.node == node).then_some("successor")
    }
}

/// Counts the operations that the clients of each node invoked during a fault.
fn requests_by_node<'a>(report: &Report<'a>, injection: &Injection) -> BTreeMap<&'a str, u64> {
    let history = report.run.history;
    let during = Interval::of_fault(injection);
    let mut counts = BTreeMap::new();
    for call in history.calls() {
        let invocation = history.op(call.invocation());
        if let Some(node) =
            invocation.addressee().filter(|_| during.distance(invocation.time()) == 0)
        {
            *counts.entry(node).or_default() += 1;
        }
    }
    counts
}
