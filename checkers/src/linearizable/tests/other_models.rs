//! Oracle specifications and tests for all models except registers.

use std::collections::{BTreeSet, VecDeque};

use super::oracle::{End, Spec, fuzz, history, is_linearizable, random_calls, rounds, show};
use super::{parsed, with_scope};
use crate::linearizable::decide::Decision;
use crate::linearizable::models::{FifoQueue, Kv, MultiRegister};
use crate::linearizable::{unique_appends, unique_queue};
use crate::random::Random;
use crate::{Budget, Checker, Linearizable, ModelKind, Verdict};
use deposed_history::Value;

pub(super) fn built_in(kind: ModelKind) -> Vec<(&'static str, Box<dyn Checker>)> {
    vec![("product", Box::new(Linearizable::new(kind)) as Box<dyn Checker>)]
}

fn pair(key: &str, value: Value) -> Value {
    Value::List(vec![key.into(), value])
}

fn ints(items: impl IntoIterator<Item = i64>) -> Value {
    Value::List(items.into_iter().map(Value::Int).collect())
}

/// One key of a store of strings.
pub(crate) struct KvSpec {
    pub(crate) unique: bool,
    pub(crate) puts: bool,
}

#[derive(Debug, Clone)]
pub(crate) enum KvOp {
    Get(String),
    Put(String),
    Append(String),
}

impl Spec for KvSpec {
    type Op = KvOp;
    type State = String;

    fn init(&self) -> String {
        String::new()
    }

    fn random(&self, random: &mut Random, serial: i64, _process: u32) -> KvOp {
        let text = if self.unique {
            format!("<{serial}>")
        } else {
            ["a", "b", "ab", ""][random.below(4) as usize].to_owned()
        };
        match random.below(if self.puts { 5 } else { 4 }) {
            0 | 1 => KvOp::Get(String::new()),
            2 | 3 => KvOp::Append(text),
            _ => KvOp::Put(text),
        }
    }

    fn execute(&self, state: &mut String, op: &mut KvOp) -> bool {
        match op {
            KvOp::Get(v) => v.clone_from(state),
            KvOp::Put(v) => state.clone_from(v),
            KvOp::Append(v) => state.push_str(v),
        }
        true
    }

    fn replay(&self, state: &mut String, op: &KvOp, _process: u32, end: End) -> bool {
        match op {
            KvOp::Get(v) => end != End::Ok || v == state,
            KvOp::Put(v) => {
                state.clone_from(v);
                true
            }
            KvOp::Append(v) => {
                state.push_str(v);
                true
            }
        }
    }

    fn corrupt(&self, op: &mut KvOp, random: &mut Random) {
        let KvOp::Get(v) = op else { return };
        if self.unique && !v.is_empty() && random.chance(60) {
            let mut texts = Vec::from_iter(v.split_inclusive('>'));
            let [one, other] = [(); 2].map(|()| random.below(texts.len() as u64) as usize);
            match random.below(3) {
                0 => texts.swap(one, other),
                1 => texts.truncate(one),
                _ => drop(texts.remove(one)),
            }
            *v = texts.concat();
        } else if random.chance(50) {
            let cut = v.char_indices().map(|(at, _)| at).nth(random.below(4) as usize);
            v.truncate(cut.unwrap_or(0));
        } else if self.unique {
            v.push_str(&format!("<{}>", random.below(6) + 1));
        } else {
            v.push('b');
        }
    }

    fn events(&self, op: &KvOp) -> (&'static str, Value, Value) {
        let text = |v: &String| Value::str(v.as_str());
        match op {
            KvOp::Get(v) => ("get", pair("k", Value::Nil), pair("k", text(v))),
            KvOp::Put(v) => ("put", pair("k", text(v)), pair("k", text(v))),
            KvOp::Append(v) => ("append", pair("k", text(v)), Value::Nil),
        }
    }
}

#[test]
fn kv_agrees_with_brute_force() {
    for (unique, puts) in [(true, false), (true, true), (false, true)] {
        let mut checkers = built_in(ModelKind::Kv);
        checkers.push(("search", Box::new(Linearizable::with_model(Kv).keyed(true))));
        fuzz("kv", &KvSpec { unique, puts }, &checkers, 8);
    }
}

#[test]
fn unique_appends_need_no_search() {
    let mut counts = [0, 0];
    for round in 0..rounds() {
        let spec = KvSpec { unique: true, puts: round % 4 > 0 };
        let calls = random_calls(&spec, &mut Random::new(round), 11, round % 3 * 20);
        let history = history(&spec, &calls);
        let decision = with_scope(&history, true, |scope| {
            unique_appends::decide(&Kv, scope, &parsed(&Kv, scope))
        });
        let is_legal = is_linearizable(&spec, &calls);
        match (is_legal, decision) {
            (true, Some(Decision::Linearizable(_))) | (false, Some(Decision::Violation(_))) => {}
            (_, decision) => panic!("{is_legal}, but {decision:?}\n{}", show(&history)),
        }
        counts[usize::from(is_legal)] += 1;
    }
    assert!(counts.iter().all(|count| *count > rounds() / 10), "{counts:?}");
}

/// Registers that are read and written together.
pub(super) struct MultiSpec {
    pub(super) initial: Option<i64>,
}

#[derive(Debug, Clone)]
pub(super) struct Txn(pub(super) Vec<(bool, usize, Option<i64>)>);

impl Spec for MultiSpec {
    type Op = Txn;
    type State = [Option<i64>; 2];

    fn init(&self) -> Self::State {
        [self.initial; 2]
    }

    fn random(&self, random: &mut Random, _serial: i64, _process: u32) -> Txn {
        let access = |random: &mut Random| {
            let write = random.chance(50);
            let value = Some(random.below(3) as i64).filter(|v| write && *v > 0);
            (write, random.below(2) as usize, value)
        };
        Txn((0..1 + random.below(3)).map(|_| access(random)).collect())
    }

    fn execute(&self, state: &mut Self::State, op: &mut Txn) -> bool {
        for (write, register, value) in &mut op.0 {
            if *write {
                state[*register] = *value;
            } else {
                *value = state[*register];
            }
        }
        true
    }

    fn replay(&self, state: &mut Self::State, op: &Txn, _process: u32, end: End) -> bool {
        for (write, register, value) in &op.0 {
            if *write {
                state[*register] = *value;
            } else if end == End::Ok && *value != state[*register] {
                return false;
            }
        }
        true
    }

    fn corrupt(&self, op: &mut Txn, random: &mut Random) {
        if let Some(read) = op.0.iter_mut().find(|access| !access.0) {
            read.2 = Some(random.below(3) as i64).filter(|v| *v > 0);
        }
    }

    fn events(&self, op: &Txn) -> (&'static str, Value, Value) {
        let list = |result: bool| {
            let item = |&(write, register, value): &(bool, usize, Option<i64>)| {
                let value = value.filter(|_| write || result);
                let name = ["x", "y"][register];
                Value::List(vec![if write { "w" } else { "r" }.into(), name.into(), value.into()])
            };
            Value::List(op.0.iter().map(item).collect())
        };
        ("txn", list(false), list(true))
    }
}

#[test]
fn multi_registers_agree_with_brute_force() {
    fuzz("multi-register", &MultiSpec { initial: None }, &built_in(ModelKind::MultiRegister), 7);
}

#[test]
fn multi_registers_that_begin_with_a_number_agree_with_brute_force() {
    let checker = Linearizable::with_model(MultiRegister { initial: Some(1) });
    fuzz("multi-register:1", &MultiSpec { initial: Some(1) }, &[("product", Box::new(checker))], 7);
}

/// The variants of locks.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Mutex,
    Lock,
    /// A lock whose acquire returns a name that differs from its argument.
    Named,
    /// A lock whose acquire returns a fresh token for the release.
    Token,
}

pub(super) struct HoldSpec(pub(super) Kind);

#[derive(Debug, Clone)]
pub(super) struct Hold {
    pub(super) acquire: bool,
    pub(super) owner: u32,
    /// The token returned by an acquire or passed to a release; 0 for none.
    pub(super) token: i64,
}

impl Spec for HoldSpec {
    type Op = Hold;
    /// The owner, the hold count and the last token.
    type State = (u32, u32, i64);

    fn init(&self) -> (u32, u32, i64) {
        (0, 0, 0)
    }

    fn random(&self, random: &mut Random, serial: i64, process: u32) -> Hold {
        let acquire = random.chance(50);
        let token = match self.0 {
            Kind::Token if acquire => serial,
            Kind::Token => random.below(serial as u64) as i64,
            _ => 0,
        };
        Hold { acquire, owner: process, token }
    }

    fn execute(&self, state: &mut (u32, u32, i64), op: &mut Hold) -> bool {
        let before = *state;
        let owns = if op.token == 0 { state.0 == op.owner } else { state.2 == op.token };
        let fits = match (self.0, op.acquire) {
            (Kind::Mutex | Kind::Lock | Kind::Named | Kind::Token, true) => state.1 == 0,
            (Kind::Mutex, false) => state.1 == 1,
            (Kind::Lock | Kind::Named | Kind::Token, false) => state.1 == 1 && owns,
        };
        if fits {
            let held = if op.acquire { before.1 + 1 } else { before.1 - 1 };
            let owner = if held > 0 { op.owner } else { 0 };
            *state = (owner, held, if op.acquire { op.token } else { before.2 });
        }
        fits
    }

    fn replay(&self, state: &mut (u32, u32, i64), op: &Hold, _process: u32, _end: End) -> bool {
        self.execute(state, &mut op.clone())
    }

    fn corrupt(&self, op: &mut Hold, random: &mut Random) {
        if random.chance(60) {
            op.acquire = !op.acquire;
        }
    }

    fn events(&self, op: &Hold) -> (&'static str, Value, Value) {
        let f = if op.acquire { "acquire" } else { "release" };
        let [argument, returned] =
            ["asked", "told"].map(|word| Value::str(format!("{word} {}", op.owner)));
        let value = match self.0 {
            Kind::Named if op.acquire => return (f, argument, returned),
            Kind::Token if op.acquire => return (f, Value::Nil, Value::Int(op.token)),
            Kind::Token if op.token != 0 => Value::Int(op.token),
            Kind::Named if op.owner % 3 == 1 => argument,
            Kind::Named if op.owner % 3 == 2 => returned,
            _ => Value::Nil,
        };
        (f, value.clone(), value)
    }
}

/// A mutex that anyone may release.
#[test]
fn mutexes_agree_with_brute_force() {
    fuzz("mutex", &HoldSpec(Kind::Mutex), &built_in(ModelKind::Mutex), 9);
}

/// A lock that only its owner may release.
#[test]
fn locks_agree_with_brute_force() {
    fuzz("lock", &HoldSpec(Kind::Lock), &built_in(ModelKind::Lock), 9);
}

#[test]
fn locks_of_owners_with_several_names_agree_with_brute_force() {
    fuzz("lock", &HoldSpec(Kind::Named), &built_in(ModelKind::Lock), 9);
}

/// No operation is indeterminate here, because the checker could not know its token.
#[test]
fn locks_with_tokens_agree_with_brute_force() {
    let spec = HoldSpec(Kind::Token);
    let checker = Linearizable::new(ModelKind::Lock);
    let mut counts = [0, 0];
    for round in 0..rounds() {
        let mut random = Random::new(round);
        let size = 1 + random.below(9) as usize;
        let calls = random_calls(&spec, &mut random, size, 0);
        let is_legal = is_linearizable(&spec, &calls);
        let history = history(&spec, &calls);
        let analysis = checker.check(&history, &Budget::unlimited());
        let expected = if is_legal { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(analysis.verdict, expected, "round {round}: {}", show(&history));
        counts[usize::from(is_legal)] += 1;
    }
    assert!(counts.iter().all(|count| *count > rounds() / 20), "{counts:?}");
}

/// A queue with unique or repeating values.
pub(crate) struct QueueSpec {
    pub(crate) unique: bool,
    /// Whether corrupted results are drawn from a narrower range.
    pub(crate) narrow: bool,
}

#[derive(Debug, Clone)]
pub(crate) enum QueueOp {
    Enqueue(i64),
    Dequeue(Option<i64>),
}

impl Spec for QueueSpec {
    type Op = QueueOp;
    type State = VecDeque<i64>;

    fn init(&self) -> VecDeque<i64> {
        VecDeque::new()
    }

    fn random(&self, random: &mut Random, serial: i64, _process: u32) -> QueueOp {
        if random.chance(50) {
            QueueOp::Enqueue(if self.unique { serial } else { random.below(2) as i64 })
        } else {
            QueueOp::Dequeue(None)
        }
    }

    fn execute(&self, state: &mut VecDeque<i64>, op: &mut QueueOp) -> bool {
        match op {
            QueueOp::Enqueue(v) => state.push_back(*v),
            QueueOp::Dequeue(v) => *v = state.pop_front(),
        }
        true
    }

    fn replay(&self, state: &mut VecDeque<i64>, op: &QueueOp, _process: u32, end: End) -> bool {
        match op {
            QueueOp::Enqueue(v) => {
                state.push_back(*v);
                true
            }
            QueueOp::Dequeue(v) => {
                let head = state.pop_front();
                end != End::Ok || head == *v
            }
        }
    }

    fn corrupt(&self, op: &mut QueueOp, random: &mut Random) {
        if let QueueOp::Dequeue(v) = op {
            let other = random.below(if self.narrow { 4 } else { 7 }) as i64;
            let emptied = self.unique && random.chance(30);
            *v = Some(other).filter(|v| *v > 0 && !emptied);
        }
    }

    fn events(&self, op: &QueueOp) -> (&'static str, Value, Value) {
        match op {
            QueueOp::Enqueue(v) => ("enqueue", Value::Int(*v), Value::Int(*v)),
            QueueOp::Dequeue(v) => ("dequeue", Value::Nil, (*v).into()),
        }
    }
}

/// Every value enqueued once.
#[test]
fn unique_queues_agree_with_brute_force() {
    let spec = QueueSpec { unique: true, narrow: false };
    fuzz("queue, unique", &spec, &built_in(ModelKind::FifoQueue), 9);
}

#[test]
fn unique_queues_need_no_search() {
    let spec = QueueSpec { unique: true, narrow: false };
    for round in 0..rounds() {
        let calls = random_calls(&spec, &mut Random::new(round), 11, round % 3 * 20);
        let history = history(&spec, &calls);
        let decision = with_scope(&history, false, |scope| {
            unique_queue::decide(&FifoQueue, scope, &parsed(&FifoQueue, scope))
        });
        let is_legal = decision.map(|decision| decision.violation().is_none());
        assert_eq!(is_legal, Some(is_linearizable(&spec, &calls)), "{}", show(&history));
    }
}

/// Values that repeat.
#[test]
fn small_queues_agree_with_brute_force() {
    let spec = QueueSpec { unique: false, narrow: true };
    fuzz("queue, small", &spec, &built_in(ModelKind::FifoQueue), 9);
}

/// A set that is read as a whole.
pub(super) struct SetSpec {
    pub(super) unique: bool,
}

#[derive(Debug, Clone)]
pub(super) enum SetOp {
    Add(i64),
    Read(BTreeSet<i64>),
}

impl Spec for SetSpec {
    type Op = SetOp;
    type State = BTreeSet<i64>;

    fn init(&self) -> BTreeSet<i64> {
        BTreeSet::new()
    }

    fn random(&self, random: &mut Random, serial: i64, _process: u32) -> SetOp {
        if random.chance(50) {
            SetOp::Add(if self.unique { serial } else { random.below(3) as i64 })
        } else {
            SetOp::Read(BTreeSet::new())
        }
    }

    fn execute(&self, state: &mut BTreeSet<i64>, op: &mut SetOp) -> bool {
        match op {
            SetOp::Add(v) => {
                state.insert(*v);
            }
            SetOp::Read(seen) => seen.clone_from(state),
        }
        true
    }

    fn replay(&self, state: &mut BTreeSet<i64>, op: &SetOp, _process: u32, end: End) -> bool {
        match op {
            SetOp::Add(v) => {
                state.insert(*v);
                true
            }
            SetOp::Read(seen) => end != End::Ok || seen == state,
        }
    }

    fn corrupt(&self, op: &mut SetOp, random: &mut Random) {
        let SetOp::Read(seen) = op else { return };
        let v = random.below(if self.unique { 9 } else { 3 }) as i64;
        if !seen.remove(&v) {
            seen.insert(v);
        }
    }

    fn events(&self, op: &SetOp) -> (&'static str, Value, Value) {
        match op {
            SetOp::Add(v) => ("add", Value::Int(*v), Value::Int(*v)),
            SetOp::Read(seen) => ("read", Value::Nil, ints(seen.iter().rev().copied())),
        }
    }
}

/// Every element added once.
#[test]
fn unique_sets_agree_with_brute_force() {
    fuzz("set, unique", &SetSpec { unique: true }, &built_in(ModelKind::Set), 9);
}

/// Elements added again and again.
#[test]
fn small_sets_agree_with_brute_force() {
    fuzz("set, small", &SetSpec { unique: false }, &built_in(ModelKind::Set), 9);
}

/// A number that goes up, or up and down.
pub(super) struct CounterSpec {
    pub(super) down: bool,
}

#[derive(Debug, Clone)]
pub(super) enum CounterOp {
    Add(i64),
    Read(i64),
}

impl Spec for CounterSpec {
    type Op = CounterOp;
    type State = i64;

    fn init(&self) -> i64 {
        0
    }

    fn random(&self, random: &mut Random, _serial: i64, _process: u32) -> CounterOp {
        if random.chance(50) {
            CounterOp::Add(random.below(3) as i64 - i64::from(self.down))
        } else {
            CounterOp::Read(0)
        }
    }

    fn execute(&self, state: &mut i64, op: &mut CounterOp) -> bool {
        match op {
            CounterOp::Add(n) => *state += *n,
            CounterOp::Read(n) => *n = *state,
        }
        true
    }

    fn replay(&self, state: &mut i64, op: &CounterOp, _process: u32, end: End) -> bool {
        match op {
            CounterOp::Add(n) => {
                *state += n;
                true
            }
            CounterOp::Read(n) => end != End::Ok || n == state,
        }
    }

    fn corrupt(&self, op: &mut CounterOp, random: &mut Random) {
        if let CounterOp::Read(n) = op {
            *n += random.below(3) as i64 - 1;
        }
    }

    fn events(&self, op: &CounterOp) -> (&'static str, Value, Value) {
        match op {
            CounterOp::Add(n) => ("add", Value::Int(*n), Value::Nil),
            CounterOp::Read(n) => ("read", Value::Nil, Value::Int(*n)),
        }
    }
}

/// A counter that only grows.
#[test]
fn growing_counters_agree_with_brute_force() {
    fuzz("counter, growing", &CounterSpec { down: false }, &built_in(ModelKind::Counter), 9);
}

/// A counter that goes up and down.
#[test]
fn counters_agree_with_brute_force() {
    fuzz("counter", &CounterSpec { down: true }, &built_in(ModelKind::Counter), 9);
}
