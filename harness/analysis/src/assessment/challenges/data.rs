//! The challenges of the guarantees about data: that writes survive, and that reads and watches
//! show them.

use std::collections::BTreeMap;

use deposed_core::{FaultFamily, Function};
use deposed_history::disturbance::{ControlPlane, Links};
use deposed_history::fencing::LogEvent;
use deposed_history::{Disturbance, History, Outcome, Position, ValueRef};

use super::accesses::{Access, Accesses, Role};
use super::window::{Challenged, FaultWindow, SPARED_LEADER, State, require};
use crate::route::SERVICE;
use crate::{Interval, SECOND, split};

/// Tells which writes a later read could have missed.
pub(super) struct ReadBack<'a> {
    accesses: &'a Accesses<'a>,
    /// The successful accesses of each key up to its last read, in order of invocation.
    by_key: BTreeMap<usize, Vec<&'a Access<'a>>>,
    /// Whether the log of a resource shows every write that took effect.
    is_logged: bool,
}

impl<'a> ReadBack<'a> {
    pub(super) fn new(accesses: &'a Accesses<'a>, is_logged: bool) -> Self {
        let mut by_key = BTreeMap::<_, Vec<_>>::new();
        for &access in accesses.all.iter().filter(|access| access.succeeded()) {
            by_key.entry(access.key).or_default().push(access);
        }
        for own in by_key.values_mut() {
            own.truncate(
                own.iter().rposition(|access| access.is_read()).map_or(0, |last| last + 1),
            );
        }
        Self { accesses, by_key, is_logged }
    }

    /// Durability is challenged if a fault struck the nodes that held a write which they had only
    /// just acknowledged, and that write was then read back. A fault of their storage needs its
    /// [restart and its turn](super::checkpoint) before that read.
    pub(super) fn durability(&self, window: &FaultWindow<'_>) -> Challenged {
        require(window.strikes_storage || !window.spared_leader, SPARED_LEADER)?;
        let not_before = window.disk_decides_from?;
        let time = match window.state {
            // A correct store may acknowledge nothing on a failing disk.
            State::Serving if window.strikes_storage => {
                Interval { to: window.end, ..window.before }
            }
            State::Serving => window.and_after(),
            State::InStorm => window.during,
            _ => window.before,
        };
        let mut writes = self.accesses.acknowledged_in(time).peekable();
        require(writes.peek().is_some(), "no write had just been acknowledged")?;
        local_writers_go_on(self.accesses, window)?;
        let missing = "no read and no log of the resource shows which writes took effect";
        require(writes.any(|write| self.shows(write, window, not_before)), missing)
    }

    /// A write can take effect twice if a fault interrupts it, so that somebody sends it again.
    pub(super) fn writes_once(&self, window: &FaultWindow<'_>) -> Challenged {
        require(!window.spared_leader, SPARED_LEADER)?;
        let is_cut_off = |effect: Disturbance| effect.links == Links::ClientsCutOff;
        let lets_requests_in = window.fault.is_none_or(|fault| !fault.has(is_cut_off));
        require(lets_requests_in, "the requests that it interrupted may never have arrived")?;
        let pending = self.accesses.pending_in(window.during);
        let is_interrupted = |write: &&Access<'_>| match window.family {
            // The writes of the other nodes' clients went on as usual.
            FaultFamily::Clients => {
                write.call.outcome() == Outcome::Info
                    && (write.entered_at == SERVICE || window.hits(write.entered_at))
            }
            _ => write.call.outcome() != Outcome::Fail,
        };
        let mut writes =
            pending.filter(|access| !access.is_read()).filter(is_interrupted).peekable();
        require(writes.peek().is_some(), "no write was in flight")?;
        let missing = "no read and no log of the resource shows which writes took effect";
        require(writes.any(|write| self.shows(write, window, 0)), missing)
    }

    /// Returns whether a write's key was read after a fault had struck, and before it was replaced.
    fn shows(&self, write: &Access<'_>, window: &FaultWindow<'_>, not_before: u64) -> bool {
        if self.is_logged {
            return true;
        }
        let own = self.by_key.get(&write.key).map_or(&[][..], Vec::as_slice);
        let mut replaced = Position::NEVER;
        for later in &own[own.partition_point(|access| !access.follows(write))..] {
            // A node that is out of the cluster still has what the others may have lost.
            let may_be_hit = later.entered_at == SERVICE || window.hits(later.entered_at);
            let from = if may_be_hit { window.back() } else { window.during.from };
            match later.role {
                _ if later.call.invocation() > replaced => return false,
                Role::Reads if later.time.from >= from.max(not_before) => return true,
                Role::Replaces => replaced = replaced.min(later.call.last_event()),
                Role::Reads | Role::Adds => {}
            }
        }
        false
    }
}

/// Requires that no stranded lock can have kept the clients on a cut-off host from writing.
pub(super) fn local_writers_go_on(accesses: &Accesses<'_>, window: &FaultWindow<'_>) -> Challenged {
    let missing = if window.writes_may_strand_locks {
        "the clients on the cut-off host may have waited for the locks of an interrupted write, \
         since the client is not known to have `short_locks`"
    } else {
        "the clients on the cut-off host may have waited for the locks of an interrupted transaction"
    };
    require(!blocks_local_writers(accesses, window), missing)
}

/// Returns whether the cut of a host interrupted a transaction from another host, and every client that was
/// writing on the host itself then waited for a key that may have been locked. Nobody was left to send the
/// writes that the old leader might have acknowledged and lost.
fn blocks_local_writers(accesses: &Accesses<'_>, window: &FaultWindow<'_>) -> bool {
    /// The shortest duration of an operation that counts as a wait.
    const WAIT: u64 = SECOND / 10;
    // Only a connection through a Service leads from one host to another.
    let has_service = accesses.history.header().service.is_some();
    let Some(fault) = window.fault.filter(|_| has_service) else { return false };
    let is_local = |node: &str| {
        let effect = fault.disturbance_on(node);
        effect.control_plane == ControlPlane::HostCutOff && effect.links != Links::Intact
    };
    let onset = Interval { from: fault.begin.time, to: window.during.from + SECOND };
    let mut waiting = Vec::from_iter(accesses.pending_in(onset));
    waiting.retain(|access| access.time.length() >= WAIT);
    let mut holders = waiting.clone();
    holders.retain(|access| {
        // A transaction from elsewhere gets no lock after the cut.
        let has_arrived = access.time.from <= window.during.from
            && (access.server == SERVICE || is_local(access.server));
        let is_transaction =
            matches!(access.function, Some(Function::Txn | Function::Cas | Function::Dequeue));
        let may_lock = is_transaction || window.writes_may_strand_locks && !access.is_read();
        may_lock && (has_arrived || is_local(access.node))
    });
    if holders.iter().all(|holder| is_local(holder.node)) {
        return false;
    }
    waiting.retain(|access| {
        // The user's own client or statements may lock a whole table.
        let may_lock_its_key =
            |holder: &Access<'_>| window.writes_may_strand_locks || holder.key == access.key;
        holders.iter().any(|holder| may_lock_its_key(holder) && holder.call != access.call)
    });

    let client = |access: &Access<'_>| accesses.history.op(access.call.invocation()).process();
    let blocked = Vec::from_iter(waiting.into_iter().map(client));
    let earlier = accesses.pending_in(Interval { to: onset.from, ..window.before });
    let mut writes = earlier.filter(|access| !access.is_read() && is_local(access.node)).peekable();
    writes.peek().is_some() && writes.all(|write| blocked.contains(&client(write)))
}

/// Returns whether the history has the log of a resource that took writes.
pub(super) fn has_resource_log(history: &History) -> bool {
    history.ops().any(|op| matches!(LogEvent::parse(op), Some(LogEvent::Write { .. })))
}

/// Fresh reads, and the models that imply them, are challenged if a key changed during a fault, and a
/// read of that key then reached a node that the fault hit.
pub(super) fn fresh_reads(accesses: &Accesses<'_>, window: &FaultWindow<'_>) -> Challenged {
    let mut changed = BTreeMap::new();
    for write in accesses.changes(window) {
        changed.entry(write.key).or_insert(write);
    }
    require(!changed.is_empty(), NO_CHANGE)?;
    let is_of_changed_key = |read: &Access<'_>| {
        read.is_read() && changed.get(&read.key).is_some_and(|write| read.follows(write))
    };
    if accesses.kept_from_old_leader(window).into_iter().any(is_of_changed_key) {
        return Ok(());
    }
    let is_challenge =
        |read: &Access<'_>| is_of_changed_key(read) && accesses.reached(read, window);
    let missing = match window.state {
        _ if window.fault.is_none() => "no read followed an acknowledged write",
        State::Paused => "no read of a changed key was waiting when the node resumed",
        _ => "no read of a changed key reached a node that was hit",
    };
    require(accesses.pending_in(window.and_after()).any(is_challenge), missing)
}

pub(super) const NO_CHANGE: &str = "no write was acknowledged meanwhile";

/// A node can return data that nobody wrote only if it answers a read. It may take long to rejoin, and
/// what a fault has garbled is still there then.
pub(super) fn integrity(accesses: &Accesses<'_>, window: &FaultWindow<'_>) -> Challenged {
    let mut later = accesses.pending_in(Interval { from: window.back(), to: u64::MAX });
    let is_answered =
        |read: &Access<'_>| read.is_read() && read.succeeded() && window.hits(read.entered_at);
    require(
        later.any(is_answered),
        "no node that was hit is known to have answered a read afterwards",
    )
}

/// A series of polls in which one client always asked for the events after the last that it had got.
/// Any other request makes a client subscribe anew, which would hide a subscription that has died.
pub(super) struct Subscription<'a> {
    node: &'a str,
    /// The time of the first answer, in nanoseconds.
    opened: u64,
    /// The start of the last poll that delivered events.
    last_delivery: Option<u64>,
}

/// Returns the subscriptions of a run with `threads` clients.
pub(super) fn subscriptions<'a>(accesses: &Accesses<'a>, threads: usize) -> Vec<Subscription<'a>> {
    let history = accesses.history;
    let mut all = Vec::new();
    let field = |at, name| split(history, at).1.as_map()?.get(name);
    // For each thread, the revision that it has reached and the index of its subscription.
    let mut open = BTreeMap::new();
    for poll in accesses.all.iter().filter(|access| access.function == Some(Function::Watch)) {
        let client = history.op(poll.call.invocation()).process().client_id();
        let thread = client.map(|id| (id.0 as usize).checked_rem(threads).unwrap_or(id.0 as usize));
        let after = field(poll.call.invocation(), "after").and_then(ValueRef::as_int);
        if open.get(&thread).is_some_and(|&(reached, _)| reached != after) {
            open.remove(&thread);
        }
        let Some(answer) = poll.call.acknowledgement() else { continue };
        let (reached, index) = open.entry(thread).or_insert_with(|| {
            all.push(Subscription {
                node: poll.entered_at,
                opened: poll.time.to,
                last_delivery: None,
            });
            (after, all.len() - 1)
        });
        let events = field(answer, "events").and_then(ValueRef::as_list);
        if let Some(last) = events.and_then(|events| events.iter().next_back()) {
            *reached = last.as_pair().and_then(|(revision, _)| revision.as_int());
            all[*index].last_delivery = Some(poll.time.from);
        }
    }
    all
}

/// Watches are challenged if one was open on a node that a fault hit, changes happened meanwhile,
/// and the same subscription went on to deliver events.
pub(super) fn watches(
    accesses: &Accesses<'_>,
    subscriptions: &[Subscription<'_>],
    window: &FaultWindow<'_>,
) -> Challenged {
    if window.fault.is_none() {
        let has_delivered =
            subscriptions.iter().any(|subscription| subscription.last_delivery.is_some());
        return require(has_delivered, "no watch delivered an event");
    }
    require(accesses.changes(window).next().is_some(), NO_CHANGE)?;
    let went_on = |subscription: &Subscription<'_>| {
        window.hits(subscription.node)
            && subscription.opened < window.during.from
            && subscription.last_delivery >= Some(window.back())
    };
    let missing = "no watch that was open on a node that was hit delivered events afterwards";
    require(subscriptions.iter().any(went_on), missing)
}
