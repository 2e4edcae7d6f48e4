//! The eighth law: whatever can hold has been seen to break.
//!
//! A recording cannot expose a workload that never asks the right question. So the real workloads run against a
//! simulated store, whose one defect is blunt: it misbehaves at every fault of some kind. For the guarantees of
//! workloads, the run is [`simulated`] too. Those of every run, and the duties of a checkpoint, need a [`lab`].

#![cfg(test)]

mod lab;
mod simulated;
#[path = "../../core/tests/simulator/mod.rs"]
mod simulator;
mod store;
mod streams;
mod transactions;

use deposed_analysis::validation::EntryResult;
use deposed_checkers::{Consistency, Guarantee, Guarantees, Verdict};
use deposed_core::scenario::Duty;
use deposed_core::{FaultFamily, Workload};
use deposed_workloads::workloads;
use serde_json::json;
use strum::VariantNames;

use self::lab::LabRun;
use self::simulated::SimulatedRun;
use self::store::Defect;
use self::transactions::Reads;

const SEEDS: std::ops::Range<u64> = 0..3;

fn declaring(assignment: &str) -> Guarantees {
    let mut declared = Guarantees::default();
    declared.apply(assignment).unwrap();
    declared
}

/// Returns the workloads that are meant to test a guarantee, and need no second system beside the store.
fn workloads_for(guarantee: Guarantee, declared: &Guarantees) -> Vec<Box<dyn Workload>> {
    let mut all = workloads();
    all.retain(|workload| {
        workload.guarantees(declared).contains(&guarantee) && !workload.needs_audit_log()
    });
    all
}

fn runs(
    guarantee: Guarantee,
    declared: &Guarantees,
    defect: Defect,
    seed: u64,
) -> impl Iterator<Item = SimulatedRun> {
    workloads_for(guarantee, declared)
        .into_iter()
        .map(move |workload| SimulatedRun::new(workload, Some(defect), seed))
}

/// Returns the guarantees that some workload exists to test, and those of every run.
fn guarantees() -> (Vec<Guarantee>, Vec<Guarantee>) {
    let all = Guarantee::ALL.into_iter().filter(|&guarantee| guarantee != Guarantee::Other);
    all.partition(|&guarantee| !workloads_for(guarantee, &declaring("fifo=true")).is_empty())
}

/// Makes a few runs at a time, since they mostly wait, and fails if any does.
fn check_each<T: Sync>(rows: &[T], check: impl Fn(&T) + Sync) {
    std::thread::scope(|scope| {
        for share in rows.chunks(rows.len().div_ceil(3)) {
            scope.spawn(|| share.iter().for_each(&check));
        }
    });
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
        Guarantee::Convergence => Defect::Diverges,
        Guarantee::Damage => Defect::ServesDamage,
        Guarantee::Recovery => Defect::RefusesWrites,
        Guarantee::Progress => Defect::NeedsEveryNode,
        Guarantee::NoCrash => Defect::Exits,
        other => panic!("{other:?} needs a defect"),
    }
}

/// Returns a defect that fails a duty, a workload that has the duty, and the guarantee that is then at stake.
fn defect_of_duty(name: &str) -> (Defect, &'static str, Guarantee) {
    use Guarantee::{Convergence, NoCrash, Progress, Recovery};
    match name {
        "run" => (Defect::Exits, "set", NoCrash),
        "ready" => (Defect::StaysUnready, "set", Recovery),
        "read" => (Defect::RefusesReads, "set", Recovery),
        "write" => (Defect::RefusesWrites, "set", Recovery),
        "perform" => (Defect::RefusesCas, "register", Recovery),
        "write-steadily" => (Defect::RefusesSomeWrites, "set", Recovery),
        "deliver" => (Defect::PollsNothing, "stream", Recovery),
        "grant" => (Defect::KeepsLocks, "lock", Recovery),
        "give-position" => (Defect::HidesPosition, "set", Recovery),
        "catch-up" => (Defect::StaysBehind, "set", Progress),
        "agree" => (Defect::Diverges, "set", Convergence),
        "read-back" => (Defect::RefusesFirstKey, "list-append", Recovery),
        other => panic!("the duty `{other}` needs a defect"),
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
    let mut missed = Vec::new();
    for guarantee in guarantees().0 {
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

#[test]
fn every_level_of_reads_has_a_defect_that_is_convicted_and_keeps_the_next_weaker() {
    let at = |level| declaring(&format!("linearizable_reads={level}"));
    for (level, defect, kept, convicting) in [
        ("true", Defect::SpreadsWritesSlowly, "regular", &["register"][..]),
        (
            "regular",
            Defect::ReadsOldCopy,
            "false",
            &["register", "set", "overwrite", "lease-reads"],
        ),
    ] {
        let declared = &at(level);
        for run in SEEDS.flat_map(|seed| runs(Guarantee::LinearizableReads, declared, defect, seed))
        {
            let name = run.workload.name();
            let is_convicted = run.broken(declared).contains_key(&Guarantee::LinearizableReads);
            assert!(is_convicted || !convicting.contains(&name), "{name} misses {defect:?}");
            assert_eq!(run.broken(&at(kept)), [].into(), "{name} under {defect:?}");
        }
    }
}

#[test]
fn an_index_that_keeps_removed_rows_is_convicted() {
    let declared = &declaring("consistency=snapshot-isolation");
    let mut runs =
        runs(Guarantee::Isolation, declared, Defect::Isolation(Reads::WithRemovedRows), 0);
    assert!(runs.any(|run| run.broken(declared).contains_key(&Guarantee::Isolation)));
}

#[test]
fn every_guarantee_of_every_run_has_a_defect_that_is_convicted() {
    check_each(&guarantees().1, |&guarantee| {
        let run = LabRun::new(defect_of(guarantee), "--workload set");
        assert!(
            run.violates(guarantee) || run.is_in_doubt_by_load(guarantee),
            "{guarantee:?}:\n{}",
            run.output
        );
    });
}

/// The clients get through as soon as the node listens, which is before its restart is known to be over.
#[test]
fn a_store_that_needs_every_node_makes_no_progress_under_kills() {
    let run = LabRun::with_strike(
        Defect::NeedsEveryNode,
        (FaultFamily::Crash, json!([{ "inject": "kill:n1" }])),
        "--workload set",
    );
    // This also shows that the harmless faults of the other runs are just that.
    assert_eq!(run.verdict, Verdict::Valid, "{}", run.output);
    let why = Some("the other nodes served no write while it lasted".into());
    assert!(
        run.row(Guarantee::Progress).contains(&EntryResult::NotChallenged { why }),
        "{}",
        run.output
    );
}

/// A store that still serves in part is in doubt, and any other is convicted.
#[test]
fn every_duty_has_a_defect_that_fails_it() {
    check_each(Duty::VARIANTS, |name| {
        let (defect, workload, guarantee) = defect_of_duty(name);
        let run = LabRun::new(defect, &format!("--workload {workload}"));
        let failed = run.failed_duties.iter().find(|duty| json!(duty)["to"] == *name);
        let duty = failed.unwrap_or_else(|| panic!("`{name}` was not failed:\n{}", run.output));
        let has_gap = run.summary.unjudged.iter().any(|gap| gap.duty.as_deref() == Some(duty));
        let is_in_doubt = duty.is_partial() && has_gap || run.is_in_doubt_by_load(guarantee);
        assert!(run.violates(guarantee) || is_in_doubt, "{name}:\n{}", run.output);
    });
}

#[test]
#[ignore = "real runs, which `.ci/soak` makes"]
fn the_defects_of_workloads_and_levels_are_convicted_in_a_lab_too() {
    let of_guarantee = |guarantee| {
        (guarantee, format!("fifo={}", guarantee == Guarantee::Fifo), defect_of(guarantee))
    };
    let of_level = |level| {
        (
            Guarantee::Isolation,
            format!("consistency={level}"),
            Defect::Isolation(defect_of_level(level).0),
        )
    };
    let rows = guarantees().0.into_iter().map(of_guarantee).chain(Consistency::ALL.map(of_level));
    check_each(&Vec::from_iter(rows), |(guarantee, setting, defect)| {
        let declared = &declaring(setting);
        let mut runs = runs(*guarantee, declared, *defect, 0);
        let convicting = runs.find(|run| run.broken(declared).contains_key(guarantee)).unwrap();
        let run = LabRun::new(
            *defect,
            &format!("--workload {} --guarantee {setting}", convicting.workload.name()),
        );
        assert!(run.violates(*guarantee), "{defect:?} at {setting}:\n{}", run.output);
    });
}
