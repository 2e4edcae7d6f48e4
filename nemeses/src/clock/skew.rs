//! The `clock` fault: a jump of the store's wall clock, or a drift of all its clocks.
//!
//! On a node that owns its clock, the agent sets the system clock. Elsewhere, and for a drift that no
//! kernel allows, it moves the clocks of the store's processes.

use std::collections::BTreeSet;

use async_trait::async_trait;
use deposed_agent::clock::ClockChange;
use deposed_agent::host::DescribeHost;
use deposed_agent::{Observation, Spec, SystemClock};
use deposed_core::ClockReading;
use deposed_history::{Disturbance, disturbance};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use crate::Result;
use crate::evidence::{ensure, on_nodes};
use crate::kind::{Built, FaultArgs, NemesisKind};
use crate::node_fault::{NodeFault, TargetNode, adapt};
use crate::process::trace::check_tracing;
use crate::syntax::{Keyword, TIME_UNITS, log_uniform, option_index, quantity, split};

const OPTIONS: [Keyword; 2] =
    [("jump", "step the clock once: jump=-600s"), ("drift", "run fast or slow: drift=-500ppm")];
const TEN_YEARS_MS: f64 = 3.2e11;
/// The relative difference in rate that is tolerated between two healthy clocks.
const RATE_TOLERANCE: f64 = 1e-3;
/// The greatest drift of a system clock, in parts per million. The kernel's limit is 10 %.
const SYSTEM_DRIFT_MAX_PPM: f64 = 90_000.0;
/// The file that identifies a running kernel. Nodes with the same boot id share a clock.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

pub(super) fn kind() -> NemesisKind {
    let about = "make the store's wall clock jump, or all its clocks drift";
    let mut kind = NemesisKind::new("clock", about, build)
        .with_options(&OPTIONS)
        .causing(disturbance::Clock::Wrong)
        .on_any_nodes()
        .tracing();
    kind.abilities.skews_clocks = true;
    kind
}

fn build(args: &FaultArgs<'_>) -> Built {
    let option = args.option();
    let mut clock = Clock::default();
    if let Some((name, amount)) = option.map(|text| split(text, '=')) {
        clock.change = Some(OPTIONS[option_index(name, &OPTIONS)?].0);
        let (units, max, hint) = match name {
            "drift" => (
                &[("ppm", 1.0), ("%", 1e4)][..],
                1e6,
                "expected a rate below 100%, such as 500ppm or -2%",
            ),
            _ => (
                TIME_UNITS,
                TEN_YEARS_MS,
                "expected an offset from 1ms to 10 years, such as 200ms or -1.5s",
            ),
        };
        let parse = |text| {
            quantity(text, units).filter(|value| (1.0..max).contains(&value.abs())).ok_or(hint)
        };
        clock.amount = amount.map(parse).transpose()?;
    }
    adapt(clock, args)
}

#[derive(Default)]
struct Clock {
    /// One of [`OPTIONS`], or random.
    change: Option<&'static str>,
    /// Milliseconds, or parts per million for a drift. Random if absent.
    amount: Option<f64>,
    boot_ids: OnceCell<std::collections::BTreeMap<String, String>>,
}

impl Clock {
    fn draw_change(&self, rng: &mut ChaCha8Rng) -> ClockChange {
        let change = self.change.unwrap_or(OPTIONS[rng.random_range(0..OPTIONS.len())].0);
        let range = if change == "drift" { 100.0..SYSTEM_DRIFT_MAX_PPM } else { 10.0..600_000.0 };
        let sign = if rng.random() { 1.0 } else { -1.0 };
        let amount = self.amount.unwrap_or(sign * log_uniform(range, rng)).round();
        match change {
            "jump" => ClockChange::Jump { offset_ms: amount as i64 },
            _ => ClockChange::Drift { rate_ppm: amount },
        }
    }

    /// Builds the request to set a node's system clock. It lists the boot ids of the controller and
    /// of all other nodes, so that the agent can refuse a clock that is in fact shared.
    async fn system_clock(&self, node: &TargetNode, change: ClockChange) -> Result<Spec> {
        let names = node.cx.node_names();
        let read = |name| async move { Ok(node.cx.remote(name)?.ask(DescribeHost).await?.boot_id) };
        let mut boot_ids = self.boot_ids.get_or_try_init(|| on_nodes(&names, read)).await?.clone();
        boot_ids.remove(&node.name);
        let mut others: BTreeSet<String> = boot_ids.into_values().collect();
        others.extend(std::fs::read_to_string(BOOT_ID).map(|id| id.trim().to_owned()));
        Ok(Spec::SystemClock(SystemClock { others, change }))
    }
}

fn change_for(node: &TargetNode) -> Result<ClockChange> {
    Ok(serde_json::from_value(node.parameters["motions"][&node.name].clone())?)
}

/// Returns whether a change is made to the clock of the node's machine.
fn sets_system_clock(node: &TargetNode, change: &ClockChange) -> bool {
    let is_beyond_kernel =
        matches!(change, ClockChange::Drift { rate_ppm } if rate_ppm.abs() > SYSTEM_DRIFT_MAX_PPM);
    // A container shares its host's clock with its neighbours.
    node.cx.cluster.orchestrator().is_none()
        && node.cx.own_clocks.contains(&node.name)
        && !is_beyond_kernel
}

/// Checks without the agent that the system clock follows `change`, or is correct if it is `None`.
fn check_offset(
    before: &ClockReading,
    now: &ClockReading,
    change: Option<&ClockChange>,
) -> Result<()> {
    let elapsed = now.at.saturating_duration_since(before.at);
    let offset = now.wall_ns - before.wall_ns - elapsed.as_nanos() as i64;
    let error = (before.error + now.error + elapsed.mul_f64(RATE_TOLERANCE)).as_nanos() as i64;
    let (min, max) = change.map_or(0..=0, |change| change.reach(elapsed)).into_inner();
    let consistent = offset + error >= min && offset - error <= max;
    let [offset, error, min, max] = [offset, error, min, max].map(|ns| ns as f64 / 1e6);
    ensure!(
        consistent,
        "`date` moved by {offset:+.1} ± {error:.1} ms; expected {min:+.1} to {max:+.1} ms"
    );
    Ok(())
}

#[async_trait]
impl NodeFault for Clock {
    /// The system clock before the injection, if that is the clock being changed.
    type State = Option<ClockReading>;
    const HITS_AUXILIARY: bool = true;

    fn disturbance_on(&self, node: &str, parameters: &Value, declared: Disturbance) -> Disturbance {
        match serde_json::from_value(parameters["motions"][node].clone()) {
            Ok(ClockChange::Jump { offset_ms }) => disturbance::Clock::JumpMs(offset_ms).into(),
            Ok(ClockChange::Drift { rate_ppm }) => {
                disturbance::Clock::DriftPpm(rate_ppm.round() as i64).into()
            }
            Ok(ClockChange::Standstill { .. }) | Err(_) => declared,
        }
    }

    fn draw(&self, nodes: &[String], rng: &mut ChaCha8Rng) -> Value {
        let changes: Value =
            nodes.iter().map(|node| (node, json!(self.draw_change(rng)))).collect();
        json!({ "motions": changes })
    }

    async fn check(&self, node: &TargetNode) -> Result<()> {
        let example = self.draw_change(&mut rand::SeedableRng::seed_from_u64(0));
        if !sets_system_clock(node, &example) {
            return check_tracing(node).await;
        }
        node.agent.check(self.system_clock(node, example).await?).await
    }

    async fn inject(&self, node: &TargetNode, before: &mut Self::State) -> Result<()> {
        let change = change_for(node)?;
        if !sets_system_clock(node, &change) {
            node.take_over_clocks().await?;
            return node.change_clocks(&change).await;
        }
        *before = Some(ClockReading::take(&*node.remote).await?);
        node.apply(self.system_clock(node, change).await?).await
    }

    async fn verify(&self, node: &TargetNode, before: &mut Self::State) -> Result<Observation> {
        let Some(before) = before else { return node.observe_clocks().await };
        check_offset(before, &ClockReading::take(&*node.remote).await?, Some(&change_for(node)?))?;
        node.observe().await
    }

    async fn heal(&self, node: &TargetNode, before: &mut Self::State) -> Result<Observation> {
        let Some(before) = before else { return node.heal_clocks().await };
        let observation = node.undo().await?;
        check_offset(before, &ClockReading::take(&*node.remote).await?, None)?;
        Ok(observation)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn measured_offsets_must_match_the_change_within_their_error() {
        let before = ClockReading {
            wall_ns: 0,
            at: Instant::now(),
            error: Duration::from_millis(4),
            offset_ns: 0,
        };
        for (change, offsets_ms) in [
            (None, [-20, -5, 5, 20]),
            (Some(ClockChange::Jump { offset_ms: -600 }), [-620, -605, -600, 0]),
            (Some(ClockChange::Drift { rate_ppm: -50_000.0 }), [-120, -100, 0, 20]),
        ] {
            let accepted = offsets_ms.map(|ms| {
                let now = ClockReading {
                    wall_ns: (2000 + ms) * 1_000_000,
                    at: before.at + Duration::from_secs(2),
                    ..before
                };
                check_offset(&before, &now, change.as_ref()).is_ok()
            });
            assert_eq!(accepted, [false, true, true, false], "{change:?}");
        }
    }
}
