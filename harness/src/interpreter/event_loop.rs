//! The interpreter's event loop, which puts all events of a run into one total order.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use deposed_core::generator::{Threads, nanos};
use deposed_core::scenario::Load;
use deposed_core::{
    AcknowledgedWrite, Answer, ClientError, Function, GARBLED, Generator, Generators, Invocation,
    LoadControl, LoadOrder, NemesisEvent, Next, Node, NotRecorded, Thread,
};
use deposed_history::fencing::final_phase;
use deposed_history::{
    FaultAction, FaultEvent, HarnessStall, Header, History, Leadership, Op, OpType, PRECONDITION,
    Position, Process, Server, StallCause, Value,
};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::inbox::{Completion, Message, Reply};
use super::inspection::{Inspector, Seat, Times};
use super::load::{Steered, writes};
use super::patience::Patience;
use super::returned_data::ReturnedData;
use super::stats::Stats;
use super::takeover::{Release, Takeovers};
use super::tasks::Tasks;
use super::worker::{Worker, WorkerContext};
use super::{
    Clock, Ended, EventSink, Interrupt, InterruptLevel, Phase, Recorder, RunEvent, RunSpec, Stamp,
    WorkloadSummary,
};
use crate::panic::catch_panic;

/// Longest wait between two polls of the interrupt flag.
const WAIT_NS_MAX: u64 = 100_000_000;

/// Time between two [`RunEvent::Progress`].
const PROGRESS_NS: u64 = 500_000_000;

/// The shortest delay that is recorded as a stall.
const STALL_NS_MIN: u64 = 1_000_000_000;

/// The time for which a client waits for an answer during a burst.
const BURST_PATIENCE_NS: u64 = 250_000_000;

/// The time for which a client may fail at what its thread once could do, before it is replaced.
const STUCK_NS: u64 = 4_000_000_000;
/// The time after which an idle client of a read-back makes room for one that cannot connect.
const READ_BACK_IDLE_NS: u64 = 2_000_000_000;

/// The state of one logical client thread.
struct Slot {
    node: Node,
    seat: Seat,
    worker: Worker,
    has_client: bool,
    has_asked_for_lock: bool,
    /// The end of its last operation, if that was part of a read-back.
    read_back_at: Option<u64>,
    in_flight: Option<InFlight>,
    /// How its reads and its writes have fared.
    service: [Service; 2],
}

/// How one sort of operation has fared on a thread.
#[derive(Clone, Copy, Default)]
enum Service {
    /// None was ever served, as on a standby.
    #[default]
    Never,
    /// The last was served, or had an earlier client.
    Served,
    /// The client has failed at all of them since this time.
    FailingSince(u64),
}

impl Slot {
    fn is_patient(&self) -> bool {
        self.in_flight.as_ref().is_some_and(|flight| flight.op.patience.is_some())
    }

    /// Notes a completion, and returns whether the client has now failed for `limit` nanoseconds.
    fn is_stuck(&mut self, op: &Op, is_write: bool, limit: u64) -> bool {
        let service = &mut self.service[usize::from(is_write)];
        match *service {
            _ if Answer::of_completion(op) != Answer::Unserved => *service = Service::Served,
            Service::Never => {}
            _ if !self.has_client => *service = Service::Served,
            Service::Served => *service = Service::FailingSince(op.time),
            Service::FailingSince(since) => return op.time.saturating_sub(since) >= limit,
        }
        false
    }
}

/// An operation that was invoked and has not completed.
struct InFlight {
    /// Unique in the run, so that a late completion of an abandoned worker is recognised.
    ticket: u64,
    op: Invocation,
    invoked_at: u64,
    /// The time that it gets once it has a client.
    timeout: Duration,
    deadline: u64,
}

/// The reason why the generator yields no further operation right now.
enum Idle {
    Wait(Option<u64>),
    Done,
}

/// The state of the event loop.
pub(super) struct Interpreter {
    clock: Clock,
    context: WorkerContext,
    inbox: mpsc::Receiver<Message>,
    tasks: Tasks,
    control: LoadControl,
    recorder: Recorder,
    sink: EventSink,
    interrupt: Interrupt,
    stats: Stats,
    next_progress: u64,
    takeovers: Takeovers,
    /// The last time at which a client could not connect.
    refused_at: u64,

    generator: Box<dyn Generator>,
    /// A failure of the generator or a client, after which nothing more is invoked.
    failure: Option<Ended>,
    returned_data: ReturnedData,
    cut_short: Arc<AtomicBool>,
    phase: Phase,
    /// Whether the load goes on after the main phase.
    keeps_up_load: bool,
    rng: ChaCha8Rng,
    threads: Threads,
    slots: Vec<Slot>,
    next_ticket: u64,
    op_timeout: Duration,
    patience: Patience,
    start_limit: Duration,
    start_time: u64,
    /// The last time at which the loop was seen to run.
    awake_at: u64,
    /// No operation in flight has an earlier deadline.
    next_deadline: u64,
    /// Invocations that are dispatched once the recorder has flushed them.
    recorded: Vec<(Thread, Invocation)>,
    /// Events of the tasks that are acknowledged once the recorder has flushed them.
    unacknowledged: Vec<NemesisEvent>,
    time_limit: u64,
    heal_limit: u64,
}

impl Interpreter {
    pub(super) fn new(
        spec: RunSpec,
        context: WorkerContext,
        inbox: mpsc::Receiver<Message>,
        tasks: Tasks,
        recorder: Recorder,
        sink: EventSink,
        interrupt: Interrupt,
    ) -> Self {
        assert!(spec.concurrency > 0, "a run needs a thread");
        assert!(!spec.nodes.is_empty(), "a run needs a node");
        let clock = recorder.clock();
        let now = clock.now();
        let seats = Seat::all(&spec);
        let slots = seats.iter().cloned().enumerate().map(|(thread, seat)| {
            let node = spec.nodes[thread % spec.nodes.len()].clone();
            Slot {
                worker: Worker::start(&context, thread, node.clone()),
                node,
                seat,
                has_client: false,
                has_asked_for_lock: false,
                read_back_at: None,
                in_flight: None,
                service: Default::default(),
            }
        });
        let slots: Vec<Slot> = slots.collect();
        let Generators { main, timed_threads, final_phase, read_back, .. } = spec.generators;
        let times = Times {
            op_timeout: spec.op_timeout,
            recovery: spec.recovery_time,
            convergence: spec.convergence_time,
        };
        let inspector = Inspector::new(seats.clone(), times, final_phase, read_back);
        Self {
            slots,
            patience: Patience::new(spec.patience, spec.op_timeout, timed_threads),
            generator: Steered::new(main, spec.rate, seats, inspector, spec.control.clone())
                .boxed(),
            control: spec.control,
            cut_short: spec.cut_short,
            failure: None,
            returned_data: ReturnedData::default(),
            phase: Phase::Main,
            keeps_up_load: false,
            rng: ChaCha8Rng::seed_from_u64(spec.seed),
            threads: Threads::new(spec.concurrency),
            next_ticket: 0,
            op_timeout: spec.op_timeout,
            start_limit: spec.start_limit,
            start_time: nanos(spec.start_time),
            awake_at: now,
            next_deadline: u64::MAX,
            recorded: Vec::new(),
            unacknowledged: Vec::new(),
            time_limit: nanos(spec.time_limit),
            heal_limit: nanos(spec.heal_limit),
            stats: Stats::new(now),
            takeovers: Takeovers::default(),
            refused_at: 0,
            next_progress: now + PROGRESS_NS,
            clock,
            context,
            inbox,
            tasks,
            recorder,
            sink,
            interrupt,
        }
    }

    /// Runs all phases. Also returns the workers so that the caller can close their clients.
    pub(super) fn run(mut self) -> (WorkloadSummary, Vec<Worker>) {
        self.enter(Phase::Main);
        let ended = self.run_main_phase();
        self.keeps_up_load = matches!(
            ended,
            Ended::TimeLimit | Ended::Scenario | Ended::Exhausted | Ended::CutShort
        );
        if self.phase == Phase::Main {
            self.enter(Phase::Heal);
        }
        self.heal();
        self.end_load();
        self.finish_monitor();
        self.report_progress();
        let outcome = WorkloadSummary {
            ended: self.failure.unwrap_or(ended),
            executor: self.tasks.executor_end(),
            record_error: self.recorder.finish().err().map(|error| error.reason),
            interrupts: self.interrupt.level() as u8,
            events: self.recorder.events(),
            totals: self.stats.counts,
            time: self.clock.now(),
        };
        (self.sink)(RunEvent::Ended(outcome.clone()));
        (outcome, self.slots.into_iter().map(|slot| slot.worker).collect())
    }

    fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        (self.sink)(RunEvent::Phase { time: self.clock.now(), phase });
    }

    /// Runs the generator until the time limit. Unless the result is `Exhausted`,
    /// operations may still be in flight.
    fn run_main_phase(&mut self) -> Ended {
        let planned_end = self.clock.now().saturating_add(self.time_limit);
        loop {
            let is_prolonged = self.tasks.activity.is_prolonged(Instant::now());
            let mut end = if is_prolonged { u64::MAX } else { planned_end };
            if self.interrupt.is_wound_up() {
                end = 0;
            }
            self.take_messages();
            self.expire();
            self.free_clients_of_former_leaders();
            self.keep_up_burst();
            self.dismiss_clients_out_of_focus();
            let scenario_ended = self.phase == Phase::Final || self.tasks.has_executor_ended();
            let ended = self.reason_to_end(end).or(scenario_ended.then_some(Ended::Scenario));
            let is_cut_short = self.cut_short.load(Ordering::Relaxed);
            let ended = ended.or(is_cut_short.then_some(Ended::CutShort));
            let answer = if ended.is_none() { self.fill_free_threads() } else { Idle::Wait(None) };
            if let Err(NotRecorded { reason }) = self.commit() {
                return Ended::NotRecorded { reason };
            }
            if let Some(ended) = ended {
                return ended;
            }
            match answer {
                Idle::Done if self.threads.idle() => return Ended::Exhausted,
                Idle::Done => self.wait(end),
                Idle::Wait(until) => self.wait(until.map_or(end, |until| until.min(end))),
            }
        }
    }

    fn reason_to_end(&self, end: u64) -> Option<Ended> {
        if self.failure.is_some() {
            return self.failure.clone();
        }
        if self.interrupt.level() > InterruptLevel::None {
            return Some(Ended::Interrupted);
        }
        (self.clock.now() >= end).then_some(Ended::TimeLimit)
    }

    /// Waits for the executor to heal, and to make its last checkpoint and the final reads. Abandons it after the limit.
    fn heal(&mut self) {
        self.tasks.stop();
        if !self.await_condition(self.heal_limit, |this| this.tasks.are_faults_over()) {
            self.tasks.abandon();
        }
    }

    /// Ends the load, and waits for the operations in flight.
    fn end_load(&mut self) {
        self.keeps_up_load = false;
        self.await_condition(u64::MAX, |this| this.threads.idle());
    }

    /// Whether the clients are still at the executor's disposal.
    fn has_load(&self) -> bool {
        self.keeps_up_load && self.reason_to_end(u64::MAX).is_none()
    }

    /// Records events, and keeps up the load if there is any, until `holds` is true. Returns false if
    /// `limit` nanoseconds passed first.
    fn await_condition(&mut self, limit: u64, holds: impl Fn(&Self) -> bool) -> bool {
        let end = self.clock.now().saturating_add(limit);
        loop {
            self.drain_step();
            if holds(self) {
                return true;
            }
            if self.clock.now() >= end {
                return false;
            }
            let next_operation = self.continue_load();
            self.wait(next_operation.unwrap_or(u64::MAX).min(end));
        }
    }

    /// Invokes the operations that are due, and returns the time of the next one if it is known.
    fn continue_load(&mut self) -> Option<u64> {
        if !self.has_load() {
            self.control.stop_clients();
            return None;
        }
        self.free_clients_of_former_leaders();
        self.dismiss_clients_out_of_focus();
        match (self.fill_free_threads(), self.commit()) {
            (Idle::Wait(until), Ok(())) => until,
            (Idle::Done, Ok(())) => None,
            (_, Err(NotRecorded { .. })) => {
                self.keeps_up_load = false;
                None
            }
        }
    }

    /// Lets the monitor make its last observations, unless the run is being cut short.
    fn finish_monitor(&mut self) {
        let end = self.clock.now().saturating_add(self.heal_limit);
        while self.interrupt.level() == InterruptLevel::None
            && self.failure.is_none()
            && self.clock.now() < end
            && self.tasks.stop_monitor()
        {
            self.wait(end);
            self.drain_step();
        }
    }

    /// Records pending events without invoking new operations.
    fn drain_step(&mut self) {
        self.take_messages();
        if self.interrupt.level() == InterruptLevel::HealOnly {
            self.abandon_where(|_, _| Some("before the run was interrupted".into()));
        }
        self.expire();
        // A recording error is reported at the end. Healing must continue regardless.
        let _ = self.commit();
    }

    /// Blocks until a message arrives, `until` passes, or a timer is due.
    fn wait(&mut self, until: u64) {
        let now = self.clock.now();
        if now >= self.next_progress {
            self.report_progress();
        }
        let until = until.min(self.next_deadline).min(self.next_progress).min(now + WAIT_NS_MAX);
        if until > now
            && let Ok(message) = self.inbox.recv_timeout(Duration::from_nanos(until - now))
        {
            self.notice_stall();
            self.take(message);
        }
    }

    /// Records the time since the last call if the loop cannot have been running, and gives it back
    /// to the operations in flight.
    fn notice_stall(&mut self) {
        let now = self.clock.now();
        let from = std::mem::replace(&mut self.awake_at, now);
        if self.record_stall(HarnessStall { cause: StallCause::Controller, from, to: now }) {
            for flight in self.slots.iter_mut().filter_map(|slot| slot.in_flight.as_mut()) {
                flight.deadline = flight.deadline.saturating_add(now - from);
            }
        }
    }

    /// Records a stall, unless it is too short to matter.
    fn record_stall(&mut self, stall: HarnessStall) -> bool {
        let matters = stall.to - stall.from >= STALL_NS_MIN;
        if matters {
            self.recorder.append(&mut Op { wall: Some(self.clock.stamp().wall), ..stall.to_op() });
        }
        matters
    }

    /// Starts the time limit of an operation that has been waiting for its client.
    fn client_started(&mut self, thread: Thread, ticket: u64) {
        if self.slots[thread].in_flight.as_ref().is_none_or(|flight| flight.ticket != ticket) {
            return;
        }
        let now = self.clock.now();
        // A start that takes longer than it does against a healthy store is waiting for the store.
        let from = self.slots.iter().try_fold(now.saturating_sub(self.start_time), |from, slot| {
            Some(from.max(slot.in_flight.as_ref().filter(|_| !slot.has_client)?.invoked_at))
        });
        if let Some(from) = from {
            self.record_stall(HarnessStall { cause: StallCause::ClientStart, from, to: now });
        }
        let slot = &mut self.slots[thread];
        let flight = slot.in_flight.as_mut().expect("it was checked above");
        slot.has_client = true;
        flight.deadline = now.saturating_add(nanos(flight.timeout));
        self.next_deadline = self.next_deadline.min(flight.deadline);
    }

    fn report_progress(&mut self) {
        let now = self.clock.now();
        self.next_progress = now + PROGRESS_NS;
        let progress = self.stats.progress(now);
        (self.sink)(RunEvent::Progress(progress));
    }

    fn take_messages(&mut self) {
        self.notice_stall();
        while let Ok(message) = self.inbox.try_recv() {
            self.take(message);
        }
    }

    fn take(&mut self, message: Message) {
        match message {
            Message::Completed(completion) => self.completed(completion),
            Message::ClientStarted { thread, ticket } => self.client_started(thread, ticket),
            Message::Nemesis(event) => self.record_task_event(event),
            Message::MonitorEnded => self.tasks.monitor_ended(),
            Message::ExecutorEnded(end) => self.tasks.executor_ended(end),
        }
    }

    /// Records an event of a task. It is acknowledged after the next flush.
    fn record_task_event(&mut self, event: NemesisEvent) {
        let Stamp { time, wall } = self.clock.stamp();
        let mut op = Op { time, wall: Some(wall), ..event.op.clone() };
        self.recorder.append(&mut op);
        let history = History::from_ops(Header::default(), [&op]);
        if let Some(poll) = Leadership::parse(history.op(Position::FIRST)) {
            self.takeovers.observe(&poll);
        } else if let Some(fault) = FaultEvent::parse(history.op(Position::FIRST))
            && fault.action != FaultAction::Plan
        {
            self.patience.observe(&fault, time);
        } else if final_phase(&history).is_some() {
            self.enter(Phase::Final);
        }
        (self.sink)(RunEvent::Fault { op });
        self.unacknowledged.push(event);
    }

    fn completed(&mut self, Completion { thread, ticket, at, reply, server }: Completion) {
        let Slot { in_flight, seat, .. } = &self.slots[thread];
        let Some(InFlight { op, .. }) = in_flight.as_ref().filter(|flight| flight.ticket == ticket)
        else {
            return; // The worker was abandoned and its operation has already timed out.
        };
        let (kind, value, error) = match reply {
            Reply::Done(Ok(value)) => {
                self.returned_data.note(&seat.workload, op, &value);
                (OpType::Ok, Some(value), Value::Nil)
            }
            Reply::Done(Err(ClientError::WrongShape { value, .. }))
                if self.returned_data.contains(&seat.workload, op) =>
            {
                (OpType::Info, None, format!("{GARBLED}{value}").into())
            }
            Reply::Done(Err(ClientError::Definite(why))) => (OpType::Fail, None, why.into()),
            Reply::Done(Err(ClientError::Precondition)) => {
                (OpType::Fail, None, PRECONDITION.into())
            }
            Reply::Done(Err(ClientError::Indefinite(why))) => (OpType::Info, None, why.into()),
            Reply::Done(Err(
                error @ (ClientError::Protocol(_) | ClientError::WrongShape { .. }),
            ))
            | Reply::NoClient(error @ ClientError::Protocol(_)) => {
                let reason = format!("{}: {error}", self.slots[thread].node.name);
                self.failure.get_or_insert(Ended::ClientFailed { reason });
                (OpType::Info, None, error.to_string().into())
            }
            Reply::NoClient(why) => {
                self.refused_at = at.time;
                (OpType::Fail, None, format!("no client: {why}").into())
            }
            Reply::Panicked(why) => (OpType::Info, None, format!("the client {why}").into()),
        };
        self.end(thread, at, kind, value, error, server);
    }

    /// Gives up on operations whose deadline has passed.
    fn expire(&mut self) {
        let now = self.clock.now();
        if now < self.next_deadline {
            return;
        }
        for slot in self.slots.iter_mut().filter(|slot| slot.has_client && slot.is_patient()) {
            if let Some(flight) = slot.in_flight.as_mut().filter(|flight| flight.deadline <= now) {
                flight.deadline = self.patience.deadline(flight.invoked_at, now);
            }
        }
        let start_limit = self.start_limit;
        let within = |slot: &Slot, flight: &InFlight| {
            format!("within {:?}", if slot.has_client { flight.timeout } else { start_limit })
        };
        self.abandon_where(|slot, flight| (flight.deadline <= now).then(|| within(slot, flight)));
        let in_flight = self.slots.iter().filter_map(|slot| slot.in_flight.as_ref());
        self.next_deadline = in_flight.map(|flight| flight.deadline).min().unwrap_or(u64::MAX);
    }

    /// Gives up on operations that keep their clients from reaching a new leader.
    fn free_clients_of_former_leaders(&mut self) {
        let now = self.clock.now();
        let Some(Release { successor, former, patience, .. }) = self.takeovers.due(now) else {
            return;
        };
        // A client that is still starting waits for no leader, and a new one would start no sooner.
        let timeout = nanos(self.op_timeout);
        let is_stuck = |slot: &Slot, flight: &InFlight| {
            slot.has_client
                && !slot.is_patient()
                && former.iter().all(|name| *name != *slot.node.name)
                && flight.deadline.saturating_sub(timeout).saturating_add(patience) <= now
        };
        self.abandon_where(|slot, flight| {
            is_stuck(slot, flight).then(|| format!("when {successor} had taken over"))
        });
    }

    /// Gives up on the operations of a burst that are not answered at once, so that more can follow.
    fn keep_up_burst(&mut self) {
        let order = self.control.order();
        let (Load::Burst(_), Some(nodes)) = (order.load, order.nodes) else { return };
        let now = self.clock.now();
        let timeout = nanos(self.op_timeout);
        let is_late = |slot: &Slot, flight: &InFlight| {
            slot.has_client
                && nodes.iter().any(|name| *name == *slot.node.name)
                && flight.deadline.saturating_sub(timeout).saturating_add(BURST_PATIENCE_NS) <= now
        };
        self.abandon_where(|slot, flight| {
            is_late(slot, flight).then(|| "soon enough for a burst".into())
        });
    }

    /// Closes the idle clients of the workloads that have had their turn. With many clients for each, they
    /// would otherwise add up to more than the controller and the store can hold.
    ///
    /// A read-back uses the clients of all workloads, and a consumer must keep its client between its polls. So while
    /// it lasts, those are closed only if they have long been idle when another cannot connect.
    fn dismiss_clients_out_of_focus(&mut self) {
        let LoadOrder { workloads: focus, inspection, .. } = self.control.order();
        if focus.is_empty() {
            return;
        }
        for thread in 0..self.slots.len() {
            let slot = &self.slots[thread];
            let is_needed = inspection.is_some()
                && slot.read_back_at.is_some_and(|at| self.refused_at < at + READ_BACK_IDLE_NS);
            // Closing a client that holds a lock might release it.
            let may_close = slot.has_client && slot.in_flight.is_none() && !slot.has_asked_for_lock;
            if may_close && !is_needed && !slot.seat.is_among(&focus) {
                self.threads.begin(thread);
                self.replace_client(thread);
            }
        }
    }

    /// Gives a busy thread a new worker, and so a new client, and frees it. The old worker closes its own client.
    fn replace_client(&mut self, thread: Thread) {
        let slot = &mut self.slots[thread];
        slot.worker = Worker::start(&self.context, thread, slot.node.clone());
        slot.has_client = false;
        for service in slot.service.iter_mut().filter(|own| !matches!(own, Service::Never)) {
            *service = Service::Served;
        }
        // A new client is a new process, as after an indeterminate result.
        self.threads.end(thread, OpType::Info);
    }

    /// Abandons the operations for which `limit` names one that they have exceeded, and replaces their workers.
    fn abandon_where(&mut self, limit: impl Fn(&Slot, &InFlight) -> Option<String>) {
        for thread in 0..self.slots.len() {
            let slot = &mut self.slots[thread];
            let Some(limit) = slot.in_flight.as_ref().and_then(|flight| limit(slot, flight)) else {
                continue;
            };
            let fresh = Worker::start(&self.context, thread, slot.node.clone());
            let untouched = std::mem::replace(&mut slot.worker, fresh).abandon();
            slot.has_client = false;
            let (kind, error) = if untouched {
                (OpType::Fail, format!("no client: not connected and ready {limit}"))
            } else {
                (OpType::Info, format!("no answer {limit}"))
            };
            self.end(thread, self.clock.stamp(), kind, None, error.into(), Value::Nil);
        }
    }

    /// Records the completion of a thread's operation. `value` defaults to that of the invocation.
    fn end(
        &mut self,
        thread: Thread,
        at: Stamp,
        kind: OpType,
        value: Option<Value>,
        error: Value,
        server: Value,
    ) {
        let slot = &mut self.slots[thread];
        let flight = slot.in_flight.take().expect("an operation that ends was in flight");
        slot.read_back_at = flight.op.is_read_back.then_some(at.time);
        // The worker discards its client after an indeterminate result.
        slot.has_client &= kind != OpType::Info;
        // Only a recorded result is ever acknowledged, so this operation cannot take effect.
        let reason = error.as_str().unwrap_or_default();
        let is_void = kind == OpType::Info && flight.op.then_ack && !reason.starts_with(GARBLED);
        let (kind, error) = if is_void {
            (OpType::Fail, format!("{}{reason}", deposed_history::UNACKNOWLEDGED).into())
        } else {
            (kind, error)
        };
        let mut op = Op {
            index: 0,
            time: at.time,
            wall: Some(at.wall),
            kind,
            process: Process::Client(self.threads.process(thread)),
            f: flight.op.f,
            value: value.unwrap_or(flight.op.value),
            error,
            node: Some(Arc::clone(&slot.node.name)),
            server,
        };
        let answer = Answer::of_completion(&op);
        let is_write = writes(&op.f, &op.value);
        let function = Function::named(&op.f);
        slot.has_asked_for_lock |= function == Some(Function::Acquire);
        if function == Some(Function::Read) && answer != Answer::Unserved {
            self.tasks.activity.read_served();
        }
        let ended = Instant::now();
        let invoked =
            ended - Duration::from_nanos(self.clock.now().saturating_sub(flight.invoked_at));
        if is_write && op.error.as_str() != Some(deposed_core::WITHHELD) {
            let error =
                (answer == Answer::Unserved).then(|| op.error.as_str().unwrap_or("no reply"));
            self.tasks.activity.write_ended(&slot.node.name, invoked, ended, error);
        }
        if is_write && answer == Answer::Progress {
            let primary = Server::of_op(&op).filter(|server| server.leader);
            let write = AcknowledgedWrite {
                invoked,
                client_node: Arc::clone(&slot.node.name),
                primary: primary.map(|server| server.node.into()),
            };
            self.takeovers.acknowledge(&write);
            self.tasks.activity.acknowledge(write);
        }
        // The store is not to blame for a client that clings to a dead connection or an old leader.
        // But closing a client that holds a lock might release it.
        let holds_lock =
            matches!(function, Some(Function::Renew | Function::Release | Function::FencedWrite));
        let is_stuck = slot.is_stuck(&op, is_write, STUCK_NS.max(self.start_time)) && !holds_lock;
        if is_stuck || flight.op.then_crash {
            self.replace_client(thread);
        } else {
            self.threads.end(thread, kind);
        }
        self.recorder.append(&mut op);
        self.stats.completed(&op);
        self.update_generator(thread, &op);
    }

    /// Passes an event to the generator.
    fn update_generator(&mut self, thread: Thread, event: &Op) {
        if self.failure.is_none() {
            let cx = self.threads.context(event.time);
            let result = catch_panic(|| self.generator.update(&cx, thread, event));
            self.failure = result.err().map(|reason| Ended::GeneratorFailed { reason });
        }
    }

    /// Lets the generator fill the free threads.
    fn fill_free_threads(&mut self) -> Idle {
        let at = self.clock.stamp();
        loop {
            let cx = self.threads.context(at.time);
            if cx.free.is_empty() || self.failure.is_some() || self.tasks.activity.is_paused() {
                return Idle::Wait(None);
            }
            match catch_panic(|| self.generator.next(&cx, &mut self.rng)) {
                Ok(Next::Op { op, thread }) if cx.free.binary_search(&thread).is_ok() => {
                    self.invoke(thread, at, op);
                }
                Ok(Next::Op { thread, .. }) => {
                    self.failure = Some(Ended::GeneratorFailed {
                        reason: format!("used thread {thread}, which is busy"),
                    });
                }
                Ok(Next::Pending { until }) => return Idle::Wait(until),
                Ok(Next::Done) => return Idle::Done,
                Err(reason) => self.failure = Some(Ended::GeneratorFailed { reason }),
            }
        }
    }

    /// Records an invocation. It is dispatched after the next flush.
    fn invoke(&mut self, thread: Thread, at: Stamp, invocation: Invocation) {
        // A generator may ask for more time, which the operation then gets whether or not a fault is active.
        let timeout = invocation.patience.unwrap_or(self.op_timeout).max(self.op_timeout);
        let is_patient = invocation.patience.is_some();
        let invocation = Invocation {
            patience: if is_patient { Some(timeout) } else { self.patience_of(thread) },
            ..invocation
        };
        self.threads.begin(thread);
        let mut op = Op {
            index: 0,
            time: at.time,
            wall: Some(at.wall),
            kind: OpType::Invoke,
            process: Process::Client(self.threads.process(thread)),
            f: Arc::clone(&invocation.f),
            value: invocation.value.clone(),
            error: Value::Nil,
            node: Some(Arc::clone(&self.slots[thread].node.name)),
            server: Value::Nil,
        };
        self.recorder.append(&mut op);
        self.update_generator(thread, &op);
        if Function::named(&op.f) == Some(Function::Read) {
            self.tasks.activity.read_invoked();
        }
        let limit = if self.slots[thread].has_client { timeout } else { self.start_limit };
        let deadline = at.time.saturating_add(nanos(limit));
        self.next_deadline = self.next_deadline.min(deadline);
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        let invoked_at = op.time;
        let op = invocation;
        self.recorded.push((thread, op.clone()));
        self.slots[thread].in_flight = Some(InFlight { ticket, op, invoked_at, timeout, deadline });
    }

    /// Decides whether the next operation of a thread is patient, and returns its longest wait if so.
    fn patience_of(&self, thread: Thread) -> Option<Duration> {
        let node = &self.slots[thread].node.name;
        let others = self.slots.iter().enumerate().filter(|&(other, _)| other != thread);
        let neighbours = others.filter(|(_, slot)| slot.node.name == *node);
        let limit = self.patience.grant(thread, neighbours.map(|(_, slot)| slot.is_patient()))?;
        // Under this load, all clients wait for the one write that is in flight.
        (!matches!(self.control.order().load, Load::Writes(_))).then_some(limit)
    }

    /// Flushes the recorder, and only then dispatches operations and acknowledges the tasks' events.
    fn commit(&mut self) -> Result<(), NotRecorded> {
        let written = self.recorder.flush();
        for event in self.unacknowledged.drain(..) {
            event.answer(written.clone());
        }
        for (thread, op) in self.recorded.drain(..) {
            let slot = &mut self.slots[thread];
            match &slot.in_flight {
                Some(flight) if written.is_ok() => {
                    slot.worker.dispatch(flight.ticket, self.threads.process(thread), op);
                }
                _ => {
                    // It was not dispatched and never will be.
                    slot.in_flight = None;
                    self.threads.end(thread, OpType::Fail);
                }
            }
        }
        written
    }
}
