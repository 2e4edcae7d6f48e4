//! Checks that the lock service grants unique, increasing tokens.
//!
//! If client 1 is granted token 7, and client 2 then asks and is granted 6, the two grants form a cycle
//! of real time and token order: `token-grant-order`. If client 2 is granted 7, that is `duplicate-token`.

use deposed_history::Position;

use super::facts::{Facts, Granted, Resource};
use super::findings::SweepResults;
use super::lookup::MultiMap;
use super::precedence::{Event, superseded_in_real_time};
use crate::AnomalyKind::{DuplicateToken, TokenGrantOrder};
use crate::EdgeKind;

pub(super) fn check(facts: &Facts<'_>, findings: &mut SweepResults) {
    for lock in &facts.resources {
        check_unique(facts, lock, findings);
        check_increasing(facts, lock, findings);
    }
}

/// Reports tokens granted twice. A holder may reenter its lock and get the same token, even as a
/// new process after an indeterminate operation, until it has released the lock as often.
fn check_unique(facts: &Facts<'_>, lock: &Resource<'_>, findings: &mut SweepResults) {
    let mut acquires = Vec::from_iter(&lock.acquires);
    acquires.sort_by_key(|acquire| (acquire.grant.token, acquire.span.completion));
    let releases = lock.releases.iter().filter(|release| release.span.is_ok());
    let releases = MultiMap::new(releases, |release| (release.client, release.token));
    for same_token in acquires.chunk_by(|a, b| a.grant.token == b.grant.token) {
        // The index of the acquire with which the current holder took the lock.
        let mut entered = 0;
        for at in 1..same_token.len() {
            let previous = same_token[at - 1];
            let acquire = same_token[at];
            let releases = releases.get((previous.client, previous.grant.token));
            let count_before = |position: Position| {
                releases.partition_point(|release| release.span.invocation < position)
            };
            let release_count = count_before(acquire.span.invocation)
                .saturating_sub(count_before(same_token[entered].span.completion));
            let is_holder = previous.client == acquire.client
                || facts.may_continue(acquire.client, previous.client, previous.span.completion);
            if !is_holder || release_count >= at - entered {
                entered = at;
                report_duplicate(facts, lock, [previous, acquire], findings);
            }
        }
    }
}

fn report_duplicate(
    facts: &Facts<'_>,
    lock: &Resource<'_>,
    acquires: [&Granted; 2],
    findings: &mut SweepResults,
) {
    findings.note(DuplicateToken, facts.guarantees.fencing, None, || {
        let (name, [a, b]) = (lock.name, acquires.map(|acquire| acquire.client));
        let summary = format!("token {} of {name} was granted twice", acquires[0].grant.token);
        let why = if a == b {
            format!("Process {a} had released it in between.")
        } else {
            format!(
                "Processes {a} and {b} have the same token for {name}, so neither can be fenced off."
            )
        };
        facts.proof(lock, &acquires.map(|acquire| acquire.span.invocation), summary).say(why)
    });
}

/// Reports acquires that got a smaller token than one that completed before they began.
fn check_increasing(facts: &Facts<'_>, lock: &Resource<'_>, findings: &mut SweepResults) {
    let events = Vec::from_iter(
        lock.acquires.iter().map(|acquire| Event::during(acquire.span, acquire.grant.token)),
    );
    for (stale, newer) in events.iter().zip(superseded_in_real_time(&events)) {
        let Some(newer) = newer.map(|at| events[at]) else { continue };
        findings.note(TokenGrantOrder, facts.guarantees.fencing, None, || {
            let [(earlier, greatest), (later, token)] =
                [newer, *stale].map(|event| (event.begin, event.token));
            let summary =
                format!("token {token} of {} was granted after token {greatest}", lock.name);
            let because = format!("token {token} is smaller than token {greatest}");
            let proof = facts.proof(lock, &[earlier, later], summary).real_time(earlier, later);
            proof.edge(later, earlier, EdgeKind::TokenOrder, because)
        });
    }
}
