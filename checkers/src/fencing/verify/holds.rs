//! Verification of lock and lease anomalies.
//!
//! A *grant* is a successful acquire or renewal. Two grants overlap if they have different holders, and
//! nothing can have ended either of them when the second completed. So most of this file lists the ways in
//! which a grant may end, and rejects the anomaly if any of them is possible:
//!
//! - it was released;
//! - its holder acquired the lock again;
//! - it has no lease, and a renewal failed or its holder was disconnected;
//! - the store logged that it was revoked;
//! - its lease ran out.

use deposed_history::fencing::{FencedWrite, LogEvent};
use deposed_history::{Outcome, Position, Process};

use super::event::Event;
use super::index::Verifier;
use super::rejection::{Rejection, require};
use crate::AnomalyKind as Kind;

/// The client for which a grant holds the lock.
struct Holder {
    process: Process,
    /// The completion of its acquire.
    since: Position,
}

/// A client's belief that its lease was still valid.
struct Belief {
    /// Only grants that were requested before this position can support it.
    formed_at: Position,
    /// The time at which the lease was believed to be valid.
    valid_at_ns: u64,
}

impl Verifier<'_> {
    /// Verifies that the two grants of a witness held one lock at the same time.
    pub(super) fn verify_overlap(
        &self,
        kind: &Kind,
        witness: &[Event<'_>],
    ) -> Result<(), Rejection> {
        let mut grants = Vec::from_iter(witness.iter().filter(|event| event.grant().is_some()));
        grants.sort_by_key(|grant| grant.completion());
        let [first, second] = grants[..] else {
            return Err(Rejection::UnknownShape);
        };
        let both_granted = second.completion().ok_or(Rejection::WrongEvents)?;
        require(first.resource == second.resource, Rejection::DifferentResources)?;

        let is_same_client = self.holder(first).process == self.holder(second).process;
        let renews_first = second.f == "renew" && first.token() == second.token();
        require(!is_same_client && !renews_first, Rejection::SameHolder)?;

        let is_about_lease = *kind == Kind::LeaseOverlap;
        require(first.lease_ms().is_some() == is_about_lease, Rejection::LeaseMismatch)?;

        self.verify_held(first, both_granted)?;
        self.verify_held(second, both_granted)?;
        for grant in [first, second] {
            require(!self.may_be_revoked(grant, second.end_ns()), Rejection::MayHaveExpired)?;
            require(!self.may_have_expired(grant, second.end_ns()), Rejection::MayHaveExpired)?;
        }
        Ok(())
    }

    /// Verifies that a client believed in its lease after every grant of its token must have expired.
    pub(super) fn verify_overclaimed(&self, event: &Event<'_>) -> Result<(), Rejection> {
        let belief = belief_in(event).ok_or(Rejection::NoBelief)?;
        let mut grants = self.events_of_token(event);
        grants.retain(|other| {
            matches!(other.f, "acquire" | "renew")
                && other.position < belief.formed_at
                && other.outcome() != Some(Outcome::Fail)
        });
        require(!grants.is_empty(), Rejection::NoLease)?;
        for grant in &grants {
            let lease_ms = grant.lease_ms().ok_or(Rejection::MayBeValid)?;
            let expiry_ns = self.guarantees.latest_expiry_ns(self.latest_start_ns(grant), lease_ms);
            require(expiry_ns < belief.valid_at_ns, Rejection::MayBeValid)?;
        }
        Ok(())
    }

    /// Returns whether `acquire` gave the lock to another client after the grant that `renewal` renews.
    pub(super) fn is_superseded(&self, acquire: &Event<'_>, renewal: &Event<'_>) -> bool {
        let holder = self.holder(renewal);
        let is_by_another = acquire.process() != holder.process
            && acquire.process() != renewal.process()
            && !self.may_continue(acquire.process(), holder.process, holder.since);
        let follows_own_acquire = self
            .last_acquire_before(renewal)
            .is_some_and(|own| own.completion() < Some(acquire.position));
        acquire.f == "acquire"
            && has_other_token(acquire, renewal)
            && is_by_another
            && follows_own_acquire
    }

    /// Returns whether `process` may be the client of `other`, reconnected after position `after`.
    pub(super) fn may_continue(&self, process: Process, other: Process, after: Position) -> bool {
        let mut invocations = self.history.calls().iter().map(|call| call.invocation());
        let Some(start) = invocations.find(|&at| self.history.op(at).process() == process) else {
            return false;
        };
        self.disconnections_of(other).any(|at| {
            let end = self.history.call_at(at).and_then(|call| call.completion());
            at > after && end.is_some_and(|end| end < start)
        })
    }

    /// Returns the positions of the operations in which a process lost its connection.
    fn disconnections_of(&self, process: Process) -> impl Iterator<Item = Position> {
        self.disconnected.iter().filter(move |&&(other, _)| other == process).map(|&(_, at)| at)
    }

    /// Returns the holder of a grant. A renewal acts on behalf of the token's last acquirer, unless the
    /// renewer may be that client reconnected.
    fn holder(&self, grant: &Event<'_>) -> Holder {
        let as_holder = |event: &Event<'_>| Holder {
            process: event.process(),
            since: event.completion().unwrap_or(Position::FIRST),
        };
        if grant.f == "renew"
            && let Some(acquire) = self.last_acquire_before(grant)
        {
            let acquirer = as_holder(&acquire);
            if !self.may_continue(grant.process(), acquirer.process, acquirer.since) {
                return acquirer;
            }
        }
        as_holder(grant)
    }

    /// Returns the last acquire of an event's token that succeeded before the event began.
    fn last_acquire_before(&self, event: &Event<'_>) -> Option<Event<'_>> {
        let mut acquires = self.events_of_token(event);
        acquires.retain(|other| {
            other.f == "acquire"
                && other.grant().is_some()
                && other.completion() < Some(event.position)
        });
        acquires.into_iter().max_by_key(Event::completion)
    }

    /// Verifies that no client can have ended a grant before position `until`.
    fn verify_held(&self, grant: &Event<'_>, until: Position) -> Result<(), Rejection> {
        let granted = grant.completion().ok_or(Rejection::WrongEvents)?;
        let holder = self.holder(grant);
        let is_renewal = grant.f == "renew";

        for event in self.events_of_token(grant) {
            let is_later = event.position > granted;
            let may_be_delayed = event.outcome() == Some(Outcome::Info);
            let races_renewal = is_renewal && event.completion() > Some(grant.position);
            let may_follow =
                event.position < until && (is_later || may_be_delayed || races_renewal);
            require(!(may_follow && self.gives_up(&event, grant)), Rejection::Released)?;
        }

        // A renewal may have taken effect as soon as it was invoked.
        let held_from = if is_renewal { grant.position } else { granted };
        let is_reacquired = self.acquires(grant.resource).iter().any(|acquire| {
            acquire.process() == holder.process
                && has_other_token(acquire, grant)
                && acquire.completion() > Some(held_from)
                && acquire.position < until
        });
        require(!is_reacquired, Rejection::Reacquired)?;

        // A lock without a lease lasts as long as its session.
        let disconnects =
            |process, after| self.disconnections_of(process).any(|at| after < at && at < until);
        let is_disconnected =
            disconnects(holder.process, holder.since) || disconnects(grant.process(), granted);
        require(grant.lease_ms().is_some() || !is_disconnected, Rejection::Disconnected)
    }

    /// Returns whether an operation with the token of a grant may end the grant, or tell that it has ended.
    fn gives_up(&self, event: &Event<'_>, grant: &Event<'_>) -> bool {
        match event.f {
            "release" => event.outcome() != Some(Outcome::Fail),
            // A lease runs its course whether or not it is renewed.
            "renew" if grant.lease_ms().is_none() => {
                !event.happened() && !self.has_only_other_tokens(event.process(), grant)
            }
            _ => false,
        }
    }

    /// Returns whether a process has acquired the lock of a grant, but never with the grant's token.
    fn has_only_other_tokens(&self, process: Process, grant: &Event<'_>) -> bool {
        let mut own = self.acquires(grant.resource);
        own.retain(|acquire| acquire.process() == process && acquire.token().is_some());
        !own.is_empty() && own.iter().all(|acquire| has_other_token(acquire, grant))
    }

    /// Returns whether the store's log has a revocation that may have hit a grant by some time.
    fn may_be_revoked(&self, grant: &Event<'_>, by_ns: u64) -> bool {
        self.events_of_token(grant).iter().any(|event| match event.log {
            Some(LogEvent::Ended { revoked: true, at: Some(at), .. })
                if self.history.is_timed() =>
            {
                grant.begin_ns() <= at.latest_ns() && at.earliest_ns() <= by_ns
            }
            Some(LogEvent::Ended { revoked, .. }) => revoked,
            _ => false,
        })
    }

    /// Returns whether the lease of a grant may have run out by some time.
    fn may_have_expired(&self, grant: &Event<'_>, by_ns: u64) -> bool {
        if let Some(lease_ms) = grant.lease_ms() {
            return self.guarantees.earliest_expiry_ns(grant.begin_ns(), lease_ms) <= by_ns;
        }
        // The renewal of a lease that omits its length guarantees no additional time.
        grant.f == "renew"
            && self.events_of_token(grant).iter().any(|other| other.lease_ms().is_some())
    }

    /// Returns the latest time at which the lease of a grant can have begun: when the store logged the
    /// grant, or else when the client was answered.
    fn latest_start_ns(&self, grant: &Event<'_>) -> u64 {
        let mut logged_ns = None;
        for event in self.events_of_token(grant) {
            if let Some(LogEvent::Granted { at: Some(at), .. }) = event.log
                && grant.begin_ns() <= at.latest_ns()
                && at.earliest_ns() <= grant.end_ns()
            {
                logged_ns = logged_ns.max(Some(at.latest_ns()));
            }
        }
        logged_ns.unwrap_or(u64::MAX).min(grant.end_ns())
    }
}

fn has_other_token(acquire: &Event<'_>, grant: &Event<'_>) -> bool {
    acquire.token().is_some() && acquire.token() != grant.token()
}

/// Returns the belief that a grant or a fenced write records, if it records one.
fn belief_in(event: &Event<'_>) -> Option<Belief> {
    if let Some(grant) = event.grant() {
        return Some(Belief { formed_at: event.completion()?, valid_at_ns: grant.valid_until_ns? });
    }
    if event.f != "fenced-write" || !FencedWrite::parse(event.request()?)?.believed_valid {
        return None;
    }
    Some(Belief { formed_at: event.position, valid_at_ns: event.begin_ns() })
}
