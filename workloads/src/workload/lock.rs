//! The `lock` workload: clients acquire a lock, write to the resource it guards, and release it.
//!
//! A resource has the same key as its lock. Locks are used in three ways:
//!
//! - [`Contenders`] pass one around. Some holders are suspended, heartbeats included, and then carry
//!   on writing like a process after a long GC pause. See [`Suspension`].
//! - [`Keepers`] hold one for as long as they can, like an elected leader. A fault comes without
//!   warning, and only such a lock is sure to be held when it begins and contended when it ends.
//! - [`FormerHolder`]s use their grants again in every possible way, if there are clients to spare.
//!
//! Most lock services guard no resource. Their clients lack `fenced-write`, and only mutual exclusion is tested.

use std::collections::BTreeMap;
use std::ops::Range;

use deposed_checkers::{Fencing, Guarantee};
use deposed_core::generator::{independent, reserve};
use deposed_core::recovery::is_refusal;
use deposed_core::{
    Answer, Context, Generator, Generators, Invocation, Next, SUSPENSION_OPTION, Thread,
    WorkloadOption, WorkloadOptions,
};
use deposed_history::{Op, OpType, Value};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use super::definition::Property::{Keyed, ThreeClientsPerNode};
use super::definition::{Definition, MS, Sequence, int_field, numbered_keys, ops_per_key, option};

use super::former_holders::FormerHolder;
use super::per_thread::{PerThread, Script};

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
pub(super) const SUCCESSOR_LEASES: u64 = 32;
/// The time between two requests for a lock that another client keeps.
pub(super) const RIVAL_NS: u64 = 250 * MS;
/// The failed requests after which a lock that nobody renews is left. Some locks never expire.
const ORPHAN_REQUESTS: usize = 100;

pub(super) const LOCK: Definition = Definition {
    name: "lock",
    about: "a lock must have one holder, and a suspended holder must be fenced off",
    options: &[CLIENTS, OPS_PER_KEY, WRITES, SUSPEND_ONE_IN, SUSPEND_MS],
    requires: &["acquire", "renew", "release"],
    properties: &[Keyed, ThreeClientsPerNode],
    generators,
    guarantees: |_| vec![Guarantee::MutualExclusion, Guarantee::Fencing],
    checkers: |guarantees| vec![Box::new(Fencing::new(guarantees).without_final_reads())],
};

fn generators(options: &WorkloadOptions) -> Generators {
    let ids = Sequence::default();
    let has_resource = has_resource(options);
    let contenders = Contenders::new(options, ids.clone());
    let passed = independent(options.get(CLIENTS), numbered_keys("lock-"), move |_| {
        contenders.clone().boxed()
    });
    let keepers = Keepers { ids: ids.clone(), has_resource, failed_requests: 0 };
    let kept = independent(2, numbered_keys("lock-kept-"), move |_| {
        PerThread::new(keepers.clone()).boxed()
    });
    // Consecutive threads are on different nodes. With a pair for each node, whichever node a fault
    // hits, some pairs have a client on it and the others go on. At least two clients pass a lock.
    let keeping = 2 * options.nodes.min(options.concurrency.saturating_sub(2) / 2);
    let mut cases = 0..;
    let former_ids = ids.clone();
    let former = independent(2, numbered_keys("lock-former-"), move |_| {
        FormerHolder::new(cases.next().unwrap_or(0), former_ids.clone(), has_resource).boxed()
    });
    // Two thirds of the clients beyond two groups of contenders. Half of the cases suspend a holder.
    let spare = options.concurrency.saturating_sub(keeping + 2 * options.get(CLIENTS));
    let pairs = if options.get(SUSPEND_ONE_IN) == 0 { 0 } else { spare / 3 };
    let parts = vec![(keeping, kept.boxed()), (2 * pairs, former.boxed())];
    let main = reserve(parts, passed.boxed());
    let timed_threads = (0..keeping).collect();
    // Keepers are never suspended. But one that was killed along with another session might lose its lock unawares.
    let isolated_threads = (0..options.concurrency).collect();
    Generators { timed_threads, isolated_threads, ..Generators::new(main) }
}

fn has_resource(options: &WorkloadOptions) -> bool {
    options.supports.contains("fenced-write")
}

pub(super) fn guarded_write(token: i64, n: i64) -> serde_json::Value {
    json!({ "token": token, "id": format!("g{n}"), "value": n })
}

/// Returns the length of the lease that an `acquire` or a `renew` was granted.
pub(super) fn lease_ns(grant: &Op) -> u64 {
    let lease = int_field(grant, "lease_ms").and_then(|ms| u32::try_from(ms).ok());
    lease.map_or(DEFAULT_LEASE_MS, u64::from) * MS
}

/// The operations of a pair of clients on a lock that one of them keeps while the other asks for it.
#[derive(Clone)]
struct Keepers {
    ids: Sequence,
    has_resource: bool,
    /// The requests for the lock that have failed since it was last granted or renewed.
    failed_requests: usize,
}

/// The state of one of the [`Keepers`]. Times are in nanoseconds.
#[derive(Default)]
struct Keeper {
    next: Step,
    token: i64,
    invoked_at: u64,
    /// The start and the length of its latest lease.
    leased_at: u64,
    lease_ns: u64,
}

impl Keeper {
    /// Returns the time from `now` until a third of the lease has passed.
    const fn until_renewal(&self, now: u64) -> u64 {
        (self.leased_at + self.lease_ns / 3).saturating_sub(now)
    }
}

#[derive(Clone, Copy, Default)]
enum Step {
    #[default]
    Acquire,
    Write,
    Renew,
    /// A write under a lock that is lost, as by a thread of the application that has not noticed.
    LastWrite,
}

impl Script for Keepers {
    type State = Keeper;

    fn invoke(&mut self, client: &mut Keeper, time: u64, _: &mut ChaCha8Rng) -> Invocation {
        client.invoked_at = time;
        match client.next {
            Step::Acquire => Invocation::new("acquire", Value::Nil),
            Step::Renew => Invocation::new("renew", json!({ "token": client.token }).into()),
            Step::Write | Step::LastWrite => {
                Invocation::new("fenced-write", guarded_write(client.token, self.ids.next()).into())
            }
        }
    }

    fn complete(&mut self, client: &mut Keeper, time: u64, event: &Op) -> u64 {
        let is_lost = Answer::of_completion(event) == Answer::Declined
            || time > client.leased_at + client.lease_ns;
        let (next, idle) = match (client.next, event.kind) {
            (Step::Acquire | Step::Renew, OpType::Ok) => {
                client.token = int_field(event, "token").unwrap_or(client.token);
                (client.leased_at, client.lease_ns) = (client.invoked_at, lease_ns(event));
                self.failed_requests = 0;
                if self.has_resource {
                    (Step::Write, 0)
                } else {
                    (Step::Renew, client.until_renewal(time))
                }
            }
            (Step::Acquire, _) => {
                self.failed_requests += 1;
                (Step::Acquire, RIVAL_NS)
            }
            (Step::Write, _) => (Step::Renew, client.until_renewal(time)),
            (Step::Renew, OpType::Fail) if is_lost && self.has_resource => (Step::LastWrite, 0),
            (Step::Renew, OpType::Fail) if is_lost => (Step::Acquire, RIVAL_NS),
            // A new leader may extend every lease, so a timeout is no reason to give up. Trying again
            // also keeps a request waiting at a node that is suspended.
            (Step::Renew, _) | (Step::LastWrite, OpType::Info) => (client.next, RETRY_NS),
            (Step::LastWrite, _) => (Step::Acquire, RIVAL_NS),
        };
        client.next = next;
        idle
    }

    fn is_done(&self) -> bool {
        self.failed_requests >= ORPHAN_REQUESTS
    }
}

/// The time for which a holder is suspended, from the moment of its grant.
#[derive(Clone, Copy, PartialEq)]
enum Suspension {
    /// Until another client has been granted the lock and has used it, so that the
    /// holder's token is certainly stale. A store may free a lock long after its lease has ended.
    UntilSuperseded,
    /// For a number of leases, so that the holder wakes at any stage of the handover.
    Timed { leases: f64 },
}

/// The operations on a lock that is passed around. [`independent`] adds the key to their values.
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
        if !has_resource(&self.options) {
            return Invocation::new("renew", json!({ "token": token }).into());
        }
        let mut write = guarded_write(token, self.ids.next());
        if cx.time < client.valid_until {
            write["believed_valid"] = true.into();
        }
        Invocation::new("fenced-write", write.into())
    }

    /// Ends the suspension of the earlier holders that have waited for `thread` to supersede them.
    fn wake_predecessors(&mut self, thread: Thread, time: u64) {
        let granted_at = self.clients.entry(thread).or_default().granted_at;
        for other in self.clients.values_mut() {
            if other.awaits_successor() && other.granted_at < granted_at {
                other.idle_until = time;
            }
        }
    }

    /// Handles a completion and returns the time for which the client then stays idle.
    fn complete(&mut self, time: u64, thread: Thread, event: &Op) -> u64 {
        let use_of_lock = if has_resource(&self.options) { "fenced-write" } else { "renew" };
        if &*event.f == use_of_lock && event.kind == OpType::Ok {
            self.wake_predecessors(thread, time);
        }
        let client = self.clients.entry(thread).or_default();
        if &*event.f != "acquire" {
            client.suspension = None;
        }
        match (&*event.f, event.kind) {
            ("acquire" | "renew", OpType::Ok) => {
                let lease_ns = lease_ns(event);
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
            ("fenced-write", OpType::Ok) => 0,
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
