//! Runs a workload's read-back, and watches what could not be read.
//!
//! The workload decides what to read and when to give up. So the reads of any workload are judged here, by their
//! requests alone: one is unread if its last attempt through every node has failed.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use deposed_core::scenario::{Duty, Shortfall};
use deposed_core::{Answer, ChaCha8Rng, Context, Function, Generator, Invocation, Next, Thread};
use deposed_history::{Op, OpType, Value};

use super::experience::{Access, Experience};
use super::streak::Streak;
use super::{Call, WorkloadName};

/// The most keys that a shortfall names.
const NAMED_KEYS_MAX: usize = 2;

/// The convergence times without a new answer after which a read-back is cut off. The bundled workloads give up by
/// themselves after one, to which their last reads add.
pub(super) const WAITS_OF_READ_BACK: u64 = 3;

/// A generator on the threads of the nodes that are up.
#[derive(Default)]
pub(super) struct ReadBackInspection {
    /// `None` once it is exhausted.
    generator: Option<Box<dyn Generator>>,
    threads: Vec<Thread>,
    in_flight: usize,
    /// The number of convergence times for which it goes on without a new answer.
    pub(super) waits: u64,
    /// The hash of each answer so far, together with its node.
    answers: BTreeSet<u64>,
    by_workload: BTreeMap<WorkloadName, Reads>,
}

/// The reads of one workload.
#[derive(Default)]
struct Reads {
    /// The requests, by their arguments.
    requests: BTreeMap<Value, Request>,
    /// The failures since a request was last served that no node had served, and the same for each node.
    failures: Streak,
    failures_by_node: BTreeMap<Arc<str>, Streak>,
}

struct Request {
    key: Option<String>,
    /// Whether each node that was asked has served its last attempt.
    by_node: BTreeMap<Arc<str>, bool>,
}

impl ReadBackInspection {
    pub(super) fn new(
        generator: Option<Box<dyn Generator>>,
        threads: Vec<Thread>,
        waits: u64,
    ) -> Self {
        let generator = generator.filter(|_| !threads.is_empty());
        Self { generator, threads, waits, ..Self::default() }
    }

    pub(super) const fn is_done(&self) -> bool {
        self.generator.is_none() && self.in_flight == 0
    }

    /// Returns whether it has come to its end, with some node to ask.
    pub(super) const fn has_evidence(&self) -> bool {
        self.is_done() && !self.threads.is_empty()
    }

    pub(super) fn count_answers(&self) -> usize {
        self.answers.len()
    }

    pub(super) fn next(
        &mut self,
        cx: &Context<'_>,
        rng: &mut ChaCha8Rng,
    ) -> Option<(Thread, Invocation)> {
        let free = &own(cx.free, &self.threads);
        let generator = self.generator.as_mut().filter(|_| !free.is_empty())?;
        match generator.next(&Context { free, threads: &self.threads, ..*cx }, rng) {
            Next::Op { op, thread } => {
                self.in_flight += 1;
                return Some((thread, op));
            }
            Next::Done => self.generator = None,
            Next::Pending { .. } => {}
        }
        None
    }

    /// Passes an invocation or a completion on to the generator.
    pub(super) fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        self.in_flight -= usize::from(event.kind != OpType::Invoke);
        if let Some(generator) = &mut self.generator {
            let free = &own(cx.free, &self.threads);
            generator.update(&Context { free, threads: &self.threads, ..*cx }, thread, event);
        }
    }

    pub(super) fn observe(&mut self, call: &Call<'_>) {
        let node = &call.seat.node;
        let is_served = Answer::of_completion(call.completion) != Answer::Unserved;
        if is_served {
            let answer = (&call.seat.workload, node, &call.request.value, &call.completion.value);
            self.answers.insert(BuildHasherDefault::<DefaultHasher>::default().hash_one(answer));
        }
        if !fetches(call.request) {
            return;
        }
        let reads = self.by_workload.entry(call.seat.workload.clone()).or_default();
        let unasked = || Request { key: keys_of(call.request).pop(), by_node: BTreeMap::new() };
        let Request { by_node, .. } =
            reads.requests.entry(call.request.value.clone()).or_insert_with(unasked);
        let was_unread = !by_node.values().any(|&was_served| was_served);
        let was_unread_here = by_node.insert(Arc::clone(node), is_served) != Some(true);
        let of_node = reads.failures_by_node.entry(Arc::clone(node)).or_default();
        for (failures, was_unread) in
            [(&mut reads.failures, was_unread), (of_node, was_unread_here)]
        {
            match (was_unread, is_served) {
                (true, true) => *failures = Streak::default(),
                (true, false) => failures.add(call),
                (false, _) => {}
            }
        }
    }

    /// Returns a shortfall for each workload with keys that no node would read, or else for each node that would not
    /// read some although it has to.
    pub(super) fn shortfalls(&self, experience: &Experience, recovery_ns: u64) -> Vec<Shortfall> {
        let mut shortfalls = Vec::new();
        for (workload, reads) in &self.by_workload {
            let written = experience.writers.get(workload);
            if let Some(unread) = reads.shortfall(None, written, recovery_ns) {
                shortfalls.push(unread);
            } else if experience.do_all_nodes_serve(Access::Read, workload) {
                let nodes = reads.failures_by_node.keys();
                shortfalls.extend(
                    nodes.filter_map(|node| reads.shortfall(Some(node), written, recovery_ns)),
                );
            }
        }
        shortfalls
    }
}

impl Reads {
    /// Returns the shortfall of the requests that a node, or every node, has failed last. `written` are the keys of
    /// the acknowledged writes.
    fn shortfall(
        &self,
        node: Option<&Arc<str>>,
        written: Option<&BTreeSet<String>>,
        recovery_ns: u64,
    ) -> Option<Shortfall> {
        let mut unread = Vec::new();
        for Request { key, by_node } in self.requests.values() {
            let has_failed = match node {
                Some(node) => by_node.get(node) == Some(&false),
                None => !by_node.values().any(|&is_served| is_served),
            };
            unread.extend(has_failed.then_some(key));
        }
        // A client may take a key that does not exist for an error.
        let was_written = |key: &&Option<String>| {
            written.is_some_and(|written| {
                written.is_empty() || key.as_ref().is_none_or(|key| written.contains(key))
            })
        };
        unread.sort_by_key(|key| !was_written(key));
        let has_worked = was_written(unread.first()?);
        let keys = unread.into_iter().flatten().take(NAMED_KEYS_MAX).cloned().collect();
        let failures = node.map_or(&self.failures, |node| &self.failures_by_node[node]);
        let duty = Duty::ReadBack { node: node.map(|node| node.to_string()), keys };
        Some(Shortfall { has_worked, ..failures.shortfall(duty, false, recovery_ns)? })
    }
}

fn own(threads: &[Thread], up: &[Thread]) -> Vec<Thread> {
    threads.iter().copied().filter(|thread| up.binary_search(thread).is_ok()).collect()
}

/// Returns whether an operation gets data out of the store. A queue is read by dequeuing.
pub(super) fn fetches(request: &Invocation) -> bool {
    Access::of(request) == Some(Access::Read)
        || Function::named(&request.f) == Some(Function::Dequeue)
}

/// Returns the key of an operation, or those of a transaction's steps. There is none for a single object.
pub(super) fn keys_of(request: &Invocation) -> Vec<String> {
    let name = |key: &Value| key.as_str().map_or_else(|| key.to_string(), String::from);
    match (Function::named(&request.f), request.value.as_list()) {
        (Some(Function::Txn), Some(steps)) => {
            steps.iter().filter_map(|step| step.as_list()?.get(1)).map(name).collect()
        }
        (_, Some([key @ Value::Str(_), _])) => vec![name(key)],
        _ => Vec::new(),
    }
}
