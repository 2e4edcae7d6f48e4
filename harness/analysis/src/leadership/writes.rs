//! The writes that the store acknowledged, and the nodes that they went through.

use deposed_core::Function;
use deposed_history::{Call, Effect, Failover, History, Injection, Server, ValueRef};

use crate::{Interval, is_progress, is_write, split};

/// A write that made progress.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AcknowledgedWrite<'h> {
    pub(crate) call: Call,
    pub(crate) time: Interval,
    /// The primary that the reply names, if it names one.
    pub(crate) primary: Option<Server<'h>>,
    /// That primary, or else the client's node.
    pub(crate) node: &'h str,
    /// Whether it only extends a lease, which a leader may do without its peers.
    pub(crate) is_renewal: bool,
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
    split(history, call.invocation())
        .0
        .map(|key| key.as_str().map_or_else(|| key.to_string(), Into::into))
}

fn last_partition<'h>(history: &'h History, call: &Call) -> Option<&'h str> {
    let request = history.op(call.invocation()).value();
    let steps = match Function::of(history, call) {
        Some(Function::Begin | Function::End) => request.as_pair()?.1,
        _ => request,
    };
    let steps = steps.as_list()?.iter().filter_map(ValueRef::as_list);
    let mut sends = steps.filter(|step| step.get(0).and_then(ValueRef::as_str) == Some("send"));
    sends.next_back()?.get(1)?.as_str()
}

/// Returns the acknowledged writes in order of invocation.
pub(crate) fn acknowledged_writes(history: &History) -> Vec<AcknowledgedWrite<'_>> {
    let write = |call: &Call| {
        let primary = Server::of(history.op(call.completion()?)).filter(|server| server.leader);
        let node = primary.map(|primary| primary.node).or(history.op(call.invocation()).node());
        let time = Interval::of_operation(history, call);
        let node = node.unwrap_or_default();
        let is_renewal = Function::of(history, call) == Some(Function::Renew);
        Some(AcknowledgedWrite {
            call: *call,
            time,
            primary,
            node,
            is_renewal,
            partition: last_partition(history, call),
        })
    };
    let calls = history.calls().iter();
    calls
        .filter(|call| is_progress(history, call) && is_write(history, call))
        .filter_map(write)
        .collect()
}

/// Counts the writes that the new leader acknowledged while a proven fault still held the old one.
///
/// A reply that names no primary counts if its client belongs to another node than the old leader,
/// and it was invoked when the takeover may have happened.
pub(crate) fn writes_through_successor(
    change: &Failover,
    faults: &[Injection],
    writes: &[AcknowledgedWrite<'_>],
    groups: &[Option<&str>],
) -> u64 {
    let on_old_leader = faults.iter().filter(|fault| {
        fault.effect() == Effect::Proven
            && fault.nodes.contains(&change.from.node)
            && fault.begin.time <= change.time
    });
    let held = on_old_leader.filter_map(|fault| {
        Some(Interval { from: fault.applied?.time, to: fault.heal.map_or(u64::MAX, |at| at.time) })
    });
    let count = |held: Interval| {
        let first = writes.partition_point(|write| write.time.from < held.from);
        let during = writes[first..].iter().take_while(|write| write.time.from <= held.to);
        let through_successor = |write: &&AcknowledgedWrite<'_>| match write.primary {
            Some(primary) => primary.node == change.to.node && write.time.to >= change.earliest,
            None => write.node != change.from.node && write.time.from >= change.earliest,
        };
        let during = during.filter(|write| write.may_belong_to(change.to.group.as_deref(), groups));
        during.filter(|write| write.time.to <= held.to).filter(through_successor).count() as u64
    };
    held.filter(|held| held.to >= change.earliest).map(count).max().unwrap_or(0)
}
