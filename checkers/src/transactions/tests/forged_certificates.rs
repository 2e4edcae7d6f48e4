//! Tests the verifier with forged certificates, such as a buggy search might produce.

use deposed_history::{History, Position, ValueRef};

use super::every_level::{self, OracleVerdicts};
use super::oracle::SmallHistory;
use super::{fuzz, level};
use crate::analysis::CHECKER_BUG;
use crate::random::Random;
use crate::transactions::dependencies::timing::OrderKind;
use crate::transactions::order::Isolation;
use crate::transactions::report::Report;
use crate::transactions::txns::Decoder;
use crate::transactions::verify::Workload;
use crate::transactions::witness::certificate::{
    Certificate, CommitEvidence, EdgeReason, FoundAnomalies, Proof, Step,
};
use crate::{Analysis, Budget, Verdict};

/// The analysis of a checker whose search returns `forgeries`.
fn analyze(
    small: &SmallHistory,
    history: &History,
    name: &str,
    forgeries: &[Certificate<'_>],
) -> Analysis {
    let txns = Decoder::new(history, workload(small).write(), |_, _, _| Some(())).txns;
    let mut found = FoundAnomalies::default();
    for Certificate { name, proof, commit_evidence } in forgeries {
        found.add(name, || proof.clone());
        for shown in found.shown.get_mut(name).into_iter().flat_map(|all| all.last_mut()) {
            shown.commit_evidence.clone_from(commit_evidence);
        }
    }
    let report = Report::new(history, "liar", level(name), workload(small));
    report.conclude(&txns, found, &Budget::unlimited()).analysis
}

const fn workload(small: &SmallHistory) -> Workload {
    if small.append { Workload::Append } else { Workload::Register }
}

/// A generator of random certificates.
struct Forger<'r> {
    random: &'r mut Random,
    invocations: Vec<Position>,
    values: i64,
}

impl Forger<'_> {
    fn below(&mut self, below: usize) -> usize {
        self.random.below(below as u64) as usize
    }

    fn txn(&mut self) -> Position {
        let at = self.below(self.invocations.len());
        self.invocations[at]
    }

    fn key(&mut self) -> ValueRef<'static> {
        ValueRef::Int(self.below(3) as i64)
    }

    fn value(&mut self) -> ValueRef<'static> {
        ValueRef::Int(1 + self.below(self.values as usize) as i64)
    }

    fn step(&mut self, from: Position, to: Position) -> Step<'static> {
        let key = self.key();
        let value = self.value();
        let because = match self.below(5) {
            0 => EdgeReason::RealTime,
            1 => EdgeReason::Process,
            2 => EdgeReason::ReadFrom { key, value },
            3 => EdgeReason::Missed { key, mop: self.below(3), after: value },
            _ => {
                let after = self.value();
                let reader = self.txn();
                let seen = self.below(2) == 0;
                EdgeReason::Overwrote { key, before: value, after, reader, seen }
            }
        };
        Step { from, to, because }
    }

    fn cycle(&mut self) -> Proof<'static> {
        let txns: Vec<Position> = (0..2 + self.below(2)).map(|_| self.txn()).collect();
        let next = txns.iter().cycle().skip(1);
        Proof::Cycle(txns.iter().zip(next).map(|(&from, &to)| self.step(from, to)).collect())
    }

    fn proof(&mut self) -> Proof<'static> {
        let reader = self.txn();
        let writer = self.txn();
        let key = self.key();
        let value = self.value();
        let other = self.value();
        let mop = self.below(3);
        match self.below(20) {
            0 => Proof::Aborted { reader, writer, key, value },
            1 => Proof::Intermediate { reader, writer, key, value, next: other },
            2 if reader < writer => Proof::MissedOwn { txn: reader, mop },
            2 => Proof::Internal { txn: reader, mop },
            3 => Proof::Future { txn: reader, mop, key, value },
            4 => {
                let failed = writer;
                let txn = self.txn();
                Proof::DirtyUpdate { failed, txn, reader, key, value, after: other }
            }
            5 => Proof::LostUpdate { one: reader, other: writer, key },
            6 => Proof::Duplicate { reader, key, value },
            7 => Proof::Incompatible { one: reader, other: writer, key },
            8 => Proof::Garbage { reader, key, value },
            9 => Proof::OwnOrder { txn: writer, reader, key, first: value, second: other },
            10..13 => {
                let mut txns = self.invocations.clone();
                txns.retain(|_| self.random.chance(60));
                let isolation = ISOLATIONS[self.below(ISOLATIONS.len())];
                Proof::NoOrder { txns, isolation, order: self.order(), known: Vec::new() }
            }
            _ => self.cycle(),
        }
    }

    fn order(&mut self) -> OrderKind {
        [OrderKind::Data, OrderKind::Process, OrderKind::RealTime][self.below(3)]
    }

    /// A random certificate, usually with a plausible anomaly name.
    fn forged(&mut self) -> Certificate<'static> {
        let proof = self.proof();
        let likely: &[&'static str] = match proof {
            Proof::Cycle(_) => CYCLES,
            Proof::NoOrder { .. } => ORDERS,
            _ => OTHERS,
        };
        let names = if self.random.chance(90) { likely } else { OTHERS };
        let name = names[self.below(names.len())];
        let commit_evidence = (0..self.below(4))
            .map(|_| CommitEvidence {
                txn: self.txn(),
                key: self.key(),
                value: self.value(),
                reader: self.txn(),
            })
            .collect();
        Certificate { name, proof, commit_evidence }
    }
}

const ISOLATIONS: &[Isolation] = &[Isolation::Serial, Isolation::Snapshot];

const CYCLES: &[&str] = &[
    "G0",
    "G1c",
    "G-single-item",
    "G-nonadjacent-item",
    "G2-item",
    "G0-process",
    "G1c-process",
    "G-single-item-process",
    "G0-realtime",
    "G1c-realtime",
    "G-single-item-realtime",
    "G2-item-realtime",
];

const ORDERS: &[&str] = &[
    "PL-2.99-cycle-exists",
    "PL-3-cycle-exists",
    "PL-SI-cycle-exists",
    "strong-session-serializable-cycle-exists",
    "strong-session-snapshot-isolation-cycle-exists",
    "strong-snapshot-isolation-cycle-exists",
    "PL-SS-cycle-exists",
];

const OTHERS: &[&str] = &[
    "G1a",
    "G1b",
    "internal",
    "missed-own-write",
    "future-read",
    "dirty-update",
    "lost-update",
    "duplicate-elements",
    "incompatible-order",
    "garbage-read",
    "cyclic-versions",
    "PL-3-cycle-exists",
];

#[test]
fn no_forgery_rules_out_a_level_that_holds() {
    const FORGERIES: usize = 400;
    for append in [true, false] {
        let mut random = Random::new(if append { 31 } else { 32 });
        let mut refused = 0;
        let mut accepted = 0;
        for _ in 0..fuzz() / 12 {
            let small = every_level::random(&mut random, append);
            let truth = OracleVerdicts::of(&small);
            let history = small.history();
            let invocations: Vec<Position> =
                history.calls().iter().map(|call| call.invocation()).collect();
            let holding: Vec<_> = truth.holding().map(level).collect();
            let mut forger = Forger { random: &mut random, invocations, values: 4 };
            for _ in 0..FORGERIES {
                let forged = forger.forged();
                // Verification depends on the level only through whether it allows dirty reads.
                let mut levels = holding.clone();
                levels.retain(|level| level.is_ruled_out_by(forged.name));
                levels.dedup_by_key(|level| level.allows_dirty_reads());
                for name in levels.iter().map(|level| level.as_str()) {
                    let analysis = analyze(&small, &history, name, std::slice::from_ref(&forged));
                    let message = || format!("{name}: {forged:#?} of {small:#?}\n{analysis:#?}");
                    assert_eq!(analysis.verdict, Verdict::Unknown, "{}", message());
                    assert!(analysis.anomalies.is_empty(), "{}", message());
                    let reason = &analysis.undecided[0].reason;
                    assert!(reason.contains(CHECKER_BUG), "{}", message());
                    refused += 1;
                }
                let not = truth.failing().find(|name| level(name).is_ruled_out_by(forged.name));
                if let Some(name) = not {
                    let analysis = analyze(&small, &history, name, &[forged]);
                    accepted += u64::from(analysis.verdict == Verdict::Invalid);
                }
            }
        }
        assert!(refused > 1_000 && accepted > 10, "{refused} {accepted}");
    }
}

/// The report gives the reason, and still includes any genuine witness.
#[test]
fn a_rejected_witness_is_reported_as_a_checker_bug() {
    use super::register_examples::{r, w};
    for append in [true, false] {
        let small = SmallHistory::sequential(append, [w(0, 1), r(0, 1)].map(|mop| (0, vec![mop])));
        let history = small.history();
        let key = ValueRef::Int(0);
        let value = ValueRef::Int(1);
        let proof = Proof::Garbage { reader: Position::new(2), key, value };
        let forged = Certificate { name: "garbage-read", proof, commit_evidence: Vec::new() };
        let analysis = analyze(&small, &history, "serializable", std::slice::from_ref(&forged));
        assert_eq!(analysis.verdict, Verdict::Unknown, "{analysis:#?}");
        assert_eq!(analysis.anomaly_count, 0);
        assert_eq!(analysis.details["anomaly-counts"], serde_json::json!({}));
        let open = &analysis.undecided[0];
        assert_eq!(
            open.reason,
            format!(
                "a garbage-read witness failed verification (1 was written to key 0): {CHECKER_BUG}"
            )
        );
        assert_eq!(open.window, (Position::new(2), Position::new(3)));
        // This certificate is genuine only if 7 was read.
        let proof = Proof::Garbage { reader: Position::new(2), key, value: ValueRef::Int(7) };
        let other = Certificate { name: "garbage-read", proof, commit_evidence: Vec::new() };
        let analysis = analyze(&small, &history, "serializable", &[forged.clone(), other.clone()]);
        assert_eq!(analysis.verdict, Verdict::Unknown, "7 was not read");
        let mut read = small.clone();
        read.txns[1].mops[0].read = vec![7];
        let history = read.history();
        let analysis = analyze(&read, &history, "serializable", &[forged, other]);
        assert_eq!(analysis.verdict, Verdict::Invalid, "{analysis:#?}");
        assert_eq!((analysis.anomalies.len(), analysis.undecided.len()), (1, 1));
    }
}

#[test]
fn a_transaction_has_no_cycle_with_itself() {
    use super::register_examples::{r, w};
    let small = SmallHistory::sequential(true, [(0, vec![w(0, 1), r(0, 1), w(0, 2)])]);
    let [key, value, after] = [0, 1, 2].map(ValueRef::Int);
    let reasons = [EdgeReason::Missed { key, mop: 1, after }, EdgeReason::ReadFrom { key, value }];
    let steps = reasons.map(|because| Step { from: Position::FIRST, to: Position::FIRST, because });
    let forged = Certificate {
        name: "G-single-item",
        proof: Proof::Cycle(steps.into()),
        commit_evidence: Vec::new(),
    };
    assert_eq!(
        analyze(&small, &small.history(), "repeatable-read", &[forged]).verdict,
        Verdict::Unknown
    );
}

#[test]
fn list_proofs_are_rejected_for_registers() {
    use super::oracle::{Mop, Txn};
    use deposed_history::OpType;
    let mop = |write, read: &[i64]| Mop { key: 0, write, read: read.to_vec() };
    let mops = vec![mop(Some(1), &[]), mop(Some(2), &[]), mop(None, &[2])];
    let txns = vec![Txn { process: 0, inv: 0, ret: 1, kind: OpType::Ok, mops }];
    let [key, first, second] = [0, 1, 2].map(ValueRef::Int);
    let proof =
        Proof::OwnOrder { txn: Position::FIRST, reader: Position::FIRST, key, first, second };
    let forgery = Certificate { name: "cyclic-versions", proof, commit_evidence: Vec::new() };
    for (append, verdict) in [(true, Verdict::Invalid), (false, Verdict::Unknown)] {
        let small = SmallHistory { append, txns: txns.clone() };
        let forgeries = std::slice::from_ref(&forgery);
        let analysis = analyze(&small, &small.history(), "read-uncommitted", forgeries);
        assert_eq!(analysis.verdict, verdict, "{analysis:#?}");
    }
}
