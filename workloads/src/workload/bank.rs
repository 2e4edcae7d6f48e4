//! The `bank` workload: transfers between accounts, and reads of all balances.
//!
//! Accounts start at zero and may be overdrawn, so the store needs no setup and every read must sum
//! to zero. Read skew and lost updates change the sum.

use deposed_checkers::{
    Analysis, AnomalyKind, Bank, Budget, Checker, Consistency, Guarantee, Occurrences, Undecided,
    Verdict,
};
use deposed_core::generator::from_fn;
use deposed_core::{Generators, Invocation, WorkloadOption, WorkloadOptions};
use deposed_history::{History, OpType};
use rand::RngExt;
use serde_json::json;

use super::definition::{Definition, option, read_percent};
use super::read_back::{ReadBack, track_key, with_read_back};

const ACCOUNTS: WorkloadOption = option("accounts", 8, 2, "Number of accounts");
const READS: WorkloadOption = read_percent(50);

pub(super) const BANK: Definition = Definition {
    name: "bank",
    about: "transfers between accounts must preserve the total",
    options: &[ACCOUNTS, READS],
    requires: &["bank-transfer", "bank-read"],
    properties: &[],
    generators,
    guarantees: |_| vec![Guarantee::Isolation, Guarantee::Integrity],
    checkers: |guarantees| vec![Box::new(BankAtLevel(guarantees.level()))],
};

/// The bank checker, with wrong totals permitted at levels that allow read skew.
struct BankAtLevel(Consistency);

impl Checker for BankAtLevel {
    fn name(&self) -> &str {
        "bank"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let mut analysis = Bank { total: Some(0), negative_balances: true }.check(history, budget);
        // A store that keeps nothing also sums to zero.
        let succeeded = |f: &'static str| {
            history.ops().filter(move |op| op.kind() == OpType::Ok && op.f() == f)
        };
        let mut balances =
            succeeded("read").filter_map(|op| op.value().as_list()).flat_map(|list| list.iter());
        if analysis.verdict == Verdict::Valid && balances.all(|balance| balance.as_int() == Some(0))
        {
            let reason = "no read ever showed the effect of a transfer";
            analysis.undecided.push(Undecided::unread(
                history,
                reason,
                succeeded("transfer").next().is_some(),
            ));
            analysis.verdict = Verdict::Unknown;
        }
        let only_totals =
            analysis.anomalies.iter().all(|anomaly| anomaly.kind == AnomalyKind::WrongTotal);
        if analysis.verdict == Verdict::Invalid
            && only_totals
            && !self.0.is_ruled_out_by("G-single-item")
        {
            let permitted = Occurrences {
                count: std::mem::take(&mut analysis.anomaly_count),
                examples: std::mem::take(&mut analysis.anomalies),
                waived: Some(format!("isolation beyond {}", self.0)),
                ..Occurrences::default()
            };
            analysis.figures.permitted.insert(AnomalyKind::WrongTotal, permitted);
            analysis.verdict =
                if analysis.undecided.is_empty() { Verdict::Valid } else { Verdict::Unknown };
        }
        analysis
    }
}

fn generators(options: &WorkloadOptions) -> Generators {
    let accounts = options.get(ACCOUNTS);
    let reads = options.get(READS);
    let read = move || {
        Invocation::new("bank-read", json!({ "accounts": accounts }).into()).recorded_as("read")
    };
    let transfer = |from: usize, to: usize, amount: i32| {
        let transfer = json!({ "from": from, "to": to, "amount": amount });
        Invocation::new("bank-transfer", transfer.into()).recorded_as("transfer")
    };
    let main = from_fn(move |_, rng| {
        if rng.random_range(0..100) < reads {
            return Some(read());
        }
        let from = rng.random_range(..accounts);
        let to = (from + rng.random_range(1..accounts)) % accounts;
        Some(transfer(from, to, rng.random_range(1..=100)))
    });
    let read_back = ReadBack::new(track_key, move |_| read());
    with_read_back(options, main, read_back)
}
