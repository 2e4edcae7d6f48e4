//! The lease expiry checker: a leased key disappears neither before its lease ends nor long after.
//!
//! A lease starts between the invocation and completion of its put, which bounds its end. Stores
//! restart leases when the leader changes, so a lease gets its full length again after any time in
//! which the store may have been [`leaderless`]. Leases whose start is unknown are not checked.
//!
//! A put of a 5 s lease that runs from 1 s to 2 s expires between 5.95 s and 7 s. A read that misses
//! the key by 5 s shows a `lease-cut-short`. With a tolerance of 1 s, a read that finds it after 8 s
//! shows a `lease-outlived`; had a partition lasted from 4 s to 10 s, that would be after 16 s.

use std::collections::BTreeSet;

use deposed_history::fencing::final_phase;
use deposed_history::{
    History, Injection, Leaderless, Outcome, Position, ValueRef, injections, leaderless,
};

use super::{ByValue, LISTED_MAX, is_f, verify};
use crate::analysis::introduction;
use crate::prefix::{Checked, PrefixViolation, with_prefix};
use crate::{
    Analysis, Anomaly, AnomalyKind, Budget, Challenges, Checker, Distribution, Figures, Guarantee,
    Undecided,
};

/// Checks `put-leased [key, {lease_ms}]`, which returns the granted length, and `read [key,
/// value]`, where `nil` means absent. Each key is put once and never renewed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseExpiry {
    /// The time for which a key may outlive its lease, in nanoseconds.
    pub late_max_ns: u64,
}

/// The lease of a key. Times are nanoseconds since the start of the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Lease {
    /// Position of the invocation of its put.
    put: Position,
    length_ns: u64,
    /// The earliest possible expiry.
    earliest_ns: u64,
    /// The latest possible expiry, unless a fault extends it.
    latest_ns: u64,
    /// The time at which the put was acknowledged.
    acknowledged_ns: u64,
}

/// A definite read of a key.
#[derive(Debug, Clone, Copy)]
struct Read {
    invocation: Position,
    begin_ns: u64,
    end_ns: u64,
    present: bool,
}

impl Lease {
    /// Returns the lease that a put was granted.
    fn parse(history: &History, put: Position, completion: Position) -> Option<Self> {
        let begin_ns = history.op(put).time();
        let end_ns = history.op(completion).time();
        let granted = history.op(completion).pair()?.1.get("lease_ms")?.as_int()?;
        let length_ns = u64::try_from(granted).ok()?.checked_mul(1_000_000)?;
        // Clock drift may shorten a lease by one percent.
        let shortest_ns = length_ns - length_ns / 100;
        Some(Self {
            put,
            length_ns,
            earliest_ns: begin_ns.saturating_add(shortest_ns),
            latest_ns: end_ns.saturating_add(length_ns),
            acknowledged_ns: end_ns,
        })
    }

    /// Returns the latest expiry including extensions by faults, or `None` if it is unbounded.
    fn due_ns(&self, late_max_ns: u64, elections: &[Leaderless]) -> Option<u64> {
        let mut due_ns = self.latest_ns;
        for election in elections {
            // One that was over before the grant does not change the maximum.
            if election.from <= due_ns.saturating_add(late_max_ns) {
                due_ns = due_ns.max(election.to.checked_add(self.length_ns)?);
            }
        }
        Some(due_ns)
    }

    /// Returns whether the lease ran under a fault. `deadline_ns` is the time after which a key that
    /// remained would have convicted the store.
    fn ran_under(&self, fault: &Injection, deadline_ns: u64) -> bool {
        let healed_ns = fault.healed.map_or(u64::MAX, |healed| healed.time);
        // A lease that a wrong clock has prolonged ends as soon as the clock is right again.
        let is_decided = fault.fault != "clock" || deadline_ns <= healed_ns;
        is_decided && fault.begin.time <= self.latest_ns && self.acknowledged_ns <= healed_ns
    }
}

/// The operations on one key.
#[derive(Debug, Default)]
struct Key {
    puts: usize,
    lease: Option<Lease>,
    reads: Vec<Read>,
}

impl Checker for LeaseExpiry {
    fn name(&self) -> &str {
        "lease-expiry"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        with_prefix(history, PrefixViolation::Provisional, |history| {
            Checked::by_functions(&["put-leased", "read"], history, self.analyze(history, budget))
        })
    }
}

impl LeaseExpiry {
    /// Returns the time after the end of its lease for which clients must keep reading a key that
    /// remains, in nanoseconds. A lease that faults extend further challenges nothing.
    pub const fn patience_ns(self) -> u64 {
        self.late_max_ns.saturating_mul(4)
    }

    /// Returns the faults under which a lease ran whose key was read before and after its end, and
    /// would still have been read when nothing excused it any longer.
    fn challenges<'k>(
        self,
        history: &History,
        keys: impl Iterator<Item = &'k Key>,
        elections: &[Leaderless],
    ) -> Challenges {
        let load_end_ns =
            history.op(final_phase(history).unwrap_or(history.last_position())).time();
        let faults = injections(history);
        let mut challenging = BTreeSet::new();
        for key in keys.filter(|key| key.puts == 1) {
            let Some(lease) = key.lease else { continue };
            let Some(due_ns) = lease.due_ns(self.late_max_ns, elections) else { continue };
            let deadline_ns = due_ns.saturating_add(self.late_max_ns);
            let last_read_ns = lease.latest_ns.saturating_add(self.patience_ns()).min(load_end_ns);
            let was_seen = |present| key.reads.iter().any(|read| read.present == present);
            if deadline_ns < last_read_ns && was_seen(true) && was_seen(false) {
                let own = faults.iter().filter(|fault| lease.ran_under(fault, deadline_ns));
                challenging.extend(own.map(|fault| fault.id));
            }
        }
        let missing =
            "no lease was seen to end under it with enough calm to tell a late end".into();
        Challenges { injections: challenging, missing }
    }

    fn analyze(&self, history: &History, budget: &Budget) -> Analysis {
        if !history.is_timed() {
            let why = "events have no timestamps, so lease expiry cannot be checked";
            return Analysis::unknown(self.name(), "no times", Undecided::untested(history, why));
        }
        let elections = leaderless(history, "put-leased");
        let keys = collect(history);
        let mut anomalies = Vec::new();
        let mut count = 0u64;
        let mut leases = 0u64;
        let mut conclusive = 0u64;
        let mut outlived = Vec::new();
        for (&name, key) in &keys {
            // A second put, even an indeterminate one, may have replaced the lease.
            let Some(lease) = key.lease.filter(|_| key.puts == 1) else { continue };
            leases += 1;
            let early = key.reads.iter().find(|read| is_cut_short(&lease, read));
            let due_ns = lease.due_ns(self.late_max_ns, &elections);
            let is_after_expiry =
                |read: &&Read| due_ns.is_some_and(|due_ns| read.begin_ns > due_ns);
            let late_max_ns = self.late_max_ns;
            let is_late = |read: &&Read| {
                due_ns.is_some_and(|due_ns| read.begin_ns > due_ns.saturating_add(late_max_ns))
            };
            // A key that is present within the tolerance shows nothing: it may never expire.
            let after_expiry = || key.reads.iter().filter(is_after_expiry);
            conclusive += u64::from(after_expiry().any(|read| !read.present || is_late(&read)));
            let last = after_expiry().rfind(|read| read.present);
            if let (Some(last), Some(due_ns)) = (last, due_ns) {
                let late_ns = last.begin_ns.saturating_sub(due_ns);
                outlived.push(i64::try_from(late_ns).unwrap_or(i64::MAX));
            }
            let late = last.filter(is_late);
            let found =
                early.map(|read| explain_cut_short(history, name, &lease, read)).into_iter();
            let found = found.chain(
                late.zip(due_ns)
                    .map(|(read, due_ns)| explain_outlived(history, name, &lease, read, due_ns)),
            );
            for mut anomaly in found {
                anomaly.set_key(name);
                count += 1;
                if anomalies.len() < LISTED_MAX {
                    anomalies.push(anomaly);
                }
            }
        }
        let mut undecided = Vec::new();
        if conclusive == 0 && anomalies.is_empty() {
            let none = "no key was seen to expire after the end of its lease";
            let has_leases = super::has_succeeded(history, "put-leased");
            undecided.push(Undecided::unread(history, none, has_leases));
        }
        let summary =
            format!("{leases} leases, {conclusive} of them with a conclusive read after their end");
        let counts = [("leases", leases), ("looked_at_after_their_end", conclusive)];
        let all = keys.values();
        let challenges = (leases > 0)
            .then(|| (Guarantee::LeaseExpiry, self.challenges(history, all, &elections)));
        let figures = Figures {
            counts: counts.map(|(name, count)| (name.to_owned(), count)).into(),
            measures: [("lease_outlived".to_owned(), Distribution::of(&outlived))].into(),
            challenges: challenges.into_iter().collect(),
            ..Figures::default()
        };
        let analysis = Analysis {
            figures,
            anomaly_count: count,
            ..Analysis::from_findings(self.name(), summary, anomalies, undecided)
        };
        analysis.verified(history, budget, |anomaly| {
            verify::lease_expiry(history, anomaly, self.late_max_ns)
        })
    }
}

/// Returns whether a read found a key absent before its lease could have expired.
fn is_cut_short(lease: &Lease, read: &Read) -> bool {
    let known = read.begin_ns >= lease.acknowledged_ns;
    !read.present && known && read.end_ns < lease.earliest_ns
}

/// Collects the lease and reads of every key.
fn collect<'h>(history: &'h History) -> ByValue<'h, Key> {
    let is_put = is_f(history, "put-leased");
    let is_read = is_f(history, "read");
    let mut keys: ByValue<'_, Key> = ByValue::default();
    for call in history.calls() {
        let put = is_put(call.invocation());
        let read = is_read(call.invocation());
        let pair = history.op(call.invocation()).pair();
        let Some((name, _)) = pair.filter(|_| put || read) else { continue };
        let key = keys.entry(name).or_default();
        if put && call.outcome() != Outcome::Fail {
            key.puts += 1;
        }
        let Some(completion) = call.acknowledgement() else { continue };
        if put {
            key.lease = Lease::parse(history, call.invocation(), completion);
        } else if let Some((_, value)) = history.op(completion).pair() {
            key.reads.push(Read {
                invocation: call.invocation(),
                begin_ns: history.op(call.invocation()).time(),
                end_ns: history.op(completion).time(),
                present: !value.is_nil(),
            });
        }
    }
    keys
}

fn seconds(ns: u64) -> String {
    format!("{:.1} s", ns as f64 / 1e9)
}

/// Returns the opening sentences of both anomalies.
fn introduce_lease(history: &History, key: ValueRef<'_>, lease: &Lease) -> [String; 2] {
    let did = format!("put key {key} under a lease of {}", seconds(lease.length_ns));
    let began = format!(
        "T1 was invoked at {} and completed at {}, so the lease began in between. Nobody renewed it.",
        seconds(history.op(lease.put).time()),
        seconds(lease.acknowledged_ns),
    );
    [introduction(history, 1, lease.put, &did), began]
}

fn explain_outlived(
    history: &History,
    key: ValueRef<'_>,
    lease: &Lease,
    read: &Read,
    due_ns: u64,
) -> Anomaly {
    let process = history.op(read.invocation).process();
    let late = seconds(read.begin_ns.saturating_sub(due_ns));
    let mut sentences = introduce_lease(history, key, lease).to_vec();
    if due_ns > lease.latest_ns {
        sentences.push(format!(
            "Even if faults changed the leader and restarted the lease, it expired by {}.",
            seconds(due_ns)
        ));
    } else {
        sentences.push(format!("So it expired by {}.", seconds(due_ns)));
    }
    sentences.push(introduction(history, 2, read.invocation, &format!("found key {key} there")));
    sentences.push(format!(
        "T2 was invoked at {}, which is {late} later, and the key was still there: the lease did not end.",
        seconds(read.begin_ns)
    ));
    let summary = format!(
        "process {process} found it {late} after the end of the lease of {} that it was \
             put under",
        seconds(lease.length_ns)
    );
    Anomaly::new(AnomalyKind::LeaseOutlived, summary, sentences, vec![lease.put, read.invocation])
}

fn explain_cut_short(history: &History, key: ValueRef<'_>, lease: &Lease, read: &Read) -> Anomaly {
    let process = history.op(read.invocation).process();
    let left = seconds(lease.earliest_ns.saturating_sub(read.end_ns));
    let [put, began] = introduce_lease(history, key, lease);
    let summary = format!(
        "process {process} found it gone {left} before the end of the lease of {} that \
             it was put under",
        seconds(lease.length_ns)
    );
    let sentences = vec![
        put,
        began,
        format!("So it could not expire before {}.", seconds(lease.earliest_ns)),
        introduction(history, 2, read.invocation, &format!("found key {key} gone")),
        format!(
            "T2 was invoked after T1 completed and returned by {}, and nothing deleted the key: \
                 the lease ended too early.",
            seconds(read.end_ns)
        ),
    ];
    Anomaly::new(AnomalyKind::LeaseCutShort, summary, sentences, vec![lease.put, read.invocation])
}
