//! Checks for leases that are treated as valid after they have certainly ended.
//!
//! Say that a client has a lease of 10 s by 1 s, and clocks are at most 100 ms apart. Unless it is
//! renewed, the lease is over by 11.1 s. A client that believes in it at 12 s has an
//! `overclaimed-lease`. If the service logged its end, or granted the lock to another client, and a
//! renewal invoked later still succeeds, that is a `lost-notification`.

use deposed_history::{Outcome, Position};
use rustc_hash::FxHashMap;

use super::explain::{duration, seconds};
use super::facts::{Facts, Granted, Resource, ResourceId, Span};
use super::findings::SweepResults;
use super::lookup::{Acquires, MaxBelow, MultiMap, last_before};
use crate::AnomalyKind::{LostNotification, OverclaimedLease};
use crate::EdgeKind;

pub(super) fn check(facts: &Facts<'_>, findings: &mut SweepResults) {
    let mut beliefs: FxHashMap<ResourceId, Vec<Belief>> = FxHashMap::default();
    for (id, resource) in facts.resources.iter_enumerated() {
        for &Granted { span, grant, .. } in resource.grants() {
            let Some(at_ns) = grant.valid_until_ns else { continue };
            let operation = span.invocation;
            let since = span.completion;
            let token = grant.token;
            beliefs.entry(id).or_default().push(Belief { operation, since, token, at_ns });
        }
        for attempt in resource.attempts.iter().filter(|attempt| attempt.believed_valid) {
            let Some((lock, token)) = resource.guard.zip(attempt.token) else { continue };
            let Span { invocation: operation, begin_ns: at_ns, .. } = attempt.span;
            let belief = Belief { operation, since: operation, token, at_ns };
            beliefs.entry(lock).or_default().push(belief);
        }
    }
    for (id, lock) in facts.resources.iter_enumerated() {
        if let Some(beliefs) = beliefs.get(&id) {
            check_beliefs(facts, lock, beliefs, findings);
        }
        check_renewals(facts, lock, findings);
    }
}

/// A client's assertion that its lease is valid at some time.
struct Belief {
    /// The invocation of the operation that makes the assertion.
    operation: Position,
    /// The assertion can rest only on grants and renewals invoked before this position.
    since: Position,
    token: i64,
    at_ns: u64,
}

/// Reports the beliefs that outlast every grant and renewal on which they can rest.
fn check_beliefs(
    facts: &Facts<'_>,
    lock: &Resource<'_>,
    beliefs: &[Belief],
    findings: &mut SweepResults,
) {
    let guarantees = facts.guarantees;
    let logged_grants = MultiMap::new(&lock.logged_grants, |entry| entry.token);
    let granted = lock.grants().map(|&Granted { span, grant, .. }| {
        // The service's log may bound the time of the grant more tightly than the reply.
        let logged = logged_grants.get(grant.token).iter().filter_map(|entry| entry.at);
        let logged =
            logged.filter(|at| at.latest_ns() >= span.begin_ns && at.earliest_ns() <= span.end_ns);
        let granted_ns = logged.map(|at| at.latest_ns()).max().unwrap_or(u64::MAX).min(span.end_ns);
        let lease_ms = grant.lease_ms.filter(|_| facts.history.is_timed());
        let expiry_ns = lease_ms.map_or(u64::MAX, |ms| guarantees.latest_expiry_ns(granted_ns, ms));
        (grant.token, span.invocation, expiry_ns)
    });
    // An indeterminate renewal may take effect at any time.
    let renewals = lock.unsuccessful_renewals.iter().filter(|op| op.span.outcome == Outcome::Info);
    let expiries = granted.chain(renewals.map(|op| (op.token, op.span.invocation, u64::MAX)));
    // With the token first in key and value, the maximum belongs to the token asked for if any does.
    let latest_expiry = MaxBelow::new(expiries.map(|(token, at, ns)| ((token, at), (token, ns))));
    for &Belief { operation, since, token, at_ns } in beliefs {
        let expiry = latest_expiry.get((token, since));
        let Some((_, expiry_ns)) = expiry.filter(|&(found, ns)| found == token && ns < at_ns)
        else {
            continue;
        };
        let late_ns = at_ns - expiry_ns;
        findings.note(OverclaimedLease, guarantees.checks_leases(), Some(late_ns), || {
            let summary = format!(
                "a client considered its lease of {} (token {token}) valid {} after it expired",
                lock.name,
                duration(late_ns)
            );
            facts
                .proof(lock, &[operation], summary)
                .say(format!(
                    "With clocks that are at most {} ms apart and drift by at most {}, every grant \
                     and renewal of token {token} had expired by {}.",
                    guarantees.clock_error_ms,
                    guarantees.clock_drift,
                    seconds(expiry_ns)
                ))
                .say(format!("The client believed it valid at {}.", seconds(at_ns)))
        });
    }
}

/// Reports successful renewals invoked after the service logged the end of the grant or granted the
/// lock to another client.
fn check_renewals(facts: &Facts<'_>, lock: &Resource<'_>, findings: &mut SweepResults) {
    let acquires = Acquires::new(lock);
    let logged_ends = MultiMap::new(&lock.logged_ends, |entry| entry.token);
    for renewal in &lock.renewals {
        let (token, Span { invocation: renew, begin_ns, .. }) = (renewal.grant.token, renewal.span);
        let ends = logged_ends.get(token).iter();
        let first_end =
            ends.filter_map(|entry| Some((entry.at?.latest_ns(), entry.position))).min();
        let ((ended_ns, end), what) = match first_end.filter(|&(ns, _)| ns < begin_ns) {
            Some(logged) => (logged, "the service had ended it"),
            None => match superseding_acquire(facts, &acquires, renewal) {
                Some(Granted { span, .. }) => {
                    ((span.end_ns, span.invocation), "the lock was granted to another client")
                }
                None => continue,
            },
        };
        let late_ns = begin_ns.saturating_sub(ended_ns);
        findings.note(LostNotification, facts.guarantees.checks_leases(), Some(late_ns), || {
            let a = facts.label(end);
            let b = facts.label(renew);
            let late = duration(late_ns);
            let summary = format!("token {token} of {} was renewed {late} after {what}", lock.name);
            let back = format!("{b} renews a grant that ended with {a}");
            facts
                .proof(lock, &[end, renew], summary)
                .edge(end, renew, EdgeKind::RealTime, format!("{a} was {late} before {b}"))
                .edge(renew, end, EdgeKind::GrantUse, back)
        });
    }
}

/// Returns an acquire by another client between the renewed grant and the renewal. It shows that
/// the grant had ended, since a lock has one holder.
fn superseding_acquire<'f>(
    facts: &Facts<'_>,
    acquires: &Acquires<'f>,
    renewal: &Granted,
) -> Option<&'f Granted> {
    let last = last_before(&acquires.all, renewal.span.invocation)?;
    let renewed = last_before(acquires.by_token.get(renewal.grant.token), renewal.span.invocation)?;
    let is_another_client = ![renewed.client, renewal.client].contains(&last.client)
        && !facts.may_continue(last.client, renewed.client, renewed.span.completion);
    // An acquire that follows the token's last one has a different token.
    (is_another_client && renewed.span.completion < last.span.invocation).then_some(last)
}
