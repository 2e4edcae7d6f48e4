//! The writes that the store acknowledged, and the nodes that they went through.

use deposed_core::Function;
use deposed_history::disturbance::Processes;
use deposed_history::{Call, Effect, Failover, History, Injection, Server};

use crate::orchestration::leak_free_until;
use crate::route::{SERVICE, presumed_server};
use crate::service::{may_be_local, steps};
use crate::{Interval, is_progress, is_write, split};

/// A write that made progress.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AcknowledgedWrite<'h> {
    pub(crate) call: Call,
    pub(crate) time: Interval,
    /// The primary that the reply names, if it names one.
    pub(crate) primary: Option<Server<'h>>,
    /// That primary, or else its [`presumed_server`].
    pub(crate) node: &'h str,
    /// Whether a leader [may acknowledge it without its peers](may_be_local).
    pub(crate) may_be_local: bool,
    /// The partition of its last send, whose leader the reply names, if it writes to a stream.
    partition: Option<&'h str>,
}

impl AcknowledgedWrite<'_> {
    /// Returns false if it is known to have gone to another of the store's `groups`. One node may lead several.
    pub(crate) fn may_belong_to(&self, group: Option<&str>, groups: &[Option<&str>]) -> bool {
        self.partition.is_none() || self.partition == group || !groups.contains(&self.partition)
    }

    /// Returns the key as text, if the history has keys.
    pub(crate) fn key(&self, history: &History) -> Option<String> {
        key_of(history, &self.call)
    }
}

pub(super) fn key_of(history: &History, call: &Call) -> Option<String> {
    let (key, _) = split(history, call.invocation());
    let key = key?;
    Some(key.as_str().map_or_else(|| key.to_string(), Into::into))
}

fn last_partition<'h>(history: &'h History, call: &Call) -> Option<&'h str> {
    let request = history.op(call.invocation()).value();
    let transaction = match Function::of(history, call) {
        Some(Function::Begin | Function::End) => {
            let (_producer, transaction) = request.as_pair()?;
            transaction
        }
        _ => request,
    };
    steps(transaction, "send").last()?.get(1)?.as_str()
}

/// Returns the acknowledged writes in order of invocation.
pub(crate) fn acknowledged_writes(history: &History) -> Vec<AcknowledgedWrite<'_>> {
    let mut writes = Vec::new();
    for call in history.calls() {
        let Some(completion) = call.completion() else { continue };
        if !is_progress(history, call) || !is_write(history, call) {
            continue;
        }
        let primary = Server::of(history.op(completion)).filter(|server| server.leader);
        let node = match primary {
            Some(primary) => primary.node,
            None => presumed_server(history, call.invocation()),
        };
        writes.push(AcknowledgedWrite {
            call: *call,
            time: Interval::of_operation(history, call),
            primary,
            node,
            may_be_local: may_be_local(history, call),
            partition: last_partition(history, call),
        });
    }
    writes
}

/// Counts the writes that the new leader acknowledged while a proven fault still held the old one. Of several such
/// faults, the one with the most writes counts.
pub(crate) fn writes_through_successor(
    change: &Failover,
    faults: &[Injection],
    writes: &[AcknowledgedWrite<'_>],
    groups: &[Option<&str>],
) -> u64 {
    let mut most = 0;
    for fault in faults {
        let Some(held) = old_leader_held(change, fault) else { continue };
        let effect = fault.disturbance_on(&change.from.node);
        let is_still = effect.is_absence() && effect.processes != Processes::Running;
        let first = writes.partition_point(|write| write.time.from < held.from);
        let begun = writes[first..].iter().take_while(|write| write.time.from <= held.to);
        let through_successor = begun.filter(|write| {
            write.time.to <= held.to
                && write.may_belong_to(change.to.group.as_deref(), groups)
                && went_through_successor(change, write, is_still)
        });
        most = most.max(through_successor.count() as u64);
    }
    most
}

/// Returns the time for which a fault was in effect, if it is proven and held the old leader during a failover.
fn old_leader_held(change: &Failover, fault: &Injection) -> Option<Interval> {
    let end = leak_free_until(fault).or(fault.heal.map(|heal| heal.time));
    let held = Interval { from: fault.applied?.time, to: end.unwrap_or(u64::MAX) };
    let hit_old_leader =
        fault.effect() == Effect::Proven && fault.nodes.contains(&change.from.node);
    let spans_takeover = fault.begin.time <= change.time && change.earliest <= held.to;
    (hit_old_leader && spans_takeover).then_some(held)
}

/// A reply that names no primary counts if its client belongs to another node than the old leader,
/// and it was invoked when the takeover may have happened.
fn went_through_successor(
    change: &Failover,
    write: &AcknowledgedWrite<'_>,
    is_still: bool,
) -> bool {
    match write.primary {
        Some(primary) => primary.node == change.to.node && write.time.to >= change.earliest,
        // Sessions outlast the move of a Service, so only the old leader's standstill shows who has served.
        None if write.node == SERVICE => is_still && write.time.from >= change.earliest,
        None => write.node != change.from.node && write.time.from >= change.earliest,
    }
}
