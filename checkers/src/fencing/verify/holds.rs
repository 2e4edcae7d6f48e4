//! Verification of lock and lease anomalies.

use deposed_history::fencing::{FencedWrite, LogEvent};
use deposed_history::{Outcome, Position, Process};

use super::event::Event;
use super::index::Verifier;
use super::rejection::{Rejection, require};
use crate::AnomalyKind as Kind;

impl Verifier<'_> {
    /// Returns whether `acquire` gave the lock to another client after the grant that `renewal`
    /// renews.
    pub(super) fn is_superseded(&self, acquire: &Event<'_>, renewal: &Event<'_>) -> bool {
        let mut own = self.events_of_token(renewal).into_iter().filter(|event| {
            event.f == "acquire" && event.happened() && event.completion() < Some(renewal.position)
        });
        let (owner, acquired_at) = self.holder(renewal);
        acquire.f == "acquire"
            && !self.may_continue(acquire.process(), owner, acquired_at.unwrap_or(Position::FIRST))
            && acquire.token().is_some_and(|token| Some(token) != renewal.token())
            && ![owner, renewal.process()].contains(&acquire.process())
            && own.clone().next().is_some()
            && own.all(|event| event.completion() < Some(acquire.position))
    }

    /// Returns whether `process` may be `other`, reconnected after position `after`.
    pub(super) fn may_continue(&self, process: Process, other: Process, after: Position) -> bool {
        let mut calls = self.history.calls().iter().map(|call| call.invocation());
        let begins = calls.find(|&invocation| self.history.op(invocation).process() == process);
        self.disconnected.iter().filter(|&&(process, at)| process == other && at > after).any(
            |&(_, at)| {
                let end = self.history.call_at(at).and_then(|call| call.completion());
                end.is_some() && end < begins
            },
        )
    }

    /// Returns the holder of a grant and the completion of its acquire. A renewal acts on behalf of
    /// the token's last acquirer, unless the renewer may be that client reconnected.
    pub(super) fn holder(&self, grant: &Event<'_>) -> (Process, Option<Position>) {
        let acquired = self.events_of_token(grant).into_iter().filter(|event| {
            event.f == "acquire"
                && event.grant().is_some()
                && event.completion().is_some_and(|completion| completion < grant.position)
        });
        let last = acquired.filter(|_| grant.f == "renew").max_by_key(|event| event.completion());
        let last = last.map(|event| (event.process(), event.completion()));
        let is_another = |&(owner, acquired_at): &(Process, Option<Position>)| {
            !self.may_continue(grant.process(), owner, acquired_at.unwrap_or(Position::FIRST))
        };
        last.filter(is_another).unwrap_or((grant.process(), grant.completion()))
    }

    /// Verifies that nothing but expiry can have ended a grant before position `to`.
    pub(super) fn verify_held(&self, grant: &Event<'_>, to: Position) -> Result<(), Rejection> {
        let from = grant.completion().ok_or(Rejection::WrongEvents)?;
        let (owner, acquired_at) = self.holder(grant);
        let is_leased = grant.grant().is_some_and(|grant| grant.lease_ms.is_some());
        // A grant may be ended by a later or indeterminate operation, or one concurrent with a
        // renewal.
        let is_renewal = grant.f == "renew";
        let ends = |event: &Event<'_>| {
            let under_way = is_renewal && event.completion() > Some(grant.position);
            event.position < to
                && (event.position > from || event.outcome() == Some(Outcome::Info) || under_way)
        };
        let acquired = self.acquires(grant.resource);
        let is_stranger = |process: Process| {
            let own = || acquired.iter().filter(|event| event.process() == process);
            let mut tokens = own().filter_map(Event::token).peekable();
            tokens.peek().is_some() && tokens.all(|token| Some(token) != grant.token())
        };
        let released = self.events_of_token(grant).into_iter().any(|event| {
            let is_over = match event.f {
                "release" => event.outcome() != Some(Outcome::Fail),
                "renew" => !event.happened() && !is_leased && !is_stranger(event.process()),
                _ => false,
            };
            is_over && ends(&event)
        });
        require(!released, Rejection::Released)?;
        let known = if is_renewal { grant.position } else { from };
        let another = acquired.iter().any(|event| {
            event.process() == owner
                && event.token().is_some_and(|token| Some(token) != grant.token())
                && event.completion() > Some(known)
                && event.position < to
        });
        require(!another, Rejection::Reacquired)?;
        let is_disconnected = self.disconnected.iter().any(|&(process, at)| {
            at < to
                && (process == owner && Some(at) > acquired_at
                    || process == grant.process() && at > from)
        });
        require(is_leased || !is_disconnected, Rejection::Disconnected)
    }

    pub(super) fn verify_overlap(
        &self,
        kind: &Kind,
        witness: &[Event<'_>],
    ) -> Result<(), Rejection> {
        let mut grants: Vec<&Event<'_>> = witness.iter().filter(|e| e.grant().is_some()).collect();
        grants.sort_by_key(|event| event.completion());
        let [first, second] = grants[..] else {
            return Err(Rejection::UnknownShape);
        };
        let Some(to) = second.completion() else {
            return Err(Rejection::WrongEvents);
        };
        require(first.resource == second.resource, Rejection::DifferentResources)?;
        require(self.holder(first).0 != self.holder(second).0, Rejection::SameHolder)?;
        require(second.f != "renew" || first.token() != second.token(), Rejection::SameHolder)?;
        let leased = |event: &Event<'_>| event.grant().and_then(|grant| grant.lease_ms);
        require(
            leased(first).is_some() == (*kind == Kind::LeaseOverlap),
            Rejection::LeaseMismatch,
        )?;
        self.verify_held(first, to)?;
        self.verify_held(second, to)?;
        let is_revoked = |event: &Event<'_>| {
            self.events_of_token(event).into_iter().any(|line| match line.log {
                Some(LogEvent::Ended { revoked: true, at, .. }) => at.is_none_or(|at| {
                    !self.history.is_timed()
                        || at.latest_ns() >= event.begin_ns() && at.earliest_ns() <= second.end_ns()
                }),
                _ => false,
            })
        };
        // A lease renewal that omits its length guarantees no additional time.
        let omits_lease = |event: &Event<'_>| {
            event.f == "renew"
                && self.events_of_token(event).iter().any(|other| leased(other).is_some())
        };
        let in_force = |event: &Event<'_>| match leased(event) {
            _ if is_revoked(event) => false,
            None if omits_lease(event) => false,
            Some(ms) => self.guarantees.earliest_expiry_ns(event.begin_ns(), ms) > second.end_ns(),
            None => true,
        };
        require(in_force(first) && in_force(second), Rejection::MayHaveExpired)
    }

    pub(super) fn verify_overclaimed(&self, event: &Event<'_>) -> Result<(), Rejection> {
        let write = || event.request().and_then(FencedWrite::parse);
        let (until, believed) = match (event.grant(), event.f) {
            (Some(grant), _) => (event.completion(), grant.valid_until_ns),
            (None, "fenced-write") => {
                let believed = write().is_some_and(|write| write.believed_valid);
                (Some(event.position), believed.then(|| event.begin_ns()))
            }
            _ => (None, None),
        };
        let (Some(until), Some(believed)) = (until, believed) else {
            return Err(Rejection::NoBelief);
        };
        let events_of_token = self.events_of_token(event);
        let mut grants = events_of_token
            .iter()
            .filter(|other| matches!(other.f, "acquire" | "renew") && other.position < until)
            .filter(|other| other.outcome() != Some(Outcome::Fail))
            .peekable();
        require(grants.peek().is_some(), Rejection::NoLease)?;
        let is_over = |grant: &Event<'_>| {
            let from = grant.begin_ns();
            let to = grant.end_ns();
            let stamps = events_of_token.iter().filter_map(|event| match event.log {
                Some(LogEvent::Granted { at, .. }) => at,
                _ => None,
            });
            let stamps = stamps.filter(|at| at.latest_ns() >= from && at.earliest_ns() <= to);
            let granted = stamps.map(|at| at.latest_ns()).max().map_or(to, |ns| ns.min(to));
            let lease_ms = grant.grant().and_then(|grant| grant.lease_ms);
            lease_ms.is_some_and(|ms| self.guarantees.latest_expiry_ns(granted, ms) < believed)
        };
        require(grants.all(is_over), Rejection::MayBeValid)
    }
}
