//! Checks that a resource never accepts a token after a greater one.
//!
//! The order in which writes took effect comes from the resource's log if it has one, else from
//! real time, and also from the lists that reads and snapshots return. Each forms a
//! [graph](super::precedence) with the order of the tokens. With the accepted tokens 33, 35, 34, 34, both
//! 34s lie on a cycle with 35 and are `stale-token-accepted`. A cycle between two neighbours in a log, here
//! 35 and the first 34, is also a `token-regression`.

use deposed_history::Position;
use rustc_hash::FxHashSet;

use super::facts::{Facts, Resource, WriteId};
use super::findings::SweepResults;
use super::precedence::{Event, superseded_in_log, superseded_in_real_time};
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
    let mut without_token = 0;
    for line in resource.log.iter().filter(|line| line.accepted) {
        let write = line.write.map(|write| &resource.writes[write]);
        // A resource that ignores tokens may not log them; use the one that the client sent.
        let Some(token) = line.token.or_else(|| write?.token) else {
            without_token += 1;
            continue;
        };
        let sent_ns = write.and_then(|write| Some(facts.history.op(write.first_attempt?).time()));
        accepted.push(Accepted {
            position: line.position,
            token,
            records_token: line.token.is_some(),
            write: line.write,
            earliest_ns: line.at.map(|at| at.earliest_ns()).max(sent_ns),
            latest_ns: line.at.map_or(u64::MAX, |at| at.latest_ns()),
            superseded_by: None,
        });
    }
    findings.count("accepted_without_token", without_token);
    let superseded = superseded_in_log(accepted.iter().map(|write| write.token));
    with_superseded(accepted, superseded)
}

/// Returns the accepted writes according to clients, in invocation order.
fn accepted_by_clients(facts: &Facts<'_>, resource: &Resource<'_>) -> Vec<Accepted> {
    let mut accepted = Vec::new();
    let mut events = Vec::new();
    for attempt in resource.attempts.iter().filter(|attempt| attempt.span.is_ok()) {
        let (Some(token), write) = (attempt.token, &resource.writes[attempt.write]) else {
            continue;
        };
        // A retried write may have taken effect on an earlier attempt. If those had other tokens, it
        // is compared with no other write.
        let begin = write.first_possible_attempt.unwrap_or(attempt.span.invocation);
        let (begin, end) = match write.token {
            Some(_) => (begin, attempt.span.completion),
            None => (Position::FIRST, Position::NEVER),
        };
        events.push(Event { token, begin, end, leader: None });
        accepted.push(Accepted {
            position: attempt.span.invocation,
            token,
            records_token: true,
            write: Some(attempt.write),
            earliest_ns: Some(facts.history.op(begin).time()),
            latest_ns: attempt.span.end_ns,
            superseded_by: None,
        });
    }
    with_superseded(accepted, superseded_in_real_time(&events))
}

fn with_superseded(accepted: Vec<Accepted>, superseded: Vec<Option<usize>>) -> Vec<Accepted> {
    let both = accepted.into_iter().zip(superseded);
    both.map(|(write, superseded_by)| Accepted { superseded_by, ..write }).collect()
}

/// Reports the steps back in a log, and the superseded writes with a lower bound on their delay.
fn report_out_of_order(
    facts: &Facts<'_>,
    resource: &Resource<'_>,
    accepted: &[Accepted],
    findings: &mut SweepResults,
) {
    let prove = |newer: &Accepted, stale: &Accepted, after: &str| {
        let name = resource.name;
        let from = newer.position;
        let to = stale.position;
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
        proof.token_order(from, to)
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
        let known = |&id: &WriteId| {
            Some((id, resource.writes[id].token?, resource.writes[id].first_attempt?))
        };
        let listed = Vec::from_iter(observed.listed().iter().filter_map(known));
        let tokens = || listed.iter().map(|&(_, token, _)| token);
        // Reads repeat the same writes many times, so only one that has a cycle gets a graph.
        if tokens().is_sorted() {
            continue;
        }
        for (&(id, token, stale), newer) in listed.iter().zip(superseded_in_log(tokens())) {
            let Some((_, _, newer)) = newer.filter(|_| reported.insert(id)).map(|at| listed[at])
            else {
                continue;
            };
            findings.note(StaleTokenAccepted, facts.guarantees.fencing, None, || {
                let summary = format!(
                    "{} accepted token {token} after it had seen a newer one",
                    resource.name
                );
                let [lister, a, b] = [list, newer, stale].map(|at| facts.label(at));
                let because = format!("{lister} lists {a} before {b}");
                let proof = facts.proof(resource, &[newer, stale, list], summary);
                let proof = proof.edge(newer, stale, EdgeKind::ResourceOrder, because);
                proof.token_order(newer, stale)
            });
        }
    }
}
