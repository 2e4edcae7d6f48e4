//! Faults that trace the store: `kill` with a trigger, `hold`, `torn-write`, `failed-call`, and
//! `trace`, which lists the crash points that a trigger can name.

use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::host::InspectThread;
use deposed_agent::image::Mount;
use deposed_agent::trace::{self, Action, CallFailure, Report, Restarts, Trace, TracedService};
use deposed_agent::{Observation, Spec};
use deposed_core::{FaultError, ServiceAction};
use deposed_history::{CrashPoint, Hit, PointCall, SeenPoint, TraceFigures, Trigger, When};
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::Result;
use crate::evidence::{SETTLE_TIME, ensure, eventually, observed};
use crate::kind::{Built, FaultArgs};
use crate::node_fault::{NodeFault, TargetNode, TargetService, adapt};
use crate::syntax::{Keyword, option_index};

pub(crate) const FAILURES: [Keyword; 3] = [
    ("eio", "the call fails with EIO"),
    ("enospc", "the call fails with ENOSPC"),
    ("short", "the write returns a short count"),
];

/// The failure that each of the [`FAILURES`] stands for.
const CALL_FAILURES: [CallFailure; 3] = [CallFailure::Eio, CallFailure::Enospc, CallFailure::Short];

/// Builds the `hold` fault. Without a trigger it holds the next sync of any file.
pub(super) fn hold(args: &FaultArgs<'_>) -> Built {
    let trigger = trigger_or_next(PointCall::Sync, args);
    adapt(Triggered::new(Strike::Hold, &trigger, args), args)
}

/// Builds the `torn-write` fault. Without a trigger it tears the next write that can be torn.
pub(crate) fn torn_write(args: &FaultArgs<'_>) -> Built {
    let trigger = trigger_or_next(PointCall::Write, args);
    if trigger.call != PointCall::Write {
        return Err("only a write can be torn, as in `before write *`".into());
    }
    adapt(Triggered::new(Strike::Tear, &trigger, args), args)
}

/// Builds the `failed-call` fault. Without a trigger it fails the next write.
pub(crate) fn failed_call(args: &FaultArgs<'_>) -> Built {
    let option = args.option();
    let mut failures = Vec::from(CALL_FAILURES);
    if let Some(option) = option {
        failures = vec![failures[option_index(option, &FAILURES)?]];
    }
    let trigger = trigger_or_next(PointCall::Write, args);
    let call = convert(trigger.call).map_err(|error| error.to_string())?;
    if !failures.iter().any(|failure| failure.applies_to(call)) {
        return Err(
            format!("`{}` cannot be made to fail in that way", trigger.call.as_str()).into()
        );
    }
    adapt(Triggered::new(Strike::Fail(failures), &trigger, args), args)
}

/// Returns the calls that `failed-call` can make fail in some way.
pub(crate) fn calls_that_can_fail() -> Vec<PointCall> {
    let can_fail = |call: &PointCall| {
        convert(*call)
            .is_ok_and(|call| CALL_FAILURES.iter().any(|failure| failure.applies_to(call)))
    };
    PointCall::ALL.into_iter().filter(can_fail).collect()
}

fn trigger_or_next(call: PointCall, args: &FaultArgs<'_>) -> Trigger {
    let next = CrashPoint { call, subject: "*".into() }.trigger(When::Before, 1);
    args.spec.trigger.clone().unwrap_or(next)
}

/// Holds every thread that syncs a file, as part of another fault, until the agent undoes `name`.
/// Returns the first file if there is one `within` the given time. Does nothing if another fault is tracing.
pub(crate) async fn hold_syncs(
    node: &TargetNode,
    name: &str,
    within: Duration,
) -> Result<Option<String>> {
    if !node
        .pids_where(|process| process.threads.iter().any(|thread| thread.is_traced))
        .await?
        .is_empty()
    {
        return Ok(None);
    }
    let when = trace::When::Before;
    let call = trace::Call::Sync;
    let action = Action::HoldAll(trace::Trigger { when, nth: 1, call, pattern: "*".into() });
    node.agent
        .apply(name, Spec::Trace(Trace { name: name.into(), ..trace_of(node, action) }))
        .await?;
    let deadline = Instant::now() + within;
    loop {
        let report: Report = convert(node.agent.verify(name).await?.figures)?;
        if report.hit.is_some() || Instant::now() > deadline {
            return Ok(report.hit.and_then(|hit| hit.path));
        }
        sleep(Duration::from_millis(20)).await;
    }
}

/// Strikes at a trigger. Proven if the tracer names the call and, unless that merely fails, the
/// services are down or the thread is stopped.
pub(crate) struct Triggered {
    trigger: Trigger,
    strike: Strike,
    is_at_first_start: bool,
}

/// The action of a [`Triggered`] fault at its call.
#[derive(PartialEq, Eq)]
enum Strike {
    Kill,
    /// Writes a part of the call's data, and kills.
    Tear,
    Hold,
    /// Fails the call in one of these ways.
    Fail(Vec<CallFailure>),
}

impl Triggered {
    fn new(strike: Strike, trigger: &Trigger, args: &FaultArgs<'_>) -> Self {
        Self { trigger: trigger.clone(), strike, is_at_first_start: args.spec.is_at_first_start() }
    }

    pub(crate) fn kill(trigger: &Trigger, args: &FaultArgs<'_>) -> Self {
        Self::new(Strike::Kill, trigger, args)
    }

    const fn kills(&self) -> bool {
        matches!(self.strike, Strike::Kill | Strike::Tear)
    }

    fn agent_trigger(&self) -> Result<trace::Trigger> {
        let Trigger { when, nth, call, pattern } = self.trigger.clone();
        Ok(trace::Trigger { when: convert(when)?, nth: nth.get(), call: convert(call)?, pattern })
    }
}

/// Returns whether a tracer has seen the store change a file in its data directory.
pub(crate) async fn has_seen_data_file(node: &TargetNode, undone: &mut Undone) -> Result<bool> {
    let is_data =
        |point: &CrashPoint| point.call != PointCall::Log && !point.subject.starts_with('/');
    Ok(points_of(&report(node, undone).await?)?.iter().any(|seen| is_data(&seen.point)))
}

/// The tracer's last report, once the fault has been undone.
pub(crate) type Undone = Option<Report>;

#[async_trait]
impl NodeFault for Triggered {
    type State = Undone;
    const NEEDS_PROCESSES: bool = false;
    const TRACES: bool = true;

    fn draw(&self, _: &[String], rng: &mut ChaCha8Rng) -> Value {
        match &self.strike {
            Strike::Kill | Strike::Hold => json!({}),
            Strike::Tear => json!({ "seed": rng.random::<u32>() }),
            Strike::Fail(failures) => {
                let mut failures = failures.clone();
                failures.shuffle(rng);
                json!({ "failures": failures, "seed": rng.random::<u32>() })
            }
        }
    }

    async fn check(&self, node: &TargetNode) -> Result<()> {
        check_tracing(node).await
    }

    async fn inject(&self, node: &TargetNode, _: &mut Undone) -> Result<()> {
        let trigger = self.agent_trigger()?;
        let suppress_restart = node.suppress_restart_steps();
        let start = node.steps(&ServiceAction::TryStart);
        let action = match self.strike {
            Strike::Kill => Action::Kill { trigger, tear: None, suppress_restart, start },
            Strike::Tear => {
                let tear = Some(node.parameter("seed")?);
                Action::Kill { trigger, tear, suppress_restart, start }
            }
            Strike::Hold => Action::Hold(trigger),
            Strike::Fail(_) => {
                let failures = node.parameter("failures")?;
                let seed = node.parameter("seed")?;
                let stop = node.steps(&ServiceAction::Kill);
                Action::Fail { trigger, failures, seed, stop, start }
            }
        };
        let ignores_scripts = self.is_at_first_start;
        node.apply(Spec::Trace(Trace { ignores_scripts, ..trace_of(node, action) })).await
    }

    async fn has_fired(&self, node: &TargetNode, undone: &mut Undone) -> Result<bool> {
        Ok(report(node, undone).await?.hit.is_some())
    }

    async fn verify(&self, node: &TargetNode, undone: &mut Undone) -> Result<Observation> {
        let mut report = report(node, undone).await?;
        if report.hit.is_none() {
            // The trigger could still fire at any moment. Only the report of its undo is final.
            report = undo(node, undone).await?;
        }
        let crash_points = Some(points_of(&report)?);
        let Some(hit) = convert::<Option<Hit>>(&report.hit)? else {
            ensure!(report.finished, "the tracer ended early");
            return Err(FaultError::NoTarget(format!("`{}` was never reached", self.trigger)));
        };
        if self.strike == Strike::Hold && undone.is_some() {
            let reason = format!("`{}` was reached too late to hold it", self.trigger);
            return Err(FaultError::NoTarget(reason));
        }
        if self.strike == Strike::Hold {
            ensure_held(node, &report, true).await?;
        } else if self.kills() && undone.is_none() {
            node.ensure_down().await?;
        }
        ensure!(report.failure.is_none(), "{}", report.failure.unwrap_or_default());
        let activity = activity(&hit);
        let outcome = report.interference.unwrap_or_default();
        let summary = match self.strike {
            Strike::Kill => format!("killed {hit}"),
            Strike::Tear => format!("killed while {activity}: {outcome}"),
            Strike::Hold => format!("one thread held {hit}"),
            Strike::Fail(_) => format!("while {activity}, {outcome}"),
        };
        Ok(observed(summary, json!(TraceFigures { hit: Some(hit), crash_points })))
    }

    fn figures_if_skipped(&self, undone: &Undone) -> Option<Value> {
        let crash_points = points_of(undone.as_ref()?).ok();
        Some(json!(TraceFigures { hit: None, crash_points }))
    }

    async fn heal(&self, node: &TargetNode, undone: &mut Undone) -> Result<Observation> {
        let report = undo(node, undone).await?;
        let summary = match (&report.hit, &self.strike) {
            (None, _) => "disarmed",
            (Some(_), Strike::Kill | Strike::Tear) => "started",
            (Some(_), Strike::Fail(_)) => "restarted",
            (Some(_), Strike::Hold) => {
                ensure_held(node, &report, false).await?;
                "released"
            }
        };
        Ok(observed(summary, json!({})))
    }
}

/// Lists crash points, in the evidence of its healing. Proven if every process has a tracer.
pub(super) struct List;

#[async_trait]
impl NodeFault for List {
    type State = Undone;
    const NEEDS_PROCESSES: bool = false;
    const TRACES: bool = true;

    async fn check(&self, node: &TargetNode) -> Result<()> {
        check_tracing(node).await
    }

    async fn inject(&self, node: &TargetNode, _: &mut Undone) -> Result<()> {
        node.apply(Spec::Trace(trace_of(node, Action::List))).await
    }

    async fn verify(&self, node: &TargetNode, _: &mut Undone) -> Result<Observation> {
        node.observe().await?;
        ensure_traced(node).await?;
        Ok(observed(
            "listing crash points",
            json!({ deposed_history::Injection::UNNOTICED_FIGURE: true }),
        ))
    }

    async fn heal(&self, node: &TargetNode, undone: &mut Undone) -> Result<Observation> {
        let report = undo(node, undone).await?;
        if !report.finished {
            return Ok(observed(
                "the tracer ended early, and its crash points are lost",
                json!({}),
            ));
        }
        let points = points_of(&report)?;
        let lines = points.iter().filter(|seen| seen.point.call == PointCall::Log).count();
        let mut summary =
            format!("crash points: {} in files, {lines} in the log", points.len() - lines);
        if report.uncounted > 0 {
            summary += &format!(", and {} calls at further points", report.uncounted);
        }
        Ok(observed(summary, json!(TraceFigures { hit: None, crash_points: Some(points) })))
    }
}

/// Describes a call without its side, as in `writing to wal`.
fn activity(hit: &Hit) -> String {
    hit.to_string().trim_start_matches(hit.when.as_str()).trim_start().to_owned()
}

pub(crate) async fn check_tracing(node: &TargetNode) -> Result<()> {
    node.agent.check(Spec::Trace(trace_of(node, Action::List))).await.map_err(|error| match error {
        FaultError::Unsupported(reason) => {
            FaultError::TracingForbidden { node: node.name.clone(), reason }
        }
        other => other,
    })
}

/// Fails unless every process of the services has a tracer.
pub(crate) async fn ensure_traced(node: &TargetNode) -> Result<()> {
    eventually(SETTLE_TIME, || async {
        let untraced = node
            .pids_where(|process| !process.threads.iter().any(|thread| thread.is_traced))
            .await?;
        ensure!(untraced.is_empty(), "pids {untraced:?} are not traced");
        Ok(())
    })
    .await
}

fn points_of(report: &Report) -> Result<Vec<SeenPoint>> {
    convert(&report.crash_points)
}

pub(crate) fn trace_of(node: &TargetNode, action: Action) -> Trace {
    let traced = |TargetService { service, processes, .. }: &TargetService| TracedService {
        processes: processes.clone(),
        data: service.data.as_ref().map(Into::into),
        logs: (service.outputs().into_iter()).chain(service.logs.iter().cloned()).collect(),
        mounts: (service
            .builds()
            .flat_map(|one| &one.image)
            .flat_map(|image| image.mounts.clone()))
        .map(|mount| Mount { source: mount.source.into(), target: mount.target.into() })
        .collect(),
        restarts: match service.run_directory() {
            Some(directory) => Restarts::Gated(directory.into()),
            None => Restarts::Polled(service.id()),
        },
    };
    Trace {
        name: node.injection.clone(),
        ignores_scripts: false,
        services: node.services.iter().map(traced).collect(),
        nodes: node.cx.node_names(),
        action,
    }
}

async fn report(node: &TargetNode, undone: &Undone) -> Result<Report> {
    match undone {
        Some(report) => Ok(report.clone()),
        None => convert(node.observe().await?.figures),
    }
}

/// Undoes the fault unless that has been done, and returns the tracer's last report.
async fn undo(node: &TargetNode, undone: &mut Undone) -> Result<Report> {
    if undone.is_none() {
        *undone = Some(convert(node.undo().await?.figures)?);
    }
    report(node, undone).await
}

/// Fails unless the report's thread is (if `expected`) or is not stopped by a tracer. A thread that
/// another fault has killed meanwhile never ran again, and contradicts neither.
async fn ensure_held(node: &TargetNode, report: &Report, expected: bool) -> Result<()> {
    for tid in report.threads.iter().map(|thread| thread.pid) {
        eventually(SETTLE_TIME, || async {
            let status = node.remote.ask(InspectThread { tid }).await?;
            ensure!(
                status.is_none_or(|status| status.is_held == expected),
                "thread {tid} is {} held",
                if expected { "not" } else { "still" }
            );
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Converts between a type of the agent, which depends on no other crate, and its counterpart in
/// histories. They have the same JSON form.
pub(crate) fn convert<T: DeserializeOwned>(value: impl Serialize) -> Result<T> {
    Ok(serde_json::from_value(serde_json::to_value(value)?)?)
}
