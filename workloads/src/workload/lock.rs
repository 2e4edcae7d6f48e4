//! The `lock` workload: clients acquire a lock, write to the resource it guards, and release it.
//!
//! A resource has the same key as its lock. Some holders are suspended, heartbeats included, until
//! their lease has expired, and then carry on writing like a process after a long GC pause.

use deposed_checkers::{Fencing, Guarantee};
use deposed_core::generator::independent;
use deposed_core::{Generator, Generators, Invocation, WorkloadOption, WorkloadOptions};
use deposed_history::{Op, OpType, Value};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use super::definition::Property::Keyed;
use super::definition::{
    Definition, MS, Sequence, int_field, numbered_keys, ops_per_key, option, script_key,
};
use super::final_phase::with_final_phase;
use super::per_thread::{PerThread, Script};

const CLIENTS: WorkloadOption = option("clients-per-key", 5, 2, "Clients that contend for a lock");
const OPS_PER_KEY: WorkloadOption = ops_per_key(400);
const WRITES: WorkloadOption =
    option("writes-per-hold", 5, 1, "Maximum number of writes before a release");
const SUSPEND_ONE_IN: WorkloadOption =
    option("suspend-one-in", 6, 0, "One in this many holders is suspended; 0 suspends none");
const SUSPEND_MS: WorkloadOption =
    option("suspend-ms", 0, 0, "Length of a suspension; 0 means 1.5 leases");

/// The lease length assumed for a lock that reports none.
const DEFAULT_LEASE_MS: u64 = 1000;
const RETRY_NS: u64 = 100 * MS;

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
    let contenders = Contenders { options: options.clone(), ids: ids.clone() };
    let ops_per_key = options.get(OPS_PER_KEY);
    let main = independent(options.get(CLIENTS), numbered_keys("lock-"), move |_| {
        PerThread::new(contenders.clone()).limit_unrefused(ops_per_key).boxed()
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

/// The operations on one lock. [`independent`] adds the key to their values.
#[derive(Clone)]
struct Contenders {
    options: WorkloadOptions,
    ids: Sequence,
}

#[derive(Default)]
struct Contender {
    /// The token of the lock that the client believes it holds.
    token: Option<i64>,
    /// The time until which it trusts its lease.
    valid_until: u64,
    writes_left: usize,
    suspend: bool,
    invoked_at: u64,
}

impl Script for Contenders {
    type State = Contender;

    fn invoke(&mut self, client: &mut Contender, time: u64, rng: &mut ChaCha8Rng) -> Invocation {
        client.invoked_at = time;
        let Some(token) = client.token else {
            let one_in = self.options.get(SUSPEND_ONE_IN);
            client.suspend = one_in > 0 && rng.random_range(..one_in) == 0;
            client.writes_left = rng.random_range(1..=self.options.get(WRITES));
            let acquire = Invocation::new("acquire", Value::Nil);
            return Invocation { then_suspend: client.suspend, ..acquire };
        };
        if client.writes_left == 0 {
            return Invocation::new("release", json!({ "token": token }).into());
        }
        if rng.random_ratio(1, 4) {
            return Invocation::new("renew", json!({ "token": token }).into());
        }
        client.writes_left -= 1;
        let mut write = guarded_write(token, self.ids.next());
        if time < client.valid_until {
            write["believed_valid"] = true.into();
        }
        Invocation::new("fenced-write", write.into())
    }

    fn complete(&mut self, client: &mut Contender, _time: u64, event: &Op) -> u64 {
        match (&*event.f, event.kind) {
            ("acquire" | "renew", OpType::Ok) => {
                let lease = int_field(event, "lease_ms").and_then(|ms| u32::try_from(ms).ok());
                let lease_ns = lease.map_or(DEFAULT_LEASE_MS, u64::from) * MS;
                // Like a careful application, trust only the first 70 % of a lease.
                client.valid_until = client.invoked_at + lease_ns / 10 * 7;
                client.token = client.token.or(int_field(event, "token"));
                match (std::mem::take(&mut client.suspend), self.options.get(SUSPEND_MS)) {
                    (false, _) => 0,
                    (true, 0) => lease_ns / 2 * 3,
                    (true, ms) => ms as u64 * MS,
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
