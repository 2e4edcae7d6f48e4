//! Compares the staleness of reads with a brute-force search over all lags and orders.

use std::collections::BTreeSet;

use deposed_history::{Header, History, Op};

use super::oracle::{End, TestCall, history, is_linearizable, random_calls, rounds, show};
use super::registers::RegisterOp;
use super::{RegisterSpec, SPECS};
use crate::random::Random;
use crate::{Budget, Checker, Staleness, Verdict};

/// A history with a time for each event, in nanoseconds.
struct Timed {
    calls: Vec<TestCall<RegisterOp>>,
    times: Vec<u64>,
}

impl Timed {
    /// Generates a history with stale reads.
    fn random(spec: &RegisterSpec, round: u64) -> Self {
        let mut random = Random::new(round);
        let size = 2 + random.below(7) as usize;
        let info = [0, 0, 10, 30][random.below(4) as usize];
        let mut calls = random_calls(spec, &mut random, size, info);
        let mut written = vec![None];
        for call in &mut calls {
            match &mut call.op {
                RegisterOp::Write(value) | RegisterOp::Cas(_, value) => written.push(*value),
                RegisterOp::Read(value) if random.chance(40) => {
                    *value = written[random.below(written.len() as u64) as usize];
                }
                RegisterOp::Read(_) => {}
            }
        }
        let mut now = 0;
        let times = (0..2 * size)
            .map(|_| {
                // Some events happen at the same time.
                now += random.below(5);
                now
            })
            .collect();
        Self { calls, times }
    }

    fn history(&self, spec: &RegisterSpec) -> History {
        // An operation without a completion leaves a gap in the positions.
        let ends = self.calls.iter().filter(|call| call.end != End::Open).map(|call| call.returned);
        let positions: BTreeSet<usize> =
            self.calls.iter().map(|call| call.invoked).chain(ends).collect();
        let events = history(spec, &self.calls);
        let timed = events.ops().zip(positions).map(|(event, position)| {
            let time = self.time(position);
            Op { time, ..event.to_op() }
        });
        History::from_ops(Header::default(), &timed.collect::<Vec<_>>())
    }

    fn time(&self, position: usize) -> u64 {
        self.times.get(position).copied().unwrap_or(u64::MAX)
    }

    /// Whether the history is linearizable when reads may lag by `lag`.
    fn is_linearizable(&self, spec: &RegisterSpec, lag: u64) -> bool {
        let calls: Vec<TestCall<RegisterOp>> = (self.calls.iter())
            .map(|call| {
                let read = only_reads(call);
                let invoked = self.time(call.invoked).saturating_sub(if read { lag } else { 0 });
                let returned = self.time(call.returned);
                TestCall { invoked: invoked as usize, returned: returned as usize, ..call.clone() }
            })
            .collect();
        is_linearizable(spec, &calls)
    }

    /// The smallest sufficient lag.
    fn least(&self, spec: &RegisterSpec) -> Option<u64> {
        let reads = self.calls.iter().filter(|call| only_reads(call));
        let mut lags = BTreeSet::from([0]);
        for read in reads {
            let ends = self.calls.iter().map(|call| self.time(call.returned));
            lags.extend(ends.map(|end| self.time(read.invoked).saturating_sub(end)));
        }
        lags.into_iter().find(|lag| self.is_linearizable(spec, *lag))
    }
}

fn only_reads(call: &TestCall<RegisterOp>) -> bool {
    matches!(call.op, RegisterOp::Read(_)) || call.end == End::Precondition
}

/// Describes the checker's disagreement with the oracle, if any.
fn wrong(spec: &RegisterSpec, timed: &Timed) -> Option<String> {
    let history = timed.history(spec);
    let analysis = Staleness::default().check(&history, &Budget::unlimited());
    if analysis.undecided.iter().any(|open| open.reason.starts_with("vacuous: ")) {
        let has_ok = timed.calls.iter().any(|call| call.end == End::Ok);
        return has_ok.then(|| format!("not vacuous\n{}", show(&history)));
    }
    let summary = &analysis.summary;
    let expected = timed.least(spec);
    let is_explained = analysis.figures.counts["registers_no_lag_explains"] == 0;
    let agrees = is_explained == expected.is_some()
        && summary.starts_with("none of") == (expected == Some(0));
    // No individual read lags by more than the smallest sufficient lag.
    let most = u64::try_from(analysis.figures.measures["read_lag"].max_ns).unwrap();
    let fits = expected.is_none_or(|expected| most <= expected);
    let verdict = if expected.is_some() { Verdict::Valid } else { Verdict::Unknown };
    (analysis.verdict != verdict || !agrees || !fits)
        .then(|| format!("{expected:?}, {summary}\n{:?}\n{}", timed.times, show(&history)))
}

#[test]
fn the_need_for_lag_agrees_with_brute_force() {
    let mut none = 0;
    let mut some = 0;
    let mut never = 0;
    for round in 0..rounds() {
        for spec in &SPECS {
            let timed = Timed::random(spec, round);
            if let Some(wrong) = wrong(spec, &timed) {
                panic!("round {round}, values {:?}: {wrong}", spec.values);
            }
            match timed.least(spec) {
                Some(0) => none += 1,
                Some(_) => some += 1,
                None => never += 1,
            }
        }
    }
    let least = rounds() / 5;
    assert!(none > least && some > least && never > least, "{none} {some} {never}");
}

/// A failed cas can require a lag that the other operations do not.
#[test]
fn failed_cas_are_observations() {
    let spec = RegisterSpec { cas: true, values: None, observes: true };
    let call =
        |process, op, invoked, returned, end| TestCall { process, op, invoked, returned, end };
    // The cas found that 1 was gone, so 2 had been written, before it returned at 40. The read of 1
    // began at 60, and 2 is still being written until 90.
    let calls = vec![
        call(0, RegisterOp::Write(Some(1)), 0, 1, End::Ok),
        call(0, RegisterOp::Write(Some(2)), 2, 7, End::Ok),
        call(1, RegisterOp::Cas(Some(1), Some(3)), 3, 4, End::Precondition),
        call(1, RegisterOp::Read(Some(1)), 5, 6, End::Ok),
    ];
    let timed = Timed { calls, times: vec![0, 10, 20, 30, 40, 60, 70, 90] };
    assert_eq!(timed.least(&spec), Some(20));
    assert_eq!(wrong(&spec, &timed), None);
}

#[test]
fn a_cas_may_fail_on_a_replica_that_lags() {
    let spec = RegisterSpec { cas: true, values: None, observes: true };
    let call = |op, invoked, returned, end| TestCall { process: 0, op, invoked, returned, end };
    let calls = vec![
        call(RegisterOp::Write(Some(1)), 0, 1, End::Ok),
        call(RegisterOp::Cas(Some(1), Some(2)), 2, 3, End::Precondition),
    ];
    let history = Timed { calls, times: vec![10, 20, 30, 40] }.history(&spec);
    assert_eq!(Staleness::default().check(&history, &Budget::unlimited()).verdict, Verdict::Valid);
}
