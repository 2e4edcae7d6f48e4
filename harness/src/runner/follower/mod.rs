//! Follows the logs, the services and the machines of a deployment.

mod announcements;
mod cpu;
mod exits;
mod files;
mod machine;
mod node;
mod services;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use deposed_analysis::CpuWait;
use deposed_core::scenario::{Attempt, ExperimentEvent};
use deposed_core::{CollectedLog, Death, EventSender, MachineSample, Span};
use deposed_history::{FaultAction, FaultEvent, Header, History, OpType, Position};
use deposed_nemeses::AnnouncedExits;
use futures_util::future::join_all;
use regex::bytes::RegexSet;
use tokio::sync::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::deployment::Deployment;
use crate::interpreter::Clock;
use crate::redact::Redactor;
use crate::run_dir::RunDir;
use announcements::Announcements;
use cpu::CpuMeter;
use node::NodeFollower;

/// The bounds of the pause after each poll of a node. The next follows when the node tells of a change.
const INTERVAL: (Duration, Duration) = (Duration::from_millis(300), Duration::from_secs(2));
/// The pause as a multiple of the duration of a poll, so that polling leaves the CPU to the store.
const PAUSE_FACTOR: u32 = 25;
/// The time limit for reading the rest of one node's logs.
const COLLECT_LIMIT: Duration = Duration::from_secs(120);
/// The time by which reading the logs may delay an injection.
const INJECT_DELAY_MAX: Duration = Duration::from_secs(10);
/// The time by which it may delay a restart. The node may be powered off.
const HEAL_DELAY_MAX: Duration = Duration::from_secs(1);

struct FollowedNode {
    follower: Mutex<NodeFollower>,
    /// Whether the store opens log files itself, and so may truncate them when it starts.
    opens_logs: bool,
}

impl FollowedNode {
    async fn catch_up(&self, limit: Duration) {
        let _ = timeout(limit, async { self.follower.lock().await.catch_up().await }).await;
    }
}

/// A handle on the nodes that a [`Follower`] polls.
#[derive(Clone)]
pub(super) struct FollowedNodes(Arc<BTreeMap<String, Arc<FollowedNode>>>);

impl FollowedNodes {
    /// Reads what has happened until now, as far as the nodes answer.
    pub(super) async fn catch_up(&self) {
        join_all(self.0.values().map(|node| node.catch_up(INJECT_DELAY_MAX))).await;
    }
}

/// The follower of one deployment.
pub(super) struct Follower {
    pub(super) nodes: FollowedNodes,
    /// The lines by which the store announces that it exits on purpose.
    shutdown_patterns: RegexSet,
    epoch: Instant,
    /// The start of the run, in nanoseconds since `epoch`.
    start_ns: Option<i64>,
    polling: JoinSet<()>,
    clients_cpu: Arc<Mutex<CpuMeter>>,
    /// The length of each time in which a node was unreachable, as soon as that is over.
    pub(super) silences: Option<UnboundedReceiver<Duration>>,
}

/// The observations on the nodes during one run, in the time of that run.
#[derive(Default)]
pub(super) struct Observed {
    pub(super) logs: Vec<CollectedLog>,
    pub(super) deaths: Vec<Death>,
    /// One message for each log that is incomplete.
    pub(super) missing: Vec<String>,
    /// The waits for a processor, if every machine reported its own.
    pub(super) cpu_waits: Option<Vec<CpuWait>>,
    pub(super) machines: BTreeMap<String, Vec<MachineSample>>,
}

impl Follower {
    /// Creates the follower of a deployment that is about to be set up. The logs go into `dir`.
    pub(super) fn new(
        Deployment { cluster, system }: &Deployment,
        dir: &RunDir,
        redactor: &Redactor,
    ) -> Self {
        let (epoch, (sender, silences)) = (Instant::now(), unbounded_channel());
        let nodes = cluster.remotes().iter().map(|remote| {
            let services = system.services(remote.node());
            let opens_logs = services.iter().any(|service| !service.logs.is_empty());
            let follower = NodeFollower::new(
                remote.clone(),
                cluster.orchestrator().cloned(),
                services,
                dir.path().into(),
                redactor.clone(),
                epoch,
                sender.clone(),
            );
            (
                remote.node().name.to_string(),
                Arc::new(FollowedNode { follower: follower.into(), opens_logs }),
            )
        });
        Self {
            nodes: FollowedNodes(Arc::new(nodes.collect())),
            // The analysis reports an invalid pattern.
            shutdown_patterns: RegexSet::new(&system.info().shutdown_patterns).unwrap_or_default(),
            epoch,
            start_ns: None,
            polling: JoinSet::new(),
            clients_cpu: Arc::default(),
            silences: Some(silences),
        }
    }

    /// Polls the nodes until [`Self::collect`], and reports to `exits`. Setup must have ended, or the
    /// logs could be those of an earlier deployment.
    pub(super) async fn start(&mut self, exits: AnnouncedExits) {
        let meter = Arc::clone(&self.clients_cpu);
        let epoch = self.epoch;
        self.polling.spawn(async move {
            loop {
                let sample = cpu::sample_clients();
                meter.lock().await.add(None, sample, epoch.elapsed().as_nanos() as i64);
                sleep(INTERVAL.1).await;
            }
        });
        for node in self.nodes.0.values().cloned() {
            let announcements = Announcements::new(self.shutdown_patterns.clone(), exits.clone());
            node.follower.lock().await.announcements = Some(announcements);
            self.polling.spawn(async move {
                loop {
                    let start = Instant::now();
                    // Faults make nodes unreachable. `collect` reports one that stays so.
                    let _ = node.follower.lock().await.poll().await;
                    sleep((start.elapsed() * PAUSE_FACTOR).clamp(INTERVAL.0, INTERVAL.1)).await;
                    NodeFollower::await_change(&node.follower).await;
                }
            });
        }
    }

    /// Converts an instant to nanoseconds since the start of the run, once that has a clock.
    pub(super) fn time_of(&self, instant: std::time::Instant) -> Option<u64> {
        let since_epoch = self.epoch.elapsed().saturating_sub(instant.elapsed());
        Some((since_epoch.as_nanos() as i64 - self.start_ns?).max(0) as u64)
    }

    /// Takes the clock of the run, in whose time everything is reported.
    pub(super) fn set_clock(&mut self, clock: Clock) {
        self.start_ns = Some(self.epoch.elapsed().as_nanos() as i64 - clock.now() as i64);
    }

    /// Stops polling, reads what is left, and returns everything so far. It may be
    /// called again for what has happened since. A run without a clock starts now.
    pub(super) async fn collect(&mut self) -> Observed {
        self.polling.shutdown().await;
        let collecting = self.nodes.0.iter().map(|(name, node)| async move {
            let mut node = node.follower.lock().await;
            let read = timeout(COLLECT_LIMIT, node.catch_up()).await;
            let read = read.with_context(|| format!("not finished within {COLLECT_LIMIT:?}"));
            let errors = read.flatten().err().map(|error| error.to_string());
            let missing = (errors.into_iter().chain(node.finish()))
                .map(|error| format!("logs of {name} could not be collected: {error}"));
            Vec::from_iter(missing)
        });
        let cpu_waits = self.clients_cpu.lock().await.waits.clone();
        let missing = join_all(collecting).await.concat();
        let mut all = Observed { cpu_waits, missing, ..Observed::default() };
        for (name, node) in &*self.nodes.0 {
            let node = node.follower.lock().await;
            // A node without services has nothing that could starve.
            let cpu_waits = node.cpu.waits.clone().or(node.has_no_services().then(Vec::new));
            all.cpu_waits =
                all.cpu_waits.zip(cpu_waits).map(|(known, more)| [known, more].concat());
            all.machines.insert(name.clone(), node.machine.samples());
            all.logs.extend(node.logs.values().cloned());
            all.deaths.extend(node.all_deaths());
        }
        all.shift(-*self.start_ns.get_or_insert(self.epoch.elapsed().as_nanos() as i64));
        all
    }
}

impl Observed {
    fn shift(&mut self, by_ns: i64) {
        let shift = |span: &mut Span| {
            *span = Span { from_ns: span.from_ns + by_ns, to_ns: span.to_ns + by_ns };
        };
        for log in &mut self.logs {
            let batches = log.batches.iter_mut().map(|batch| &mut batch.written);
            batches.chain(&mut log.truncations).for_each(shift);
        }
        self.cpu_waits.iter_mut().flatten().for_each(|wait| shift(&mut wait.during));
        self.machines.values_mut().flatten().for_each(|sample| shift(&mut sample.during));
        for death in &mut self.deaths {
            shift(&mut death.at);
            death.seen_ns += by_ns;
        }
    }
}

impl FollowedNodes {
    /// Returns a sender that reads the logs before the events that need it. The executor takes a step only
    /// after its invocation has been acknowledged, so delaying the acknowledgement orders the reading first.
    pub(super) fn intercept(self, events: EventSender) -> EventSender {
        let activity = events.activity().clone();
        let intercepting = EventSender::new(move |event| {
            let op = event.op.clone();
            let step =
                FaultEvent::parse(History::from_ops(Header::default(), [&op]).op(Position::FIRST));
            let events = events.clone();
            let nodes = self.clone();
            tokio::spawn(async move {
                if let Some(step) = step.filter(|_| op.kind == OpType::Invoke) {
                    read_before(&step, &nodes).await;
                }
                if let Some(event) = ExperimentEvent::parse(&op)
                    && event.attempt().is_some_and(Attempt::needs_repair)
                {
                    nodes.catch_up().await;
                }
                event.answer(events.record(op).await);
            });
        });
        intercepting.with_activity(activity)
    }
}

/// Reads the logs before a fault that excuses crashes, so that it excuses no earlier line, and
/// before a restart, which may truncate them.
async fn read_before(step: &FaultEvent, FollowedNodes(nodes): &FollowedNodes) {
    let mut reading = Vec::new();
    for name in &step.nodes {
        let Some(node) = nodes.get(name) else { continue };
        let disturbance = step.disturbances.get(name).copied().unwrap_or_default();
        let limit = match step.action {
            FaultAction::Inject if disturbance.excuses_crashes() => INJECT_DELAY_MAX,
            FaultAction::Heal if disturbance.restarts_store() && node.opens_logs => HEAL_DELAY_MAX,
            _ => continue,
        };
        reading.push(node.catch_up(limit));
    }
    join_all(reading).await;
}
