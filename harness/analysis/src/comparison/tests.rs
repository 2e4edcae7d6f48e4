use std::collections::BTreeMap;

use deposed_checkers::{AnomalyKind, Guarantee};
use deposed_core::FaultFamily;
use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};

use super::*;
use crate::figure::Figure;
use crate::injected::Injected;
use crate::{GuaranteeResult, GuaranteeStatus};

const FAULTS: [&str; 3] = ["partition", "pause", "kill"];

/// The lost writes, the seconds with two leaders and those of the failover, in real runs of `redis-sentinel` under
/// each of the [`FAULTS`].
#[allow(clippy::approx_constant, reason = "these are measurements")]
const MEASURED: [&[[f64; 3]]; 3] = [
    &[
        [565.0, 5.25, 4.12],
        [567.0, 5.46, 4.07],
        [598.0, 5.47, 4.22],
        [653.0, 5.20, 4.34],
        [621.0, 6.09, 4.26],
        [586.0, 5.17, 4.18],
        [596.0, 5.34, 4.10],
        [496.0, 6.72, 3.30],
        [588.0, 5.50, 4.19],
    ],
    &[
        [3.0, 0.00, 6.29],
        [3.0, 0.00, 6.28],
        [3.0, 0.00, 4.67],
        [3.0, 0.00, 6.28],
        [3.0, 0.00, 6.30],
        [3.0, 0.00, 6.29],
        [3.0, 0.00, 6.31],
        [3.0, 0.00, 6.29],
        [3.0, 0.00, 6.30],
    ],
    &[
        [8.0, 4.42, 3.26],
        [4.0, 4.21, 3.21],
        [0.0, 0.00, 3.24],
        [5.0, 4.76, 3.24],
        [0.0, 0.00, 3.23],
        [13.0, 4.68, 3.19],
        [10.0, 4.76, 3.13],
        [0.0, 0.00, 3.31],
        [7.0, 4.77, 3.29],
        [11.0, 4.13, 3.15],
    ],
];

/// Lays out a chain of designs, each the reference of the next.
fn layout(designs: usize, faults: &[&str]) -> Layout {
    let design = |position: usize| ComparedDesign {
        reference: position.checked_sub(1),
        ..ComparedDesign::default()
    };
    let experiment = |fault: &&str| ComparedExperiment {
        workload: "log".into(),
        fault: Some(fault.parse().unwrap()),
        after: None,
        length_ms: 1,
        clients: 1,
        rate: Some(1.0),
        designs: (0..designs).collect(),
    };
    Layout {
        designs: (0..designs).map(design).collect(),
        experiments: faults.iter().map(experiment).collect(),
        ..Layout::default()
    }
}

fn run(lost: f64, two_leaders: f64, failover: f64) -> RunSummary {
    let status = if lost > 0.0 {
        GuaranteeStatus::Violated { anomalies: vec![AnomalyKind::LostAckedWrite] }
    } else {
        GuaranteeStatus::Held { challenges: BTreeMap::new(), missed: BTreeMap::new() }
    };
    let injection = Injected {
        place: Default::default(),
        fault: "partition".into(),
        family: FaultFamily::Partition,
        effect: Effect::Proven,
        hit: None,
        listed: None,
        corruption: None,
        overlapped: false,
        challenged: BTreeSet::new(),
        begin_ms: 0,
    };
    let figures = [
        (Figure::LostWrites, lost),
        (Figure::TwoLeaders, two_leaders),
        (Figure::Failover, failover),
    ];
    RunSummary {
        complete: true,
        guarantees: vec![GuaranteeResult { guarantee: Guarantee::Durability, status }],
        injections: vec![injection],
        figures: figures.into(),
        ..RunSummary::default()
    }
}

/// Compares runs, which are given with their design and their experiment.
fn compare(layout: &Layout, runs: &[(usize, usize, RunSummary)]) -> Comparison {
    let mut observations = Vec::new();
    for (trial, (design, experiment, run)) in runs.iter().enumerate() {
        observations.push(Observation {
            trial,
            design: *design,
            experiment: *experiment,
            run: Ok(run),
        });
    }
    Comparison::new(layout, &observations)
}

fn uniform(rng: &mut TestRng) -> f64 {
    f64::from(rng.next_u32()) / f64::from(u32::MAX)
}

/// Draws a run of a store whose figures are as ill-behaved as real ones: it loses nothing or very much, and
/// sometimes needs a second election.
fn noisy_run(rng: &mut TestRng) -> RunSummary {
    let lost = if uniform(rng) < 0.5 { 0.0 } else { (2000.0 * uniform(rng)).ceil() };
    let elections = if uniform(rng) < 0.3 { 2.0 } else { 1.0 };
    run(lost, 1.0 / (0.05 + uniform(rng)), elections * (3.0 + uniform(rng)))
}

/// Plays rounds as a comparison does: it looks after each, and goes on only where something is unclear.
fn play(rounds: usize, mut draw: impl FnMut(usize, usize) -> RunSummary) -> Comparison {
    let layout = layout(2, &FAULTS);
    let mut runs = Vec::new();
    for round in 0..rounds {
        let so_far = (round >= RUNS_ENOUGH).then(|| compare(&layout, &runs));
        for experiment in 0..FAULTS.len() {
            if so_far.as_ref().is_none_or(|so_far| so_far.is_unclear(experiment, 1)) {
                runs.extend([0, 1].map(|design| (design, experiment, draw(design, experiment))));
            }
        }
    }
    compare(&layout, &runs)
}

fn rng() -> TestRng {
    TestRng::deterministic_rng(RngAlgorithm::ChaCha)
}

#[test]
fn at_most_one_in_twenty_comparisons_of_equal_designs_reports_a_difference() {
    let rng = &mut rng();
    for rounds in [4, 7] {
        let reported =
            (0..200).filter(|_| !play(rounds, |_, _| noisy_run(rng)).differences().is_empty());
        let reported = reported.count();
        assert!(reported <= 10, "{reported} of 200 with {rounds} rounds");
    }
}

#[test]
fn resampled_runs_of_one_design_rarely_differ_unless_a_difference_is_planted() {
    let rng = &mut rng();
    let mut comparison = |delay: f64| {
        play(8, |design, experiment| {
            let measured = MEASURED[experiment];
            let [lost, two_leaders, failover] = measured[rng.next_u32() as usize % measured.len()];
            let is_delayed = design == 1 && experiment == 0;
            run(lost, two_leaders, if is_delayed { failover + delay } else { failover })
        })
    };
    let reported = (0..200).filter(|_| !comparison(0.0).differences().is_empty()).count();
    assert!(reported <= 10, "{reported} of 200");
    let is_planted =
        |(row, _): &(&Row, &Sample)| row.experiment == 0 && row.measure == Measure::Failover;
    let found = (0..20).filter(|_| comparison(1.5).differences().iter().any(is_planted)).count();
    assert_eq!(found, 20);
}

#[test]
fn a_planted_difference_is_found_where_it_is() {
    let rng = &mut rng();
    for _ in 0..20 {
        let comparison = play(8, |design, experiment| {
            let mut run = noisy_run(rng);
            if (design, experiment) == (1, 2) {
                *run.figures.get_mut(&Figure::Failover).unwrap() += 5.0;
            }
            run
        });
        let row = comparison.rows_of(2).find(|row| row.measure == Measure::Failover).unwrap();
        assert_eq!(row.samples[1].difference(), Some(Difference::Worse));
    }
}

#[test]
fn a_gap_between_few_runs_is_neither_a_difference_nor_noise() {
    let conclusion = |first: &[f64], second: &[f64]| {
        let mut runs = Vec::new();
        for (design, values) in [first, second].into_iter().enumerate() {
            runs.extend(values.iter().map(|&lost| (design, 0, run(lost, 0.0, 1.0))));
        }
        compare(&layout(2, &FAULTS[..1]), &runs).rows[0].samples[1].difference().unwrap()
    };
    assert_eq!(conclusion(&[316.0], &[71.0]), Difference::TooFewRuns);
    assert_eq!(conclusion(&[300.0, 316.0, 330.0], &[60.0, 71.0, 80.0]), Difference::TooFewRuns);
    assert_eq!(conclusion(&[50.0, 316.0, 330.0], &[60.0, 71.0, 320.0]), Difference::WithinNoise);
    assert_eq!(conclusion(&[70.0, 114.0, 396.0], &[36.0, 68.0, 476.0]), Difference::WithinNoise);
    assert_eq!(conclusion(&[316.0; 5], &[71.0; 5]), Difference::Better);
    assert_eq!(conclusion(&[316.0; 9], &[317.0; 9]), Difference::Alike);
}

#[test]
fn a_run_without_its_fault_gives_no_figure() {
    let spared = RunSummary { injections: Vec::new(), ..run(0.0, 0.0, 1.0) };
    let comparison =
        compare(&layout(2, &FAULTS[..1]), &[(0, 0, run(9.0, 0.0, 1.0)), (1, 0, spared)]);
    assert_eq!(comparison.untested_designs().len(), 1);
    assert!(comparison.shortfalls[0].is_left_out);
}

#[test]
fn a_protection_is_judged_by_the_runs_with_it_without_it_and_without_another_too() {
    let mut layout = layout(3, &FAULTS[..1]);
    layout.protections.push(SwitchedProtection {
        name: "lease".into(),
        note: None,
        guarantees: [Guarantee::Durability].into(),
        experiments: vec![0],
        with: 0,
        without: 1,
        covers: vec![Cover { name: "quorum".into(), without_both: 2 }],
    });
    for (broken, expected, needs_cover) in [
        ([0, 6, 0], Reliance::LoadBearing, false),
        ([0, 1, 0], Reliance::PerhapsLoadBearing, false),
        ([1, 6, 0], Reliance::Insufficient, false),
        ([0, 0, 6], Reliance::Covered(vec!["quorum".into()]), true),
        ([0, 0, 1], Reliance::TooFewRuns, true),
        ([0, 0, 0], Reliance::NotSeenToMatter, true),
    ] {
        let mut runs = Vec::new();
        for (design, broken) in broken.into_iter().enumerate() {
            runs.extend((0..6).map(|round| (design, 0, run(f64::from(round < broken), 0.0, 1.0))));
        }
        let comparison = compare(&layout, &runs);
        assert_eq!(comparison.reliances[0].reliance, expected);
        assert_eq!(comparison.is_worth_playing(0, 2), needs_cover, "{expected:?}");
    }
}

#[test]
fn a_run_that_was_cut_short_counts_only_for_what_it_broke() {
    let cut_short = |lost| RunSummary { complete: false, ..run(lost, 0.0, 1.0) };
    let comparison =
        compare(&layout(2, &FAULTS[..1]), &[(0, 0, cut_short(0.0)), (1, 0, cut_short(9.0))]);
    let [row] = &comparison.rows[..] else { panic!("{comparison:#?}") };
    assert_eq!(row.measure, Measure::Broken(Guarantee::Durability));
    assert_eq!([row.samples[0].rate().runs, row.samples[1].rate().hits], [0, 1]);
}

#[test]
fn a_design_is_not_better_for_the_losses_that_could_not_be_counted() {
    let mut runs = Vec::from_iter(
        (0..6).flat_map(|_| [(0, 0, run(9.0, 0.0, 1.0)), (1, 0, run(0.0, 0.0, 1.0))]),
    );
    let mut uncounted = run(500.0, 0.0, 1.0);
    uncounted.figures.remove(&Figure::LostWrites);
    runs.push((1, 0, uncounted));
    let comparison = compare(&layout(2, &FAULTS[..1]), &runs);
    assert_eq!(comparison.rows[0].samples[1].difference(), Some(Difference::Incomplete));
}
