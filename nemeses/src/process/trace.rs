//! Faults that trace the store: `kill` with a trigger, `hold`, and `trace`, which lists the crash
//! points that a trigger can name.

use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::image::Mount;
use deposed_agent::trace::{self, Action, Report, Restarts, Selector, TracedService, Untried};
use deposed_agent::{Observation, Spec};
use deposed_core::FaultError;
use deposed_history::{CrashPoint, Hit, PointCall, SeenPoint, TraceFigures, TriggerSpec, When};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::tried::TriedPoints;
use crate::Result;
use crate::evidence::{SETTLE_TIME, ensure, eventually, observed};
use crate::kind::{Built, FaultArgs};
use crate::network::sockets::require_ss;
use crate::node_fault::{NodeFault, TargetNode, TargetService, adapt};

/// Builds the `hold` fault. Without a trigger it holds the next sync of any file.
pub(super) fn hold(args: &FaultArgs<'_>) -> Built {
    let any_sync = CrashPoint { call: PointCall::Sync, subject: "*".into() };
    let any_sync = TriggerSpec::Fixed(any_sync.trigger(When::Before, 1));
    let trigger = args.trigger.cloned().unwrap_or(any_sync);
    adapt(
        Triggered { trigger, kills: false, tried: args.shared.tried.clone() },
        args,
        args.argument,
    )
}

/// Holds every thread that syncs a file, as part of another fault, until the agent undoes `name`.
/// Returns the first file if there is one `within` the given time. Does nothing if another fault is tracing.
pub(crate) async fn hold_syncs(
    node: &TargetNode,
    name: &str,
    within: Duration,
) -> Result<Option<String>> {
    if !node.grep_processes("task/*/status", "^TracerPid:\\s[1-9]").await?.is_empty() {
        return Ok(None);
    }
    let selector = Selector::Matching { call: trace::Call::Sync, pattern: "*".into() };
    let action = Action::HoldAll(trace::Trigger { when: trace::When::Before, nth: 1, selector });
    node.agent.apply(name, named_spec(node, name, action)).await?;
    let deadline = Instant::now() + within;
    loop {
        let report: Report = convert(node.agent.verify(name).await?.figures)?;
        if report.hit.is_some() || Instant::now() > deadline {
            return Ok(report.hit.and_then(|hit| hit.path));
        }
        sleep(Duration::from_millis(20)).await;
    }
}

/// Kills the services, or holds one thread, at a trigger. Proven if the tracer names the call, and
/// the services are down or the thread is stopped.
pub(crate) struct Triggered {
    trigger: TriggerSpec,
    kills: bool,
    tried: TriedPoints,
}

impl Triggered {
    pub(crate) fn kill(trigger: &TriggerSpec, args: &FaultArgs<'_>) -> Self {
        Self { trigger: trigger.clone(), kills: true, tried: args.shared.tried.clone() }
    }

    /// Returns whether the store has been seen to change a file in its data directory.
    pub(crate) fn has_seen_data_file(&self) -> bool {
        let known = self.tried.known();
        known.iter().any(|point| point.call != PointCall::Log && !point.subject.starts_with('/'))
    }

    /// Returns the trigger for the tracer, with the lists as they are now.
    fn agent_trigger(&self) -> Result<trace::Trigger> {
        let (when, nth, selector) = match &self.trigger {
            TriggerSpec::Fixed(trigger) => {
                let (call, pattern) = (convert(trigger.call)?, trigger.pattern.clone());
                (trigger.when, trigger.nth.get(), Selector::Matching { call, pattern })
            }
            TriggerSpec::Untried { when, list } => {
                let (tried, known) =
                    (convert(self.tried.list(list))?, convert(self.tried.known())?);
                (*when, 1, Selector::Untried(Untried { tried, known }))
            }
        };
        Ok(trace::Trigger { when: convert(when)?, nth, selector })
    }
}

/// The tracer's last report, once the fault has been undone.
pub(crate) type Undone = Option<Report>;

#[async_trait]
impl NodeFault for Triggered {
    type State = Undone;
    const NEEDS_PROCESSES: bool = false;

    fn disables_node(&self) -> bool {
        self.kills
    }

    async fn check(&self, node: &TargetNode) -> Result<()> {
        if self.kills {
            require_ss(&*node.remote).await?;
        }
        check_tracing(node).await
    }

    async fn inject(&self, node: &TargetNode, _: &mut Undone) -> Result<()> {
        let trigger = self.agent_trigger()?;
        let (suppress_restart, start) = (node.suppress_restart_script(), node.start_script());
        let action = match self.kills {
            true => Action::Kill { trigger, suppress_restart, start },
            false => Action::Hold(trigger),
        };
        node.apply(spec(node, action)).await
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
        let crash_points = Some(remember_points(&report, &self.tried)?);
        let Some(hit) = convert::<Option<Hit>>(&report.hit)? else {
            ensure!(report.finished, "the tracer ended early");
            return Err(FaultError::NoTarget(format!("`{}` was never reached", self.trigger)));
        };
        if let TriggerSpec::Untried { list, .. } = &self.trigger
            && (self.kills || undone.is_none())
        {
            self.tried.add_tried(list, hit.point.clone());
        }
        match (self.kills, &undone) {
            (true, None) => node.ensure_down().await?,
            (false, None) => ensure_held(node, &report, true).await?,
            (true, Some(_)) => {}
            (false, Some(_)) => {
                let reason = format!("`{}` was reached too late to hold it", self.trigger);
                return Err(FaultError::NoTarget(reason));
            }
        }
        let summary = format!("{} {hit}", if self.kills { "killed" } else { "one thread held" });
        Ok(observed(summary, json!(TraceFigures { hit: Some(hit), crash_points })))
    }

    fn figures_if_skipped(&self, undone: &Undone) -> Option<Value> {
        let crash_points = remember_points(undone.as_ref()?, &self.tried).ok();
        Some(json!(TraceFigures { hit: None, crash_points }))
    }

    async fn heal(&self, node: &TargetNode, undone: &mut Undone) -> Result<Observation> {
        let report = undo(node, undone).await?;
        let summary = match (&report.hit, self.kills) {
            (None, _) => "disarmed",
            (Some(_), true) => "started",
            (Some(_), false) => {
                ensure_held(node, &report, false).await?;
                "released"
            }
        };
        Ok(observed(summary, json!({})))
    }
}

/// Lists crash points, in the evidence of its healing. Proven if every process has a tracer.
pub(super) struct List(pub(super) TriedPoints);

#[async_trait]
impl NodeFault for List {
    type State = Undone;
    const NEEDS_PROCESSES: bool = false;

    fn disables_node(&self) -> bool {
        false
    }

    async fn check(&self, node: &TargetNode) -> Result<()> {
        check_tracing(node).await
    }

    async fn inject(&self, node: &TargetNode, _: &mut Undone) -> Result<()> {
        node.apply(spec(node, Action::List)).await
    }

    async fn verify(&self, node: &TargetNode, _: &mut Undone) -> Result<Observation> {
        node.observe().await?;
        eventually(SETTLE_TIME, || async {
            let untraced = node.grep_processes("status", "^TracerPid:\\s0$").await?;
            ensure!(untraced.is_empty(), "pids {:?} are not traced", untraced.keys());
            Ok(observed("listing crash points", json!({})))
        })
        .await
    }

    async fn heal(&self, node: &TargetNode, undone: &mut Undone) -> Result<Observation> {
        let report = undo(node, undone).await?;
        if !report.finished {
            return Ok(observed(
                "the tracer ended early, and its crash points are lost",
                json!({}),
            ));
        }
        let points = remember_points(&report, &self.0)?;
        let lines = points.iter().filter(|seen| seen.point.call == PointCall::Log).count();
        let mut summary =
            format!("crash points: {} in files, {lines} in the log", points.len() - lines);
        if report.uncounted > 0 {
            summary += &format!(", and {} calls at further points", report.uncounted);
        }
        Ok(observed(summary, json!(TraceFigures { hit: None, crash_points: Some(points) })))
    }
}

async fn check_tracing(node: &TargetNode) -> Result<()> {
    node.agent.check(spec(node, Action::List)).await.map_err(|error| match error {
        FaultError::Unsupported(reason) => {
            FaultError::TracingForbidden { node: node.name.clone(), reason }
        }
        other => other,
    })
}

/// Returns the points of a report, and makes them known to the run's later triggers.
fn remember_points(report: &Report, tried: &TriedPoints) -> Result<Vec<SeenPoint>> {
    let mut points: Vec<SeenPoint> = convert(&report.crash_points)?;
    // A tracer that saw no file operation lists every log line. If the store is known to have such
    // operations, the trace merely ended before the first, and the lines border none.
    let (known, is_log) = (tried.known(), |point: &CrashPoint| point.call == PointCall::Log);
    if points.iter().all(|seen| is_log(&seen.point)) && !known.iter().all(is_log) {
        points.retain(|seen| known.contains(&seen.point));
    }
    tried.add_seen(points.iter().map(|seen| seen.point.clone()).collect());
    Ok(points)
}

fn spec(node: &TargetNode, action: Action) -> Spec {
    named_spec(node, &node.injection, action)
}

fn named_spec(node: &TargetNode, name: &str, action: Action) -> Spec {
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
            None => Restarts::Polled(service.list_script()),
        },
    };
    Spec::Trace(trace::Trace {
        name: name.to_owned(),
        services: node.services.iter().map(traced).collect(),
        nodes: node.cx.node_names(),
        action,
    })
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
            let line = node.sh(format!("grep -s ^State: /proc/{tid}/status; true")).await?;
            let state = line.split_whitespace().nth(1).filter(|state| !"ZX".contains(state));
            ensure!(
                state.is_none_or(|state| (state == "t") == expected),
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
fn convert<T: DeserializeOwned>(value: impl Serialize) -> Result<T> {
    Ok(serde_json::from_value(serde_json::to_value(value)?)?)
}
