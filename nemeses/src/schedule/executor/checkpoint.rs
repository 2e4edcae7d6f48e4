//! The checkpoint, in which a healed store proves that it has recovered, before anything is restarted.
//!
//! Every service must run, the clients' [probe](ServiceProbe) must pass, and where convergence is promised the
//! replicas must catch up and agree. Each gets twice the recovery time, so that the analysis can tell a store
//! that is stuck from one that a busy machine slows down. A store that fails is repaired and checked again.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_core::plan::Plan;
use deposed_core::recovery::STABLE_READS;
use deposed_core::scenario::{Attempt, Duty, ExperimentEvent, ExperimentPart, Repair, Shortfall};
use deposed_core::{
    EventSender, ProbeReport, Remote, ServiceProbe, StateDetail, Stop, sample_states,
};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::assignment::POLL_INTERVAL;
use super::progress::{BACKOFF_MAX, Comparison, compare_digests};
use super::{Executor, repair, replicas};
use crate::Result;

/// The time limits and the promises of a plan that a checkpoint applies.
pub(super) struct Demands {
    recovery_time: Duration,
    convergence_time: Duration,
    converges: bool,
}

impl Demands {
    pub(super) fn of(plan: &Plan) -> Self {
        Self {
            recovery_time: plan.limits.recovery_time(),
            convergence_time: plan.limits.convergence_time(),
            converges: plan.system.guarantees.convergence,
        }
    }
}

/// Makes the checkpoints of one run.
pub(super) struct Checker<'a> {
    executor: &'a Executor,
    events: EventSender,
    stop: Stop,
    /// Whether the replicas have been seen to differ. No repair ends that, so it is not waited for again.
    have_diverged: bool,
}

impl<'a> Checker<'a> {
    pub(super) const fn new(executor: &'a Executor, events: EventSender, stop: Stop) -> Self {
        Self { executor, events, stop, have_diverged: false }
    }

    /// Makes a checkpoint, and repairs the store as far as necessary. With `needs_tracer`, that includes
    /// restarting the nodes that are still traced. Returns false if the store stays out of service.
    pub(super) async fn check(&mut self, part: ExperimentPart, needs_tracer: bool) -> Result<bool> {
        let outages = self.executor.own_outages.settle().await;
        let mut attempt = self.attempt(part, None).await;
        // The logs are read before a failed attempt is recorded. They may show that the store exited on purpose.
        if attempt.needs_repair() && self.executor.own_outages.settle().await != outages {
            attempt = self.attempt(part, None).await;
        }
        for repair in [Repair::Start, Repair::Operator, Repair::Restart] {
            let mut nodes = self.nodes_for(repair, &attempt);
            if repair == Repair::Restart
                && needs_tracer
                && attempt.has_served
                && !self.stop.is_set()
            {
                nodes.extend(repair::traced_nodes(&self.executor.run).await);
                nodes.sort();
                nodes.dedup();
            }
            if !nodes.is_empty() {
                repair::perform(repair, nodes, &self.executor.run, &self.events, &self.stop)
                    .await?;
                attempt = self.attempt(part, Some(repair)).await;
            }
        }
        self.executor.load.set_disturbed(false);
        Ok(!attempt.needs_repair())
    }

    /// Returns the nodes on which a repair may help after an attempt.
    fn nodes_for(&self, repair: Repair, attempt: &Attempt) -> Vec<String> {
        let run = &self.executor.run;
        let open = attempt.shortfalls.iter().filter(|shortfall| shortfall.needs_repair());
        let duties = Vec::from_iter(open.map(|shortfall| &shortfall.duty));
        let is_down = |node: &String| duties.contains(&&Duty::Run { node: node.clone() });
        let all = replicas(run.cx.cluster.nodes(), &*run.cx.system);
        let mut nodes = match repair {
            Repair::Start => run.cx.node_names().into_iter().filter(is_down).collect(),
            Repair::Operator
                if duties.is_empty() || run.cx.system.recovery_procedure().is_none() =>
            {
                Vec::new()
            }
            Repair::Operator => return all,
            Repair::Restart if duties.iter().any(|duty| duty.node().is_none()) => all,
            Repair::Restart => {
                duties.iter().filter_map(|duty| duty.node()).map(String::from).collect()
            }
        };
        // Another start would only fail as the last one did, and nothing may start a node that is no member.
        let removed = run.shared.removed.nodes();
        nodes.retain(|node| !run.locks.is_given_up(node) && !removed.contains(node));
        nodes.sort();
        nodes.dedup();
        nodes
    }

    /// Makes one attempt and records it.
    async fn attempt(&mut self, part: ExperimentPart, after: Option<Repair>) -> Attempt {
        let start = Instant::now();
        let mut attempt = Attempt {
            after,
            took_ns: 0,
            ended_ns: 0,
            shortfalls: Vec::new(),
            has_served: false,
            has_converged: false,
        };
        let load = &self.executor.load;
        tokio::select! {
            biased;
            () = load.clients_stopped() => {}
            () = self.examine(&mut attempt) => {}
        }
        attempt.took_ns = start.elapsed().as_nanos() as u64;
        let event = ExperimentEvent::Checked { part, attempt: attempt.clone() };
        // The interpreter ends the run itself if it cannot record.
        let _ = self.events.record(event.to_op()).await;
        attempt
    }

    async fn examine(&mut self, attempt: &mut Attempt) {
        let Executor { run, load, demands, .. } = self.executor;
        attempt.shortfalls = self.nodes_down().await;
        if !attempt.shortfalls.is_empty() {
            return;
        }
        // What a declared procedure ends needs no more proof, and neither does what even a restart does not.
        let awaits_operator =
            run.cx.system.recovery_procedure().is_some() && attempt.after != Some(Repair::Operator);
        let is_judged = !awaits_operator && attempt.after != Some(Repair::Restart);
        let limit = demands.recovery_time * if is_judged { 2 } else { 1 };
        let lock_grace = run.cx.system.info().longest_timer.unwrap_or_default();
        let Some(ProbeReport { shortfalls, has_evidence }) =
            load.probe(ServiceProbe::Service { lock_grace }, limit + lock_grace).await
        else {
            return;
        };
        attempt.shortfalls = shortfalls;
        if attempt.needs_repair() {
            return attempt.shortfalls.extend(self.nodes_down().await);
        }
        if demands.converges && !self.have_diverged && self.members().len() > 1 {
            self.compare_replicas(attempt).await;
        }
        attempt.has_served = has_evidence;
    }

    /// Returns a shortfall for each node that lacks a service, once the store's own outages are over.
    async fn nodes_down(&self) -> Vec<Shortfall> {
        let Executor { run, own_outages, .. } = self.executor;
        own_outages.settle().await;
        let removed = &run.shared.removed.nodes();
        let mut asking = Vec::new();
        for remote in run.cx.cluster.remotes() {
            asking.push(async move {
                let node = remote.node().name.to_string();
                let down =
                    |error: String| Some(Shortfall::new(Duty::Run { node: node.clone() }, error));
                if removed.contains(&node) {
                    return down("it is no member of the cluster".into());
                }
                if run.locks.is_given_up(&node) {
                    return down("it did not become ready after its restart".into());
                }
                down(format!("{} has no process", run.exited_service(&node).await?))
            });
        }
        join_all(asking).await.into_iter().flatten().collect()
    }

    fn members(&self) -> Vec<&'a dyn Remote> {
        let cx = &self.executor.run.cx;
        let all = cx.cluster.remotes().iter().map(|remote| &**remote);
        all.filter(|remote| cx.system.is_replica(remote.node())).collect()
    }

    /// Waits under load until the replicas have caught up, and then compares them while writes pause.
    async fn compare_replicas(&mut self, attempt: &mut Attempt) {
        let Executor { run, load, demands, .. } = self.executor;
        attempt.shortfalls.extend(self.laggards().await);
        if attempt.needs_repair() {
            return;
        }
        // Some stores never come to rest at one position. They are then not known to agree.
        let comparing = compare_digests(&run.cx, &self.events, self.members());
        match timeout(run.timing.failover_limit, comparing).await {
            Ok(Comparison::Equal) => attempt.has_converged = true,
            Ok(Comparison::Different) => self.have_diverged = true,
            Ok(Comparison::NoDigests) => {
                let limit = demands.convergence_time + demands.recovery_time;
                let report = load.probe(ServiceProbe::Agreement, limit).await.unwrap_or_default();
                self.have_diverged = !report.shortfalls.is_empty();
                attempt.has_converged = report.has_evidence && !self.have_diverged;
                attempt.shortfalls.extend(report.shortfalls);
            }
            Err(_) => {}
        }
    }

    /// Waits until every replica has the highest position that any had at first. Returns those that stayed at
    /// one position for the recovery time while the others went on. One that moves is merely slow.
    async fn laggards(&self) -> Vec<Shortfall> {
        let Executor { run, demands, .. } = self.executor;
        let Some(probe) = run.cx.system.state_probe() else { return Vec::new() };
        let start = Instant::now();
        let mut target = None;
        let mut behind = BTreeMap::<String, Standstill>::new();
        let mut pause = POLL_INTERVAL;
        loop {
            let states =
                sample_states(probe, self.members(), StateDetail::Position, &self.events).await;
            let highest = states.iter().map(|state| state.position).max();
            target = target.or(highest);
            let mut earlier = std::mem::take(&mut behind);
            for state in states.into_iter().filter(|state| Some(state.position) < target) {
                let unchanged =
                    earlier.remove(&state.node).filter(|before| before.position == state.position);
                let fresh = Standstill {
                    position: state.position,
                    since: Instant::now(),
                    highest,
                    samples: 0,
                };
                behind.entry(state.node).or_insert(unchanged.unwrap_or(fresh)).samples += 1;
            }
            // The positions of an idle store can differ by design.
            let is_idle = highest == target && start.elapsed() > run.timing.failover_limit;
            if behind.is_empty() || is_idle || start.elapsed() >= demands.recovery_time * 2 {
                behind.retain(|_, lag| lag.is_stuck(highest, demands.recovery_time));
                return behind
                    .into_iter()
                    .map(|(node, standstill)| standstill.shortfall(node))
                    .collect();
            }
            sleep(pause).await;
            pause = (pause * 2).min(BACKOFF_MAX);
        }
    }
}

/// The samples in which a replica that is behind gave the same position.
struct Standstill {
    position: u64,
    since: Instant,
    /// The highest position of any replica at the first of them.
    highest: Option<u64>,
    samples: usize,
}

impl Standstill {
    fn is_stuck(&self, highest_now: Option<u64>, limit: Duration) -> bool {
        highest_now > self.highest && self.samples >= STABLE_READS && self.since.elapsed() >= limit
    }

    fn shortfall(self, node: String) -> Shortfall {
        let error = format!("it stayed at position {} while the others went on", self.position);
        Shortfall {
            attempts: self.samples as u64,
            lasted_ns: self.since.elapsed().as_nanos() as u64,
            ..Shortfall::new(Duty::CatchUp { node }, error)
        }
    }
}
