//! The checkpoint, in which a healed store proves that it has recovered, before anything is restarted.
//!
//! Every service must run and be ready, the clients' [inspection](InspectionKind) must pass, and where convergence is
//! promised the replicas must catch up and agree. Each gets twice the recovery time, so that the analysis can tell a
//! store that is stuck from one that a busy machine slows down, and more for as long as it makes progress. A store
//! that fails is repaired and checked again. One that needs its [operator](crate::schedule::operator) is not waited for.
//!
//! Every run ends with one more checkpoint, and with the final reads. Data that cannot be read is treated alike.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_core::plan::Plan;
use deposed_core::recovery::STABLE_READS;
use deposed_core::scenario::{
    Attempt, Duty, ExperimentEvent, ExperimentPart, Load, ReadBackOccasion, Repair, Shortfall,
};
use deposed_core::{
    EventSender, InspectionKind, InspectionReport, Remote, StateDetail, Stop, SystemError,
    WaiverForecast, sample_states,
};
use deposed_history::disturbance::Processes;
use deposed_history::fencing::LogEvent;
use deposed_history::{Disturbance, Op, ReplicaState};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::assignment::POLL_INTERVAL;
use super::progress::{BACKOFF_MAX, Comparison, compare_digests};
use super::{Executor, repair, replicas};
use crate::Result;

/// The recovery times for which a replica may go on catching up.
const CATCH_UP_BOUND: u32 = 20;

/// The time for which a node whose restart was given up is asked whether it has come up since.
const LATE_START_CHECK: Duration = Duration::from_secs(3);

/// The time for which a checkpoint also counts as the last one.
const STILL_CURRENT: Duration = Duration::from_secs(1);

/// The time for which the load runs between a read-back and the next fault, which needs fresh writes to strike.
const RESUMPTION: Duration = Duration::from_secs(2);

/// The time limits and the promises of a plan that a checkpoint applies.
pub(super) struct Demands {
    recovery_time: Duration,
    convergence_time: Duration,
    converges: bool,
    /// Whether the run may restart the store. One without faults has no consent to that.
    may_repair: bool,
    pub(super) forecast: WaiverForecast,
}

impl Demands {
    pub(super) fn of(plan: &Plan, forecast: WaiverForecast) -> Self {
        Self {
            recovery_time: plan.limits.recovery_time(),
            convergence_time: plan.limits.convergence_time(),
            converges: plan.system.guarantees.convergence,
            may_repair: !plan.faults.is_empty(),
            forecast,
        }
    }
}

/// The proof that an attempt asks of the store.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Proof {
    RecoveryFrom(ExperimentPart),
    LastRecovery,
    ReadBack(ReadBackOccasion),
}

/// Makes the checkpoints of one run.
pub(super) struct Checker<'a> {
    executor: &'a Executor,
    events: EventSender,
    stop: Stop,
    /// Whether the replicas have been seen to differ. No repair ends that, so it is not waited for again.
    have_diverged: bool,
    /// Whether a fault has struck after which durability is not promised.
    is_probing: bool,
    /// The latest attempt to see the store recovered, and its end.
    latest: Option<(Attempt, Instant)>,
}

impl<'a> Checker<'a> {
    pub(super) const fn new(executor: &'a Executor, events: EventSender, stop: Stop) -> Self {
        Self { executor, events, stop, have_diverged: false, is_probing: false, latest: None }
    }

    /// Samples the replicas before any fault. A later digest is evidence only if it differs from this one.
    pub(super) async fn sample_first_states(&self) {
        let Some(source) = self.executor.run.cx.system.state_source() else { return };
        // Some stores can tell their state only at rest.
        let _paused = self.events.activity().pause();
        let answers = self.positions().await;
        // The digests of two replicas would pass for a comparison.
        for remote in
            answers.iter().filter_map(|state| self.executor.run.cx.cluster.remote(&state.node))
        {
            if !sample_states(source, vec![&**remote], StateDetail::Digest, &self.events)
                .await
                .is_empty()
            {
                break;
            }
        }
    }

    async fn positions(&self) -> Vec<ReplicaState> {
        let Some(source) = self.executor.run.cx.system.state_source() else { return Vec::new() };
        sample_states(source, self.members(), StateDetail::Position, &self.events).await
    }

    /// Makes a checkpoint, and repairs the store as far as necessary. With `needs_tracer`, that includes
    /// restarting the nodes that are still traced. Returns false if the store stays out of service.
    pub(super) async fn check(&mut self, part: ExperimentPart, needs_tracer: bool) -> Result<bool> {
        let attempt = self.prove(Proof::RecoveryFrom(part), needs_tracer).await?;
        self.executor.load.calm_down();
        if attempt.has_left_store_serving() {
            self.executor.run.operator.reset();
        }
        Ok(!attempt.needs_repair())
    }

    /// Makes the last checkpoint and the final reads. Returns false if those were cut off.
    pub(super) async fn conclude(&mut self) -> Result<bool> {
        let Executor { load, demands, .. } = self.executor;
        let is_known = |(attempt, ended): &(Attempt, Instant)| {
            attempt.needs_repair() || ended.elapsed() < STILL_CURRENT
        };
        if !self.latest.as_ref().is_some_and(is_known) {
            // The inspection then asks for the keys and the locks that the load has used last.
            load.disturb().await;
            self.prove(Proof::LastRecovery, false).await?;
        }
        if !self.stop_load().await {
            return Ok(true);
        }
        // Checkers treat the reads after this marker as final reads.
        self.record(LogEvent::FinalPhase.to_op()).await;
        load.inspect(
            InspectionKind::FinalOperations,
            Some(self.nodes_up()),
            demands.convergence_time,
        )
        .await;
        let proof = Proof::ReadBack(ReadBackOccasion::Final);
        let has_had_repairs =
            self.latest.as_ref().is_some_and(|(attempt, _)| attempt.needs_repair());
        let attempt = if has_had_repairs {
            self.attempt(proof, None).await
        } else {
            self.prove(proof, false).await?
        };
        // With every node down, there was nothing to cut off. The checkpoint says why.
        Ok(attempt.has_served || self.nodes_up().is_empty())
    }

    /// Reads everything back before a fault that may end the promise of durability, so that it excuses no
    /// earlier loss. The load then goes on.
    pub(super) async fn read_back_before_probe(&mut self, occasion: ReadBackOccasion) {
        let load = &self.executor.load;
        if self.is_probing || !self.stop_load().await {
            return;
        }
        self.attempt(Proof::ReadBack(occasion), None).await;
        load.set(Load::Normal, None);
        if occasion == ReadBackOccasion::BeforeExperiment {
            sleep(RESUMPTION).await;
        }
    }

    /// Notes that a fault with this effect has struck.
    pub(super) fn note_strike(&mut self, effect: Disturbance) {
        self.is_probing |= self.executor.demands.forecast.ends_durability(effect);
    }

    /// Waits until no operation is in flight. Returns false if the clients have stopped for good.
    async fn stop_load(&self) -> bool {
        let load = &self.executor.load;
        load.set(Load::Idle, None);
        tokio::select! {
            biased;
            () = load.clients_stopped() => false,
            () = load.drained() => true,
        }
    }

    /// Makes an attempt, and another after each repair that may help. Returns the last.
    async fn prove(&mut self, proof: Proof, needs_tracer: bool) -> Result<Attempt> {
        let Executor { run, own_outages, demands, .. } = self.executor;
        let outages = own_outages.settle().await;
        let mut attempt = self.attempt(proof, None).await;
        // The logs are read before a failed attempt is recorded. They may show that the store exited on purpose.
        if attempt.needs_repair() && own_outages.settle().await != outages {
            attempt = self.attempt(proof, None).await;
        }
        // A restart of most nodes can itself leave the store in need of its operator.
        for repair in [Repair::Start, Repair::Operator, Repair::Restart, Repair::Operator] {
            let mut nodes = self.nodes_for(repair, &attempt);
            if repair == Repair::Restart
                && needs_tracer
                && attempt.has_served
                && !self.stop.is_set()
            {
                nodes.extend(repair::traced_nodes(run).await);
                nodes.sort();
                nodes.dedup();
            }
            if repair == Repair::Restart && !nodes.is_empty() {
                nodes = repair::restartable(nodes, run).await;
            }
            if nodes.is_empty() || !demands.may_repair || attempt.after == Some(repair) {
                continue;
            }
            let effect = Processes::Stopped.into();
            if !matches!(proof, Proof::ReadBack(_)) && demands.forecast.may_end_durability(effect) {
                self.read_back_before_probe(ReadBackOccasion::BeforeRepair).await;
            }
            if repair == Repair::Operator && self.serves(proof, &attempt).await {
                // It may have come back since the attempt.
                if refuses_all_writes(&attempt) {
                    attempt = self.attempt(proof, None).await;
                }
                continue;
            }
            repair::perform(repair, nodes, run, &self.events, &self.stop).await?;
            self.note_strike(effect);
            attempt = self.attempt(proof, Some(repair)).await;
        }
        Ok(attempt)
    }

    /// Returns whether the store serves in spite of a failed attempt. Its procedure could then found a second cluster.
    async fn serves(&self, proof: Proof, attempt: &Attempt) -> bool {
        let Executor { run, load, demands, .. } = self.executor;
        // Nothing may be written between the final reads. It has passed the last checkpoint, so only a repair can have stopped it.
        if matches!(proof, Proof::ReadBack(_)) {
            return self.members().iter().any(|member| !run.locks.is_given_up(&member.node().name));
        }
        let is_current =
            self.latest.as_ref().is_some_and(|(_, ended)| ended.elapsed() < STILL_CURRENT);
        // One shard can lose its majority while the others take writes.
        let lacks_shard = run.operator.is_due()
            && attempt.shortfalls.iter().any(|read| {
                read.duty == Duty::Read { node: None } && !read.has_ended && !read.has_timeouts
            });
        if lacks_shard || is_current && refuses_all_writes(attempt) {
            return false;
        }
        load.set(Load::Normal, None);
        tokio::select! {
            biased;
            () = load.clients_stopped() => true,
            serves = run.operator.sees_service(self.events.activity(), demands.recovery_time) => serves,
        }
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
    async fn attempt(&mut self, proof: Proof, after: Option<Repair>) -> Attempt {
        let start = Instant::now();
        let mut attempt = Attempt { after, ..Attempt::default() };
        let load = &self.executor.load;
        let examination = async {
            match proof {
                Proof::ReadBack(occasion) => self.read_back(occasion, &mut attempt).await,
                _ => self.examine_until_operator(&mut attempt).await,
            }
        };
        tokio::select! {
            biased;
            () = load.clients_stopped() => {}
            () = examination => {}
        }
        attempt.took_ns = start.elapsed().as_nanos() as u64;
        let event = match (proof, attempt.clone()) {
            (Proof::RecoveryFrom(part), attempt) => ExperimentEvent::Checked { part, attempt },
            (Proof::LastRecovery, attempt) => ExperimentEvent::CheckedLast { attempt },
            (Proof::ReadBack(_), attempt) => ExperimentEvent::ReadBackEnded { attempt },
        };
        self.record(event.to_op()).await;
        if !matches!(proof, Proof::ReadBack(_)) {
            self.latest = Some((attempt.clone(), Instant::now()));
        }
        attempt
    }

    async fn record(&self, op: Op) {
        // The interpreter ends the run itself if it cannot record.
        let _ = self.events.record(op).await;
    }

    async fn read_back(&self, occasion: ReadBackOccasion, attempt: &mut Attempt) {
        let Executor { load, demands, .. } = self.executor;
        self.record(ExperimentEvent::ReadBackBegan { occasion }.to_op()).await;
        let report = load
            .inspect(InspectionKind::ReadBack, Some(self.nodes_up()), demands.convergence_time)
            .await;
        let InspectionReport { shortfalls, has_evidence, .. } = report.unwrap_or_default();
        (attempt.shortfalls, attempt.has_served) = (shortfalls, has_evidence);
    }

    /// Returns the nodes that the latest attempt did not find down, so that nobody waits for the others again.
    /// If that leaves none although the store serves, returns those whose restart was given up.
    fn nodes_up(&self) -> Vec<String> {
        let run = &self.executor.run;
        let mut nodes = run.cx.node_names();
        let Some((attempt, ended)) = &self.latest else { return nodes };
        for shortfall in &attempt.shortfalls {
            if let Duty::Run { node } | Duty::Ready { node } = &shortfall.duty {
                nodes.retain(|other| other != node);
            }
        }
        // A node that waits for its dead peers is given up, but may serve all the same.
        let lately = (*ended - STILL_CURRENT).into_std();
        if nodes.is_empty() && self.events.activity().has_served_write_since(lately) {
            nodes = run.cx.node_names();
            nodes.retain(|node| run.locks.is_given_up(node));
        }
        nodes
    }

    /// Examines the store, but only until it needs its operator.
    async fn examine_until_operator(&mut self, attempt: &mut Attempt) {
        let Executor { run, load, demands, .. } = self.executor;
        let activity = &self.events.activity().clone();
        let examination = async {
            if run.operator.has_ended_wait() {
                // If the store comes back after all, its nodes get their time to join. The duties find any that fails.
                load.set(Load::Normal, None);
                let _ = run.cx.system.all_joined(&run.cx.cluster).await;
            } else if run.operator.is_due() && load.order().load == Load::Normal {
                // The inspection would hold back the writes that show an outage, for as long as its reads fail.
                let _ =
                    timeout(demands.recovery_time * 2, activity.writes_through(None, &[], 1)).await;
            }
            self.examine(attempt).await;
        };
        let outage = tokio::select! {
            biased;
            () = examination => return,
            outage = run.operator.until_needed(&run.locks, activity) => outage,
        };
        load.set(Load::Normal, None);
        attempt.shortfalls.push(outage);
    }

    async fn examine(&mut self, attempt: &mut Attempt) {
        let Executor { run, demands, .. } = self.executor;
        run.await_orchestrator().await;
        attempt.shortfalls = self.nodes_down().await;
        if !attempt.shortfalls.is_empty() {
            return;
        }
        // The attempt after a restart only tells whether the run can go on.
        let is_judged = attempt.after != Some(Repair::Restart);
        let limit = demands.recovery_time * if is_judged { 2 } else { 1 };
        let Some(InspectionReport { shortfalls, unasked, has_evidence }) =
            self.inspect_service(limit).await
        else {
            return;
        };
        (attempt.shortfalls, attempt.unasked) = (shortfalls, unasked);
        if !is_decided(attempt) {
            let waits =
                run.cx.cluster.remotes().iter().map(|remote| self.unreadiness(&**remote, limit));
            attempt.shortfalls.extend(join_all(waits).await.into_iter().flatten());
        }
        if !is_decided(attempt) {
            attempt.shortfalls.extend(self.silent_replicas().await);
        }
        if is_decided(attempt) {
            return attempt.shortfalls.extend(self.nodes_down().await);
        }
        if demands.converges && !self.have_diverged && self.members().len() > 1 {
            self.compare_replicas(attempt).await;
        }
        attempt.has_served = has_evidence;
    }

    /// Inspects whether the store serves. The clients of a Kubernetes Service cannot be those of a standby, so if
    /// some are refused, it asks again within the recovery time: their host may still have the old route.
    async fn inspect_service(&self, limit: Duration) -> Option<InspectionReport> {
        let Executor { run, load, demands, .. } = self.executor;
        let info = run.cx.system.info();
        let lock_grace = info.longest_timer.unwrap_or_default();
        let is_routed = info.containers.as_ref().is_some_and(|store| store.service.is_some());
        let start = Instant::now();
        loop {
            let kind = InspectionKind::Service { lock_grace };
            let report = load.inspect(kind, None, limit + lock_grace).await?;
            let is_open = report.shortfalls.is_empty()
                && report.unasked.iter().any(|duty| duty.node().is_some());
            if !is_routed || !is_open || start.elapsed() >= demands.recovery_time {
                return Some(report);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until a node passes its readiness checks, and returns the shortfall if it does not within `limit`.
    /// That time begins anew whenever its position advances, since a node may be unready while it catches up.
    async fn unreadiness(&self, remote: &dyn Remote, limit: Duration) -> Option<Shortfall> {
        let Executor { run, demands, .. } = self.executor;
        let start = Instant::now();
        let mut progressed_at = start;
        let mut reached = None;
        let node = remote.node().name.to_string();
        loop {
            // A node that cannot be asked is a failure of deposed's, which the runner reports.
            let Err(SystemError::NotReady { reason, .. }) = run.cx.system.ready(remote).await
            else {
                return None;
            };
            let position = self.position_of(remote).await;
            if position > reached {
                (reached, progressed_at) = (position, Instant::now());
            }
            let is_late = progressed_at.elapsed() >= limit
                || start.elapsed() >= demands.recovery_time * CATCH_UP_BOUND;
            if is_late || run.exited_service(&node).await.is_some() {
                let lasted_ns = start.elapsed().as_nanos() as u64;
                return Some(Shortfall {
                    lasted_ns,
                    ..Shortfall::new(Duty::Ready { node }, reason)
                });
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn position_of(&self, remote: &dyn Remote) -> Option<u64> {
        let system = &self.executor.run.cx.system;
        let source = system.state_source().filter(|_| system.is_replica(remote.node()))?;
        let states = sample_states(source, vec![remote], StateDetail::Position, &self.events).await;
        states.first().map(|state| state.position)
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
                    let is_ready = timeout(LATE_START_CHECK, run.cx.system.ready(&**remote)).await;
                    if !matches!(is_ready, Ok(Ok(()))) {
                        return down("it did not become ready after its restart".into());
                    }
                    run.locks.note_restart(&node, true);
                }
                down(format!("{} has died", run.exited_service(&node).await?))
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
        if is_decided(attempt) {
            return;
        }
        // Some stores never come to rest at one position. They are then not known to agree.
        let comparing = compare_digests(&run.cx, &self.events, self.members());
        match timeout(run.timing.failover_limit, comparing).await {
            Ok(Comparison::Equal) => attempt.has_converged = true,
            Ok(Comparison::Different) => self.have_diverged = true,
            Ok(Comparison::NoDigests) => {
                let limit = demands.convergence_time + demands.recovery_time;
                let report =
                    load.inspect(InspectionKind::Agreement, None, limit).await.unwrap_or_default();
                self.have_diverged = !report.shortfalls.is_empty();
                attempt.has_converged = report.has_evidence && !self.have_diverged;
                attempt.shortfalls.extend(report.shortfalls);
            }
            Err(_) => {}
        }
    }

    /// Waits until every replica that has given a position does so again. Returns those that do not.
    async fn silent_replicas(&self) -> Vec<Shortfall> {
        let start = Instant::now();
        let mut silent = self.events.activity().nodes_with_position();
        silent.retain(|node| self.members().iter().any(|member| *member.node().name == **node));
        let mut attempts = 0;
        let mut paused_writes = None;
        let mut pause = POLL_INTERVAL;
        loop {
            for state in self.positions().await {
                silent.remove(&state.node);
            }
            attempts += 1;
            if silent.is_empty() || start.elapsed() >= self.executor.demands.recovery_time * 2 {
                break;
            }
            // Some stores can tell a position only at rest.
            paused_writes.get_or_insert_with(|| self.events.activity().pause());
            sleep(pause).await;
            pause = (pause * 2).min(BACKOFF_MAX);
        }
        let shortfall = |node| Shortfall {
            attempts,
            lasted_ns: start.elapsed().as_nanos() as u64,
            ..Shortfall::new(
                Duty::GivePosition { node },
                "the `position` under [state] has no answer",
            )
        };
        silent.into_iter().map(shortfall).collect()
    }

    /// Waits until every replica has the highest position that any had at first. Returns those that stayed at
    /// one position for the recovery time while the others went on. One that moves is awaited.
    async fn laggards(&self) -> Vec<Shortfall> {
        let Executor { run, demands, .. } = self.executor;
        let start = Instant::now();
        let mut progressed_at = start;
        let mut target = None;
        let mut behind = BTreeMap::<String, Standstill>::new();
        let mut pause = POLL_INTERVAL;
        loop {
            let states = self.positions().await;
            let highest = states.iter().map(|state| state.position).max();
            target = target.or(highest);
            let mut earlier = std::mem::take(&mut behind);
            for state in states.into_iter().filter(|state| Some(state.position) < target) {
                let before = earlier.remove(&state.node);
                if before.as_ref().is_some_and(|before| before.position < state.position) {
                    progressed_at = Instant::now();
                }
                let unchanged = before.filter(|before| before.position == state.position);
                let fresh = Standstill {
                    position: state.position,
                    since: Instant::now(),
                    highest,
                    samples: 0,
                };
                behind.entry(state.node).or_insert(unchanged.unwrap_or(fresh)).samples += 1;
            }
            // The positions of an idle store can differ by design.
            let is_idle = highest == target && progressed_at.elapsed() > run.timing.failover_limit;
            let is_late = progressed_at.elapsed() >= demands.recovery_time * 2
                || start.elapsed() >= demands.recovery_time * CATCH_UP_BOUND;
            if behind.is_empty() || is_idle || is_late {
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

/// Returns whether an attempt has failed so that the further duties would add nothing. Idle consumers may have an
/// excuse, which must hide nothing else.
fn is_decided(attempt: &Attempt) -> bool {
    let mut open = attempt.shortfalls.iter().filter(|shortfall| shortfall.needs_repair());
    open.any(|shortfall| !matches!(shortfall.duty, Duty::Deliver { .. }))
}

fn refuses_all_writes(attempt: &Attempt) -> bool {
    let mut open = attempt.shortfalls.iter().filter(|shortfall| shortfall.needs_repair());
    open.any(|shortfall| shortfall.duty == Duty::Write { node: None, workload: None })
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
