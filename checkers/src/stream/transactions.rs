//! The rules between transactions: a replaced producer cannot commit, and dependencies form no cycle.
//!
//! A transaction follows the writer of each record that it polls (`wr`). From repeatable read and snapshot isolation
//! up, it also follows the writers of lower offsets in the partitions to which it sends (`ww`).

use deposed_history::{Call, History, Outcome, Position, ValueRef};
use rustc_hash::FxHashMap;

use super::findings::Findings;
use super::operations::{Operations, RecordId, Txn, TxnId};
use super::records::Records;
use super::violation::{Dependency, Sighting, Violation};
use crate::Consistency;
use crate::graph::{Edge, Graph, Node, Relation, Relations};

pub(super) fn check<'h>(
    records: &Records<'_, 'h>,
    level: Consistency,
    findings: &mut Findings<'h>,
) {
    for Replacement { former, successor, end } in replacements(records.operations) {
        if let Some(begin) = records.committed(former, level) {
            findings.add(Violation::ReplacedProducer { begin, successor, end: end.invocation() });
        }
    }
    if level.allows_dirty_reads() {
        return;
    }
    let orders_writes = [Consistency::RepeatableRead, Consistency::SnapshotIsolation]
        .into_iter()
        .any(|weakest| level.implies(weakest));
    let graph = dependency_graph(records, orders_writes);
    let cycle = graph.short_cycle(Relations::WW).or_else(|| graph.short_cycle(Relations::FLOW));
    let dependencies = cycle.and_then(|cycle| {
        cycle.into_iter().map(|edge| dependency(records, edge)).collect::<Option<Vec<_>>>()
    });
    if let Some(dependencies) = dependencies {
        findings.add(Violation::Cycle(dependencies));
    }
}

/// Returns each `end` that was invoked after a successor had taken over the identity of its producer, whatever
/// became of it. A history that is not one of a stream has none.
pub fn late_commits(history: &History) -> Vec<Call> {
    let Ok(operations) = Operations::decode(history) else { return Vec::new() };
    replacements(&operations).into_iter().map(|replacement| replacement.end).collect()
}

/// An open transaction, the `begin` that then took over its identity, and the `end` that came too late.
struct Replacement<'a, 'h> {
    former: &'a Txn<'h>,
    successor: Position,
    end: Call,
}

fn replacements<'a, 'h>(operations: &'a Operations<'h>) -> Vec<Replacement<'a, 'h>> {
    let mut by_producer = FxHashMap::<ValueRef<'_>, Vec<&Txn<'_>>>::default();
    for txn in operations.txns.iter().filter(|txn| txn.call.outcome() == Outcome::Ok) {
        if let Some(producer) = txn.producer {
            by_producer.entry(producer).or_default().push(txn);
        }
    }
    let mut replacements = Vec::new();
    for txns in by_producer.values() {
        for &former in txns {
            let Some(end) = former.commit else { continue };
            let opened = former.call.last_event();
            let later = &txns[txns.partition_point(|txn| txn.call.invocation() < opened)..];
            let successor = later
                .iter()
                .take_while(|txn| txn.call.invocation() < end.invocation())
                .find(|txn| txn.call.last_event() < end.invocation());
            if let Some(successor) = successor {
                replacements.push(Replacement {
                    former,
                    successor: successor.call.invocation(),
                    end,
                });
            }
        }
    }
    replacements.sort_by_key(|replacement| replacement.end.invocation());
    replacements
}

fn dependency_graph(records: &Records<'_, '_>, orders_writes: bool) -> Graph {
    let operations = records.operations;
    let mut graph = Graph::new(operations.txns.len());
    let mut add_edge = |from: TxnId, to: TxnId, relation| {
        if from != to {
            graph.add_edge(Node::new(from.index()), Node::new(to.index()), relation);
        }
    };
    // Nothing depends on a transaction that only polls.
    for (reader, txn) in operations.txns.iter_enumerated().filter(|(_, txn)| !txn.sends.is_empty())
    {
        let polled = &operations.deliveries[txn.deliveries.clone()];
        for id in polled.iter().filter_map(|delivery| records.id_of(delivery.record)) {
            add_edge(records.txn_of(id), reader, Relation::Wr);
        }
    }
    for partition in records.partitions.values().filter(|_| orders_writes) {
        let offset = |&id: &RecordId| Some((committed_place(records, id)?.offset, id));
        let mut order = Vec::from_iter(partition.records.iter().filter_map(offset));
        order.sort_unstable();
        for (&(lower, earlier), &(higher, later)) in order.iter().zip(order.iter().skip(1)) {
            if lower < higher {
                add_edge(records.txn_of(earlier), records.txn_of(later), Relation::Ww);
            }
        }
    }
    graph
}

fn committed_place<'h>(records: &Records<'_, 'h>, id: RecordId) -> Option<Sighting<'h>> {
    let life = &records.lives[id];
    life.place.filter(|_| !life.is_lost && records.writer(id).outcome() != Outcome::Fail)
}

/// Finds the records behind an edge of the graph.
fn dependency<'h>(records: &Records<'_, 'h>, edge: Edge) -> Option<Dependency<'h>> {
    let operations = records.operations;
    let from = &operations.txns[TxnId::new(edge.from.index())];
    let to = &operations.txns[TxnId::new(edge.to.index())];
    let writer = from.call.invocation();
    if edge.relation == Relation::Wr {
        let is_of_writer = |delivery: &&Sighting<'h>| {
            records.id_of(delivery.record).is_some_and(|id| from.sends.contains(&id.index()))
        };
        let delivery = *operations.deliveries[to.deliveries.clone()].iter().find(is_of_writer)?;
        return Some(Dependency::WriteRead { writer, delivery });
    }
    let places = |txn: &Txn<'h>| {
        txn.sends.clone().filter_map(|index| committed_place(records, RecordId::new(index)))
    };
    for lower in places(from) {
        let follows = |other: &Sighting<'h>| {
            other.record.partition == lower.record.partition && other.offset > lower.offset
        };
        if let Some(higher) = places(to).find(follows) {
            let writers = [writer, to.call.invocation()];
            return Some(Dependency::WriteWrite { writers, records: [lower, higher] });
        }
    }
    None
}
