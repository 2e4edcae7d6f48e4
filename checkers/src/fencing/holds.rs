//! Checks mutual exclusion, using the intervals in which a lock or lease was certainly held.

use deposed_history::fencing::{Grant, Stamp};
use rustc_hash::{FxHashMap, FxHashSet};

use super::explain::{Proof, duration, label, seconds};
use super::facts::{Acquire, Ended, Facts, NONE, Release, ServiceEntry, Span};
use super::findings::Findings;
use super::owners::{ByToken, Owners, by_token, last_owner, owners};
use super::top_two::TopTwo;
use crate::Guarantees;
use crate::{EdgeKind, Exhausted};

/// The interval in which a grant or renewal was certainly in force.
///
/// It starts at the completion. It ends when the holder invokes a release or acquires another
/// token, or when the lease may have expired or been revoked. Without a lease, it also ends at an
/// unsuccessful renewal or the holder's first indeterminate operation, because a service may drop
/// the locks of a disconnected client. Early expiry by the service does not end it: the full term
/// was promised.
#[derive(Debug, Clone, Copy)]
struct Hold {
    /// The process that holds it.
    owner: u32,
    token: i64,
    grant: Span,
    lease_ms: Option<u64>,
    /// Position before which it was certainly in force.
    end: u32,
    /// Time before which it was certainly in force.
    end_ns: u64,
    /// The invocation of the release, if there was one.
    release: Option<u32>,
    is_renewal: bool,
}

/// The operations that may have ended each token's grants.
struct Releases(ByToken<Release>);

impl Releases {
    fn new<'a>(all: impl Iterator<Item = &'a Release>) -> Self {
        let mut releases = by_token(0);
        for release in all {
            releases.entry((release.resource, release.token)).or_default().push(*release);
        }
        Self(releases)
    }

    /// Returns the first invocation that may have ended a grant: one that follows it, is
    /// indeterminate, or is concurrent with a renewal.
    fn first(&self, resource: u32, token: i64, grant: &Span, is_renewal: bool) -> Option<u32> {
        let releases = self.0.get(&(resource, token))?;
        let after = releases.partition_point(|release| release.span.invoke < grant.complete);
        let ends = |release: &&Release| {
            release.span.complete == NONE || is_renewal && release.span.complete > grant.invoke
        };
        let mut before = releases[..after].iter().rev().take(RELEASES_MAX);
        before.rfind(ends).or(releases.get(after)).map(|release| release.span.invoke)
    }
}

/// The number of earlier releases of one token searched for concurrent or indeterminate ones.
const RELEASES_MAX: usize = 64;

/// Successful acquires by lock and process.
struct Granted<'f>(FxHashMap<(u32, u32), Vec<OwnGrant<'f>>>);

/// One of a process's grants.
struct OwnGrant<'f> {
    acquire: &'f Acquire,
    token: i64,
    /// The index of the next grant with a different token.
    next: usize,
}

impl<'f> Granted<'f> {
    fn new(facts: &'f Facts<'_>) -> Self {
        let mut granted: FxHashMap<(u32, u32), Vec<OwnGrant<'f>>> = FxHashMap::default();
        for acquire in &facts.acquires {
            if let Some(grant) = acquire.grant {
                let of_process = granted.entry((acquire.resource, acquire.process)).or_default();
                of_process.push(OwnGrant { acquire, token: grant.token, next: usize::MAX });
            }
        }
        for of_process in granted.values_mut() {
            for at in (1..of_process.len()).rev() {
                let differs = of_process[at - 1].token != of_process[at].token;
                of_process[at - 1].next = if differs { at } else { of_process[at].next };
            }
        }
        Self(granted)
    }

    /// Returns the invocation of a process's first acquire of another token to complete after a
    /// position.
    fn another(&self, resource: u32, process: u32, token: i64, after: u32) -> Option<u32> {
        let granted = self.0.get(&(resource, process))?;
        let next = granted.partition_point(|own| own.acquire.span.complete <= after);
        let own = granted.get(next)?;
        let other = if own.token == token { granted.get(own.next)? } else { own };
        Some(other.acquire.span.invoke)
    }
}

/// The expiries and revocations in the service's log.
struct Ends(ByToken<Ended>);

impl Ends {
    fn new(facts: &Facts<'_>) -> Self {
        let mut ends = by_token(facts.ended.len());
        for ended in &facts.ended {
            ends.entry((ended.logged_entry.resource, ended.logged_entry.token))
                .or_default()
                .push(*ended);
        }
        Self(ends)
    }

    /// Returns the earliest time at which a grant requested at the given time may have been
    /// revoked.
    fn revoked(&self, resource: u32, token: i64, requested_ns: u64) -> Option<u64> {
        let ends = self.0.get(&(resource, token))?.iter();
        let ends = ends.filter(|ended| ended.revoked);
        let stamps = ends.map(|ended| ended.logged_entry.at);
        let after = stamps.filter(|at| at.is_none_or(|at| at.latest_ns() >= requested_ns));
        after.map(|at| at.map_or(0, |at| at.earliest_ns())).min()
    }
}

/// Returns the tokens that have a lease. They are only needed if some renewal omits its length.
fn leased_tokens(facts: &Facts<'_>) -> FxHashSet<(u32, i64)> {
    let omits_lease = |grant: Option<Grant>| grant.is_some_and(|grant| grant.lease_ms.is_none());
    if !facts.renewals.iter().any(|renewal| omits_lease(renewal.grant)) {
        return FxHashSet::default();
    }
    let acquired = facts.acquires.iter().map(|acquire| (acquire.resource, acquire.grant));
    let renewed = facts.renewals.iter().map(|renewal| (renewal.resource, renewal.grant));
    let granted = acquired.chain(renewed).filter_map(|(resource, grant)| Some((resource, grant?)));
    let leased = granted.filter(|(_, grant)| grant.lease_ms.is_some());
    leased.map(|(resource, grant)| (resource, grant.token)).collect()
}

/// Reports overlapping holds and measures lease handover margins.
pub(super) fn check(
    facts: &Facts<'_>,
    guarantees: &Guarantees,
    findings: &mut Findings,
) -> Result<(), Exhausted> {
    let (granted, ends) = (Granted::new(facts), Ends::new(facts));
    let releases = Releases::new(facts.releases.iter());
    let nobody_renews = facts.renewals.is_empty() && facts.refused.is_empty();
    let owners = if nobody_renews { Owners::default() } else { owners(facts) };
    // A failed renewal ends nothing if its process only ever held other tokens.
    let is_stranger = |refused: &&Release| {
        let of_token = owners.get(&(refused.resource, refused.token));
        granted.0.contains_key(&(refused.resource, refused.process))
            && !of_token.into_iter().flatten().any(|&(_, process)| process == refused.process)
    };
    let refused = Releases::new(facts.refused.iter().filter(|refused| !is_stranger(refused)));
    // A lease renewal that omits its length guarantees no additional time.
    let leased = leased_tokens(facts);
    let mut holds: Vec<Vec<Hold>> = vec![Vec::new(); facts.resources.len()];
    let acquired = facts
        .acquires
        .iter()
        .filter_map(|a| Some((a.resource, a.process, a.grant?.token, a.span, a.grant?, false)));
    let renewed = facts
        .renewals
        .iter()
        .filter_map(|r| Some((r.resource, r.process, r.token, r.span, r.grant?, true)));
    for (resource, process, token, span, grant, is_renewal) in acquired.chain(renewed) {
        let release = releases.first(resource, token, &span, is_renewal);
        // A renewal acts on behalf of the acquirer, unless the renewer may be that client
        // reconnected.
        let acquired = last_owner(&owners, (resource, token), span.invoke).filter(|_| is_renewal);
        let acquired = acquired.filter(|&(had, owner)| !facts.may_continue(process, owner, had));
        let (had, owner) = acquired.unwrap_or((span.complete, process));
        let lost_owner = facts.disconnected(owner, had);
        let lost = lost_owner.into_iter().chain(facts.disconnected(process, span.complete));
        let lost = lost.min();
        // A lease outlasts its holder's connection.
        let lost = lost.filter(|_| grant.lease_ms.is_none());

        // Without times, no lease is certainly in force.
        let certain = |ms| {
            if facts.history.is_timed() {
                guarantees.earliest_expiry_ns(span.begin_ns, ms)
            } else {
                0
            }
        };
        let certain_ns = match grant.lease_ms {
            Some(ms) => certain(ms),
            None if is_renewal && leased.contains(&(resource, token)) => 0,
            None => u64::MAX,
        };
        let refused = refused.first(resource, token, &span, is_renewal);
        let refused = refused.filter(|_| grant.lease_ms.is_none());
        let known = if is_renewal { span.invoke } else { span.complete };
        let another = granted.another(resource, owner, token, known);
        let end = [release, lost, refused, another].into_iter().flatten().min();
        let revoked = ends.revoked(resource, token, span.begin_ns);
        let revoked = revoked.map(|ns| if facts.history.is_timed() { ns } else { 0 });
        holds[resource as usize].push(Hold {
            owner,
            token,
            grant: span,
            lease_ms: grant.lease_ms,
            end: end.unwrap_or(NONE),
            end_ns: certain_ns.min(revoked.unwrap_or(u64::MAX)),
            release,
            is_renewal,
        });
    }
    let leased = holds.iter().flatten().find(|hold| hold.lease_ms.is_some());
    if let Some(hold) = leased.filter(|_| !facts.history.is_timed() && guarantees.checks_leases()) {
        let reason = "events have no timestamps, so leases cannot be checked";
        findings.undecided.push((hold.grant.invoke, reason.into()));
    }
    for (resource, mut holds) in facts.resources.iter().zip(holds) {
        holds.sort_by_cached_key(|hold| hold.grant.complete);
        findings.count("holds", holds.iter().filter(|hold| !hold.is_renewal).count() as u64);
        let sweep = Sweep { facts, guarantees, resource };
        sweep.overlaps(&holds, findings);
        if facts.history.is_timed() {
            sweep.margins(&holds, findings);
        }
    }
    Ok(())
}

struct Sweep<'a, 'h> {
    facts: &'a Facts<'h>,
    guarantees: &'a Guarantees,
    resource: &'h str,
}

impl<'h> Sweep<'_, 'h> {
    /// Reports holds that began while another was certainly in force. `holds` is in completion
    /// order.
    fn overlaps(&self, holds: &[Hold], findings: &mut Findings) {
        // Completion times, made monotonic.
        let mut clock = Vec::with_capacity(holds.len());
        let mut now = 0;
        for hold in holds {
            now = hold.grant.end_ns.max(now);
            clock.push(now);
        }
        // The index of the first hold that begins after a given hold ends.
        let end_of = |hold: &Hold| {
            let by_time = clock.partition_point(|&at| at < hold.end_ns);
            by_time.min(holds.partition_point(|other| other.grant.complete < hold.end))
        };
        // The longest-lasting of the holds begun so far.
        let mut longest = TopTwo::new();
        for (i, hold) in holds.iter().enumerate() {
            let end = end_of(hold);
            if end <= i {
                // The hold may have ended before its reply arrived.
                continue;
            }
            if let Some((other_end, other)) = longest.best_excluding(hold.owner)
                && other_end > i
            {
                self.overlap(other, hold, findings);
            }
            longest.add(hold.owner, end, hold);
        }
    }

    fn overlap(&self, first: &Hold, second: &Hold, findings: &mut Findings) {
        let (from, history) = (second.grant.end_ns, self.facts.history);
        let last = history.op(history.len() as u32 - 1).time();
        let end_ns = |hold: &Hold| {
            let stop = if hold.end == NONE { last } else { history.op(hold.end).time() };
            hold.end_ns.min(stop)
        };
        let overlap = end_ns(first).min(end_ns(second)).saturating_sub(from);
        let leased = first.lease_ms.is_some();
        let name = if leased { "lease-overlap" } else { "mutual-exclusion" };
        let is_violation =
            if leased { self.guarantees.checks_leases() } else { self.guarantees.mutex };
        let (a, b) = (first.grant.invoke, second.grant.invoke);
        findings.note(name, is_violation, Some(overlap), || {
            let summary = format!(
                "{} was held under token {} and token {} at once{}",
                self.resource,
                first.token,
                second.token,
                if overlap > 0 {
                    format!(", for {} at least", duration(overlap))
                } else {
                    String::new()
                }
            );
            let mut witness = vec![a, b];
            witness.extend(first.release);
            let mut proof = Proof::new(history, name, Some(self.resource), &witness, summary);
            if let Some(ms) = first.lease_ms {
                proof = proof.say(format!(
                    "The lease of token {} was requested at {} for {}, so with clocks that are at \
                     most {} ms apart and drift by at most {} it lasted until {} at least.",
                    first.token,
                    seconds(first.grant.begin_ns),
                    duration(ms.saturating_mul(1_000_000)),
                    self.guarantees.clock_error_ms,
                    self.guarantees.clock_drift,
                    seconds(first.end_ns)
                ));
            } else if first.release.is_none() {
                proof = proof.say(format!("Token {} was not released before that.", first.token));
            }
            let ended = self.facts.ended.iter().map(|ended| ended.logged_entry);
            let mut ended = ended.filter(|logged_entry| logged_entry.token == first.token);
            let is_relevant = |logged_entry: &ServiceEntry| {
                self.facts.resources[logged_entry.resource as usize] == self.resource
            };
            let is_before = |at: &Stamp| at.latest_ns() <= from;
            if let Some(at) =
                ended.find(is_relevant).and_then(|logged_entry| logged_entry.at).filter(is_before)
            {
                proof = proof
                    .say(format!("The service nevertheless ended it at {}.", seconds(at.at_ns)));
            }
            proof =
                proof.say(format!("Token {} had been granted by {}.", second.token, seconds(from)));
            if let Some(release) = first.release.filter(|_| !leased) {
                let because = format!(
                    "{} can be granted only after {}, because there is one holder at a time",
                    label(history, b),
                    label(history, release)
                );
                proof = proof.real_time(b, release).step(release, b, EdgeKind::GrantUse, because);
            }
            proof.end()
        });
    }

    /// Measures the time from the end of a lease, counted from its request, to the next holder's
    /// grant.
    fn margins(&self, holds: &[Hold], findings: &mut Findings) {
        let mut last: Option<(i64, u64, u32)> = None;
        for hold in holds {
            let term_ns = hold.lease_ms.map(|ms| ms.saturating_mul(1_000_000));
            let end_ns = term_ns.map(|term| hold.grant.begin_ns.saturating_add(term));
            if let Some((token, ends_ns, released)) = last
                && token != hold.token
                && !hold.is_renewal
                && released > hold.grant.complete
            {
                let margin = i128::from(hold.grant.end_ns) - i128::from(ends_ns);
                findings.measure(
                    "lease_handover_margin",
                    margin.clamp(i64::MIN.into(), i64::MAX.into()) as i64,
                );
            }
            last = match (last, end_ns) {
                (_, None) => None,
                (Some((token, before, _)), Some(end)) if token == hold.token => {
                    Some((token, before.max(end), hold.end))
                }
                (_, Some(_)) if hold.is_renewal => last,
                (_, Some(end)) => Some((hold.token, end, hold.end)),
            };
        }
    }
}
