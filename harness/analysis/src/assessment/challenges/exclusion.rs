//! The challenges of the guarantees that one party acts at a time: one lock holder, one leader, and
//! no write under a superseded token.

use std::collections::BTreeMap;

use deposed_core::{Answer, Function};
use deposed_history::ValueRef;

use super::accesses::{Access, Accesses};
use super::data::local_writers_go_on;
use super::window::{Challenged, FaultWindow, SPARED_LEADER, State, require};
use crate::{Interval, Timeline, reply_field, split};

/// The time from the grant of a lock until its holder gave it up. Times are in nanoseconds.
pub(super) struct Hold<'a> {
    grant: &'a Access<'a>,
    /// `None` for a lock that does not expire.
    lease: Option<u64>,
    /// The requests to renew it, whatever became of them.
    renewals: Vec<&'a Access<'a>>,
    /// The start of the first request to release it.
    released: u64,
}

impl Hold<'_> {
    /// Returns whether it was certainly held when a fault struck, and its holder wanted to keep it
    /// for as long as the fault lasted.
    fn spans(&self, Interval { from, to }: Interval) -> bool {
        if self.grant.time.to > from || self.released < to {
            return false;
        }
        let Some(lease) = self.lease else { return true };
        let renewals = || self.renewals.iter().copied();
        let granted = renewals().chain([self.grant]).filter(|request| request.succeeded());
        let starts = granted.map(|request| request.time.from).filter(|&start| start <= from);
        let expiry = starts.max().unwrap_or(0).saturating_add(lease);
        let is_renewed = renewals().any(|renewal| (from..=to).contains(&renewal.time.from));
        expiry > from && (expiry > to || is_renewed)
    }
}

/// Returns the holds of all locks.
pub(super) fn holds<'a>(accesses: &Accesses<'a>) -> Vec<Hold<'a>> {
    let history = accesses.history;
    let mut holds = Vec::new();
    let mut by_token = BTreeMap::new();
    for &access in &accesses.all {
        let granted = |name| reply_field(history, &access.call, name).and_then(ValueRef::as_int);
        let sent = || split(history, access.call.invocation()).1.as_map()?.get("token")?.as_int();
        if access.function == Some(Function::Acquire) && access.succeeded() {
            by_token.insert((access.key, granted("token")), holds.len());
            let lease = granted("lease_ms").map(|ms| ms.unsigned_abs().saturating_mul(1_000_000));
            holds.push(Hold { grant: access, lease, renewals: Vec::new(), released: u64::MAX });
        } else if let Some(&index) = by_token.get(&(access.key, sent())) {
            let hold = &mut holds[index];
            match access.function {
                Some(Function::Renew) => hold.renewals.push(access),
                Some(Function::Release) => hold.released = hold.released.min(access.time.from),
                _ => {}
            }
        }
    }
    holds
}

/// Locks are challenged if one was held and renewed throughout a fault of the leader, and another
/// client asked for it as soon as that leader was back.
pub(super) fn locks(
    accesses: &Accesses<'_>,
    holds: &[Hold<'_>],
    window: &FaultWindow<'_>,
) -> Challenged {
    let answered = accesses.pending_in(Interval { from: window.back(), to: window.end });
    let mut requests = answered.filter(|request| {
        request.function == Some(Function::Acquire) && request.answer != Answer::Unserved
    });
    if window.fault.is_none() {
        let missing = "fewer than two requests for a lock were answered";
        return require(requests.nth(1).is_some(), missing);
    }
    require(!window.spared_leader, SPARED_LEADER)?;
    let mut held = Vec::from_iter(holds.iter().filter(|hold| hold.spans(window.extent())));
    require(!held.is_empty(), "no client kept a lock from its beginning to its end")?;
    // A leader that keeps its memory can only be wrong about a lease that may have run out.
    if matches!(window.state, State::CutOff | State::Paused) {
        held.retain(|hold| hold.lease.unwrap_or(0) < window.during.length());
        require(!held.is_empty(), "it was shorter than the lease of a lock")?;
    }
    let is_rival = |request: &Access<'_>| held.iter().any(|hold| hold.grant.key == request.key);
    require(requests.any(is_rival), "nobody asked for a held lock right after it")
}

/// Fencing is challenged by a write with a superseded token during a fault or right after it.
/// `stale_writes` are the times of such writes.
pub(super) fn fencing(stale_writes: &[Interval], window: &FaultWindow<'_>) -> Challenged {
    let is_challenge = stale_writes.iter().any(|write| write.overlaps(window.and_after()));
    require(is_challenge, "no write with a superseded token was seen to reach the resource")
}

/// Leadership is challenged if clients wrote through a successor while a fault held the old leader,
/// and others still sent their writes to the old one.
pub(super) fn one_leader(
    accesses: &Accesses<'_>,
    timeline: &Timeline,
    window: &FaultWindow<'_>,
) -> Challenged {
    if window.fault.is_none() {
        return Ok(());
    }
    require(timeline.polled, "no leader was observed")?;
    require(!window.spared_leader, SPARED_LEADER)?;
    let mut failovers = Vec::from_iter(timeline.failovers.iter().filter(|failover| {
        window.hits(&failover.change.from.node)
            && window.and_after().distance(failover.change.time) == 0
    }));
    require(!failovers.is_empty(), "no failover was seen")?;
    failovers.retain(|failover| failover.tested_old_leader());
    let missing = "no client wrote through a new leader while a fault held the old one";
    require(!failovers.is_empty(), missing)?;
    let asks_old_leader = |write: &Access<'_>| {
        let mut changes = failovers.iter().map(|failover| &failover.change);
        !write.is_read()
            && changes.any(|change| {
                (write.entered_at == change.from.node || accesses.is_only_way(write, window))
                    && write.time.from >= change.earliest
            })
            && accesses.reached(write, window)
    };
    let is_asked = accesses.pending_in(window.and_after()).any(asks_old_leader);
    require(is_asked, "no write reached the old leader after it was replaced")?;
    local_writers_go_on(accesses, window)
}
