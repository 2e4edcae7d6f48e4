//! The consumers of a stream, which form one group.
//!
//! A consumer commits only offsets that an earlier reply in the history has shown. So if its successor starts
//! beyond a record, the history has that record, whatever became of the commit. Now and then one consumer
//! crashes, is slow, or is suspended, while it has records that it has not committed. After a long suspension
//! its partitions belong to others, and it tries to commit all the same.

use std::collections::BTreeMap;

use deposed_core::{Context, Invocation, ROLLED_BACK, Thread, WITHHELD};
use deposed_history::{Op, OpType, Value};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::requests::{self, Requests, steps};
use crate::workload::definition::{MS, distance};

/// The chance that a consumer without transactions commits, if it has anything to commit.
const COMMIT_CHANCE: f64 = 0.3;
/// The bounds of the time for which the group is left alone, in nanoseconds.
const CALM_NS: std::ops::Range<u64> = 3_000 * MS..15_000 * MS;

/// The first and the last offset of each partition that a consumer has polled since its last commit.
#[derive(Default)]
pub(super) struct Uncommitted(BTreeMap<Value, (Value, Value)>);

impl Uncommitted {
    pub(super) fn commit_steps(&self) -> Vec<Value> {
        let step = |(partition, (first, last)): (&Value, &(Value, Value))| {
            Value::List(vec![
                "commit".into(),
                partition.clone(),
                Value::pair(first.clone(), last.clone()),
            ])
        };
        self.0.iter().map(step).collect()
    }

    /// Takes note of a successful operation.
    pub(super) fn note(&mut self, reply: &Op) {
        if steps(reply, "commit").next().is_some() {
            self.0.clear();
        }
        for step in steps(reply, "poll") {
            let [Value::Map(polled), Value::List(reassigned)] = step else { continue };
            self.0.retain(|partition, _| !reassigned.contains(partition));
            for (partition, records) in polled {
                let records = records.as_list().unwrap_or_default();
                for offset in records.iter().filter_map(|record| record.as_list()?.first()) {
                    let range = self.0.entry(partition.clone());
                    range.or_insert_with(|| (offset.clone(), Value::Nil)).1 = offset.clone();
                }
            }
        }
    }
}

#[derive(Default)]
struct Consumer {
    /// The process that has polled what is `uncommitted`.
    process: u32,
    uncommitted: Uncommitted,
    /// The time for which it does nothing after its present operation, in nanoseconds.
    rest_ns: u64,
    is_about_to_crash: bool,
}

/// The consumers, by thread. Times are in nanoseconds.
pub(super) struct Consumers {
    by_thread: BTreeMap<Thread, Consumer>,
    suspension_ns: u64,
    calm_until: u64,
}

impl Consumers {
    pub(super) const fn new(suspension_ns: u64) -> Self {
        Self { by_thread: BTreeMap::new(), suspension_ns, calm_until: CALM_NS.start }
    }

    pub(super) fn invoke(
        &mut self,
        thread: Thread,
        cx: &Context<'_>,
        requests: &Requests,
        rng: &mut ChaCha8Rng,
    ) -> Invocation {
        let consumer = self.by_thread.entry(thread).or_default();
        // A client is also replaced without a failure, between the turns of its workload.
        if consumer.process != cx.processes[thread] {
            *consumer = Consumer { process: cx.processes[thread], ..Consumer::default() };
        }
        let commits = consumer.uncommitted.commit_steps();
        let is_busy = !commits.is_empty();
        let mut op = if requests.is_transactional {
            let mut steps = requests.some_sends(rng);
            steps.insert(rng.random_range(0..=steps.len()), requests.poll_step());
            requests.write([steps, commits].concat(), rng)
        } else if is_busy && rng.random_bool(COMMIT_CHANCE) {
            return requests::commit(commits);
        } else {
            requests::poll(requests.poll_step())
        };
        if is_busy && cx.time >= self.calm_until {
            let a_while = distance(rng, (self.suspension_ns / MS) as i64) as u64 * MS;
            match rng.random_range(0..4) {
                0 => (op.then_crash, consumer.is_about_to_crash) = (true, true),
                1 => consumer.rest_ns = a_while,
                _ => (op.then_suspend, consumer.rest_ns) = (true, self.suspension_ns),
            }
            self.calm_until = cx.time + consumer.rest_ns + rng.random_range(CALM_NS);
        }
        op
    }

    /// Handles a completion, and returns the time for which the thread then stays idle.
    pub(super) fn complete(&mut self, thread: Thread, event: &Op) -> u64 {
        let consumer = self.by_thread.entry(thread).or_default();
        let is_ok = event.kind == OpType::Ok;
        if is_ok {
            consumer.uncommitted.note(event);
        }
        let has_changed_nothing = matches!(event.error.as_str(), Some(ROLLED_BACK | WITHHELD));
        if std::mem::take(&mut consumer.is_about_to_crash) || !is_ok && !has_changed_nothing {
            consumer.uncommitted = Uncommitted::default();
        }
        let rest_ns = std::mem::take(&mut consumer.rest_ns);
        if is_ok { rest_ns } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use deposed_history::Process;
    use rand::SeedableRng;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_new_client_commits_nothing_that_the_last_one_polled() {
        let commits_as = |process: u32| {
            let mut consumers = Consumers::new(MS);
            let reply = json!([["poll", { "0": [[7, 1]] }, []]]).into();
            consumers.complete(0, &Op::new(OpType::Ok, Process::Client(0), "poll", reply));
            let cx = &Context { time: 0, free: &[0], threads: &[0], processes: &[process] };
            let rng = &mut ChaCha8Rng::seed_from_u64(1);
            consumers.invoke(0, cx, &Requests::plain(), rng);
            consumers.by_thread[&0].uncommitted.commit_steps().len()
        };
        assert_eq!((commits_as(0), commits_as(1)), (1, 0));
    }
}
