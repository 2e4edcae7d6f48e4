//! The `disk-error` and `slow-disk` faults, which fail or delay I/O on the data directory.
//!
//! The agent mounts a pass-through FUSE layer over the directory. Open files would bypass it, so
//! the store is restarted when the layer is mounted and again when it is removed. A store that is
//! stopped is left so, and later starts under the fault.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::disk::{IoFault, IoKind, Layer};
use deposed_agent::{Observation, Spec};
use deposed_core::{Service, quote};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::Result;
use crate::evidence::{ensure, eventually, require};
use crate::kind::{Built, FaultArgs};
use crate::node_fault::{FaultScope, NodeFault, TargetNode, adapt};
use crate::syntax::{Keyword, TIME_UNITS, log_uniform, option_index, quantity};

pub(super) const OPERATIONS: [Keyword; 3] = [
    ("read", "fail reads; combine operations with +"),
    ("write", "fail writes"),
    ("fsync", "fail fsyncs and leave their data unsynced"),
];
const KINDS: [IoKind; 3] = [IoKind::Read, IoKind::Write, IoKind::Fsync];
/// The longest wait for the store to become ready on the layer. Another fault may prevent that.
const READY_TIMEOUT: Duration = Duration::from_secs(15);
/// The time that the store gets to make a request that the fault affects.
const REQUEST_WAIT: Duration = Duration::from_secs(1);

pub(super) fn errors(args: &FaultArgs<'_>) -> Built {
    let (option, target) = args.option_and_target(&OPERATIONS);
    let parse = |text: &str| {
        text.split('+')
            .map(|word| option_index(word, &OPERATIONS).map(|index| KINDS[index]))
            .collect::<Result<Vec<_>, _>>()
    };
    let kinds = option.map(parse).transpose()?;
    adapt(DiskIo::Errors { kinds, injected: false.into() }, args, target)
}

pub(super) fn latency(args: &FaultArgs<'_>) -> Built {
    let (option, target) = args.option_and_target(&[]);
    let parse = |text| {
        quantity(text, TIME_UNITS)
            .filter(|ms| (1.0..=60_000.0).contains(ms))
            .ok_or("expected a duration from 1ms to 60s, such as 500ms")
    };
    adapt(DiskIo::Latency(option.map(parse).transpose()?), args, target)
}

/// The requested behaviour. Absent values are drawn for each injection.
enum DiskIo {
    /// Until it has been `injected` once, all kinds fail, since many stores never read or never sync.
    Errors { kinds: Option<Vec<IoKind>>, injected: AtomicBool },
    /// The duration of an fsync in milliseconds.
    Latency(Option<f64>),
}

fn layer_name(node: &TargetNode) -> String {
    format!("{}-layer", node.injection)
}

#[async_trait]
impl NodeFault for DiskIo {
    type State = ();
    const SCOPE: FaultScope = FaultScope::Directory;

    fn disables_node(&self) -> bool {
        false
    }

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
        require(
            &*node.remote,
            "[ -c /dev/fuse ] && exec 3<>/dev/fuse",
            "/dev/fuse is not usable; run `modprobe fuse`",
        )
        .await
    }

    async fn inject(&self, node: &TargetNode, (): &mut ()) -> Result<()> {
        if let Self::Errors { injected, .. } = self {
            injected.store(true, Ordering::Relaxed);
        }
        let fault = IoFault {
            data: node.data.clone().into(),
            fail: node.parameter("fail")?,
            fsync_ms: node.parameter("fsync_ms")?,
        };
        let layer = Layer {
            data: fault.data.clone(),
            stop: node.script(Service::stop_script),
            start: node.start_script(),
            is_stopped: node.is_stopped(),
        };
        node.agent.apply(&layer_name(node), Spec::DiskLayer(layer)).await?;
        if !node.is_stopped() {
            let ready = timeout(READY_TIMEOUT, node.cx.system.ready(&*node.remote)).await;
            tracing::debug!(node = node.name, ?ready, "restarted on the FUSE layer");
        }
        node.apply(Spec::IoFault(fault)).await
    }

    async fn verify(&self, node: &TargetNode, (): &mut ()) -> Result<Observation> {
        // The agent keeps this file in the directory while the fault is active.
        let file = quote(&format!("{}/.deposed-probe", node.data));
        for kind in node.parameter::<Vec<IoKind>>("fail")? {
            let (name, command) = match kind {
                IoKind::Read => ("read", format!("dd if={file} of=/dev/null")),
                IoKind::Write => {
                    ("write", format!("dd if=/dev/zero of={file} count=1 conv=notrunc,nocreat"))
                }
                IoKind::Fsync => ("fsync", format!("sync {file}")),
            };
            let output = node.sh(format!("{command} 2>&1; true")).await?;
            ensure!(
                output.contains("Input/output error") || output.contains("I/O error"),
                "{name} does not fail with EIO"
            );
        }
        // Waiting out a long fsync would stretch the fault, so the probe stops after a second.
        let expected = node.parameter::<u64>("fsync_ms")?.min(1000);
        if expected > 0 {
            let script = format!(
                r#"start=$(date +%s%N); sync {file} >/dev/null 2>&1 &
                for _ in $(seq 50); do sleep 0.02; kill -0 $! 2>/dev/null || break; done
                echo $((($(date +%s%N) - start) / 1000000))"#
            );
            let measured: u64 = node.sh(script).await?.parse().unwrap_or(0);
            ensure!(measured >= expected, "an fsync takes only {measured} ms");
        }
        node.agent.verify(&layer_name(node)).await?;
        eventually(REQUEST_WAIT, || async {
            let observation = node.observe().await?;
            let affected = u64::deserialize(&observation.figures["affected"])?;
            ensure!(affected > 0, "{}", observation.summary);
            Ok(observation)
        })
        .await
    }

    async fn heal(&self, node: &TargetNode, (): &mut ()) -> Result<Observation> {
        // Removing the layer ends the fault even if this first step fails.
        let cleared = node.undo().await;
        let observation = node.agent.undo(&layer_name(node)).await?;
        let mount = format!(" {} fuse.deposed ", node.data.replace(' ', r"\040"));
        ensure!(
            !node.sh("cat /proc/mounts").await?.contains(&mount),
            "the FUSE layer is still mounted"
        );
        cleared.and(Ok(observation))
    }
}
