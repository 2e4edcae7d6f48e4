//! The rehearsal of an outage: replicas are taken away under a light load, and the store must return as one.
//!
//! A `start` that founds a second cluster, or a `[recover]` that cannot run, does no harm until a majority is lost.
//! A validation would come to that only after minutes, and would blame the store.

use std::time::Duration;

use deposed_checkers::Guarantee;
use deposed_core::recovery::STABLE_READS;
use deposed_core::{Node, Primary, ProcedureOccasion, RemoteError, SystemError, majority};
use deposed_history::FaultFamily;
use deposed_workloads::client::Marker;
use tokio::time::sleep;

use super::controls::Controls;
use super::faults::{Absence, under_fault};
use super::load::Load;
use super::{Checklist, ConformanceStep, Outcome, RETRY_PAUSE, Subject, insist, leaders_first};
use crate::event::Events;
use crate::plan::Test;
use crate::runner::deployment::{Deployment, all, on_each};

const OUTAGES: [ConformanceStep; 3] =
    [ConformanceStep::MinorityDown, ConformanceStep::MajorityDown, ConformanceStep::AllDown];

/// The time for which the load runs before an outage, so that there are writes to lose.
const LEAD_TIME: Duration = Duration::from_secs(1);

const ONE_CLUSTER: &str = "Check that `start` never founds a cluster, which is for `bootstrap`, and that a [recover] \
                           founds only one, although it runs on every replica";

/// Some replicas that are away at once.
struct Outage {
    absence: Absence,
    nodes: Vec<Node>,
}

impl Outage {
    /// Returns the fault as `--faults` takes it.
    fn fault(&self) -> String {
        let names = Vec::from_iter(self.nodes.iter().map(|node| &*node.name));
        format!("{}:{}", self.absence.kind(), names.join("+"))
    }

    /// Says what a description may lack if the store does not return from this by itself.
    fn advice(&self, subject: &Subject) -> String {
        if subject.procedure_after(self.absence, self.nodes.len()).is_some() {
            return String::new();
        }
        let occasion = if subject.loses_majority(self.nodes.len()) {
            ProcedureOccasion::LostMajority
        } else {
            ProcedureOccasion::Fault(FaultFamily::of(self.absence.effect()))
        };
        let mut advice = format!(
            "\nIf the manual calls for an operator here, declare [recover] with \"{}\" in its `after`",
            String::from(occasion)
        );
        if self.absence == Absence::Kill {
            advice += ". If it does not promise to survive this, set `tolerates_crashes`";
        }
        advice
    }
}

pub(super) struct Rehearsal<'a> {
    subject: &'a Subject,
    events: &'a Events,
    recovery_time: Duration,
    /// The primaries before any fault.
    primaries: Vec<Primary>,
    has_needed_operator: bool,
}

impl<'a> Rehearsal<'a> {
    /// Looks at the store before its first fault. Returns `None` if no rehearsal is wanted or allowed.
    pub(super) async fn prepare(
        test: &Test,
        controls: &Controls<'a>,
        list: &Checklist<'_>,
    ) -> Option<Self> {
        let Controls { subject, events, may_inject, .. } = *controls;
        if !OUTAGES.into_iter().chain([ConformanceStep::Recover]).any(|step| list.wants(step)) {
            return None;
        }
        let info = test.system.info();
        if info.attached && !(may_inject && info.allow_data_loss) {
            events.warn(
                "on an attached store, doctor rehearses an outage and tries [recover] only with --inject and --allow-data-loss",
            );
            return None;
        }
        let recovery_time = test.plan.limits.recovery_time();
        let primaries = subject.leaders().await;
        Some(Self { subject, events, recovery_time, primaries, has_needed_operator: false })
    }

    /// Takes a minority away, then a majority, then all. Returns false as soon as one of these fails.
    pub(super) async fn try_outages(&mut self, list: &mut Checklist<'_>) -> bool {
        for (step, count) in OUTAGES.into_iter().zip(sizes(self.subject.replicas().len())) {
            let Some(count) = count else { continue };
            if !list.attempt(step, self.try_outage(step, count)).await {
                return false;
            }
        }
        true
    }

    async fn try_outage(&mut self, step: ConformanceStep, count: usize) -> Outcome {
        let outage = match self.choose(count).await {
            Ok(outage) => outage,
            Err(why) => {
                self.events.warn(format!("`{step}` was not tried: {why}"));
                return None;
            }
        };
        self.events.working(format!("rehearsing the outage {}", outage.fault()));
        Some(self.rehearse(&outage).await)
    }

    async fn choose(&self, count: usize) -> Result<Outage, &'static str> {
        let subject = self.subject;
        if subject.deployment.system.info().uses_power_switch {
            return Err("the store would wait for its power switch, which only a run operates");
        }
        if subject.marker().is_none() {
            return Err("the client has no write that can be looked for");
        }
        let absence = subject
            .absence(count)
            .ok_or("the description allows neither such a kill nor a pause")?;
        let mut nodes = leaders_first(subject.replicas(), &subject.leaders().await);
        nodes.truncate(count);
        Ok(Outage { absence, nodes })
    }

    async fn rehearse(&mut self, outage: &Outage) -> Result<String, String> {
        let load = Load::new(self.subject);
        let has_needed_operator = load.during(self.go_through(outage, &load)).await?;
        self.has_needed_operator |= has_needed_operator;
        let how = if has_needed_operator { "through [recover]" } else { "by itself" };
        let story = format!("after {}, the store returned {how}", outage.fault());
        let but = |error| format!("{story}, but {error}");
        insist(self.recovery_time, async || self.check_primaries().await).await.map_err(but)?;
        let data = self.check_data(outage, load.acknowledged()).await.map_err(but)?;
        self.check_replication(outage).await.map_err(but)?;
        Ok(format!("{story}; {data}"))
    }

    /// Takes the nodes away and brings the store back. Returns whether that took `[recover]`.
    async fn go_through(&self, outage: &Outage, load: &Load<'_>) -> Result<bool, String> {
        let subject = self.subject;
        let fault = outage.fault();
        let limit = self.recovery_time * 2;
        let before = |error| format!("before {fault}, {error}");
        // A node that an earlier step has left behind would count against the tolerance.
        subject.await_nodes().await.map_err(before)?;
        load.await_service(limit).await.map_err(before)?;
        sleep(LEAD_TIME).await;

        // The other nodes have to notice.
        let lasting = async { sleep(subject.failover_time() * 5 / 4).await };
        under_fault(&fault, &subject.deployment, lasting)
            .await
            .map_err(|error| format!("{fault}: {error}"))?;

        let after = |error| format!("after {fault}, {error}{}", outage.advice(subject));
        let has_needed_operator =
            subject.bring_back(outage.absence, outage.nodes.len()).await.map_err(after)?;
        match load.await_service(limit).await {
            Err(error) if has_needed_operator => {
                Err(format!("after {fault} and [recover], {error}"))
            }
            result => result.map(|()| has_needed_operator).map_err(after),
        }
    }

    /// Demands in several polls that no group has more primaries than at first.
    async fn check_primaries(&self) -> Result<(), String> {
        if self.primaries.is_empty() {
            return Ok(());
        }
        for _ in 0..STABLE_READS {
            let now = self.subject.leaders().await;
            if now.is_empty() {
                return Err("no node reports a primary: check [primaries]".into());
            }
            for Primary { group, .. } in &now {
                let names = primaries_of(group.as_deref(), &now);
                let before = primaries_of(group.as_deref(), &self.primaries).len().max(1);
                if names.len() > before {
                    let (count, names) = (names.len(), names.join(" "));
                    return Err(format!(
                        "it has {count} primaries ({names}) instead of {before}. {ONE_CLUSTER}"
                    ));
                }
            }
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    /// Demands that some node shows each acknowledged write, if that is promised.
    async fn check_data(
        &self,
        outage: &Outage,
        mut missing: Vec<Marker>,
    ) -> Result<String, String> {
        let subject = self.subject;
        if subject.guarantees.waived_under(outage.absence.effect()).contains(Guarantee::Durability)
        {
            return Ok("its data was not checked, since durability is waived".into());
        }
        if missing.iter().any(Marker::is_overwritten) {
            return Ok(
                "its data was not checked, since the client reads only the last write".into()
            );
        }
        let total = missing.len();
        let round = async || {
            let mut errors = Vec::new();
            let nodes = subject.client_nodes().await;
            for node in &nodes {
                errors.extend(
                    subject.look_for(&mut missing, &mut subject.client_of(node)).await.err(),
                );
            }
            match missing.len() {
                0 => Ok(format!("{total} of {total} acknowledged writes are there")),
                _ if errors.len() == nodes.len() => {
                    Err(format!("its data cannot be read: {}", errors[0]))
                }
                unseen if !errors.is_empty() => Err(format!(
                    "{unseen} of {total} acknowledged writes were not found, and some nodes cannot be read: {}",
                    errors[0]
                )),
                lost => Err(format!(
                    "{lost} of {total} acknowledged writes are gone. Check that `start` and any [recover] keep the \
                     newest data, and that `tolerates_crashes` and `durability` say what the manual does. If so, \
                     the store is to blame: try `run --faults {}`",
                    outage.fault()
                )),
            }
        };
        insist(self.recovery_time, round).await
    }

    /// Demands that a new write reaches every node that answers reads. This sees a split brain without `[primaries]`.
    async fn check_replication(&self, outage: &Outage) -> Result<(), String> {
        let promises = &self.subject.guarantees;
        if !promises.convergence
            || promises.waived_under(outage.absence.effect()).contains(Guarantee::Convergence)
        {
            return Ok(());
        }
        for node in self.subject.deployment.client_nodes() {
            // The first write may have gone to a primary that was about to step down.
            if self.write_reaches(&node).await.is_err() {
                self.write_reaches(&node).await?;
            }
        }
        Ok(())
    }

    async fn write_reaches(&self, node: &Node) -> Result<(), String> {
        let subject = self.subject;
        let Some(marker) = subject.marker() else { return Ok(()) };
        let writer = subject.write(&marker).await?.name;
        let mut missing = vec![marker];
        let mut client = subject.client_of(node);
        // A standby may refuse reads.
        let mut has_answered = false;
        let look = async || {
            has_answered |= subject.look_for(&mut missing, &mut client).await.is_ok();
            if has_answered && !missing.is_empty() {
                return Err(format!(
                    "{} does not show what is written through {writer}. {ONE_CLUSTER}",
                    node.name
                ));
            }
            Ok(())
        };
        insist(self.recovery_time, look).await
    }

    /// Runs a `[recover]` that no outage has needed. It must not meet a store that serves, so all services are
    /// stopped first. It may well fail for that reason, and only a program that cannot be executed counts.
    pub(super) async fn try_unused_procedure(&self, is_destroyed: bool) -> Outcome {
        const UNPROVEN: &str = "[recover] was not seen to end an outage";
        let Deployment { cluster, system } = &self.subject.deployment;
        let procedure = system.recovery_procedure().filter(|_| !self.has_needed_operator)?;
        // An orchestrator would start the services again.
        if system.info().attached || cluster.orchestrator().is_some() {
            self.events.warn(format!("{UNPROVEN}, and was not run"));
            return None;
        }
        self.events.working("trying [recover] on a store that is stopped");
        // Its programs may have been in a data directory.
        if is_destroyed && let Err(error) = system.setup(cluster).await {
            return Some(Err(format!("a second setup failed: {error}")));
        }
        if let Err(error) =
            all(on_each(cluster, |remote| self.subject.stop(remote)).await.into_values())
        {
            return Some(Err(error.to_string()));
        }
        match procedure.run(cluster).await {
            Ok(_) => Some(Ok(format!("{UNPROVEN}, but it runs on a store that is stopped"))),
            // POSIX reserves these for a command that is not executable, or not found.
            Err(SystemError::Remote(error @ RemoteError::Exit { status: 126 | 127, .. })) => {
                Some(Err(format!("[recover] cannot run: {error}")))
            }
            Err(error) => {
                self.events.warn(format!(
                    "{UNPROVEN}. It fails on a store that is stopped, perhaps rightly: {error}"
                ));
                None
            }
        }
    }
}

fn primaries_of<'a>(group: Option<&str>, all: &'a [Primary]) -> Vec<&'a str> {
    let own = all.iter().filter(|primary| primary.group.as_deref() == group);
    own.map(|primary| &*primary.node.name).collect()
}

/// Returns the number of replicas in each of the [`OUTAGES`], or `None` where it would be the last one over again.
/// One node of a pair stands in for a minority.
fn sizes(replicas: usize) -> [Option<usize>; 3] {
    let part = |count: usize| (count < replicas).then_some(count);
    let minority = replicas.saturating_sub(majority(replicas)).max(1);
    [part(minority), part(majority(replicas)), (replicas > 0).then_some(replicas)]
}
