//! Holds: from when to when somebody certainly held a lock or a lease, and what was made of that.

use deposed_history::fencing::{Grant, Stamp};
use rustc_hash::{FxHashMap, FxHashSet};

use super::best::Best;
use super::facts::{Acquire, Ended, Facts, NONE, Noted, Release, Span};
use super::found::Found;
use super::owners::{ByToken, Owners, by_token, last_owner, owners};
use super::tell::{Story, length, seconds, short};
use crate::Guarantees;
use crate::{EdgeKind, Exhausted};

/// A grant or renewal, and how long it was certainly in force.
///
/// It begins with its completion: the holder had it by then. It ends where the holder asked to
/// release it or for another one, or where its lease may have run out or was revoked. One without a lease also ends
/// where the service refused to renew it, and where the holder lost its connection (its first operation of unknown
/// outcome), for a service may end a hold then. That the service held it for expired before its time is
/// no end: it had promised that time.
#[derive(Debug, Clone, Copy)]
struct Hold {
    /// The process that holds it.
    owner: u32,
    token: i64,
    grant: Span,
    lease_ms: Option<u64>,
    /// Position before which it was certainly in force.
    end: u32,
    /// Time before which it was.
    end_ns: u64,
    /// Where the release was invoked, if there was one.
    release: Option<u32>,
    is_renewal: bool,
}

/// Where grants of each token may have ended.
struct Releases(ByToken<Release>);

impl Releases {
    fn of<'a>(all: impl Iterator<Item = &'a Release>) -> Self {
        let mut releases = by_token(0);
        for release in all {
            releases.entry((release.resource, release.token)).or_default().push(*release);
        }
        Self(releases)
    }

    /// Where the first was invoked that may have ended a grant: one after it was known, one of unknown outcome, or
    /// one that was under way while it was renewed.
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

/// How many releases of one token may be under way at once, or of unknown outcome, and still be looked at.
const RELEASES_MAX: usize = 64;

/// What each process was granted of each resource.
struct Granted<'f>(FxHashMap<(u32, u32), Vec<Own<'f>>>);

/// One of a process's grants.
struct Own<'f> {
    acquire: &'f Acquire,
    token: i64,
    /// The number of the next one that is of another token.
    next: usize,
}

impl<'f> Granted<'f> {
    fn of(facts: &'f Facts<'_>) -> Self {
        let mut granted: FxHashMap<(u32, u32), Vec<Own<'f>>> = FxHashMap::default();
        for acquire in &facts.acquires {
            if let Some(grant) = acquire.grant {
                let of_process = granted.entry((acquire.resource, acquire.process)).or_default();
                of_process.push(Own { acquire, token: grant.token, next: usize::MAX });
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

    /// Where a process asked for what got it another token, and was told so after a position.
    fn another(&self, resource: u32, process: u32, token: i64, after: u32) -> Option<u32> {
        let granted = self.0.get(&(resource, process))?;
        let next = granted.partition_point(|own| own.acquire.span.complete <= after);
        let own = granted.get(next)?;
        let other = if own.token == token { granted.get(own.next)? } else { own };
        Some(other.acquire.span.invoke)
    }
}

/// What the service notes of the ends of grants.
struct Ends(ByToken<Ended>);

impl Ends {
    fn of(facts: &Facts<'_>) -> Self {
        let mut ends = by_token(facts.ended.len());
        for ended in &facts.ended {
            ends.entry((ended.noted.resource, ended.noted.token)).or_default().push(*ended);
        }
        Self(ends)
    }

    /// From when on a grant that was asked for at some time may have been revoked.
    fn revoked(&self, resource: u32, token: i64, asked_ns: u64) -> Option<u64> {
        let ends = self.0.get(&(resource, token))?.iter();
        let ends = ends.filter(|ended| ended.revoked);
        let stamps = ends.map(|ended| ended.noted.at);
        let after = stamps.filter(|at| at.is_none_or(|at| at.latest_ns() >= asked_ns));
        after.map(|at| at.map_or(0, |at| at.earliest_ns())).min()
    }
}

/// Tokens that were granted or renewed for a time, if any were renewed without one.
fn leased_tokens(facts: &Facts<'_>) -> FxHashSet<(u32, i64)> {
    let is_silent = |grant: Option<Grant>| grant.is_some_and(|grant| grant.lease_ms.is_none());
    if !facts.renewals.iter().any(|renewal| is_silent(renewal.grant)) {
        return FxHashSet::default();
    }
    let acquired = facts.acquires.iter().map(|acquire| (acquire.resource, acquire.grant));
    let renewed = facts.renewals.iter().map(|renewal| (renewal.resource, renewal.grant));
    let granted = acquired.chain(renewed).filter_map(|(resource, grant)| Some((resource, grant?)));
    let leased = granted.filter(|(_, grant)| grant.lease_ms.is_some());
    leased.map(|(resource, grant)| (resource, grant.token)).collect()
}

/// Judges all that has to do with who held what when.
pub(super) fn judge(
    facts: &Facts<'_>,
    guarantees: &Guarantees,
    found: &mut Found,
) -> Result<(), Exhausted> {
    let (granted, ends) = (Granted::of(facts), Ends::of(facts));
    let releases = Releases::of(facts.releases.iter());
    let nobody_renews = facts.renewals.is_empty() && facts.refused.is_empty();
    let owners = if nobody_renews { Owners::default() } else { owners(facts) };
    // Who had tokens of a resource, and never this one, asks for what others hold.
    let is_stranger = |refused: &&Release| {
        let of_token = owners.get(&(refused.resource, refused.token));
        granted.0.contains_key(&(refused.resource, refused.process))
            && !of_token.into_iter().flatten().any(|&(_, process)| process == refused.process)
    };
    let refused = Releases::of(facts.refused.iter().filter(|refused| !is_stranger(refused)));
    // Of a lease that is renewed without a word about how long, nothing more is certain.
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
        // Whoever renews a grant does it for the one that acquired it, if it is not that one by another name.
        let acquired = last_owner(&owners, (resource, token), span.invoke).filter(|_| is_renewal);
        let acquired = acquired.filter(|&(had, owner)| !facts.succeeds(process, owner, had));
        let (had, owner) = acquired.unwrap_or((span.complete, process));
        let lost_owner = facts.disconnected(owner, had);
        let lost = lost_owner.into_iter().chain(facts.disconnected(process, span.complete));
        let lost = lost.min();
        // A lease lasts whatever becomes of its holder: that is what it is for.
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
        let reason = "events have no times: whether leases were kept is not to be told";
        found.undecided.push((hold.grant.invoke, reason.into()));
    }
    for (resource, mut holds) in facts.resources.iter().zip(holds) {
        holds.sort_by_cached_key(|hold| hold.grant.complete);
        found.count("holds", holds.iter().filter(|hold| !hold.is_renewal).count() as u64);
        let judge = Judge { facts, guarantees, resource };
        judge.overlaps(&holds, found);
        if facts.history.is_timed() {
            judge.margins(&holds, found);
        }
    }
    Ok(())
}

struct Judge<'a, 'h> {
    facts: &'a Facts<'h>,
    guarantees: &'a Guarantees,
    resource: &'h str,
}

impl<'h> Judge<'_, 'h> {
    /// A hold that began while another one was certainly in force. `holds` by completion.
    fn overlaps(&self, holds: &[Hold], found: &mut Found) {
        // Times as they grow with the completions: an event cannot be earlier than those before.
        let mut clock = Vec::with_capacity(holds.len());
        let mut now = 0;
        for hold in holds {
            now = hold.grant.end_ns.max(now);
            clock.push(now);
        }
        // Where each hold ends, as a number of the first hold that begins after that.
        let end_of = |hold: &Hold| {
            let by_time = clock.partition_point(|&at| at < hold.end_ns);
            by_time.min(holds.partition_point(|other| other.grant.complete < hold.end))
        };
        // Of those that began before, how long they last.
        let mut longest = Best::new();
        for (i, hold) in holds.iter().enumerate() {
            let end = end_of(hold);
            if end <= i {
                // Over before it was known.
                continue;
            }
            if let Some((other_end, other)) = longest.of_others(hold.owner)
                && other_end > i
            {
                self.overlap(other, hold, found);
            }
            longest.add(hold.owner, end, hold);
        }
    }

    fn overlap(&self, first: &Hold, second: &Hold, found: &mut Found) {
        let (from, history) = (second.grant.end_ns, self.facts.history);
        let last = history.op(history.len() as u32 - 1).time();
        let end_ns = |hold: &Hold| {
            let stop = if hold.end == NONE { last } else { history.op(hold.end).time() };
            hold.end_ns.min(stop)
        };
        let overlap = end_ns(first).min(end_ns(second)).saturating_sub(from);
        let leased = first.lease_ms.is_some();
        let name = if leased { "lease-overlap" } else { "mutual-exclusion" };
        let claimed = if leased { self.guarantees.checks_leases() } else { self.guarantees.mutex };
        let (a, b) = (first.grant.invoke, second.grant.invoke);
        found.note(name, claimed, Some(overlap), || {
            let summary = format!(
                "{} was held under token {} and token {} at once{}",
                self.resource,
                first.token,
                second.token,
                if overlap > 0 {
                    format!(", for {} at least", length(overlap))
                } else {
                    String::new()
                }
            );
            let mut witness = vec![a, b];
            witness.extend(first.release);
            let mut story = Story::of(history, name, Some(self.resource), &witness, summary);
            if let Some(ms) = first.lease_ms {
                story = story.say(format!(
                    "The lease of token {} was asked for at {} for {}, so with clocks that are at \
                     most {} ms apart and drift by at most {} it lasted until {} at least.",
                    first.token,
                    seconds(first.grant.begin_ns),
                    length(ms.saturating_mul(1_000_000)),
                    self.guarantees.clock_error_ms,
                    self.guarantees.clock_drift,
                    seconds(first.end_ns)
                ));
            } else if first.release.is_none() {
                story = story.say(format!("Token {} was not released before that.", first.token));
            }
            let ended = self.facts.ended.iter().map(|ended| ended.noted);
            let mut ended = ended.filter(|noted| noted.token == first.token);
            let is_of_it =
                |noted: &Noted| self.facts.resources[noted.resource as usize] == self.resource;
            let is_before = |at: &Stamp| at.latest_ns() <= from;
            if let Some(at) = ended.find(is_of_it).and_then(|noted| noted.at).filter(is_before) {
                story = story.say(format!(
                    "The service took it for over at {} all the same.",
                    seconds(at.at_ns)
                ));
            }
            story =
                story.say(format!("Token {} had been granted by {}.", second.token, seconds(from)));
            if let Some(release) = first.release.filter(|_| !leased) {
                let because = format!(
                    "{} can be granted only after {}, for there is one holder at a time",
                    short(history, b),
                    short(history, release)
                );
                story = story.real_time(b, release).step(release, b, EdgeKind::GrantUse, because);
            }
            story.end()
        });
    }

    /// How much time there was between the end of a lease, as its holder may reckon it (from when
    /// it asked), and the moment in which the next holder knew of its own.
    fn margins(&self, holds: &[Hold], found: &mut Found) {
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
                found.measure(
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
