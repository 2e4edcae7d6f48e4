//! Faults against real processes, packets and files, on nodes made of Linux namespaces. Needs root.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod agents;
mod clock;
mod crash_points;
mod disks;
mod executor;
mod machines;
mod namespaces;
mod network;
mod processes;
mod specs;
mod store;

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use deposed_core::{Choice, ClusterView, Effect, Evidence, FaultContext, FaultError, NemesisHooks};
use deposed_nemeses::{Agents, Nemeses, SharedState};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

/// The longest wait for a condition.
const PATIENCE: Duration = Duration::from_secs(60);

/// Parts of the summaries which say only that the store has not run into the fault yet. A store that
/// is short of CPU time may take longer to do so than a verification waits.
const NOT_YET: [&str; 6] = [
    "no packet of the store",
    "no connection over",
    ": 0 requests of the store",
    ": 0 syncs of the store",
    "stopped in only",
    "does not run at all",
];

/// One injection that a test drives step by step. Failures to verify or heal become `Err(summary)`.
struct Fault {
    nemesis: Box<dyn NemesisHooks>,
    cx: FaultContext,
    choice: Choice,
    name: String,
}

/// Returns state whose agents have a lease of the given length.
fn lease(seconds: u64) -> SharedState {
    SharedState { agents: Agents::new(Duration::from_secs(seconds)), ..SharedState::default() }
}

impl Fault {
    async fn prepare(
        spec: &str,
        cx: &FaultContext,
        shared: &SharedState,
    ) -> Result<Self, FaultError> {
        static NEXT_ID: AtomicU32 = AtomicU32::new(1);
        let mut nemesis = Nemeses::builtin().prepare(&spec.parse().unwrap(), cx, shared).await?;
        nemesis.baseline(cx).await?;
        let view = ClusterView {
            nodes: cx.node_names(),
            available: cx.node_names(),
            primaries: vec!["n1".into()],
            ..ClusterView::default()
        };
        let choice = nemesis.choose(&view, &mut ChaCha8Rng::seed_from_u64(1))?;
        let name = format!("test-{}", NEXT_ID.fetch_add(1, Ordering::Relaxed));
        Ok(Self { nemesis, cx: cx.clone(), choice, name })
    }

    async fn ready(spec: &str, cx: &FaultContext) -> Self {
        Self::prepare(spec, cx, &lease(300)).await.unwrap()
    }

    async fn injected(spec: &str, cx: &FaultContext) -> Self {
        let mut fault = Self::ready(spec, cx).await;
        fault.inject().await.unwrap();
        fault
    }

    async fn proven(spec: &str, cx: &FaultContext) -> Self {
        let mut fault = Self::injected(spec, cx).await;
        fault.until_proven().await;
        fault
    }

    async fn inject(&mut self) -> Result<(), FaultError> {
        self.nemesis.inject(&self.cx, &self.choice, &self.name).await
    }

    async fn verify(&mut self) -> Result<Evidence, String> {
        proven(self.nemesis.verify(&self.cx, &self.choice, &self.name).await)
    }

    /// Verifies until a result `is_final`, or else returns the last one.
    async fn verify_until(
        &mut self,
        is_final: impl Fn(&Result<Evidence, String>) -> bool,
    ) -> Result<Evidence, String> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let result = self.verify().await;
            if is_final(&result) || Instant::now() > deadline {
                return result;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Waits for the store to run into the fault. Any other reason for doubt fails at once.
    async fn until_proven(&mut self) -> Evidence {
        let is_early = |summary: &String| NOT_YET.iter().any(|part| summary.contains(part));
        let result = self.verify_until(|result| !result.as_ref().is_err_and(is_early)).await;
        result.unwrap_or_else(|summary| panic!("{:?}: {summary}", self.choice))
    }

    /// Waits for a contradiction that a single sample or measurement can miss.
    async fn until_disproven(&mut self, expected: &str) {
        let is_expected = |summary: &String| summary.contains(expected);
        let result = self.verify_until(|result| result.as_ref().is_err_and(is_expected)).await;
        assert_fails(result, expected);
    }

    async fn heal(&mut self) -> Result<Evidence, String> {
        proven(self.nemesis.heal(&self.cx, &self.choice, &self.name).await)
    }
}

fn proven(result: Result<Evidence, FaultError>) -> Result<Evidence, String> {
    let evidence = result.map_err(|error| error.to_string())?;
    if evidence.effect == Effect::Proven { Ok(evidence) } else { Err(evidence.summary) }
}

#[track_caller]
fn assert_fails<T>(result: Result<T, impl ToString>, expected: &str) {
    let message =
        result.err().unwrap_or_else(|| panic!("succeeded, expected: {expected}")).to_string();
    assert!(message.contains(expected), "{message}\nexpected: {expected}");
}

async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
