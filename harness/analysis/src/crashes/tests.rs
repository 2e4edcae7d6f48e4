use deposed_core::{Batch, Node};

use super::*;
use crate::script::{history, plan};

const SECOND: i64 = 1_000_000_000;

/// The events on `n1` of three nodes, each at a time in seconds. In a script every event takes
/// a second: `kill:n1 heal:n1` is injected from 0 s and healed from 2 to 3 s.
#[derive(Default)]
struct Case<'a> {
    script: &'a str,
    lines: &'a [(f64, &'a str)],
    /// Exit statuses as a shell shows them, or -1 for none.
    deaths: &'a [(f64, i16)],
    unready: &'a [&'a str],
    truncated: Option<f64>,
    /// The last confirmation of a claim that was lost.
    confirmed: Option<f64>,
}

impl Case<'_> {
    fn search(&self) -> Crashes {
        let at = |seconds: f64| {
            let to_ns = (seconds * 1e9) as i64;
            Span { from_ns: to_ns - SECOND / 10, to_ns }
        };
        let mut plan = plan();
        plan.cluster.nodes = ["n1", "n2", "n3"].map(|n| Node::new(n, [10, 0, 0, 1].into())).into();
        plan.system.crash_patterns =
            ["^panic", "^Traceback", "REPORT", "Halt"].map(Into::into).into();
        plan.system.shutdown_patterns = vec!["^demoting".into(), "no peers$".into()];
        let batches = (1..).zip(self.lines);
        let log = CollectedLog {
            node: "n1".into(),
            file: "nodes/n1/db.log".into(),
            batches: batches
                .map(|(last_line, line)| Batch { last_line, written: at(line.0) })
                .collect(),
            truncations: self.truncated.map(at).into_iter().collect(),
            ..CollectedLog::default()
        };
        let death = |&(time, status): &(f64, i16)| Death {
            lacked_memory: false,
            node: "n1".into(),
            service: "db".into(),
            status: status.try_into().ok().map(ExitStatus::from_shell),
            at: at(time),
            seen_ns: at(time).to_ns,
            dependent: false,
        };
        let record = RunRecord {
            logs: vec![log],
            has_lost_claim: self.confirmed.is_some(),
            confirmed_ns: self.confirmed.map(|time| at(time).to_ns as u64),
            deaths: self.deaths.iter().map(death).collect(),
            not_recovered: self.unready.iter().map(|&node| (node.into(), "down".into())).collect(),
            ..RunRecord::default()
        };
        let text: String = self.lines.iter().map(|(_, text)| format!("{text}\n")).collect();
        Crashes::search(&plan, &record, &history(self.script), |_| Ok(text.as_bytes()))
    }

    /// Asserts the kinds of the crashes, followed by `gap` for each gap.
    #[track_caller]
    fn gives(&self, expected: &str) {
        let crashes = self.search();
        let kinds = crashes.found.iter().map(|crash| crash.kind.to_string());
        let found: Vec<_> = kinds.chain(crashes.gaps.iter().map(|_| "gap".into())).collect();
        assert_eq!(found.join(" "), expected, "{} {:?}: {crashes:#?}", self.script, self.deaths);
    }
}

#[test]
fn only_a_fault_that_stops_a_service_accounts_for_its_death() {
    for (script, death, expected) in [
        ("", (1.0, 1), "unexpected-exit"),
        ("", (1.0, 0), "unexpected-exit"),
        ("", (1.0, 139), "unexpected-exit"),
        ("", (1.0, 137), "gap"),
        ("", (1.0, -1), "gap"),
        ("kill:n1 heal:n1", (1.5, 137), ""),
        ("kill:n1 heal:n1", (2.5, 137), ""),
        ("kill:n1 heal:n1", (1.5, -1), ""),
        ("kill:n1 heal:n1", (1.5, 139), "unexpected-exit"),
        ("kill:n1 heal:n1", (3.5, 137), "gap"),
        ("kill:n2 heal:n2", (1.5, 137), "gap"),
        ("partition:n1 heal:n1", (1.5, 1), "unexpected-exit"),
        ("partition:n1 heal:n1", (1.5, -1), "gap"),
        ("stop:n1 heal:n1", (0.5, 0), ""),
        ("stop:n1 heal:n1", (0.5, 143), ""),
        ("stop:n1 heal:n1", (0.5, 134), "unexpected-exit"),
        ("remove-member:n1 heal:n1", (1.5, 1), ""),
        ("remove-member:n1 heal:n1", (2.5, 1), "cannot-restart"),
        ("slow-disk:n1 heal:n1", (1.5, 137), "gap"),
        ("slow-disk:n1 heal:n1", (1.5, 1), "unexpected-exit"),
        ("kill:n1 heal:n1", (2.5, 1), "cannot-restart"),
        ("kill:n1 heal:n1", (6.5, 1), "cannot-restart"),
        ("kill:n1 heal:n1 ok:n1", (6.5, 1), "unexpected-exit"),
        ("partition:n2 kill:n1 heal:n1", (4.5, 1), ""),
        ("jump-5s:n2 kill:n1 heal:n1", (4.5, 1), "cannot-restart"),
    ] {
        Case { script, deaths: &[death], ..Case::default() }.gives(expected);
    }
}

#[test]
fn a_failing_disk_does_not_excuse_a_null_pointer_but_damaged_data_does() {
    let lines = &[(1.0, "panic: runtime error: invalid memory address or nil pointer dereference")];
    Case { script: "disk-full:n1 heal:n1", lines, ..Case::default() }.gives("crash");
    Case { script: "corrupt:n1 heal:n1", lines, ..Case::default() }.gives("");
    let script = "disk-full:n1 heal:n1";
    let deaths = &[(1.5, 139)];
    Case { script, deaths, ..Case::default() }.gives("unexpected-exit");
    Case { script, deaths, lines: &[(1.4, "panic: EIO")], ..Case::default() }.gives("crash");
    Case { script, deaths: &[(1.5, 135)], ..Case::default() }.gives("");
    Case { script: "corrupt:n1 heal:n1", deaths, ..Case::default() }.gives("");
    let lines = &[(1.0, "=== REPORT ==="), (1.0, "7:M *** SIGSEGV ***"), (1.0, "Halt: giving up")];
    Case { script, lines, ..Case::default() }.gives("crash");
}

#[test]
fn a_report_with_a_banner_is_named_by_its_cause_however_slowly_it_is_written() {
    for delay in [0.0, 2.0] {
        let lines = &[
            (1.0, "=== REPORT ==="),
            (1.0, "7:M # --------"),
            (1.0, "7:M # Something has failed"),
            (1.0, "7:M # Halt: no space"),
            (1.0 + delay, "db(serve+0x4b0) [0x55]"),
        ];
        let crashes = Case { lines, ..Case::default() }.search();
        let summaries = Vec::from_iter(crashes.found.iter().map(Crash::summary));
        assert_eq!(summaries, ["n1 logged a crash: 7:M # Halt: no space (in serve)"]);
    }
}

#[test]
fn a_removal_that_was_never_seen_may_take_effect_later() {
    let deaths = &[(30.0, 0)];
    let case = |script| Case { script, deaths, ..Case::default() };
    case("remove-member:n1 unconfirmed:n1 heal:n1").gives("gap");
    case("remove-member:n2 unconfirmed:n2 heal:n2").gives("unexpected-exit");
    case("remove-member:n1 heal:n1").gives("unexpected-exit");
}

#[test]
fn a_line_that_announces_a_stop_is_no_crash() {
    Case { lines: &[(1.0, "panic: no peers")], deaths: &[(1.5, 1)], ..Case::default() }.gives("");
}

#[test]
fn a_disk_fault_excuses_a_crash_only_on_its_nodes_and_until_they_have_recovered() {
    for (script, time, expected) in [
        ("ok:n1 disk-full:n1 heal:n1", 1.0, "crash"),
        ("disk-full:n1 heal:n1", 1.0, ""),
        ("disk-full:n1 heal:n1", 4.0, ""),
        ("disk-full:n1 heal:n1", 13.0, "crash"),
        ("disk-full:n2 heal:n2", 1.0, "crash"),
        ("kill:n1 heal:n1", 1.0, "crash"),
        ("remove-member:n1 heal:n1", 1.0, ""),
        ("remove-member:n1 heal:n1", 2.5, "crash"),
        ("remove-member:n2 heal:n2", 1.0, "crash"),
        ("corrupt:n1 heal:n1", 1.0, ""),
        ("corrupt:n1 heal:n1", 13.0, "gap"),
    ] {
        Case { script, lines: &[(time, "panic: x")], ..Case::default() }.gives(expected);
    }
}

#[test]
fn a_crash_report_and_the_deaths_that_it_explains_are_one_finding() {
    let report = ["Traceback (most recent call last):", "  File x", "KeyError: 4", "0:00:02 next"];
    let lines: Vec<_> =
        [2.3, 2.8].into_iter().flat_map(|at| report.map(|text| (at, text))).collect();
    let script = "kill:n1 no-restart:n1";
    let case = Case {
        script,
        lines: &lines,
        deaths: &[(2.3, 1), (2.8, 1)],
        unready: &["n1"],
        ..Case::default()
    };
    case.gives("cannot-restart");
    let crash = &case.search().found[0];
    assert_eq!((crash.message.as_deref(), crash.lines.len()), (Some("KeyError: 4"), 3));
    assert_eq!(crash.event, "db on n1 ended with exit code 1 when it was restarted after kill");
    Case { lines: &lines[..4], deaths: &[(2.3, -1)], ..Case::default() }.gives("crash");
}

#[test]
fn a_node_that_cannot_start_on_the_new_build_is_one_finding_of_the_upgrade() {
    let script = "upgrade:n1 no-restart:n1 kill:n1 no-restart:n1";
    let case = Case { script, deaths: &[(2.5, 1), (6.5, 1)], unready: &["n1"], ..Case::default() };
    case.gives("cannot-restart");
    assert_eq!(
        case.search().found[0].event,
        "db on n1 ended with exit code 1 when it was upgraded"
    );
}

#[test]
fn a_crash_while_stopping_is_a_crash() {
    let lines = &[(0.5, "panic: x")];
    let deaths = &[(0.5, 2)];
    Case { script: "stop:n1 heal:n1", lines, deaths, ..Case::default() }.gives("crash");
}

#[test]
fn an_exit_carries_its_own_last_error() {
    let lines = &[(1.0, "old error"), (20.0, "cannot write"), (20.0, "bye"), (21.0, "later error")];
    let crashes = Case { lines, deaths: &[(20.0, 3)], ..Case::default() }.search();
    let Crash { message, lines, .. } = &crashes.found[0];
    assert_eq!((message.as_deref(), lines.len()), (Some("cannot write"), 2));
}

#[test]
fn a_line_that_announces_a_shutdown_accounts_for_one_death() {
    let lines = &[(1.0, "demoting")];
    Case { lines, deaths: &[(4.0, -1)], ..Case::default() }.gives("");
    Case { lines, deaths: &[(4.0, -1), (8.0, -1)], ..Case::default() }.gives("gap");
    Case { lines, deaths: &[(0.5, -1)], ..Case::default() }.gives("gap");
    Case { lines, deaths: &[(4.0, 139)], ..Case::default() }.gives("unexpected-exit");
}

#[test]
fn a_fatal_error_is_no_crash_only_if_its_own_entry_announces_the_shutdown() {
    let fatal = (3.0, "2026-01-01T00:00:03Z Halt");
    let deaths = &[(3.5, 1)];
    for (lines, expected) in [
        (&[fatal, (3.0, "Exception: no peers")][..], ""),
        (&[fatal, (3.0, "Exception: no peers"), (3.0, "Caused by: NullPointerException")], "crash"),
        (&[fatal, (3.0, "2026-01-01T00:00:03Z no peers")], "crash"),
        (&[(2.9, "demoting"), fatal], "crash"),
        (&[(3.0, "panic: x"), (3.0, "demoting")], "crash"),
    ] {
        Case { lines, deaths, ..Case::default() }.gives(expected);
    }
}

#[test]
fn a_node_that_never_becomes_ready_cannot_restart_unless_it_may_be_waiting() {
    for (script, unready, expected) in [
        ("kill:n1 no-restart:n1", &["n1"][..], "cannot-restart"),
        ("kill:n1 no-restart:n1", &[], "gap"),
        ("kill:n1 no-restart:n1 disk-full:n1 no-restart:n1", &[], "gap"),
        ("kill:n1 no-restart:n1", &["n1", "n2"], ""),
        ("disk-full:n1 no-restart:n1", &["n1"], ""),
        ("kill:n1 heal:n1", &["n1"], ""),
    ] {
        Case { script, unready, ..Case::default() }.gives(expected);
    }
}

#[test]
fn the_excuse_of_a_full_disk_ends_with_a_restart_after_healing() {
    let deaths = &[(1.5, 1)];
    let unready = &["n1"];
    for (script, expected) in
        [("disk-full:n1 no-restart:n1", "cannot-restart"), ("corrupt:n1 no-restart:n1", "")]
    {
        Case { script, deaths, unready, ..Case::default() }.gives(expected);
    }
}

#[test]
fn the_excuse_of_damage_ends_once_that_is_undone_or_repaired() {
    for (script, time, expected) in [
        ("corrupt:n1 refused:n1 ok:n1", 1.5, ""),
        ("corrupt:n1 refused:n1 ok:n1", 30.0, "unexpected-exit"),
        ("corrupt:n1 reverted:n1 ok:n1", 30.0, "unexpected-exit"),
        ("corrupt:n1 caught-up:n1 ok:n1", 30.0, "unexpected-exit"),
        ("corrupt:n1 kept:n1 ok:n1", 30.0, "gap"),
    ] {
        Case { script, deaths: &[(time, 1)], ..Case::default() }.gives(expected);
    }
}

#[test]
fn an_excused_crash_is_quoted_once_for_each_message() {
    let lines = &[(0.5, "panic: page 1"), (1.0, "panic: page 2"), (1.5, "panic: nil pointer")];
    let script = "disk-full:n1 heal:n1";
    let crashes = Case { script, lines, deaths: &[(1.5, 134)], ..Case::default() }.search();
    let quoted = crashes.excused_examples.iter().filter_map(|crash| crash.message.as_deref());
    assert_eq!(Vec::from_iter(quoted), ["panic: page 1", "panic: nil pointer"]);
    assert_eq!((crashes.excused, crashes.found.len()), (3, 0));
    let silent = Case { script, deaths: &[(1.5, 134)], ..Case::default() }.search();
    assert_eq!(silent.excused_examples[0].event, "db on n1 ended with SIGABRT");
}

#[test]
fn a_death_that_an_earlier_fault_may_explain_is_not_confined_to_its_own_experiment() {
    let at_ms = |script, status| {
        Case { script, deaths: &[(30.0, status)], ..Case::default() }.search().gaps[0].at_ms
    };
    assert!(at_ms("kill:n1 heal:n1", 137).is_some());
    assert_eq!(at_ms("corrupt:n1 kept:n1 ok:n1", 1), None);
}

#[test]
fn a_log_that_was_truncated_while_in_use_is_a_gap() {
    Case { truncated: Some(2.5), ..Case::default() }.gives("gap");
    Case { script: "kill:n1 heal:n1", truncated: Some(2.5), ..Case::default() }.gives("");
}

#[test]
fn a_new_crash_is_listed_however_many_came_before_it() {
    let mut lines = Vec::from_iter((1..=20).map(|n| (f64::from(n) * 10.0, "panic: known")));
    lines.push((300.0, "panic: new"));
    let deaths = Vec::from_iter(lines.iter().map(|&(time, _)| (time, 2)));
    let crashes = Case { lines: &lines, deaths: &deaths, ..Case::default() }.search();
    assert_eq!(crashes.found.len(), 21);
    assert_eq!(crashes.abridged().found[20].message.as_deref(), Some("panic: new"));
}

#[test]
fn a_store_is_not_blamed_for_awaiting_an_operator_whom_the_end_of_the_run_kept_away() {
    let majority = "kill:n1 no-restart:n1 kill:n2 no-restart:n2";
    let cut_off = || crate::Ending::Interrupted { by: "SIGTERM".into() };
    for (script, has_procedure, ending, gaps) in [
        // n1 failed beside a healthy majority.
        (majority, true, cut_off(), 1),
        (majority, false, cut_off(), 2),
        (majority, true, crate::Ending::Normal, 2),
        ("kill:n1 no-restart:n1", true, cut_off(), 1),
    ] {
        let mut plan = plan();
        plan.cluster.nodes = ["n1", "n2", "n3"].map(|n| Node::new(n, [10, 0, 0, 1].into())).into();
        plan.system.recover_after =
            has_procedure.then(|| vec![deposed_core::ProcedureOccasion::LostMajority]);
        let record = RunRecord { ending, ..RunRecord::default() };
        let crashes = Crashes::search(&plan, &record, &history(script), |_| Ok(io::empty()));
        assert_eq!(crashes.gaps.len(), gaps, "{script}: {crashes:?}");
    }
}

#[test]
fn a_storm_excuses_only_the_exits_of_a_store_that_it_has_restarted_and_shows_those() {
    let script = &format!("storm:n1 {} heal:n1", "ok:n1 ".repeat(10));
    Case { script, deaths: &[(5.0, 1)], ..Case::default() }.gives("unexpected-exit");
    Case { script, deaths: &[(3.0, 137), (10.0, 1)], ..Case::default() }.gives("unexpected-exit");
    let starting = Case { script, deaths: &[(3.0, 137), (4.0, 1)], ..Case::default() };
    starting.gives("");
    assert_eq!(starting.search().excused_examples[0].event, "db on n1 ended with exit code 1");
}

#[test]
fn an_excuse_ends_with_its_experiment() {
    let lines = &[(4.5, "panic: x")];
    Case { script: "disk-full:n1 heal:n1", lines, ..Case::default() }.gives("");
    Case { script: "disk-full:n1 heal:n1 experiment:1", lines, ..Case::default() }.gives("gap");
}

#[test]
fn a_crash_counts_only_before_the_claim_was_lost() {
    for (confirmed, death, line) in [(Some(1.0), "", ""), (Some(3.0), "unexpected-exit", "crash")] {
        Case { confirmed, deaths: &[(2.0, 1)], ..Case::default() }.gives(death);
        Case { confirmed, lines: &[(2.0, "panic: no data")], ..Case::default() }.gives(line);
    }
}

#[test]
fn a_process_that_died_by_itself_has_crashed_but_not_one_that_the_orchestrator_killed() {
    for (script, death, expected) in [
        ("ok:n1 exited:n1 started:n1", (2.5, 1), "unexpected-exit"),
        ("partition:n1 exited:n1 started:n1 heal:n1", (2.5, 1), "unexpected-exit"),
        ("ok:n1 exited:n1 ok:n2 deleted:n1 started:n1", (2.0, 1), "unexpected-exit"),
        ("ok:n1 probe:n1 exited:n1 started:n1", (3.0, 0), "orchestrator-kill"),
        ("ok:n1 deleted:n1 exited:n1 started:n1", (3.0, 137), "orchestrator-kill"),
        ("partition:n1 probe:n1 started:n1 heal:n1", (2.5, 1), ""),
        ("partition:n1 probe:n1 started:n1 heal:n1", (2.5, 139), "unexpected-exit"),
        ("partition:n1 probe:n1 started:n1 heal:n1", (4.5, 0), "unexpected-exit"),
        ("partition:n1 ok:n2 deleted:n1@2 started:n1 heal:n1", (2.5, 1), "gap"),
        ("delete-pod:n1 deleted:n1 heal:n1 started:n1", (3.5, 0), ""),
        ("delete-pod:n1 deleted:n1 started:n1 ok:n2 heal:n1", (4.5, 1), "unexpected-exit"),
    ] {
        Case { script, deaths: &[death], ..Case::default() }.gives(expected);
    }
}

#[test]
fn a_kill_that_is_reported_late_or_may_never_be_is_no_crash() {
    for (script, expected) in [
        ("started:n1 cut-host:n1 ok:n2 heal:n1 started:n1@4 probe:n1@3", ""),
        ("started:n1 cut-host:n1 ok:n2 heal:n1", "gap"),
        ("started:n1 throttled:n1", "gap"),
        ("blind:pods", "gap"),
        ("blind:pods watching:pods", "unexpected-exit"),
    ] {
        Case { script, deaths: &[(3.5, 0)], ..Case::default() }.gives(expected);
    }
}

#[test]
fn a_kill_accounts_for_one_exit() {
    let script = "delete-pod:n1 deleted:n1 started:n1 ok:n2 heal:n1";
    Case { script, deaths: &[(2.2, 0)], ..Case::default() }.gives("");
    Case { script, deaths: &[(2.2, 0), (2.8, 1)], ..Case::default() }.gives("gap");
}

#[test]
fn a_container_that_its_engine_could_not_start_has_not_failed_to_restart() {
    Case { script: "kill:n1 not-started:n1", unready: &["n1"], ..Case::default() }.gives("gap");
}

#[test]
fn a_back_off_is_no_failure_to_restart() {
    let case = |script| Case { script, unready: &["n1"], ..Case::default() };
    case("kill:n1 back-off:n1 no-restart:n1").gives("gap");
    case("kill:n1 back-off:n1 started:n1 no-restart:n1").gives("cannot-restart");
}
