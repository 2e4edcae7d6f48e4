//! The `watch` workload: some clients write unique values to a key or delete it, and the others watch it.
//!
//! A watcher always resumes from the last revision it received, so its subscription stays open through
//! every fault. Other clients make [`Excursions`] to the past and the future, which must give the same
//! events or be refused. The final phase writes one more value and waits for every watcher to receive it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use deposed_checkers::{Guarantee, Watch};
use deposed_core::{
    Context, Generator, Generators, Invocation, Next, Thread, WorkloadOption, WorkloadOptions,
};
use deposed_history::{Op, OpType, Value};
use rand::RngExt;
use rand::seq::IteratorRandom;
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use super::definition::Property::{Keyed, ThreeClientsPerNode};
use super::definition::{Definition, delete, distance, int_field, key_and_payload, option};

const WATCHERS: WorkloadOption = option("watchers-per-node", 1, 1, "Watching clients on each node");
const KEY: &str = "watched";
/// Operations per second in the final phase, which polls.
const FINAL_RATE: f64 = 50.0;
/// The chance that a write is followed by a delete, if the client has them.
const DELETE_CHANCE: f64 = 0.6;
/// The chance that an excursion replays the past.
const REPLAY_CHANCE: f64 = 0.75;
/// The most polls of a replay. One may be refused, and a store needs a moment to find old events.
const REPLAY_POLLS: u32 = 4;
/// The most revisions by which a watch starts ahead, and the most polls for which it then waits.
const AHEAD_MAX: i64 = 1000;
const AHEAD_POLLS: u32 = 40;
/// The events that replays may add to the history for each operation in it.
const REPLAYED_EVENTS_PER_OP: i64 = 5;

pub(super) const WATCH: Definition = Definition {
    name: "watch",
    about: "change events must be ordered, complete and not duplicated",
    options: &[WATCHERS],
    requires: &["write", "watch"],
    properties: &[Keyed, ThreeClientsPerNode],
    generators,
    guarantees: |_| vec![Guarantee::ChangeEvents],
    checkers: |_| vec![Box::new(Watch)],
};

fn generators(options: &WorkloadOptions) -> Generators {
    let watchers =
        (options.get(WATCHERS) * options.nodes).min(options.concurrency.saturating_sub(1));
    let can_delete = options.supports.contains("delete");
    let first_writer = watchers + options.nodes.min((options.concurrency - watchers) / 2);
    let main = Phase { watchers, first_writer, can_delete, ..Phase::default() };
    let last = Phase { is_final: true, ..main.clone() };
    let last = last.stagger(FINAL_RATE);
    Generators { final_phase: last.boxed(), ..Generators::new(main) }
}

#[derive(Clone, Default)]
struct Phase {
    /// The threads below this number watch, and the further ones below `first_writer` make excursions.
    watchers: usize,
    first_writer: Thread,
    can_delete: bool,
    progress: Arc<Mutex<Progress>>,
    /// Whether the last change that was acknowledged in this phase is a delete.
    has_deleted: bool,
    excursions: Excursions,
    is_final: bool,
    /// The value of the final write, once it is acknowledged, and its revision, once that is known.
    final_value: Option<Value>,
    final_revision: Option<i64>,
    /// The watchers that have got as far as the final value.
    finished: BTreeSet<Thread>,
}

/// The state that the main phase hands over to the final phase.
#[derive(Default)]
struct Progress {
    written: i64,
    revisions: BTreeMap<Thread, i64>,
}

/// The watches that start before or beyond the store's revision. Each ends with its first events.
#[derive(Clone, Default)]
struct Excursions {
    /// For each thread, the revision after which it watches and the polls that it has left.
    current: BTreeMap<Thread, (i64, u32)>,
    /// The last revision that the store has reported to be gone.
    gone: i64,
    /// The number of events that may still be replayed. It keeps the history linear in size.
    credit: i64,
}

impl Excursions {
    /// Returns the revision after which a thread polls next. `reached` is the newest that was seen.
    fn poll(&mut self, thread: Thread, reached: i64, rng: &mut ChaCha8Rng) -> i64 {
        let unfinished = self.current.remove(&thread).filter(|&(_, polls)| polls > 0);
        let (after, polls) = unfinished.unwrap_or_else(|| self.draw(reached, rng));
        self.current.insert(thread, (after, polls - 1));
        after
    }

    fn draw(&self, reached: i64, rng: &mut ChaCha8Rng) -> (i64, u32) {
        if self.credit <= 0 || reached <= 0 || !rng.random_bool(REPLAY_CHANCE) {
            return (reached.saturating_add(distance(rng, AHEAD_MAX)), AHEAD_POLLS);
        }
        let after = match rng.random_range(0..3) {
            // A store that refuses this names the oldest revision it has, and the replay goes on there.
            0 => 0,
            1 => (self.gone + rng.random_range(-1..=1)).clamp(0, reached),
            _ => reached - distance(rng, reached),
        };
        (after, REPLAY_POLLS)
    }
}

impl Generator for Phase {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        let watchers = cx.threads.partition_point(|&thread| thread < self.watchers);
        if self.is_final && self.finished.len() == watchers {
            return Next::Done;
        }
        let has_work = |thread: &&Thread| match &self.final_value {
            _ if !self.is_final => true,
            None => **thread >= self.watchers && cx.free.len() == cx.threads.len(),
            Some(_) => **thread < self.watchers && !self.finished.contains(thread),
        };
        let Some(&thread) = cx.free.iter().filter(has_work).choose(rng) else {
            return Next::Pending { until: None };
        };
        let mut progress = self.progress.lock().expect("not poisoned");
        let may_delete = self.can_delete && !self.has_deleted;
        let watch = |after: i64| Invocation::new("watch", json!([KEY, { "after": after }]).into());
        let op = if thread < self.watchers {
            watch(progress.revisions.get(&thread).copied().unwrap_or(0))
        } else if thread < self.first_writer && !self.is_final {
            let reached = progress.revisions.values().copied().max().unwrap_or(0);
            watch(self.excursions.poll(thread, reached, rng))
        } else if may_delete && (self.is_final || rng.random_bool(DELETE_CHANCE)) {
            delete(KEY)
        } else {
            progress.written += 1;
            Invocation::new("write", Value::pair(KEY, progress.written))
        };
        Next::Op { op, thread }
    }

    fn update(&mut self, _cx: &Context<'_>, thread: Thread, event: &Op) {
        let result = key_and_payload(event).1;
        if event.kind != OpType::Ok {
            return;
        }
        self.excursions.credit += REPLAYED_EVENTS_PER_OP;
        let Some(events) = result.get("events").and_then(Value::as_list) else {
            self.has_deleted = result.is_nil();
            self.final_value = (self.is_final && !self.has_deleted).then(|| result.clone());
            return;
        };
        let pairs = || events.iter().filter_map(Value::as_list);
        let after = int_field(event, "after").unwrap_or(0);
        let revision = pairs().filter_map(|pair| pair.first()?.as_int()).fold(after, i64::max);
        let asked = match self.excursions.current.get_mut(&thread) {
            Some((asked, polls)) => {
                self.excursions.credit -= events.len() as i64;
                if !events.is_empty() {
                    *polls = 0;
                }
                std::mem::replace(asked, revision)
            }
            None => {
                let mut progress = self.progress.lock().expect("not poisoned");
                progress.revisions.insert(thread, revision).unwrap_or(0)
            }
        };
        if after > asked {
            self.excursions.gone = after;
        }
        if let Some(pair) = pairs().find(|pair| pair.last() == self.final_value.as_ref()) {
            self.final_revision = pair.first().and_then(Value::as_int);
        }
        // The store may have discarded the final value before a slow watcher asked for it.
        if self.final_revision.is_some_and(|last| revision >= last) {
            self.finished.insert(thread);
        }
    }
}
