//! The requests of an inspection for the locks that were held during a fault, and whose leases have run out.
//!
//! A workload takes "locked" for an answer and moves on to fresh locks, so it never notices one that stays
//! held for ever. But a client library may renew a lease by itself. So a lock is owed only once nobody can
//! still hold it: its holder is gone or suspended, or the store itself calls the holder's token stale.

use std::collections::BTreeMap;

use deposed_core::scenario::{Duty, Shortfall};
use deposed_core::{Answer, Context, Function, Invocation, Thread};
use deposed_history::{OpType, Process, Value};
use serde_json::json;

use super::streak::Streak;
use super::{Call, RETRY_NS, Seat, WorkloadName};

/// The most locks that one inspection asks for.
const LOCKS_MAX: usize = 8;
/// The time for which an inspection waits for a thread that can ask for a lock or release it.
const THREAD_WAIT_NS: u64 = 2_000_000_000;

/// The latest grant of a lock that has not been released. Times are in nanoseconds.
#[derive(Clone)]
struct Grant {
    thread: Thread,
    process: Process,
    workload: WorkloadName,
    token: Value,
    /// `None` for a lock that does not expire.
    lease_ns: Option<u64>,
    renewed_at: u64,
    is_suspended: bool,
    /// Whether the store has called its token stale.
    is_disowned: bool,
    has_met_fault: bool,
}

impl Grant {
    fn has_expired(&self, now: u64) -> bool {
        self.lease_ns.is_some_and(|lease| self.renewed_at.saturating_add(lease) < now)
    }

    fn is_orphaned(&self, cx: &Context<'_>) -> bool {
        self.is_suspended
            || self.is_disowned
            || Process::Client(cx.processes[self.thread]) != self.process
    }
}

/// The grants of a run, by the key of their lock.
#[derive(Default)]
pub(super) struct Grants {
    by_key: BTreeMap<Value, Grant>,
    is_disturbed: bool,
    /// The time at which the last inspection chose its locks.
    inspected_at: u64,
}

impl Grants {
    pub(super) fn set_disturbed(&mut self, is_disturbed: bool, now: u64) {
        if is_disturbed && !self.is_disturbed {
            // A lease that met a fault and outlasted that checkpoint is left for the next one.
            let is_uninspected =
                |grant: &Grant| grant.has_met_fault && !grant.has_expired(self.inspected_at);
            self.by_key.retain(|_, grant| !grant.has_expired(now) || is_uninspected(grant));
            self.by_key.values_mut().for_each(|grant| grant.has_met_fault = true);
        }
        self.is_disturbed = is_disturbed;
    }

    /// Notes that a thread invokes an operation, which ends a suspension of its client.
    pub(super) fn resume(&mut self, thread: Thread) {
        for grant in self.by_key.values_mut().filter(|grant| grant.thread == thread) {
            grant.is_suspended = false;
        }
    }

    pub(super) fn observe(&mut self, call: &Call<'_>) {
        let Some([key, argument]) = call.request.value.as_list() else { return };
        let completion = call.completion;
        let answer = Answer::of_completion(completion);
        let is_held_token = |grant: &&mut Grant| argument.get("token") == Some(&grant.token);
        match (Function::named(&completion.f), self.by_key.get_mut(key).filter(is_held_token)) {
            (Some(Function::Acquire), _) if answer == Answer::Progress => {
                let field = |name| completion.value.as_list()?.get(1)?.get(name);
                let lease_ms = field("lease_ms").and_then(Value::as_int);
                let grant = Grant {
                    thread: call.thread,
                    process: completion.process,
                    workload: call.seat.workload.clone(),
                    token: field("token").cloned().unwrap_or_default(),
                    lease_ns: lease_ms.map(|ms| ms.unsigned_abs().saturating_mul(1_000_000)),
                    renewed_at: completion.time,
                    is_suspended: call.request.then_suspend,
                    is_disowned: false,
                    has_met_fault: self.is_disturbed,
                };
                self.by_key.insert(key.clone(), grant);
            }
            (Some(Function::Renew), Some(grant)) if answer == Answer::Progress => {
                (grant.renewed_at, grant.is_disowned) = (completion.time, false);
            }
            (Some(Function::Release), Some(_)) if answer == Answer::Progress => {
                drop(self.by_key.remove(key))
            }
            (Some(Function::Renew | Function::Release), Some(grant))
                if answer == Answer::Declined =>
            {
                grant.is_disowned = true;
            }
            _ => {}
        }
    }

    /// Returns whether a thread may rely on a lock. Another operation could end its client, and the lock with it.
    fn is_holder(&self, thread: Thread, now: u64) -> bool {
        self.by_key
            .values()
            .any(|grant| grant.thread == thread && (grant.is_suspended || !grant.has_expired(now)))
    }
}

/// The expired locks that have not been granted again.
pub(super) struct LockInspection {
    open: Vec<Wanted>,
    /// The locks that the inspection has been granted, each with the thread and the request that release it.
    releases: Vec<(Thread, Invocation)>,
    /// The refusals of locks that were granted too late.
    late: Vec<(Value, Streak)>,
    /// The locks that were given up before it was known whether they would be granted.
    pub(super) unasked: Vec<Duty>,
    began_at: u64,
}

struct Wanted {
    key: Value,
    grant: Grant,
    /// The time from a fault's healing or a holder's end until the lock is owed. A new leader may start every
    /// lease anew.
    allowance_ns: u64,
    /// The time at which nobody was first known to hold it.
    orphaned_at: Option<u64>,
    /// The thread of the request in flight.
    thread: Option<Thread>,
    /// The thread of the last request. The next goes through another node, since only some may serve.
    last_thread: Thread,
    not_before: u64,
    was_refused: bool,
    /// Whether nothing more can be learned about it.
    is_dropped: bool,
    refusals: Streak,
}

impl LockInspection {
    pub(super) fn new(grants: &Grants, seats: &[&Seat], grace_ns: u64, now: u64) -> Self {
        let mut open = Vec::new();
        for (key, grant) in
            grants.by_key.iter().filter(|(_, grant)| grant.has_met_fault && grant.has_expired(now))
        {
            let lease_ns = grant.lease_ns.unwrap_or_default();
            if seats.iter().any(|seat| seat.workload == grant.workload) {
                open.push(Wanted {
                    key: key.clone(),
                    grant: grant.clone(),
                    allowance_ns: lease_ns.saturating_add(grace_ns),
                    orphaned_at: None,
                    thread: None,
                    last_thread: grant.thread,
                    not_before: now,
                    was_refused: false,
                    is_dropped: false,
                    refusals: Streak::default(),
                });
            }
        }
        open.sort_by_key(|wanted| wanted.grant.renewed_at);
        open.truncate(LOCKS_MAX);
        Self { open, releases: Vec::new(), late: Vec::new(), unasked: Vec::new(), began_at: now }
    }

    /// Forgets the locks that anyone has been granted, has renewed or has released since the inspection began.
    pub(super) fn drop_settled(&mut self, grants: &Grants, now: u64) {
        let has_changed = |wanted: &Wanted| {
            let current = grants.by_key.get(&wanted.key);
            current.is_none_or(|grant| grant.renewed_at != wanted.grant.renewed_at)
        };
        let is_settled = |wanted: &mut Wanted| {
            let lacks_thread =
                now > wanted.not_before + THREAD_WAIT_NS && wanted.refusals.attempts == 0;
            wanted.thread.is_none() && (has_changed(wanted) || lacks_thread || wanted.is_dropped)
        };
        for wanted in self.open.extract_if(.., is_settled) {
            if !has_changed(&wanted) {
                self.unasked.push(duty_to_grant(&wanted.key));
            }
            self.late.push((wanted.key, wanted.refusals));
        }
    }

    /// Returns whether some lock that is being refused has been owed for less than twice the recovery time.
    pub(super) fn needs_more_time(&self, recovery_ns: u64, now: u64) -> bool {
        self.open.iter().filter(|wanted| wanted.was_refused).any(|wanted| {
            let owed_at = wanted.orphaned_at.map(|since| since.saturating_add(wanted.allowance_ns));
            owed_at
                .is_some_and(|owed_at| now.saturating_sub(owed_at) < recovery_ns.saturating_mul(2))
        })
    }

    pub(super) const fn is_done(&self) -> bool {
        self.open.is_empty() && self.releases.is_empty()
    }

    pub(super) fn next(
        &mut self,
        cx: &Context<'_>,
        seats: &[Seat],
        grants: &Grants,
    ) -> Option<(Thread, Invocation)> {
        if let Some(at) = self.releases.iter().position(|(thread, _)| cx.free.contains(thread)) {
            return Some(self.releases.remove(at));
        }
        let is_available =
            |thread: Thread| cx.free.contains(&thread) && !grants.is_holder(thread, cx.time);
        for wanted in self
            .open
            .iter_mut()
            .filter(|wanted| wanted.thread.is_none() && cx.time >= wanted.not_before)
        {
            let Some(grant) = grants.by_key.get(&wanted.key) else { continue };
            if grant.is_orphaned(cx) {
                wanted.orphaned_at.get_or_insert(cx.time);
            }
            let next = if wanted.was_refused && wanted.orphaned_at.is_none() {
                is_available(grant.thread)
                    .then(|| (grant.thread, release(&wanted.key, &grant.token)))
            } else {
                let after_last =
                    (wanted.last_thread + 1..seats.len()).chain(0..=wanted.last_thread);
                let mut rivals = after_last.filter(|&other| {
                    other != grant.thread && seats[other].workload == grant.workload
                });
                let acquire =
                    Invocation::new("acquire", Value::pair(wanted.key.clone(), Value::Nil));
                rivals.find(|&thread| is_available(thread)).map(|thread| (thread, acquire))
            };
            if let Some((thread, _)) = next {
                (wanted.thread, wanted.last_thread) = (Some(thread), thread);
                return next;
            }
        }
        None
    }

    /// Notes the completion of one of the inspection's operations, which `grants` has already seen.
    pub(super) fn observe(&mut self, call: &Call<'_>, grants: &Grants) {
        let Some(wanted) = self.open.iter_mut().find(|wanted| wanted.thread == Some(call.thread))
        else {
            return;
        };
        wanted.thread = None;
        wanted.not_before = call.completion.time + RETRY_NS;
        match (Function::named(&call.request.f), Answer::of_completion(call.completion)) {
            (Some(Function::Acquire), Answer::Progress) => {
                self.releases
                    .push((call.thread, release(&wanted.key, &grants.by_key[&wanted.key].token)));
            }
            (Some(Function::Acquire), Answer::Declined) => {
                wanted.was_refused = true;
                if wanted
                    .orphaned_at
                    .is_some_and(|since| call.invoked_at >= since + wanted.allowance_ns)
                {
                    wanted.refusals.add(call);
                }
            }
            // The holder may still be there, and the store does not say.
            (Some(Function::Release), Answer::Unserved) => {
                wanted.is_dropped = call.completion.kind == OpType::Fail
            }
            _ => {}
        }
    }

    /// Returns a shortfall for the lock that was refused longest, if that was for the recovery time. Those that
    /// are still refused are not asked for again.
    pub(super) fn conclude(self, grants: &mut Grants, recovery_ns: u64) -> Option<Shortfall> {
        let mut all =
            Vec::from_iter(self.late.into_iter().map(|(key, refusals)| (key, refusals, true)));
        grants.inspected_at = self.began_at;
        for wanted in self.open {
            grants.by_key.remove(&wanted.key);
            all.push((wanted.key, wanted.refusals, false));
        }
        let (key, refusals, has_ended) =
            all.into_iter().max_by_key(|(_, refusals, _)| refusals.lasted_ns())?;
        refusals
            .shortfall(duty_to_grant(&key), has_ended, recovery_ns)
            .filter(|shortfall| shortfall.lasted_ns >= recovery_ns)
    }
}

fn duty_to_grant(key: &Value) -> Duty {
    Duty::Grant { lock: key.as_str().map_or_else(|| key.to_string(), String::from) }
}

fn release(key: &Value, token: &Value) -> Invocation {
    Invocation::new("release", Value::pair(key.clone(), json!({ "token": token })))
}
