//! Checks mutual exclusion, using the intervals in which a lock or lease was certainly held.
//!
//! A [`Hold`] shrinks each grant to the part that no uncertainty touches, so two holds of different
//! clients must not overlap. Say that client 1 asks for a lease of 10 s at 0 s, and has it at 1 s.
//! With clocks at most 100 ms apart it holds the lock from 1 s to 9.9 s. If client 2 has a grant by
//! 8 s, that is a `lease-overlap` of 1.9 s; without a lease it is called `mutual-exclusion`.
//!
//! The sweep visits holds in the order in which they begin, and compares each with the longest
//! lasting earlier hold of another client. A renewal is not compared with holds of its own token,
//! since a holder may have reconnected as another client.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use deposed_history::{ClientId, Position};
use rustc_hash::{FxHashMap, FxHashSet};

use super::explain::{duration, seconds};
use super::facts::{Facts, Granted, Resource, ServiceEntry, TokenOp};
use super::findings::SweepResults;
use super::lookup::{Acquires, MultiMap, last_before};
use crate::AnomalyKind::{LeaseOverlap, MutualExclusion};
use crate::EdgeKind;

/// The number of earlier releases of one token searched for concurrent or indeterminate ones.
const RELEASES_MAX: usize = 64;

/// The interval in which a grant or renewal was certainly in force.
///
/// It starts at the completion. It ends when the holder invokes a release or acquires another
/// token, or when the lease may have expired or been revoked. Without a lease, it also ends at an
/// unsuccessful renewal or the holder's first indeterminate operation, because a service may drop
/// the locks of a disconnected client. Early expiry by the service does not end it: the full term
/// was promised.
struct Hold<'f> {
    granted: &'f Granted,
    holder: ClientId,
    /// The hold lasts until this position or this time, whichever comes first.
    end: Position,
    end_ns: u64,
    /// The invocation of the release, if there was one.
    release: Option<Position>,
}

pub(super) fn check(facts: &Facts<'_>, findings: &mut SweepResults) {
    let mut grants = facts.resources.iter().flat_map(Resource::grants);
    if !facts.history.is_timed()
        && facts.guarantees.checks_leases()
        && let Some(leased) = grants.find(|granted| granted.grant.lease_ms.is_some())
    {
        let reason = "events have no timestamps, so leases cannot be checked";
        findings.undecided.push((leased.span.invocation, reason.into()));
    }
    for lock in &facts.resources {
        let endings = Endings::new(facts, lock);
        let mut holds = Vec::from_iter(lock.grants().map(|granted| endings.hold(granted)));
        holds.sort_by_key(|hold| hold.granted.span.completion);
        findings.count("holds", lock.acquires.len() as u64);
        check_overlaps(facts, lock, &holds, findings);
        if facts.history.is_timed() {
            measure_handovers(&holds, findings);
        }
    }
}

/// The events that may end the grants of one lock.
struct Endings<'f> {
    facts: &'f Facts<'f>,
    acquires: Acquires<'f>,
    acquires_by_client: MultiMap<ClientId, &'f Granted>,
    /// The acquires whose token differs from that of their client's previous one.
    token_changes: MultiMap<ClientId, &'f Granted>,
    releases: MultiMap<i64, &'f TokenOp>,
    unsuccessful_renewals: MultiMap<i64, &'f TokenOp>,
    logged_ends: MultiMap<i64, &'f ServiceEntry>,
    leased_tokens: FxHashSet<i64>,
}

impl<'f> Endings<'f> {
    fn new(facts: &'f Facts<'f>, lock: &'f Resource<'f>) -> Self {
        let acquires = Acquires::new(lock);
        let acquires_by_client = MultiMap::new(&lock.acquires, |acquire| acquire.client);
        let token_changes = lock.acquires.iter().filter(|acquire| {
            let previous =
                last_before(acquires_by_client.get(acquire.client), acquire.span.invocation);
            previous.is_some_and(|previous| previous.grant.token != acquire.grant.token)
        });
        // A failed renewal ends nothing if its client only ever held other tokens.
        let may_end_grant = |renewal: &&TokenOp| {
            let mut holders = acquires.by_token.get(renewal.token).iter();
            acquires_by_client.get(renewal.client).is_empty()
                || holders.any(|acquire| acquire.client == renewal.client)
        };
        let unsuccessful_renewals = lock.unsuccessful_renewals.iter().filter(may_end_grant);
        let leases = lock.grants().filter(|granted| granted.grant.lease_ms.is_some());
        Self {
            facts,
            token_changes: MultiMap::new(token_changes, |acquire| acquire.client),
            releases: MultiMap::new(&lock.releases, |release| release.token),
            unsuccessful_renewals: MultiMap::new(unsuccessful_renewals, |renewal| renewal.token),
            logged_ends: MultiMap::new(&lock.logged_ends, |entry| entry.token),
            leased_tokens: leases.map(|granted| granted.grant.token).collect(),
            acquires,
            acquires_by_client,
        }
    }

    fn hold(&self, granted: &'f Granted) -> Hold<'f> {
        let (facts, &Granted { span, client, grant, is_renewal }) = (self.facts, granted);
        // A renewal acts on behalf of the acquirer, unless the renewer may be that client
        // reconnected.
        let acquire = last_before(self.acquires.by_token.get(grant.token), span.invocation)
            .filter(|a| is_renewal && !facts.may_continue(client, a.client, a.span.completion))
            .unwrap_or(granted);
        let holder = acquire.client;
        let release = first_ending(self.releases.get(grant.token), granted);
        let since = if is_renewal { span.invocation } else { span.completion };
        let other_token = self.next_acquire_of_other_token(holder, grant.token, since);
        let mut end = release.into_iter().chain(other_token).min();
        // A lease outlasts its holder's connection.
        if grant.lease_ms.is_none() {
            let lapses = [
                facts.disconnection(holder, acquire.span.completion),
                facts.disconnection(client, span.completion),
                first_ending(self.unsuccessful_renewals.get(grant.token), granted),
            ];
            end = lapses.into_iter().flatten().chain(end).min();
        }
        let end = end.unwrap_or(Position::NEVER);
        Hold { granted, holder, end, end_ns: self.earliest_end_ns(granted), release }
    }

    /// Returns the invocation of a client's first acquire of another token to complete after a
    /// position.
    fn next_acquire_of_other_token(
        &self,
        client: ClientId,
        token: i64,
        after: Position,
    ) -> Option<Position> {
        let first_after = |acquires: &[&'f Granted], after: Position| {
            acquires
                .get(acquires.partition_point(|acquire| acquire.span.completion <= after))
                .copied()
        };
        let mut next = first_after(self.acquires_by_client.get(client), after)?;
        if next.grant.token == token {
            next = first_after(self.token_changes.get(client), next.span.completion)?;
        }
        Some(next.span.invocation)
    }

    /// Returns the earliest time at which a grant may have expired or been revoked. Without times,
    /// a grant that can end in either way is never certainly in force.
    fn earliest_end_ns(&self, &Granted { span, grant, is_renewal, .. }: &Granted) -> u64 {
        let expiry_ns = match grant.lease_ms {
            Some(ms) => Some(self.facts.guarantees.earliest_expiry_ns(span.begin_ns, ms)),
            // A lease renewal that omits its length guarantees no additional time.
            None => (is_renewal && self.leased_tokens.contains(&grant.token)).then_some(0),
        };
        let revocations = self.logged_ends.get(grant.token).iter().filter(|entry| {
            entry.is_revocation && entry.at.is_none_or(|at| at.latest_ns() >= span.begin_ns)
        });
        let revoked_ns = revocations.map(|entry| entry.at.map_or(0, |at| at.earliest_ns()));
        let end_ns = revoked_ns.chain(expiry_ns).min();
        end_ns.map_or(u64::MAX, |ns| if self.facts.history.is_timed() { ns } else { 0 })
    }
}

/// Returns the invocation of the first of some operations on a token that may have ended a grant:
/// one that follows it, is indeterminate, or is concurrent with a renewal.
fn first_ending(ops: &[&TokenOp], granted: &Granted) -> Option<Position> {
    let earlier = ops.partition_point(|op| op.span.invocation < granted.span.completion);
    let is_pending = |op: &&&TokenOp| {
        op.span.completion == Position::NEVER
            || granted.is_renewal && op.span.completion > granted.span.invocation
    };
    let pending = ops[earlier.saturating_sub(RELEASES_MAX)..earlier].iter().find(is_pending);
    pending.or(ops.get(earlier)).map(|op| op.span.invocation)
}

/// Reports holds that began while another was certainly in force. `holds` is in order of beginning.
fn check_overlaps(
    facts: &Facts<'_>,
    lock: &Resource<'_>,
    holds: &[Hold<'_>],
    findings: &mut SweepResults,
) {
    // The times at which the holds begin, made monotonic.
    let begins_ns = holds.iter().scan(0, |now, hold| {
        *now = hold.granted.span.end_ns.max(*now);
        Some(*now)
    });
    let begins_ns = Vec::from_iter(begins_ns);
    // The reach and index of the longest lasting hold of each client and token, and those in order.
    let mut longest = FxHashMap::default();
    let mut by_reach = BTreeSet::new();
    for (index, hold) in holds.iter().enumerate() {
        // The number of holds that begin before this one ends puts positions and times on one scale.
        let by_time = begins_ns.partition_point(|&ns| ns < hold.end_ns);
        let reach = by_time.min(holds.partition_point(|h| h.granted.span.completion < hold.end));
        if reach <= index {
            // The hold may have ended before its reply arrived.
            continue;
        }
        let token = hold.granted.grant.token;
        let is_rival = |other: &&Hold<'_>| {
            let is_renewed = hold.granted.is_renewal && other.granted.grant.token == token;
            other.holder != hold.holder && !is_renewed
        };
        let in_force = by_reach.iter().rev().take_while(|&&(reach, _)| reach > index);
        if let Some(earlier) = in_force.map(|&(_, Reverse(at))| &holds[at]).find(is_rival) {
            report_overlap(facts, lock, [earlier, hold], findings);
        }
        let entry = (reach, Reverse(index));
        let own = longest.entry((hold.holder, token)).or_insert(entry);
        by_reach.remove(own);
        *own = entry.max(*own);
        by_reach.insert(*own);
    }
}

fn report_overlap(
    facts: &Facts<'_>,
    lock: &Resource<'_>,
    [first, second]: [&Hold<'_>; 2],
    findings: &mut SweepResults,
) {
    let Facts { history, guarantees, .. } = *facts;
    let old = first.granted;
    let new = second.granted;
    let end_ns =
        |hold: &Hold<'_>| hold.end_ns.min(history.op(hold.end.min(history.last_position())).time());
    let overlap_ns = end_ns(first).min(end_ns(second)).saturating_sub(new.span.end_ns);
    let (kind, is_violation) = match old.grant.lease_ms {
        Some(_) => (LeaseOverlap, guarantees.checks_leases()),
        None => (MutualExclusion, guarantees.mutex),
    };
    findings.note(kind, is_violation, Some(overlap_ns), || {
        let token = old.grant.token;
        let new_token = new.grant.token;
        let acquire = new.span.invocation;
        let mut summary =
            format!("{} was held under token {token} and token {new_token} at once", lock.name);
        if overlap_ns > 0 {
            summary += &format!(", for {} at least", duration(overlap_ns));
        }
        let witness = Vec::from_iter([old.span.invocation, acquire].into_iter().chain(first.release));
        let mut proof = facts.proof(lock, &witness, summary);
        match (old.grant.lease_ms, first.release) {
            (Some(ms), _) => {
                proof = proof.say(format!(
                    "The lease of token {token} was requested at {} for {}, so with clocks that are \
                     at most {} ms apart and drift by at most {} it lasted until {} at least.",
                    seconds(old.span.begin_ns),
                    duration(ms.saturating_mul(1_000_000)),
                    guarantees.clock_error_ms,
                    guarantees.clock_drift,
                    seconds(first.end_ns)
                ));
            }
            (None, None) => proof = proof.say(format!("Token {token} was not released before that.")),
            (None, Some(release)) => {
                let [a, b] = [acquire, release].map(|at| facts.label(at));
                let because =
                    format!("{a} can be granted only after {b}, because there is one holder at a time");
                proof = proof.real_time(acquire, release);
                proof = proof.edge(release, acquire, EdgeKind::GrantUse, because);
            }
        }
        let ended = lock.logged_ends.iter().find(|entry| entry.token == token);
        if let Some(at) = ended.and_then(|entry| entry.at)
            && at.latest_ns() <= new.span.end_ns
        {
            proof = proof.say(format!("The service nevertheless ended it at {}.", seconds(at.at_ns)));
        }
        proof.say(format!("Token {new_token} had been granted by {}.", seconds(new.span.end_ns)))
    });
}

/// Measures the time from the end of an unreleased lease, counted from its request, to the next
/// holder's grant.
fn measure_handovers(holds: &[Hold<'_>], findings: &mut SweepResults) {
    // The latest hold of the current lease, and the nominal end of that lease.
    let mut current: Option<(&Hold<'_>, u64)> = None;
    for hold in holds {
        let &Granted { span, grant, is_renewal, .. } = hold.granted;
        if let Some((lease, expiry_ns)) = current
            && lease.granted.grant.token != grant.token
            && !is_renewal
            && lease.end > span.completion
        {
            findings
                .measure("lease_handover_margin", i128::from(span.end_ns) - i128::from(expiry_ns));
        }
        let expiry_ns =
            grant.lease_ms.map(|ms| span.begin_ns.saturating_add(ms.saturating_mul(1_000_000)));
        current = match (current, expiry_ns) {
            (_, None) => None,
            (Some((lease, old)), Some(new)) if lease.granted.grant.token == grant.token => {
                Some((hold, old.max(new)))
            }
            (_, Some(_)) if is_renewal => current,
            (_, Some(new)) => Some((hold, new)),
        };
    }
}
