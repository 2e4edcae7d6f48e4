//! Register histories in which read-only transactions see stale snapshots, as on a replica.

use deposed_history::{Header, History};

use super::oracle::{self, SmallHistory};
use super::register_examples::{X, Y, r, w};
use super::simulator::{Isolation, Simulation};
use super::{check, disagreement, expected, fuzz};
use crate::Verdict;
use crate::random::Random;

#[test]
fn long_histories_with_lagging_reads_are_decided() {
    for (isolation, name) in [
        (Isolation::StrictSerializable, "serializable"),
        (Isolation::StrictSerializable, "snapshot-isolation"),
        (Isolation::Snapshot, "snapshot-isolation"),
    ] {
        for (invocations, keys, lag_max) in [(10_000, 10, 5), (1_000, 3, 2), (1_000, 100, 50)] {
            let simulation = Simulation {
                isolation,
                append: false,
                invocations,
                keys,
                writes_per_key: usize::MAX,
                lag_max,
                ..Simulation::default()
            };
            assert_eq!(
                check(false, &simulation.run(), name).verdict,
                Verdict::Valid,
                "{name}: {simulation:?}"
            );
        }
    }
}

#[test]
fn a_late_violation_among_lagging_reads_has_a_minimal_witness() {
    let valid =
        Simulation { append: false, invocations: 2_000, lag_max: 5, ..Simulation::default() }.run();
    let fractured = [[w(X, -1), w(Y, -1)], [w(X, -2), w(Y, -2)], [r(X, -1), r(Y, -2)]];
    let tail =
        SmallHistory::sequential(false, fractured.map(|mops| (9_999, mops.to_vec()))).history();
    let ops: Vec<_> = valid.ops().chain(tail.ops()).map(|op| op.to_op()).collect();
    for name in ["serializable", "snapshot-isolation"] {
        let analysis = check(false, &History::from_ops(Header::default(), &ops), name);
        assert_eq!(analysis.verdict, Verdict::Invalid, "{analysis:#?}");
        assert_eq!(analysis.anomalies[0].witness.len(), 3);
    }
}

/// Delaying the read-only transactions makes their reads stale, which only some levels allow.
#[test]
fn delayed_readers_match_the_oracle() {
    let mut random = Random::new(51);
    let mut only_stale = 0;
    for _ in 0..fuzz() {
        let mut small = oracle::random(&mut random, false);
        for txn in
            small.txns.iter_mut().filter(|txn| txn.mops.iter().all(|mop| mop.write.is_none()))
        {
            txn.inv += 100;
            txn.ret += 100;
        }
        let expected = expected(&small);
        let serializable = expected[0];
        let strict = expected[2];
        only_stale += u64::from(serializable && !strict);
        if let Some((name, analysis)) = disagreement(&small, &expected) {
            panic!("{name}: {small:#?}\n{analysis:#?}");
        }
    }
    assert!(only_stale > fuzz() / 20, "{only_stale}");
}
