//! The phases of a run, and the cleanup that follows them however they end.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use deposed_agent::claim::KeepStore;
use deposed_analysis::Ending;
use deposed_checkers::{Anomaly, Verdict};
use deposed_core::plan::Plan;
use deposed_core::{
    ClientFactory, Cluster, FaultContext, FaultError, Generators, MixedWorkload, SystemError,
    WorkloadOptions,
};
use deposed_history::{Header, LogEvent, Part};
use deposed_nemeses::{Executor, FirstStart, OwnOutages, heal_all, heal_faults, release_nodes};
use deposed_report::{Line, counted};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use super::clients::{StartedClients, ThreadClients};
use super::deployment::{Deployment, all, connect, on_each};
use super::follower::{FollowedNodes, Follower, Observed};
use super::machines::Machines;
use super::result::RunResult;
use super::shutdown::{self, CheckedRun};
use super::{audit_logs, evidence, first_start, monitor};
use crate::Failure;
use crate::analysis::online;
use crate::cluster::claim::{Claim, claimant};
use crate::cluster::inventory::{ClockOwner, NodeSpec};
use crate::event::{Event, Events};
use crate::interpreter::{
    self, Ended, ExecutorEnd, ExecutorResult, Recorder, RunSpec, Task, WorkloadSummary,
};
use crate::interrupt::{Interrupt, InterruptLevel};
use crate::panic::catch_async_panic;
use crate::plan::{Keep, Test, remember_files};
use crate::run_dir::{RunDir, RunRecord, RunStatus, SystemFiles};
use deposed_analysis::FAIL_FAST;

/// Runs a test on `nodes`, records it in `dir`, checks it and cleans up.
///
/// If somebody else claims one of the nodes meanwhile, this raises `interrupt`, and the run fails. Only
/// the part before that is judged.
pub async fn run(
    test: &Test,
    nodes: &[NodeSpec],
    dir: &RunDir,
    events: &Events,
    interrupt: &Interrupt,
) -> RunResult {
    let listener = events.clone();
    let redactor = test.redactor.clone();
    let events = &Events::new(move |event| match event {
        Event::Warned { warning } => {
            listener.emit(Event::Warned { warning: redactor.text(&warning) })
        }
        event => listener.emit(event),
    });
    let attempt = async {
        let _dir_lock = dir.lock()?;
        dir.write_json("plan.json", &test.plan)?;
        SystemFiles::keep(dir, &test.plan, &*test.system, &test.redactor)?;
        events.emit(Event::Planned {
            plan: Box::new(test.plan.clone()),
            dir: dir.path().display().to_string(),
        });
        let connecting = connect_all(nodes, &test.plan, events);
        let cluster = until(interrupt, InterruptLevel::Stop, connecting).await??;
        let purpose = format!("the run {} of {}", test.plan.id, test.plan.system.name);
        let claim =
            Claim::take(&cluster, claimant(purpose, Some(test.plan.limits.time)), false).await;
        let claim = claim.map_err(infrastructure)?;
        let deployment = match Deployment::new(test, nodes, &claim) {
            Ok(deployment) => deployment,
            Err(failure) => {
                claim.release().await;
                return Err(failure.into());
            }
        };
        let members = deployment.cluster.clone();
        let is_complete = &AtomicBool::new(false);
        let mut runner = Runner {
            test,
            nodes,
            dir,
            events,
            interrupt,
            claim: &claim,
            is_complete,
            follower: Follower::new(&deployment, dir, &test.redactor),
            machines: Machines::watch(nodes),
            deployment,
            checked: None,
            record: RunRecord::default(),
            pending: Pending::default(),
            unsupported: false,
            violated: Arc::default(),
            early_recorder: None,
            first_start_victim: None,
        };
        let result = tokio::select! {
            result = runner.run() => result,
            never = stop_at_loss(&claim, is_complete, interrupt) => match never {},
            never = stop_at_stray_member(&members, is_complete, interrupt) => match never {},
        };
        drop(runner);
        claim.release().await;
        Ok(result)
    };
    let mut result =
        attempt.await.unwrap_or_else(|ending| RunResult { ending, ..RunResult::default() });
    result.ending = redacted(test, result.ending);
    // What the client has written beside itself, such as a log, needs no consent in a replay.
    remember_files(test);
    let is_clean = || dir.results().is_ok_and(|results| results.findings.is_empty());
    if SystemFiles::of(dir).is_some() && is_clean() {
        SystemFiles::discard(dir);
    }
    if result.verdict.is_none() {
        let recorded = dir.history().is_file();
        // These writes are best effort: a full disk may be the reason for getting here.
        if dir.record().is_err() {
            let _ = dir
                .write_record(&RunRecord { ending: result.ending.clone(), ..RunRecord::default() });
        }
        let _ = dir.set_status(if recorded { RunStatus::Recorded } else { RunStatus::Crashed });
        let advice =
            format!("the history; to check it: deposed check {}", dir.handle(&test.plan.id));
        result.summary.extend(recorded.then(|| Line::new("kept", advice, None)));
    }
    result
}

/// Ends a run as soon as it has lost its claim, unless its record is complete by then.
async fn stop_at_loss(
    claim: &Claim,
    is_complete: &AtomicBool,
    interrupt: &Interrupt,
) -> Infallible {
    claim.lost().await;
    if !is_complete.load(Ordering::Relaxed) {
        while interrupt.raise("the loss of its claim") < InterruptLevel::HealOnly {}
    }
    std::future::pending().await
}

/// Likewise ends a run when a member is on a host that the inventory lacks. It would be taken for dead.
async fn stop_at_stray_member(
    members: &Cluster,
    is_complete: &AtomicBool,
    interrupt: &Interrupt,
) -> Infallible {
    if let Some(orchestrator) = members.orchestrator() {
        let _ = orchestrator.stray_member().wait_for(Option::is_some).await;
        if !is_complete.load(Ordering::Relaxed) {
            while interrupt.raise("a member on an unknown host") < InterruptLevel::HealOnly {}
        }
    }
    std::future::pending().await
}

/// Connects to those of `nodes` that the plan uses, which may be fewer than all.
async fn connect_all(nodes: &[NodeSpec], plan: &Plan, events: &Events) -> Result<Cluster, Failure> {
    let done = events.step("connect");
    let mut used = nodes.to_vec();
    used.retain(|spec| plan.cluster.machines().iter().any(|node| node.name == spec.node.name));
    let cluster = connect(&used, events).await?;
    done(&cluster.nodes().map(|node| &*node.name).collect::<Vec<_>>().join(" "));
    Ok(cluster)
}

/// The steps that are still due if the run ends now.
#[derive(Default)]
struct Pending {
    heal: bool,
    collect: bool,
    teardown: bool,
    release: bool,
}

/// The state of a run on a connected cluster.
struct Runner<'a> {
    test: &'a Test,
    nodes: &'a [NodeSpec],
    dir: &'a RunDir,
    events: &'a Events,
    interrupt: &'a Interrupt,
    claim: &'a Claim,
    /// Whether everything has been recorded, so that a loss of the claim no longer matters.
    is_complete: &'a AtomicBool,
    deployment: Deployment,
    follower: Follower,
    machines: Machines,
    /// The run, once it has been checked.
    checked: Option<CheckedRun>,
    record: RunRecord,
    pending: Pending,
    unsupported: bool,
    /// Whether the online checker has found a violation.
    violated: Arc<AtomicBool>,
    /// The history, if it was begun during the setup.
    early_recorder: Option<Recorder>,
    /// The node that a fault struck in its first start.
    first_start_victim: Option<String>,
}

/// The faults and clients of a run that has passed the preflight.
struct Prepared {
    executor: Executor,
    clients: Arc<dyn ClientFactory>,
    /// The time that a client takes to start, once that has been measured.
    start_time: Duration,
    /// The number of groups that the store's primaries name, once it is set up.
    groups: usize,
}

impl Runner<'_> {
    async fn run(&mut self) -> RunResult {
        let result = catch_async_panic(self.phases())
            .await
            .unwrap_or_else(|reason| Err(Ending::Bug { reason }));
        let mut result =
            result.unwrap_or_else(|ending| RunResult { ending, ..RunResult::default() });
        if let Some(orchestrator) = self.deployment.cluster.orchestrator()
            && let Some(stray) = orchestrator.stray_member().borrow().as_ref()
            && result.verdict.is_none()
        {
            result.ending = infrastructure(stray);
        }
        if self.claim.loss().is_none() {
            self.clean_up(&mut result).await;
        }
        if !self.is_complete.load(Ordering::Relaxed)
            && let Err(loss) = self.claim.ensure_held()
        {
            return self.without_claim(&loss).await;
        }
        if let Some(loss) = self.claim.loss() {
            self.events.warn(format!("{loss}, who now has to clean up after this run"));
        } else if self.pending.release {
            release_nodes(&self.deployment.cluster).await;
        }
        RunResult { unsupported: self.unsupported, ..result }
    }

    async fn phases(&mut self) -> Result<RunResult, Ending> {
        let interrupt = self.interrupt;
        let mut prepared = until(interrupt, InterruptLevel::Stop, self.preflight()).await??;
        let ready = until(interrupt, InterruptLevel::Stop, self.set_up(&mut prepared)).await?;
        if let Err(failure) = ready {
            return self.check_failed_setup(failure).await;
        }
        self.run_workload(prepared).await?;
        self.claim.loss().map_or(Ok(()), |loss| Err(infrastructure(loss)))?;
        self.heal().await;
        self.collect().await;
        until(interrupt, InterruptLevel::HealOnly, self.analyze()).await?
    }

    async fn clean_up(&mut self, result: &mut RunResult) {
        if self.pending.heal {
            self.heal().await;
        }
        if self.pending.collect {
            self.collect().await;
        }
        if !self.pending.teardown {
            return;
        }
        if result.verdict == Some(Verdict::Invalid) {
            self.keep_evidence().await;
        }
        // This comes before the stacks, because a dump can end the process.
        if self.is_kept(result) {
            return self.keep_store("as it is").await;
        }
        if result.verdict != Some(Verdict::Valid) {
            self.keep_stacks(result).await;
        }
        if let Some(run) = self.checked.take() {
            let stop = shutdown::shut_down(&self.deployment, &mut self.follower, &run, self.events);
            if let Some(Some(again)) = self.interrupt.unless(InterruptLevel::HealOnly, stop).await {
                *result = again;
            }
        }
        // The violation may be a crash during that stop.
        if self.is_kept(result) {
            return self.keep_store("after it was stopped").await;
        }
        let done = self.events.step("teardown");
        match self.deployment.tear_down().await {
            Ok(()) => done(""),
            Err(error) if result.ending == Ending::Normal => {
                result.ending = infrastructure(format!("teardown failed: {error}"))
            }
            Err(error) => self.events.warn(format!("teardown failed: {error}")),
        }
    }

    /// Returns whether the store stays on the nodes after a run with this result.
    fn is_kept(&self, result: &RunResult) -> bool {
        match self.test.keep {
            Keep::Never => false,
            Keep::OnViolation => result.verdict == Some(Verdict::Invalid),
            Keep::Always => true,
        }
    }

    /// Leaves the store on the nodes, and claims them for it.
    async fn keep_store(&self, state: &str) {
        let name = self.deployment.system.name();
        let time = self.test.keep_for;
        let keep =
            || KeepStore { system: name.into(), who: self.claim.claimant().who.clone(), time };
        let kept =
            all(on_each(self.claim.cluster(), |remote| remote.ask(keep())).await.into_values());
        self.events.warn(match kept {
            Ok(_) => format!(
                "--keep: {name} was left on the nodes {state}, and claims them for {}; your next run of {name} \
                 there, or your `deposed heal`, removes it",
                humantime::format_duration(time)
            ),
            Err(error) => format!("--keep: {name} was left on the nodes {state}, but is not protected: {error}"),
        });
    }

    /// Makes every check that can refuse the run. Only deposed's own files and rules are touched, except that a
    /// store in containers has to be up before its faults can be prepared.
    async fn preflight(&mut self) -> Result<Prepared, Ending> {
        let mut done = self.events.step("preflight");
        let (Deployment { cluster, system }, plan) = (&self.deployment, &self.test.plan);
        // A fault left by an earlier run would be blamed on the store.
        all(heal_all(cluster).await.into_values())?;
        let exposure = self.test.exposure_warning(self.nodes);
        exposure.into_iter().for_each(|warning| self.events.warn(warning));
        self.deployment.preflight(self.events).await?;
        if cluster.orchestrator().is_some() {
            done("");
            done = self.events.step(if system.info().attached { "attach" } else { "up" });
            self.pending.teardown = true;
            self.deployment.bring_up(self.events).await?;
        }
        // A member shares its host's clock, even if it has that host's name.
        let owns_clock =
            |spec: &&NodeSpec| spec.clock == ClockOwner::Own && cluster.orchestrator().is_none();
        let own_clocks = self.nodes.iter().filter(owns_clock);
        let context = FaultContext {
            cluster: cluster.clone(),
            system: Arc::clone(system),
            own_clocks: own_clocks.map(|spec| spec.node.name.to_string()).collect(),
            has_clients_on_nodes: plan.load.on_nodes,
        };
        self.pending.release = true;
        let executor = self.test.registry.nemeses.executor(plan, &context).await;
        self.unsupported = matches!(executor, Err(FaultError::Unsupported(_)));
        let executor = executor.map_err(infrastructure)?;
        let clients: Arc<dyn ClientFactory> = if plan.load.on_nodes {
            system.clients_on_nodes(cluster).await.map_err(infrastructure)?.into()
        } else {
            Arc::new(self.deployment.clone())
        };
        done("");
        Ok(Prepared {
            executor,
            clients: self.claim.guard(clients),
            start_time: Duration::ZERO,
            groups: 0,
        })
    }

    /// Starts the system, and verifies that clients work before any fault is injected.
    async fn set_up(&mut self, prepared: &mut Prepared) -> Result<(), Ending> {
        let done = self.events.step("setup");
        (self.pending.collect, self.pending.teardown) = (true, true);
        if prepared.executor.interrupts_first_start() {
            self.deploy_under_fault(&mut prepared.executor).await?;
        } else {
            self.deployment.setup(self.events).await?;
        }
        let mut environment = self.deployment.environment().await;
        for version in [&mut environment.system_version, &mut environment.upgrade_version] {
            *version = version.take().map(|version| self.test.redactor.text(&version));
        }
        self.follower.start(prepared.executor.own_outages().exits()).await;
        let plan = Plan { environment: Some(environment), ..self.test.plan.clone() };
        self.dir.write_json("plan.json", &plan)?;
        let concurrency = plan.load.concurrency;
        let isolated = self.generators(0).isolated_threads;
        let factory = Arc::new(ThreadClients {
            factory: Arc::clone(&prepared.clients),
            concurrency,
            isolated,
        });
        let nodes = self.deployment.client_nodes();
        // Where workloads take turns, the clients of each start with its turn.
        let takes_turns =
            plan.faults.scenario.as_ref().is_some_and(|scenario| scenario.selects_workloads());
        let threads = if takes_turns {
            factory.first_threads(nodes.len())
        } else {
            (0..concurrency).collect()
        };
        let clients = StartedClients::start(factory, &nodes, threads).await;
        let clients = clients.map_err(|reason| Ending::Client { reason })?;
        let slow_start = clients.slow_start(&*self.deployment.system, &nodes[0]);
        slow_start.into_iter().for_each(|warning| self.events.warn(warning));
        (prepared.start_time, prepared.clients) = (clients.start_time, Arc::new(clients));
        // Only a broken query fails here. A store may elect its first leader when clients arrive.
        if let Some(primaries) = self.deployment.system.primaries() {
            let groups = primaries.count_groups(&self.deployment.cluster).await;
            prepared.groups = groups.map_err(infrastructure)?;
        }
        let measured = prepared.executor.baseline().await;
        self.unsupported = matches!(measured, Err(FaultError::Unsupported(_)));
        measured.map_err(infrastructure)?;
        for (fault, why) in prepared.executor.unsupported() {
            self.record.unsupported.insert(fault.clone(), self.test.redactor.text(why));
        }
        let version =
            plan.system_version().map_or_else(String::new, |version| format!(" {version}"));
        done(&format!(
            "{}{version} on {}, ready",
            plan.system.name,
            counted(plan.cluster.nodes.len() as u64, "node")
        ));
        Ok(())
    }

    /// Sets the system up while `executor` injects a fault into its first start.
    async fn deploy_under_fault(&mut self, executor: &mut Executor) -> Result<(), Ending> {
        let Deployment { cluster, system } = self.deployment.clone();
        self.deployment.install(self.events).await?;
        system.prepare_nodes(&cluster).await.map_err(infrastructure)?;
        let recorder = self.recorder()?;
        self.pending.heal = true;
        let started =
            first_start::start_recorded(executor, self.early_recorder.insert(recorder)).await;
        let FirstStart { victim, result } = started.map_err(infrastructure)?;
        if let Err(error @ SystemError::NotReady { node, .. }) = &result
            && victim.as_ref() == Some(node)
        {
            let reason = self.test.redactor.text(&error.to_string());
            self.record.not_recovered.insert(node.clone(), reason);
        }
        self.first_start_victim = victim;
        result.map_err(infrastructure)?;
        system.initialize(&cluster).await.map_err(infrastructure)?;
        system.all_joined(&cluster).await.map_err(infrastructure)
    }

    /// Turns a failed setup into a finding if the store crashed. An exit at the first start does not
    /// count by itself, since a wrong flag looks the same. One in the restart after a fault does.
    async fn check_failed_setup(&mut self, failure: Ending) -> Result<RunResult, Ending> {
        self.collect().await;
        let victim = self.first_start_victim.take();
        let is_victim = |node| victim.as_ref() == Some(&node);
        self.record
            .deaths
            .retain(|death| shutdown::is_program_error(death) || is_victim(death.node.clone()));
        if let Some(victim) = victim
            && let Ending::Infrastructure { reason } | Ending::Client { reason } = &failure
        {
            self.missing(format!(
                "the setup failed after a fault in the first start of {victim}: {reason}"
            ));
            self.record.ending = Ending::Normal;
        } else if shutdown::adds_crash(self.test, self.dir, &RunRecord::default(), &self.record) {
            self.record.ending = Ending::CrashedInSetup;
        } else {
            return Err(failure);
        }
        self.record.events = self.recorder()?.events();
        until(self.interrupt, InterruptLevel::HealOnly, self.analyze()).await?
    }

    fn generators(&self, groups: usize) -> Generators {
        let Test { plan, workload, .. } = self.test;
        workload.generators(&WorkloadOptions {
            concurrency: plan.load.concurrency,
            nodes: self.deployment.client_nodes().len(),
            limits: plan.limits,
            values: plan.workload.options.clone(),
            first_number: 0,
            supports: self.test.system.supports().clone(),
            groups,
        })
    }

    /// Runs clients and faults, the last checkpoint and the final reads.
    async fn run_workload(
        &mut self,
        Prepared { executor, clients, start_time, groups }: Prepared,
    ) -> Result<(), Ending> {
        let plan = &self.test.plan;
        let nodes = self.deployment.client_nodes();
        let concurrency = plan.load.concurrency;
        let generators = self.generators(groups);
        let controls = self.deployment.cluster.remotes().iter().filter_map(|r| r.machine_control());
        let boot_time = controls.map(|control| control.boot_timeout()).max().unwrap_or_default();
        // A wait for readiness that is cut short would blame the harness for a node that stays down.
        let services = plan.cluster.nodes.iter().flat_map(|node| self.test.system.services(node));
        let ready_time: Duration =
            services.map(|service| service.start_timeout() + service.back_off_allowance()).sum();
        let silences = self.follower.silences.take().expect("a run has one workload");
        let deployment = self.deployment.clone();
        let limits = plan.limits;
        let own_outages = executor.own_outages();
        let monitor: Task<()> = Box::new(move |events, stop| {
            Box::pin(monitor::run(deployment, limits, silences, own_outages, events, stop))
        });
        // Two checkpoints and the final reads may each fail, and be made again after each kind of repair.
        let checkpoint_time = (limits.recovery_time() * 2 + limits.convergence_time() + ready_time)
            * 12
            + RunSpec::INSPECTION_LIMIT;
        let spec = RunSpec {
            generators,
            control: executor.load_control(),
            parts: self.parts(),
            monitor: Some(monitor),
            clients,
            nodes,
            concurrency,
            rate: plan.load.rate,
            op_timeout: plan.limits.op_timeout,
            patience: plan.limits.patience,
            start_limit: RunSpec::START_LIMIT,
            start_time,
            time_limit: plan.limits.time,
            heal_limit: RunSpec::HEAL_LIMIT + boot_time + checkpoint_time,
            recovery_time: limits.recovery_time(),
            convergence_time: limits.convergence_time(),
            cut_short: Arc::clone(&self.violated),
            seed: plan.seed,
        };
        let (sender, mut unready) = oneshot::channel();
        let executor = self.executor_task(executor, sender);
        let events = self.events.clone();
        let sink = Box::new(move |run| events.emit(Event::Run { run }));
        self.pending.heal = true;
        let recorder = self.recorder()?;
        let outcome =
            interpreter::run(spec, Some(executor), recorder, sink, self.interrupt.clone()).await;

        self.record.ending = redacted(self.test, ending(&outcome, self.interrupt));
        self.record.events = outcome.events;
        if let ExecutorEnd::Healed { unfinished } = &outcome.executor
            && self.record.ending.is_as_planned()
        {
            self.record
                .unfinished
                .extend(unfinished.iter().map(|why| self.test.redactor.text(why)));
        }
        for (node, error) in unready.try_recv().unwrap_or_default() {
            if matches!(error, SystemError::NotReady { .. }) {
                self.record.not_recovered.insert(node, self.test.redactor.text(&error.to_string()));
            } else {
                self.missing(format!("the recovery of {node} could not be checked: {error}"));
            }
        }
        self.record.unfinished.iter().for_each(|reason| self.events.warn(reason.clone()));
        Ok(())
    }

    /// Returns the task that runs the executor, and then sends the nodes that are not ready at the end.
    fn executor_task(
        &self,
        executor: Executor,
        unready: oneshot::Sender<BTreeMap<String, SystemError>>,
    ) -> Task<ExecutorResult> {
        let deployment = self.deployment.clone();
        let logs = self.follower.nodes.clone();
        Box::new(|events, stop| {
            Box::pin(async move {
                let load = executor.load_control();
                let outages = executor.own_outages();
                let result = executor.run(logs.clone().intercept(events), stop).await;
                tokio::select! {
                    biased;
                    () = load.clients_stopped() => {}
                    // The receiver is gone only if the run has ended.
                    nodes = unready_nodes(&deployment, &outages, &logs) => drop(unready.send(nodes)),
                }
                result
            })
        })
    }

    /// Returns the threads of each workload, if there are several.
    fn parts(&self) -> Vec<Part> {
        let Test { plan, workload, .. } = self.test;
        MixedWorkload::divide(
            workload.parts(),
            plan.load.concurrency,
            plan.cluster.client_nodes.len(),
        )
    }

    /// Creates the history file, unless the setup has. For `--fail-fast` it also starts the online
    /// checker, which sets `violated` at the first violation.
    fn recorder(&mut self) -> Result<Recorder, Ending> {
        if let Some(recorder) = self.early_recorder.take() {
            return Ok(recorder);
        }
        let Test { plan, workload, redactor, .. } = self.test.clone();
        let header = Header {
            plan: Some(plan.id),
            system: Some(plan.system.name),
            workload: Some(plan.workload.name),
            service: plan.system.service.clone(),
            failover_ms: plan.system.failover_time.map(|time| time.as_millis() as u64),
            keyed: workload.keyed(),
            parts: self.parts(),
            ..Header::default()
        };
        let mut recorder =
            Recorder::create(self.dir.path(), header.clone()).map_err(infrastructure)?;
        recorder.redact(redactor);
        self.follower.set_clock(recorder.clock());
        if plan.fail_fast {
            let ops = recorder.subscribe();
            let events = self.events.clone();
            let violated = Arc::clone(&self.violated);
            spawn_blocking(move || {
                // From the final phase on there is nothing left to stop.
                let marker = LogEvent::FinalPhase.to_op();
                let ops = ops
                    .into_iter()
                    .take_while(|op| (op.process, &op.f) != (marker.process, &marker.f));
                let guarantees = &plan.system.guarantees;
                if let Some(found) = online::first_violation(ops, &header, &workload, guarantees) {
                    let Anomaly { kind, summary, .. } = found;
                    events.warn(format!("stopping at {kind}: {summary}"));
                    violated.store(true, Ordering::Relaxed);
                }
            });
        }
        Ok(recorder)
    }

    /// Ends a run whose nodes somebody else may have taken, and checks the part before that.
    async fn without_claim(&mut self, loss: &anyhow::Error) -> RunResult {
        self.record.has_lost_claim = true;
        if !self.dir.history().exists() {
            self.record.ending = infrastructure(loss);
            self.dir
                .write_record(&self.record)
                .unwrap_or_else(|error| self.events.warn(error.to_string()));
            return RunResult { ending: infrastructure(loss), ..RunResult::default() };
        }
        let confirmed_ns = self.claim.confirmed_by_all().and_then(|at| self.follower.time_of(at));
        let seconds = confirmed_ns.unwrap_or(0) as f64 / 1e9;
        // This gives what has been read so far. The nodes refuse the rest.
        let Observed { logs, deaths, cpu_waits, machines, .. } = self.follower.collect().await;
        self.record.full_disks.extend(self.machines.full_disks(&self.deployment).await);
        self.record = RunRecord {
            ending: infrastructure(format!("{loss}, so only the first {seconds:.1} s are judged")),
            confirmed_ns,
            // The successor may have stopped them.
            not_recovered: BTreeMap::new(),
            logs,
            deaths,
            cpu_waits,
            machines,
            ..self.record.clone()
        };
        self.check().await.unwrap_or_else(|ending| RunResult { ending, ..RunResult::default() })
    }

    /// Heals every node once more, whatever the executor reported.
    async fn heal(&mut self) {
        self.pending.heal = false;
        let done = self.events.step("heal");
        match all(heal_faults(&self.deployment.cluster).await.into_values()) {
            Ok(_) => done("no fault is active"),
            Err(error) => {
                self.missing(format!("healing failed: {error}; {}", heal_advice(&self.test.plan)))
            }
        }
    }

    /// Collects logs and server-side records, until the next interrupt.
    async fn collect(&mut self) {
        self.pending.collect = false;
        let done = self.events.step("collect");
        let uninterrupted = self.interrupt.level() == InterruptLevel::None;
        let level = if uninterrupted { InterruptLevel::Stop } else { InterruptLevel::HealOnly };
        let Some(Observed { mut logs, deaths, missing, cpu_waits, machines }) =
            self.interrupt.unless(level, self.follower.collect()).await
        else {
            if self.record.ending == Ending::Normal {
                self.record.ending = interrupted(self.interrupt);
            }
            return self.missing("log collection was interrupted".into());
        };
        missing.into_iter().for_each(|message| self.missing(message));
        let disks = self.interrupt.unless(level, self.machines.full_disks(&self.deployment)).await;
        (self.record.full_disks, self.record.cpu_waits) = (disks.unwrap_or_default(), cpu_waits);
        self.record.machines = machines;
        if self.record.events > 0 {
            match audit_logs::append(&self.deployment, self.dir, &mut logs).await {
                Ok(count) => self.record.events += count,
                Err(error) => self.missing(format!(
                    "the store's own records could not be added to the history: {error}"
                )),
            }
        }
        let bytes: u64 = logs.iter().map(|log| log.bytes).sum();
        done(&format!("{}, {} KiB", counted(logs.len() as u64, "log file"), bytes.div_ceil(1024)));
        (self.record.logs, self.record.deaths) = (logs, deaths);
    }

    /// Copies the store's data and core dumps into the run directory, until the next interrupt.
    async fn keep_evidence(&self) {
        let done = self.events.step("evidence");
        let keeping = evidence::keep(self.test, &self.deployment, self.dir, &self.record.deaths);
        let kept =
            self.interrupt.unless(InterruptLevel::HealOnly, keeping).await.unwrap_or_default();
        kept.problems.into_iter().for_each(|problem| self.events.warn(problem));
        done(&format!(
            "kept in evidence/: {} and {}",
            counted(kept.archives, "data archive"),
            counted(kept.core_dumps, "core dump")
        ));
    }

    /// Saves the stacks of a store that has stopped serving, until the next interrupt, and writes the
    /// reports again so that they name the files.
    async fn keep_stacks(&mut self, result: &mut RunResult) {
        let is_declared = self.deployment.services().any(|service| service.stacks.is_some());
        if !is_declared || !self.dir.results().is_ok_and(|results| evidence::is_hung(&results)) {
            return;
        }
        // A dump can look like a crash, or end the process, so no more of the logs is collected.
        let run = self.checked.take();
        let done = self.events.step("stacks");
        let keeping = evidence::keep_stacks(&self.deployment, self.dir, &self.test.redactor);
        let (kept, problems) =
            self.interrupt.unless(InterruptLevel::HealOnly, keeping).await.unwrap_or_default();
        problems.into_iter().for_each(|problem| self.events.warn(problem));
        done(&format!("stack dumps kept in evidence/: {}", kept.len()));
        let Some(run) = run.filter(|_| !kept.is_empty()) else { return };
        let events = self.events.clone();
        match spawn_blocking(move || run.add_stacks(kept, &events)).await {
            Ok(Ok(again)) => *result = again,
            _ => self.events.warn("the reports could not be updated to name the stack dumps"),
        }
    }

    /// Checks a run whose claim has lasted to its end.
    async fn analyze(&mut self) -> Result<RunResult, Ending> {
        self.claim.confirm().await.map_err(infrastructure)?;
        self.check().await
    }

    /// Completes the run directory, then checks it exactly as `deposed check` would.
    async fn check(&mut self) -> Result<RunResult, Ending> {
        self.record.has_met_predecessor = self.claim.has_met_predecessor();
        self.record.signalled_ns =
            self.interrupt.signalled_at().and_then(|at| self.follower.time_of(at));
        self.is_complete.store(true, Ordering::Relaxed);
        let run = CheckedRun { test: self.test.clone(), dir: self.dir.clone() };
        let checked = run.clone();
        let record = self.record.clone();
        let events = self.events.clone();
        let analysis = spawn_blocking(move || {
            checked.dir.write_record(&record)?;
            checked.dir.compress_history().unwrap_or_else(|error| events.warn(error.to_string()));
            checked.check(record.ending, &events)
        });
        let result = analysis
            .await
            .map_err(|panic| Ending::Bug { reason: format!("the analysis failed: {panic}") })?;
        self.checked = result.is_ok().then_some(run);
        result.map_err(|error: Failure| match &self.record.ending {
            Ending::Infrastructure { reason } => {
                infrastructure(format!("{reason}\nafter that: {error}"))
            }
            _ => error.into(),
        })
    }

    /// Records missing evidence, which prevents `valid`.
    fn missing(&mut self, message: String) {
        self.record.missing.push(self.test.redactor.text(&message));
        self.events.warn(message);
    }
}

/// Heals every node, and waits until the store is ready. Returns the nodes on which it is not. The store
/// may still fence a node meanwhile, which then gets a few more chances.
async fn unready_nodes(
    deployment: &Deployment,
    own_outages: &OwnOutages,
    logs: &FollowedNodes,
) -> BTreeMap<String, SystemError> {
    const ATTEMPTS: u32 = 3;
    let mut attempt = 1;
    loop {
        let outages = own_outages.settle().await;
        // Errors recur in the heal phase, which reports them.
        heal_faults(&deployment.cluster).await;
        let unready = deployment.await_recovery().await;
        if !unready.is_empty() {
            logs.catch_up().await;
        }
        if own_outages.settle().await == outages || attempt == ATTEMPTS {
            return unready;
        }
        attempt += 1;
    }
}

/// Tells the user how to remove faults that a run could not heal.
pub fn heal_advice(plan: &Plan) -> String {
    match &*plan.cluster.origin {
        _ if plan.cluster.is_embedded() => "the lab and its faults end with this process".into(),
        file => format!("run `deposed heal --cluster {file}` to remove any remaining fault"),
    }
}

/// Classifies the interpreter's outcome.
fn ending(outcome: &WorkloadSummary, interrupt: &Interrupt) -> Ending {
    let fault_error = match &outcome.executor {
        ExecutorEnd::Healed { .. } => None,
        ExecutorEnd::Failed { reason } => Some(format!("a fault failed: {reason}")),
        ExecutorEnd::Abandoned => Some("a fault did not heal in time".into()),
    };
    match (outcome.ended.clone(), outcome.record_error.clone().or(fault_error)) {
        (Ended::GeneratorFailed { reason }, _) => Ending::Bug { reason },
        (Ended::NotRecorded { reason }, _) | (_, Some(reason)) => Ending::Infrastructure { reason },
        (Ended::ClientFailed { reason }, _) => Ending::Client { reason },
        _ if outcome.interrupts > 0 => interrupted(interrupt),
        (Ended::CutShort, _) => Ending::Interrupted { by: FAIL_FAST.into() },
        _ => Ending::Normal,
    }
}

/// Runs a phase until the interrupt reaches `level`.
async fn until<T>(
    interrupt: &Interrupt,
    level: InterruptLevel,
    phase: impl Future<Output = T>,
) -> Result<T, Ending> {
    interrupt.unless(level, phase).await.ok_or_else(|| interrupted(interrupt))
}

fn interrupted(interrupt: &Interrupt) -> Ending {
    Ending::Interrupted { by: interrupt.by().unwrap_or("a signal").into() }
}

fn infrastructure(error: impl Display) -> Ending {
    Ending::Infrastructure { reason: error.to_string() }
}

impl From<Failure> for Ending {
    fn from(failure: Failure) -> Self {
        infrastructure(failure)
    }
}

fn redacted(test: &Test, mut ending: Ending) -> Ending {
    if let Ending::Client { reason } | Ending::Infrastructure { reason } | Ending::Bug { reason } =
        &mut ending
    {
        *reason = test.redactor.text(reason);
    }
    ending
}
