//! Transfers between accounts: every read of all balances sums to the same total.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use deposed_history::{Call, History, Outcome, ValueRef};
use serde_json::json;

use super::planted::{Bug, planted};
use crate::analysis::introduction;
use crate::prefix::{Checked, PrefixViolation, with_prefix};
use crate::{Analysis, Anomaly, Budget, Checker, Exhausted, Undecided};

/// What is known to keep the total.
const FUNCTIONS: &[&str] = &["read", "transfer"];

/// Anomalies of one name that are shown; all are counted.
const SHOWN_MAX: usize = 8;

/// Judges `read` calls, whose completed value is a map of accounts to balances, whole numbers, or a list of balances
/// by account. Transfers, `{from, to, amount}`, are not looked at, but that they may open accounts: whatever they do,
/// they must not change the total. Where no read tells such balances, nothing is known of them; where one does, the
/// others have to.
#[derive(Debug, Clone, Default)]
pub struct Bank {
    /// The total; that of the first read if `None`.
    pub total: Option<i64>,
    /// Whether balances may be negative.
    pub negative_balances: bool,
}

/// What is wrong with a read, in the order it is looked for.
enum Wrong<'h> {
    NotBalances(ValueRef<'h>),
    /// Nothing is wrong for certain: sums of such numbers are not exact.
    Fractions,
    UnexpectedKey(ValueRef<'h>),
    NilBalance(ValueRef<'h>),
    Total(i128),
    Negative(ValueRef<'h>, i64),
}

/// What every read is compared with.
struct Expected {
    total: i128,
    accounts: BTreeSet<String>,
    /// The read it comes from, if it was not given.
    first: u32,
    /// Accounts that transfers name: one opens those that are not there.
    transferred: OnceCell<BTreeSet<String>>,
}

impl Checker for Bank {
    fn name(&self) -> &str {
        "bank"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        with_prefix(history, "keep the total", PrefixViolation::Final, budget, |history, budget| {
            let judged = self.judge(history, budget);
            Checked::by_functions(self.name(), FUNCTIONS, history, judged)
        })
    }
}

impl Bank {
    fn judge(&self, history: &History, budget: &Budget) -> Result<Analysis, Exhausted> {
        let (mut expected, mut reads, mut wrong) = (None, 0u64, 0u64);
        let mut anomalies: Vec<Anomaly> = Vec::new();
        // Reads that tell no balances, before the first that does: some, and how many there are.
        let (mut untold, mut untold_count) = (Vec::new(), 0);
        let mut fractions = None;
        for call in budget.pace(history.calls()) {
            let call = call?;
            let acknowledged = call.outcome() == Outcome::Ok || planted(Bug::UnfinishedReadsJudged);
            let Some(complete) = call.complete().filter(|_| acknowledged) else { continue };
            if history.op(call.invoke).f() != "read" && !planted(Bug::TransfersJudged) {
                continue;
            }
            reads += 1;
            let value = history.op(complete).value();
            let found = match &expected {
                Some(expected) if !planted(Bug::TotalForgotten) => {
                    self.wrong(history, value, expected)
                }
                _ => {
                    let given = self.total.filter(|_| !planted(Bug::GivenTotalIgnored));
                    let first = Expected {
                        total: given.map_or_else(|| sum(value), i128::from),
                        accounts: accounts(value),
                        first: call.invoke,
                        transferred: OnceCell::new(),
                    };
                    let found = self.wrong(history, value, &first);
                    let broken = matches!(
                        found,
                        Some(Wrong::NotBalances(_) | Wrong::Fractions | Wrong::NilBalance(_))
                    );
                    if !broken || planted(Bug::BrokenReadTrusted) {
                        expected = Some(first);
                    }
                    found
                }
            };
            let Some(found) = found else { continue };
            if matches!(found, Wrong::Fractions) {
                fractions.get_or_insert(call.invoke);
                continue;
            }
            if expected.is_none() && matches!(found, Wrong::NotBalances(_)) {
                untold_count += 1;
                if untold.len() < SHOWN_MAX {
                    untold.push(self.anomaly(history, call.invoke, &found, None));
                }
                continue;
            }
            wrong += 1;
            let anomaly = self.anomaly(history, call.invoke, &found, expected.as_ref());
            let alike = anomalies.iter().filter(|known| known.name == anomaly.name).count();
            if alike < SHOWN_MAX {
                anomalies.push(anomaly);
            }
        }
        let mut undecided = match untold.first() {
            _ if reads == 0 => {
                vec![Undecided::untested(history, "no read of the balances succeeded")]
            }
            Some(first) if expected.is_none() => {
                let why = format!("no read tells whole balances by account: {}", first.summary);
                vec![Undecided::since(history, first.witness[0], why)]
            }
            _ => Vec::new(),
        };
        if let Some(read) = fractions {
            let index = history.op(read).index();
            let why = format!("op {index} reads balances that are no whole numbers of 64 bits");
            undecided.push(Undecided::since(history, read, why));
        }
        if expected.is_some() {
            wrong += untold_count;
            anomalies.splice(0..0, untold);
        }
        let summary = format!("{reads} reads of all balances, {wrong} of them wrong");
        let total = expected.map(|expected| expected.total.to_string());
        let analysis = Analysis {
            details: json!({ "reads": reads, "total": total, "wrong": wrong }),
            anomaly_count: wrong,
            ..Analysis::from_findings(self.name(), summary, anomalies, undecided)
        };
        Ok(analysis.verified(history, budget, |anomaly| self.stands(history, anomaly)))
    }

    fn wrong<'h>(
        &self,
        history: &'h History,
        value: ValueRef<'h>,
        expected: &Expected,
    ) -> Option<Wrong<'h>> {
        let Some(table) = table(value) else {
            return Some(Wrong::NotBalances(value)).filter(|_| !planted(Bug::BalancesOfAnyKind));
        };
        let is_known = |key: ValueRef<'h>| {
            let (account, transferred) = (account(key), || transferred(history));
            expected.accounts.contains(&account)
                || expected.transferred.get_or_init(transferred).contains(&account)
        };
        let mut rows = table.iter().copied();
        if let Some((key, _)) = rows.find(|(key, _)| !is_known(*key))
            && !planted(Bug::NewAccountsIgnored)
        {
            return Some(Wrong::UnexpectedKey(key));
        }
        let mut rows = table.iter().copied();
        if let Some((key, balance)) = rows.find(|(_, balance)| balance.as_int().is_none()) {
            return match balance {
                ValueRef::Nil => {
                    Some(Wrong::NilBalance(key)).filter(|_| !planted(Bug::NilBalancesIgnored))
                }
                _ if balance.is_inexact() => Some(Wrong::Fractions),
                _ => Some(Wrong::NotBalances(value)).filter(|_| !planted(Bug::BalancesOfAnyKind)),
            };
        }
        let total = sum(value);
        if total != expected.total && !planted(Bug::TotalsIgnored) {
            return Some(Wrong::Total(total));
        }
        let negative =
            |&(_, balance): &(ValueRef<'h>, ValueRef<'h>)| balance.as_int().is_some_and(|n| n < 0);
        let allowed = self.negative_balances && !planted(Bug::DebtsForbidden);
        match table.iter().copied().find(negative) {
            Some((key, balance)) if !allowed && !planted(Bug::DebtsIgnored) => {
                Some(Wrong::Negative(key, balance.as_int().unwrap_or_default()))
            }
            _ => None,
        }
    }

    fn anomaly(
        &self,
        history: &History,
        read: u32,
        wrong: &Wrong<'_>,
        expected: Option<&Expected>,
    ) -> Anomaly {
        let op = history.op(read);
        let who = format!("process {} (op {})", op.process(), op.index());
        let mut witness = vec![read];
        let (name, summary) = match wrong {
            Wrong::NotBalances(value) => {
                ("not-balances", format!("{who} read {value}, which is no map of balances"))
            }
            Wrong::Fractions => ("not-balances", format!("{who} read no whole balances")),
            Wrong::UnexpectedKey(key) => {
                ("unexpected-key", format!("{who} read an account {key} that was not there before"))
            }
            Wrong::NilBalance(key) => {
                ("nil-balance", format!("{who} read no balance of account {key}"))
            }
            Wrong::Total(total) => {
                let should = expected.map(|expected| expected.total).unwrap_or_default();
                ("wrong-total", format!("{who} read balances that sum to {total} and not {should}"))
            }
            Wrong::Negative(key, balance) => {
                ("negative-value", format!("{who} read a balance of {balance} of account {key}"))
            }
        };
        let compared = matches!(wrong, Wrong::Total(_)) && self.total.is_none()
            || matches!(wrong, Wrong::UnexpectedKey(_));
        let first = expected.map(|expected| expected.first).filter(|&f| compared && f != read);
        if let Some(first) = first {
            witness.insert(0, first);
        }
        let mut sentences: Vec<String> = (1..)
            .zip(&witness)
            .map(|(number, &at)| introduction(history, number, at, "read the balances"))
            .collect();
        if first.is_some() {
            sentences.push(
                "T1, the first read, says what accounts there are and what they sum to.".into(),
            );
        }
        let why = match wrong {
            Wrong::NotBalances(_) | Wrong::Fractions | Wrong::NilBalance(_) => {
                "each account has a balance, a whole number"
            }
            Wrong::UnexpectedKey(_) => "no transfer names it",
            Wrong::Total(_) => "transfers leave the sum as it is",
            Wrong::Negative(..) => "a transfer of more than there is has to fail",
        };
        sentences.push(format!("Then {summary}: {why}."));
        Anomaly { name: name.into(), key: None, summary, sentences, witness, edges: Vec::new() }
    }

    /// Whether an anomaly follows from the reads of its witness alone, looked at once more.
    pub(super) fn stands(&self, history: &History, anomaly: &Anomaly) -> bool {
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
                // The first read that is one of balances tells what the others have to be like.
                let tells = |call: &&Call| balances(call).and_then(total).is_some();
                let told = history.calls().iter().find(tells).filter(|call| call.invoke == first);
                let Some(told) = told.and_then(balances) else { return false };
                (Some(told), read(at))
            }
            _ => return false,
        };
        let Some(read) = read else { return false };
        let tells = |call: &Call| balances(call).and_then(total).is_some();
        if anomaly.name == "not-balances" && !history.calls().iter().any(tells) {
            return false;
        }
        let Some(told) = table(read) else { return anomaly.name == "not-balances" };
        let numbers = || told.iter().map(|(_, balance)| balance.as_int());
        let names = |value: ValueRef<'_>| -> Option<BTreeSet<String>> {
            let name =
                |key: ValueRef<'_>| key.as_str().map_or_else(|| key.to_string(), str::to_owned);
            Some(table(value)?.into_iter().map(|(key, _)| name(key)).collect())
        };
        match anomaly.name.as_str() {
            "not-balances" => {
                told.iter().any(|(_, balance)| balance.as_int().is_none() && !balance.is_nil())
            }
            "nil-balance" => told.iter().any(|(_, balance)| balance.is_nil()),
            "negative-value" => !self.negative_balances && numbers().flatten().any(|n| n < 0),
            "unexpected-key" => {
                first.and_then(names).zip(names(read)).is_some_and(|(known, told)| {
                    let named = transferred(history);
                    told.difference(&known).any(|key| !named.contains(key))
                })
            }
            "wrong-total" => {
                let expected = self.total.map(i128::from).or_else(|| total(first?));
                expected.zip(total(read)).is_some_and(|(expected, told)| expected != told)
            }
            _ => false,
        }
    }
}

/// Accounts and balances, if a read tells any: those of a list are numbered from 0.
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

/// The accounts of a read. `1`, `"1"` and `:1` are one account: JSON has only text for keys.
fn accounts(value: ValueRef<'_>) -> BTreeSet<String> {
    table(value).into_iter().flatten().map(|(key, _)| account(key)).collect()
}

fn account(key: ValueRef<'_>) -> String {
    if planted(Bug::AccountsByKind) {
        return format!("{key:?}");
    }
    key.as_str().map_or_else(|| key.to_string(), str::to_owned)
}
