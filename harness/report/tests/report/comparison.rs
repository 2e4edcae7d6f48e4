//! Aggregation of compared runs.

use deposed_report::{ComparedRun, Comparison};

use crate::samples::{self, Sample, failover};

pub(crate) fn compared(sample: &Sample) -> ComparedRun {
    ComparedRun { plan: sample.plan.clone(), results: sample.report().results() }
}

fn assert_rows(a: &[ComparedRun], b: &[ComparedRun], rows: &[&str]) {
    let files = Comparison::new(a, b).unwrap().files(&[]);
    let markdown = samples::find(&files, "comparison.md").replace(['*', '`'], "");
    for row in rows {
        assert!(markdown.contains(row), "{row} is not in\n{markdown}");
    }
}

#[test]
fn every_figure_names_the_runs_behind_it() {
    let mut a = vec![compared(&failover(false, &[])); 2];
    a[1].results.metrics.availability = Some(0.9);
    a[1].results.metrics.failover_ns.clear();
    let rows = [
        "# store 3.0: synchronous false (A) against true (B)",
        "| Option synchronous | false | true |",
        "| Writes lost | 41.7% (100 of 240 in 2 runs) | 0% (0 of 70 in 1 run) |",
        "| Failover time | 3.01 s (in 1 run) | 3.01 s (in 1 run) |",
        "| Proven faults | 2 (2 partition in 2 runs) | 1 (1 partition in 1 run) |",
        "| Write availability | 79.8% (69.6% to 90% in 2 runs) | 69.6% (in 1 run) |",
        "| Anomaly lost-acked-write | 100 (in 2 runs) | 0 (in 1 run) |",
    ];
    assert_rows(&a, &[compared(&failover(true, &[]))], &rows);
}

#[test]
fn runs_with_different_settings_are_not_pooled() {
    let mixed = [failover(false, &[]), failover(true, &[])].each_ref().map(compared);
    assert_eq!(Comparison::new(&mixed, &mixed[..1]).unwrap_err(), "option synchronous");
}
