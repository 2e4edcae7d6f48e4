//! The laws of the verdict, which `ARCHITECTURE.md` lists. All but that of `../defects` are properties of recorded runs.
//!
//! Every run is judged under every combination of declarations. A law that also alters the run gives each
//! alteration a share of the combinations. `record` records the runs again.

#![cfg(test)]

mod runs;

use std::collections::BTreeSet;

use deposed::checkers::{AnomalyKind, Guarantee, Verdict};
use deposed_analysis::validation::{CheckedTrial, EntryResult, Judgement, Scope};
use deposed_analysis::{GuaranteeStatus, Impact, Results, RunSummary};
use serde_json::{Value, json};

use runs::{COMBINATIONS, DURABLE, Declarations, RUNS, SUBJECTS, position_of};

fn status(results: &Results, guarantee: Guarantee) -> Option<&GuaranteeStatus> {
    results.guarantees.iter().find(|row| row.guarantee == guarantee).map(|row| &row.status)
}

fn challenges(status: &GuaranteeStatus) -> usize {
    match status {
        GuaranteeStatus::Held { challenges, .. } | GuaranteeStatus::Waived { challenges, .. } => {
            challenges.values().map(Vec::len).sum()
        }
        _ => 0,
    }
}

fn violates_safety(results: &Results) -> bool {
    results
        .findings
        .iter()
        .any(|finding| finding.is_violation() && finding.impact == Impact::Safety)
}

/// Returns every `stride`th combination with its position, starting at one that depends on `turn`.
fn share(turn: usize, stride: usize) -> impl Iterator<Item = (usize, &'static Declarations)> {
    COMBINATIONS.iter().enumerate().skip(turn % stride).step_by(stride)
}

#[test]
fn a_waiver_only_takes_away() {
    let mut breaches = Vec::new();
    for (run, all) in &*RUNS {
        for (declared, with) in COMBINATIONS.iter().zip(all) {
            for (index, subject) in SUBJECTS.iter().enumerate() {
                let Some(mut named) = subject.waives.filter(|_| declared[index].is_some()) else {
                    continue;
                };
                // This would also withdraw the declaration that reads rest on clocks, which is itself a waiver.
                if declared[index] == Some("lease=false") && run.declares_leases() {
                    continue;
                }
                // A bare waiver of durability reaches as far as fresh reads are waived.
                if declared[0] == Some("durability=false") && index == 1 {
                    named = DURABLE;
                }
                let mut fewer = *declared;
                fewer[index] = None;
                let without = &all[position_of(&fewer)];
                let context = format!("{}: {:?} among {declared:?}", run.name, declared[index]);
                assert!(with.verdict <= without.verdict, "{context}: {}", with.reason);
                // Naming faults takes away no more than waiving fresh reads altogether.
                if declared[index] == Some("linearizable_reads=except partition") {
                    fewer[index] = Some("linearizable_reads=false");
                    assert!(with.verdict >= all[position_of(&fewer)].verdict, "{context}");
                }
                for row in &with.guarantees {
                    let Some(before) = status(without, row.guarantee) else {
                        assert_ne!(row.status.as_str(), "held", "{context}: {row:?}");
                        continue;
                    };
                    let is_same = before.as_str() == row.status.as_str()
                        && challenges(before) == challenges(&row.status);
                    // Before its probe, durability is challenged only by reads that have to be fresh.
                    let is_waived = (named.contains(&row.guarantee) || before.as_str() == "waived")
                        && matches!(row.status, GuaranteeStatus::Waived { .. })
                        && (challenges(&row.status) <= challenges(before)
                            // What kept the whole run from counting may lie in the probe.
                            || matches!(before.as_str(), "violated" | "not tested"));
                    // A violation or a doubt stops a whole check, which goes on if that is waived.
                    let was_blocked = matches!(before, GuaranteeStatus::NotTested { reason, .. }
                        if reason.contains("stops at its first violation") || reason.contains("may be lost"));
                    // Without leases, a deposed leader's service counts against what it puts at risk.
                    let has_moved = declared[index] == Some("lease=false")
                        && matches!(&row.status, GuaranteeStatus::Violated { anomalies } if anomalies.contains(&AnomalyKind::DualLeaderEffect));
                    if !(is_same || is_waived || was_blocked || has_moved) {
                        breaches.push(format!("{context}: {before:?} became {row:?}"));
                    }
                }
            }
        }
    }
    assert!(breaches.is_empty(), "{}", breaches.join("\n"));
}

#[test]
fn no_fault_no_excuse() {
    let (calm, of_calm) = RUNS.iter().find(|(run, _)| run.fault_positions().is_empty()).unwrap();
    // The same run, of a store that drops every third element of its set.
    let mut events = calm.events.clone();
    for event in events.iter_mut().filter(|event| event["f"] == "read") {
        if let Some(elements) =
            event["value"].as_array_mut().filter(|all| all.iter().all(Value::is_i64))
        {
            elements.retain(|element| element.as_i64().unwrap() % 3 > 0);
        }
    }
    let forgetful = calm.with_events(events);
    let of_forgetful =
        Vec::from_iter(COMBINATIONS.iter().map(|declared| forgetful.results(declared)));
    for (all, verdict) in [(of_calm, Verdict::Valid), (&of_forgetful, Verdict::Invalid)] {
        for (declared, with) in COMBINATIONS.iter().zip(all) {
            let names_faults = |one: &&str| {
                *one == "durability=false" || one.contains("except") || one.starts_with("rests")
            };
            let others = declared.map(|one| one.filter(|one| !names_faults(one)));
            let without = &all[position_of(&others)];
            assert_eq!(
                (with.verdict, &with.guarantees),
                (verdict, &without.guarantees),
                "{declared:?}"
            );
        }
    }
}

#[test]
fn nothing_later_undoes_a_violation() {
    let mut violations = 0;
    for (run, all) in &*RUNS {
        let ends =
            run.fault_positions().into_iter().chain((1..4).map(|part| run.events.len() * part / 4));
        for (turn, end) in ends.enumerate() {
            let beginning = run.cut_after(end);
            for (index, declared) in share(turn, 7) {
                let earlier = beginning.results(declared);
                violations += usize::from(violates_safety(&earlier));
                let context = format!("{} up to {end} under {declared:?}", run.name);
                assert!(
                    violates_safety(&all[index]) || !violates_safety(&earlier),
                    "{context}: {}",
                    earlier.title
                );
            }
        }
    }
    assert!(violations > 0);
}

#[test]
fn display_does_not_decide() {
    let decisions = |results: &Results| {
        let findings = results
            .findings
            .iter()
            .map(|found| format!("{} {:?}", found.signature.anomaly, found.severity));
        (
            results.verdict,
            results.guarantees.clone(),
            results.unjudged.clone(),
            BTreeSet::from_iter(findings),
        )
    };
    for (turn, (run, all)) in RUNS.iter().enumerate() {
        for (index, declared) in share(turn, 7) {
            let mut analyzed = run.analyze(declared);
            for check in &mut analyzed.checks {
                let mut kinds = BTreeSet::new();
                check.analysis.anomalies.retain(|anomaly| kinds.insert(anomaly.kind.clone()));
                check
                    .analysis
                    .figures
                    .permitted
                    .values_mut()
                    .for_each(|found| found.examples.truncate(1));
            }
            let with_one_example = analyzed.report().results();
            assert_eq!(
                decisions(&with_one_example),
                decisions(&all[index]),
                "{} under {declared:?}",
                run.name
            );
        }
    }
}

#[test]
fn less_is_never_more() {
    let finished = |results: &Results| {
        results.experiments.iter().filter(|record| record.is_finished()).count()
    };
    let mut losses = 0;
    for (run, all) in &*RUNS {
        let steps = (0..run.events.len())
            .filter(|&position| run.events[position]["value"]["event"] == "step");
        for (turn, position) in steps.enumerate() {
            let mut events = run.events.clone();
            let step = &mut events[position]["value"];
            step["result"] = "skipped".into();
            step["why"] = "it was left out".into();
            let place = json!({ "experiment": step["experiment"], "part": step["part"], "position": step["position"] });
            // Its fault may still have happened, but is no longer known to have.
            for event in events.iter_mut().filter(|event| event["value"]["choice"]["step"] == place)
            {
                if event["value"]["effect"] == "proven" && event["value"]["action"] != "heal" {
                    event["value"]["effect"] = "indeterminate".into();
                }
            }
            // Only a fault can begin a probe, so its step meets every kind of declaration.
            let is_fault = events.iter().any(|event| event["value"]["choice"]["step"] == place);
            let altered = run.with_events(events);
            for (index, declared) in share(turn, if is_fault { 7 } else { 61 }) {
                let less = altered.results(declared);
                let whole = &all[index];
                let context = format!("{} without {place} under {declared:?}", run.name);
                assert!(finished(&less) <= finished(whole), "{context}");
                for row in &less.guarantees {
                    let before = status(whole, row.guarantee).map_or(0, challenges);
                    assert!(challenges(&row.status) <= before, "{context}: {row:?}");
                    losses += before - challenges(&row.status);
                }
            }
        }
    }
    assert!(losses > 0);
}

#[test]
fn a_correct_store_is_clean() {
    let mut assumed = 0;
    for (run, all) in RUNS.iter().filter(|(run, _)| run.name.starts_with("correct")) {
        for (declared, results) in COMBINATIONS.iter().zip(all) {
            let context = format!("{} under {declared:?}: {}", run.name, results.reason);
            assert_eq!(
                (results.verdict, &results.unjudged[..]),
                (Verdict::Valid, &[][..]),
                "{context}"
            );
            assumed += results.findings.iter().filter(|finding| finding.waiver.is_some()).count();
        }
    }
    assert!(assumed > 0, "no run goes beyond its store's assumptions");
}

#[test]
fn a_lost_claim_neither_clears_a_store_nor_convicts_a_correct_one() {
    let mut convictions = 0;
    for (run, all) in &*RUNS {
        let length = run.events.len();
        let of_faults = (0..length).filter(|&at| run.events[at]["value"]["action"].is_string());
        let towards_end = (0..=length.ilog2()).map(|power| length - (length >> power));
        for position in of_faults.chain(towards_end) {
            let part = run.overruled_at(position).results(&COMBINATIONS[0]);
            let context = format!("{} up to {position}: {}", run.name, part.title);
            assert_ne!(part.verdict, Verdict::Valid, "{context}");
            assert!(part.guarantees.iter().all(|row| challenges(&row.status) == 0), "{context}");
            if part.verdict == Verdict::Invalid {
                assert_eq!(all[0].verdict, Verdict::Invalid, "{context}");
                convictions += 1;
            }
        }
    }
    assert!(convictions > 0);
}

#[test]
fn one_run_one_story() {
    for (turn, (run, _)) in RUNS.iter().enumerate() {
        for (_, declared) in share(turn, 13) {
            let analyzed = run.analyze(declared);
            let report = analyzed.report();
            let files = report.files();
            let file = |name: &str| &files.iter().find(|file| file.name == name).unwrap().text;
            let results: Results = serde_json::from_str(file("results.json")).unwrap();
            let terminal = report.verdict_lines();
            let summary = RunSummary::of(&results);
            let finding_ids =
                summary.findings.iter().map(|finding| finding.signature.id()).collect();
            let trial = CheckedTrial {
                promises_less: false,
                number: 1,
                verdict: results.verdict,
                is_unreplicated: false,
                was_alone: false,
                replay_of: None,
                replayed_experiment: None,
                rounds: 1,
                run: &summary,
                finding_ids,
            };
            let scorecard = Judgement::new(&Scope::default(), &[trial], None);
            let context = format!("{} under {declared:?}", run.name);

            assert!(
                terminal
                    .iter()
                    .any(|line| line.label.eq_ignore_ascii_case(results.verdict.as_str())),
                "{context}"
            );
            assert_eq!(
                scorecard.verdict() == Verdict::Invalid,
                results.verdict == Verdict::Invalid,
                "{context}"
            );
            for row in &results.guarantees {
                let title = row.guarantee.title();
                let result = row.status.as_str();
                let context = format!("{context}: {row:?}");
                let line = terminal.iter().find(|line| line.text.starts_with(title)).unwrap();
                assert!(
                    line.label == result || line.label == "untested" && result.starts_with("not"),
                    "{context}"
                );
                let page = file("report.md")
                    .lines()
                    .find(|line| line.starts_with(&format!("| {title}")))
                    .unwrap();
                assert!(page.split('|').nth(2).unwrap().contains(result), "{context}: {page}");
                if let count @ 1.. = challenges(&row.status) {
                    let figure = format!("{count} challenge");
                    assert!(
                        line.text.contains(&figure) && page.contains(&figure),
                        "{context}: {page}"
                    );
                }
                let entries = Vec::from_iter(
                    scorecard.guarantees.entries().filter(|entry| entry.0 == row.guarantee),
                );
                let is_violated =
                    entries.iter().any(|entry| matches!(entry.2, EntryResult::Violated { .. }));
                assert_eq!(is_violated, result == "violated", "{context}");
                assert!(
                    entries
                        .iter()
                        .all(|entry| entry.2.challenges() as usize <= challenges(&row.status)),
                    "{context}"
                );
            }
            if let Some(lost @ 1..) = results.metrics.lost_writes {
                let mut lines = terminal.iter().map(|line| &line.text);
                assert!(lines.any(|text| text.contains(&format!("{lost} of "))), "{context}");
                assert!(file("report.html").contains(&format!("{lost} of ")), "{context}");
            }
        }
    }
}
