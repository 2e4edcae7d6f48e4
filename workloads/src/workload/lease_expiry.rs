//! The `lease-expiry` workload: keys under leases that are never renewed.
//!
//! A client puts a key, and from halfway through its lease polls it until it is gone.

use std::time::Duration;

use deposed_checkers::{Guarantee, LeaseExpiry};
use deposed_core::{
    Context, Generator, Generators, Invocation, Next, Thread, WorkloadOption, WorkloadOptions,
};
use deposed_history::{Op, OpType, Value};
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use super::definition::Property::{Keyed, LongestTimer, NeedsFreshReads};
use super::definition::{Definition, MS, int_field, key_and_payload, option, read};
use super::per_thread::{PerThread, Script};

const LEASE_MS: WorkloadOption = option("lease-ms", 3000, 1, "Requested length of a lease");

/// The time for which a key may outlive its lease. Stores collect expired leases periodically, and a
/// spontaneous election can restart a lease.
const MAX_LATE_NS: u64 = 5000 * MS;
const CHECKER: LeaseExpiry = LeaseExpiry { late_max_ns: MAX_LATE_NS };
const POLL_NS: u64 = 400 * MS;
const RETRY_NS: u64 = 200 * MS;

pub(super) const LEASE_EXPIRY: Definition = Definition {
    name: "lease-expiry",
    about: "a leased key must expire with its lease, neither early nor much later",
    options: &[LEASE_MS],
    requires: &["put-leased", "read"],
    properties: &[
        Keyed,
        NeedsFreshReads,
        LongestTimer(Duration::from_nanos(LEASE_MS.default * MS + MAX_LATE_NS)),
    ],
    generators,
    guarantees: |_| vec![Guarantee::LeaseExpiry],
    checkers: |_| vec![Box::new(CHECKER)],
};

fn generators(options: &WorkloadOptions) -> Generators {
    let lease_ms = options.get(LEASE_MS) as u32;
    let leases =
        |prefix| PerThread::new(Leases { prefix, lease_ms, last_key: 0, has_seen_expiry: false });
    let patience_ns = u64::from(lease_ms) * MS + 2 * MAX_LATE_NS;
    let last = UntilOneExpires { leases: leases("leased-last-"), patience_ns, end: None };
    let timed_threads = (0..options.concurrency).collect();
    Generators { timed_threads, final_phase: last.boxed(), ..Generators::new(leases("leased-")) }
}

/// Takes leases until one has expired. Every fault may extend all leases, so in a run with one fault
/// after another, only a lease that is taken after the last shows whether they expire at all.
struct UntilOneExpires {
    leases: PerThread<Leases>,
    patience_ns: u64,
    end: Option<u64>,
}

impl Generator for UntilOneExpires {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        let end = *self.end.get_or_insert(cx.time + self.patience_ns);
        if cx.time >= end || self.leases.script.has_seen_expiry {
            return Next::Done;
        }
        self.leases.next(cx, rng)
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        self.leases.update(cx, thread, event);
    }
}

fn put(key: Value, lease_ms: u32) -> Invocation {
    Invocation::new("put-leased", Value::pair(key, json!({ "lease_ms": lease_ms })))
}

struct Leases {
    prefix: &'static str,
    lease_ms: u32,
    last_key: u64,
    has_seen_expiry: bool,
}

/// A key that a thread is polling.
struct Polled {
    key: Value,
    /// The latest end of its lease.
    end: u64,
    /// The invocation of the last read. One that began before the end does not show that keys expire in time.
    read_at: u64,
}

impl Script for Leases {
    type State = Option<Polled>;

    fn invoke(&mut self, state: &mut Self::State, time: u64, _: &mut ChaCha8Rng) -> Invocation {
        if let Some(polled) = state {
            polled.read_at = time;
            return read(&polled.key);
        }
        self.last_key += 1;
        put(format!("{}{}", self.prefix, self.last_key).into(), self.lease_ms)
    }

    fn complete(&mut self, state: &mut Self::State, time: u64, event: &Op) -> u64 {
        let (key, result) = key_and_payload(event);
        match *state {
            _ if event.kind != OpType::Ok => RETRY_NS,
            None => {
                let granted = int_field(event, "lease_ms").and_then(|ms| u32::try_from(ms).ok());
                let lease_ns = u64::from(granted.unwrap_or(self.lease_ms)) * MS;
                *state = Some(Polled { key: key.clone(), end: time + lease_ns, read_at: 0 });
                lease_ns / 2
            }
            Some(Polled { end, read_at, .. }) if result.is_nil() && read_at > end => {
                (*state, self.has_seen_expiry) = (None, true);
                RETRY_NS
            }
            Some(Polled { end, .. }) if time > end + CHECKER.patience_ns() => {
                *state = None;
                RETRY_NS
            }
            Some(_) => POLL_NS,
        }
    }
}
