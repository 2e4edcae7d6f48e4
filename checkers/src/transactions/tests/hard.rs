//! Histories that need a long search unless a related level is tried first.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use deposed_history::{ReadOptions, read};

use super::level;
use crate::transactions::RwRegister;
use crate::{Analysis, Budget, Checker, Verdict};

fn analyze(history: &str, name: &str, budget: &Budget) -> Option<Analysis> {
    let loaded = read(history.as_bytes(), &ReadOptions::default()).ok()?;
    Some(RwRegister { consistency: level(name) }.check(&loaded.history, budget))
}

/// Refuting consistent view is faster than refuting snapshot isolation.
#[test]
fn a_weaker_level_fails() {
    let history = include_str!("hard/no_views.edn");

    let analysis = analyze(history, "snapshot-isolation", &Budget::unlimited());
    let anomaly = analysis.and_then(|mut analysis| analysis.anomalies.pop());
    assert_eq!(anomaly.map(|anomaly| anomaly.kind), Some("G-single-item".into()));
}

/// Finding a serial order is faster than finding a snapshot order.
#[test]
fn a_stronger_level_holds() {
    let history = include_str!("hard/serial.edn");
    // The budget, in clock readings.
    const READINGS: u64 = 50_000;
    let verdict = |name| {
        let readings = AtomicU64::new(0);
        let elapsed = move || Duration::from_secs(readings.fetch_add(1, Ordering::Relaxed));
        let budget = Budget::new(elapsed, Duration::from_secs(READINGS), u64::MAX, 1);
        analyze(history, name, &budget).map(|analysis| analysis.verdict)
    };
    assert_eq!(verdict("strong-snapshot-isolation"), Some(Verdict::Invalid));
    assert_eq!(verdict("snapshot-isolation"), Some(Verdict::Valid));
}
