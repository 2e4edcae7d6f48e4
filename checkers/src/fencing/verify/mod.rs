//! The independent verifier of fencing anomalies. It uses nothing computed by the sweeps, and
//! favors simplicity because it runs on a handful of anomalies.

mod event;
mod holds;
mod index;
mod rejection;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

use deposed_history::fencing::LogEvent;
use deposed_history::{Outcome, Position};

use event::Event;
pub(super) use index::Verifier;
use rejection::{Rejection, require};

use crate::{Anomaly, AnomalyKind as Kind, Edge, EdgeKind};

impl Verifier<'_> {
    /// Verifies that an anomaly follows from the history, or says why it does not.
    pub(super) fn verify(&self, anomaly: &Anomaly) -> Result<(), Rejection> {
        let witness =
            anomaly.witness.iter().map(|&at| self.event(at)).collect::<Option<Vec<Event<'_>>>>();
        let witness = witness.unwrap_or_default();
        let (first, rest) = witness.split_first().ok_or(Rejection::NoWitness)?;
        for edge in &anomaly.edges {
            self.verify_edge(edge)?;
        }
        let kind = &anomaly.kind;
        match (kind, &anomaly.edges[..], rest) {
            (Kind::MutualExclusion, [there, back], _) => {
                let (second, release) = self.cycle(there, back)?;
                require(
                    release.f == "release" && second.grant().is_some(),
                    Rejection::WrongEvents,
                )?;
                self.verify_overlap(kind, &witness)
            }
            (Kind::MutualExclusion | Kind::LeaseOverlap, [], _) => {
                self.verify_overlap(kind, &witness)
            }
            (Kind::LostAckedWrite, [there, back], _) => {
                self.cycle(there, back)?;
                self.verify_witness_is_lost(&witness)
            }
            (_, [there, back], _) => {
                let (before, after) = self.cycle(there, back)?;
                self.verify_contradiction(kind, there, back, &before, &after)
            }
            (Kind::DualLeader, [], [second]) => self.verify_two_leaders(first, second),
            (Kind::DuplicateToken, [], [second]) => self.verify_duplicate(first, second),
            (Kind::UnissuedToken, [], []) => self.verify_unissued(first),
            (Kind::OverclaimedLease, [], []) => self.verify_overclaimed(first),
            (Kind::LostAckedWrite, [], _) => self.verify_witness_is_lost(&witness),
            (Kind::DuplicateApply, [], _) => self.verify_applied_twice(&witness),
            _ => Err(Rejection::UnknownShape),
        }
    }
}

/// A time in which a node certainly led, by its own log.
struct Term<'h> {
    node: &'h str,
    epoch: i64,
    from_ns: u64,
    to_ns: u64,
}

impl<'h> Term<'h> {
    fn of(event: &Event<'h>) -> Option<Self> {
        let Some(LogEvent::LeaderPeriod { node, epoch, from_ns, to_ns, error_ns }) = event.log
        else {
            return None;
        };
        let from_ns = from_ns.saturating_add(error_ns);
        let to_ns = to_ns.saturating_sub(error_ns);
        Some(Self { node, epoch, from_ns, to_ns })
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
    fn verify_edge(&self, edge: &Edge) -> Result<(), Rejection> {
        let (from, to) = self.ends(edge)?;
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
        self.ends(there)
    }

    fn ends(&self, edge: &Edge) -> Result<(Event<'h>, Event<'h>), Rejection> {
        self.event(edge.from).zip(self.event(edge.to)).ok_or(Rejection::NoWitness)
    }

    /// Verifies an anomaly in which `before` preceded `after` but had to follow it.
    fn verify_contradiction(
        &self,
        kind: &Kind,
        there: &Edge,
        back: &Edge,
        before: &Event<'h>,
        after: &Event<'h>,
    ) -> Result<(), Rejection> {
        use EdgeKind::{GrantUse, ReadWrite, RealTime, ResourceOrder, TokenOrder};
        let logged = self.is_logged(after.resource);
        // The order comes from a read or snapshot, whatever outcome clients saw.
        let listed = *kind == Kind::StaleTokenAccepted
            && there.kind == ResourceOrder
            && before.call.is_some()
            && after.call.is_some();
        let order = match kind {
            Kind::TokenRegression => ResourceOrder,
            Kind::StaleTokenAccepted if logged || listed => ResourceOrder,
            _ => RealTime,
        };
        let reason = match kind {
            Kind::StaleRead | Kind::StaleReadUnderLease => ReadWrite,
            Kind::LostNotification | Kind::UseAfterRelease => GrantUse,
            _ => TokenOrder,
        };
        require((there.kind, back.kind) == (order, reason), Rejection::WrongEdges)?;
        let is_acquire = |event: &Event<'_>| event.f == "acquire" && event.grant().is_some();
        let is_line = |event: &Event<'_>| event.log.is_some() && is_accepted(event);
        let is_logged_grant =
            |event: &Event<'_>| matches!(event.log, Some(LogEvent::Granted { .. }));
        let is_relevant = match kind {
            Kind::TokenRegression => is_line(before) && is_line(after),
            Kind::StaleTokenAccepted if listed => {
                self.has_one_token(before) && self.has_one_token(after)
            }
            Kind::StaleTokenAccepted => is_accepted(before) && is_accepted(after),
            Kind::StaleTokenAfterNewerGrant => {
                (is_acquire(before) || is_logged_grant(before))
                    && is_accepted(after)
                    && after.log.is_some() == logged
            }
            Kind::TokenGrantOrder => is_acquire(before) && is_acquire(after),
            Kind::DualLeader | Kind::DualLeaderEffect => {
                before.served().is_some() && after.served().is_some()
            }
            Kind::StaleRead | Kind::StaleReadUnderLease => {
                before.call.is_some() && before.happened() && after.call.is_some()
            }
            Kind::LostNotification => {
                let is_ended = matches!(before.log, Some(LogEvent::Ended { .. }));
                after.f == "renew" && (is_ended || self.is_superseded(before, after))
            }
            Kind::UseAfterRelease => {
                before.f == "release" && before.happened() && after.f == "fenced-write"
            }
            _ => return Err(Rejection::UnknownShape),
        };
        require(is_relevant, Rejection::WrongEvents)?;
        match kind {
            Kind::DualLeader | Kind::DualLeaderEffect => {
                let (newer, older) =
                    before.served().zip(after.served()).ok_or(Rejection::WrongEvents)?;
                require(newer.epoch > older.epoch, Rejection::InOrder)?;
                require(newer.node != older.node, Rejection::SameNode)
            }
            Kind::StaleRead | Kind::StaleReadUnderLease => {
                let leased = self.guarantees.has_leader_leases() && after.served().is_some();
                require(leased == (*kind == Kind::StaleReadUnderLease), Rejection::LeaseMismatch)?;
                let id = before.id().unwrap_or_default();
                require(self.verify_lost(before.resource, id).is_err(), Rejection::Lost)
            }
            Kind::LostNotification => require(after.happened(), Rejection::NotAccepted),
            Kind::StaleTokenAccepted if !logged && !listed => {
                let follows = !self
                    .possible_attempts(after)
                    .any(|event| Some(event.position) < before.completion());
                require(follows, Rejection::TriedBefore)?;
                require(
                    self.has_one_token(before) && self.has_one_token(after),
                    Rejection::DifferentTokens,
                )?;
                require(before.token() > after.token(), Rejection::InOrder)
            }
            Kind::StaleTokenAfterNewerGrant if !logged => {
                let granted_ns = latest_ns(before);
                let follows =
                    self.possible_attempts(after).all(|event| event.begin_ns() > granted_ns);
                require(follows, Rejection::TriedBefore)?;
                require(self.has_one_token(after), Rejection::DifferentTokens)?;
                require(before.token() > after.token(), Rejection::InOrder)
            }
            Kind::UseAfterRelease => self.verify_use_after_release(before, after, logged),
            _ => require(before.token() > after.token(), Rejection::InOrder),
        }
    }

    /// Returns the events of a write, without the attempts that failed.
    fn possible_attempts(&self, write: &Event<'_>) -> impl Iterator<Item = Event<'h>> {
        let events = self.events_of_write(write.resource, write.id().unwrap_or_default());
        events.into_iter().filter(|event| event.outcome() != Some(Outcome::Fail))
    }

    /// Returns whether all attempts of a write used its token.
    fn has_one_token(&self, write: &Event<'_>) -> bool {
        let attempts = self.attempts(write.resource, write.id().unwrap_or_default());
        write.token().is_some() && attempts.iter().all(|event| event.token() == write.token())
    }

    fn is_before(&self, from: &Event<'_>, to: &Event<'_>) -> bool {
        let logged_ns = match &from.log {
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
                let attempts = id.iter().flat_map(|id| self.attempts(to.resource, id));
                at.map(|at| at.earliest_ns()).max(attempts.map(|event| event.begin_ns()).min())
            }
            _ => Some(to.begin_ns()),
        };
        match (logged_ns, &to.log) {
            (Some(ns), _) => earliest_ns.is_some_and(|earliest| ns < earliest),
            (None, Some(LogEvent::Write { .. })) => {
                earliest_ns.is_some_and(|earliest| from.end_ns() < earliest)
            }
            (None, _) => from.completion().is_some_and(|completion| completion < to.position),
        }
    }

    /// Verifies that a write was invoked after its process released the token, and was accepted.
    fn verify_use_after_release(
        &self,
        release: &Event<'_>,
        write: &Event<'_>,
        logged: bool,
    ) -> Result<(), Rejection> {
        require(release.process() == write.process(), Rejection::ReleasedByAnother)?;
        let is_reacquired = self.events_of_token(release).into_iter().any(|event| {
            event.f == "acquire"
                && event.process() == write.process()
                && event.completion().is_some_and(|completion| completion < write.position)
                && event.completion() > release.completion()
        });
        require(!is_reacquired, Rejection::Reacquired)?;
        let id = write.id().unwrap_or_default();
        let events_of_write = self.events_of_write(write.resource, id);
        let mut accepted = events_of_write
            .iter()
            .filter(|event| event.log.is_some() == logged)
            .filter(|event| is_accepted(event) && event.token() == write.token());
        // Without a log, this attempt must be the first that was acknowledged.
        let first = accepted.next();
        let is_this_attempt = first.is_some_and(|first| logged || first.position == write.position);
        require(is_this_attempt, Rejection::NotAccepted)
    }

    fn verify_two_leaders(&self, first: &Event<'h>, second: &Event<'h>) -> Result<(), Rejection> {
        require(first.resource == second.resource, Rejection::DifferentResources)?;
        if let Some(one) = Term::of(first)
            && let Some(other) = Term::of(second)
        {
            require(one.node != other.node, Rejection::SameNode)?;
            let overlap = one.from_ns.max(other.from_ns) < one.to_ns.min(other.to_ns);
            return require(one.epoch == other.epoch || overlap, Rejection::NoOverlap);
        }
        let one = first.served().ok_or(Rejection::WrongEvents)?;
        let other = second.served().ok_or(Rejection::WrongEvents)?;
        require(one.node != other.node, Rejection::SameNode)?;
        require(one.epoch == other.epoch, Rejection::DifferentEpochs)
    }

    fn verify_duplicate(&self, first: &Event<'_>, second: &Event<'_>) -> Result<(), Rejection> {
        let grants = first.grant().zip(second.grant());
        let Some((a, b)) = grants.filter(|_| first.f == "acquire" && second.f == "acquire") else {
            return Err(Rejection::WrongEvents);
        };
        require(first.resource == second.resource, Rejection::DifferentResources)?;
        require(a.token == b.token, Rejection::DifferentTokens)?;
        let (first, second) = if first.completion() < second.completion() {
            (first, second)
        } else {
            (second, first)
        };
        let is_another = first.position != second.position;
        let released = || {
            self.events_of_token(first).into_iter().any(|event| {
                event.f == "release"
                    && event.process() == first.process()
                    && event.happened()
                    && first.position < event.position
                    && event.position < second.position
            })
        };
        let since = first.completion().unwrap_or(Position::FIRST);
        let is_holder = first.process() == second.process()
            || self.may_continue(second.process(), first.process(), since);
        let reentered = is_holder && !released();
        require(is_another && !reentered, Rejection::Reentered)
    }

    fn verify_unissued(&self, accept: &Event<'_>) -> Result<(), Rejection> {
        let logged = self.is_logged(accept.resource);
        let counts = |event: &Event<'_>| is_accepted(event) && event.log.is_some() == logged;
        require(counts(accept), Rejection::NotAccepted)?;
        let lock = self.lock_of(accept).ok_or(Rejection::UnknownLock)?;
        let events = self.recorded_events(Some(lock));
        // The earliest time at which each token may have been granted.
        let mut issued: BTreeMap<i64, u64> =
            self.led_epochs.iter().map(|&epoch| (epoch, 0)).collect();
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
            .recorded_events(accept.resource)
            .iter()
            .filter(|event| counts(event) && latest_ns(event) <= deadline)
            .filter_map(|event| Some((event.token()?, latest_ns(event))))
            .filter(|&(token, by)| !is_issued(token, by))
            .map(|(token, _)| token)
            .collect();
        let indeterminate = events.iter().filter(|event| {
            event.f == "acquire"
                && event.outcome() == Some(Outcome::Info)
                && event.begin_ns() <= deadline
        });
        let is_unissued = accept.token().is_some_and(|token| unissued.contains(&token));
        require(is_unissued && unissued.len() > indeterminate.count(), Rejection::MayBeIssued)
    }
}
