//! A brute-force oracle that evaluates the definition of every anomaly on all pairs of events.

use std::collections::{BTreeMap, BTreeSet};

use crate::random::rounds;
use crate::{Analysis, Budget, Checker, FENCING_ANOMALIES, Fencing, Guarantees};
use deposed_history::fencing::{
    FencedWrite, Grant, LogEvent, Observation, Seen, Served, Stamp, Token,
};
use deposed_history::{ClientId, History, Outcome, Position, ValueRef};

use super::script::MS;
use super::{random, text};

#[derive(Clone)]
struct Call<'h> {
    invoke: Position,
    /// `None` if the operation is indeterminate.
    complete: Option<Position>,
    begin: u64,
    end: Option<u64>,
    ok: bool,
    info: bool,
    f: &'h str,
    process: ClientId,
    request: ValueRef<'h>,
    answer: Option<ValueRef<'h>>,
}

impl<'h> Call<'h> {
    fn grant(&self) -> Option<Grant> {
        matches!(self.f, "acquire" | "renew").then(|| Grant::parse(self.answer?))?
    }
    fn write(&self) -> Option<FencedWrite<'h>> {
        matches!(self.f, "fenced-write" | "append").then(|| FencedWrite::parse(self.request))?
    }
    fn token(&self) -> Option<i64> {
        match self.f {
            "acquire" => Some(self.grant()?.token),
            "renew" | "release" => Some(Token::parse(self.request)?.0),
            _ => self.write()?.token,
        }
    }
    fn served(&self) -> Option<Served<'h>> {
        matches!(self.f, "fenced-write" | "append" | "read").then(|| Served::parse(self.answer?))?
    }
    fn leader(&self) -> Option<Served<'h>> {
        self.served().filter(|served| served.leader)
    }
    fn before(&self, other: &Call<'_>) -> bool {
        self.complete.is_some_and(|complete| complete < other.invoke)
    }
}

struct Line<'h> {
    position: Position,
    seq: u64,
    /// The logged token, or else the one that the client sent.
    token: Option<i64>,
    is_logged: bool,
    id: Option<&'h str>,
    accepted: bool,
    at: Option<Stamp>,
}

#[derive(Default)]
struct Resource<'h> {
    final_phase: Option<Position>,
    calls: Vec<Call<'h>>,
    lines: Vec<Line<'h>>,
    snapshots: Vec<(Option<i64>, Seen<'h>)>,
    granted: Vec<(i64, Option<Stamp>)>,
    /// The token, whether it was revoked, and the time.
    ended: Vec<(i64, bool, Option<Stamp>)>,
    /// The first invocation of each process on any resource.
    begins: BTreeMap<ClientId, Position>,
}

/// Token, id, earliest and latest time, and whether a newer token had been accepted before.
type Accept<'h> = (i64, Option<&'h str>, Option<u64>, u64, bool);

/// Node, epoch, and from and to when it certainly led.
type LeaderPeriod<'h> = (&'h str, i64, u64, u64);

/// Counts by anomaly name and whether it is a violation.
type Counts = BTreeMap<(&'static str, bool), u64>;

/// Returns whether an anomaly governed by a single guarantee is a violation.
fn breaks_guarantee(name: &str, guarantees: &Guarantees) -> bool {
    match name {
        "token-regression"
        | "stale-token-accepted"
        | "duplicate-token"
        | "token-grant-order"
        | "unissued-token" => guarantees.fencing,
        "stale-token-after-newer-grant" => guarantees.validated_tokens,
        "mutual-exclusion" => guarantees.mutex,
        "lease-overlap" | "overclaimed-lease" | "lost-notification" => guarantees.checks_leases(),
        "lost-acked-write" => guarantees.durability,
        "duplicate-apply" => guarantees.writes_once != Some(false),
        "stale-read" | "stale-read-under-lease" => guarantees.linearizable_reads,
        _ => unreachable!("{name} is of several kinds"),
    }
}

/// Returns whether each epoch must have a single leader.
fn one_leader(guarantees: &Guarantees) -> bool {
    let Guarantees { mutex, fencing, lease, linearizable_reads, durability, .. } = *guarantees;
    mutex || fencing || lease != Some(false) || linearizable_reads || durability
}

fn split(history: &History) -> (BTreeMap<&str, Resource<'_>>, Vec<LeaderPeriod<'_>>) {
    let mut resources: BTreeMap<&str, Resource<'_>> = BTreeMap::new();
    let final_phase = history.ops().find(|op| op.f() == "final-phase").map(|op| op.position());
    let empty = || Resource { final_phase, ..Resource::default() };
    for call in history.calls() {
        let op = history.op(call.invocation());
        let (resource, request) = op.pair().unwrap();
        let known = call.completion().filter(|_| call.outcome() != Outcome::Info);
        let ok = call.outcome() == Outcome::Ok;
        resources.entry(resource.as_str().unwrap()).or_insert_with(empty).calls.push(Call {
            invoke: call.invocation(),
            complete: known,
            begin: op.time(),
            end: known.map(|at| history.op(at).time()),
            ok,
            info: call.outcome() == Outcome::Info,
            f: op.f(),
            process: op.process().client_id().unwrap(),
            request,
            answer: known.filter(|_| ok).map(|at| history.op(at).pair().unwrap().1),
        });
    }
    let mut led = vec![];
    for op in history.ops() {
        match LogEvent::parse(op) {
            Some(LogEvent::Write { resource, seq, token, id, accepted, at, .. }) => {
                let is_logged = token.is_some();
                let line =
                    Line { position: op.position(), seq, token, is_logged, id, accepted, at };
                resources.entry(resource).or_insert_with(empty).lines.push(line);
            }
            Some(LogEvent::Snapshot { resource, epoch, seen, .. }) => {
                resources.entry(resource).or_insert_with(empty).snapshots.push((epoch, seen));
            }
            Some(LogEvent::Granted { resource, token, at }) => {
                resources.entry(resource).or_insert_with(empty).granted.push((token, at));
            }
            Some(LogEvent::Ended { resource, token, revoked, at }) => {
                let ended = (token, revoked, at);
                resources.entry(resource).or_insert_with(empty).ended.push(ended);
            }
            Some(LogEvent::LeaderPeriod { node, epoch, from_ns, to_ns, error_ns }) => {
                led.push((node, epoch, from_ns + error_ns, to_ns.saturating_sub(error_ns)));
            }
            Some(LogEvent::FinalPhase) | None => {}
        }
    }
    let mut begins: BTreeMap<ClientId, Position> = BTreeMap::new();
    for call in resources.values().flat_map(|resource| &resource.calls) {
        let first = begins.entry(call.process).or_insert(call.invoke);
        *first = call.invoke.min(*first);
    }
    for resource in resources.values_mut() {
        resource.begins.clone_from(&begins);
        let tokens: Vec<Option<i64>> = resource
            .lines
            .iter()
            .map(|line| line.token.or_else(|| resource.single(line.id?)))
            .collect();
        for (line, token) in resource.lines.iter_mut().zip(tokens) {
            line.token = token;
        }
        resource.lines.sort_by_key(|line| (line.seq, line.position));
    }
    (resources, led)
}

/// Counts all anomalies. Returns `None` if the definitions allow more than one answer.
pub(crate) fn oracle(history: &History, guarantees: &Guarantees) -> Option<Counts> {
    let (resources, led) = split(history);
    let mut counts = Counts::new();
    // The invocation and `info` event of each process's indeterminate operation.
    let mut lost: BTreeMap<ClientId, (Position, Position)> = BTreeMap::new();
    for call in history.calls().iter().filter(|call| call.outcome() == Outcome::Info) {
        let process = history.op(call.invocation()).process().client_id().unwrap();
        lost.insert(process, (call.invocation(), call.completion().unwrap_or(Position::NEVER)));
    }
    let locks: BTreeMap<&str, &Resource<'_>> =
        resources.iter().filter(|(_, r)| r.is_lock()).map(|(name, r)| (*name, r)).collect();
    let no_lock = Resource::default();
    for (kind, count) in count_leaders(&resources, guarantees) {
        *counts.entry(kind).or_default() += count as u64;
    }
    for (&name, resource) in &resources {
        let lock = match guarantees.guards.get(name) {
            Some(lock) => locks.get(lock.as_str()),
            None if locks.len() == 1 => locks.values().next(),
            None => locks.get(name),
        };
        let lock = lock.copied().unwrap_or(&no_lock);
        for (name, count) in resource.count(lock, guarantees, &lost, &led)? {
            *counts.entry((name, breaks_guarantee(name, guarantees))).or_default() += count as u64;
        }
        for (_, is_stale) in resource.used_after_release(lock) {
            let kind = ("use-after-release", guarantees.fencing && is_stale);
            *counts.entry(kind).or_default() += 1;
        }
    }
    let mut same_epoch = 0;
    let mut overlapping = 0;
    let mut order: Vec<usize> = (0..led.len()).collect();
    order.sort_by_key(|&i| led[i].2);
    for (n, &i) in order.iter().enumerate() {
        let (node, epoch, from, to) = led[i];
        // Every term of a node other than the epoch's first leader counts once.
        let first = order.iter().find(|&&j| led[j].1 == epoch).unwrap();
        same_epoch += u64::from(led[*first].0 != node);
        // The longest-lasting term that another node had begun.
        let others = order[..n].iter().map(|&j| led[j]).filter(|o| o.0 != node && o.3 > o.2);
        let longest = others.clone().map(|other| other.3).max();
        let mut longest = others.filter(|other| Some(other.3) == longest);
        if to > from && longest.clone().any(|other| other.3 > from) {
            // Ties may be broken either way, so such histories are skipped.
            let differs = longest.clone().all(|other| other.1 != epoch);
            if !differs && longest.any(|other| other.1 != epoch) {
                return None;
            }
            overlapping += u64::from(differs);
        }
    }
    *counts.entry(("dual-leader", one_leader(guarantees))).or_default() += same_epoch;
    *counts.entry(("dual-leader", guarantees.checks_leases())).or_default() += overlapping;
    counts.retain(|_, count| *count > 0);
    Some(counts)
}

impl<'h> Resource<'h> {
    fn ok<'s>(&'s self, f: &'s str) -> impl Iterator<Item = &'s Call<'h>> + 's {
        self.calls.iter().filter(move |call| call.ok && call.f == f)
    }
    fn writes(&self) -> impl Iterator<Item = (&Call<'h>, FencedWrite<'h>)> {
        self.calls.iter().filter_map(|call| Some((call, call.write()?)))
    }

    /// Returns the token of a write, if all of its attempts used the same one.
    fn single(&self, id: &str) -> Option<i64> {
        let tokens: BTreeSet<Option<i64>> = self
            .writes()
            .filter(|(_, write)| write.id == id)
            .map(|(_, write)| write.token)
            .collect();
        if tokens.len() == 1 { tokens.into_iter().next()? } else { None }
    }

    /// Returns the writes that a latest snapshot (or else a read) lists after a greater token.
    fn stale_in_observations(&self) -> BTreeSet<&'h str> {
        let last = self.snapshots.iter().map(|(epoch, _)| *epoch).max();
        let of_last = self.snapshots.iter().filter(|(epoch, _)| Some(*epoch) == last);
        let reads = self.ok("read").map(|c| Observation::parse(c.answer.unwrap()).unwrap().seen);
        let seen: Vec<Seen<'_>> = match last {
            Some(_) => of_last.map(|(_, seen)| seen.clone()).collect(),
            None => reads.collect(),
        };
        let mut stale = BTreeSet::new();
        for seen in seen {
            let Seen::Every(ids) = seen else { continue };
            for (at, id) in ids.iter().enumerate() {
                let token = self.single(id);
                let newer = |other: &&str| self.single(other) > token;
                if token.is_some() && ids[..at].iter().any(newer) {
                    stale.insert(*id);
                }
            }
        }
        stale
    }

    fn accepts(&self) -> Vec<Accept<'h>> {
        if self.lines.is_empty() {
            let ok = || self.writes().filter(|(call, write)| call.ok && write.token.is_some());
            return ok()
                .map(|(call, write)| {
                    // An earlier try may have taken effect.
                    let tries = self.writes().filter(|(c, w)| w.id == write.id && (c.ok || c.info));
                    let first = tries.map(|(c, _)| c).min_by_key(|c| c.invoke).unwrap();
                    let newer = ok().any(|(c, w)| {
                        c.before(first) && w.token > write.token && self.single(w.id).is_some()
                    });
                    let newer = newer && self.single(write.id).is_some();
                    let end = call.end.unwrap();
                    (write.token.unwrap(), Some(write.id), Some(first.begin), end, newer)
                })
                .collect();
        }
        let accepted: Vec<&Line<'_>> =
            self.lines.iter().filter(|l| l.accepted && l.token.is_some()).collect();
        let with = |(i, line): (usize, &&Line<'h>)| {
            let newer = accepted[..i].iter().any(|before| before.token > line.token);
            let begun = self.writes().filter(|(_, w)| Some(w.id) == line.id).map(|(c, _)| c.begin);
            let earliest = line.at.map(Stamp::earliest_ns).max(begun.min());
            let latest = line.at.map_or(u64::MAX, Stamp::latest_ns);
            (line.token.unwrap(), line.id, earliest, latest, newer)
        };
        accepted.iter().enumerate().map(with).collect()
    }

    fn releases(&self, by: &Call<'_>, token: i64, from: Position, to: Position) -> usize {
        let counts = |c: &&Call<'_>| {
            c.f == "release"
                && c.ok
                && c.process == by.process
                && c.token() == Some(token)
                && from < c.invoke
                && c.invoke < to
        };
        self.calls.iter().filter(counts).count()
    }

    fn is_lock(&self) -> bool {
        self.calls.iter().any(|c| c.f == "acquire" && (c.ok || c.info)) || !self.granted.is_empty()
    }

    fn count(
        &self,
        lock: &Self,
        guarantees: &Guarantees,
        lost: &BTreeMap<ClientId, (Position, Position)>,
        led: &[LeaderPeriod<'_>],
    ) -> Option<Vec<(&'static str, usize)>> {
        let eps = guarantees.clock_error_ms * MS;
        let accepts = self.accepts();
        let mut counts = vec![];

        if !self.lines.is_empty() {
            let regressions = accepts.windows(2).filter(|pair| pair[1].0 < pair[0].0).count();
            counts.push(("token-regression", regressions));
        }
        let late = accepts.iter().filter(|&&(token, id, earliest, _, newer)| {
            if self.lines.is_empty() && self.single(id.unwrap()).is_none() {
                return false;
            }
            let by_client = lock.ok("acquire").filter(|c| c.grant().unwrap().token > token);
            let by_service = lock.granted.iter().filter(|(other, _)| *other > token);
            let granted = by_client
                .map(|c| c.end.unwrap())
                .chain(by_service.filter_map(|(_, at)| Some((*at)?.latest_ns())));
            !newer && granted.min().is_some_and(|g| earliest.is_some_and(|at| g < at))
        });
        counts.push(("stale-token-after-newer-grant", late.count()));
        let stale: Vec<_> = accepts.iter().filter(|a| a.4).collect();
        let known: BTreeSet<&str> = stale.iter().filter_map(|a| a.1).collect();
        let more =
            self.stale_in_observations().into_iter().filter(|id| !known.contains(id)).count();
        counts.push(("stale-token-accepted", stale.len() + more));

        // Whether `process` may be `other`, reconnected after a position.
        let may_continue = |process: ClientId, other: ClientId, after: Position| {
            let lost = lost.get(&other);
            lost.is_some_and(|&(at, end)| after < at && end < self.begins[&process])
        };
        let mut acquires: Vec<&Call<'_>> = self.ok("acquire").collect();
        acquires.sort_by_key(|call| call.complete);
        // Each token's acquires since it was last granted anew.
        let mut held: BTreeMap<i64, Vec<&Call<'_>>> = BTreeMap::new();
        let duplicates = acquires.iter().filter(|acquire| {
            let token = acquire.token().unwrap();
            let held = held.entry(token).or_default();
            let duplicate = held.first().zip(held.last()).is_some_and(|(first, last)| {
                let since = first.complete.unwrap();
                let had = last.complete.unwrap();
                last.process != acquire.process && !may_continue(acquire.process, last.process, had)
                    || self.releases(last, token, since, acquire.invoke) >= held.len()
            });
            if duplicate {
                held.clear();
            }
            held.push(acquire);
            duplicate
        });
        counts.push(("duplicate-token", duplicates.count()));
        let backwards = acquires
            .iter()
            .filter(|b| acquires.iter().any(|a| a.before(b) && a.token() > b.token()));
        counts.push(("token-grant-order", backwards.count()));
        let mut with_token = accepts.clone();
        if !self.lines.is_empty() {
            let lines = self.lines.iter().filter(|line| line.accepted && line.token.is_some());
            with_token =
                lines.zip(accepts).filter(|(line, _)| line.is_logged).map(|(_, a)| a).collect();
        }
        counts.push(("unissued-token", lock.unissued(&with_token, led)));

        // Holds: acquires and renewals.
        let holds: Vec<&Call<'_>> = self.calls.iter().filter(|c| c.grant().is_some()).collect();
        let owner = |hold: &Call<'_>| {
            let mut acquired =
                acquires.iter().filter(|a| a.token() == hold.token() && a.before(hold));
            let last = if hold.f == "renew" { acquired.next_back() } else { None };
            let last = last.map(|acquire| (acquire.process, acquire.complete.unwrap()));
            let last = last.filter(|&(owner, had)| !may_continue(hold.process, owner, had));
            last.unwrap_or((hold.process, hold.complete.unwrap()))
        };
        // Whether a process had tokens, and never this one.
        let is_stranger = |process: ClientId, token: Option<i64>| {
            let own = || acquires.iter().filter(|acquire| acquire.process == process);
            own().count() > 0 && own().all(|acquire| acquire.token() != token)
        };
        let in_force = |hold: &Call<'_>, at: &Call<'_>| {
            let from = hold.complete.unwrap();
            let to = at.complete.unwrap();
            let lease = hold.grant().unwrap().lease_ms;
            let is_leased = |other: &&Call<'_>| {
                other.token() == hold.token() && other.grant().unwrap().lease_ms.is_some()
            };
            // A lease renewal that omits its length.
            let silent = hold.f == "renew" && lease.is_none() && holds.iter().any(is_leased);
            let certain = lease.map_or(u64::MAX, |ms| {
                let term = (ms as f64 * 1e6 * (1.0 - guarantees.clock_drift)) as u64;
                (hold.begin + term).saturating_sub(eps)
            });
            let logged_entry = self.ended.iter().any(|(token, revoked, stamp)| {
                Some(*token) == hold.token()
                    && *revoked
                    && stamp.is_none_or(|stamp| {
                        stamp.latest_ns() >= hold.begin && stamp.earliest_ns() <= at.end.unwrap()
                    })
            });
            from <= to
                && !silent
                && at.end.unwrap() < certain
                && !logged_entry
                && !self.calls.iter().any(|c| {
                    let is_over = match c.f {
                        "release" => (c.ok || c.info) && c.token() == hold.token(),
                        "renew" => {
                            lease.is_none()
                                && !c.ok
                                && c.token() == hold.token()
                                && !is_stranger(c.process, hold.token())
                        }
                        "acquire" => {
                            c.ok && c.process == owner(hold).0 && c.token() != hold.token()
                        }
                        _ => false,
                    };
                    let under_way = hold.f == "renew" && c.complete > Some(hold.invoke);
                    is_over && (from < c.invoke || c.info || under_way) && c.invoke < to
                })
                && (lease.is_some()
                    || ![(hold.process, from), owner(hold)].iter().any(|(who, since)| {
                        lost.get(who).is_some_and(|(lost, _)| since < lost && *lost < to)
                    }))
        };
        let mut mutex = 0;
        let mut lease = 0;
        for second in holds.iter().filter(|second| in_force(second, second)) {
            let others = holds.iter().filter(|first| {
                let is_renewed = second.f == "renew" && first.token() == second.token();
                owner(first).0 != owner(second).0 && !is_renewed && first.complete < second.complete
            });
            let clash: Vec<bool> = others
                .filter(|first| in_force(first, first) && in_force(first, second))
                .map(|first| first.grant().unwrap().lease_ms.is_some())
                .collect();
            // With several, either name is right.
            match (clash.contains(&false), clash.contains(&true)) {
                (true, true) => return None,
                (true, false) => mutex += 1,
                (false, true) => lease += 1,
                (false, false) => {}
            }
        }
        counts.push(("mutual-exclusion", mutex));
        counts.push(("lease-overlap", lease));
        counts.push(("overclaimed-lease", self.overclaimed(lock, guarantees)));

        let renewals = self.ok("renew").filter(|renewal| {
            // Another client acquired the lock after the last grant of the renewed token.
            let before = || acquires.iter().filter(|acquire| acquire.before(renewal));
            let own = before().rfind(|acquire| acquire.token() == renewal.token());
            let superseding_grant = before().next_back().zip(own).is_some_and(|(last, own)| {
                ![own.process, renewal.process].contains(&last.process)
                    && !may_continue(last.process, own.process, own.complete.unwrap())
                    && last.token() != renewal.token()
                    && own.before(last)
            });
            if superseding_grant {
                return true;
            }
            let ended = self.ended.iter().filter(|(token, ..)| Some(*token) == renewal.token());
            ended.filter_map(|(.., at)| *at).any(|at| at.latest_ns() < renewal.begin)
        });
        counts.push(("lost-notification", renewals.count()));

        self.count_writes(guarantees, &mut counts);
        Some(counts)
    }

    /// Returns the accepted writes invoked after their release, and whether each token was stale.
    fn used_after_release(&self, lock: &Self) -> Vec<(&Call<'h>, bool)> {
        let accepts = self.accepts();
        let used = self.writes().filter_map(|(call, write)| {
            let token = write.token.filter(|_| call.f == "fenced-write")?;
            let mine = lock.calls.iter().filter(|c| {
                c.ok && c.process == call.process && c.token() == Some(token) && c.before(call)
            });
            let last =
                mine.filter(|c| matches!(c.f, "acquire" | "release")).max_by_key(|c| c.complete);
            last.filter(|last| last.f == "release")?;
            // The first acceptance of this id and token; without a log it must be this attempt.
            let accept = accepts.iter().find(|a| a.0 == token && a.1 == Some(write.id))?;
            let first =
                self.writes().find(|(c, w)| c.ok && w.id == write.id && w.token == write.token);
            let is_first = first.is_some_and(|(first, _)| first.invoke == call.invoke);
            (!self.lines.is_empty() || is_first).then_some((call, accept.4))
        });
        used.collect()
    }

    fn unissued(&self, accepts: &[Accept<'_>], led: &[LeaderPeriod<'_>]) -> usize {
        if !self.is_lock() {
            return 0;
        }
        let issued = |token: i64, by: u64| {
            self.granted.iter().any(|(other, _)| *other == token)
                || led.iter().any(|led| led.1 == token)
                || self.ok("acquire").any(|c| c.token() == Some(token) && c.begin <= by)
                || self.ok("renew").any(|c| c.token() == Some(token))
                    && !self.ok("acquire").any(|c| c.token() == Some(token))
        };
        let mut deadlines: BTreeMap<i64, u64> = BTreeMap::new();
        for &(token, _, _, latest, _) in accepts.iter().filter(|a| !issued(a.0, a.3)) {
            let deadline = deadlines.entry(token).or_insert(latest);
            *deadline = latest.min(*deadline);
        }
        let lost: Vec<u64> =
            self.calls.iter().filter(|c| c.f == "acquire" && c.info).map(|c| c.begin).collect();
        // Try every assignment of tokens to indeterminate acquires.
        let deadlines: Vec<u64> = deadlines.into_values().collect();
        deadlines.len() - most_matched(&deadlines, &lost, &mut vec![false; lost.len()])
    }

    fn overclaimed(&self, lock: &Self, guarantees: &Guarantees) -> usize {
        // Whether a belief at a time is refuted by all grants of a token that began before.
        let refuted = |lock: &Self, token: i64, until: Position, believed: u64| {
            let of_token = |c: &&Call<'_>| {
                matches!(c.f, "acquire" | "renew")
                    && (c.ok || c.info && c.f == "renew")
                    && c.token() == Some(token)
                    && c.invoke < until
            };
            let mut all = lock.calls.iter().filter(of_token).peekable();
            all.peek().is_some()
                && all.all(|c| {
                    let Some(ms) = c.grant().and_then(|grant| grant.lease_ms) else { return false };
                    let end = c.end.unwrap();
                    let logged_entry = lock.granted.iter().filter(|(of, _)| *of == token);
                    let logged_entry = logged_entry.filter_map(|(_, at)| *at);
                    let logged_entry = logged_entry
                        .filter(|at| at.latest_ns() >= c.begin && at.earliest_ns() <= end);
                    let granted = logged_entry.map(Stamp::latest_ns).max().unwrap_or(end).min(end);
                    let term = (ms as f64 * 1e6 * (1.0 + guarantees.clock_drift)).ceil() as u64;
                    granted + term + guarantees.clock_error_ms * MS < believed
                })
        };
        let grants = self.calls.iter().filter(|call| {
            let valid = call.grant().and_then(|grant| grant.valid_until_ns);
            valid.is_some_and(|valid| {
                refuted(self, call.token().unwrap(), call.complete.unwrap(), valid)
            })
        });
        let writes = self.writes().filter(|(call, write)| {
            write.believed_valid
                && write.token.is_some_and(|token| refuted(lock, token, call.invoke, call.begin))
        });
        grants.count() + writes.count()
    }

    /// Whether one write certainly took effect after the last time another one did.
    fn newer(&self, id: &str, than: &str) -> bool {
        if self.lines.is_empty() {
            let of = |id: &str| -> Vec<&Call<'_>> {
                self.writes().filter(|(_, w)| w.id == id).map(|(c, _)| c).collect()
            };
            let newer = of(id);
            let older = of(than);
            return !newer.is_empty()
                && !older.is_empty()
                && older.iter().all(|o| newer.iter().all(|n| o.before(n)));
        }
        let of = |id: &str| -> Vec<usize> {
            let lines = self.lines.iter().enumerate();
            lines.filter(|(_, l)| l.accepted && l.id == Some(id)).map(|(i, _)| i).collect()
        };
        let newer = of(id);
        let older = of(than);
        !newer.is_empty() && !older.is_empty() && older.iter().all(|o| newer.iter().all(|n| o < n))
    }

    fn misses(&self, seen: &Seen<'_>, id: &str) -> bool {
        match seen {
            Seen::Every(ids) => !ids.contains(&id),
            Seen::Last(None) => true,
            Seen::Last(Some(last)) => *last != id && self.newer(id, last),
        }
    }

    fn count_writes(&self, guarantees: &Guarantees, counts: &mut Vec<(&'static str, usize)>) {
        // The first acknowledged attempt of each write.
        let mut acknowledged: BTreeMap<&str, &Call<'_>> = BTreeMap::new();
        for (call, write) in self.writes().filter(|(call, _)| call.ok) {
            let first = acknowledged.entry(write.id).or_insert(call);
            if call.complete < first.complete {
                *first = call;
            }
        }
        let reads: Vec<(&Call<'_>, Observation<'_>)> =
            self.ok("read").map(|c| (c, Observation::parse(c.answer.unwrap()).unwrap())).collect();
        let last = self.snapshots.iter().map(|(epoch, _)| *epoch).max();
        let lost = |id: &str, call: &Call<'_>| {
            if let Some(last) = last {
                let mut of_last = self.snapshots.iter().filter(|(epoch, _)| *epoch == last);
                return of_last.all(|(_, seen)| self.misses(seen, id));
            }
            let finals =
                || reads.iter().filter(|(c, _)| self.final_phase.is_some_and(|at| at < c.invoke));
            if finals().any(|(c, _)| call.before(c))
                && finals().all(|(_, read)| self.misses(&read.seen, id))
            {
                return true;
            }
            if !self.lines.is_empty() {
                return !self
                    .lines
                    .iter()
                    .any(|l| l.accepted && l.id.is_none_or(|line| line == id));
            }
            let lists = |seen: &Seen<'_>| matches!(seen, Seen::Every(ids) if ids.contains(&id));
            if finals().count() > 0 && finals().all(|(_, read)| lists(&read.seen)) {
                return false;
            }
            let Some(of_write) = call.served() else {
                return false;
            };
            let later = reads.iter().filter(|(c, read)| {
                call.before(c) && read.served.is_some_and(|served| served.epoch > of_write.epoch)
            });
            let is_authoritative = |read: &Observation<'_>| {
                let leader = read.served.is_some_and(|served| served.leader);
                matches!(read.seen, Seen::Every(_)) && (leader || guarantees.linearizable_reads)
            };
            later.clone().any(|(_, read)| is_authoritative(read))
                && later.clone().all(|(_, read)| match &read.seen {
                    Seen::Every(ids) => !ids.contains(&id),
                    Seen::Last(last) => *last != Some(id),
                })
        };
        counts
            .push(("lost-acked-write", acknowledged.iter().filter(|(id, c)| lost(id, c)).count()));
        let stale = reads.iter().filter(|(read, observation)| {
            acknowledged.iter().any(|(id, write)| {
                !lost(id, write) && write.before(read) && self.misses(&observation.seen, id)
            })
        });
        for (read, _) in stale {
            let leased = guarantees.lease == Some(true) && read.leader().is_some();
            counts.push((if leased { "stale-read-under-lease" } else { "stale-read" }, 1));
        }
        let mut twice: BTreeSet<&str> = BTreeSet::new();
        let of_last = self.snapshots.iter().filter(|(epoch, _)| Some(*epoch) == last);
        let seen = of_last.map(|(_, seen)| seen).chain(reads.iter().map(|(_, read)| &read.seen));
        let lines = self.lines.iter().filter(|l| l.accepted).filter_map(|l| l.id).collect();
        for ids in seen
            .filter_map(|seen| match seen {
                Seen::Every(ids) => Some(ids.clone()),
                Seen::Last(_) => None,
            })
            .chain([lines])
        {
            let count = |id: &str| ids.iter().filter(|other| **other == id).count();
            twice.extend(ids.iter().copied().filter(|id| count(id) > 1));
        }
        counts.push(("duplicate-apply", twice.len()));
    }
}

/// Counts dual leaders. Operations are compared per key; epochs and windows count once over all keys.
fn count_leaders(
    resources: &BTreeMap<&str, Resource<'_>>,
    guarantees: &Guarantees,
) -> Vec<((&'static str, bool), usize)> {
    let mut contested = BTreeSet::new();
    let mut deposed = Vec::new();
    let mut unfenced = 0;
    let mut logged_reads = 0;
    for resource in resources.values() {
        let served = || resource.calls.iter().filter_map(|c| Some((c, c.leader()?)));
        for (call, by) in served() {
            let rivals = || served().filter(|(_, other)| other.node != by.node);
            if rivals().any(|(_, other)| other.epoch == by.epoch) {
                contested.insert(by.epoch);
            }
            if rivals().any(|(c, other)| c.before(call) && other.epoch > by.epoch) {
                deposed.push((call, by));
                let takes_any_write = !guarantees.fencing && !resource.lines.is_empty();
                unfenced += usize::from(takes_any_write && call.f != "read");
                logged_reads += usize::from(!resource.lines.is_empty() && call.f == "read");
            }
        }
    }
    let windows: BTreeSet<_> = deposed.iter().map(|(_, by)| (by.epoch, by.node)).collect();
    let lease = guarantees.checks_leases();
    let reads = deposed.iter().filter(|(call, _)| call.f == "read").count();
    vec![
        (("dual-leader", one_leader(guarantees)), contested.len()),
        (("dual-leader", lease), windows.len()),
        (("dual-leader-effect", lease || guarantees.linearizable_reads), reads - logged_reads),
        (("dual-leader-effect", lease || guarantees.durability), deposed.len() - reads - unfenced),
        (("dual-leader-effect", lease), unfenced + logged_reads),
    ]
}

fn most_matched(deadlines: &[u64], lost: &[u64], taken: &mut Vec<bool>) -> usize {
    let Some((&deadline, rest)) = deadlines.split_first() else { return 0 };
    let mut most = most_matched(rest, lost, taken);
    for i in 0..lost.len() {
        if !taken[i] && lost[i] <= deadline {
            taken[i] = true;
            most = most.max(1 + most_matched(rest, lost, taken));
            taken[i] = false;
        }
    }
    most
}

/// Extracts the checker's counts.
fn counted(analysis: &Analysis) -> Counts {
    let kinds = [(&analysis.figures.violations, true), (&analysis.figures.permitted, false)];
    let counts = kinds.into_iter().flat_map(|(kind, is_violation)| {
        let names = kind.iter();
        names.map(move |(name, of_name)| {
            let name = FENCING_ANOMALIES.iter().find(|known| name == *known).unwrap().as_str();
            ((name, is_violation), of_name.count)
        })
    });
    counts.collect()
}

/// Returns the guarantees to check for a seed.
pub(crate) fn guarantees(seed: u64) -> Guarantees {
    let (clock_error_ms, drift) = [(0, 0.0), (1, 0.0), (0, 0.25)][seed as usize % 3];
    let guards = seed.is_multiple_of(7).then(|| ("r".into(), "s".into())).into_iter().collect();
    let clocks = Guarantees { guards, clock_error_ms, clock_drift: drift, ..Guarantees::default() };
    match seed % 4 {
        0 => Guarantees { lease: Some(true), ..clocks },
        1 => Guarantees { validated_tokens: true, writes_once: Some(false), ..clocks },
        2 => {
            Guarantees { fencing: false, durability: false, mutex: false, ..Guarantees::default() }
        }
        _ => Guarantees { linearizable_reads: false, lease: Some(false), ..Guarantees::default() },
    }
}

/// Returns the oracle's counts, or an error if the checker or its verifier disagrees.
fn compare(seed: u64, history: History) -> Result<Option<Counts>, String> {
    let guarantees = guarantees(seed);
    let analysis = Fencing::new(&guarantees).check(&history, &Budget::unlimited());
    let mut faults = analysis.undecided.iter().map(|undecided| &undecided.reason);
    if let Some(fault) = faults.find(|reason| reason.contains("bug in the checker")) {
        return Err(format!("seed {seed}: {fault}"));
    }
    let expected = oracle(&history, &guarantees);
    if expected.as_ref().is_some_and(|expected| *expected != counted(&analysis)) {
        let counted = counted(&analysis);
        let text = text(&history);
        return Err(format!(
            "seed {seed}, {guarantees:?}: {counted:?}, and not {expected:?}:\n{text}"
        ));
    }
    Ok(expected)
}

#[test]
fn the_checker_agrees_with_the_definitions() {
    let mut seen: BTreeMap<&str, u64> = BTreeMap::new();
    let mut compared = 0;
    let histories = rounds(10_000);
    for seed in 0..histories {
        let expected =
            compare(seed, random::history(seed)).unwrap_or_else(|differs| panic!("{differs}"));
        let Some(expected) = expected else { continue };
        compared += 1;
        for ((name, _), count) in expected {
            *seen.entry(name).or_default() += count;
        }
    }
    assert!(compared > histories / 2, "only {compared} were compared");
    assert_eq!(seen.len(), FENCING_ANOMALIES.len(), "every anomaly comes up: {seen:?}");
    println!("{compared} histories: {seen:?}");
}

/// These histories exercise rules that few random ones reach. Each follows a line with the seed of
/// its guarantees.
#[test]
fn the_checker_agrees_on_rare_histories() {
    for case in include_str!("rare_histories.txt").split("# ").skip(1) {
        let (seed, events) = case.split_once('\n').unwrap();
        let history = deposed_history::read_str(events).unwrap().history;
        compare(seed.parse().unwrap(), history).unwrap();
    }
}
