//! The inspection: the clients' part of a checkpoint.
//!
//! A readiness check passes on a store that has a read-only node, and the final phase uses only fresh keys.
//! So after every experiment the store has to do again what the [`experience`] of the calm times shows that it
//! does. The inspection begins with [`reads`] of keys from before the strike, which later writes could repair.
//! Then the workload goes on, and its [`writes`] are watched while expired [`locks`] are asked for.
//! The run ends with the [`read_back`] of everything.

mod experience;
mod locks;
mod read_back;
mod reads;
mod streak;
#[cfg(test)]
mod tests;
mod writes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use deposed_core::generator::nanos;
use deposed_core::{
    ChaCha8Rng, Context, Function, Generator, InspectionKind, InspectionReport, Invocation,
    LoadOrder, Thread,
};
use deposed_history::{Op, OpType, Value};

use self::experience::Experience;
use self::locks::{Grants, LockInspection};
use self::read_back::{ReadBackInspection, WAITS_OF_READ_BACK};
use self::reads::ReadInspection;
use self::writes::WriteInspection;
use super::RunSpec;
use super::load::is_fragile;

/// The pause before a request that has failed is made again.
const RETRY_NS: u64 = 200_000_000;

/// The least time after which a failure counts as a timeout of the client's own, and not as a refusal.
const REFUSAL_MAX_NS: u64 = 1_000_000_000;

/// The workload of a thread, if the run has several.
pub(super) type WorkloadName = Option<Arc<str>>;

/// The place of a client thread.
#[derive(Debug, Clone)]
pub(super) struct Seat {
    pub(super) node: Arc<str>,
    pub(super) workload: WorkloadName,
    /// Whether it keeps a schedule of its own, as the holder of a lease does.
    pub(super) is_timed: bool,
}

impl Seat {
    /// Returns the seat of each thread.
    pub(super) fn all(spec: &RunSpec) -> Vec<Self> {
        let threads_of =
            |part: &deposed_history::Part| vec![Arc::from(&*part.workload); part.threads as usize];
        let workloads = Vec::from_iter(spec.parts.iter().flat_map(threads_of));
        let seat = |thread: Thread| Self {
            node: Arc::clone(&spec.nodes[thread % spec.nodes.len()].name),
            workload: workloads.get(thread).cloned(),
            is_timed: spec.generators.timed_threads.contains(&thread),
        };
        (0..spec.concurrency).map(seat).collect()
    }

    /// Returns whether it may work while these workloads have their turn. Empty means all.
    pub(super) fn is_among(&self, workloads: &[String]) -> bool {
        workloads.is_empty()
            || self.workload.as_ref().is_none_or(|own| workloads.iter().any(|name| **name == **own))
    }
}

/// The operations that the workload may invoke at the moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Allowed {
    Everything,
    /// Only those that keep leases alive.
    TimedThreads,
    Nothing,
}

/// An operation that has completed. Times are in nanoseconds.
struct Call<'a> {
    thread: Thread,
    seat: &'a Seat,
    invoked_at: u64,
    /// The index of the invocation in the history.
    index: u64,
    request: &'a Invocation,
    completion: &'a Op,
}

impl Call<'_> {
    const fn took(&self) -> u64 {
        self.completion.time.saturating_sub(self.invoked_at)
    }

    /// Returns whether it failed for lack of an answer. A client may report a read that it gives up as a failure.
    fn has_timed_out(&self) -> bool {
        self.completion.kind == OpType::Info
            || self.completion.kind == OpType::Fail && self.took() >= REFUSAL_MAX_NS
    }

    /// Returns the highest value that it writes to a key or sends to a stream.
    fn published(&self) -> Option<i64> {
        let argument = self.request.value.as_list()?;
        if Function::named(&self.request.f) == Some(Function::Write) {
            return argument.last()?.as_int();
        }
        let sent = |step: &Value| match step.as_list()? {
            [name, _, value] if name.as_str() == Some("send") => value.as_int(),
            _ => None,
        };
        argument.iter().filter_map(sent).max()
    }

    /// Returns each source from which it has got something, with the highest value. Values grow as they are written.
    /// The source of a record is its partition, and that of a change event the watcher's node.
    fn deliveries(&self) -> Vec<(Value, i64)> {
        let highest = |pairs: &Value| {
            pairs.as_list()?.iter().filter_map(|pair| pair.as_list()?.get(1)?.as_int()).max()
        };
        let reply = &self.completion.value;
        if is_watch(self.request) {
            let events = reply.as_list().and_then(|pair| pair.get(1)?.get("events"));
            return Vec::from_iter(
                events.and_then(highest).map(|value| ((&*self.seat.node).into(), value)),
            );
        }
        let partitions = polls(reply).flat_map(|polled| match polled {
            Value::Map(partitions) => &partitions[..],
            _ => &[],
        });
        partitions
            .filter_map(|(partition, records)| Some((partition.clone(), highest(records)?)))
            .collect()
    }
}

fn is_watch(request: &Invocation) -> bool {
    Function::named(&request.f) == Some(Function::Watch)
}

/// Returns the argument or the result of each poll among the steps of an operation on a stream.
fn polls(steps: &Value) -> impl Iterator<Item = &Value> {
    steps.as_list().unwrap_or_default().iter().filter_map(|step| match step.as_list()? {
        [name, polled, ..] if name.as_str() == Some("poll") => Some(polled),
        _ => None,
    })
}

/// The limits of a run that its inspections apply.
#[derive(Clone, Copy)]
pub(super) struct Times {
    pub(super) op_timeout: Duration,
    pub(super) recovery: Duration,
    pub(super) convergence: Duration,
}

/// An operation that has not completed.
#[derive(Clone)]
struct InFlight {
    request: Invocation,
    /// The number of the order whose inspection made it, unless the workload did.
    inspection: Option<u64>,
    invoked_at: u64,
    index: u64,
}

/// Watches all operations of the main phase, and makes the inspections that the executor orders.
pub(super) struct Inspector {
    seats: Vec<Seat>,
    recovery_ns: u64,
    convergence_ns: u64,
    experience: Experience,
    grants: Grants,
    in_flight: Vec<Option<InFlight>>,
    /// The number of the last order that was seen.
    order: u64,
    inspection: Option<Inspection>,
    /// The start of that inspection, the amount that it has got done, and the time at which that last grew.
    began_at: u64,
    progress: (usize, u64),
    /// The time that the inspection's reads get through each node on which one has timed out. The data may have grown.
    patience: BTreeMap<Arc<str>, Duration>,
    /// The time of each workload's fastest read in this inspection, and in the last one that had any.
    fastest_reads: BTreeMap<WorkloadName, Duration>,
    earlier_reads: BTreeMap<WorkloadName, Duration>,
    times: Times,
    final_phase: Option<Box<dyn Generator>>,
    read_back: Box<dyn Fn() -> Box<dyn Generator> + Send>,
}

enum Inspection {
    Service {
        reads: ReadInspection,
        writes: Box<WriteInspection>,
        locks: LockInspection,
        writes_from: u64,
    },
    Agreement(ReadInspection),
    ReadBack(ReadBackInspection),
}

impl Inspection {
    /// Returns a number that grows whenever less remains to do.
    fn progress(&self) -> usize {
        match self {
            Self::Service { reads, writes, .. } => reads.count_done() + writes.progress(),
            Self::Agreement(_) => 0,
            Self::ReadBack(read_back) => read_back.count_answers(),
        }
    }
}

impl Inspector {
    pub(super) fn new(
        seats: Vec<Seat>,
        times: Times,
        final_phase: Box<dyn Generator>,
        read_back: Box<dyn Fn() -> Box<dyn Generator> + Send>,
    ) -> Self {
        Self {
            recovery_ns: nanos(times.recovery),
            convergence_ns: nanos(times.convergence),
            began_at: 0,
            progress: (0, 0),
            patience: BTreeMap::new(),
            fastest_reads: BTreeMap::new(),
            earlier_reads: BTreeMap::new(),
            times,
            final_phase: Some(final_phase),
            read_back,
            experience: Experience::new(&seats),
            grants: Grants::default(),
            in_flight: vec![None; seats.len()],
            order: 0,
            inspection: None,
            seats,
        }
    }

    /// Takes note of the executor's latest order. Returns the report once its inspection is over.
    pub(super) fn follow(&mut self, order: &LoadOrder, now: u64) -> Option<InspectionReport> {
        if order.is_disturbed && !self.experience.was_disturbed {
            for (seat, request, invoked_at) in pending_of_workload(&self.in_flight, &self.seats) {
                if now.saturating_sub(invoked_at) >= REFUSAL_MAX_NS {
                    self.experience.note_unanswered(seat, request);
                }
            }
        }
        self.experience.set_disturbed(order.is_disturbed);
        self.grants.set_disturbed(order.is_disturbed, now);
        if order.number != self.order {
            self.order = order.number;
            self.inspection = order.inspection.map(|kind| self.begin(kind, order, now));
            (self.began_at, self.progress) = (now, (0, now));
            self.patience.clear();
            self.earlier_reads.append(&mut self.fastest_reads);
        }
        let is_over = match self.inspection.as_mut()? {
            Inspection::Service { reads, writes, locks, writes_from } => {
                if reads.is_done() {
                    *writes_from = now.min(*writes_from);
                }
                locks.drop_settled(&self.grants, now);
                let pending = pending_of_workload(&self.in_flight, &self.seats);
                reads.is_done() && writes.is_done(*writes_from, now, pending) && locks.is_done()
            }
            Inspection::Agreement(reads) => {
                reads.is_done() || reads.divergence(self.convergence_ns).is_some()
            }
            Inspection::ReadBack(read_back) => read_back.is_done(),
        };
        let progress = self.inspection.as_ref()?.progress();
        if progress > self.progress.0 {
            self.progress = (progress, now);
        }
        if !(is_over || order.is_inspection_due && self.has_stalled(now)) {
            return None;
        }
        let inspection = self.inspection.take()?;
        let mut report = self.report(inspection);
        // A duty that was left open with too few attempts for a shortfall has not been met either.
        report.has_evidence &= is_over || !report.shortfalls.is_empty();
        Some(report)
    }

    /// Returns whether an inspection whose usual time is up has nothing to wait for.
    fn has_stalled(&self, now: u64) -> bool {
        let idle_ns = now.saturating_sub(self.progress.1);
        match &self.inspection {
            _ if now.saturating_sub(self.began_at) >= nanos(RunSpec::INSPECTION_LIMIT) => true,
            // A lock is owed only after its lease, so its time begins later than that of the other duties.
            Some(Inspection::Service { locks, .. }) => {
                idle_ns >= self.recovery_ns && !locks.needs_more_time(self.recovery_ns, now)
            }
            Some(Inspection::ReadBack(read_back)) => {
                idle_ns >= self.convergence_ns.saturating_mul(read_back.waits)
            }
            Some(Inspection::Agreement(_)) | None => true,
        }
    }

    /// Returns the longest that an operation is made to wait for its answer.
    pub(super) fn longest_patience(&self) -> Duration {
        self.times.recovery.max(self.times.op_timeout)
    }

    /// Returns the time that a read gets, if that is more than usual.
    ///
    /// Attempts that are known to be too short would use up the recovery time. And a store may go on working on a
    /// read that was given up, which slows the next one.
    fn patience_of_read(&self, seat: &Seat) -> Option<Duration> {
        let expected = self.earlier_reads.get(&seat.workload).map(|&took| took * 2);
        let expected = expected.filter(|&time| time > self.times.op_timeout);
        let patience = expected.max(self.patience.get(&seat.node).copied())?;
        Some(patience.min(self.longest_patience()))
    }

    fn begin(&mut self, kind: InspectionKind, order: &LoadOrder, now: u64) -> Inspection {
        let working =
            Vec::from_iter(self.seats.iter().filter(|seat| seat.is_among(&order.workloads)));
        let is_up = |seat: &Seat| {
            order.nodes.as_ref().is_none_or(|nodes| nodes.iter().any(|node| **node == *seat.node))
        };
        let threads = (0..self.seats.len()).filter(|&thread| is_up(&self.seats[thread])).collect();
        let reading = |generator, waits| {
            Inspection::ReadBack(ReadBackInspection::new(generator, threads, waits))
        };
        match kind {
            InspectionKind::Service { lock_grace } => Inspection::Service {
                reads: ReadInspection::of_old_keys(&self.experience, &working),
                writes: WriteInspection::new(&self.experience, &working, now).into(),
                locks: LockInspection::new(&self.grants, &working, nanos(lock_grace), now),
                // A store whose reads are stuck must still have time to show what its writes do.
                writes_from: now.saturating_add(self.recovery_ns / 3),
            },
            InspectionKind::Agreement => {
                Inspection::Agreement(ReadInspection::comparing(&self.experience, &working))
            }
            InspectionKind::FinalOperations => reading(self.final_phase.take(), 1),
            InspectionKind::ReadBack => reading(Some((self.read_back)()), WAITS_OF_READ_BACK),
        }
    }

    fn report(&mut self, inspection: Inspection) -> InspectionReport {
        match inspection {
            Inspection::Service { reads, writes, locks, .. } => {
                let has_evidence =
                    (reads.has_evidence() || writes.has_evidence()) && !writes.has_given_up();
                let unasked = writes
                    .unasked()
                    .chain(&locks.unasked)
                    .cloned()
                    .chain(reads.undecided())
                    .collect();
                let mut shortfalls = writes.shortfalls(self.recovery_ns);
                shortfalls.extend(reads.shortfalls(self.recovery_ns));
                shortfalls.extend(locks.conclude(&mut self.grants, self.recovery_ns));
                InspectionReport { shortfalls, unasked, has_evidence }
            }
            Inspection::Agreement(reads) => InspectionReport {
                unasked: Vec::new(),
                has_evidence: reads.is_done() && reads.has_evidence(),
                shortfalls: Vec::from_iter(reads.divergence(self.convergence_ns)),
            },
            Inspection::ReadBack(read_back) => InspectionReport {
                unasked: Vec::new(),
                has_evidence: read_back.has_evidence(),
                shortfalls: read_back.shortfalls(&self.experience, self.recovery_ns),
            },
        }
    }

    pub(super) const fn is_inspecting(&self) -> bool {
        self.inspection.is_some()
    }

    pub(super) const fn allowed(&self, now: u64) -> Allowed {
        match &self.inspection {
            Some(Inspection::Agreement(_) | Inspection::ReadBack(_)) => Allowed::Nothing,
            Some(Inspection::Service { writes_from, .. }) if now < *writes_from => {
                Allowed::TimedThreads
            }
            _ => Allowed::Everything,
        }
    }

    /// Returns the inspection's next operation, if one is due and a thread is free for it.
    pub(super) fn next(
        &mut self,
        cx: &Context<'_>,
        rng: &mut ChaCha8Rng,
    ) -> Option<(Thread, Invocation)> {
        let (thread, mut request) = match self.inspection.as_mut()? {
            Inspection::Service { reads, locks, writes_from, .. } => {
                let may_write = cx.time >= *writes_from;
                let read = reads.next(cx, &self.seats);
                read.or_else(|| may_write.then(|| locks.next(cx, &self.seats, &self.grants))?)?
            }
            Inspection::Agreement(reads) => reads.next(cx, &self.seats)?,
            Inspection::ReadBack(read_back) => read_back.next(cx, rng)?,
        };
        request.is_read_back = !matches!(self.inspection, Some(Inspection::Service { .. }));
        if is_fragile(&request) {
            request.patience = Some(self.longest_patience());
        } else if read_back::fetches(&request) {
            request.patience = self.patience_of_read(&self.seats[thread]);
        }
        let inspection = Some(self.order);
        self.in_flight[thread] =
            Some(InFlight { request: request.clone(), inspection, invoked_at: 0, index: 0 });
        Some((thread, request))
    }

    /// Notes the operation that the workload is about to invoke.
    pub(super) fn workload_invokes(&mut self, thread: Thread, request: &Invocation) {
        self.in_flight[thread] =
            Some(InFlight { request: request.clone(), inspection: None, invoked_at: 0, index: 0 });
    }

    /// Returns whether a thread's operation is one of an inspection.
    pub(super) fn owns(&self, thread: Thread) -> bool {
        self.in_flight[thread].as_ref().is_some_and(|flight| flight.inspection.is_some())
    }

    /// Notes an invocation or a completion.
    pub(super) fn observe(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        let is_own = self.in_flight[thread]
            .as_ref()
            .is_some_and(|flight| flight.inspection == Some(self.order));
        if let Some(Inspection::ReadBack(read_back)) = self.inspection.as_mut().filter(|_| is_own) {
            read_back.update(cx, thread, event);
        }
        if event.kind == OpType::Invoke {
            self.grants.resume(thread);
            if let Some(flight) = &mut self.in_flight[thread] {
                (flight.invoked_at, flight.index) = (event.time, event.index);
            }
            return;
        }
        let Some(InFlight { request, inspection, invoked_at, index }) =
            self.in_flight[thread].take()
        else {
            return;
        };
        let call = &Call {
            thread,
            seat: &self.seats[thread],
            invoked_at,
            index,
            request: &request,
            completion: event,
        };
        self.grants.observe(call);
        if inspection.is_none() {
            self.experience.observe(call);
        }
        if is_own && call.has_timed_out() {
            let doubled = request.patience.unwrap_or(self.times.op_timeout) * 2;
            let patience = self.patience.entry(Arc::clone(&call.seat.node)).or_default();
            *patience = doubled.max(*patience);
        }
        if is_own && event.kind == OpType::Ok && read_back::fetches(&request) {
            let took = Duration::from_nanos(call.took());
            let fastest = self.fastest_reads.entry(call.seat.workload.clone()).or_insert(took);
            *fastest = took.min(*fastest);
        }
        match &mut self.inspection {
            Some(Inspection::Service { reads, locks, .. }) if is_own => {
                reads.observe(call);
                locks.observe(call, &self.grants);
            }
            Some(Inspection::Service { writes, .. }) if inspection.is_none() => {
                writes.observe(call)
            }
            Some(Inspection::Agreement(reads)) if is_own => reads.observe(call),
            Some(Inspection::ReadBack(read_back)) if is_own => read_back.observe(call),
            _ => {}
        }
    }
}

/// Returns the seat, the request and the start of each operation of the workload that is in flight.
fn pending_of_workload<'a>(
    in_flight: &'a [Option<InFlight>],
    seats: &'a [Seat],
) -> impl Iterator<Item = (&'a Seat, &'a Invocation, u64)> + Clone {
    in_flight.iter().zip(seats).filter_map(|(flight, seat)| {
        let flight = flight.as_ref().filter(|flight| flight.inspection.is_none())?;
        Some((seat, &flight.request, flight.invoked_at))
    })
}
