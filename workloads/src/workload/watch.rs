//! The `watch` workload: some clients write unique values to a key, and the others watch it.
//!
//! A watcher resumes from the last revision it received, also after it reconnects. The final phase
//! writes one more value and waits for every watcher to receive it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use deposed_checkers::{Guarantee, Watch};
use deposed_core::{
    Context, Generator, Generators, Invocation, Next, Thread, WorkloadOption, WorkloadOptions,
};
use deposed_history::{Op, OpType, Value};
use rand::seq::IteratorRandom;
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use super::definition::Property::{Keyed, TwoClientsPerNode};
use super::definition::{Definition, int_field, key_and_payload, option};

const WATCHERS: WorkloadOption = option("watchers-per-node", 1, 1, "Watching clients on each node");
const KEY: &str = "watched";
/// Operations per second in the final phase, which polls.
const FINAL_RATE: f64 = 50.0;

pub(super) const WATCH: Definition = Definition {
    name: "watch",
    about: "change events must be ordered, complete and not duplicated",
    options: &[WATCHERS],
    requires: &["write", "watch"],
    properties: &[Keyed, TwoClientsPerNode],
    generators,
    guarantees: |_| vec![Guarantee::ChangeEvents],
    checkers: |_| vec![Box::new(Watch)],
};

fn generators(options: &WorkloadOptions) -> Generators {
    let watchers =
        (options.get(WATCHERS) * options.nodes).min(options.concurrency.saturating_sub(1));
    let main = Phase { watchers, ..Phase::default() };
    let last = Phase { is_final: true, ..main.clone() };
    let last = last.stagger(FINAL_RATE).time_limit(options.limits.convergence_time());
    Generators { main: main.boxed(), final_phase: last.boxed() }
}

#[derive(Clone, Default)]
struct Phase {
    /// The threads below this number watch.
    watchers: usize,
    progress: Arc<Mutex<Progress>>,
    is_final: bool,
    /// The value of the final write, once it is acknowledged.
    final_value: Option<Value>,
    /// The watchers that have received the final value.
    finished: BTreeSet<Thread>,
}

/// The state that the main phase hands over to the final phase.
#[derive(Default)]
struct Progress {
    written: i64,
    revisions: BTreeMap<Thread, i64>,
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
        let op = if thread < self.watchers {
            let after = progress.revisions.get(&thread).unwrap_or(&0);
            Invocation::new("watch", json!([KEY, { "after": after }]).into())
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
        let Some(events) = result.get("events").and_then(Value::as_list) else {
            self.final_value = self.is_final.then(|| result.clone());
            return;
        };
        let events = || events.iter().filter_map(Value::as_list);
        let revisions = events().filter_map(|event| event.first()?.as_int());
        let revision = revisions.chain(int_field(event, "after")).max().unwrap_or(0);
        self.progress.lock().expect("not poisoned").revisions.insert(thread, revision);
        if events().any(|event| event.last() == self.final_value.as_ref()) {
            self.finished.insert(thread);
        }
    }
}
