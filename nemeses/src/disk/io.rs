//! The `disk-error` and `slow-disk` faults, which fail or delay I/O on the data directory.
//!
//! The agent's tracer acts on the store's system calls, so a running store meets the fault at once,
//! and a stopped one from its first call. The fault is proven if every process is traced and the
//! tracer has affected a call.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::host::InspectThread;
use deposed_agent::trace::{Action, IoKind, Report};
use deposed_agent::{Observation, Process, Spec};
use deposed_core::ServiceAction;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use crate::Result;
use crate::evidence::{ensure, eventually, observed};
use crate::kind::{Built, FaultArgs};
use crate::node_fault::{FaultScope, NodeFault, TargetNode, adapt};
use crate::process::trace::{check_tracing, convert, ensure_traced, trace_of};
use crate::syntax::{Keyword, TIME_UNITS, log_uniform, option_index, quantity};

pub(super) const OPERATIONS: [Keyword; 3] = [
    ("read", "fail reads; combine operations with +"),
    ("write", "fail writes"),
    ("fsync", "fail fsyncs and leave their data unsynced"),
];
const KINDS: [IoKind; 3] = [IoKind::Read, IoKind::Write, IoKind::Fsync];
/// The time that the store gets to make a request that the fault affects.
const REQUEST_WAIT: Duration = Duration::from_secs(1);

pub(super) fn errors(args: &FaultArgs<'_>) -> Built {
    let option = args.option();
    let parse = |text: &str| {
        text.split('+')
            .map(|word| option_index(word, &OPERATIONS).map(|index| KINDS[index]))
            .collect::<Result<Vec<_>, _>>()
    };
    let kinds = option.map(parse).transpose()?;
    adapt(DiskIo::Errors { kinds, injected: false.into() }, args)
}

pub(super) fn latency(args: &FaultArgs<'_>) -> Built {
    let option = args.option();
    let parse = |text| {
        quantity(text, TIME_UNITS)
            .filter(|ms| (1.0..=60_000.0).contains(ms))
            .ok_or("expected a duration from 1ms to 60s, such as 500ms")
    };
    adapt(DiskIo::Latency(option.map(parse).transpose()?), args)
}

/// The requested behaviour. Absent values are drawn for each injection.
enum DiskIo {
    /// Until it has been `injected` once, all kinds fail, since many stores never read or never sync.
    Errors { kinds: Option<Vec<IoKind>>, injected: AtomicBool },
    /// The delay of each sync, in milliseconds.
    Latency(Option<f64>),
}

/// Describes what the fault has done to this many calls.
fn summary(node: &TargetNode, affected: u64) -> Result<String> {
    let failing = node.parameter::<Vec<String>>("fail")?.join(", ");
    Ok(match node.parameter::<u64>("fsync_ms")? {
        0 => format!("input/output errors on {failing}: {affected} requests of the store failed"),
        ms => format!("a sync takes {ms} ms longer: {affected} syncs of the store were delayed"),
    })
}

#[async_trait]
impl NodeFault for DiskIo {
    /// The tracer.
    type State = Option<Process>;
    const SCOPE: FaultScope = FaultScope::Directory;
    const TRACES: bool = true;

    fn draw(&self, _: &[String], rng: &mut ChaCha8Rng) -> Value {
        let (fail, fsync_ms) = match self {
            Self::Errors { kinds: Some(kinds), .. } => (&kinds[..], 0.0),
            Self::Errors { injected, .. } if !injected.load(Ordering::Relaxed) => (&KINDS[..], 0.0),
            Self::Errors { .. } => {
                ([&KINDS[..1], &KINDS[1..2], &KINDS[2..], &KINDS][rng.random_range(0..4)], 0.0)
            }
            Self::Latency(ms) => (&[][..], ms.unwrap_or(log_uniform(50.0..2000.0, rng))),
        };
        json!({ "fail": fail, "fsync_ms": fsync_ms as u64 })
    }

    async fn check(&self, node: &TargetNode) -> Result<()> {
        check_tracing(node).await
    }

    async fn inject(&self, node: &TargetNode, tracer: &mut Self::State) -> Result<()> {
        let action = match self {
            Self::Errors { injected, .. } => {
                injected.store(true, Ordering::Relaxed);
                let stop = node.steps(&ServiceAction::Kill);
                let start = node.steps(&ServiceAction::TryStart);
                Action::FailAll { kinds: node.parameter("fail")?, stop, start }
            }
            Self::Latency(_) => Action::DelaySyncs { delay_ms: node.parameter("fsync_ms")? },
        };
        node.apply(Spec::Trace(trace_of(node, action))).await?;
        *tracer = convert::<Report>(node.observe().await?.figures)?.tracer;
        Ok(())
    }

    async fn verify(&self, node: &TargetNode, _: &mut Self::State) -> Result<Observation> {
        ensure_traced(node).await?;
        eventually(REQUEST_WAIT, || async {
            let Report { affected, .. } = convert(node.observe().await?.figures)?;
            let summary = summary(node, affected)?;
            ensure!(affected > 0, "{summary}");
            Ok(observed(summary, json!({ "affected": affected })))
        })
        .await
    }

    async fn heal(&self, node: &TargetNode, tracer: &mut Self::State) -> Result<Observation> {
        node.undo().await?;
        if let Some(Process { pid, .. }) = *tracer {
            let status = node.remote.ask(InspectThread { tid: pid }).await?;
            ensure!(status.is_none(), "the tracer is still running");
        }
        Ok(observed("no longer traced", json!({})))
    }
}
