//! Checks the tokens that a resource accepted against the grants of the lock that guards it.
//!
//! Say that client 1 acquires token 33 and releases it, and client 2 then acquires 34. An accepted
//! write under 35 is an `unissued-token`. One under 33 that is sent now is a
//! `stale-token-after-newer-grant`, and also a `use-after-release` if client 1 sent it.

use deposed_history::Position;
use rustc_hash::FxHashMap;

use super::explain::duration;
use super::facts::{Facts, Resource, WriteId};
use super::findings::SweepResults;
use super::lookup::{MinAbove, MultiMap, last_before};
use crate::AnomalyKind::{StaleTokenAfterNewerGrant, UnissuedToken, UseAfterRelease};
use crate::EdgeKind;

/// A write with a token that took effect.
pub(super) struct Accepted {
    /// The log entry, or the invocation if the resource has no log.
    pub(super) position: Position,
    pub(super) token: i64,
    /// Whether the event itself records the token.
    pub(super) records_token: bool,
    pub(super) write: Option<WriteId>,
    /// The bounds on when the write took effect.
    pub(super) earliest_ns: Option<u64>,
    pub(super) latest_ns: u64,
    /// The index of a write with a greater token that was accepted earlier.
    pub(super) superseded_by: Option<usize>,
}

pub(super) fn check(
    facts: &Facts<'_>,
    resource: &Resource<'_>,
    accepted: &[Accepted],
    findings: &mut SweepResults,
) {
    let Some(first) = accepted.first() else { return };
    let Some(lock) = resource.guard.map(|lock| &facts.resources[lock]) else {
        return report_unguarded(facts, resource.name, first, findings);
    };
    let sweep = Sweep { facts, resource, lock, accepted };
    sweep.check_issued(findings);
    if facts.history.is_timed() {
        sweep.check_newest(findings);
    }
    sweep.check_unreleased(findings);
}

/// Reports that tokens could not be compared with grants. A history without any lock is not
/// undecided for this reason, because its tokens are the epochs of leaders.
fn report_unguarded(
    facts: &Facts<'_>,
    resource: &str,
    first: &Accepted,
    findings: &mut SweepResults,
) {
    findings.count("resources_without_lock", 1);
    let why = match facts.guarantees.guards.get(resource) {
        Some(lock) => format!("its lock `{lock}` was never granted"),
        None if facts.has_locks => "the history has several locks".into(),
        None => return,
    };
    if facts.guarantees.fencing || facts.guarantees.validated_tokens {
        let reason = format!(
            "token checks could not be made for {resource}: {why}; name the lock that guards it \
             with --guarantee guard.{resource}=LOCK"
        );
        findings.undecided.push((first.position, reason));
    }
}

struct Sweep<'a> {
    facts: &'a Facts<'a>,
    resource: &'a Resource<'a>,
    lock: &'a Resource<'a>,
    accepted: &'a [Accepted],
}

impl Sweep<'_> {
    /// Returns the earliest time at which each token that is known to exist may have been granted.
    fn issue_times_ns(&self) -> FxHashMap<i64, u64> {
        let mut issued = FxHashMap::default();
        for acquire in &self.lock.acquires {
            let earliest = issued.entry(acquire.grant.token).or_insert(u64::MAX);
            *earliest = acquire.span.begin_ns.min(*earliest);
        }
        // A token that is renewed but never acquired was granted before the history began.
        for renewal in &self.lock.renewals {
            issued.entry(renewal.grant.token).or_insert(0);
        }
        issued.extend(self.lock.logged_grants.iter().map(|entry| (entry.token, 0)));
        issued.extend(self.facts.leader_periods.iter().map(|period| (period.epoch, 0)));
        issued
    }

    /// Reports tokens that cannot have been granted before they were used. Each indeterminate
    /// acquire may have obtained any one token.
    fn check_issued(&self, findings: &mut SweepResults) {
        let issued = self.issue_times_ns();
        let mut first_uses: FxHashMap<i64, &Accepted> = FxHashMap::default();
        for write in self.accepted.iter().filter(|write| write.records_token) {
            if issued.get(&write.token).is_none_or(|&issued_ns| issued_ns > write.latest_ns) {
                let first = first_uses.entry(write.token).or_insert(write);
                if write.latest_ns < first.latest_ns {
                    *first = write;
                }
            }
        }
        let mut first_uses = Vec::from_iter(first_uses.into_values());
        first_uses.sort_unstable_by_key(|write| (write.latest_ns, write.position));
        let mut indeterminate = Vec::from_iter(&self.lock.indeterminate_acquires);
        indeterminate.sort_by_key(|span| span.begin_ns);
        // An acquire early enough for one token is early enough for all later ones, so greedy
        // matching in time order is maximal.
        let mut matched = 0;
        for &Accepted { position, token, latest_ns, .. } in first_uses {
            let candidates = indeterminate.partition_point(|span| span.begin_ns <= latest_ns);
            if matched < candidates {
                matched += 1;
                continue;
            }
            findings.note(UnissuedToken, self.facts.guarantees.fencing, None, || {
                let name = self.resource.name;
                let summary = format!("{name} accepted token {token}, which was never granted");
                self.facts
                    .proof(self.resource, &[position], summary)
                    .say(format!("No acquire that began before then returned token {token}."))
                    .say(format!(
                        "{candidates} acquires of unknown outcome may have got a token each; other \
                         writes already account for {matched} of those."
                    ))
            });
        }
    }

    /// Reports writes accepted after a newer token was granted, but before the resource saw it.
    fn check_newest(&self, findings: &mut SweepResults) {
        let Self { facts, resource, lock, .. } = *self;
        let acquired =
            lock.acquires.iter().map(|a| (a.grant.token, (a.span.end_ns, a.span.invocation)));
        let logged = lock.logged_grants.iter();
        let logged = logged.filter_map(|e| Some((e.token, (e.at?.latest_ns(), e.position))));
        let first_newer_grant = MinAbove::new(acquired.chain(logged));
        for write in self.accepted.iter().filter(|write| write.superseded_by.is_none()) {
            // Without a log, a write retried with different tokens may have applied under any.
            if !resource.has_log() && write.write.and_then(|id| resource.writes[id].token).is_none()
            {
                continue;
            }
            let Some((granted_ns, grant)) = first_newer_grant.get(write.token) else { continue };
            let Some(earliest_ns) = write.earliest_ns.filter(|&ns| ns > granted_ns) else {
                continue;
            };
            let late_ns = earliest_ns - granted_ns;
            let is_violation = facts.guarantees.validated_tokens;
            findings.note(StaleTokenAfterNewerGrant, is_violation, Some(late_ns), || {
                let (Accepted { position, token, .. }, late) = (write, duration(late_ns));
                let summary = format!(
                    "{} accepted token {token} {late} after a newer one had been granted",
                    resource.name
                );
                let a = facts.label(grant);
                let b = facts.label(*position);
                let there = format!("{a} completed {late} before {b}");
                let back = format!("{b} has a smaller token than {a} granted");
                facts
                    .proof(resource, &[grant, *position], summary)
                    .edge(grant, *position, EdgeKind::RealTime, there)
                    .edge(*position, grant, EdgeKind::TokenOrder, back)
            });
        }
    }

    /// Reports accepted writes that were invoked after their client had released the token.
    fn check_unreleased(&self, findings: &mut SweepResults) {
        let Self { facts, resource, lock, .. } = *self;
        // One client's operations are in order of completion as well as of invocation.
        let releases = lock.releases.iter().filter(|release| release.span.is_ok());
        let releases = MultiMap::new(releases, |release| (release.client, release.token));
        let acquires =
            MultiMap::new(&lock.acquires, |acquire| (acquire.client, acquire.grant.token));
        // The first acceptance of each write under each token.
        let acceptances = self.accepted.iter().rev();
        let acceptances: FxHashMap<(WriteId, i64), &Accepted> =
            acceptances.filter_map(|write| Some(((write.write?, write.token), write))).collect();
        for attempt in resource.attempts.iter() {
            let (Some(token), sent) = (attempt.token, attempt.span.invocation) else { continue };
            let releases = releases.get((attempt.client, token));
            let count = releases.partition_point(|release| release.span.completion < sent);
            let Some(release) = releases[..count].last().map(|release| release.span) else {
                continue;
            };
            let reacquire = last_before(acquires.get((attempt.client, token)), sent);
            let Some(write) = acceptances.get(&(attempt.write, token)) else { continue };
            if reacquire.is_some_and(|acquire| acquire.span.completion > release.completion)
                || !resource.has_log() && write.position != sent
            {
                continue;
            }
            let newer = write.superseded_by.map(|newer| self.accepted[newer].position);
            let is_violation = facts.guarantees.fencing && newer.is_some();
            findings.note(UseAfterRelease, is_violation, None, || {
                let summary = format!(
                    "{} accepted a write under token {token} after its owner had released it",
                    resource.name
                );
                let release = release.invocation;
                let witness =
                    Vec::from_iter([release, sent, write.position].into_iter().chain(newer));
                let [a, b] = [sent, release].map(|at| facts.label(at));
                let because = format!("{a} needs the token that {b} released");
                let proof = facts.proof(resource, &witness, summary).real_time(release, sent);
                proof.edge(sent, release, EdgeKind::GrantUse, because)
            });
        }
    }
}
