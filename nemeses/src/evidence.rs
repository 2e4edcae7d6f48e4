//! Helpers for collecting evidence on several nodes and combining it.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_agent::Observation;
use deposed_core::{Effect, Evidence, FaultError};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::Result;

/// The time that processes get to stop, exit or resume before they contradict a fault.
pub(crate) const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Returns [`FaultError::Contradicted`] with a formatted message unless a condition holds.
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(deposed_core::FaultError::Contradicted(format!($($message)+)));
        }
    };
}
pub(crate) use ensure;

/// Repeats a check while it is contradicted, for at most `limit`.
pub(crate) async fn eventually<T, F: Future<Output = Result<T>>>(
    limit: Duration,
    check: impl Fn() -> F,
) -> Result<T> {
    let start = Instant::now();
    let deadline = start + limit;
    loop {
        match check().await {
            Err(FaultError::Contradicted(_)) if Instant::now() < deadline => {}
            result => return result,
        }
        // Most effects show within milliseconds. Those that do not must not cost much CPU time.
        sleep((start.elapsed() / 2).min(Duration::from_millis(150))).await;
    }
}

/// Runs `action` for all nodes concurrently and to completion. Returns the first error, if any.
pub(crate) async fn on_nodes<'a, T, F: Future<Output = Result<T>>>(
    nodes: &'a [String],
    action: impl Fn(&'a str) -> F,
) -> Result<BTreeMap<String, T>> {
    let actions: Vec<F> = nodes.iter().map(|node| action(node)).collect();
    let results = join_all(actions).await;
    nodes
        .iter()
        .zip(results)
        .map(|(node, result)| Ok((node.clone(), result.map_err(|error| at_node(node, error))?)))
        .collect()
}

/// Prefixes an error with the node's name, unless it already names the node.
pub(crate) fn at_node(node: &str, mut error: FaultError) -> FaultError {
    if let FaultError::Contradicted(text) | FaultError::Unsupported(text) = &mut error
        && !text.starts_with(node)
    {
        *text = format!("{node}: {text}");
    }
    error
}

/// Creates a confirming observation.
pub(crate) fn observed(summary: impl Into<String>, figures: Value) -> Observation {
    Observation { holds: true, summary: summary.into(), figures }
}

/// Combines per-node results. The evidence is proven only if every node confirms it, except for
/// nodes on which nothing was changed. If that is all of them, the fault was skipped.
pub(crate) fn combine(results: Vec<(String, Result<Observation>)>) -> Evidence {
    let mut summaries = Vec::new();
    let mut errors = Vec::new();
    let mut figures = json!({});
    let is_skipped = |(_, result): &(_, _)| matches!(result, Err(FaultError::NoTarget(_)));
    let skipped = !results.is_empty() && results.iter().all(is_skipped);
    for (node, result) in results {
        match result {
            Err(FaultError::NoTarget(reason)) => summaries.push(format!("{node}: {reason}")),
            Ok(Observation { holds: false, summary, .. }) => {
                errors.push(format!("{node}: {summary}"))
            }
            Ok(observation) => {
                summaries.push(format!("{node}: {}", observation.summary));
                figures[node] = observation.figures;
            }
            Err(error) => errors.push(at_node(&node, error).to_string()),
        }
    }
    let (effect, parts) = if errors.is_empty() {
        (if skipped { Effect::Skipped } else { Effect::Proven }, summaries)
    } else {
        (Effect::Indeterminate, errors)
    };
    Evidence { effect, summary: parts.join("; "), figures }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_observation_that_does_not_hold_proves_nothing() {
        let seen = observed("stopped", json!({}));
        let missed = Observation { holds: false, ..observed("still running", json!({})) };
        let evidence = combine(vec![("n1".into(), Ok(seen)), ("n2".into(), Ok(missed))]);
        assert_eq!(
            (evidence.effect, &*evidence.summary),
            (Effect::Indeterminate, "n2: still running")
        );
    }
}
