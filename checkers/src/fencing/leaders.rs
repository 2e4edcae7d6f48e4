//! Checks for concurrent leaders, and measures how long a deposed leader kept serving.
//!
//! A reply that names a node and an epoch proves that the node led at some instant of the
//! operation. Say that n2 has answered in epoch 6 by 10 s, and n1 answers in epoch 5 to requests
//! sent at 11 s and 13 s. Each of those is a `dual-leader-effect`, and together they show a
//! `dual-leader` window of 3 s. Two nodes in one epoch are also a `dual-leader`, as are two nodes
//! whose logs say that they led at the same time.
//!
//! Epochs are compared only within a key, because the keys of a sharded store may have different
//! leaders. The resulting windows are merged across keys.

use std::collections::BTreeMap;

use deposed_history::Position;
use rustc_hash::{FxHashMap, FxHashSet};

use super::explain::{Proof, duration};
use super::facts::{Facts, NodeId, Resource, Span};
use super::findings::SweepResults;
use super::lookup::{BestOfOthers, MinAbove};
use super::precedence::{Event, superseded_in_real_time};
use crate::AnomalyKind::{DualLeader, DualLeaderEffect};
use crate::{DualLeaderWindow, EdgeKind, Guarantee};

/// A node's leadership in one epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Term {
    epoch: i64,
    node: NodeId,
}

/// An operation that a leader served.
#[derive(Clone, Copy)]
struct ServedOp<'f> {
    resource: &'f Resource<'f>,
    span: Span,
    term: Term,
    is_read: bool,
}

/// The period in which a deposed leader kept serving, merged over all keys.
struct Window<'f> {
    successor_first: ServedOp<'f>,
    /// The deposed leader's last operation on the same key, which completes the witness.
    deposed_last: ServedOp<'f>,
    /// The invocation time of the deposed leader's last operation on any key.
    to_ns: u64,
}

pub(super) fn check(facts: &Facts<'_>, findings: &mut SweepResults) {
    let mut epochs = FxHashSet::default();
    let mut shared_epochs = FxHashSet::default();
    let mut windows = BTreeMap::new();
    for resource in &facts.resources {
        let ops = served_ops(resource);
        findings.count("proofs_of_service", ops.len() as u64);
        let mut first_of_epoch = FxHashMap::default();
        for op in &ops {
            let first = *first_of_epoch.entry(op.term.epoch).or_insert(op);
            if first.term != op.term && shared_epochs.insert(op.term.epoch) {
                let reports = [first, op].map(|op| (op.span.invocation, op.term));
                report_shared_epoch(facts, Some(resource.name), reports, findings);
            }
        }
        epochs.extend(first_of_epoch.into_keys());
        check_deposed(facts, &ops, &mut windows, findings);
        measure_takeovers(facts, resource, findings);
    }
    windows.values().for_each(|window| report_window(facts, window, findings));
    findings.count("epochs_served", epochs.len() as u64);
    check_logged_periods(facts, findings);
    if facts.guarantees.checks_leases() {
        measure_handovers(facts, findings);
    }
}

/// Returns the operations on a resource that leaders served, in order of invocation.
fn served_ops<'f>(resource: &'f Resource<'f>) -> Vec<ServedOp<'f>> {
    let writes = resource.attempts.iter().map(|attempt| (attempt.span, attempt.server, false));
    let reads = resource.reads.iter().map(|read| (read.span, read.server, true));
    let mut ops = Vec::from_iter(writes.chain(reads).filter_map(|(span, server, is_read)| {
        let server = server.filter(|server| server.is_leader)?;
        let term = Term { epoch: server.epoch, node: server.node };
        Some(ServedOp { resource, span, term, is_read })
    }));
    ops.sort_by_key(|op| op.span.invocation);
    ops
}

fn report_shared_epoch(
    facts: &Facts<'_>,
    resource: Option<&str>,
    reports: [(Position, Term); 2],
    findings: &mut SweepResults,
) {
    findings.note(DualLeader, facts.guarantees.epochs_are_unique(), None, || {
        let [a, b] = reports.map(|(_, term)| facts.node_names[term.node]);
        let summary = format!("{a} and {b} both led in epoch {}", reports[0].1.epoch);
        Proof::new(facts.history, resource, &reports.map(|(position, _)| position), summary)
            .say("An epoch has one leader.".into())
    });
}

/// Reports operations served after another node had served in a later epoch, and extends the
/// windows of their terms. The operations are those of one key, in invocation order.
fn check_deposed<'f>(
    facts: &Facts<'_>,
    ops: &[ServedOp<'f>],
    windows: &mut BTreeMap<Term, Window<'f>>,
    findings: &mut SweepResults,
) {
    let event = |op: &ServedOp<'_>| Event {
        leader: Some(op.term.node),
        ..Event::during(op.span, op.term.epoch)
    };
    let successors = superseded_in_real_time(&Vec::from_iter(ops.iter().map(event)));
    let mut first_completed = BTreeMap::new();
    let mut last_deposed = BTreeMap::new();
    for (op, successor) in ops.iter().zip(successors) {
        let first: &mut &ServedOp<'_> = first_completed.entry(op.term).or_insert(op);
        if op.span.completion < first.span.completion {
            *first = op;
        }
        if let Some(successor) = successor {
            report_effect(facts, &ops[successor], op, findings);
            last_deposed.insert(op.term, op);
        }
    }
    for (term, &deposed_last) in last_deposed {
        let successors = first_completed.range(term..).map(|(_, &op)| op);
        let successors =
            successors.filter(|op| op.term.epoch > term.epoch && op.term.node != term.node);
        let Some(&successor_first) = successors.min_by_key(|op| op.span.completion) else {
            continue;
        };
        let window =
            windows.entry(term).or_insert(Window { successor_first, deposed_last, to_ns: 0 });
        window.to_ns = window.to_ns.max(deposed_last.span.begin_ns);
        if successor_first.span.completion < window.successor_first.span.completion {
            (window.successor_first, window.deposed_last) = (successor_first, deposed_last);
        }
    }
}

fn report_effect(
    facts: &Facts<'_>,
    new: &ServedOp<'_>,
    old: &ServedOp<'_>,
    findings: &mut SweepResults,
) {
    let guarantees = facts.guarantees;
    // An unfenced resource may take an old leader's write, and its log shows whether that is lost.
    let is_barred = guarantees.durability && (guarantees.fencing || old.resource.log.is_empty());
    // An old leader may read through to a shared resource, whose log shows whether the result is stale.
    let may_be_stale = guarantees.linearizable_reads && old.resource.log.is_empty();
    let is_violation =
        guarantees.checks_leases() || if old.is_read { may_be_stale } else { is_barred };
    if is_violation && !guarantees.checks_leases() {
        let at_risk =
            if old.is_read { Guarantee::LinearizableReads } else { Guarantee::Durability };
        findings.violations.entry(DualLeaderEffect).or_default().breaks.insert(at_risk);
    }
    let late_ns = old.span.begin_ns.saturating_sub(new.span.end_ns);
    findings.note(DualLeaderEffect, is_violation, Some(late_ns), || {
        let from = new.span.invocation;
        let to = old.span.invocation;
        let [(old_node, old_epoch), (new_node, new_epoch)] =
            [old, new].map(|op| (facts.node_names[op.term.node], op.term.epoch));
        let did = if old.is_read { "served a read" } else { "acknowledged a write" };
        let summary = format!(
            "{old_node} {did} in epoch {old_epoch} after {new_node} had served in epoch {new_epoch}"
        );
        let because = format!(
            "epoch {old_epoch} is over once epoch {new_epoch} has begun, so {} comes first",
            facts.label(to)
        );
        let proof = facts.proof(old.resource, &[from, to], summary).real_time(from, to);
        proof.edge(to, from, EdgeKind::TokenOrder, because)
    });
}

fn report_window(facts: &Facts<'_>, window: &Window<'_>, findings: &mut SweepResults) {
    let Window { successor_first: first, deposed_last: last, to_ns } = *window;
    let (from_ns, Term { epoch, node }) = (first.span.end_ns, last.term);
    let [old, new] = [last, first].map(|op| (facts.node_names[op.term.node].into(), op.term.epoch));
    findings.windows.push(DualLeaderWindow { from_ns, to_ns, old, new });
    let length_ns = to_ns.saturating_sub(from_ns);
    findings.measure("two_leaders_window", length_ns);
    findings.note(DualLeader, facts.guarantees.checks_leases(), Some(length_ns), || {
        let from = first.span.invocation;
        let to = last.span.invocation;
        let summary = format!(
            "{} kept serving in epoch {epoch} for {} after its successor began",
            facts.node_names[node],
            duration(length_ns)
        );
        let because = format!("{} belongs to the earlier epoch", facts.label(to));
        let proof = facts.proof(last.resource, &[from, to], summary).real_time(from, to);
        proof.edge(to, from, EdgeKind::TokenOrder, because)
    });
}

/// Reports nodes whose logs show that they led in the same epoch or certainly at the same time.
fn check_logged_periods(facts: &Facts<'_>, findings: &mut SweepResults) {
    let mut periods = Vec::from_iter(&facts.leader_periods);
    periods.sort_by_key(|period| period.from.latest_ns());
    let mut first_of_epoch = FxHashMap::default();
    for &period in &periods {
        let first = *first_of_epoch.entry(period.epoch).or_insert(period);
        if first.node != period.node {
            let reports =
                [first, period].map(|p| (p.position, Term { epoch: p.epoch, node: p.node }));
            report_shared_epoch(facts, None, reports, findings);
        }
    }
    let mut longest = BestOfOthers::new();
    for period in periods {
        let from_ns = period.from.latest_ns();
        let to_ns = period.to.earliest_ns();
        if to_ns <= from_ns {
            continue;
        }
        longest.add(period.node, to_ns, period);
        if let Some((other_to_ns, other)) = longest.get(period.node)
            && other.epoch != period.epoch
            && other_to_ns > from_ns
        {
            let length_ns = other_to_ns.min(to_ns) - from_ns;
            findings.measure("two_leaders_believed_window", length_ns);
            findings.note(DualLeader, facts.guarantees.checks_leases(), Some(length_ns), || {
                let [a, b] = [other, period]
                    .map(|p| format!("{} in epoch {}", facts.node_names[p.node], p.epoch));
                let summary = format!(
                    "{a} and {b} both considered themselves the leader, for {} at least",
                    duration(length_ns)
                );
                Proof::new(facts.history, None, &[other.position, period.position], summary)
            });
        }
    }
}

/// Measures the gap between consecutive leaders' terms: the additional pause or clock skew that
/// would have made them overlap.
fn measure_handovers(facts: &Facts<'_>, findings: &mut SweepResults) {
    let mut periods = Vec::from_iter(&facts.leader_periods);
    periods.sort_by_key(|period| period.epoch);
    for pair in periods.windows(2).filter(|pair| pair[0].node != pair[1].node) {
        let gap_ns = i128::from(pair[1].from.earliest_ns()) - i128::from(pair[0].to.latest_ns());
        findings.measure("lease_handover_margin", gap_ns);
    }
}

/// Measures the time from the first evidence of a newer token to the first rejected write of the
/// deposed holder, and to its stepping down.
fn measure_takeovers(facts: &Facts<'_>, resource: &Resource<'_>, findings: &mut SweepResults) {
    let stamped = |accepted: bool| {
        let lines = resource.log.iter().filter(move |line| line.accepted == accepted);
        lines.filter_map(|line| line.token.zip(line.at))
    };
    let acquired =
        resource.acquires.iter().map(|acquire| (acquire.grant.token, acquire.span.end_ns));
    let granted = resource.logged_grants.iter().filter_map(|entry| Some((entry.token, entry.at?)));
    let logged = granted.chain(stamped(true)).map(|(token, at)| (token, at.latest_ns()));
    let takeovers_ns = MinAbove::new(acquired.chain(logged));
    let mut rejected = FxHashSet::default();
    for (token, at) in stamped(false).filter(|&(token, _)| rejected.insert(token)) {
        let Some(takeover_ns) = takeovers_ns.get(token) else { continue };
        findings.measure("takeover_to_first_refusal", at.at_ns.saturating_sub(takeover_ns));
        for period in facts.leader_periods.iter().filter(|period| period.epoch == token) {
            findings.measure("takeover_to_step_down", period.to.at_ns.saturating_sub(takeover_ns));
        }
    }
}
