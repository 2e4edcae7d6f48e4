//! The verifier for reads of a bank.

use deposed_history::{History, ValueRef};

use super::{success_at, successes};
use crate::Anomaly;
use crate::AnomalyKind::{NegativeValue, NilBalance, NotBalances, UnexpectedKey, WrongTotal};

/// Verifies an anomaly whose witness is a read. Where it takes a baseline for the accounts or their total, the first
/// well-formed read of the history precedes that.
pub(in crate::invariants) fn bank(
    history: &History,
    anomaly: &Anomaly,
    given_total: Option<i64>,
    permits_overdrafts: bool,
) -> bool {
    let first = successes(history, "read").find(|read| total(read.result).is_some());
    let baseline = match (&anomaly.witness[..], first) {
        ([_], _) => None,
        (&[cited, _], Some(first)) if cited == first.invocation => Some(first.result),
        _ => return false,
    };
    let cited_last = anomaly.witness[anomaly.witness.len() - 1];
    let Some(read) = success_at(history, "read", cited_last) else { return false };

    // If no read at all has balances, the history is not one of a bank.
    let is_bank = first.is_some();
    let Some(found) = accounts(read.result) else { return anomaly.kind == NotBalances && is_bank };
    let mut balances = found.iter().map(|account| account.balance);
    match anomaly.kind {
        NotBalances => {
            is_bank && balances.any(|balance| balance.as_int().is_none() && !balance.is_nil())
        }
        NilBalance => balances.any(|balance| balance.is_nil()),
        NegativeValue => {
            !permits_overdrafts && balances.filter_map(ValueRef::as_int).any(i64::is_negative)
        }
        UnexpectedKey => {
            let Some(known) = baseline.and_then(accounts) else { return false };
            let is_known =
                |account: &Account<'_>| known.iter().any(|other| other.name == account.name);
            found
                .iter()
                .any(|account| !is_known(account) && !is_in_transfer(history, &account.name))
        }
        WrongTotal => {
            let expected = given_total.map(i128::from).or_else(|| total(baseline?));
            let actual = total(read.result);
            expected.is_some() && actual.is_some() && expected != actual
        }
        _ => false,
    }
}

struct Account<'h> {
    name: String,
    balance: ValueRef<'h>,
}

/// Returns an account's name in one form, whether it is a number or a string.
fn name_of(account: ValueRef<'_>) -> String {
    account.as_str().map_or_else(|| account.to_string(), String::from)
}

/// Returns the accounts in a map, or in a list whose indices are their names.
fn accounts(read: ValueRef<'_>) -> Option<Vec<Account<'_>>> {
    if let Some(map) = read.as_map() {
        return Some(
            map.iter().map(|(key, balance)| Account { name: name_of(key), balance }).collect(),
        );
    }
    let numbered = read.as_list()?.iter().enumerate();
    Some(numbered.map(|(index, balance)| Account { name: index.to_string(), balance }).collect())
}

/// Returns the total of a read, if all its balances are integers.
fn total(read: ValueRef<'_>) -> Option<i128> {
    accounts(read)?.iter().map(|account| account.balance.as_int().map(i128::from)).sum()
}

/// Returns whether any transfer was from or to an account, which may have created it.
fn is_in_transfer(history: &History, account: &str) -> bool {
    let requests = history.calls().iter().map(|call| history.op(call.invocation()));
    let transfers = requests.filter(|op| op.f() == "transfer").filter_map(|op| op.value().as_map());
    let mut ends =
        transfers.flat_map(|transfer| [transfer.get("from"), transfer.get("to")]).flatten();
    ends.any(|end| name_of(end) == account)
}
