//! The `lock` workload: clients acquire a lock, write to the resource it guards, and release it.
//!
//! A resource has the same key as its lock. Some holders are suspended, heartbeats included, and
//! then carry on writing like a process after a long GC pause. See [`Suspension`].

use std::collections::BTreeMap;
use std::ops::Range;

use deposed_checkers::{Fencing, Guarantee};
use deposed_core::generator::independent;
use deposed_core::recovery::is_refusal;
use deposed_core::{
    Context, Generator, Generators, Invocation, Next, SUSPENSION_OPTION, Thread, WorkloadOption,
    WorkloadOptions,
};
use deposed_history::{Op, OpType, Value};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use super::definition::Property::Keyed;
use super::definition::{
    Definition, MS, Sequence, int_field, numbered_keys, ops_per_key, option, script_key,
};
use super::final_phase::with_final_phase;

const CLIENTS: WorkloadOption = option("clients-per-key", 5, 2, "Clients that contend for a lock");
const OPS_PER_KEY: WorkloadOption = ops_per_key(400);
const WRITES: WorkloadOption =
    option("writes-per-hold", 5, 1, "Maximum number of writes before a release");
const SUSPEND_ONE_IN: WorkloadOption =
    option(SUSPENSION_OPTION, 6, 0, "One in this many holders is suspended; 0 suspends none");
const SUSPEND_MS: WorkloadOption =
    option("suspend-ms", 0, 0, "Length of a timed suspension; 0 draws one from the lease");

/// The lease length assumed for a lock that reports none.
const DEFAULT_LEASE_MS: u64 = 1000;
const RETRY_NS: u64 = 100 * MS;
/// The lengths of timed suspensions, in leases: from well within a lease to far beyond it.
const TIMED_LEASES: Range<f64> = 0.1..16.0;
/// The number of leases after which a holder stops waiting for a successor. Some locks never expire.
const SUCCESSOR_LEASES: u64 = 32;

pub(super) const LOCK: Definition = Definition {
    name: "lock",
    about: "a lock must have one holder, and a suspended holder must be fenced off",
    options: &[CLIENTS, OPS_PER_KEY, WRITES, SUSPEND_ONE_IN, SUSPEND_MS],
    requires: &["acquire", "renew", "release", "fenced-write"],
    properties: &[Keyed],
    generators,
    guarantees: |_| vec![Guarantee::MutualExclusion, Guarantee::Fencing],
    checkers: |guarantees| vec![Box::new(Fencing::new(guarantees).without_final_reads())],
};

fn generators(options: &WorkloadOptions) -> Generators {
    let ids = Sequence::default();
    let contenders = Contenders::new(options, ids.clone());
    let main = independent(options.get(CLIENTS), numbered_keys("lock-"), move |_| {
        contenders.clone().boxed()
    });
    // The locks of the main phase may still be held.
    let mut locks = numbered_keys("lock-final-");
    let script = move |done: &[Op]| {
        let token = || int_field(&done[0], "token");
        let (name, argument) = match done.len() {
            0 => ("acquire", json!(null)),
            1 => ("renew", json!({ "token": token()? })),
            2 => ("fenced-write", guarded_write(token()?, ids.next())),
            3 => ("release", json!({ "token": token()? })),
            _ => return None,
        };
        Some(Invocation::new(name, Value::pair(script_key(done, &mut locks)?, argument)))
    };
    with_final_phase(options, main, script, None)
}

fn guarded_write(token: i64, n: i64) -> serde_json::Value {
    json!({ "token": token, "id": format!("g{n}"), "value": n })
}

/// The time for which a holder is suspended, from the moment of its grant.
#[derive(Clone, Copy, PartialEq)]
enum Suspension {
    /// Until another client has been granted the lock and has written to the resource, so that the
    /// holder's token is certainly stale. A store may free a lock long after its lease has ended.
    UntilSuperseded,
    /// For a number of leases, so that the holder wakes at any stage of the handover.
    Timed { leases: f64 },
}

/// The operations on one lock. [`independent`] adds the key to their values.
#[derive(Clone)]
struct Contenders {
    options: WorkloadOptions,
    ids: Sequence,
    clients: BTreeMap<Thread, Contender>,
    /// The operations until the clients move to a fresh lock. Refusals do not count.
    ops_left: usize,
    /// The number of holders that were suspended so far.
    suspended: usize,
}

/// The state of one client. Times are in nanoseconds.
#[derive(Clone, Default)]
struct Contender {
    /// The token of the lock that the client believes it holds.
    token: Option<i64>,
    granted_at: u64,
    /// The time until which it trusts its lease.
    valid_until: u64,
    writes_left: usize,
    /// The suspension that follows the grant, until the write after it has completed.
    suspension: Option<Suspension>,
    invoked_at: u64,
    idle_until: u64,
}

impl Contender {
    /// Whether the client was suspended with the lock, and has yet to try its token.
    fn is_suspended(&self) -> bool {
        self.token.is_some() && self.suspension.is_some()
    }

    fn awaits_successor(&self) -> bool {
        self.token.is_some() && self.suspension == Some(Suspension::UntilSuperseded)
    }
}

impl Contenders {
    fn new(options: &WorkloadOptions, ids: Sequence) -> Self {
        let ops_left = options.get(OPS_PER_KEY);
        Self { options: options.clone(), ids, clients: BTreeMap::new(), ops_left, suspended: 0 }
    }

    /// Decides whether the client that is about to ask for the lock is suspended if it gets it.
    fn draw_suspension(&self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Option<Suspension> {
        let one_in = self.options.get(SUSPEND_ONE_IN);
        // A holder that awaits a successor needs one that writes.
        let is_awaited = self.clients.values().any(Contender::awaits_successor);
        if one_in == 0 || self.ops_left == 0 || is_awaited || rng.random_range(..one_in) != 0 {
            return None;
        }
        // The kinds take turns, so that even a short run has a stale token.
        if cx.threads.len() > 1 && self.suspended.is_multiple_of(2) {
            return Some(Suspension::UntilSuperseded);
        }
        let leases = rng.random_range(TIMED_LEASES.start.ln()..TIMED_LEASES.end.ln()).exp();
        Some(Suspension::Timed { leases })
    }

    fn invoke(&mut self, cx: &Context<'_>, thread: Thread, rng: &mut ChaCha8Rng) -> Invocation {
        let suspension = self.draw_suspension(cx, rng);
        let client = self.clients.entry(thread).or_default();
        client.invoked_at = cx.time;
        let Some(token) = client.token else {
            client.suspension = suspension;
            client.writes_left = rng.random_range(1..=self.options.get(WRITES));
            let acquire = Invocation::new("acquire", Value::Nil);
            return Invocation { then_suspend: suspension.is_some(), ..acquire };
        };
        if client.writes_left == 0 {
            return Invocation::new("release", json!({ "token": token }).into());
        }
        // A renewal would tell a suspended holder that it has lost the lock before it writes.
        if !client.is_suspended() && rng.random_ratio(1, 4) {
            return Invocation::new("renew", json!({ "token": token }).into());
        }
        client.writes_left -= 1;
        let mut write = guarded_write(token, self.ids.next());
        if cx.time < client.valid_until {
            write["believed_valid"] = true.into();
        }
        Invocation::new("fenced-write", write.into())
    }

    /// Handles a completion and returns the time for which the client then stays idle.
    fn complete(&mut self, time: u64, thread: Thread, event: &Op) -> u64 {
        let client = self.clients.entry(thread).or_default();
        if &*event.f != "acquire" {
            client.suspension = None;
        }
        match (&*event.f, event.kind) {
            ("acquire" | "renew", OpType::Ok) => {
                let lease = int_field(event, "lease_ms").and_then(|ms| u32::try_from(ms).ok());
                let lease_ns = lease.map_or(DEFAULT_LEASE_MS, u64::from) * MS;
                // Like a careful application, trust only the first 70 % of a lease.
                client.valid_until = client.invoked_at + lease_ns / 10 * 7;
                if client.token.is_none() {
                    (client.token, client.granted_at) = (int_field(event, "token"), time);
                }
                self.suspended += usize::from(client.suspension.is_some());
                match (client.suspension, self.options.get(SUSPEND_MS)) {
                    (None, _) => 0,
                    (Some(Suspension::UntilSuperseded), _) => lease_ns * SUCCESSOR_LEASES,
                    (Some(Suspension::Timed { leases }), 0) => (lease_ns as f64 * leases) as u64,
                    (Some(Suspension::Timed { .. }), ms) => ms as u64 * MS,
                }
            }
            ("fenced-write", OpType::Ok) => {
                let granted_at = client.granted_at;
                for other in self.clients.values_mut() {
                    if other.awaits_successor() && other.granted_at < granted_at {
                        other.idle_until = time;
                    }
                }
                0
            }
            // A rejected holder no longer trusts its lease, but still tries its remaining writes.
            ("fenced-write", OpType::Fail) => {
                client.valid_until = 0;
                0
            }
            _ => {
                client.token = None;
                RETRY_NS
            }
        }
    }
}

impl Generator for Contenders {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        // However long a lease is, the clients stay until the suspended ones have written.
        if self.ops_left == 0 && !self.clients.values().any(Contender::is_suspended) {
            return Next::Done;
        }
        let idle_until = |thread: &Thread| self.clients.get(thread).map_or(0, |c| c.idle_until);
        let ready: Vec<_> = cx.free.iter().copied().filter(|t| idle_until(t) <= cx.time).collect();
        let Some(&thread) = ready.choose(rng) else {
            return Next::Pending { until: cx.free.iter().map(idle_until).min() };
        };
        self.ops_left = self.ops_left.saturating_sub(1);
        Next::Op { op: self.invoke(cx, thread, rng), thread }
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        if event.kind != OpType::Invoke {
            self.ops_left += usize::from(is_refusal(event));
            let idle = self.complete(cx.time, thread, event);
            self.clients.entry(thread).or_default().idle_until = cx.time.saturating_add(idle);
        }
    }
}
