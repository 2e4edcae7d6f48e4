//! Checks that a resource never accepts a token after a greater one.
//!
//! The order in which writes took effect comes from the resource's log if it has one, else from
//! real time, and also from the lists that reads and snapshots return. One pass over each order
//! keeps the greatest token so far. With the accepted tokens 33, 35, 34, 34, both 34s are
//! `stale-token-accepted`, and the step from 35 to 34 in a log is also a `token-regression`.

use std::cmp::Reverse;

use deposed_history::Position;
use rustc_hash::FxHashSet;

use super::explain::Proof;
use super::facts::{Attempt, Facts, Resource, WriteId};
use super::findings::SweepResults;
use super::lookup::MaxBelow;
use super::token_validity::{self, Accepted};
use crate::AnomalyKind::{StaleTokenAccepted, TokenRegression};
use crate::EdgeKind;

pub(super) fn check(facts: &Facts<'_>, findings: &mut SweepResults) {
    for resource in &facts.resources {
        let accepted = if resource.has_log() {
            accepted_in_log(facts, resource, findings)
        } else {
            accepted_by_clients(facts, resource)
        };
        findings.count("accepted_with_token", accepted.len() as u64);
        report_out_of_order(facts, resource, &accepted, findings);
        check_listed_order(facts, resource, &accepted, findings);
        token_validity::check(facts, resource, &accepted, findings);
    }
}

/// Returns the accepted writes according to the resource's log, in its order.
fn accepted_in_log(
    facts: &Facts<'_>,
    resource: &Resource<'_>,
    findings: &mut SweepResults,
) -> Vec<Accepted> {
    let mut accepted: Vec<Accepted> = Vec::new();
    let (mut greatest, mut without_token) = (None, 0);
    for line in resource.log.iter().filter(|line| line.accepted) {
        let write = line.write.map(|write| &resource.writes[write]);
        // A resource that ignores tokens may not log them; use the one that the client sent.
        let Some(token) = line.token.or_else(|| write?.token) else {
            without_token += 1;
            continue;
        };
        let superseded_by = greatest.filter(|&at: &usize| accepted[at].token > token);
        greatest = superseded_by.or(Some(accepted.len()));
        let sent_ns = write.and_then(|write| Some(facts.history.op(write.first_attempt?).time()));
        accepted.push(Accepted {
            position: line.position,
            token,
            records_token: line.token.is_some(),
            write: line.write,
            earliest_ns: line.at.map(|at| at.earliest_ns()).max(sent_ns),
            latest_ns: line.at.map_or(u64::MAX, |at| at.latest_ns()),
            superseded_by,
        });
    }
    findings.count("accepted_without_token", without_token);
    accepted
}

/// Returns the accepted writes according to clients, in invocation order.
fn accepted_by_clients(facts: &Facts<'_>, resource: &Resource<'_>) -> Vec<Accepted> {
    let succeeded = || {
        let attempts = resource.attempts.iter().filter(|attempt| attempt.span.is_ok());
        attempts.filter_map(|attempt| Some((attempt, attempt.token?)))
    };
    // A write retried with different tokens may have taken effect under any of them, so it has no
    // token of its own and is not compared.
    let greatest_returned =
        MaxBelow::new(succeeded().enumerate().filter_map(|(at, (attempt, _))| {
            let (token, completion) =
                (resource.writes[attempt.write].token?, attempt.span.completion);
            Some((completion, (token, Reverse(completion), at)))
        }));
    let accepted = |(attempt, token): (&Attempt, i64)| {
        let write = &resource.writes[attempt.write];
        // A retried write may have taken effect on an earlier attempt.
        let begin = write.first_possible_attempt.unwrap_or(attempt.span.invocation);
        let greatest = greatest_returned.get(begin).filter(|_| write.token.is_some());
        Accepted {
            position: attempt.span.invocation,
            token,
            records_token: true,
            write: Some(attempt.write),
            earliest_ns: Some(facts.history.op(begin).time()),
            latest_ns: attempt.span.end_ns,
            superseded_by: greatest.and_then(|(greatest, _, at)| (greatest > token).then_some(at)),
        }
    };
    succeeded().map(accepted).collect()
}

/// Reports the steps back in a log, and the superseded writes with a lower bound on their delay.
fn report_out_of_order(
    facts: &Facts<'_>,
    resource: &Resource<'_>,
    accepted: &[Accepted],
    findings: &mut SweepResults,
) {
    let prove = |newer: &Accepted, stale: &Accepted, after: &str| {
        let (name, from, to) = (resource.name, newer.position, stale.position);
        let summary =
            format!("{name} accepted token {} {after} token {}", stale.token, newer.token);
        let proof = facts.proof(resource, &[from, to], summary);
        let proof = if resource.has_log() {
            let because =
                format!("{name} handled {} before {}", facts.label(from), facts.label(to));
            proof.edge(from, to, EdgeKind::ResourceOrder, because)
        } else {
            proof.real_time(from, to)
        };
        with_token_order(facts, proof, from, to)
    };
    let is_violation = facts.guarantees.fencing;
    for (at, stale) in accepted.iter().enumerate() {
        let Some(newer) = stale.superseded_by.map(|newer| &accepted[newer]) else { continue };
        let delay_ns = stale.earliest_ns.filter(|_| newer.latest_ns < u64::MAX);
        let delay_ns = delay_ns.map(|ns| ns.saturating_sub(newer.latest_ns));
        findings.note(StaleTokenAccepted, is_violation, delay_ns, || prove(newer, stale, "after"));
        if resource.has_log() && accepted[at - 1].token > stale.token {
            let explain = || prove(&accepted[at - 1], stale, "right after");
            findings.note(TokenRegression, is_violation, None, explain);
        }
    }
}

/// Reports the other writes that a snapshot (or, without one, a read) lists after a write with a
/// greater token, whatever outcome their clients saw.
fn check_listed_order(
    facts: &Facts<'_>,
    resource: &Resource<'_>,
    accepted: &[Accepted],
    findings: &mut SweepResults,
) {
    let superseded = accepted.iter().filter(|write| write.superseded_by.is_some());
    let mut reported: FxHashSet<WriteId> = superseded.filter_map(|write| write.write).collect();
    let snapshots =
        resource.snapshots.iter().map(|snapshot| (snapshot.position, &snapshot.observed));
    let reads = resource.reads.iter().filter(|_| resource.snapshots.is_empty());
    for (list, observed) in
        snapshots.chain(reads.map(|read| (read.span.invocation, &read.observed)))
    {
        let mut greatest: Option<(i64, Position)> = None;
        for &id in observed.listed() {
            let write = &resource.writes[id];
            let Some((token, stale)) = write.token.zip(write.first_attempt) else { continue };
            let Some((_, newer)) = greatest.filter(|&(greatest, _)| greatest > token) else {
                greatest = Some((token, stale));
                continue;
            };
            if !reported.insert(id) {
                continue;
            }
            findings.note(StaleTokenAccepted, facts.guarantees.fencing, None, || {
                let summary = format!(
                    "{} accepted token {token} after it had seen a newer one",
                    resource.name
                );
                let [lister, a, b] = [list, newer, stale].map(|at| facts.label(at));
                let because = format!("{lister} lists {a} before {b}");
                let proof = facts.proof(resource, &[newer, stale, list], summary);
                let proof = proof.edge(newer, stale, EdgeKind::ResourceOrder, because);
                with_token_order(facts, proof, newer, stale)
            });
        }
    }
}

/// Closes the cycle of a proof: the write with the smaller token must come first.
fn with_token_order<'h>(
    facts: &Facts<'_>,
    proof: Proof<'h>,
    newer: Position,
    stale: Position,
) -> Proof<'h> {
    let [a, b] = [newer, stale].map(|at| facts.label(at));
    let because = format!("{b} has the smaller token, so it may not follow {a}");
    proof.edge(stale, newer, EdgeKind::TokenOrder, because)
}
