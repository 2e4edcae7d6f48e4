//! Tokens: who was given which, and what resources made of them.

use std::cell::LazyCell;

use deposed_history::Outcome;
use rustc_hash::{FxBuildHasher, FxHashMap, FxHashSet};
use smallvec::SmallVec;

use super::facts::{Acquire, Facts, NONE, Noted, Release, Renewal, SeenIds, Write};
use super::found::Found;
use super::tell::{Story, length, short};
use super::writes::last_snapshots;
use crate::Guarantees;
use crate::{EdgeKind, Exhausted};

/// A write with a token that took effect.
#[derive(Debug, Clone, Copy)]
struct Accept {
    /// The line of the log, or the call if the resource has no log.
    position: u32,
    token: i64,
    /// Whoever tells of it tells the token.
    tells_token: bool,
    /// The write, if its id is known.
    id: Option<u32>,
    /// It took effect no earlier and no later.
    earliest_ns: Option<u64>,
    latest_ns: u64,
    /// Position of one that had taken effect before, with a greater token.
    newer: Option<u32>,
}

/// Judges all that has to do with the order of tokens.
pub(super) fn judge(
    facts: &Facts<'_>,
    guarantees: &Guarantees,
    found: &mut Found,
) -> Result<(), Exhausted> {
    let acquires = facts.by_resource(facts.acquires.iter().map(|acquire| acquire.resource))?;
    let releases = facts.by_resource(facts.releases.iter().map(|release| release.resource))?;
    let renewals = facts.by_resource(facts.renewals.iter().map(|renewal| renewal.resource))?;
    let granted = facts.by_resource(facts.granted.iter().map(|granted| granted.resource))?;
    let writes = facts.by_resource(facts.writes.iter().map(|write| write.resource))?;
    let snapshots = facts.by_resource(facts.snapshots.iter().map(|snapshot| snapshot.resource))?;
    let reads = facts.by_resource(facts.reads.iter().map(|read| read.resource))?;
    for (number, resource) in facts.resources.iter().enumerate() {
        let lock = facts.guards[number].map_or(number, |lock| lock as usize);
        let judge = Judge {
            facts,
            guarantees,
            number,
            resource,
            acquires: acquires.things(lock, &facts.acquires),
            releases: releases.things(lock, &facts.releases),
            renewals: renewals.things(lock, &facts.renewals),
            granted: granted.things(lock, &facts.granted),
            writes: writes.things(number, &facts.writes),
        };
        let logged = !facts.logs[number].is_empty();
        let accepts = if logged { judge.log(found) } else { judge.calls() };
        found.count("accepted_with_token", accepts.len() as u64);
        judge.stale(&accepts, found);
        let snapshots = last_snapshots(snapshots.things(number, &facts.snapshots));
        if snapshots.is_empty() {
            let reads = reads.things(number, &facts.reads);
            let seen = reads.iter().map(|read| (read.span.invoke, &read.seen));
            judge.stale_as_seen(seen, &accepts, found);
        } else {
            let seen = snapshots.iter().map(|snapshot| (snapshot.position, &snapshot.seen));
            judge.stale_as_seen(seen, &accepts, found);
        }
        facts.budget.check()?;
        let Some(first) = accepts.first() else { continue };
        if facts.guards[number].is_none() {
            judge.unguarded(first.position, found);
            continue;
        }
        judge.unissued(&accepts, found);
        judge.after_newer_grant(&accepts, logged, found);
        judge.after_release(&accepts, logged, found);
    }
    Ok(())
}

struct Judge<'a, 'h> {
    facts: &'a Facts<'h>,
    guarantees: &'a Guarantees,
    number: usize,
    resource: &'h str,
    acquires: Vec<&'a Acquire>,
    releases: Vec<&'a Release>,
    renewals: Vec<&'a Renewal>,
    granted: Vec<&'a Noted>,
    writes: Vec<&'a Write>,
}

impl<'h> Judge<'_, 'h> {
    fn story(&self, name: &str, witness: &[u32], summary: String) -> Story<'h> {
        Story::of(self.facts.history, name, Some(self.resource), witness, summary)
    }

    /// Reports that tokens could not be compared with grants. A history without any lock is not
    /// undecided for this reason, because its tokens are the epochs of leaders.
    fn unguarded(&self, position: u32, found: &mut Found) {
        let Self { facts, guarantees, resource, .. } = *self;
        found.count("resources_without_lock", 1);
        let why = match guarantees.guards.get(resource) {
            Some(lock) => format!("its lock `{lock}` was never granted"),
            None if facts.acquires.is_empty() && facts.granted.is_empty() => return,
            None => "the history has several locks".into(),
        };
        if guarantees.fencing || guarantees.validated_tokens {
            let reason = format!(
                "token checks could not be made for {resource}: {why}; name the lock that guards \
                 it with --guarantee guard.{resource}=LOCK"
            );
            found.undecided.push((position, reason));
        }
    }

    /// What the resource accepted, by its own log. Notes where that goes back.
    fn log(&self, found: &mut Found) -> Vec<Accept> {
        let facts = self.facts;
        let mut accepts: Vec<Accept> = Vec::new();
        let mut greatest: Option<(i64, u32)> = None;
        let mut bare = 0;
        for attempt in &facts.attempts[facts.logs[self.number].clone()] {
            // A resource that does not look at tokens may not log them: then the client says it.
            let said = attempt.token.or_else(|| self.token(attempt.id?));
            let Some(token) = said else {
                bare += u64::from(attempt.accepted);
                continue;
            };
            if !attempt.accepted {
                continue;
            }
            let begun = attempt.id.map(|id| &facts.fates[id as usize]);
            let begun = begun.filter(|fate| fate.invoke != NONE).map(|fate| fate.begin_ns);
            let noted = attempt.at.map(|at| at.earliest_ns());
            let newer = greatest.filter(|(most, _)| *most > token).map(|(_, at)| at);
            if let Some(before) = accepts.last().filter(|before| before.token > token) {
                self.regression(before, attempt.position, token, found);
            }
            if newer.is_none() {
                greatest = Some((token, attempt.position));
            }
            accepts.push(Accept {
                position: attempt.position,
                token,
                tells_token: attempt.token.is_some(),
                id: attempt.id,
                earliest_ns: noted.max(begun),
                latest_ns: attempt.at.map_or(u64::MAX, |at| at.latest_ns()),
                newer,
            });
        }
        found.count("accepted_without_token", bare);
        accepts
    }

    fn regression(&self, before: &Accept, after: u32, token: i64, found: &mut Found) {
        found.note("token-regression", self.guarantees.fencing, None, || {
            let summary = format!(
                "{} accepted token {token} right after token {}",
                self.resource, before.token
            );
            let story = self.story("token-regression", &[before.position, after], summary);
            self.backwards(story, before.position, after).end()
        });
    }

    /// The cycle of two writes that were accepted in the wrong order.
    fn backwards(&self, story: Story<'h>, newer: u32, older: u32) -> Story<'h> {
        let history = self.facts.history;
        let (a, b) = (short(history, newer), short(history, older));
        let story = if history.op(newer).process().client().is_some() {
            story.real_time(newer, older)
        } else {
            let because = format!("{} handled {a} before {b}", self.resource);
            story.step(newer, older, EdgeKind::ResourceOrder, because)
        };
        self.smaller_token(story, newer, older)
    }

    /// A write under the smaller of two tokens comes first.
    fn smaller_token(&self, story: Story<'h>, newer: u32, older: u32) -> Story<'h> {
        let [a, b] = [newer, older].map(|at| short(self.facts.history, at));
        let because = format!("{b} bears the smaller token, so it may not follow {a}");
        story.step(older, newer, EdgeKind::TokenOrder, because)
    }

    /// What a resource without a log accepted, by what clients were told, in order of invocation. A write that
    /// was tried before may have taken effect then.
    fn calls(&self) -> Vec<Accept> {
        let accepted = || {
            self.writes
                .iter()
                .filter(|write| write.span.is_ok())
                .filter_map(|w| Some((*w, w.token?)))
        };
        // Of one that was tried under several tokens nobody knows under which it took effect.
        let is_told = |write: &Write| self.facts.fates[write.id as usize].token.is_some();
        let told = accepted().filter(|(write, _)| is_told(write));
        let mut returned: Vec<(u32, i64, u32)> =
            told.map(|(w, token)| (w.span.complete, token, w.span.invoke)).collect();
        returned.sort_unstable();
        // Of each and all that had returned before: the greatest token.
        let mut greatest: Vec<(i64, u32)> = Vec::with_capacity(returned.len());
        for &(_, token, invoke) in &returned {
            let before = greatest.last();
            let before = before.filter(|&&(most, _)| most >= token);
            greatest.push(before.copied().unwrap_or((token, invoke)));
        }
        let first_tries = LazyCell::new(|| self.first_tries());
        let accept = |(write, token): (&Write, i64)| {
            let is_first = self.facts.fates[write.id as usize].invoke == write.span.invoke;
            let first = (!is_first).then(|| first_tries.get(&write.id).copied()).flatten();
            let (begun, begun_ns) = first.unwrap_or((write.span.invoke, write.span.begin_ns));
            let before = returned.partition_point(|&(complete, ..)| complete < begun);
            let newer = before.checked_sub(1).map(|last| greatest[last]).filter(|_| is_told(write));
            Accept {
                position: write.span.invoke,
                token,
                tells_token: true,
                id: Some(write.id),
                earliest_ns: Some(begun_ns),
                latest_ns: write.span.end_ns,
                newer: newer.filter(|(most, _)| *most > token).map(|(_, at)| at),
            }
        };
        accepted().map(accept).collect()
    }

    /// By write: position and time of the first try that may have taken effect.
    fn first_tries(&self) -> FxHashMap<u32, (u32, u64)> {
        let mut first = FxHashMap::default();
        for write in self.writes.iter().filter(|write| write.span.outcome != Outcome::Fail) {
            first.entry(write.id).or_insert((write.span.invoke, write.span.begin_ns));
        }
        first
    }

    /// Writes that were accepted although the resource had accepted a newer token, and how long after that at
    /// least.
    fn stale(&self, accepts: &[Accept], found: &mut Found) {
        let latest = LazyCell::new(|| {
            let latest = accepts.iter().map(|accept| (accept.position, accept.latest_ns));
            latest.collect::<FxHashMap<u32, u64>>()
        });
        for accept in accepts {
            let Some(newer) = accept.newer else { continue };
            let newer_ns = latest.get(&newer).copied().filter(|&ns| ns < u64::MAX);
            let after_ns =
                accept.earliest_ns.zip(newer_ns).map(|(at, newer)| at.saturating_sub(newer));
            found.note("stale-token-accepted", self.guarantees.fencing, after_ns, || {
                let summary = format!(
                    "{} accepted token {} after it had seen a newer one",
                    self.resource, accept.token
                );
                let story = self.story("stale-token-accepted", &[newer, accept.position], summary);
                self.backwards(story, newer, accept.position).end()
            });
        }
    }

    /// The token that a write was made under, if it was one.
    fn token(&self, id: u32) -> Option<i64> {
        self.facts.fates[id as usize].token
    }

    /// Writes that stand behind one with a newer token where all are listed in the order in which they took effect,
    /// whatever clients were told of them.
    fn stale_as_seen<'s>(
        &self,
        seen: impl Iterator<Item = (u32, &'s SeenIds)>,
        accepts: &[Accept],
        found: &mut Found,
    ) {
        let known = accepts.iter().filter(|accept| accept.newer.is_some());
        let mut known: FxHashSet<Option<u32>> = known.map(|accept| accept.id).collect();
        for (position, seen) in seen {
            let mut greatest: Option<(i64, u32)> = None;
            for &id in self.facts.every(seen) {
                let Some(token) = self.token(id) else { continue };
                let newer = greatest.filter(|(most, _)| *most > token);
                let Some((_, newer)) = newer else {
                    greatest = Some((token, id));
                    continue;
                };
                if !known.insert(Some(id)) {
                    continue;
                }
                let [newer, older] = [newer, id].map(|id| self.facts.fates[id as usize].invoke);
                found.note("stale-token-accepted", self.guarantees.fencing, None, || {
                    let history = self.facts.history;
                    let (a, b) = (short(history, newer), short(history, older));
                    let summary = format!(
                        "{} accepted token {token} after it had seen a newer one",
                        self.resource
                    );
                    let witness = [newer, older, position];
                    let because = format!("{} lists {a} before {b}", short(history, position));
                    let story = self.story("stale-token-accepted", &witness, summary);
                    let story = story.step(newer, older, EdgeKind::ResourceOrder, because);
                    self.smaller_token(story, newer, older).end()
                });
            }
        }
    }

    /// Tokens that nobody can have been given before they were used. An indeterminate acquire may
    /// have got one, any.
    fn unissued(&self, accepts: &[Accept], found: &mut Found) {
        let mut known: FxHashSet<i64> = self.granted.iter().map(|noted| noted.token).collect();
        known.extend(self.facts.led.iter().map(|led| led.epoch));
        let mut asked: FxHashMap<i64, u64> =
            FxHashMap::with_capacity_and_hasher(self.acquires.len(), FxBuildHasher);
        let mut lost: Vec<u64> = Vec::new();
        for acquire in &self.acquires {
            let begin_ns = acquire.span.begin_ns;
            match acquire.grant {
                Some(grant) => {
                    let first = asked.entry(grant.token).or_insert(begin_ns);
                    *first = begin_ns.min(*first);
                }
                None => lost.push(begin_ns),
            }
        }
        // Who is told that a token is renewed had it, wherever it is from.
        let renewed = self.renewals.iter().filter(|renewal| renewal.grant.is_some());
        for renewal in renewed {
            asked.entry(renewal.token).or_insert(0);
        }
        lost.sort_unstable();
        let mut unissued: FxHashMap<i64, &Accept> = FxHashMap::default();
        for accept in accepts.iter().filter(|accept| accept.tells_token) {
            let from = known.get(&accept.token).map(|_| 0).or(asked.get(&accept.token).copied());
            if from.is_none_or(|from| from > accept.latest_ns) {
                let first = unissued.entry(accept.token).or_insert(accept);
                if accept.latest_ns < first.latest_ns {
                    *first = accept;
                }
            }
        }
        let mut unissued: Vec<&Accept> = unissued.into_values().collect();
        unissued.sort_unstable_by_key(|accept| (accept.latest_ns, accept.position));
        // Each lost acquire got one token at most, and what was asked early enough for one is so
        // for all later: taking them in order matches as many as can be.
        let mut matched = 0;
        for accept in unissued {
            if lost.get(matched).is_some_and(|&begin| begin <= accept.latest_ns) {
                matched += 1;
                continue;
            }
            found.note("unissued-token", self.guarantees.fencing, None, || {
                let token = accept.token;
                let summary =
                    format!("{} accepted token {token}, which nobody was given", self.resource);
                self.story("unissued-token", &[accept.position], summary)
                    .say(format!("No acquire that began before then returned token {token}."))
                    .say(format!(
                        "{} acquires of unknown outcome may have got a token each; other writes \
                         bear {matched} tokens that only they can have got.",
                        lost.partition_point(|&begin| begin <= accept.latest_ns)
                    ))
                    .end()
            });
        }
        found.count("tokens_of_lost_acquires", matched as u64);
    }

    /// Writes that were accepted after a newer token had been granted, though not yet used.
    fn after_newer_grant(&self, accepts: &[Accept], logged: bool, found: &mut Found) {
        if !self.facts.history.is_timed() {
            return;
        }
        let noted =
            self.granted.iter().filter_map(|n| Some((n.token, n.at?.latest_ns(), n.position)));
        let acquired = self.acquires.iter();
        let acquired =
            acquired.filter_map(|a| Some((a.grant?.token, a.span.end_ns, a.span.invoke)));
        let mut grants: Vec<(i64, u64, u32)> = acquired.chain(noted).collect();
        grants.sort_unstable();
        // For each: the first to be granted of it and all greater ones.
        let mut first = grants.iter().map(|&(_, at, who)| (at, who)).collect::<Vec<_>>();
        for i in (1..first.len()).rev() {
            first[i - 1] = first[i - 1].min(first[i]);
        }
        for accept in accepts.iter().filter(|accept| accept.newer.is_none()) {
            // Without a log, a write retried with different tokens may have applied under any.
            if !logged && accept.id.and_then(|id| self.token(id)).is_none() {
                continue;
            }
            let greater = grants.partition_point(|&(token, ..)| token <= accept.token);
            let Some(&(granted_ns, grant)) = first.get(greater) else { continue };
            let Some(late) = accept.earliest_ns.and_then(|at| at.checked_sub(granted_ns)) else {
                continue;
            };
            if late == 0 {
                continue;
            }
            let name = "stale-token-after-newer-grant";
            found.note(name, self.guarantees.validated_tokens, Some(late), || {
                let position = accept.position;
                let summary = format!(
                    "{} accepted token {} {} after a newer one had been granted",
                    self.resource,
                    accept.token,
                    length(late)
                );
                let history = self.facts.history;
                let (a, b) = (short(history, grant), short(history, position));
                self.story(name, &[grant, position], summary)
                    .step(
                        grant,
                        position,
                        EdgeKind::RealTime,
                        format!("{a} was over {} before {b}", length(late)),
                    )
                    .step(
                        position,
                        grant,
                        EdgeKind::TokenOrder,
                        format!("{b} bears a smaller token than {a} granted"),
                    )
                    .end()
            });
        }
    }

    /// Writes that were accepted and began after their owner had released.
    fn after_release(&self, accepts: &[Accept], logged: bool, found: &mut Found) {
        // Completions of acquires and releases, with the invocation of a release.
        type Ends = SmallVec<[(u32, Option<u32>); 2]>;
        let mut holds: FxHashMap<(u32, i64), Ends> =
            FxHashMap::with_capacity_and_hasher(self.releases.len(), FxBuildHasher);
        for release in self.releases.iter().filter(|release| release.span.is_ok()) {
            let ends = holds.entry((release.process, release.token)).or_default();
            ends.push((release.span.complete, Some(release.span.invoke)));
        }
        if holds.is_empty() {
            return;
        }
        for acquire in &self.acquires {
            if let Some(grant) = acquire.grant
                && let Some(hold) = holds.get_mut(&(acquire.process, grant.token))
            {
                hold.push((acquire.span.complete, None));
            }
        }
        for hold in holds.values_mut() {
            hold.sort_unstable();
        }
        let of_id = LazyCell::new(|| {
            let mut of_id: FxHashMap<(u32, i64), &Accept> = FxHashMap::default();
            for accept in accepts {
                if let Some(id) = accept.id {
                    of_id.entry((id, accept.token)).or_insert(accept);
                }
            }
            of_id
        });
        for write in &self.writes {
            let Some(token) = write.token else { continue };
            let Some(hold) = holds.get(&(write.process, token)) else { continue };
            let before = hold.partition_point(|&(complete, _)| complete < write.span.invoke);
            let Some(release) = before.checked_sub(1).and_then(|at| hold[at].1) else { continue };
            let Some(accept) = of_id.get(&(write.id, token)) else { continue };
            if !logged && accept.position != write.span.invoke {
                continue;
            }
            let claimed = self.guarantees.fencing && accept.newer.is_some();
            let (name, used) = ("use-after-release", write.span.invoke);
            found.note(name, claimed, None, || {
                let summary = format!(
                    "{} accepted a write under token {token} after its owner had released it",
                    self.resource
                );
                let mut witness = vec![release, used, accept.position];
                witness.extend(accept.newer);
                let history = self.facts.history;
                let because = format!(
                    "{} needs the token that {} gave back",
                    short(history, used),
                    short(history, release)
                );
                self.story(name, &witness, summary)
                    .real_time(release, used)
                    .step(used, release, EdgeKind::GrantUse, because)
                    .end()
            });
        }
    }
}
