//! The first part of the final phase: every kind of operation succeeds once more.

use deposed_core::{Context, Generator, Invocation, Next, Thread};
use deposed_history::{Op, OpType};
use rand_chacha::ChaCha8Rng;

use super::{Notes, backoff};

type Script = dyn FnMut(&[Op]) -> Option<Invocation> + Send;

/// Runs a script on one client of each node, until one of them gets through it.
pub(super) struct EachOperation {
    notes: Notes,
    script: Box<Script>,
    /// Whether every serving node has to answer here, because no final reads follow.
    awaits_every_node: bool,
    /// Indexed by node, which is also the thread.
    clients: Vec<Progress>,
    first_failure: Option<u64>,
    last_failure: u64,
}

#[derive(Clone, Default)]
struct Progress {
    /// The successful steps of the current attempt.
    done: Vec<Op>,
    idle_until: u64,
    has_answered: bool,
    is_through: bool,
}

impl EachOperation {
    pub(super) fn new(notes: Notes, script: Box<Script>, awaits_every_node: bool) -> Self {
        let clients = vec![Progress::default(); notes.nodes];
        Self { notes, script, awaits_every_node, clients, first_failure: None, last_failure: 0 }
    }

    fn is_finished(&self, cx: &Context<'_>) -> bool {
        let failing_for = self.first_failure.map(|first| self.last_failure - first);
        let is_silent = |&node: &Thread| self.clients.get(node).is_some_and(|c| !c.has_answered);
        let awaits_node = self.awaits_every_node
            && self.notes.all_nodes_serve()
            && cx.threads.iter().any(is_silent);
        failing_for >= Some(self.notes.recovery_ns)
            || self.clients.iter().any(|client| client.is_through) && !awaits_node
    }
}

impl Generator for EachOperation {
    fn next(&mut self, cx: &Context<'_>, _rng: &mut ChaCha8Rng) -> Next {
        for &thread in cx.free.iter().filter(|&&thread| thread < self.notes.nodes) {
            let client = &self.clients[thread];
            if self.is_finished(cx) || client.is_through || client.idle_until > cx.time {
                continue;
            }
            match (self.script)(&client.done) {
                Some(op) => return Next::Op { op, thread },
                None => self.clients[thread].is_through = true,
            }
        }
        if self.is_finished(cx) {
            return Next::Done;
        }
        let idle = self.clients.iter().map(|client| client.idle_until);
        Next::Pending { until: idle.filter(|&until| until > cx.time).min() }
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        let client = &mut self.clients[thread];
        match event.kind {
            OpType::Invoke => {}
            OpType::Ok => {
                client.has_answered = true;
                client.done.push(event.clone());
            }
            OpType::Fail | OpType::Info => {
                self.last_failure = cx.time;
                let waited = cx.time - *self.first_failure.get_or_insert(cx.time);
                client.done.clear();
                client.idle_until = cx.time + backoff(waited);
            }
        }
    }
}
