//! The bank checker: transfers between accounts must preserve the total balance.
//!
//! Each read is judged on its own against a baseline, the first well-formed read. After
//! `{0: 60, 1: 40}`, a read of `{0: 50, 1: 40}` saw one half of a transfer: a `wrong-total`.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use deposed_history::{History, Position, ValueRef};

use super::{successes, verify};
use crate::AnomalyKind::{NegativeValue, NilBalance, NotBalances, UnexpectedKey, WrongTotal};
use crate::analysis::introduction;
use crate::prefix::{Checked, PrefixViolation, with_prefix};
use crate::{Analysis, Anomaly, AnomalyKind, Budget, Checker, Undecided};

/// The number of anomalies listed per kind. All are counted.
const LISTED_PER_KIND: usize = 8;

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

/// The first well-formed read, with which the later ones are compared.
struct Baseline {
    invocation: Position,
    total: i128,
    /// Its accounts, and those that transfers name and may therefore have created.
    accounts: BTreeSet<String>,
}

/// A way in which a read of the balances is wrong.
enum Defect {
    /// Balances that cannot be summed exactly, which leave the verdict unknown.
    Inexact,
    /// An anomaly, and the end of the sentence "process 3 read ...".
    Anomaly(AnomalyKind, String),
}

impl Checker for Bank {
    fn name(&self) -> &str {
        "bank"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        with_prefix(history, PrefixViolation::Final, |history| {
            Checked::by_functions(&["read", "transfer"], history, self.analyze(history, budget))
        })
    }
}

impl Bank {
    fn analyze(&self, history: &History, budget: &Budget) -> Analysis {
        let mut named_accounts = named_accounts(history);
        let mut baseline = None;
        let mut first_inexact = None;
        let mut reads = 0u64;
        let mut wrong = 0u64;
        let mut malformed = 0u64;
        let mut anomalies: Vec<Anomaly> = Vec::new();
        for (invocation, completion) in successes(history, "read") {
            reads += 1;
            let value = history.op(completion).value();
            if baseline.is_none()
                && let Ok(balances) = balances(value)
            {
                let mut accounts = std::mem::take(&mut named_accounts);
                accounts.extend(balances.iter().map(|&(account, _)| name(account)));
                let total = self.total.map_or_else(|| sum(&balances), i128::from);
                baseline = Some(Baseline { invocation, total, accounts });
            }
            let baseline = baseline.as_ref();
            match self.inspect(value, baseline) {
                Ok(()) => {}
                Err(Defect::Inexact) => first_inexact = first_inexact.or(Some(invocation)),
                Err(Defect::Anomaly(kind, found)) => {
                    wrong += 1;
                    malformed += u64::from(kind == NotBalances);
                    if anomalies.iter().filter(|other| other.kind == kind).count() < LISTED_PER_KIND
                    {
                        anomalies.push(self.explain(history, invocation, kind, &found, baseline));
                    }
                }
            }
        }
        let mut undecided = Vec::new();
        if reads == 0 {
            undecided.push(Undecided::untested(history, "no read of the balances succeeded"));
        } else if baseline.is_none() {
            // The history may not be that of a bank at all.
            wrong -= malformed;
            let examples =
                Vec::from_iter(anomalies.extract_if(.., |anomaly| anomaly.kind == NotBalances));
            undecided.extend(examples.first().map(|first| {
                let why =
                    format!("no read returned integer balances by account: {}", first.summary);
                Undecided::since(history, first.witness[0], why)
            }));
        }
        if let Some(read) = first_inexact {
            let why = format!(
                "op {} reads balances that are not 64-bit integers",
                history.op(read).index()
            );
            undecided.push(Undecided::since(history, read, why));
        }
        let summary = format!("{reads} reads of all balances, {wrong} of them wrong");
        Analysis::from_findings(self.name(), summary, anomalies, undecided)
            .counting(wrong)
            .verified(history, budget, |anomaly| {
                verify::bank(history, anomaly, self.total, self.negative_balances)
            })
    }

    /// Returns the first defect of a read, if it has one.
    fn inspect(&self, read: ValueRef<'_>, baseline: Option<&Baseline>) -> Result<(), Defect> {
        let defect = |kind, found| Err(Defect::Anomaly(kind, found));
        let Some(Baseline { total, accounts, .. }) = baseline else {
            return balances(read).map(drop);
        };
        let mut found = entries(read).into_iter().flatten().map(|(account, _)| account);
        if let Some(account) = found.find(|&account| !accounts.contains(&name(account))) {
            return defect(UnexpectedKey, format!("an account {account} that did not exist"));
        }
        let balances = balances(read)?;
        let sum = sum(&balances);
        if sum != *total {
            return defect(WrongTotal, format!("balances that sum to {sum} and not {total}"));
        }
        match balances.iter().find(|&&(_, balance)| balance < 0 && !self.negative_balances) {
            Some((account, balance)) => {
                defect(NegativeValue, format!("a balance of {balance} of account {account}"))
            }
            None => Ok(()),
        }
    }

    fn explain(
        &self,
        history: &History,
        read: Position,
        kind: AnomalyKind,
        found: &str,
        baseline: Option<&Baseline>,
    ) -> Anomaly {
        let op = history.op(read);
        let summary = format!("process {} (op {}) read {found}", op.process(), op.index());
        let (rule, cites_baseline) = match kind {
            UnexpectedKey => ("no transfer names it", true),
            WrongTotal => ("transfers must preserve the total", self.total.is_none()),
            NegativeValue => ("a transfer that overdraws an account must fail", false),
            _ => ("every account must have an integer balance", false),
        };
        let first = baseline.filter(|_| cites_baseline).map(|baseline| baseline.invocation);
        let witness = Vec::from_iter(first.into_iter().chain([read]));
        let introduce = |(number, &at)| introduction(history, number, at, "read the balances");
        let mut sentences = Vec::from_iter((1..).zip(&witness).map(introduce));
        sentences.extend(
            first.map(|_| "T1, the first read, establishes the accounts and their total.".into()),
        );
        sentences.push(format!("Then {summary}: {rule}."));
        Anomaly::new(kind, summary, sentences, witness)
    }
}

/// Returns the entries of a map, or those of a list with their indices as keys.
fn entries(read: ValueRef<'_>) -> Option<Vec<(ValueRef<'_>, ValueRef<'_>)>> {
    let map = read.as_map().map(|map| map.iter().collect());
    map.or_else(|| Some((0..).map(ValueRef::Int).zip(read.as_list()?.iter()).collect()))
}

/// Returns the accounts and balances of a read, if it is well formed.
fn balances<'h>(read: ValueRef<'h>) -> Result<Vec<(ValueRef<'h>, i64)>, Defect> {
    let malformed =
        || Defect::Anomaly(NotBalances, format!("{read}, which is not a map of balances"));
    let integer = |(account, balance): (ValueRef<'h>, ValueRef<'h>)| match balance.as_int() {
        Some(balance) => Ok((account, balance)),
        None if balance.is_nil() => {
            Err(Defect::Anomaly(NilBalance, format!("a nil balance for account {account}")))
        }
        None if balance.is_inexact() => Err(Defect::Inexact),
        None => Err(malformed()),
    };
    entries(read).ok_or_else(malformed)?.into_iter().map(integer).collect()
}

fn sum(balances: &[(ValueRef<'_>, i64)]) -> i128 {
    balances.iter().map(|&(_, balance)| i128::from(balance)).sum()
}

/// Returns the accounts that transfers name.
fn named_accounts(history: &History) -> BTreeSet<String> {
    let mut accounts = BTreeSet::new();
    for call in history.calls() {
        let op = history.op(call.invocation());
        if let Some(transfer) = op.value().as_map().filter(|_| op.f() == "transfer") {
            accounts
                .extend(["from", "to"].into_iter().filter_map(|end| transfer.get(end)).map(name));
        }
    }
    accounts
}

/// `1`, `"1"` and `:1` are the same account, since JSON keys are strings.
fn name(account: ValueRef<'_>) -> String {
    account.as_str().map_or_else(|| account.to_string(), str::to_owned)
}
