//! Every key that was written is read back through every node.
//!
//! Keys are read in rounds. A key is read again while its replicas disagree or lack acknowledged
//! writes. Time counts from the last change in any answer, so that a replica which is still
//! catching up is taken for neither lost nor diverged. A return to an earlier answer is no change:
//! a node that passes reads on to one replica after another would otherwise never be at rest.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use deposed_core::recovery::{Observation, STABLE_READS};
use deposed_core::{Context, Generator, Invocation, Next, Thread};
use deposed_history::{Op, OpType, Value};
use indexmap::IndexMap;
use rand_chacha::ChaCha8Rng;

use super::Notes;
use crate::workload::definition::{MS, key_and_payload};

/// The most reads in flight through one node. Each further one would only start another client.
const READERS_PER_NODE: usize = 4;

/// Keys without expected elements, such as registers, are read only if they are this recent.
pub(in crate::workload) const RECENT_KEYS: usize = 1000;

/// The keys in order of first use, each with the values by which a final read is judged.
pub type Expected = IndexMap<Value, BTreeSet<Value>>;

/// A function that sees each event before the final reads, and notes what to expect.
pub(super) type Track = Arc<dyn Fn(&mut Expected, &Op) + Send + Sync>;

/// The way in which a workload's data is read back.
pub struct ReadBack {
    pub(in crate::workload) track: Track,
    /// Builds the read of a key.
    pub(in crate::workload) read: Box<dyn Fn(&Value) -> Invocation + Send + Sync>,
    /// Whether the contents of a key reflect all acknowledged writes, given what was noted.
    pub(in crate::workload) is_complete: fn(&Value, &BTreeSet<Value>) -> bool,
}

impl ReadBack {
    /// Reads back collections, which must include the tracked elements.
    pub fn new(
        track: fn(&mut Expected, &Op),
        read: impl Fn(&Value) -> Invocation + Send + Sync + 'static,
    ) -> Self {
        Self { track: Arc::new(track), read: Box::new(read), is_complete: includes }
    }
}

/// Tracks the key of an event without expecting any elements.
pub fn track_key(expected: &mut Expected, event: &Op) {
    expected.entry(key_and_payload(event).0.clone()).or_default();
}

/// Whether a collection contains all the expected elements.
pub(in crate::workload) fn includes(contents: &Value, expected: &BTreeSet<Value>) -> bool {
    let seen: BTreeSet<&Value> = contents.as_list().unwrap_or_default().iter().collect();
    expected.iter().all(|element| seen.contains(element))
}

pub(super) struct Rounds {
    notes: Notes,
    stage: Stage,
    /// The keys that are still being read.
    keys: Vec<Key>,
    readers: Vec<Reader>,
    /// The index of the key that each busy thread is reading.
    in_flight: BTreeMap<Thread, usize>,
    round_began: u64,
    /// The last time that a node gave a new answer, and the rounds that have begun since.
    changed_at: u64,
    quiet_rounds: usize,
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    NotBegun,
    Rounds,
    Closing,
}

struct Key {
    key: Value,
    expected: BTreeSet<Value>,
    /// The last answer of each node.
    answers: Vec<Option<Answer>>,
    /// Every answer so far, as the node and the hash.
    given: BTreeSet<(usize, u64)>,
}

#[derive(Clone, Copy)]
struct Answer {
    hash: u64,
    is_complete: bool,
    /// Whether the node has failed to read the key since.
    is_withdrawn: bool,
}

/// The reads through one node.
#[derive(Clone, Default)]
struct Reader {
    /// The indices of the keys that are left in this round.
    queue: VecDeque<usize>,
    idle_until: u64,
    has_answered: bool,
    failing_since: Option<u64>,
    is_given_up: bool,
}

impl Key {
    /// Returns the answers that still stand, by node.
    fn current(&self, readers: &[Reader]) -> Vec<(usize, Answer)> {
        let answers = self.answers.iter().enumerate().filter_map(|(node, a)| Some((node, (*a)?)));
        answers.filter(|(node, a)| !a.is_withdrawn && !readers[*node].is_given_up).collect()
    }
}

impl Rounds {
    pub(super) fn new(notes: Notes) -> Self {
        Self {
            readers: vec![Reader::default(); notes.nodes],
            notes,
            stage: Stage::NotBegun,
            keys: Vec::new(),
            in_flight: BTreeMap::new(),
            round_began: 0,
            changed_at: 0,
            quiet_rounds: 0,
        }
    }

    fn begin(&mut self, &Context { time, threads, .. }: &Context<'_>) {
        for (node, reader) in self.readers.iter_mut().enumerate() {
            reader.is_given_up = !threads.contains(&node);
        }
        let expected = self.notes.seen().expected.clone();
        for (age, (key, expected)) in expected.into_iter().rev().enumerate() {
            if age < RECENT_KEYS || !expected.is_empty() {
                let answers = vec![None; self.readers.len()];
                self.keys.push(Key { key, expected, answers, given: BTreeSet::new() });
            }
        }
        (self.stage, self.changed_at) = (Stage::Rounds, time);
        self.begin_round(time);
    }

    fn begin_round(&mut self, at: u64) {
        self.round_began = at;
        self.quiet_rounds += 1;
        for reader in self.readers.iter_mut().filter(|reader| !reader.is_given_up) {
            (reader.queue, reader.idle_until) = ((0..self.keys.len()).collect(), at);
        }
    }

    /// Drops the keys that are settled, and begins another round for the rest.
    fn end_round(&mut self, time: u64) {
        let quiet = self.round_began.saturating_sub(self.changed_at);
        let lasted = |limit: u64| quiet >= limit && self.quiet_rounds >= STABLE_READS;
        let convergence_ns = self.notes.convergence_ns;
        let can_read = self.readers.iter().any(|reader| !reader.is_given_up);
        self.keys.retain(|key| match &key.current(&self.readers)[..] {
            [] => can_read && !lasted(self.notes.read_patience_ns()),
            [(_, first), rest @ ..] if rest.iter().all(|(_, other)| other.hash == first.hash) => {
                !first.is_complete && !lasted(self.notes.recovery_ns)
            }
            _ => true,
        });
        if !self.keys.is_empty() && !lasted(convergence_ns) {
            return self.begin_round(time + backoff(time - self.changed_at));
        }
        // The rest has diverged. Checkers judge durability by the last read, so it goes through a
        // replica that has everything, if there is one.
        self.stage = Stage::Closing;
        for (index, key) in self.keys.iter().enumerate() {
            let current = key.current(&self.readers);
            if let Some(&(node, _)) = current.iter().find(|(_, answer)| answer.is_complete) {
                self.readers[node].queue.push_back(index);
            }
        }
    }

    fn answered(&mut self, time: u64, node: usize, index: usize, event: &Op) {
        let reader = &mut self.readers[node];
        let key = &mut self.keys[index];
        (reader.has_answered, reader.failing_since) = (true, None);
        let is_new = match Observation::of(event) {
            // A queue is read by dequeuing until it is empty.
            None if !event.value.is_nil() => {
                key.expected.remove(&event.value);
                reader.queue.push_front(index);
                true
            }
            found => {
                let contents = found.map(|found| found.contents).unwrap_or_default();
                let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&contents);
                let is_complete = (self.notes.read_back.is_complete)(&contents, &key.expected);
                let answer = Answer { hash, is_complete, is_withdrawn: false };
                key.answers[node] = Some(answer);
                key.given.insert((node, hash))
            }
        };
        if is_new {
            (self.changed_at, self.quiet_rounds) = (time, 0);
        }
    }

    fn failed(&mut self, time: u64, node: usize, index: usize) {
        let reader = &mut self.readers[node];
        if let Some(answer) = &mut self.keys[index].answers[node] {
            answer.is_withdrawn = true;
        }
        if !self.notes.all_nodes_serve() {
            // A standby refuses by design. It is asked again in the next round.
            if !reader.has_answered {
                reader.queue.clear();
            }
            return;
        }
        let waited = time - *reader.failing_since.get_or_insert(time);
        reader.is_given_up |= waited >= self.notes.read_patience_ns();
        reader.idle_until = time + backoff(waited);
        reader.queue.push_back(index);
        if reader.is_given_up {
            reader.queue.clear();
        }
    }
}

impl Generator for Rounds {
    fn next(&mut self, cx: &Context<'_>, _rng: &mut ChaCha8Rng) -> Next {
        while self.in_flight.is_empty() && self.readers.iter().all(|r| r.queue.is_empty()) {
            match self.stage {
                Stage::NotBegun => self.begin(cx),
                Stage::Rounds => self.end_round(cx.time),
                Stage::Closing => return Next::Done,
            }
        }
        for &thread in
            cx.free.iter().filter(|&&thread| thread < READERS_PER_NODE * self.notes.nodes)
        {
            let reader = &mut self.readers[thread % self.notes.nodes];
            if reader.idle_until <= cx.time
                && let Some(index) = reader.queue.pop_front()
            {
                self.in_flight.insert(thread, index);
                let op = (self.notes.read_back.read)(&self.keys[index].key);
                return Next::Op { op, thread };
            }
        }
        let waiting = self.readers.iter().filter(|reader| !reader.queue.is_empty());
        Next::Pending { until: waiting.map(|r| r.idle_until).filter(|&at| at > cx.time).min() }
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        if event.kind != OpType::Invoke
            && let Some(index) = self.in_flight.remove(&thread)
        {
            match event.kind {
                OpType::Ok => self.answered(cx.time, thread % self.notes.nodes, index, event),
                _ => self.failed(cx.time, thread % self.notes.nodes, index),
            }
        }
    }
}

/// Returns the pause before the next attempt, after `waited` nanoseconds without success.
fn backoff(waited: u64) -> u64 {
    (waited / 3).clamp(10 * MS, 2000 * MS)
}
