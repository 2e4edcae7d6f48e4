//! Valid and invalid examples of every fencing anomaly.

use crate::{Analysis, Budget, Checker, Fencing, Guarantees, Verdict};
use deposed_history::fencing::{Grant, LogEvent, Seen, Served};
use deposed_history::{OpType, Position};

use super::script::{MS, R, Script, at, leader, lease, lock, names, permitted};
use super::simulated::Payload as _;

const OK: OpType = OpType::Ok;
const INFO: OpType = OpType::Info;

fn check(script: Script) -> Analysis {
    let analysis = script.check(Guarantees::default());
    let faults = analysis.undecided.iter().filter(|why| why.reason.contains("bug in the checker"));
    assert_eq!(faults.count(), 0, "{:#?}", analysis.undecided);
    analysis
}

#[track_caller]
fn bad(script: Script, expected: &[&str]) -> Analysis {
    let analysis = check(script);
    assert_eq!(names(&analysis), expected, "{analysis:#?}");
    assert_eq!(analysis.verdict, Verdict::Invalid);
    analysis
}

#[track_caller]
fn good(script: Script) -> Analysis {
    let analysis = check(script);
    assert_eq!(analysis.verdict, Verdict::Valid, "{analysis:#?}");
    analysis
}

fn start() -> Script {
    Script::default()
}

/// Process 1 held a lease for 5 ms; process 2 has had the next one since 12 and written under it.
fn taken_over() -> Script {
    start()
        .acquire(1, (0, 2), lease(33, 5))
        .acquire(2, (10, 12), lease(34, 50))
        .write(2, (13, 14), 34, "b", OK)
        .line(14, 1, 34, "b", true)
}

#[test]
fn an_empty_history_proves_nothing() {
    let analysis = check(start());
    assert_eq!(analysis.verdict, Verdict::Unknown);
    assert!(analysis.undecided[0].reason.starts_with("vacuous"));
}

#[test]
fn a_holder_may_renew_its_lease_after_it_has_reconnected() {
    let renewed = || {
        let timed_out = start().acquire(1, (0, 2), lease(33, 50)).write(1, (3, 5), 33, "a", INFO);
        timed_out.renew(2, (6, 7), lease(33, 50))
    };
    good(renewed().write(2, (8, 9), 33, "b", OK).line(9, 1, 33, "b", true));
    bad(renewed().acquire(3, (52, 53), lease(34, 50)), &["lease-overlap"]);
}

#[test]
fn an_orderly_handover_is_fine() {
    good(
        start()
            .acquire(1, (0, 2), lock(33))
            .write(1, (3, 5), 33, "a", OK)
            .release(1, (6, 7), 33, OK)
            .acquire(2, (8, 9), lock(34))
            .write(2, (10, 12), 34, "b", OK)
            .release(2, (13, 14), 34, OK)
            .line(5, 1, 33, "a", true)
            .line(12, 2, 34, "b", true),
    );
}

#[test]
fn a_refused_stale_write_is_fine_and_measured() {
    let analysis =
        good(taken_over().write(1, (15, 17), 33, "a", OpType::Fail).line(17, 2, 33, "a", false));
    let first = &analysis.figures.measures["takeover_to_first_refusal"];
    assert_eq!(first.max_ns as u64, 5 * MS, "granted by 12, refused at 17");
}

#[test]
fn an_accepted_stale_write_is_a_token_regression() {
    let analysis = bad(
        taken_over().write(1, (15, 17), 33, "a", OK).line(17, 2, 33, "a", true),
        &["stale-token-accepted", "token-regression"],
    );
    let stale = &analysis.anomalies[0];
    assert_eq!(stale.kind, "stale-token-accepted");
    assert_eq!(stale.edges.len(), 2);
    assert_eq!(stale.key.as_deref(), Some(R));
}

#[test]
fn without_a_log_acknowledgements_show_that_a_stale_write_was_accepted() {
    let script = || start().acquire(1, (0, 2), lease(33, 5)).acquire(2, (10, 12), lease(34, 50));
    let last = |script: Script| script.snapshot(1, Seen::Every(vec!["a", "b"]));
    let analysis = bad(
        last(script().write(2, (13, 14), 34, "b", OK).write(1, (15, 17), 33, "a", OK)),
        &["stale-token-accepted"],
    );
    let sizes = &analysis.figures.violations["stale-token-accepted"].sizes;
    assert_eq!(sizes.max_ns as u64, MS, "the newer by 14, the older from 15 on");
    // They overlap: either may have come first.
    good(last(script().write(2, (13, 16), 34, "b", OK).write(1, (15, 17), 33, "a", OK)));
}

#[test]
fn a_superseded_token_is_permitted_unless_tokens_are_validated() {
    let script = || {
        start()
            .acquire(1, (0, 2), lease(33, 5))
            .acquire(2, (10, 12), lease(34, 50))
            .write(1, (15, 17), 33, "a", OK)
            .line(16, 1, 33, "a", true)
    };
    let analysis = good(script());
    let exposure = &analysis.figures.permitted["stale-token-after-newer-grant"];
    assert_eq!((exposure.count, exposure.sizes.max_ns as u64), (1, 4 * MS));
    let guarantees = Guarantees { validated_tokens: true, ..Guarantees::default() };
    assert_eq!(names(&script().check(guarantees)), ["stale-token-after-newer-grant"]);
}

#[test]
fn one_token_for_two_holders_is_a_duplicate() {
    bad(
        start()
            .acquire(1, (0, 2), lock(33))
            .release(1, (3, 4), 33, OK)
            .acquire(2, (5, 6), lock(33))
            .write(2, (7, 8), 33, "b", OK)
            .line(8, 1, 33, "b", true),
        &["duplicate-token"],
    );
    // Reentered, not granted again.
    good(start().acquire(1, (0, 2), lock(33)).acquire(1, (3, 4), lock(33)));
    bad(
        start().acquire(1, (0, 2), lock(33)).release(1, (3, 4), 33, OK).acquire(
            1,
            (5, 6),
            lock(33),
        ),
        &["duplicate-token"],
    );
}

#[test]
fn tokens_may_not_go_back_in_real_time() {
    let script = |second: (u64, u64)| {
        start().acquire(1, (0, 2), lock(34)).release(1, (3, 4), 34, OK).acquire(2, second, lock(33))
    };
    let analysis = bad(script((5, 6)), &["token-grant-order"]);
    assert_eq!(analysis.anomalies[0].edges.len(), 2);
    // The second acquire was invoked before the first completed.
    good(script((1, 6)));
}

#[test]
fn a_token_needs_a_grant_or_an_indeterminate_acquire() {
    let forged = || {
        start().acquire(1, (0, 2), lock(33)).write(1, (3, 4), 40, "a", OK).line(4, 1, 40, "a", true)
    };
    bad(forged(), &["unissued-token"]);
    good(forged().indeterminate_acquire(2, (1, 3)));
    // The indeterminate acquire began too late.
    bad(forged().indeterminate_acquire(2, (5, 6)), &["unissued-token"]);
    // One indeterminate acquire explains only one token.
    bad(forged().indeterminate_acquire(2, (1, 3)).line(5, 2, 41, "b", true), &["unissued-token"]);
    good(forged().log(&LogEvent::Granted { resource: R, token: 40, at: None }));
    // The token was used before it was requested.
    bad(start().acquire(1, (5, 7), lock(40)).line(4, 1, 40, "a", true), &["unissued-token"]);
}

#[test]
fn a_lock_has_one_holder_at_a_time() {
    let script = |release: (u64, u64), kind| {
        start()
            .acquire(1, (0, 2), lock(33))
            .acquire(2, (3, 5), lock(34))
            .release(1, release, 33, kind)
            .release(2, (10, 11), 34, OK)
    };
    let analysis = bad(script((8, 9), OK), &["mutual-exclusion"]);
    assert_eq!(analysis.figures.measures["mutual-exclusion"].max_ns as u64, 3 * MS);
    // The release was concurrent with the second acquire.
    good(script((4, 9), OK));
    good(script((4, 9), INFO));
    bad(script((6, 9), INFO), &["mutual-exclusion"]);
    // A release that failed released nothing.
    bad(script((4, 9), OpType::Fail), &["mutual-exclusion"]);
    // A disconnected client may have lost its lock.
    good(start().acquire(1, (0, 2), lock(33)).write(1, (3, 4), 33, "a", INFO).acquire(
        2,
        (5, 6),
        lock(34),
    ));
    good(start().indeterminate_acquire(1, (0, 2)).acquire(2, (3, 5), lock(34)));
}

#[test]
fn a_lease_is_not_granted_again_while_it_certainly_lasts() {
    let script = || {
        start().acquire(1, (0, 2), lease(33, 10)).acquire(2, (4, 9), lease(34, 10)).release(
            2,
            (20, 21),
            34,
            OK,
        )
    };
    let analysis = bad(script(), &["lease-overlap"]);
    // The default drift may shorten the lease of 10 ms by a thousandth.
    let overlap = (MS - 10 * MS / 1000) as i64;
    assert_eq!(analysis.figures.measures["lease-overlap"].max_ns, overlap);
    assert_eq!(analysis.figures.measures["lease_handover_margin"].min_ns, -(MS as i64));
    // The overlap is within the clock bounds.
    let lease_bounds = |clock_error_ms, drift| Guarantees {
        clock_error_ms,
        clock_drift: drift,
        ..Guarantees::default()
    };
    assert_eq!(script().check(lease_bounds(1, 0.0)).verdict, Verdict::Valid);
    assert_eq!(script().check(lease_bounds(0, 0.1)).verdict, Verdict::Valid);
    assert_eq!(script().check(lease_bounds(0, 0.05)).verdict, Verdict::Invalid);
    // The guarantee is waived.
    let analysis = script().check(Guarantees { lease: Some(false), ..Guarantees::default() });
    assert_eq!((analysis.verdict, permitted(&analysis)), (Verdict::Valid, vec!["lease-overlap"]));
    good(script().release(1, (3, 4), 33, INFO));
}

#[test]
fn a_handover_within_the_error_of_clocks_is_fine() {
    let guarantees = Guarantees { clock_error_ms: 2, clock_drift: 0.01, ..Guarantees::default() };
    let script = start().acquire(1, (0, 2), lease(33, 10)).acquire(2, (10, 12), lease(34, 10));
    let analysis = script.check(guarantees);
    assert_eq!(analysis.verdict, Verdict::Valid);
    assert_eq!(analysis.figures.measures["lease_handover_margin"].max_ns as u64, 2 * MS);
}

#[test]
fn a_renewed_lease_lasts_longer_and_none_is_renewed_once_lost() {
    let renewed = || start().acquire(1, (0, 2), lease(33, 10)).renew(1, (8, 9), lease(33, 10));
    bad(renewed().acquire(2, (12, 13), lease(34, 10)), &["lease-overlap"]);
    good(renewed().acquire(2, (17, 18), lease(34, 10)));
    bad(
        start().acquire(1, (0, 2), lease(33, 5)).acquire(2, (6, 7), lease(34, 10)).renew(
            1,
            (8, 9),
            lease(33, 10),
        ),
        &["lease-overlap", "lost-notification"],
    );
}

#[test]
fn a_client_may_not_trust_an_expired_lease() {
    let until = |ms: u64| Grant { valid_until_ns: Some(ms * MS), ..lease(33, 10) };
    good(start().acquire(1, (0, 2), until(12)));
    bad(start().acquire(1, (0, 2), until(13)), &["overclaimed-lease"]);
    // The service's log shows that the client counted from the reply.
    let granted = LogEvent::Granted { resource: R, token: 33, at: at(1) };
    bad(start().acquire(1, (0, 2), until(12)).log(&granted), &["overclaimed-lease"]);

    let logged = |script: Script| script.line(20, 1, 33, "w", true);
    let held = || start().acquire(1, (0, 2), lease(33, 10));
    good(logged(held().trusting_write(1, (12, 13), 33)));
    bad(logged(held().trusting_write(1, (13, 14), 33)), &["overclaimed-lease"]);
    // A renewal of unknown outcome, by another thread of the client, may have come through.
    let renewing = held().call(3, (3, 4), "renew", INFO, token(33), token(33));
    good(logged(renewing.trusting_write(1, (13, 14), 33)));
}

fn token(token: i64) -> deposed_history::Value {
    deposed_history::fencing::Token(token).to_value()
}

#[test]
fn use_after_release_is_permitted_until_the_token_is_stale() {
    let released = || {
        start()
            .acquire(1, (0, 2), lock(33))
            .release(1, (3, 4), 33, OK)
            .write(1, (5, 6), 33, "a", OK)
            .line(6, 2, 33, "a", true)
    };
    assert_eq!(permitted(&good(released())), ["use-after-release"]);
    bad(
        released().acquire(2, (4, 5), lock(34)).line(5, 1, 34, "b", true),
        &["stale-token-accepted", "token-regression", "use-after-release"],
    );
}

#[test]
fn acknowledged_writes_must_survive() {
    let written = || {
        start()
            .acquire(1, (0, 2), lock(33))
            .write(1, (3, 5), 33, "a", OK)
            .write(1, (6, 8), 33, "b", OK)
            .line(5, 1, 33, "a", true)
    };
    let kept = || written().line(8, 2, 33, "b", true);
    bad(kept().snapshot(2, Seen::Every(vec!["a"])), &["lost-acked-write"]);
    bad(kept().snapshot(2, Seen::Last(Some("a"))), &["lost-acked-write"]);
    good(kept().snapshot(2, Seen::Last(Some("b"))));
    // Replicas lag, so one of the latest epoch that has the write is enough.
    good(kept().snapshot(2, Seen::Every(vec!["a"])).snapshot(2, Seen::Every(vec!["a", "b"])));
    bad(
        kept().snapshot(2, Seen::Every(vec!["a"])).snapshot(1, Seen::Every(vec!["a", "b"])),
        &["lost-acked-write"],
    );
    // One replica lists all writes and the other only its latest.
    let lists = || kept().snapshot(2, Seen::Every(vec!["a"]));
    bad(lists().snapshot(2, Seen::Last(Some("a"))), &["lost-acked-write"]);
    good(lists().snapshot(2, Seen::Last(Some("b"))));
    // Without a snapshot, the log decides.
    let analysis = bad(written().line(8, 2, 33, "b", false), &["lost-acked-write"]);
    assert_eq!(analysis.figures.counts["acknowledged_then_refused"], 1);
    bad(written(), &["lost-acked-write"]);
    good(kept());
    // An indeterminate write need not survive.
    good(
        start()
            .write(1, (3, 5), 33, "a", OK)
            .write(1, (6, 8), 33, "b", INFO)
            .snapshot(2, Seen::Every(vec!["a"])),
    );
}

#[test]
fn reads_of_a_later_epoch_show_what_is_lost() {
    let read = |epoch, ids: &[&'static str]| {
        start()
            .append(1, (0, 2), "a", leader("n1", 1))
            .append(1, (3, 4), "b", leader("n2", 2))
            .read(2, (5, 6), Seen::Every(ids.to_vec()), Some(leader("n2", epoch)))
    };
    bad(read(2, &["b"]), &["lost-acked-write"]);
    good(read(2, &["a", "b"]));
    bad(read(1, &["b"]), &["dual-leader", "stale-read"]);
    let prefix = read(2, &["b"]).history().prefix(Position::NEVER);
    let analysis = Fencing::new(&Guarantees::default()).check(&prefix, &Budget::unlimited());
    assert_eq!(names(&analysis), ["stale-read"], "{analysis:#?}");
    // If reads may be stale, only a leader's read shows a loss.
    let findings = |by: Served<'static>| {
        let history = start()
            .append(1, (0, 2), "a", leader("n1", 1))
            .append(1, (3, 4), "b", leader("n2", 2))
            .read(2, (5, 6), Seen::Every(vec!["b"]), Some(by));
        let analysis = history.check(Guarantees::NONE);
        assert_eq!(analysis.verdict, Verdict::Valid);
        permitted(&analysis).into_iter().filter(|name| *name == "lost-acked-write").count()
    };
    assert_eq!(findings(leader("n2", 2)), 1);
    assert_eq!(findings(Served { leader: false, ..leader("n3", 2) }), 0);
}

#[test]
fn unconfirmed_writes_are_undecided() {
    let analysis = check(start().write(1, (0, 1), 33, "a", OK));
    assert_eq!(analysis.verdict, Verdict::Unknown);
    assert!(analysis.undecided[0].reason.contains("may be lost"), "{:?}", analysis.undecided);
    assert!(analysis.undecided[0].lacks_reads);
}

#[test]
fn a_write_takes_effect_once() {
    let written = || start().write(1, (0, 1), 33, "a", OK).line(1, 1, 33, "a", true);
    bad(written().line(2, 2, 33, "a", true), &["duplicate-apply"]);
    good(written().line(2, 2, 33, "a", false));
    bad(written().snapshot(1, Seen::Every(vec!["a", "a"])), &["duplicate-apply"]);
}

#[test]
fn two_leaders_at_once_are_measured_by_what_they_served() {
    let served = |old: (u64, u64)| {
        start()
            .append(1, (0, 2), "a", leader("n1", 5))
            .append(2, (10, 12), "b", leader("n2", 6))
            .append(1, old, "c", leader("n1", 5))
            .snapshot(6, Seen::Every(vec!["a", "b", "c"]))
    };
    let analysis = bad(served((20, 22)), &["dual-leader", "dual-leader-effect"]);
    assert_eq!(analysis.figures.measures["two_leaders_window"].max_ns as u64, 8 * MS);
    good(served((11, 22)));
    // A follower that lags does not lead.
    let follower = deposed_history::fencing::Served { leader: false, ..leader("n1", 5) };
    good(
        start()
            .append(1, (0, 2), "a", leader("n1", 5))
            .append(2, (10, 12), "b", leader("n2", 6))
            .read(3, (13, 14), Seen::Every(vec!["a", "b"]), Some(follower))
            .snapshot(6, Seen::Every(vec!["a", "b"])),
    );
    bad(
        start()
            .append(1, (0, 2), "a", leader("n1", 5))
            .append(2, (1, 3), "b", leader("n2", 5))
            .snapshot(6, Seen::Every(vec!["a", "b"])),
        &["dual-leader"],
    );
}

#[test]
fn an_old_leader_without_a_lease_may_read_through_to_a_resource_with_a_log() {
    let verdict = |seen| {
        let script = start()
            .on(R)
            .append(1, (0, 2), "a", leader("n1", 5))
            .line(1, 1, 5, "a", true)
            .append(2, (10, 12), "b", leader("n2", 6))
            .line(11, 2, 6, "b", true)
            .read(3, (20, 22), Seen::Last(Some(seen)), Some(leader("n1", 5)));
        script.check(Guarantees { lease: Some(false), ..Guarantees::default() }).verdict
    };
    assert_eq!([verdict("b"), verdict("a")], [Verdict::Valid, Verdict::Invalid]);
}

#[test]
fn logged_leader_terms_may_not_overlap() {
    let led = |node, epoch, from: u64, to: u64, error: u64| LogEvent::LeaderPeriod {
        node,
        epoch,
        from_ns: from * MS,
        to_ns: to * MS,
        error_ns: error * MS,
    };
    bad(start().log(&led("n1", 5, 0, 40, 0)).log(&led("n2", 6, 30, 80, 0)), &["dual-leader"]);
    good(start().log(&led("n1", 5, 0, 40, 5)).log(&led("n2", 6, 30, 80, 5)));
    good(start().log(&led("n1", 5, 0, 40, 0)).log(&led("n1", 6, 30, 80, 0)));
    bad(start().log(&led("n1", 5, 0, 10, 0)).log(&led("n2", 5, 30, 80, 0)), &["dual-leader"]);
    // The handover margin is a lower bound.
    let handover = start().log(&led("n2", 6, 30, 80, 1)).log(&led("n1", 5, 0, 20, 1));
    let left = good(handover).figures.measures["lease_handover_margin"].min_ns;
    assert_eq!(left as u64, 8 * MS);
}

#[test]
fn a_read_that_misses_an_acknowledged_write_is_stale() {
    let read = |seen| {
        start()
            .append(1, (0, 2), "a", leader("n1", 1))
            .append(1, (3, 5), "b", leader("n1", 1))
            .read(2, (9, 10), seen, Some(leader("n1", 1)))
            .snapshot(1, Seen::Every(vec!["a", "b"]))
    };
    for seen in [Seen::Every(vec!["a"]), Seen::Last(Some("a"))] {
        let analysis = bad(read(seen), &["stale-read"]);
        let stale = &analysis.figures.measures["stale-read"];
        assert_eq!(stale.max_ns as u64, 4 * MS);
    }
    good(read(Seen::Every(vec!["a", "b"])));
    good(read(Seen::Last(Some("b"))));
    bad(read(Seen::Last(None)), &["stale-read"]);
    let analysis = read(Seen::Last(Some("a")))
        .check(Guarantees { linearizable_reads: false, ..Guarantees::default() });
    assert_eq!(analysis.verdict, Verdict::Valid);
    assert_eq!(permitted(&analysis), ["stale-read"]);
}

#[test]
fn a_revoked_lease_cannot_be_renewed() {
    let renewed = |ended: u64| {
        start()
            .acquire(1, (0, 2), lease(33, 10))
            .renew(1, (5, 6), lease(33, 10))
            .log(&LogEvent::Ended { resource: R, token: 33, revoked: true, at: at(ended) })
    };
    bad(renewed(4), &["lost-notification"]);
    good(renewed(5));
}

#[test]
fn a_malformed_event_is_undecided() {
    let note_malformed = start().acquire(1, (0, 1), lock(33)).call(
        2,
        (2, 3),
        "renew",
        OK,
        deposed_history::Value::Nil,
        deposed_history::Value::Nil,
    );
    let analysis = check(note_malformed);
    assert_eq!(analysis.verdict, Verdict::Unknown);
    assert!(analysis.undecided[0].reason.contains("unexpected shape"));
    assert_eq!(analysis.undecided[0].window.0.index(), 2);
}

#[test]
fn final_reads_show_lost_writes_without_epochs() {
    let list = |ids: &[&'static str]| Seen::Every(ids.to_vec());
    let recovered = || {
        let written = start().write(1, (0, 1), 1, "a", OK).write(1, (2, 3), 1, "b", OK);
        written.read(2, (4, 5), list(&["a", "b"]), None).final_phase(6)
    };
    assert_eq!(check(recovered()).verdict, Verdict::Unknown, "no final read succeeded");
    good(recovered().read(2, (7, 8), list(&["a", "b"]), None));
    bad(recovered().read(2, (7, 8), Seen::Last(Some("a")), None), &["lost-acked-write"]);

    let missing = || recovered().read(2, (7, 8), list(&["a"]), None);
    let figures = bad(missing(), &["lost-acked-write"]).figures;
    let &(last_sign, first_miss) = figures.loss_windows.first().unwrap();
    assert_eq!(last_sign * 8, first_miss * 4);
    assert_eq!((figures.acknowledged_writes, figures.lost_writes), (2, vec![Position::new(2)]));
    let waived = missing().check(Guarantees { durability: false, ..Guarantees::default() });
    assert_eq!(waived.verdict, Verdict::Valid);
    assert_eq!(waived.figures.waived(), ["1 acknowledged write lost; durability is waived"]);
    // A replica that catches up was only lagging.
    bad(missing().read(2, (9, 10), list(&["a", "b"]), None), &["stale-read"]);
}

#[test]
fn a_write_that_vanishes_is_not_valid_even_without_a_final_phase() {
    let by = leader("n1", 1);
    let script = start()
        .append(1, (0, 1), "a", by)
        .read(2, (2, 3), Seen::Every(vec!["a"]), Some(by))
        .read(2, (4, 5), Seen::Every(vec![]), Some(by));
    let stale_reads = Guarantees { linearizable_reads: false, ..Guarantees::default() };
    assert_eq!(script.check(stale_reads).verdict, Verdict::Unknown);
}

#[test]
fn the_guarding_lock_is_inferred_or_named() {
    let write = |script: Script, token| {
        script.on(R).write(1, (8, 9), token, "a", OK).read(
            1,
            (10, 11),
            Seen::Every(vec!["a"]),
            None,
        )
    };
    let one = || start().on("lock").acquire(1, (0, 1), lease(1, 2));
    bad(write(one(), 7), &["unissued-token"]);
    let released = good(write(one().release(1, (2, 3), 1, OK), 1));
    assert_eq!(permitted(&released), ["use-after-release"]);
    let superseded = good(write(one().acquire(2, (4, 5), lease(2, 2)), 1));
    assert_eq!(permitted(&superseded), ["stale-token-after-newer-grant"]);

    let two = || write(one().on("other").acquire(2, (2, 3), lock(7)), 7);
    assert!(check(two()).undecided[0].reason.starts_with("token checks could not be made for r"));
    for (lock, verdict) in
        [("lock", Verdict::Invalid), ("other", Verdict::Valid), ("typo", Verdict::Unknown)]
    {
        let guards = [(R.into(), lock.into())].into();
        assert_eq!(two().check(Guarantees { guards, ..Guarantees::default() }).verdict, verdict);
    }
}

#[test]
fn a_dual_leader_window_spans_keys() {
    let mut script = start();
    for (key, ms) in [("k1", 0), ("k2", 10), ("k3", 20)] {
        script = script.on(key).append(1, (ms, ms + 1), "a", leader("n2", 2));
        script = script.append(2, (ms + 5, ms + 6), "b", leader("n1", 1));
    }
    let figures = check(script).figures;
    assert_eq!(figures.violations["dual-leader"].count, 1);
    let old = ("n1".into(), 1);
    let new = ("n2".into(), 2);
    let window = crate::DualLeaderWindow { from_ns: MS, to_ns: 25 * MS, old, new };
    assert_eq!(figures.dual_leader_windows, [window]);
}
