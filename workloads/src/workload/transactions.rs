//! The `list-append`, `rw-register`, `predicates` and `replica-reads` workloads: random transactions over a
//! small pool of keys.
//!
//! These are the workloads of Elle (Kingsbury and Alvaro, VLDB 2020). Every write to a key is
//! unique, so the checker can infer dependencies from the values that were read.

use std::collections::BTreeSet;

use deposed_checkers::{
    Consistency, Guarantee, ListAppend, READ_RANGE, REMOVE_ROW, RwRegister, TxnDurability,
};
use deposed_core::recovery::is_refusal;
use deposed_core::{
    Context, Generator, Generators, Invocation, Next, Thread, WorkloadOption, WorkloadOptions,
};
use deposed_history::{Op, OpType, Value};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::definition::Property::TwoClientsPerNode;
use super::definition::{Definition, Sequence, option, read_percent};
use super::read_back::{Expected, RECENT_KEYS, ReadBack, includes, with_read_back};

const KEYS: WorkloadOption =
    WorkloadOption { range: (1, 100_000), ..option("keys", 5, 1, "Keys in use at a time") };
const KEYS_WITH_REPLICAS: WorkloadOption = WorkloadOption { default: 16, ..KEYS };
const WRITES_PER_KEY: WorkloadOption =
    option("writes-per-key", 8, 1, "Writes after which a key is retired");
const LENGTH: WorkloadOption =
    option("txn-length", 4, 1, "Maximum number of steps in a transaction");
const KEYS_PER_TXN: WorkloadOption =
    option("keys-per-txn", 4, 1, "Maximum number of distinct keys in a transaction");
const RANGES: WorkloadOption = option("ranges", 2, 1, "Ranges of keys in use at a time");
/// A second write to a row allows cycles of items, which are reported in place of those through a predicate.
const WRITES_PER_ROW: WorkloadOption = WorkloadOption { default: 1, ..WRITES_PER_KEY };
const REMOVALS: WorkloadOption = WorkloadOption {
    name: "remove-percent",
    about: "Share of the transactions on ranges whose rows are removed",
    default: 40,
    range: (0, 100),
};
const READS: WorkloadOption = read_percent(50);

pub(super) const LIST_APPEND: Definition = Definition {
    name: "list-append",
    about: "transactions over lists must satisfy the consistency level",
    options: &[KEYS, WRITES_PER_KEY, LENGTH, KEYS_PER_TXN, READS],
    requires: &["list-txn"],
    properties: &[],
    generators: |options| generators(options, LISTS, Mix::new(options)),
    guarantees: |_| vec![Guarantee::Durability, Guarantee::Isolation, Guarantee::Integrity],
    checkers: |guarantees| {
        vec![Box::new(ListAppend { consistency: guarantees.level() }), Box::new(TxnDurability)]
    },
};

pub(super) const RW_REGISTER: Definition = Definition {
    name: "rw-register",
    about: "transactions over registers must satisfy the consistency level",
    requires: &["register-txn"],
    generators: |options| generators(options, REGISTERS, Mix::new(options)),
    checkers: |guarantees| {
        vec![Box::new(RwRegister { consistency: guarantees.level() }), Box::new(TxnDurability)]
    },
    ..LIST_APPEND
};

pub(super) const PREDICATES: Definition = Definition {
    name: "predicates",
    about: "transactions that insert rows and read ranges must meet no phantom that the level forbids",
    options: &[RANGES, WRITES_PER_ROW, LENGTH, READS, REMOVALS],
    requires: &["list-txn", RANGE_TXN],
    generators: |options| {
        let keys = Sequence::starting_at(options.first_number);
        with_read_back(options, RangeTransactions::new(options, keys), read_back(LISTS))
    },
    ..LIST_APPEND
};

pub(super) const REPLICA_READS: Definition = Definition {
    name: "replica-reads",
    about: "read-only transactions on replicas must see snapshots of one order, however stale",
    options: &[KEYS_WITH_REPLICAS, WRITES_PER_KEY],
    requires: &["list-txn", REPLICA_TXN],
    properties: &[TwoClientsPerNode],
    generators: |options| generators(options, LISTS, Mix::with_replicas(options)),
    checkers: |guarantees| {
        let consistency = level_with_replicas(guarantees.level());
        vec![Box::new(ListAppend { consistency }), Box::new(TxnDurability)]
    },
    ..LIST_APPEND
};

/// The name of a `list-txn` that only reads, and that the client's own node serves even as a replica.
const REPLICA_TXN: &str = "replica-txn";
/// The share of a writer's transactions that are such reads. Only these can miss a write of their own session.
const OWN_READ_SHARE: f64 = 0.25;

/// The name of a `list-txn` that may read ranges.
const RANGE_TXN: &str = "range-txn";
/// The name of a `range-txn` that may remove rows.
const REMOVE_TXN: &str = "remove-txn";
/// The name of a `list-txn` that the client rolls back.
const ROLLBACK_TXN: &str = "rollback-txn";
/// The share of the transactions that are rolled back, if the client can do that.
const ROLLBACK_SHARE: f64 = 0.05;
/// The number of keys in a range.
const RANGE_WIDTH: usize = 8;

/// Weakens a store's level to what remains of it when replicas are read. They lag, so nothing about
/// real time remains, and they take no part in the primary's checks for serializability. A level that
/// names sessions is a promise that they can keep: a client sees its writes, and never goes back in time.
fn level_with_replicas(declared: Consistency) -> Consistency {
    let level = |name| Consistency::parse(name).expect("the level exists");
    let sessions = level("strong-session-snapshot-isolation");
    if declared.implies(sessions) && !declared.implies(level("strong-snapshot-isolation")) {
        return sessions;
    }
    if matches!(
        declared,
        Consistency::ReadYourWrites | Consistency::MonotonicReads | Consistency::Causal
    ) {
        return declared;
    }
    let mut levels = ["snapshot-isolation", "read-committed"].into_iter().map(level);
    levels.find(|&level| declared.implies(level)).unwrap_or_else(|| level("read-uncommitted"))
}

/// The kinds of transaction that a workload consists of.
#[derive(Clone, Copy)]
struct Mix {
    /// The keys in use at a time.
    pool: usize,
    /// The most steps, and the most distinct keys, of a random transaction.
    length: usize,
    keys: usize,
    read_percent: usize,
    /// If replicas are read, the first of the threads that do nothing else. They read all keys from their own nodes.
    first_reader: Option<Thread>,
}

impl Mix {
    fn new(options: &WorkloadOptions) -> Self {
        let [length, keys, read_percent] =
            [LENGTH, KEYS_PER_TXN, READS].map(|option| options.get(option));
        Self { pool: options.get(KEYS), length, keys, read_percent, first_reader: None }
    }

    /// Readers can disagree only about writes that commit side by side, so those are short and rarely
    /// conflict. Consecutive threads cover all nodes, so the primary has readers too.
    fn with_replicas(options: &WorkloadOptions) -> Self {
        let pool = options.get(KEYS_WITH_REPLICAS);
        Self {
            pool,
            length: 2,
            keys: 2,
            read_percent: 0,
            first_reader: Some(options.concurrency.div_ceil(2)),
        }
    }
}

/// The type of the objects that transactions work on.
#[derive(Clone, Copy)]
struct Objects {
    /// The operation's name in the client protocol.
    name: &'static str,
    /// The function of a step that writes.
    write: &'static str,
    track: fn(&mut Expected, &Op),
    is_complete: fn(&Value, &BTreeSet<Value>) -> bool,
}

const LISTS: Objects =
    Objects { name: "list-txn", write: "append", track: track_appends, is_complete: includes };
const REGISTERS: Objects = Objects {
    name: "register-txn",
    write: "w",
    track: track_overwritten,
    is_complete: |value, overwritten| !overwritten.contains(value),
};

impl Objects {
    fn txn(self, steps: Vec<Value>) -> Invocation {
        Invocation::new(self.name, Value::List(steps)).recorded_as("txn")
    }
}

fn step(f: &str, key: impl Into<Value>, value: impl Into<Value>) -> Value {
    Value::List(vec![f.into(), key.into(), value.into()])
}

/// Returns the key and value of each step of a transaction that has one key, and whether the step writes.
fn steps(event: &Op) -> impl Iterator<Item = (&Value, &Value, bool)> {
    event.value.as_list().unwrap_or_default().iter().filter_map(|step| match step.as_list()? {
        [f, ..] if f.as_str() == Some(READ_RANGE) => None,
        [f, key, value] => Some((key, value, f.as_str() != Some("r"))),
        _ => None,
    })
}

fn generators(options: &WorkloadOptions, objects: Objects, mix: Mix) -> Generators {
    let keys = Sequence::starting_at(options.first_number);
    let pool = (0..mix.pool).map(|_| PoolKey::fresh(&keys)).collect();
    let writes_per_key = options.get(WRITES_PER_KEY) as i64;
    let rolls_back = objects.name == LISTS.name && options.supports.contains(ROLLBACK_TXN);
    let main = Transactions { writes_per_key, objects, mix, rolls_back, keys, pool };
    with_read_back(options, main, read_back(objects))
}

fn read_back(objects: Objects) -> ReadBack {
    let read = move |key: &Value| objects.txn(vec![step("r", key.clone(), Value::Nil)]);
    ReadBack { is_complete: objects.is_complete, ..ReadBack::new(objects.track, read) }
}

struct Transactions {
    writes_per_key: i64,
    objects: Objects,
    mix: Mix,
    rolls_back: bool,
    keys: Sequence,
    pool: Vec<PoolKey>,
}

/// A key in use.
struct PoolKey {
    key: i64,
    /// The number of writes so far, which is also the last value written.
    writes: i64,
    /// The writes among them that the store refused. They do not use up the key.
    refused: i64,
}

impl PoolKey {
    fn fresh(keys: &Sequence) -> Self {
        Self { key: keys.next(), writes: 0, refused: 0 }
    }

    fn next_append(&mut self) -> Value {
        self.writes += 1;
        step(LISTS.write, self.key, self.writes)
    }
}

impl Generator for Transactions {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        let Self { writes_per_key, objects, mix, rolls_back, keys, pool } = self;
        let thread = cx.free[rng.random_range(..cx.free.len())];
        if mix.first_reader.is_some_and(|first| thread >= first || rng.random_bool(OWN_READ_SHARE))
        {
            let steps = pool.iter().map(|used| step("r", used.key, Value::Nil)).collect();
            let op = Invocation::new(REPLICA_TXN, Value::List(steps)).recorded_as("txn");
            return Next::Op { op, thread };
        }
        let length = rng.random_range(1..=mix.length);
        let slots: Vec<usize> =
            (0..length.min(mix.keys)).map(|_| rng.random_range(..pool.len())).collect();
        for &slot in &slots {
            if pool[slot].writes - pool[slot].refused >= *writes_per_key {
                pool[slot] = PoolKey::fresh(keys);
            }
        }
        let steps = slots.iter().cycle().take(length).map(|&slot| {
            let PoolKey { key, writes, .. } = &mut pool[slot];
            if rng.random_range(0..100) < mix.read_percent {
                return step("r", *key, Value::Nil);
            }
            *writes += 1;
            step(objects.write, *key, *writes)
        });
        let mut op = objects.txn(steps.collect());
        if *rolls_back && rng.random_bool(ROLLBACK_SHARE) {
            op.name = ROLLBACK_TXN.into();
        }
        Next::Op { op, thread }
    }

    fn update(&mut self, _cx: &Context<'_>, _thread: Thread, event: &Op) {
        count_refusals(self.pool.iter_mut(), event);
    }
}

/// Transactions that insert rows into a few ranges of keys, and read whole ranges.
///
/// Say that two of them each find the range from 0 to 7 empty, and then insert the rows 2 and 5. No row is
/// read or written by both, and yet no serial order explains that.
struct RangeTransactions {
    writes_per_key: i64,
    length: usize,
    read_percent: usize,
    keys: Sequence,
    ranges: Vec<Vec<PoolKey>>,
    remove_percent: usize,
    shrinking: ShrinkingRange,
}

/// A range that one transaction fills, and from which others then remove all rows but the first.
#[derive(Default)]
struct ShrinkingRange {
    rows: Vec<PoolKey>,
    /// The thread that is filling it.
    filler: Option<Thread>,
    /// The keys that nobody has tried to remove.
    left: Vec<i64>,
}

impl ShrinkingRange {
    fn fill(&mut self, keys: &Sequence, thread: Thread) -> Vec<Value> {
        if self.rows.first().is_none_or(|first| first.writes > first.refused) {
            self.rows = fresh_range(keys);
        }
        self.filler = Some(thread);
        self.rows.iter_mut().map(PoolKey::next_append).collect()
    }

    fn next_step(&mut self, read_percent: usize, rng: &mut ChaCha8Rng) -> Value {
        if self.left.is_empty() || rng.random_range(0..100) < read_percent {
            return read_range(&self.rows);
        }
        let key = self.left.swap_remove(rng.random_range(..self.left.len()));
        step(REMOVE_ROW, key, self.rows[0].writes)
    }

    fn update(&mut self, thread: Thread, event: &Op) {
        if event.kind != OpType::Invoke && self.filler.take_if(|filler| *filler == thread).is_some()
        {
            count_refusals(self.rows.iter_mut(), event);
            if event.kind == OpType::Ok {
                self.left = self.rows[1..].iter().map(|row| row.key).collect();
            }
        }
    }
}

impl RangeTransactions {
    fn new(options: &WorkloadOptions, keys: Sequence) -> Self {
        Self {
            writes_per_key: options.get(WRITES_PER_ROW) as i64,
            length: options.get(LENGTH),
            read_percent: options.get(READS),
            ranges: (0..options.get(RANGES)).map(|_| fresh_range(&keys)).collect(),
            remove_percent: if options.supports.contains(REMOVE_TXN) {
                options.get(REMOVALS)
            } else {
                0
            },
            shrinking: ShrinkingRange::default(),
            keys,
        }
    }

    fn next_step(&mut self, rng: &mut ChaCha8Rng) -> Value {
        let slot = rng.random_range(..self.ranges.len());
        let has_room = |row: &PoolKey| row.writes - row.refused < self.writes_per_key;
        if !self.ranges[slot].iter().any(has_room) {
            self.ranges[slot] = fresh_range(&self.keys);
        }
        let range = &mut self.ranges[slot];
        if rng.random_range(0..100) < self.read_percent {
            return read_range(range);
        }
        let mut open = Vec::from_iter(range.iter_mut().filter(|row| has_room(row)));
        open.swap_remove(rng.random_range(..open.len())).next_append()
    }
}

fn read_range(rows: &[PoolKey]) -> Value {
    step(READ_RANGE, Value::pair(rows[0].key, rows[RANGE_WIDTH - 1].key), Value::Nil)
}

fn fresh_range(keys: &Sequence) -> Vec<PoolKey> {
    (0..RANGE_WIDTH).map(|_| PoolKey::fresh(keys)).collect()
}

impl Generator for RangeTransactions {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        let thread = cx.free[rng.random_range(..cx.free.len())];
        let places = 0..rng.random_range(1..=self.length);
        let (name, steps) = if rng.random_range(0..100) >= self.remove_percent {
            (RANGE_TXN, places.map(|_| self.next_step(rng)).collect())
        } else if self.shrinking.left.is_empty() && self.shrinking.filler.is_none() {
            (RANGE_TXN, self.shrinking.fill(&self.keys, thread))
        } else {
            (REMOVE_TXN, places.map(|_| self.shrinking.next_step(self.read_percent, rng)).collect())
        };
        Next::Op { op: Invocation::new(name, Value::List(steps)).recorded_as("txn"), thread }
    }

    fn update(&mut self, _cx: &Context<'_>, thread: Thread, event: &Op) {
        self.shrinking.update(thread, event);
        count_refusals(self.ranges.iter_mut().flatten(), event);
    }
}

/// Notes the writes that the store has refused.
fn count_refusals<'a>(keys: impl Iterator<Item = &'a mut PoolKey>, event: &Op) {
    if !is_refusal(event) {
        return;
    }
    for used in keys {
        let writes =
            steps(event).filter(|&(key, _, writes)| writes && key.as_int() == Some(used.key));
        used.refused += writes.count() as i64;
    }
}

/// Returns what is expected of a key. Only recent keys count: a long run has too many to read.
fn expected_of<'e>(expected: &'e mut Expected, key: &Value) -> &'e mut BTreeSet<Value> {
    if let Some(old) = expected.len().checked_sub(RECENT_KEYS + 1) {
        expected[old].clear();
    }
    expected.entry(key.clone()).or_default()
}

/// Notes the committed appends, which a list must include.
fn track_appends(expected: &mut Expected, event: &Op) {
    for (key, value, writes) in steps(event) {
        let committed = writes && event.kind == OpType::Ok;
        expected_of(expected, key).extend(committed.then(|| value.clone()));
    }
    // Whether a row is there shows nothing once it may have been removed.
    for step in event.value.as_list().unwrap_or_default() {
        if let Some([f, key, element]) = step.as_list()
            && f.as_str() == Some(REMOVE_ROW)
        {
            expected.shift_remove(key);
            if event.kind == OpType::Fail {
                expected_of(expected, key).insert(element.clone());
            }
        }
    }
}

/// Notes the values that a register must no longer have: those which a committed transaction saw or
/// wrote before it wrote another, and nil.
fn track_overwritten(expected: &mut Expected, event: &Op) {
    for (number, (key, value, writes)) in steps(event).enumerate() {
        let overwritten = expected_of(expected, key);
        if writes && event.kind == OpType::Ok {
            let earlier = steps(event).take(number).filter(|step| step.0 == key && step.1 != value);
            overwritten.extend(earlier.map(|step| step.1.clone()).chain([Value::Nil]));
        }
    }
}
