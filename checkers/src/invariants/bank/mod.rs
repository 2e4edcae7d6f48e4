//! The bank checker: transfers between accounts must preserve the total balance.

#[cfg(test)]
mod tests;

use std::cell::OnceCell;
use std::collections::BTreeSet;

use deposed_history::{Call, History, Outcome, ValueRef};
use serde_json::json;

use crate::analysis::introduction;
use crate::prefix::{Checked, PrefixViolation, with_prefix};
use crate::{Analysis, Anomaly, AnomalyKind, Budget, Checker, Exhausted, Undecided};

/// The operations known to preserve the total.
const FUNCTIONS: &[&str] = &["read", "transfer"];

/// The number of anomalies kept per name. All are counted.
const SHOWN_MAX: usize = 8;

/// Checks that every successful `read` sums to the same total.
///
/// A read returns a map from accounts to integer balances, or a list of balances. A `transfer` of
/// `{from, to, amount}` may create the accounts it names, and is otherwise ignored. If no read is
/// well formed, the verdict is `unknown`.
#[derive(Debug, Clone, Default)]
pub struct Bank {
    /// The expected total, or `None` to use that of the first read.
    pub total: Option<i64>,
    /// Whether balances may be negative.
    pub negative_balances: bool,
}

/// The problems a read can have.
enum Violation<'h> {
    NotBalances(ValueRef<'h>),
    /// Non-integer balances, which cannot be summed exactly and leave the verdict unknown.
    Fractions,
    UnexpectedKey(ValueRef<'h>),
    NilBalance(ValueRef<'h>),
    Total(i128),
    Negative(ValueRef<'h>, i64),
}

/// The baseline that reads are compared with.
struct Expected {
    total: i128,
    accounts: BTreeSet<String>,
    /// The position of the first well-formed read.
    first: u32,
    /// The accounts that transfers name, and may therefore have created.
    transferred: OnceCell<BTreeSet<String>>,
}

impl Checker for Bank {
    fn name(&self) -> &str {
        "bank"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        with_prefix(
            history,
            "preserve the total",
            PrefixViolation::Final,
            budget,
            |history, budget| {
                let checked = self.analyze(history, budget);
                Checked::by_functions(self.name(), FUNCTIONS, history, checked)
            },
        )
    }
}

impl Bank {
    fn analyze(&self, history: &History, budget: &Budget) -> Result<Analysis, Exhausted> {
        let (mut expected, mut reads, mut wrong) = (None, 0u64, 0u64);
        let mut anomalies: Vec<Anomaly> = Vec::new();
        // A sample and a count of the malformed reads before the first well-formed one.
        let (mut malformed, mut malformed_count) = (Vec::new(), 0);
        let mut fractions = None;
        for call in budget.pace(history.calls()) {
            let call = call?;
            let acknowledged = call.outcome() == Outcome::Ok;
            let Some(complete) = call.complete().filter(|_| acknowledged) else { continue };
            if history.op(call.invoke).f() != "read" {
                continue;
            }
            reads += 1;
            let value = history.op(complete).value();
            let found = match &expected {
                Some(expected) => self.wrong(history, value, expected),
                _ => {
                    let given = self.total;
                    let first = Expected {
                        total: given.map_or_else(|| sum(value), i128::from),
                        accounts: accounts(value),
                        first: call.invoke,
                        transferred: OnceCell::new(),
                    };
                    let found = self.wrong(history, value, &first);
                    let broken = matches!(
                        found,
                        Some(
                            Violation::NotBalances(_)
                                | Violation::Fractions
                                | Violation::NilBalance(_)
                        )
                    );
                    if !broken {
                        expected = Some(first);
                    }
                    found
                }
            };
            let Some(found) = found else { continue };
            if matches!(found, Violation::Fractions) {
                fractions.get_or_insert(call.invoke);
                continue;
            }
            if expected.is_none() && matches!(found, Violation::NotBalances(_)) {
                malformed_count += 1;
                if malformed.len() < SHOWN_MAX {
                    malformed.push(self.anomaly(history, call.invoke, &found, None));
                }
                continue;
            }
            wrong += 1;
            let anomaly = self.anomaly(history, call.invoke, &found, expected.as_ref());
            let alike = anomalies.iter().filter(|known| known.kind == anomaly.kind).count();
            if alike < SHOWN_MAX {
                anomalies.push(anomaly);
            }
        }
        let mut undecided = match malformed.first() {
            _ if reads == 0 => {
                vec![Undecided::untested(history, "no read of the balances succeeded")]
            }
            Some(first) if expected.is_none() => {
                let why =
                    format!("no read returned integer balances by account: {}", first.summary);
                vec![Undecided::since(history, first.witness[0], why)]
            }
            _ => Vec::new(),
        };
        if let Some(read) = fractions {
            let index = history.op(read).index();
            let why = format!("op {index} reads balances that are not 64-bit integers");
            undecided.push(Undecided::since(history, read, why));
        }
        if expected.is_some() {
            wrong += malformed_count;
            anomalies.splice(0..0, malformed);
        }
        let summary = format!("{reads} reads of all balances, {wrong} of them wrong");
        let total = expected.map(|expected| expected.total.to_string());
        let analysis = Analysis {
            details: json!({ "reads": reads, "total": total, "wrong": wrong }),
            anomaly_count: wrong,
            ..Analysis::from_findings(self.name(), summary, anomalies, undecided)
        };
        Ok(analysis.verified(history, budget, |anomaly| self.verify_witness(history, anomaly)))
    }

    fn wrong<'h>(
        &self,
        history: &'h History,
        value: ValueRef<'h>,
        expected: &Expected,
    ) -> Option<Violation<'h>> {
        let Some(table) = table(value) else {
            return Some(Violation::NotBalances(value));
        };
        let is_known = |key: ValueRef<'h>| {
            let (account, transferred) = (account(key), || transferred(history));
            expected.accounts.contains(&account)
                || expected.transferred.get_or_init(transferred).contains(&account)
        };
        let mut rows = table.iter().copied();
        if let Some((key, _)) = rows.find(|(key, _)| !is_known(*key)) {
            return Some(Violation::UnexpectedKey(key));
        }
        let mut rows = table.iter().copied();
        if let Some((key, balance)) = rows.find(|(_, balance)| balance.as_int().is_none()) {
            return match balance {
                ValueRef::Nil => Some(Violation::NilBalance(key)),
                _ if balance.is_inexact() => Some(Violation::Fractions),
                _ => Some(Violation::NotBalances(value)),
            };
        }
        let total = sum(value);
        if total != expected.total {
            return Some(Violation::Total(total));
        }
        let negative =
            |&(_, balance): &(ValueRef<'h>, ValueRef<'h>)| balance.as_int().is_some_and(|n| n < 0);
        let allowed = self.negative_balances;
        match table.iter().copied().find(negative) {
            Some((key, balance)) if !allowed => {
                Some(Violation::Negative(key, balance.as_int().unwrap_or_default()))
            }
            _ => None,
        }
    }

    fn anomaly(
        &self,
        history: &History,
        read: u32,
        wrong: &Violation<'_>,
        expected: Option<&Expected>,
    ) -> Anomaly {
        let op = history.op(read);
        let who = format!("process {} (op {})", op.process(), op.index());
        let mut witness = vec![read];
        let (name, summary) = match wrong {
            Violation::NotBalances(value) => {
                ("not-balances", format!("{who} read {value}, which is not a map of balances"))
            }
            Violation::Fractions => ("not-balances", format!("{who} read non-integer balances")),
            Violation::UnexpectedKey(key) => {
                ("unexpected-key", format!("{who} read an account {key} that did not exist"))
            }
            Violation::NilBalance(key) => {
                ("nil-balance", format!("{who} read a nil balance for account {key}"))
            }
            Violation::Total(total) => {
                let should = expected.map(|expected| expected.total).unwrap_or_default();
                ("wrong-total", format!("{who} read balances that sum to {total} and not {should}"))
            }
            Violation::Negative(key, balance) => {
                ("negative-value", format!("{who} read a balance of {balance} of account {key}"))
            }
        };
        let compared = matches!(wrong, Violation::Total(_)) && self.total.is_none()
            || matches!(wrong, Violation::UnexpectedKey(_));
        let first = expected.map(|expected| expected.first).filter(|&f| compared && f != read);
        if let Some(first) = first {
            witness.insert(0, first);
        }
        let mut sentences: Vec<String> = (1..)
            .zip(&witness)
            .map(|(number, &at)| introduction(history, number, at, "read the balances"))
            .collect();
        if first.is_some() {
            sentences.push("T1, the first read, establishes the accounts and their total.".into());
        }
        let why = match wrong {
            Violation::NotBalances(_) | Violation::Fractions | Violation::NilBalance(_) => {
                "every account must have an integer balance"
            }
            Violation::UnexpectedKey(_) => "no transfer names it",
            Violation::Total(_) => "transfers must preserve the total",
            Violation::Negative(..) => "a transfer that overdraws an account must fail",
        };
        sentences.push(format!("Then {summary}: {why}."));
        Anomaly { kind: name.into(), key: None, summary, sentences, witness, edges: Vec::new() }
    }

    /// Verifies an anomaly independently, from the reads in its witness.
    pub(super) fn verify_witness(&self, history: &History, anomaly: &Anomaly) -> bool {
        let balances = |call: &Call| {
            let is_read = call.outcome() == Outcome::Ok && history.op(call.invoke).f() == "read";
            call.complete().filter(|_| is_read).map(|complete| history.op(complete).value())
        };
        let total = |value: ValueRef<'_>| {
            let balances = table(value)?.into_iter().map(|(_, balance)| balance.as_int());
            balances.map(|balance| balance.map(i128::from)).sum::<Option<i128>>()
        };
        let read = |at: u32| balances(&history.call_at(at)?);
        let (first, read) = match anomaly.witness[..] {
            [at] => (None, read(at)),
            [first, at] => {
                // The baseline must be the first well-formed read.
                let is_well_formed = |call: &&Call| balances(call).and_then(total).is_some();
                let observed =
                    history.calls().iter().find(is_well_formed).filter(|call| call.invoke == first);
                let Some(observed) = observed.and_then(balances) else { return false };
                (Some(observed), read(at))
            }
            _ => return false,
        };
        let Some(read) = read else { return false };
        let is_well_formed = |call: &Call| balances(call).and_then(total).is_some();
        if anomaly.kind == AnomalyKind::NotBalances && !history.calls().iter().any(is_well_formed) {
            return false;
        }
        let Some(observed) = table(read) else { return anomaly.kind == AnomalyKind::NotBalances };
        let numbers = || observed.iter().map(|(_, balance)| balance.as_int());
        let names = |value: ValueRef<'_>| -> Option<BTreeSet<String>> {
            let name =
                |key: ValueRef<'_>| key.as_str().map_or_else(|| key.to_string(), str::to_owned);
            Some(table(value)?.into_iter().map(|(key, _)| name(key)).collect())
        };
        match anomaly.kind.as_str() {
            "not-balances" => {
                observed.iter().any(|(_, balance)| balance.as_int().is_none() && !balance.is_nil())
            }
            "nil-balance" => observed.iter().any(|(_, balance)| balance.is_nil()),
            "negative-value" => !self.negative_balances && numbers().flatten().any(|n| n < 0),
            "unexpected-key" => {
                first.and_then(names).zip(names(read)).is_some_and(|(known, observed)| {
                    let named = transferred(history);
                    observed.difference(&known).any(|key| !named.contains(key))
                })
            }
            "wrong-total" => {
                let expected = self.total.map(i128::from).or_else(|| total(first?));
                expected.zip(total(read)).is_some_and(|(expected, observed)| expected != observed)
            }
            _ => false,
        }
    }
}

/// A read's accounts and balances. The accounts of a list are numbered from 0.
fn table(value: ValueRef<'_>) -> Option<Vec<(ValueRef<'_>, ValueRef<'_>)>> {
    let map = value.as_map().map(|map| map.iter().collect());
    map.or_else(|| Some((0..).map(ValueRef::Int).zip(value.as_list()?.iter()).collect()))
}

fn sum(value: ValueRef<'_>) -> i128 {
    let balances = table(value).into_iter().flatten();
    balances.filter_map(|(_, balance)| balance.as_int().map(i128::from)).sum()
}

/// The accounts that transfers name, `{from, to, amount}`.
fn transferred(history: &History) -> BTreeSet<String> {
    let transfers = history.calls().iter().map(|call| history.op(call.invoke));
    let transfers =
        transfers.filter(|op| op.f() == "transfer").filter_map(|op| op.value().as_map());
    let ends = transfers.flat_map(|transfer| ["from", "to"].map(|end| transfer.get(end)));
    ends.flatten().map(account).collect()
}

/// The accounts of a read. `1`, `"1"` and `:1` are the same account, since JSON keys are strings.
fn accounts(value: ValueRef<'_>) -> BTreeSet<String> {
    table(value).into_iter().flatten().map(|(key, _)| account(key)).collect()
}

fn account(key: ValueRef<'_>) -> String {
    key.as_str().map_or_else(|| key.to_string(), str::to_owned)
}
