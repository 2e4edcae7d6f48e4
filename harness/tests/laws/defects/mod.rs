//! Whatever a workload can call held, it has been seen to break.
//!
//! A recording cannot expose a workload that never asks the right question. So the real workloads run against a
//! simulated store, whose one defect is blunt: it misbehaves throughout a partition of its leader.

mod run;
#[path = "../../../core/tests/simulator/mod.rs"]
mod simulator;
mod store;
mod streams;
mod transactions;

use std::collections::BTreeSet;

use deposed_checkers::{Consistency, Guarantee, Guarantees};
use deposed_workloads::workloads;

use self::run::SimulatedRun;
use self::store::Defect;
use self::transactions::Reads;

const SEEDS: std::ops::Range<u64> = 0..3;

fn declaring(assignment: &str) -> Guarantees {
    let mut declared = Guarantees::default();
    declared.apply(assignment).unwrap();
    declared
}

/// Runs each workload that claims to test a guarantee, and needs no second system beside the store.
fn runs(
    guarantee: Guarantee,
    declared: &Guarantees,
    defect: Defect,
    seed: u64,
) -> impl Iterator<Item = SimulatedRun> {
    let able = workloads().into_iter().filter(move |workload| {
        workload.guarantees(declared).contains(&guarantee) && !workload.needs_audit_log()
    });
    able.map(move |workload| SimulatedRun::new(workload, Some(defect), seed))
}

fn defect_of(guarantee: Guarantee) -> Defect {
    match guarantee {
        Guarantee::Durability => Defect::DropsWrites,
        Guarantee::LinearizableReads => Defect::ReadsOldCopy,
        Guarantee::Linearizability => Defect::IgnoresPreconditions,
        Guarantee::Isolation => Defect::Isolation(Reads::Forked),
        Guarantee::WritesOnce | Guarantee::CounterBounds => Defect::RepeatsWrites,
        Guarantee::Fifo | Guarantee::LogOrder => Defect::InsertsAtFront,
        Guarantee::Integrity => Defect::InventsElements,
        Guarantee::ChangeEvents => Defect::DropsEvents,
        Guarantee::Delivery => Defect::SkipsRecords,
        Guarantee::MutualExclusion => Defect::ForgetsLocks,
        Guarantee::LeaseExpiry => Defect::EndsLeases,
        Guarantee::Fencing => Defect::AcceptsAnyToken,
        Guarantee::ZombieFencing => Defect::AcceptsAnyCommit,
        Guarantee::OneLeader => Defect::KeepsLeading,
        other => panic!("a workload tests {other:?}, which needs a defect"),
    }
}

/// Returns a way of reading that breaks a level, and a next weaker level that it keeps.
const fn defect_of_level(level: Consistency) -> (Reads, Option<Consistency>) {
    use Consistency::*;
    match level {
        ReadUncommitted => (Reads::WithoutOwnWrites, None),
        ReadCommitted => (Reads::WithAbortedWrites, Some(ReadUncommitted)),
        CursorStability => (Reads::StaleUntilWritten, Some(ReadCommitted)),
        MonotonicAtomicView => (Reads::EverOlder, Some(ReadCommitted)),
        ReadAtomic => (Reads::EverNewer, Some(MonotonicAtomicView)),
        ReadYourWrites | MonotonicReads => (Reads::StaleOnReplicas, Some(ReadCommitted)),
        Causal => (Reads::StaleOnReplicas, Some(ReadAtomic)),
        RepeatableRead => (Reads::Snapshot, Some(CursorStability)),
        SnapshotIsolation => (Reads::Forked, Some(ReadAtomic)),
        StrongSessionSnapshotIsolation => (Reads::StaleOnReplicas, Some(SnapshotIsolation)),
        StrongSnapshotIsolation => {
            (Reads::StaleButForSession, Some(StrongSessionSnapshotIsolation))
        }
        Serializable => (Reads::Snapshot, Some(SnapshotIsolation)),
        StrongSessionSerializable => (Reads::StaleOnReplicas, Some(Serializable)),
        StrictSerializable => (Reads::StaleButForSession, Some(StrongSessionSerializable)),
    }
}

#[test]
fn the_store_without_a_defect_breaks_nothing() {
    let mut wrong = Vec::new();
    for workload in workloads().into_iter().filter(|workload| !workload.needs_audit_log()) {
        let name = workload.name().to_owned();
        let broken = SimulatedRun::new(workload, None, 0).broken(&declaring("fifo=true"));
        wrong.extend(broken.iter().map(|found| format!("{name}: {found:?}")));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn every_guarantee_of_a_workload_has_a_defect_that_is_convicted() {
    let declared = &declaring("fifo=true");
    let tested =
        BTreeSet::from_iter(workloads().iter().flat_map(|workload| workload.guarantees(declared)));
    let mut missed = Vec::new();
    for guarantee in tested {
        for seed in SEEDS {
            let mut runs = runs(guarantee, declared, defect_of(guarantee), seed);
            if !runs.any(|run| run.broken(declared).contains_key(&guarantee)) {
                missed.push((guarantee, seed));
            }
        }
    }
    assert_eq!(missed, []);
}

#[test]
fn every_level_has_a_defect_that_is_convicted_and_keeps_the_next_weaker() {
    let at = |level: Consistency| declaring(&format!("consistency={level}"));
    let mut wrong = Vec::new();
    for level in Consistency::ALL {
        let (reads, kept) = defect_of_level(level);
        let declared = &at(level);
        for seed in SEEDS {
            let mut runs = runs(Guarantee::Isolation, declared, Defect::Isolation(reads), seed);
            let Some(run) =
                runs.find(|run| run.broken(declared).contains_key(&Guarantee::Isolation))
            else {
                wrong.push(format!("{level} is missed with seed {seed}"));
                continue;
            };
            let broken = kept.into_iter().flat_map(|kept| run.broken(&at(kept)));
            wrong.extend(
                broken.map(|found| format!("the defect of {level} breaks more: {found:?}")),
            );
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
