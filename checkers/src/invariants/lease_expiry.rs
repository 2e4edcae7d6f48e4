//! The lease expiry checker: a leased key disappears neither before its lease ends nor long after.
//!
//! A lease starts between the invocation and completion of its put, which bounds its end. Stores
//! restart leases when the leader changes, so every applied fault except `clock` extends a lease to
//! its full length after the heal, or indefinitely if the heal is unproven. Leases whose start is
//! unknown are not checked.

use deposed_history::{Call, Effect, Episode, History, Outcome, Value, ValueRef, episodes};

use super::by_value::ByValue;
use super::{LISTED_MAX, is_f};
use crate::analysis::introduction;
use crate::budget::Reservation;
use crate::prefix::{Checked, PrefixViolation, with_prefix};
use crate::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, Distribution, Exhausted, Figures, Undecided,
};

/// The fault that cannot cause a leader change.
const HARMLESS: &str = "clock";

/// The fraction by which a lease may end early because of clock drift.
const SHORTER: f64 = 0.01;

/// Checks `put-leased [key, {lease_ms}]`, which returns the granted length, and `read [key,
/// value]`, where `nil` means absent. Each key is put once and never renewed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseExpiry {
    /// The time for which a key may outlive its lease, in nanoseconds.
    pub late_max_ns: u64,
}

const FUNCTIONS: &[&str] = &["put-leased", "read"];

/// The lease of a key. Times are nanoseconds since the start of the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Lease {
    /// Position of the invocation of its put.
    put: u32,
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
    invoke: u32,
    begin_ns: u64,
    end_ns: u64,
    present: bool,
}

impl Lease {
    /// The lease that a put was given.
    fn of(history: &History, put: u32, complete: u32) -> Option<Self> {
        let (asked, given) = (history.op(put).time(), history.op(complete).time());
        let granted = history.op(complete).pair()?.1.as_map()?.get("lease_ms")?.as_int()?;
        let length_ns = u64::try_from(granted).ok()?.checked_mul(1_000_000)?;
        let shortest_ns = length_ns - (length_ns as f64 * SHORTER) as u64;
        Some(Self {
            put,
            length_ns,
            earliest_ns: asked.saturating_add(shortest_ns),
            latest_ns: given.saturating_add(length_ns),
            acknowledged_ns: given,
        })
    }

    /// Returns the latest expiry including extensions by faults, or `None` if it is unbounded.
    fn due_ns(&self, late_max_ns: u64, faults: &[&Episode]) -> Option<u64> {
        let mut due = self.latest_ns;
        for fault in faults {
            if fault.begin.time > due.saturating_add(late_max_ns) {
                continue;
            }
            // A fault healed before the grant does not change the maximum.
            due = due.max(healed_ns(fault)?.saturating_add(self.length_ns));
        }
        Some(due)
    }
}

/// Returns the time at which a fault was proven healed.
fn healed_ns(fault: &Episode) -> Option<u64> {
    let healed = fault.healed.map(|healed| healed.time);
    healed.filter(|_| fault.is_healed())
}

/// Returns the faults that may have changed the leader, in order of injection.
fn faults(episodes: &[Episode]) -> Vec<&Episode> {
    let may_depose = |fault: &&Episode| {
        let applied = fault.effect() != Effect::Skipped;
        applied && fault.fault != HARMLESS
    };
    episodes.iter().filter(may_depose).collect()
}

/// The operations on one key.
#[derive(Debug, Default)]
struct Key {
    puts: u32,
    lease: Option<Lease>,
    reads: Vec<Read>,
}

impl Checker for LeaseExpiry {
    fn name(&self) -> &str {
        "lease-expiry"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let property = "end their leases in time";
        with_prefix(history, property, PrefixViolation::Provisional, budget, |history, budget| {
            let result = self.analyze(history, budget);
            Checked::by_functions(self.name(), FUNCTIONS, history, result)
        })
    }
}

/// The memory per read, allowing for vector growth.
const BYTES_PER_READ: u64 = 2 * size_of::<Read>() as u64;

impl LeaseExpiry {
    fn analyze(&self, history: &History, budget: &Budget) -> Result<Analysis, Exhausted> {
        if !history.is_timed() {
            let why = "events have no timestamps, so lease expiry cannot be checked";
            let open = vec![Undecided::untested(history, why)];
            return Ok(Analysis::from_findings(self.name(), "no times", Vec::new(), open));
        }
        let mut memory = Reservation::new(budget);
        let episodes = episodes(history);
        let (faults, keys) = (faults(&episodes), collect(history, budget, &mut memory)?);
        let (mut anomalies, mut count) = (Vec::new(), 0u64);
        let (mut leases, mut ended, mut outlived) = (0u64, 0u64, Vec::new());
        for key in budget.pace(keys.iter()) {
            let (name, key) = key?;
            // A second put, even an indeterminate one, may have replaced the lease.
            let once = key.puts == 1;
            let Some(lease) = key.lease.filter(|_| once) else { continue };
            leases += 1;
            let early = key.reads.iter().find(|read| lost(&lease, read));
            let due = lease.due_ns(self.late_max_ns, &faults);
            let after = |read: &&Read| due.is_some_and(|due| read.begin_ns > due);
            let late_max_ns = self.late_max_ns;
            let is_late = |read: &&Read| {
                due.is_some_and(|due| read.begin_ns > due.saturating_add(late_max_ns))
            };
            // A key that is present within the tolerance shows nothing: it may never expire.
            ended += u64::from(
                key.reads.iter().filter(after).any(|read| !read.present || is_late(&read)),
            );
            let mut present = key.reads.iter().filter(after).filter(|read| read.present);
            let last = present.next_back();
            if let (Some(last), Some(due)) = (last, due) {
                let late_ns = last.begin_ns.saturating_sub(due);
                outlived.push(i64::try_from(late_ns).unwrap_or(i64::MAX));
            }
            let late = last.filter(is_late);
            let found = early.map(|read| cut_short(history, name, &lease, read)).into_iter();
            let found = found
                .chain(late.zip(due).map(|(read, due)| outlives(history, name, &lease, read, due)));
            for anomaly in found {
                count += 1;
                if anomalies.len() < LISTED_MAX {
                    anomalies.push(anomaly);
                }
            }
        }
        let mut undecided = Vec::new();
        if ended == 0 && anomalies.is_empty() {
            let none = "no key was seen to expire after the end of its lease";
            undecided.push(Undecided::untested(history, none));
        }
        let summary =
            format!("{leases} leases, {ended} of them with a conclusive read after their end");
        let counts = [("leases", leases), ("looked_at_after_their_end", ended)];
        let figures = Figures {
            counts: counts.map(|(name, count)| (name.to_owned(), count)).into(),
            measures: [("lease_outlived".to_owned(), Distribution::of(&outlived))].into(),
            ..Figures::default()
        };
        let analysis = Analysis {
            figures,
            anomaly_count: count,
            ..Analysis::from_findings(self.name(), summary, anomalies, undecided)
        };
        Ok(analysis.verified(history, budget, |anomaly| {
            let put = history.op(anomaly.witness[0]).pair();
            put.is_some_and(|(key, _)| self.confirmed(history, &episodes, key, anomaly))
        }))
    }
}

/// Returns whether a read found a key absent before its lease could have expired.
fn lost(lease: &Lease, read: &Read) -> bool {
    let known = read.begin_ns >= lease.acknowledged_ns;
    !read.present && known && read.end_ns < lease.earliest_ns
}

/// Collects the lease and reads of every key.
fn collect<'h>(
    history: &'h History,
    budget: &Budget,
    memory: &mut Reservation,
) -> Result<ByValue<'h, Key>, Exhausted> {
    let (is_put, is_read) = (is_f(history, "put-leased"), is_f(history, "read"));
    let mut keys: ByValue<'_, Key> = ByValue::new(history, budget);
    let mut reads_count = 0;
    for call in budget.pace(history.calls()) {
        let call = call?;
        let (put, read) = (is_put(call.invoke), is_read(call.invoke));
        let pair = history.word_pair(history.op(call.invoke).word());
        let Some((name, _)) = pair.filter(|_| put || read) else { continue };
        reads_count += u64::from(read);
        memory.hold(reads_count * BYTES_PER_READ)?;
        let key = keys.of(name)?;
        if put && call.outcome() != Outcome::Fail {
            key.puts += 1;
        }
        let (Outcome::Ok, Some(complete)) = (call.outcome(), call.complete()) else { continue };
        if put {
            key.lease = Lease::of(history, call.invoke, complete);
        } else if let Some((_, value)) = history.op(complete).pair() {
            key.reads.push(Read {
                invoke: call.invoke,
                begin_ns: history.op(call.invoke).time(),
                end_ns: history.op(complete).time(),
                present: value.to_value() != Value::Nil,
            });
        }
    }
    Ok(keys)
}

impl LeaseExpiry {
    /// Verifies a witness independently against the raw history: the key's only put, and a read
    /// that found the key too late or missed it too early.
    pub(super) fn confirmed(
        &self,
        history: &History,
        episodes: &[Episode],
        key: ValueRef<'_>,
        anomaly: &Anomaly,
    ) -> bool {
        let [put, read] = anomaly.witness[..] else { return false };
        let of_key =
            |call: &&Call| history.op(call.invoke).pair().is_some_and(|pair| pair.0 == key);
        let found = |at: u32| history.call_at(at).filter(|call| of_key(&call));
        let (Some(put), Some(read)) = (found(put), found(read)) else { return false };
        let f = |call: Call| history.op(call.invoke).f();
        let puts = history.calls().iter().filter(of_key).filter(|call| f(**call) == "put-leased");
        let alone = puts.filter(|call| call.outcome() != Outcome::Fail).count() == 1;
        let named = (f(put), f(read)) == ("put-leased", "read");
        let both = put.outcome() == Outcome::Ok && read.outcome() == Outcome::Ok;
        let (Some(given), Some(read_end)) = (put.complete(), read.complete()) else { return false };
        let ends = history.op(given).pair().zip(history.op(read_end).pair());
        let Some(((_, lease), (_, seen))) = ends.filter(|_| alone && named && both) else {
            return false;
        };
        let lease_ms =
            lease.as_map().and_then(|lease| lease.get("lease_ms")?.as_int()).unwrap_or(0);
        let lease_ns = lease_ms.unsigned_abs().saturating_mul(1_000_000);
        let time = |position: u32| history.op(position).time();
        let (given_ns, asked_ns) = (time(given), time(read.invoke));
        match anomaly.kind.as_str() {
            "lease-outlived" => {
                let over_ns = may_last_until(given_ns, lease_ns, self.late_max_ns, episodes);
                seen.to_value() != Value::Nil && asked_ns > over_ns
            }
            "lease-cut-short" => {
                let held_ns = time(read_end).saturating_sub(time(put.invoke));
                let early = held_ns < lease_ns - (lease_ns as f64 * SHORTER) as u64;
                seen.to_value() == Value::Nil && early && asked_ns >= given_ns
            }
            _ => false,
        }
    }
}

/// Returns the latest time at which a key may exist, extending its lease by faults to a fixed
/// point.
fn may_last_until(from_ns: u64, lease_ns: u64, late_ns: u64, episodes: &[Episode]) -> u64 {
    let mut until_ns = from_ns.saturating_add(lease_ns).saturating_add(late_ns);
    loop {
        let extends = episodes.iter().filter(|fault| {
            let harmless = fault.fault == HARMLESS || fault.effect() == Effect::Skipped;
            !harmless && fault.begin.time <= until_ns
        });
        let until = extends.map(|fault| match fault.healed.filter(|_| fault.is_healed()) {
            Some(at) => at.time.saturating_add(lease_ns).saturating_add(late_ns),
            None => u64::MAX,
        });
        match until.max().filter(|&until| until > until_ns) {
            Some(later) => until_ns = later,
            None => return until_ns,
        }
    }
}

fn seconds(ns: u64) -> String {
    format!("{:.1} s", ns as f64 / 1e9)
}

/// Returns the opening sentences of both anomalies.
fn given(history: &History, key: ValueRef<'_>, lease: &Lease) -> [String; 2] {
    let did = format!("put key {key} under a lease of {}", seconds(lease.length_ns));
    let began = format!(
        "T1 was invoked at {} and completed at {}, so the lease began in between. Nobody renewed it.",
        seconds(history.op(lease.put).time()),
        seconds(lease.acknowledged_ns),
    );
    [introduction(history, 1, lease.put, &did), began]
}

fn outlives(
    history: &History,
    key: ValueRef<'_>,
    lease: &Lease,
    read: &Read,
    due_ns: u64,
) -> Anomaly {
    let process = history.op(read.invoke).process();
    let late = seconds(read.begin_ns.saturating_sub(due_ns));
    let mut sentences = given(history, key, lease).to_vec();
    if due_ns > lease.latest_ns {
        sentences.push(format!(
            "Even if faults changed the leader and restarted the lease, it expired by {}.",
            seconds(due_ns)
        ));
    } else {
        sentences.push(format!("So it expired by {}.", seconds(due_ns)));
    }
    sentences.push(introduction(history, 2, read.invoke, &format!("found key {key} there")));
    sentences.push(format!(
        "T2 was invoked at {}, which is {late} later, and the key was still there: the lease did not end.",
        seconds(read.begin_ns)
    ));
    Anomaly {
        kind: AnomalyKind::LeaseOutlived,
        key: Some(key.to_string()),
        summary: format!(
            "key {key}: process {process} found it {late} after the end of the lease of {} that it was \
             put under",
            seconds(lease.length_ns)
        ),
        sentences,
        witness: vec![lease.put, read.invoke],
        edges: Vec::new(),
    }
}

fn cut_short(history: &History, key: ValueRef<'_>, lease: &Lease, read: &Read) -> Anomaly {
    let process = history.op(read.invoke).process();
    let left = seconds(lease.earliest_ns.saturating_sub(read.end_ns));
    let [put, began] = given(history, key, lease);
    Anomaly {
        kind: AnomalyKind::LeaseCutShort,
        key: Some(key.to_string()),
        summary: format!(
            "key {key}: process {process} found it gone {left} before the end of the lease of {} that \
             it was put under",
            seconds(lease.length_ns)
        ),
        sentences: vec![
            put,
            began,
            format!("So it could not expire before {}.", seconds(lease.earliest_ns)),
            introduction(history, 2, read.invoke, &format!("found key {key} gone")),
            format!(
                "T2 was invoked after T1 completed and returned by {}, and nothing deleted the key: \
                 the lease ended too early.",
                seconds(read.end_ns)
            ),
        ],
        witness: vec![lease.put, read.invoke],
        edges: Vec::new(),
    }
}
