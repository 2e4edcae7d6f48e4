//! Compares the check of predicate reads with an oracle that runs the transactions in every order on a table.

use std::collections::BTreeMap;

use deposed_history::{Header, History, Op, OpType, Process};
use serde_json::json;

use super::oracle::permutations;
use super::{check, fuzz};
use crate::Verdict;
use crate::random::Random;

const KEYS: u64 = 3;

/// The rows that exist.
type Table = BTreeMap<i64, Vec<i64>>;

#[derive(Debug, Clone)]
enum Statement {
    Append {
        key: i64,
        element: i64,
    },
    /// The removal of a row, which must have just the element 1.
    Remove {
        key: i64,
    },
    /// A read of the rows from `first` to `last`, and what it found.
    Select {
        first: i64,
        last: i64,
        rows: Table,
    },
}

/// Which rows of a predicate read the oracle compares.
#[derive(Clone, Copy, PartialEq)]
enum Compared {
    All,
    /// Only those that it returned, as under repeatable read.
    Returned,
}

fn select(table: &Table, first: i64, last: i64) -> Table {
    table.range(first..=last).map(|(&key, row)| (key, row.clone())).collect()
}

/// Runs a transaction on `table`, and returns whether each read finds what was recorded.
fn run(txn: &[Statement], table: &mut Table, compared: Compared) -> bool {
    let mut fits = true;
    for statement in txn {
        match statement {
            Statement::Append { key, element } => table.entry(*key).or_default().push(*element),
            Statement::Remove { key } => fits &= table.remove(key) == Some(vec![1]),
            Statement::Select { first, last, rows } => {
                let mut found = select(table, *first, *last);
                found.retain(|key, _| compared == Compared::All || rows.contains_key(key));
                fits &= found == *rows;
            }
        }
    }
    fits
}

fn is_serializable(txns: &[Vec<Statement>], compared: Compared) -> bool {
    let mut is_explained = false;
    permutations(txns.len(), &mut Vec::new(), &mut |order| {
        let mut table = Table::new();
        is_explained |= order.iter().all(|&txn| run(&txns[txn], &mut table, compared));
    });
    is_explained
}

/// Whether the transactions can commit in some order, each having read the table as of an earlier commit since
/// which no row that it writes has changed.
fn has_snapshots(txns: &[Vec<Statement>]) -> bool {
    let mut is_explained = false;
    permutations(txns.len(), &mut Vec::new(), &mut |order| {
        let mut versions = vec![Table::new()];
        is_explained |= order.iter().all(|&txn| {
            let latest = versions[versions.len() - 1].clone();
            let has_no_conflict = |snapshot: &Table| {
                txns[txn].iter().all(|statement| match statement {
                    Statement::Append { key, .. } | Statement::Remove { key } => {
                        snapshot.get(key) == latest.get(key)
                    }
                    Statement::Select { .. } => true,
                })
            };
            let fits = versions.iter().any(|snapshot| {
                has_no_conflict(snapshot) && run(&txns[txn], &mut snapshot.clone(), Compared::All)
            });
            let mut next = latest.clone();
            run(&txns[txn], &mut next, Compared::All);
            versions.push(next);
            fits
        });
    });
    is_explained
}

/// Draws transactions that commit in order, and read from earlier versions of the table.
fn random_txns(random: &mut Random) -> Vec<Vec<Statement>> {
    let mut versions = vec![Table::new()];
    let mut txns = Vec::new();
    let mut element = 0;
    for _ in 0..2 + random.below(3) {
        let mut txn: Vec<Statement> = Vec::new();
        let mut snapshot = random.below(versions.len() as u64) as usize;
        for _ in 0..1 + random.below(3) {
            let key = random.below(KEYS) as i64;
            if random.chance(45) {
                element += 1;
                txn.push(Statement::Append { key, element });
                continue;
            }
            if random.chance(15) {
                snapshot = random.below(versions.len() as u64) as usize;
            }
            let mut table = versions[snapshot].clone();
            run(&txn, &mut table, Compared::All);
            let last = key + random.below(KEYS) as i64;
            txn.push(Statement::Select { first: key, last, rows: select(&table, key, last) });
        }
        let mut next = versions[versions.len() - 1].clone();
        run(&txn, &mut next, Compared::All);
        versions.push(next);
        txns.push(txn);
    }
    txns
}

/// Draws a transaction that fills a range, and others that read it and remove all but its first row.
fn random_removals(random: &mut Random) -> Vec<Vec<Statement>> {
    let mut left = vec![1, 2, 3];
    let mut txns = vec![Vec::from_iter((0..=3).map(|key| Statement::Append { key, element: 1 }))];
    for _ in 0..2 + random.below(3) {
        let mut txn = Vec::new();
        for _ in 0..1 + random.below(2) {
            if let Some(key) = left.pop_if(|_| random.chance(45)) {
                txn.push(Statement::Remove { key });
                continue;
            }
            let mut rows = Table::new();
            for seen in txns.iter().chain([&txn]).filter(|_| random.chance(75)) {
                run(seen, &mut rows, Compared::All);
            }
            rows.retain(|_, _| random.chance(95));
            txn.push(Statement::Select { first: 0, last: 3, rows });
        }
        txns.push(txn);
    }
    txns
}

/// Returns a history in which all transactions are concurrent.
fn history(txns: &[Vec<Statement>]) -> History {
    let mut ops = Vec::new();
    for kind in [OpType::Invoke, OpType::Ok] {
        for (process, txn) in (0..).zip(txns) {
            let mops = txn.iter().map(|statement| match statement {
                Statement::Append { key, element } => json!(["append", key, element]),
                Statement::Remove { key } => json!(["remove", key, 1]),
                Statement::Select { first, last, rows } => {
                    json!(["rp", [first, last], (kind == OpType::Ok).then(|| Vec::from_iter(rows))])
                }
            });
            ops.push(Op::new(
                kind,
                Process::Client(process),
                "txn",
                json!(Vec::from_iter(mops)).into(),
            ));
        }
    }
    History::from_ops(Header::default(), &ops)
}

#[test]
fn predicate_reads_match_the_oracle() {
    compare_with_oracle(random_txns);
}

#[test]
fn removals_match_the_oracle() {
    compare_with_oracle(random_removals);
}

#[test]
fn a_removed_row_without_an_anchor_is_not_judged() {
    let nothing = Statement::Select { first: 0, last: 1, rows: Table::new() };
    let txns = [Statement::Append { key: 1, element: 1 }, Statement::Remove { key: 1 }, nothing];
    assert_eq!(
        check(true, &history(&txns.map(|only| vec![only])), "serializable").verdict,
        Verdict::Unknown
    );
}

fn compare_with_oracle(draw: fn(&mut Random) -> Vec<Vec<Statement>>) {
    let mut random = Random::new(31);
    let mut only_phantoms = 0;
    let checked = fuzz() / 2;
    for _ in 0..checked {
        let txns = draw(&mut random);
        let history = history(&txns);
        let serializable = is_serializable(&txns, Compared::All);
        let repeatable = is_serializable(&txns, Compared::Returned);
        for (level, holds) in [
            ("serializable", serializable),
            ("repeatable-read", repeatable),
            ("snapshot-isolation", has_snapshots(&txns)),
        ] {
            let analysis = check(true, &history, level);
            let expected = if holds { Verdict::Valid } else { Verdict::Invalid };
            assert_eq!(analysis.verdict, expected, "{level}: {txns:#?}\n{analysis:#?}");
        }
        only_phantoms += u64::from(repeatable && !serializable);
    }
    assert!(only_phantoms > checked / 50, "{only_phantoms} of {checked}");
}

#[test]
fn two_inserts_into_a_range_that_both_found_empty_are_g2() {
    let txn = |key| {
        let nothing = Statement::Select { first: 0, last: 1, rows: Table::new() };
        vec![nothing, Statement::Append { key, element: 1 }]
    };
    let history = history(&[txn(0), txn(1)]);
    for level in ["repeatable-read", "snapshot-isolation"] {
        assert_eq!(check(true, &history, level).verdict, Verdict::Valid, "{level}");
    }
    let anomaly = &check(true, &history, "serializable").anomalies[0];
    assert_eq!(anomaly.kind, "G2");
    let text = anomaly.sentences.join(" ");
    assert!(
        text.contains("rp [0 1] []") && text.contains("the predicate of T1 matches key"),
        "{text}"
    );
}

#[test]
fn a_row_that_comes_twice_or_from_outside_the_range_is_a_wrong_answer() {
    for (key, expected) in [(2, "duplicate-elements"), (9, "garbage-read")] {
        let writes = json!([["append", 2, 1], ["append", 9, 1]]);
        let read = json!([["rp", [0, 7], [[2, [1]], [key, [1]]]]]);
        let call = |txn: serde_json::Value| {
            [OpType::Invoke, OpType::Ok]
                .map(|kind| Op::new(kind, Process::Client(0), "txn", txn.clone().into()))
        };
        let history = History::from_ops(Header::default(), &[writes, read].map(call).concat());
        let analysis = check(true, &history, "read-committed");
        assert_eq!(
            (analysis.verdict, analysis.anomalies[0].kind.as_str()),
            (Verdict::Invalid, expected)
        );
    }
}
