//! The independent verifier of fencing anomalies. It uses nothing computed by the sweeps, and
//! favors simplicity because it runs on a handful of anomalies.

mod event;
mod holds;
mod index;
mod rejection;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

use deposed_history::Outcome;
use deposed_history::fencing::LogEvent;

use event::Event;
pub(super) use index::Verifier;
use rejection::{Rejection, require};

use crate::{Anomaly, Edge, EdgeKind};

impl Verifier<'_> {
    /// Verifies that an anomaly follows from the history, or says why it does not.
    pub(super) fn verify(&self, anomaly: &Anomaly) -> Result<(), Rejection> {
        let witness =
            anomaly.witness.iter().map(|&at| self.event(at)).collect::<Option<Vec<Event<'_>>>>();
        let witness = witness.unwrap_or_default();
        let Some((first, rest)) = witness.split_first() else {
            return Err(Rejection::NoWitness);
        };
        for edge in &anomaly.edges {
            self.edge(edge)?;
        }
        require(anomaly.edges.is_empty() || anomaly.has_cycle(), Rejection::WrongEdges)?;
        let name = anomaly.kind.as_str();
        match (name, &anomaly.edges[..], rest) {
            ("mutual-exclusion", [there, back], _) => {
                let (second, release) = self.cycle(there, back)?;
                require(
                    release.f == "release" && second.grant().is_some(),
                    Rejection::WrongEvents,
                )?;
                self.overlap(name, &witness)
            }
            ("mutual-exclusion" | "lease-overlap", [], _) => self.overlap(name, &witness),
            ("lost-acked-write", [there, back], _) => {
                self.cycle(there, back)?;
                self.lost_of(&witness)
            }
            (_, [there, back], _) => {
                let (before, after) = self.cycle(there, back)?;
                self.contradiction(name, there, back, &before, &after)
            }
            ("dual-leader", [], [second]) => self.two_leaders(first, second),
            ("duplicate-token", [], [second]) => self.duplicate(first, second),
            ("unissued-token", [], []) => self.unissued(first),
            ("overclaimed-lease", [], []) => self.overclaimed(first),
            ("lost-acked-write", [], _) => self.lost_of(&witness),
            ("duplicate-apply", ..) => self.twice(&witness),
            _ => Err(Rejection::UnknownShape),
        }
    }
}

/// Returns whether an event is an accepted write with a token.
fn is_accepted(event: &Event<'_>) -> bool {
    matches!(event.f, "fenced-write" | "resource-write")
        && event.token().is_some()
        && event.happened()
}

/// Returns the latest time at which a write or grant can have taken effect.
fn latest_ns(event: &Event<'_>) -> u64 {
    match event.log {
        Some(LogEvent::Write { at, .. } | LogEvent::Granted { at, .. }) => {
            at.map_or(u64::MAX, |at| at.latest_ns())
        }
        _ => event.end_ns(),
    }
}

impl<'h> Verifier<'h> {
    /// Verifies one edge in isolation.
    fn edge(&self, edge: &Edge) -> Result<(), Rejection> {
        let (from, to) = (self.event(edge.from), self.event(edge.to));
        let (Some(from), Some(to)) = (from, to) else {
            return Err(Rejection::NoWitness);
        };
        let related = match from.is_write() == to.is_write()
            || !from.is_lock_event() && !to.is_lock_event()
        {
            true => from.resource == to.resource,
            false => self.lock_of(&from) == self.lock_of(&to),
        };
        require(related, Rejection::DifferentResources)?;
        let holds = match edge.kind {
            EdgeKind::RealTime => self.is_before(&from, &to),
            EdgeKind::ResourceOrder => match (&from.log, &to.log) {
                (Some(LogEvent::Write { seq: a, .. }), Some(LogEvent::Write { seq: b, .. })) => {
                    (a, from.position) < (b, to.position)
                }
                (None, None) => self.is_listed(&from, &to),
                _ => false,
            },
            // Verified with the anomaly, which determines whether tokens or epochs are compared.
            EdgeKind::TokenOrder => true,
            EdgeKind::GrantUse => {
                let excludes = from.f == "release" && matches!(to.f, "acquire" | "renew")
                    || from.f == "renew" && to.f == "acquire";
                excludes || from.token().is_some() && from.token() == to.token()
            }
            EdgeKind::ReadWrite => to.id().is_some_and(|id| self.misses(&from, to.resource, id)),
            EdgeKind::Process | EdgeKind::WriteRead | EdgeKind::WriteWrite | EdgeKind::DeadEnd => {
                false
            }
        };
        require(holds, Rejection::FalseEdge)
    }

    /// Returns the two events of a two-edge cycle.
    fn cycle(&self, there: &Edge, back: &Edge) -> Result<(Event<'h>, Event<'h>), Rejection> {
        require((there.from, there.to) == (back.to, back.from), Rejection::WrongEdges)?;
        let ends = self.event(there.from).zip(self.event(there.to));
        ends.ok_or(Rejection::NoWitness)
    }

    /// Verifies an anomaly in which `before` preceded `after` but had to follow it.
    fn contradiction(
        &self,
        name: &str,
        there: &Edge,
        back: &Edge,
        before: &Event<'h>,
        after: &Event<'h>,
    ) -> Result<(), Rejection> {
        use EdgeKind::{GrantUse, ReadWrite, RealTime, ResourceOrder, TokenOrder};
        let logged = self.is_logged(after.resource);
        // The order comes from a read or snapshot, whatever outcome clients saw.
        let listed = name == "stale-token-accepted"
            && there.kind == ResourceOrder
            && before.call.is_some()
            && after.call.is_some();
        let order = match name {
            "token-regression" => ResourceOrder,
            "stale-token-accepted" if logged || listed => ResourceOrder,
            _ => RealTime,
        };
        let reason = match name {
            "stale-read" | "stale-read-under-lease" => ReadWrite,
            "lost-notification" | "use-after-release" => GrantUse,
            _ => TokenOrder,
        };
        require((there.kind, back.kind) == (order, reason), Rejection::WrongEdges)?;
        let is_acquire = |event: &Event<'_>| event.f == "acquire" && event.grant().is_some();
        let is_line = |event: &Event<'_>| event.log.is_some() && is_accepted(event);
        let is_noted = |event: &Event<'_>| matches!(event.log, Some(LogEvent::Granted { .. }));
        let is_relevant = match name {
            "token-regression" => is_line(before) && is_line(after),
            "stale-token-accepted" if listed => self.has_token(before) && self.has_token(after),
            "stale-token-accepted" => is_accepted(before) && is_accepted(after),
            "stale-token-after-newer-grant" => {
                (is_acquire(before) || is_noted(before))
                    && is_accepted(after)
                    && after.log.is_some() == logged
            }
            "token-grant-order" => is_acquire(before) && is_acquire(after),
            "dual-leader" | "dual-leader-effect" => {
                before.served().is_some() && after.served().is_some()
            }
            "stale-read" | "stale-read-under-lease" => {
                before.call.is_some() && before.happened() && after.call.is_some()
            }
            "lost-notification" => {
                let is_ended = matches!(before.log, Some(LogEvent::Ended { .. }));
                after.f == "renew" && (is_ended || self.is_superseded(before, after))
            }
            "use-after-release" => {
                before.f == "release" && before.happened() && after.f == "fenced-write"
            }
            _ => return Err(Rejection::UnknownShape),
        };
        require(is_relevant, Rejection::WrongEvents)?;
        match name {
            "dual-leader" | "dual-leader-effect" => {
                let (Some(newer), Some(older)) = (before.served(), after.served()) else {
                    return Err(Rejection::WrongEvents);
                };
                require(newer.epoch > older.epoch, Rejection::InOrder)?;
                require(newer.node != older.node, Rejection::SameNode)
            }
            "stale-read" | "stale-read-under-lease" => {
                let leased = self.guarantees.has_leader_leases() && after.served().is_some();
                require(leased == (name == "stale-read-under-lease"), Rejection::LeaseMismatch)?;
                let id = before.id().unwrap_or_default();
                require(self.lost(before.resource, id).is_err(), Rejection::Lost)
            }
            "lost-notification" => require(after.happened(), Rejection::NotAccepted),
            "stale-token-accepted" if !logged && !listed => {
                let tries = self.of_id(after.resource, after.id().unwrap_or_default());
                let mut tries = tries.iter().filter(|event| event.outcome() != Some(Outcome::Fail));
                let begun = !tries.any(|event| Some(event.position) < before.complete());
                require(begun, Rejection::TriedBefore)?;
                require(
                    self.has_token(before) && self.has_token(after),
                    Rejection::DifferentTokens,
                )?;
                require(before.token() > after.token(), Rejection::InOrder)
            }
            "stale-token-after-newer-grant" if !logged => {
                let granted_ns = latest_ns(before);
                let tries = self.of_id(after.resource, after.id().unwrap_or_default());
                let mut tries = tries.iter().filter(|event| event.outcome() != Some(Outcome::Fail));
                require(tries.all(|event| event.begin_ns() > granted_ns), Rejection::TriedBefore)?;
                require(self.has_token(after), Rejection::DifferentTokens)?;
                require(before.token() > after.token(), Rejection::InOrder)
            }
            "use-after-release" => self.used(before, after, logged),
            _ => require(before.token() > after.token(), Rejection::InOrder),
        }
    }

    /// Returns whether all attempts of a write used its token.
    fn has_token(&self, write: &Event<'_>) -> bool {
        let tries = self.of_id(write.resource, write.id().unwrap_or_default());
        let mut tries = tries.iter().filter(|event| event.call.is_some());
        write.token().is_some() && tries.all(|event| event.token() == write.token())
    }

    fn is_before(&self, from: &Event<'_>, to: &Event<'_>) -> bool {
        let noted_ns = match &from.log {
            Some(LogEvent::Granted { at, .. } | LogEvent::Ended { at, .. }) => {
                at.map(|at| at.latest_ns())
            }
            Some(_) => return false,
            None => None,
        };
        // Logs are collected after the run, so the position of an entry says nothing about its
        // time.
        let earliest_ns = match &to.log {
            Some(LogEvent::Write { at, id, .. }) => {
                let of_id = id.iter().flat_map(|id| self.of_id(to.resource, id));
                let begun = of_id.filter(|event| event.call.is_some());
                at.map(|at| at.earliest_ns()).max(begun.map(|event| event.begin_ns()).min())
            }
            _ => Some(to.begin_ns()),
        };
        match (noted_ns, &to.log) {
            (Some(logged_entry), _) => earliest_ns.is_some_and(|earliest| logged_entry < earliest),
            (None, Some(LogEvent::Write { .. })) => {
                earliest_ns.is_some_and(|earliest| from.end_ns() < earliest)
            }
            (None, _) => from.complete().is_some_and(|complete| complete < to.position),
        }
    }

    /// Verifies that a write was invoked after its process released the token, and was accepted.
    fn used(&self, release: &Event<'_>, write: &Event<'_>, logged: bool) -> Result<(), Rejection> {
        require(release.process() == write.process(), Rejection::ReleasedByAnother)?;
        let again = self.of_token(release).into_iter().any(|event| {
            event.f == "acquire"
                && event.process() == write.process()
                && event.complete().is_some_and(|complete| complete < write.position)
                && event.complete() > release.complete()
        });
        require(!again, Rejection::Reacquired)?;
        let id = write.id().unwrap_or_default();
        let of_id = self.of_id(write.resource, id);
        let mut accepted = of_id
            .iter()
            .filter(|event| event.log.is_some() == logged)
            .filter(|event| is_accepted(event) && event.token() == write.token());
        // Without a log, this attempt must be the first that was acknowledged.
        let first = accepted.next();
        let is_it = first.is_some_and(|first| logged || first.position == write.position);
        require(is_it, Rejection::NotAccepted)
    }

    fn two_leaders(&self, first: &Event<'h>, second: &Event<'h>) -> Result<(), Rejection> {
        require(first.resource == second.resource, Rejection::DifferentResources)?;
        let term = |event: &Event<'h>| match event.log {
            Some(LogEvent::LeaderPeriod { node, epoch, from_ns, to_ns, error_ns }) => {
                let (from, to) = (from_ns.saturating_add(error_ns), to_ns.saturating_sub(error_ns));
                Some((node, epoch, from, to))
            }
            _ => None,
        };
        if let (Some(a), Some(b)) = (term(first), term(second)) {
            require(a.0 != b.0, Rejection::SameNode)?;
            return require(a.1 == b.1 || a.2.max(b.2) < a.3.min(b.3), Rejection::NoOverlap);
        }
        let (Some(a), Some(b)) = (first.served(), second.served()) else {
            return Err(Rejection::WrongEvents);
        };
        require(a.node != b.node, Rejection::SameNode)?;
        require(a.epoch == b.epoch, Rejection::DifferentEpochs)
    }

    fn duplicate(&self, first: &Event<'_>, second: &Event<'_>) -> Result<(), Rejection> {
        let grants = first.grant().zip(second.grant());
        let Some((a, b)) = grants.filter(|_| first.f == "acquire" && second.f == "acquire") else {
            return Err(Rejection::WrongEvents);
        };
        require(first.resource == second.resource, Rejection::DifferentResources)?;
        require(a.token == b.token, Rejection::DifferentTokens)?;
        let (first, second) =
            if first.complete() < second.complete() { (first, second) } else { (second, first) };
        let is_another = first.position != second.position;
        let released = || {
            self.of_token(first).into_iter().any(|event| {
                event.f == "release"
                    && event.process() == first.process()
                    && event.happened()
                    && first.position < event.position
                    && event.position < second.position
            })
        };
        let is_holder = first.process() == second.process()
            || self.may_continue(second.process(), first.process(), first.complete().unwrap_or(0));
        let reentered = is_holder && !released();
        require(is_another && !reentered, Rejection::Reentered)
    }

    fn unissued(&self, accept: &Event<'_>) -> Result<(), Rejection> {
        let logged = self.is_logged(accept.resource);
        let counts = |event: &Event<'_>| is_accepted(event) && event.log.is_some() == logged;
        require(counts(accept), Rejection::NotAccepted)?;
        let lock = self.lock_of(accept).ok_or(Rejection::UnknownLock)?;
        let events = self.whole(Some(lock));
        // The earliest time at which each token may have been granted.
        let mut issued: BTreeMap<i64, u64> = self.led.iter().map(|&epoch| (epoch, 0)).collect();
        for event in &events {
            let from = match (&event.log, event.f) {
                (Some(LogEvent::Granted { .. }), _) => 0,
                (None, "acquire") => event.begin_ns(),
                _ => continue,
            };
            if let Some(token) = event.token() {
                issued.entry(token).and_modify(|first| *first = from.min(*first)).or_insert(from);
            }
        }
        // A token that is renewed but never acquired was granted before the history began.
        let renewed = events.iter().filter(|event| event.f == "renew" && event.happened());
        for token in renewed.filter_map(Event::token) {
            issued.entry(token).or_insert(0);
        }
        let is_issued = |token: i64, by: u64| issued.get(&token).is_some_and(|&from| from <= by);
        let deadline = latest_ns(accept);
        let unissued: BTreeSet<i64> = self
            .whole(accept.resource)
            .iter()
            .filter(|event| counts(event) && latest_ns(event) <= deadline)
            .filter_map(|event| Some((event.token()?, latest_ns(event))))
            .filter(|&(token, by)| !is_issued(token, by))
            .map(|(token, _)| token)
            .collect();
        let lost = events.iter().filter(|event| {
            event.f == "acquire"
                && event.outcome() == Some(Outcome::Info)
                && event.begin_ns() <= deadline
        });
        let is_one = accept.token().is_some_and(|token| unissued.contains(&token));
        require(is_one && unissued.len() > lost.count(), Rejection::MayBeIssued)
    }
}
