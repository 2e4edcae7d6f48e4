//! Triage and known issues on scripted nights.

use chrono::{DateTime, TimeDelta};
use deposed_core::FaultFamily;

use super::*;
use crate::{Conditions, FindingSummary, Severity, Signature};

fn found(anomaly: &str, count: u64, faults: &[&str]) -> FindingSummary {
    let family = |name| match name {
        "kill" | "stop" => FaultFamily::Crash,
        "pause" => FaultFamily::Pause,
        _ => FaultFamily::Operation,
    };
    let faults = faults.iter().map(|&name| (name.into(), family(name))).collect();
    FindingSummary {
        count,
        seen_under: [Conditions { faults, ..Conditions::default() }].into(),
        ..FindingSummary::new(Signature::new("toy", anomaly), Severity::Violation)
    }
}

fn crash(message: &str) -> FindingSummary {
    let crash = found("crash", 1, &["kill"]);
    FindingSummary { signature: crash.signature.clone().with_message(message, &[]), ..crash }
}

fn issue(anomaly: &str) -> KnownIssue {
    let anomalies = vec![anomaly.into()];
    KnownIssue { system: "toy".into(), anomalies, link: "BUG-7".into(), ..KnownIssue::default() }
}

/// Builds one night per day, each with one cell, which tests the version `1.DAY`. A name like `a=1` is its setting too,
/// and one like `/lock` its workload.
fn play(nights: &[(&str, &[FindingSummary], &[KnownIssue])]) -> Vec<Night> {
    let night =
        |(day, &(name, findings, issues)): (i64, &(&str, &[FindingSummary], &[KnownIssue]))| {
            let run = TrialResult {
                version: Some(format!("1.{day}")),
                conclusive: true,
                findings: findings.into(),
                ..TrialResult::default()
            };
            let mut night = Night {
                path: day.to_string(),
                started: DateTime::UNIX_EPOCH + TimeDelta::days(day),
                known_issues: issues.into(),
                ..Night::default()
            };
            let set = name
                .split_once('=')
                .iter()
                .map(|&(name, value)| (name.into(), value.into()))
                .collect();
            let workload = name.strip_prefix('/').unwrap_or_default().into();
            let mut cell = CellResult {
                name: name.into(),
                subject: TestedConfig { system: "toy".into(), set, workload },
                unexpected: findings.into(),
                link: Some(format!("{day}/report.html")),
                runs: vec![run],
                ..CellResult::default()
            };
            let status = |one: Sighting<'_>| match one.is_tolerated() {
                true => CellStatus::Known,
                false => CellStatus::Failed,
            };
            cell.status = night.sightings_in(&cell).map(status).max().unwrap_or(CellStatus::Passed);
            night.cells.push(cell);
            night
        };
    let mut nights: Vec<_> = (0..).zip(nights).map(night).collect();
    reopen_known_issues(&mut nights);
    nights
}

/// Builds one night per character: `x` has a stale read, `.` is valid, `?` is inconclusive.
fn pattern(symbols: &str) -> Vec<Night> {
    let hit = [found("stale-read", 1, &[])];
    let script = symbols.chars().map(|symbol| ("a", &hit[..usize::from(symbol == 'x')], &[][..]));
    let mut nights = play(&Vec::from_iter(script));
    for (night, symbol) in nights.iter_mut().zip(symbols.chars()) {
        night.cells[0].runs[0].conclusive = symbol != '?';
    }
    nights
}

fn statuses(nights: &[Night]) -> Vec<CellStatus> {
    nights.iter().map(Night::status).collect()
}

/// Returns the findings that the latest night made news.
fn news(nights: &[Night]) -> Vec<TrackedFinding<'_>> {
    Triage::new(nights).unwrap().findings.into_iter().filter(|finding| finding.is_news).collect()
}

#[test]
fn a_finding_is_gone_only_after_enough_conclusive_runs() {
    for (symbols, state, is_news) in [
        ("..x", FindingState::New, true),
        (".xx", FindingState::SeenBefore, false),
        ("x....", FindingState::SeenBefore, false),
        ("x....???", FindingState::SeenBefore, false),
        ("x.....", FindingState::Gone, true),
        ("x......", FindingState::Gone, false),
        ("x.....x", FindingState::Regressed, true),
        ("xxxxx..", FindingState::Gone, true),
        ("x...x...x.....", FindingState::SeenBefore, false),
    ] {
        let nights = pattern(symbols);
        let finding = &Triage::new(&nights).unwrap().findings[0];
        assert_eq!((finding.state, finding.is_news), (state, is_news), "{symbols}");
    }
}

#[test]
fn a_fixed_finding_that_returns_is_new_and_a_false_one_fails_nothing() {
    let hit = [found("stale-read", 1, &["kill"])];
    let marked =
        |mark| [KnownIssue { mark, id: Some(hit[0].signature.id()), ..KnownIssue::default() }];
    let fixed = marked(Mark::Fixed);
    let nights = play(&[
        ("a", &hit, &[]),
        ("a", &[], &fixed),
        ("a", &hit, &fixed),
        ("a", &hit, &[KnownIssue { reason: "reworded".into(), ..fixed[0].clone() }]),
        ("a", &hit, &marked(Mark::False)),
    ]);
    let state = |count| Triage::new(&nights[..count]).unwrap().findings[0].state;
    assert_eq!(
        [2, 3, 4].map(state),
        [FindingState::Fixed, FindingState::New, FindingState::SeenBefore]
    );
    assert_eq!(statuses(&nights[2..]), [CellStatus::Failed, CellStatus::Failed, CellStatus::Known]);
}

#[test]
fn a_wider_known_issue_does_not_hide_the_return_of_a_fixed_finding() {
    let hit = [found("stale-read", 1, &["kill"])];
    let fixed =
        KnownIssue { mark: Mark::Fixed, id: Some(hit[0].signature.id()), ..KnownIssue::default() };
    let both = [issue("stale-read"), fixed];
    let nights = play(&[("a", &hit, &both[..1]), ("a", &[], &both), ("a", &hit, &both)]);
    assert_eq!(statuses(&nights), [CellStatus::Known, CellStatus::Passed, CellStatus::Failed]);
    let returned = &news(&nights)[0];
    assert!(returned.state == FindingState::New && !returned.is_known());

    let in_old_version =
        [KnownIssue { versions: vec!["1.0".into()], ..both[0].clone() }, both[1].clone()];
    let nights = play(&[("a", &hit, &in_old_version), ("a", &hit, &in_old_version)]);
    assert_eq!(statuses(&nights), [CellStatus::Known, CellStatus::Failed]);
}

#[test]
fn a_fixed_finding_returns_only_in_a_version_that_has_the_fix() {
    let hit = [found("stale-read", 1, &["kill"])];
    let old_versions = ["1.0", "1.1", "1.2"].map(String::from).into();
    let entries = [
        KnownIssue { versions: old_versions, ..issue("stale-read") },
        KnownIssue { mark: Mark::Fixed, ..issue("stale-read") },
    ];
    let nights = play(&[
        ("a", &hit, &entries[..1]),
        ("a", &hit, &entries),
        ("a", &hit, &entries),
        ("a", &hit, &entries),
    ]);
    let state = |count| Triage::new(&nights[..count]).unwrap().findings[0].state;
    assert_eq!([2, 3, 4].map(state), [FindingState::Fixed, FindingState::Fixed, FindingState::New]);
}

#[test]
fn the_hit_rate_has_a_wilson_interval() {
    let nights = pattern("..x...x?.....");
    let rate = Triage::new(&nights).unwrap().findings[0].rate;
    assert_eq!(rate.with_interval(), "2 of 10 runs (95% CI 6–51%)");
}

#[test]
fn the_last_good_build_is_the_last_conclusive_one_before_the_finding_began() {
    for (symbols, good, bad) in
        [("x", None, "1.0"), ("..?x.x", Some("1.1"), "1.3"), (".x.....xx", Some("1.6"), "1.7")]
    {
        let nights = pattern(symbols);
        let finding = &Triage::new(&nights).unwrap().findings[0];
        let last_good = finding.last_good.and_then(|(_, run)| run.version.as_deref());
        let first_bad = finding.first_bad.trial().and_then(|run| run.version.as_deref());
        assert_eq!((last_good, first_bad), (good, Some(bad)));
    }
}

#[test]
fn a_second_crash_behind_a_known_issue_is_new_and_fails_until_it_is_listed() {
    use CellStatus::{Failed, Known};
    let both = [crash("KeyError: 'metrics' in worker 1"), crash("data corrupt")];
    let again = [crash("KeyError: 'metrics' in worker 2")];
    let broad = [issue("crash")];
    let listed = ["KeyError", "corrupt"]
        .map(|message| KnownIssue { message: Some(message.into()), ..issue("crash") });
    let nights = play(&[
        ("a", &both[..1], &broad),
        ("a", &again, &broad),
        ("a", &both, &broad),
        ("a", &both, &broad),
        ("a", &both, &listed[..1]),
        ("a", &both, &listed),
    ]);
    assert_eq!(statuses(&nights), [Known, Known, Failed, Failed, Failed, Known]);
    assert!(news(&nights[..2]).is_empty());
    let [finding] = &news(&nights[..3])[..] else { panic!("one finding is news") };
    assert_eq!(
        (&finding.summary.signature, finding.state),
        (&both[1].signature, FindingState::New)
    );
    let objection = finding.known_issue.as_ref().and_then(|(_, objection)| objection.as_deref());
    assert_eq!(objection, Some("it has another message than before"));
}

#[test]
fn a_known_finding_is_news_without_faults_ten_times_as_large_or_in_another_cell() {
    let small = [found("lost", 3, &["kill"])];
    let known = [issue("lost")];
    for (cell, second, news, status) in [
        ("a#2", found("lost", 29, &["stop"]), "", CellStatus::Known),
        ("a", found("lost", 30, &["kill"]), "it grew from 3 to 30", CellStatus::Failed),
        ("a", found("lost", 1, &[]), "it now occurs without faults", CellStatus::Failed),
        ("b", found("lost", 3, &["kill"]), "it is now in b", CellStatus::Known),
    ] {
        // The entry is added only after the first sighting, which it must be measured against.
        let nights = play(&[("a#1", &small, &[]), (cell, &[second], &known)]);
        let finding = &Triage::new(&nights).unwrap().findings[0];
        assert_eq!((finding.is_news, nights[1].status()), (!news.is_empty(), status), "{news}");
        assert_eq!(finding.is_known(), status == CellStatus::Known);
        assert!(finding.change.as_deref().unwrap_or_default().contains(news));
    }
}

#[test]
fn every_limit_of_a_known_issue_is_enforced_and_explained() {
    let day = |day| Some((DateTime::UNIX_EPOCH + TimeDelta::days(day)).date_naive());
    let base = || issue("lost");
    let names = |name: &str| vec![name.to_owned()];
    for (entry, objection) in [
        (
            KnownIssue { max_count: Some(50), expires: day(1), faults: names("kill"), ..base() },
            None,
        ),
        (KnownIssue { max_count: Some(49), ..base() }, Some("it allows 49 in a run, not 50")),
        (KnownIssue { expires: day(0), ..base() }, Some("it expired on 1970-01-01")),
        (KnownIssue { faults: names("none"), ..base() }, Some("it is limited to the fault none")),
        (KnownIssue { versions: names("1.0"), ..base() }, Some("it is limited to version 1.0")),
    ] {
        let small = [found("lost", 1, &["kill"])];
        let large = [found("lost", 50, &["kill"])];
        let nights = play(&[("a", &small, &[]), ("a", &large, &[entry])]);
        let finding = &Triage::new(&nights).unwrap().findings[0];
        assert_eq!(finding.known_issue.as_ref().unwrap().1.as_deref(), objection);
        assert_eq!(nights[1].status().is_green(), objection.is_none());
    }
}

#[test]
fn a_finding_has_the_version_and_the_report_of_its_own_trial() {
    let mut nights = pattern("x");
    let retry = TrialResult { version: Some("2.0".into()), ..TrialResult::default() };
    nights[0].cells[0].runs.push(retry);
    let id = nights[0].cells[0].unexpected[0].signature.id();
    nights[0].cells[0].finding_links.insert(id, "first/report.html".into());
    let seen = news(&nights)[0].last;
    assert_eq!(seen.trial().unwrap().version.as_deref(), Some("1.0"));
    assert_eq!(seen.link(), Some("first/report.html"));
}

#[test]
fn an_entry_for_the_old_version_does_not_cover_an_upgrade_from_it() {
    let run = TrialResult {
        version: Some("1.0".into()),
        upgraded_to: Some("2.0".into()),
        ..TrialResult::default()
    };
    assert_eq!(run.tested().as_deref(), Some("1.0 to 2.0"));
    let found = &found("lost", 1, &["upgrade"]);
    let subject = &TestedConfig::default();
    for (versions, is_covered) in [("1.0", false), ("2", false), ("1.0 2", true)] {
        let versions = versions.split(' ').map(String::from).collect();
        let entry =
            KnownIssue { versions, anomalies: vec!["lost".into()], ..KnownIssue::default() };
        assert_eq!(
            is_tolerated(&[entry], found, subject, Some(&run), Default::default()),
            is_covered
        );
    }
}

#[test]
fn a_mark_holds_for_the_settings_and_families_that_were_seen_unless_it_is_widened() {
    let lost = |faults| [found("lost", 1, faults)];
    let id = Some(lost(&[])[0].signature.id());
    for entry in [issue("lost"), KnownIssue { mark: Mark::False, id, ..KnownIssue::default() }] {
        let reworded = KnownIssue { reason: "other".into(), max_count: Some(9), ..entry.clone() };
        let any_settings = KnownIssue { any_settings: true, ..entry.clone() };
        let any_faults = KnownIssue { faults: vec!["any".into()], ..entry.clone() };
        let edits = [entry, reworded, any_settings, any_faults].map(|entry| [entry]);
        for (cell, faults, expected) in [
            ("a=1", &["stop"][..], [true; 4]),
            ("a=1", &["pause"], [false, false, true, true]),
            ("a=1", &["kill", "defragment"], [false, false, false, true]),
            ("a=1", &[], [false, false, false, true]),
            ("defaults", &["kill"], [false, false, true, false]),
        ] {
            let is_green = edits.each_ref().map(|edit| {
                let nights = play(&[
                    ("a=1", &lost(&["kill", "compact"]), &[]),
                    ("a=2", &lost(&["pause"]), &[]),
                    (cell, &lost(faults), &edits[0]),
                    (cell, &lost(faults), edit),
                ]);
                nights[3].status().is_green()
            });
            assert_eq!(is_green, expected, "{cell} {faults:?}");
        }
    }
}

#[test]
fn a_stored_scope_outlives_the_nights_that_made_it_and_no_other_anomaly_widens_it() {
    use CellStatus::{Failed, Known};
    let [lost, stale] = ["lost", "stale-read"].map(|name| [found(name, 1, &["kill"])]);
    let written = [KnownIssue { anomalies: vec!["lost".into(), "stale-read".into()], ..issue("") }];
    let first = play(&[("a=1", &lost, &written)]);
    assert_eq!(statuses(&first), [Known]);
    let mut stored = written.clone();
    assign_scopes(&mut stored, &first);
    let second_entry = KnownIssue { set: [("a".into(), "2".into())].into(), ..issue("lost") };
    let later = play(&[
        ("a=2", &lost, &stored),
        ("a=2", &stale, &written),
        ("a=1", &stale, &written),
        ("a=2", &lost, &[written[0].clone(), second_entry]),
    ]);
    assert_eq!(statuses(&later), [Failed, Failed, Known, Known]);
}

#[test]
fn a_mark_holds_for_its_workload_and_a_listed_fault_brings_no_others() {
    let lost = |faults| [found("lost", 1, faults)];
    let entry = [KnownIssue { faults: vec!["kill".into(), "compact".into()], ..issue("lost") }];
    let nights = play(&[
        ("/set", &lost(&["kill"]), &entry),
        ("/set", &lost(&["stop", "compact"]), &entry),
        ("/set", &lost(&["kill", "pause"]), &entry),
        ("/lock", &lost(&["kill"]), &entry),
    ]);
    for (night, remark) in nights.iter().zip(["no scope", "", "fault pause", "another workload"]) {
        let detail = &night.cells[0].detail;
        assert!(detail.contains(remark) && detail.is_empty() == remark.is_empty(), "{detail}");
    }
}

#[test]
fn a_mark_keeps_its_scope_when_it_gets_a_message() {
    let hit = [crash("data corrupt")];
    let broad = [issue("crash")];
    let narrow = [KnownIssue { message: Some("corrupt".into()), ..issue("crash") }];
    let nights = play(&[("a=1", &hit, &broad), ("b", &hit, &broad), ("b", &hit, &narrow)]);
    assert_eq!(statuses(&nights), [CellStatus::Known, CellStatus::Failed, CellStatus::Failed]);
}

#[test]
fn entries_that_are_edited_together_keep_their_own_scopes() {
    for entries in [
        ["1.0", "1.1"].map(|name| KnownIssue { versions: vec![name.into()], ..issue("lost") }),
        ["set", "lock"].map(|name| KnownIssue { workload: Some(name.into()), ..issue("lost") }),
    ] {
        let hit = [found("lost", 1, &["kill"])];
        let nights = play(&[("/set", &hit, &entries), ("/lock", &hit, &entries)]);
        let mut edited = entries.map(|entry| KnownIssue { max_count: Some(9), ..entry });
        assign_scopes(&mut edited, &nights);
        assert_ne!(edited[0].scope, edited[1].scope);
        assert_eq!(edited[1].scope, nights[1].known_issues[1].scope);
    }
}
