//! The `list-append` and `rw-register` workloads: random transactions over a small pool of keys.
//!
//! These are the workloads of Elle (Kingsbury and Alvaro, VLDB 2020). Every write to a key is
//! unique, so the checker can infer dependencies from the values that were read.

use deposed_checkers::{Checker, Guarantees, ListAppend, RwRegister, TxnDurability};
use deposed_core::generator::from_fn;
use deposed_core::{Generators, Invocation, WorkloadOption, WorkloadOptions};
use deposed_history::{Op, OpType, Value};
use rand::RngExt;

use super::definition::Property::NumbersKeys;
use super::definition::{Definition, option, read_percent};
use super::final_reads::{Expected, RECENT_KEYS, with_final_reads};

const KEYS: WorkloadOption = WorkloadOption {
    name: "keys",
    about: "Keys in use at a time",
    default: 5,
    range: (1, 100_000),
};
const WRITES_PER_KEY: WorkloadOption =
    option("writes-per-key", 8, 1, "Writes after which a key is retired");
const LENGTH: WorkloadOption =
    option("txn-length", 4, 1, "Maximum number of steps in a transaction");
const KEYS_PER_TXN: WorkloadOption =
    option("keys-per-txn", 4, 1, "Maximum number of distinct keys in a transaction");
const READS: WorkloadOption = read_percent(50);

pub(super) const LIST_APPEND: Definition = Definition {
    name: "list-append",
    about: "transactions over lists must satisfy the consistency level",
    options: &[KEYS, WRITES_PER_KEY, LENGTH, KEYS_PER_TXN, READS],
    requires: &["list-txn"],
    properties: &[NumbersKeys],
    generators: |options| generators(options.clone(), "list-txn", "append"),
    checkers: |guarantees| {
        vec![Box::new(ListAppend { consistency: guarantees.level() }), durability(guarantees)]
    },
};

pub(super) const RW_REGISTER: Definition = Definition {
    name: "rw-register",
    about: "transactions over registers must satisfy the consistency level",
    requires: &["register-txn"],
    generators: |options| generators(options.clone(), "register-txn", "w"),
    checkers: |guarantees| {
        vec![Box::new(RwRegister { consistency: guarantees.level() }), durability(guarantees)]
    },
    ..LIST_APPEND
};

fn durability(guarantees: &Guarantees) -> Box<dyn Checker> {
    Box::new(TxnDurability { permits_loss: !guarantees.durability })
}

fn generators(options: WorkloadOptions, name: &'static str, write: &'static str) -> Generators {
    let txn = move |steps| Invocation::new(name, Value::List(steps)).recorded_as("txn");
    let step = |f: &str, key: Value, value: Value| Value::List(vec![f.into(), key, value]);
    let first_key = options.first_key as i64;
    let mut next_key = first_key + options.get(KEYS) as i64;
    // The keys in use, each with its number of writes.
    let mut pool: Vec<(i64, i64)> = (first_key..next_key).map(|key| (key, 0)).collect();
    let main = from_fn(move |_, rng| {
        let length = rng.random_range(1..=options.get(LENGTH));
        let slots: Vec<usize> = (0..length.min(options.get(KEYS_PER_TXN)))
            .map(|_| rng.random_range(..pool.len()))
            .collect();
        let steps = slots.iter().cycle().take(length).map(|&slot| {
            let (key, writes) = &mut pool[slot];
            if rng.random_range(0..100) < options.get(READS) {
                return step("r", (*key).into(), Value::Nil);
            }
            *writes += 1;
            step(write, (*key).into(), (*writes).into())
        });
        let steps = steps.collect();
        for slot in slots {
            if pool[slot].1 >= options.get(WRITES_PER_KEY) as i64 {
                pool[slot] = (next_key, 0);
                next_key += 1;
            }
        }
        Some(txn(steps))
    });
    with_final_reads(main, track_writes, move |key| txn(vec![step("r", key.clone(), Value::Nil)]))
}

/// Expects the committed writes of the recent keys. A long run has too many keys to read them all.
fn track_writes(expected: &mut Expected, event: &Op) {
    for step in event.value.as_list().unwrap_or_default() {
        let Some([f, key, value]) = step.as_list() else { continue };
        let committed = event.kind == OpType::Ok && f.as_str() != Some("r");
        expected.entry(key.clone()).or_default().extend(committed.then(|| value.clone()));
        if let Some(old) = expected.len().checked_sub(RECENT_KEYS + 1) {
            expected[old].clear();
        }
    }
}
