//! The part of the `lock` workload in which a former holder uses its grant again.
//!
//! Each lock has two clients and plays one of twelve cases: the former holder writes, renews or
//! releases, with a grant that has expired or that it has released, while the lock is free or while its
//! rival holds it. Then the two find out what that has done. If a late release frees the rival's lock, for
//! example, the former holder's next request is granted within the rival's lease.

use std::collections::VecDeque;

use deposed_core::{Context, Generator, Invocation, Next, Thread, WITHHELD};
use deposed_history::{Op, OpType, Value};
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use super::definition::{Sequence, int_field};
use super::lock::{RIVAL_NS, SUCCESSOR_LEASES, guarded_write, lease_ns};

/// The positions of the two clients among the threads of a lock.
const FORMER: usize = 0;
const RIVAL: usize = 1;
/// The leases for which a lock is left alone so that it expires. A store may collect it late.
const EXPIRY_LEASES: u64 = 2;
/// The requests after which a lock that was never granted is left.
const REQUESTS_MAX: u64 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    /// Asks for the lock until it is granted.
    Acquire,
    /// The same, and then stops like a suspended process.
    AcquireAndStop,
    /// Asks for the lock once.
    Request,
    Write,
    Renew,
    Release,
    /// Does nothing until the lease is over.
    AwaitExpiry,
}

/// The operations of one case. Times are in nanoseconds.
pub(super) struct FormerHolder {
    /// The remaining steps, each with its client.
    steps: VecDeque<(usize, Action)>,
    /// The latest token of each client.
    tokens: [i64; 2],
    ids: Sequence,
    lease_ns: u64,
    /// The failed requests of the present step.
    requests: u64,
    idle_until: u64,
}

impl FormerHolder {
    /// Creates one of the cases. Any twelve consecutive numbers give them all.
    pub(super) fn new(case: usize, ids: Sequence, has_resource: bool) -> Self {
        use Action::{Acquire, AcquireAndStop, AwaitExpiry, Release, Renew, Request, Write};
        let late_use = [Write, Renew, Release][case % 3];
        let has_expired = case / 3 % 2 == 1;
        let is_held = case / 6 % 2 == 1;
        let mut steps = match (has_expired, is_held) {
            (false, _) => vec![(FORMER, Acquire), (FORMER, Release)],
            (true, false) => vec![(FORMER, AcquireAndStop), (FORMER, AwaitExpiry)],
            (true, true) => vec![(FORMER, AcquireAndStop)],
        };
        let takeover = [(RIVAL, Acquire), (RIVAL, Write)];
        if is_held {
            steps.extend(takeover.into_iter().chain([(FORMER, late_use), (FORMER, Request)]));
        } else {
            steps.extend([(FORMER, late_use)].into_iter().chain(takeover).chain([(FORMER, Write)]));
        }
        steps.extend([(RIVAL, Write), (RIVAL, Release), (FORMER, Release)]);
        steps.retain(|&(_, action)| has_resource || action != Write);
        let (tokens, lease_ns, requests, idle_until) = Default::default();
        Self { steps: steps.into(), tokens, ids, lease_ns, requests, idle_until }
    }
}

impl Generator for FormerHolder {
    fn next(&mut self, cx: &Context<'_>, _: &mut ChaCha8Rng) -> Next {
        if cx.free.len() < cx.threads.len() {
            return Next::Pending { until: None };
        }
        if cx.time < self.idle_until {
            return Next::Pending { until: Some(self.idle_until) };
        }
        let Some(&(client, action)) = self.steps.front() else { return Next::Done };
        let token = self.tokens[client];
        let op = match action {
            Action::Acquire | Action::AcquireAndStop | Action::Request => {
                let then_suspend = action == Action::AcquireAndStop;
                Invocation { then_suspend, ..Invocation::new("acquire", Value::Nil) }
            }
            Action::Write => {
                Invocation::new("fenced-write", guarded_write(token, self.ids.next()).into())
            }
            Action::Renew => Invocation::new("renew", json!({ "token": token }).into()),
            Action::Release => Invocation::new("release", json!({ "token": token }).into()),
            Action::AwaitExpiry => {
                self.steps.pop_front();
                self.idle_until = cx.time + self.lease_ns * EXPIRY_LEASES;
                return Next::Pending { until: Some(self.idle_until) };
            }
        };
        Next::Op { op, thread: cx.threads[client] }
    }

    fn update(&mut self, cx: &Context<'_>, _: Thread, event: &Op) {
        let Some(&(client, action)) = self.steps.front() else { return };
        if event.kind == OpType::Invoke {
            return;
        }
        let is_granted = event.kind == OpType::Ok && &*event.f == "acquire";
        if is_granted {
            self.tokens[client] = int_field(event, "token").unwrap_or_default();
            self.lease_ns = lease_ns(event);
        }
        let insists = matches!(action, Action::Acquire | Action::AcquireAndStop) && !is_granted;
        if insists || event.error.as_str() == Some(WITHHELD) {
            (self.requests, self.idle_until) = (self.requests + 1, cx.time + RIVAL_NS);
            // Some locks never expire.
            if self.requests > REQUESTS_MAX.max(self.lease_ns * SUCCESSOR_LEASES / RIVAL_NS) {
                self.steps.clear();
            }
        } else {
            self.requests = 0;
            self.steps.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn twelve_cases_differ_and_each_asks_for_the_lock_after_the_late_use() {
        let cases = Vec::from_iter(
            (5..17).map(|number| FormerHolder::new(number, Sequence::default(), true).steps),
        );
        assert_eq!(BTreeSet::from_iter(cases.iter().map(|holder| format!("{holder:?}"))).len(), 12);
        for steps in cases {
            let asks =
                |step: &&(usize, Action)| matches!(step.1, Action::Acquire | Action::Request);
            assert!(steps.iter().skip(3).any(|step| asks(&step)), "{steps:?}");
        }
    }
}
