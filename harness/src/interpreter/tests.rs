//! Tests of the interpreter with scripted in-memory clients.
//!
//! Any thread may be late. So a limit is short only where it is bound to run out, and events are
//! ordered by handshakes.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use deposed_core::generator::{from_fn, from_iter, once, side_by_side};
use deposed_core::{
    Client, ClientError, ClientFactory, EventSender, Generator, Invocation, Node, Stop,
};
use deposed_history::{Header, Leader, Leadership, OpType, Value};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::*;
use crate::run_dir::HISTORY;

/// A time limit that only a failing test reaches.
const LONG: Duration = Duration::from_secs(60);
/// A time limit for something that never ends.
const SHORT: Duration = Duration::from_millis(300);

/// A client whose behaviour is selected by the operation's name.
struct Scripted(Arc<Handshakes>);

/// The state that a test shares with its clients.
struct Handshakes {
    /// Gains a permit whenever a `hang` has reached its client.
    hanging: Semaphore,
    /// Ends every `block`.
    unblocked: AtomicBool,
    /// Makes every `stick` fail. The first one sets it, and a new client clears it.
    stuck: AtomicBool,
}

impl Handshakes {
    async fn until_hanging(&self, operations: u32) {
        self.hanging.acquire_many(operations).await.unwrap().forget();
    }
}

#[async_trait]
impl Client for Scripted {
    async fn invoke(&mut self, op: &Invocation) -> Result<Value, ClientError> {
        match &*op.f {
            "ok" => Ok(op.value.clone()),
            "nap" => {
                tokio::time::sleep(Duration::from_millis(20)).await;
                Ok(op.value.clone())
            }
            "stick" if self.0.stuck.swap(true, Ordering::Relaxed) => {
                tokio::time::sleep(Duration::from_millis(100)).await;
                Err(ClientError::Definite("connection closed".into()))
            }
            "stick" => Ok(Value::Nil),
            "ack" => Err(ClientError::Indefinite(format!("ack {}", op.value))),
            "refuse" => Err(ClientError::Definite("refused".into())),
            "compare" => Err(ClientError::Precondition),
            "lose" => Err(ClientError::Indefinite("reset".into())),
            "panic" => panic!("boom"),
            "hang" => {
                self.0.hanging.add_permits(1);
                std::future::pending().await
            }
            "block" => {
                let end = Instant::now() + LONG;
                while !self.0.unblocked.load(Ordering::Relaxed) && Instant::now() < end {
                    std::thread::sleep(Duration::from_millis(5));
                }
                Ok(op.value.clone())
            }
            other => unreachable!("no such behaviour: {other}"),
        }
    }
}

/// The behaviour of a connection attempt.
#[derive(Clone, Copy)]
enum Connect {
    Works,
    Refused,
    Hangs,
    Slow,
    Panics,
}

struct Factory {
    connect: Connect,
    connects: AtomicUsize,
    handshakes: Arc<Handshakes>,
}

impl Factory {
    fn new(connect: Connect) -> Arc<Self> {
        let handshakes =
            Handshakes { hanging: Semaphore::new(0), unblocked: false.into(), stuck: false.into() };
        Arc::new(Self { connect, connects: AtomicUsize::new(0), handshakes: handshakes.into() })
    }
}

#[async_trait]
impl ClientFactory for Factory {
    async fn connect(&self, _node: &Node, _process: u32) -> Result<Box<dyn Client>, ClientError> {
        self.connects.fetch_add(1, Ordering::Relaxed);
        self.handshakes.stuck.store(false, Ordering::Relaxed);
        match self.connect {
            Connect::Works => Ok(Box::new(Scripted(Arc::clone(&self.handshakes)))),
            Connect::Refused => Err(ClientError::Indefinite("refused".into())),
            Connect::Hangs => std::future::pending().await,
            Connect::Slow => {
                tokio::time::sleep(Duration::from_millis(1200)).await;
                Ok(Box::new(Scripted(Arc::clone(&self.handshakes))))
            }
            Connect::Panics => panic!("no route"),
        }
    }
}

/// The fields of a recorded event that the tests inspect.
#[derive(Debug, Clone, PartialEq)]
struct Line {
    time: u64,
    process: String,
    kind: String,
    f: String,
    error: String,
    node: String,
}

/// The recorded events without the stalls, which a busy machine can add to any run.
fn lines(dir: &Path) -> Vec<Line> {
    lines_with_stalls(dir).into_iter().filter(|line| line.f != "stall").collect()
}

fn lines_with_stalls(dir: &Path) -> Vec<Line> {
    let text = fs::read_to_string(dir.join(HISTORY)).unwrap();
    let mut lines = text.lines();
    let header: Header = serde_json::from_str(lines.next().unwrap()).unwrap();
    assert!(header.start_wall_ns.is_some());
    let parse = |(index, line): (usize, &str)| {
        let op: serde_json::Value = serde_json::from_str(line).unwrap();
        assert_eq!(op["index"], index);
        let text = |key: &str| op[key].as_str().unwrap_or_default().to_owned();
        Line {
            time: op["time"].as_u64().unwrap(),
            process: op["process"].to_string(),
            kind: text("type"),
            f: text("f"),
            error: text("error"),
            node: text("node"),
        }
    };
    let lines: Vec<Line> = lines.enumerate().map(parse).collect();
    assert!(lines.is_sorted_by_key(|line| line.time), "times never go backwards");
    lines
}

/// The completions, as `(process, kind, error)`.
fn completions(dir: &Path) -> Vec<(String, String, String)> {
    lines(dir)
        .into_iter()
        .filter(|line| line.kind != "invoke")
        .map(|line| (line.process, line.kind, line.error))
        .collect()
}

fn op(f: &str) -> Invocation {
    Invocation::new(f, Value::Nil)
}

fn endless(f: &'static str) -> Box<dyn Generator> {
    from_fn(move |_, _| Some(op(f))).boxed()
}

fn ops(fs: &[&str]) -> Box<dyn Generator> {
    from_iter(fs.iter().map(|f| op(f)).collect::<Vec<_>>()).boxed()
}

fn spec(generator: Box<dyn Generator>, clients: Arc<dyn ClientFactory>) -> RunSpec {
    let node = |n: u8| Node::new(format!("n{n}"), [127, 0, 0, n].into());
    RunSpec {
        generators: deposed_core::Generators::new(generator),
        monitor: None,
        clients,
        nodes: (1..=3).map(node).collect(),
        concurrency: 1,
        rate: None,
        op_timeout: LONG,
        patience: None,
        start_limit: LONG,
        start_time: Duration::ZERO,
        time_limit: LONG,
        heal_limit: LONG,
        control: Default::default(),
        parts: Vec::new(),
        recovery_time: Duration::from_secs(60),
        convergence_time: Duration::from_secs(60),
        cut_short: Default::default(),
        seed: 1,
    }
}

type Events = Arc<Mutex<Vec<RunEvent>>>;

struct Run {
    dir: tempfile::TempDir,
    outcome: WorkloadSummary,
    events: Vec<RunEvent>,
    took: Duration,
}

async fn perform(
    spec: RunSpec,
    executor: Option<Task<ExecutorResult>>,
    interrupt: Interrupt,
) -> Run {
    observed(spec, executor, interrupt, |_| {}).await
}

/// Performs a run, and calls `observe` with each event on the interpreter's thread.
async fn observed(
    spec: RunSpec,
    executor: Option<Task<ExecutorResult>>,
    interrupt: Interrupt,
    observe: impl Fn(&RunEvent) + Send + 'static,
) -> Run {
    let dir = tempfile::tempdir().unwrap();
    let recorder = Recorder::create(dir.path(), Header::default()).unwrap();
    let events = Events::default();
    let seen = Arc::clone(&events);
    let sink = move |event: RunEvent| {
        observe(&event);
        seen.lock().unwrap().push(event);
    };
    let start = Instant::now();
    let outcome = run(spec, executor, recorder, Box::new(sink), interrupt).await;
    let events = events.lock().unwrap().clone();
    Run { dir, outcome, events, took: start.elapsed() }
}

impl Run {
    /// The time at which a phase began.
    fn start_of(&self, wanted: Phase) -> Duration {
        let start = |event: &RunEvent| match event {
            RunEvent::Phase { phase, time } if *phase == wanted => Some(*time),
            _ => None,
        };
        Duration::from_nanos(self.events.iter().find_map(start).unwrap())
    }
}

async fn plain(spec: RunSpec) -> Run {
    perform(spec, None, Interrupt::new()).await
}

fn completion(process: &str, kind: &str, error: &str) -> (String, String, String) {
    (process.to_owned(), kind.to_owned(), error.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_outcome_of_a_client_is_recorded_as_what_it_means() {
    let fs = ["ok", "refuse", "compare", "lose", "ok", "panic", "ok"];
    let factory = Factory::new(Connect::Works);
    let run = plain(spec(ops(&fs), factory.clone())).await;
    assert_eq!(run.outcome.ended, Ended::Exhausted);
    assert_eq!(
        completions(run.dir.path()),
        [
            completion("0", "ok", ""),
            completion("0", "fail", "refused"),
            completion("0", "fail", "precondition"),
            completion("0", "info", "reset"),
            completion("1", "ok", ""),
            completion("1", "info", "the client panicked: boom"),
            completion("2", "ok", ""),
        ]
    );
    // A client is not reused after an indeterminate operation.
    assert_eq!(factory.connects.load(Ordering::Relaxed), 3);
    assert_eq!(run.outcome.totals, Tally { ok: 3, fail: 2, info: 2 });
}

/// A client that asserts that its invocation is already in the history file.
struct HistoryReader(std::path::PathBuf);

#[async_trait]
impl Client for HistoryReader {
    async fn invoke(&mut self, op: &Invocation) -> Result<Value, ClientError> {
        let recorded = fs::read_to_string(self.0.join(HISTORY)).unwrap();
        let invocation = format!(r#""type":"invoke","f":"write","value":{}"#, op.value);
        assert!(recorded.contains(&invocation), "{invocation} is not in the file");
        Ok(op.value.clone())
    }
}

#[async_trait]
impl ClientFactory for HistoryReader {
    async fn connect(&self, _node: &Node, _process: u32) -> Result<Box<dyn Client>, ClientError> {
        Ok(Box::new(Self(self.0.clone())))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invocation_is_in_the_file_before_it_is_dispatched() {
    let dir = tempfile::tempdir().unwrap();
    let recorder = Recorder::create(dir.path(), Header::default()).unwrap();
    let mut n = 0;
    let generator = from_fn(move |_, _| {
        n += 1;
        Some(Invocation::new("write", Value::Int(n)))
    });
    let factory = Arc::new(HistoryReader(dir.path().to_owned()));
    let spec = RunSpec { concurrency: 5, ..spec(generator.limit(200).boxed(), factory) };
    let outcome = run(spec, None, recorder, Box::new(drop), Interrupt::new()).await;
    assert_eq!(outcome.totals, Tally { ok: 200, fail: 0, info: 0 });
}

#[tokio::test(flavor = "multi_thread")]
async fn threads_talk_to_the_nodes_in_turn_and_every_event_says_to_which() {
    let spec = RunSpec {
        concurrency: 4,
        ..spec(endless("nap").limit(40).boxed(), Factory::new(Connect::Works))
    };
    let run = plain(spec).await;
    for line in lines(run.dir.path()) {
        let thread: usize = line.process.parse().unwrap();
        assert_eq!(line.node, format!("n{}", thread % 3 + 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operation_past_its_deadline_is_indeterminate_and_its_process_is_not_used_again() {
    let with = |concurrency| RunSpec {
        concurrency,
        op_timeout: SHORT,
        ..spec(ops(&["hang", "hang"]), Factory::new(Connect::Works))
    };
    let run = plain(with(3)).await;
    let lines = lines(run.dir.path());
    let ends: Vec<&Line> = lines.iter().filter(|line| line.kind == "info").collect();
    assert_eq!(ends.len(), 2);
    assert!(ends.iter().all(|line| line.error == "no answer within 300ms"), "{ends:?}");
    assert!(ends[0].time >= 300_000_000);

    let one = plain(with(1)).await;
    let timed_out = |process| completion(process, "info", "no answer within 300ms");
    assert_eq!(completions(one.dir.path()), ["0", "1"].map(timed_out));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_connection_an_operation_has_definitely_not_happened() {
    for (connect, start_limit, error) in [
        (Connect::Refused, LONG, "no client: refused"),
        (Connect::Hangs, SHORT, "no client: not connected and ready within 300ms"),
        (Connect::Panics, LONG, "no client: panicked: no route"),
    ] {
        let spec = RunSpec { start_limit, ..spec(ops(&["ok", "ok"]), Factory::new(connect)) };
        let run = plain(spec).await;
        let expected = completion("0", "fail", error);
        assert_eq!(completions(run.dir.path()), [expected.clone(), expected]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_connections_are_spaced_out() {
    let factory = Factory::new(Connect::Refused);
    let run = plain(spec(ops(&["ok"; 5]), factory.clone())).await;
    assert_eq!(factory.connects.load(Ordering::Relaxed), 5);
    assert!(run.outcome.time >= 400_000_000, "five attempts in {} ns", run.outcome.time);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_client_that_blocks_the_runtime_does_not_keep_the_run_from_ending() {
    let factory = Factory::new(Connect::Works);
    let spec = RunSpec {
        concurrency: 2,
        op_timeout: SHORT,
        start_limit: SHORT,
        time_limit: SHORT,
        ..spec(endless("block"), factory.clone())
    };
    // The runtime is free again only once the loop is done.
    let unblock = move |event: &RunEvent| {
        factory.handshakes.unblocked.store(matches!(event, RunEvent::Ended(_)), Ordering::Relaxed);
    };
    let run = observed(spec, None, Interrupt::new(), unblock).await;
    assert_eq!(run.outcome.ended, Ended::TimeLimit);
    assert!(run.took < LONG, "{:?}", run.took);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_time_limit_ends_the_main_phase_and_final_operations_follow() {
    let mut spec = RunSpec {
        concurrency: 4,
        time_limit: SHORT,
        rate: Some(200.0),
        ..spec(endless("nap"), Factory::new(Connect::Works))
    };
    spec.generators.final_phase = once(op("nap")).boxed();
    let executor = concluding(&spec.control, &["n1"]);
    let run = perform(spec, executor, Interrupt::new()).await;
    assert_eq!(run.outcome.ended, Ended::TimeLimit);
    let main = lines(run.dir.path())
        .iter()
        .filter(|line| line.kind == "invoke" && line.time < 300_000_000)
        .count();
    assert!(main <= 100, "{main} operations in 300 ms at 200 a second");
    assert!(run.start_of(Phase::Heal) >= SHORT);
    let phase = |event: &RunEvent| match event {
        RunEvent::Phase { phase, .. } => Some(*phase),
        _ => None,
    };
    let phases: Vec<Phase> = run.events.iter().filter_map(phase).collect();
    assert_eq!(phases, [Phase::Main, Phase::Heal, Phase::Final]);
    assert!(matches!(run.events.last(), Some(RunEvent::Ended(outcome)) if *outcome == run.outcome));
}

/// An executor that has the final operations made on some nodes once the time is up.
fn concluding(control: &LoadControl, nodes: &[&str]) -> Option<Task<ExecutorResult>> {
    let control = control.clone();
    let nodes = nodes.iter().map(|&node| node.into()).collect();
    executor(|events, mut stop| async move {
        stop.wait().await;
        control.set(deposed_core::scenario::Load::Idle, None);
        control.drained().await;
        events.record(deposed_history::fencing::LogEvent::FinalPhase.to_op()).await.unwrap();
        control
            .inspect(deposed_core::InspectionKind::FinalOperations, Some(nodes), LONG)
            .await
            .unwrap();
    })
}

/// A store with a limit on its connections.
struct ConnectionSlots(Arc<Semaphore>);

struct Connected {
    _slot: OwnedSemaphorePermit,
}

#[async_trait]
impl ClientFactory for ConnectionSlots {
    async fn connect(&self, _node: &Node, _process: u32) -> Result<Box<dyn Client>, ClientError> {
        match Arc::clone(&self.0).try_acquire_owned() {
            Ok(_slot) => Ok(Box::new(Connected { _slot })),
            Err(_) => Err(ClientError::Definite("too many connections".into())),
        }
    }
}

#[async_trait]
impl Client for Connected {
    async fn invoke(&mut self, op: &Invocation) -> Result<Value, ClientError> {
        Ok(op.value.clone())
    }
}

/// The workloads `a` and `b` with one client each, on a store that takes one connection.
fn sharing_one_connection(generator: Box<dyn Generator>) -> RunSpec {
    let part = |name: &str| Part { workload: name.into(), threads: 1, keyed: false };
    let clients = Arc::new(ConnectionSlots(Semaphore::new(1).into()));
    RunSpec { concurrency: 2, parts: vec![part("a"), part("b")], ..spec(generator, clients) }
}

/// Repeats an operation until it succeeds, and then sets `is_served`.
fn until_served(is_served: &Arc<AtomicBool>) -> Box<dyn Generator> {
    let (seen, set) = (Arc::clone(is_served), Arc::clone(is_served));
    let attempts = from_fn(move |_, _| (!seen.load(Ordering::Relaxed)).then(|| op("ok")));
    attempts.inspect(move |event| set.store(event.kind == OpType::Ok, Ordering::Relaxed)).boxed()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_is_busy_when_its_turn_ends_is_closed_afterwards() {
    let (control, cut_short) = (LoadControl::default(), Arc::<AtomicBool>::default());
    control.focus_on(&["a".into()]);
    let turns = control.clone();
    // The turn ends with the second invocation. During the first, `b` could win the race for the connection.
    let mut invoked = 0;
    let first = ops(&["ok", "ok"]).inspect(move |event| {
        invoked += usize::from(event.kind == OpType::Invoke);
        if invoked == 2 {
            turns.focus_on(&["b".into()]);
        }
    });
    let both = side_by_side(vec![(1, first.boxed()), (1, until_served(&cut_short))]);
    let run = plain(RunSpec { control, cut_short, ..sharing_one_connection(both.boxed()) }).await;
    assert_eq!(run.outcome.totals.ok, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_clients_make_room_for_the_final_reads_of_other_workloads() {
    let mut spec = sharing_one_connection(ops(&[]));
    let (control, store, node) =
        (spec.control.clone(), spec.clients.clone(), spec.nodes[0].clone());
    control.focus_on(&["the last".into()]);
    let reads = || (1, until_served(&Arc::default()));
    spec.generators.final_phase = side_by_side(vec![reads(), reads()]).boxed();
    let executor = executor(|_, _| async move {
        control.inspect(deposed_core::InspectionKind::FinalOperations, None, LONG).await.unwrap();
        // The last readiness check needs a connection too.
        while store.connect(&node, 0).await.is_err() {
            tokio::time::sleep(SHORT).await;
        }
    });
    let run = perform(spec, executor, Interrupt::new()).await;
    assert_eq!((run.outcome.ended, run.outcome.totals.ok), (Ended::Scenario, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn final_operations_leave_out_nodes_that_are_down() {
    for up in [&[][..], &["n1", "n3"]] {
        let mut spec =
            RunSpec { concurrency: 6, ..spec(ops(&["ok"]), Factory::new(Connect::Works)) };
        spec.generators.final_phase = endless("nap").limit(20).boxed();
        let executor = concluding(&spec.control, up);
        let run = perform(spec, executor, Interrupt::new()).await;
        let finals = lines(run.dir.path()).into_iter().filter(|line| line.f == "nap");
        let nodes: std::collections::BTreeSet<_> = finals.map(|line| line.node).collect();
        assert_eq!(Vec::from_iter(nodes), up);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_client_may_start_slowly_and_that_time_is_marked() {
    let spec = RunSpec {
        start_time: Duration::from_millis(1200),
        ..spec(ops(&["lose", "ok"]), Factory::new(Connect::Slow))
    };
    let run = plain(spec).await;
    let history = fs::read_to_string(run.dir.path().join(HISTORY)).unwrap();
    assert_eq!(history.matches("client-start").count(), 2, "{history}");
    assert_eq!(completions(run.dir.path()).last().unwrap().1, "ok");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_controller_is_marked_and_times_no_operation_out() {
    let limit = Duration::from_millis(2500);
    // The generator runs on the interpreter's thread.
    let stalling = once(op("nap")).inspect(move |event| {
        if event.kind == OpType::Invoke {
            std::thread::sleep(limit);
        }
    });
    let spec = spec(stalling.boxed(), Factory::new(Connect::Works));
    let run = plain(RunSpec { start_limit: limit, ..spec }).await;
    let lines = lines_with_stalls(run.dir.path()).into_iter();
    let mut events = Vec::from_iter(lines.map(|line| line.f + " " + &line.kind));
    events.dedup();
    assert!(events.join(", ").contains("nap invoke, stall info, nap ok"), "{events:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_generator_that_panics_ends_the_phase_and_nothing_else() {
    let mut left = 3;
    let generator = from_fn(move |_, _| {
        left -= 1;
        assert!(left > 0, "out of ideas");
        Some(op("ok"))
    });
    let healed = Arc::new(AtomicUsize::new(0));
    let executor = one_fault(&healed);
    let run =
        perform(spec(generator.boxed(), Factory::new(Connect::Works)), executor, Interrupt::new())
            .await;
    let reason = "panicked: out of ideas".to_owned();
    assert_eq!(run.outcome.ended, Ended::GeneratorFailed { reason });
    assert_eq!(healed.load(Ordering::Relaxed), 1);
}

/// Makes an executor that has healed everything once `work` has ended.
fn executor<F>(
    work: impl FnOnce(EventSender, Stop) -> F + Send + 'static,
) -> Option<Task<ExecutorResult>>
where
    F: Future<Output = ()> + Send + 'static,
{
    Some(Box::new(move |events, stop| {
        Box::pin(async move {
            work(events, stop).await;
            Ok(Vec::new())
        })
    }))
}

/// An executor with one fault that is active until it is stopped.
fn one_fault(healed: &Arc<AtomicUsize>) -> Option<Task<ExecutorResult>> {
    let healed = Arc::clone(healed);
    executor(|events, mut stop| async move {
        let _ = events.record_nemesis("fault", OpType::Invoke, Value::Nil).await;
        stop.wait().await;
        healed.fetch_add(1, Ordering::Relaxed);
        let _ = events.record_nemesis("fault", OpType::Info, "healed".into()).await;
    })
}

/// A monitor that sees n2 take over from n1, once two operations hang.
fn takeover(handshakes: Arc<Handshakes>) -> Task<()> {
    Box::new(|events, _| {
        Box::pin(async move {
            handshakes.until_hanging(2).await;
            for node in ["n1", "n2"] {
                let leaders = vec![Leader { node: node.into(), ..Leader::default() }];
                events
                    .record(Leadership { leaders, ..Leadership::default() }.to_op())
                    .await
                    .unwrap();
            }
        })
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_frees_the_waiting_clients_except_those_of_the_old_leader() {
    let factory = Factory::new(Connect::Works);
    let interrupt = Interrupt::new();
    let switch = interrupt.clone();
    // The first operation that is given up ends the run, and with it the other.
    let generator = ops(&["hang", "hang"]).inspect(move |event| {
        if event.kind == OpType::Info {
            switch.raise("SIGINT");
            switch.raise("SIGINT");
        }
    });
    let spec = RunSpec {
        concurrency: 2,
        monitor: Some(takeover(Arc::clone(&factory.handshakes))),
        ..spec(generator.boxed(), factory)
    };
    let run = perform(spec, None, interrupt).await;
    let ends = lines(run.dir.path()).into_iter().filter(|l| l.f == "hang" && l.kind == "info");
    assert_eq!(
        Vec::from_iter(ends.map(|line| format!("{}: {}", line.node, line.error))),
        ["n2: no answer when n2 had taken over", "n1: no answer before the run was interrupted"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_recorded_result_is_acknowledged() {
    let held = |f: &str| Invocation { then_ack: true, ..Invocation::new(f, Value::Int(7)) };
    let ends = async |script: Vec<Invocation>, op_timeout| {
        let spec = spec(from_iter(script).boxed(), Factory::new(Connect::Works));
        let run = plain(RunSpec { op_timeout, ..spec }).await;
        let ends = completions(run.dir.path()).into_iter();
        Vec::from_iter(ends.map(|(_, kind, error)| format!("{kind} {error}")))
    };
    assert_eq!(
        ends(vec![held("hang"), held("hang")], SHORT).await,
        ["fail unacknowledged: no answer within 300ms"; 2]
    );
    assert_eq!(
        ends(vec![held("lose"), op("ok"), held("ok"), op("ok"), op("ok")], LONG).await,
        ["fail unacknowledged: reset", "ok ", "ok ", "info ack 7", "ok "]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_keeps_failing_at_what_once_worked_is_replaced() {
    let generator = endless("stick").limit(45).boxed();
    let run = plain(spec(generator, Factory::new(Connect::Works))).await;
    let mut ends = completions(run.dir.path());
    ends.dedup();
    let failure = completion("0", "fail", "connection closed");
    assert_eq!(ends[..3], [completion("0", "ok", ""), failure, completion("1", "ok", "")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_invoked_while_the_executor_pauses_the_clients() {
    let (has_paused, paused) = mpsc::channel();
    let await_executor = move |event: &RunEvent| {
        if matches!(event, RunEvent::Phase { phase: Phase::Main, .. }) {
            paused.recv().unwrap();
        }
    };
    let pauses = executor(|events, mut stop| async move {
        let pause = events.activity().pause();
        has_paused.send(()).unwrap();
        tokio::time::sleep(SHORT).await;
        drop(pause);
        stop.wait().await;
    });
    let spec = spec(ops(&["ok"]), Factory::new(Connect::Works));
    let run = observed(spec, pauses, Interrupt::new(), await_executor).await;
    assert!(Duration::from_nanos(lines(run.dir.path())[0].time) >= SHORT);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_executor_keeps_the_clients_working_beyond_the_time_limit() {
    let ((has_begun, begun), release) = (mpsc::channel(), Arc::new(Notify::new()));
    let released = Arc::clone(&release);
    let prolongs = executor(|events, mut stop| async move {
        let prolongation = events.activity().prolong(Instant::now() + LONG);
        has_begun.send(()).unwrap();
        released.notified().await;
        drop(prolongation);
        stop.wait().await;
    });
    let generator = endless("nap").inspect(move |event| {
        if event.kind == OpType::Invoke && Duration::from_nanos(event.time) >= 2 * SHORT {
            release.notify_one();
        }
    });
    let await_executor = move |event: &RunEvent| {
        if matches!(event, RunEvent::Phase { phase: Phase::Main, .. }) {
            begun.recv().unwrap();
        }
    };
    let spec =
        RunSpec { time_limit: SHORT, ..spec(generator.boxed(), Factory::new(Connect::Works)) };
    let run = observed(spec, prolongs, Interrupt::new(), await_executor).await;
    assert_eq!(run.outcome.ended, Ended::TimeLimit);
    assert!((2 * SHORT..LONG).contains(&run.start_of(Phase::Heal)), "{:?}", run.events);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_executor_reports_into_the_history_and_heals_before_the_run_ends() {
    let healed = Arc::new(AtomicUsize::new(0));
    let spec = RunSpec { time_limit: SHORT, ..spec(endless("nap"), Factory::new(Connect::Works)) };
    let run = perform(spec, one_fault(&healed), Interrupt::new()).await;
    assert_eq!(run.outcome.executor, ExecutorEnd::Healed { unfinished: Vec::new() });
    assert_eq!(healed.load(Ordering::Relaxed), 1);
    let lines = lines(run.dir.path());
    let faults: Vec<&Line> = lines.iter().filter(|line| line.process == "\"nemesis\"").collect();
    assert_eq!(faults.iter().map(|line| &*line.kind).collect::<Vec<_>>(), ["invoke", "info"]);
    assert!(faults[1].time >= 300_000_000);
    let shown = run.events.iter().filter(|event| matches!(event, RunEvent::Fault { .. })).count();
    assert_eq!(shown, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_executor_that_panics_or_does_not_stop_has_not_healed() {
    let limited =
        || RunSpec { time_limit: SHORT, ..spec(endless("nap"), Factory::new(Connect::Works)) };
    let broken = executor(|_, _| async { panic!("lost") });
    let run = perform(limited(), broken, Interrupt::new()).await;
    assert_eq!(run.outcome.executor, ExecutorEnd::Failed { reason: "panicked: lost".into() });

    let stubborn = executor(|_, _| std::future::pending());
    let spec = RunSpec {
        heal_limit: SHORT,
        recovery_time: Duration::ZERO,
        convergence_time: Duration::ZERO,
        ..limited()
    };
    assert_eq!(
        perform(spec, stubborn, Interrupt::new()).await.outcome.executor,
        ExecutorEnd::Abandoned
    );
}

/// Interrupts a run while an operation hangs. Also returns the number of faults that were healed.
async fn interrupted(times: usize, op_timeout: Duration) -> (Run, usize) {
    let healed = Arc::new(AtomicUsize::new(0));
    let executor = one_fault(&healed);
    let factory = Factory::new(Connect::Works);
    let interrupt = Interrupt::new();
    let spec = RunSpec { op_timeout, ..spec(endless("hang"), factory.clone()) };
    let switch = interrupt.clone();
    tokio::spawn(async move {
        factory.handshakes.until_hanging(1).await;
        for _ in 0..times {
            switch.raise("SIGINT");
        }
    });
    let run = perform(spec, executor, interrupt).await;
    (run, healed.load(Ordering::Relaxed))
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_once_it_waits_for_operations_in_flight_and_heals() {
    let (run, healed) = interrupted(1, Duration::from_secs(2)).await;
    assert_eq!(run.outcome.ended, Ended::Interrupted);
    assert_eq!(healed, 1);
    assert_eq!(
        completions(run.dir.path()).into_iter().filter(|(p, ..)| p == "0").collect::<Vec<_>>(),
        [completion("0", "info", "no answer within 2s")]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_twice_it_only_heals() {
    let (run, healed) = interrupted(2, LONG).await;
    assert_eq!(run.outcome.ended, Ended::Interrupted);
    assert_eq!(run.outcome.interrupts, 2);
    assert_eq!(healed, 1);
    assert!(run.took < LONG, "{:?}", run.took);
    assert!(completions(run.dir.path()).contains(&completion(
        "0",
        "info",
        "no answer before the run was interrupted"
    )));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_run_heals_and_ends() {
    let healed = Arc::new(AtomicUsize::new(0));
    let executor = one_fault(&healed);
    let spec = spec(endless("hang"), Factory::new(Connect::Works));
    let run = perform(spec, executor, Interrupt::new());
    assert!(tokio::time::timeout(Duration::from_millis(100), run).await.is_err());
    for _ in 0..3000 {
        if healed.load(Ordering::Relaxed) == 1 {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("the executor was not told to heal within a minute");
}
