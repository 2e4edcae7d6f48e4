//! Tests of the verdict on made-up trials.

use deposed_checkers::Guarantee::{self, Durability, Fencing, OneLeader};
use deposed_checkers::Verdict;
use deposed_core::FaultFamily::{self, Crash, Partition};
use deposed_core::scenario::{Duty, ExperimentRecord};
use deposed_history::Effect;
use proptest::prelude::*;

use super::*;
use crate::{
    FailOn, FindingRecord, Gap, GapCause, GuaranteeResult, GuaranteeStatus, Impact, Severity,
    Signature,
};

/// The result of a trial for its one guarantee.
#[derive(Debug, Clone, Copy)]
enum News {
    Held,
    NotTested,
    WaivedAndBroken,
    /// It held, but the trial is `unknown` for this cause.
    Unknown(GapCause),
    Violated,
}

/// The owner of everything that a [`CheckedTrial`] refers to.
#[derive(Debug, Clone)]
struct Trial {
    verdict: Verdict,
    is_unreplicated: bool,
    promises_less: bool,
    replay_of: Option<usize>,
    run: crate::RunSummary,
}

fn trial(guarantee: Guarantee, news: News, families: &[FaultFamily]) -> Trial {
    let anomalies = vec!["lost-element".into()];
    let held = GuaranteeStatus::Held {
        challenges: Default::default(),
        missed: [("partition".into(), "too short".into())].into(),
    };
    let (verdict, status) = match news {
        News::Held => (Verdict::Valid, held.clone()),
        News::NotTested => {
            (Verdict::Valid, GuaranteeStatus::not_tested(Gap::new("no need"), false))
        }
        News::WaivedAndBroken => (
            Verdict::Valid,
            GuaranteeStatus::Waived {
                anomalies,
                from_ms: None,
                is_undecided: false,
                challenges: Default::default(),
            },
        ),
        News::Unknown(_) => {
            (Verdict::Unknown, GuaranteeStatus::not_tested(Gap::new("unknown"), true))
        }
        News::Violated => (Verdict::Invalid, GuaranteeStatus::Violated { anomalies }),
    };
    let mut gaps = Vec::new();
    let mut unjudged = Vec::new();
    if let News::Unknown(cause) = news {
        gaps.push(Gap::new("no final read").caused_by(cause));
    }
    if matches!(news, News::Unknown(GapCause::Store)) {
        unjudged.push(Gap::new("no final read").of(guarantee));
    }
    let inject = |(position, &family): (usize, &FaultFamily)| Injected {
        place: deposed_core::scenario::Place { position, ..Default::default() },
        listed: None,
        fault: format!("{family:?}").to_lowercase(),
        family,
        effect: Effect::Proven,
        hit: None,
        corruption: None,
        overlapped: false,
        challenged: match news {
            News::WaivedAndBroken => [Guarantee::NoCrash].into(),
            _ => [guarantee, Guarantee::NoCrash].into(),
        },
        begin_ms: 0,
    };
    let signature = Signature::new("toy", "lost-element");
    let severity = match news {
        News::Violated => Severity::Violation,
        News::WaivedAndBroken => Severity::Waived,
        _ => Severity::Permitted,
    };
    let run = crate::RunSummary {
        complete: true,
        guarantees: vec![
            GuaranteeResult { guarantee, status },
            GuaranteeResult { guarantee: Guarantee::NoCrash, status: held },
        ],
        findings: vec![FindingRecord::new(signature, severity)],
        gaps,
        unjudged,
        injections: families.iter().enumerate().map(inject).collect(),
        ..Default::default()
    };
    Trial { verdict, is_unreplicated: false, promises_less: false, replay_of: None, run }
}

fn judge(trials: &[Trial]) -> Judgement {
    let columns = [Column::NoFaults, Column::Family(Partition), Column::Family(Crash)];
    let scope =
        Scope { columns: columns.into(), guarantees: [Durability].into(), ..Scope::default() };
    let results = trials.iter().zip(1..).map(|(trial, number)| CheckedTrial {
        number,
        verdict: trial.verdict,
        is_unreplicated: trial.is_unreplicated,
        promises_less: trial.promises_less,
        was_alone: trial.replay_of.is_some(),
        replay_of: trial.replay_of,
        replayed_experiment: None,
        rounds: 3,
        run: &trial.run,
        finding_ids: vec!["id".into()],
    });
    Judgement::new(&scope, &Vec::from_iter(results), None)
}

fn complete() -> Vec<Trial> {
    vec![
        trial(Durability, News::Held, &[]),
        trial(Durability, News::Held, &[Partition, Crash, Crash]),
    ]
}

fn label(judgement: &Judgement, guarantee: Guarantee, family: &str) -> &'static str {
    judgement.guarantees.entry(guarantee, family).map_or("no entry", EntryResult::label)
}

#[test]
fn a_finding_stands_under_the_fault_that_its_sightings_share() {
    let seen = [Crash, FaultFamily::Pause]
        .map(|other| trial(Durability, News::Violated, &[Partition, other]));
    let table = judge(&[complete(), seen.into()].concat()).guarantees;
    assert!(matches!(
        table.entry(Durability, Partition.title()),
        Some(EntryResult::Violated { .. })
    ));
    assert!(matches!(table.entry(Durability, Crash.title()), Some(EntryResult::Held { .. })));
}

#[test]
fn an_entry_names_its_faults_and_counts_their_challenges() {
    let judgement = judge(&[complete(), complete()].concat());
    let expected = EntryResult::Held { trials: 2, challenges: [("crash".into(), 4)].into() };
    assert_eq!(judgement.guarantees.entry(Durability, "crashes"), Some(&expected));
    assert_eq!(judgement.verdict(), Verdict::Valid);
    let interrupted = Judgement { interrupted: Some("SIGINT".into()), ..judgement };
    assert_eq!(interrupted.verdict(), Verdict::Unknown);
}

#[test]
fn one_node_of_a_replicated_store_can_only_break_a_guarantee() {
    for (news, expected) in [(News::Held, "not challenged"), (News::Violated, "violated")] {
        let lone = Trial { is_unreplicated: true, ..trial(Durability, news, &[Crash]) };
        assert_eq!(label(&judge(&[lone]), Durability, "crashes"), expected);
    }
}

#[test]
fn a_probe_leaves_no_entry_open() {
    let mut probe = trial(Durability, News::WaivedAndBroken, &[Partition, Crash]);
    probe.run.injections[0].challenged.insert(Durability);
    for row in &mut probe.run.guarantees {
        if let GuaranteeStatus::Waived { from_ms, .. } = &mut row.status {
            *from_ms = Some(0);
        }
    }
    let scope = Scope { waived_under: [(Crash, [Durability].into())].into(), ..Scope::default() };
    let verdict = probe.verdict;
    let run = &probe.run;
    let finding_ids = vec!["id".into()];
    let result = CheckedTrial {
        number: 1,
        verdict,
        is_unreplicated: false,
        promises_less: false,
        was_alone: false,
        replay_of: None,
        replayed_experiment: None,
        rounds: 1,
        run,
        finding_ids,
    };
    let judgement = Judgement::new(&scope, &[result], None);
    assert_eq!(
        ["partitions", "crashes"].map(|family| label(&judgement, Durability, family)),
        ["held", "waived"]
    );
}

#[test]
fn crash_points_cannot_challenge_writes_that_pass_none() {
    let scope = Scope { writes_unseen: true, ..Scope::default() };
    assert!(!scope.applies(Durability, Column::CrashPoints));
    assert!(scope.applies(Guarantee::Recovery, Column::CrashPoints));
    assert!(Scope::default().applies(Durability, Column::CrashPoints));
}

#[test]
fn an_excused_anomaly_leaves_the_entries_of_a_promised_guarantee_open() {
    let excused = trial(Durability, News::WaivedAndBroken, &[Partition, Crash]);
    let judgement = judge(&[trial(Durability, News::Held, &[]), excused]);
    assert_eq!(label(&judgement, Durability, "crashes"), "not challenged");
    assert_eq!(judgement.verdict(), Verdict::Unknown);
}

#[test]
fn a_crash_voids_the_challenges_of_its_trial_only_if_it_spoiled_the_checks() {
    let mut crashed = trial(Durability, News::Held, &[Crash]);
    crashed.verdict = Verdict::Invalid;
    crashed.run.findings[0] =
        FindingRecord::new(Signature::new("toy", "crash"), Severity::Violation);
    assert_eq!(label(&judge(std::slice::from_ref(&crashed)), Durability, "crashes"), "held");
    crashed.run.gaps.push(Gap::new("the run was stopped early"));
    assert_eq!(label(&judge(&[crashed]), Durability, "crashes"), "not challenged");
}

#[test]
fn every_family_and_every_guarantee_needs_a_valid_trial() {
    let mut trials = complete();
    trials[1].run.injections[0].effect = Effect::Indeterminate;
    trials.push(trial(Durability, News::Unknown(GapCause::TooLittleTested), &[Partition]));
    let judgement = judge(&trials);
    assert_eq!(judgement.untested_families, ["partitions"]);
    assert_eq!(judgement.verdict(), Verdict::Unknown);

    let others = [&[][..], &[Partition, Crash]].map(|faults| trial(Fencing, News::Held, faults));
    assert!(judge(&others).unchallenged().all(|(guarantee, ..)| guarantee == Durability));
    assert_eq!(judge(&others).verdict(), Verdict::Unknown);
}

#[test]
fn a_fault_counts_only_for_the_guarantees_that_it_challenged() {
    let mut trials = complete();
    trials[1].run.injections[0].challenged.remove(&Durability);
    let judgement = judge(&trials);
    let open = Vec::from_iter(judgement.unchallenged());
    assert_eq!(open, [(Durability, "partitions", Some("too short"))]);
    assert_eq!(label(&judgement, Durability, "no faults"), "n/a");
    assert_eq!(label(&judgement, Guarantee::NoCrash, "partitions"), "held");
    assert_eq!(judgement.verdict(), Verdict::Unknown);
}

#[test]
fn what_a_store_never_shows_does_not_prevent_valid() {
    for (guarantee, expected) in
        [(Guarantee::Convergence, Verdict::Valid), (Guarantee::Progress, Verdict::Unknown)]
    {
        let further = vec![trial(guarantee, News::NotTested, &[Partition, Crash])];
        assert_eq!(judge(&[complete(), further].concat()).verdict(), expected);
    }
}

#[test]
fn a_waived_anomaly_does_not_make_its_guarantee_owed_if_no_workload_tests_that() {
    for (guarantee, expected) in
        [(Guarantee::Linearizability, Verdict::Valid), (Guarantee::Damage, Verdict::Unknown)]
    {
        let further = vec![
            trial(guarantee, News::WaivedAndBroken, &[Partition]),
            trial(Durability, News::Held, &[FaultFamily::Damage]),
        ];
        assert_eq!(judge(&[complete(), further].concat()).verdict(), expected);
    }
}

#[test]
fn only_an_unknown_trial_that_the_store_caused_prevents_valid() {
    for (cause, verdict, entry) in [
        (GapCause::Store, Verdict::Unknown, "in doubt"),
        (GapCause::TooLittleTested, Verdict::Valid, "held"),
    ] {
        let further =
            [News::Held, News::Unknown(cause)].map(|news| trial(OneLeader, news, &[Partition]));
        let further = [further.to_vec(), vec![trial(OneLeader, News::Held, &[Crash])]].concat();
        let judgement = judge(&[complete(), further].concat());
        assert_eq!(
            (judgement.verdict(), label(&judgement, OneLeader, "partitions")),
            (verdict, entry)
        );
    }
}

#[test]
fn a_violation_outranks_held_in_the_column_of_the_faults_that_its_trial_had() {
    for (faults, column) in [
        (&[][..], "no faults"),
        (&[Crash, Crash], "crashes"),
        (&[Crash, Partition], "random mixes"),
    ] {
        let judgement =
            judge(&[vec![trial(Durability, News::Violated, faults)], complete()].concat());
        assert_eq!(label(&judgement, Durability, column), "violated");
        assert_eq!(label(&judgement, Durability, "partitions"), "held");
        assert_eq!(judgement.verdict(), Verdict::Invalid);
    }
}

/// Orders entries from worst to best, and those that held by their evidence.
fn merit(entry: Option<&EntryResult>) -> u64 {
    match entry {
        Some(EntryResult::Violated { .. }) => 0,
        Some(EntryResult::InDoubt { .. } | EntryResult::SeenOnce { .. }) => 1,
        Some(EntryResult::Waived { anomalies: 1.. }) => 2,
        Some(
            EntryResult::Waived { .. }
            | EntryResult::NotChallenged { .. }
            | EntryResult::NotApplicable { .. }
            | EntryResult::Unsupported,
        )
        | None => 3,
        Some(held @ EntryResult::Held { trials, .. }) => 3 + trials + held.challenges(),
    }
}

fn any_trial(news: &'static [News]) -> impl Strategy<Value = Trial> {
    use proptest::sample::select;
    let families = proptest::collection::vec(select(&[Partition, Crash][..]), 0..3);
    (select(&[Durability, Fencing][..]), select(news), families)
        .prop_map(|(guarantee, news, families)| trial(guarantee, news, &families))
}

const NEWS: [News; 6] = [
    News::Held,
    News::NotTested,
    News::WaivedAndBroken,
    News::Unknown(GapCause::TooLittleTested),
    News::Unknown(GapCause::Store),
    News::Violated,
];

proptest! {
    #[test]
    fn a_trial_that_is_not_valid_never_makes_the_verdict_or_an_entry_better(
        good in proptest::collection::vec(any_trial(&NEWS[..3]), 0..6),
        any in proptest::collection::vec(any_trial(&NEWS), 0..3),
        added in any_trial(&NEWS[3..]),
        position: proptest::sample::Index,
    ) {
        let mut trials = [good, any].concat();
        let before = judge(&trials);
let is_violation = added.verdict == Verdict::Invalid;
        trials.insert(position.index(trials.len() + 1), added);
        let after = judge(&trials);
        prop_assert!(after.verdict() >= before.verdict());
        for (guarantee, family, entry) in after.guarantees.entries() {
            // A violation leaves a trial the challenges of the other guarantees.
            prop_assert!(is_violation && guarantee == Guarantee::NoCrash || merit(Some(entry)) <= merit(before.guarantees.entry(guarantee, family)));
        }
    }
}

#[test]
fn only_a_gap_in_the_test_of_one_guarantee_leaves_a_trial_its_other_evidence() {
    let local = crate::Gap::new("no stale token").of(deposed_checkers::Guarantee::Fencing);
    let verdict =
        |gaps: &[Gap], unjudged| super::verdict_of_trial(Verdict::Unknown, gaps, unjudged);
    assert_eq!(verdict(std::slice::from_ref(&local), &[]), Verdict::Valid);
    assert_eq!(verdict(&[local, Gap::new("a log is missing")], &[]), Verdict::Unknown);
    let undecided = [Gap::new("no time")];
    assert_eq!(verdict(&[], &undecided), Verdict::Unknown);
}

#[test]
fn data_that_was_not_read_back_is_in_doubt_whatever_else_the_trial_found() {
    let judged = |families: &[FaultFamily], guarantee, impact| {
        let mut crashed = trial(Guarantee::NoCrash, News::Violated, families);
        crashed.run.findings[0].impact = Impact::Operations;
        crashed.run.guarantees.push(GuaranteeResult {
            guarantee: Durability,
            status: GuaranteeStatus::not_tested(Gap::new("no node was ready"), true),
        });
        crashed.run.unjudged = vec![Gap { guarantee, impact, ..Gap::new("no node was ready") }];
        let judgement = judge(&[complete(), vec![crashed]].concat());
        let entries = ["partitions", "crashes"].map(|family| label(&judgement, Durability, family));
        (judgement.verdict_apart_from_findings(FailOn::Safety), entries)
    };
    assert_eq!(judged(&[Partition, Crash], None, Impact::Safety).1, ["in doubt"; 2]);
    assert_eq!(judged(&[Crash], None, Impact::Safety), (Verdict::Unknown, ["held", "in doubt"]));
    let about_a_crash = judged(&[Crash], Some(Guarantee::NoCrash), Impact::Operations);
    assert_eq!(about_a_crash, (Verdict::Valid, ["held"; 2]));
}

#[test]
fn nothing_has_held_under_a_fault_that_an_unreduced_finding_may_need() {
    use deposed_checkers::Guarantee::{Durability, Fencing};
    let [pauses, crashes] = [FaultFamily::Pause, FaultFamily::Crash].map(Column::Family);
    let mut table = super::GuaranteeTable::new([pauses, crashes, Column::Mixes]);
    for (guarantee, column) in [(Fencing, pauses), (Fencing, crashes), (Durability, pauses)] {
        table.record(guarantee, column, EntryResult::Held { trials: 1, challenges: [].into() });
    }
    table.record(Fencing, Column::Mixes, EntryResult::Violated { findings: ["a1".into()].into() });
    table.suspect("a1", &[].into(), &[pauses].into(), 7, false);
    let label = |guarantee, column: Column| table.entry(guarantee, column.title()).unwrap().label();
    assert_eq!(label(Fencing, pauses), "in doubt");
    assert_eq!([label(Fencing, crashes), label(Durability, pauses)], ["held"; 2]);
}

#[test]
fn writes_are_not_known_to_survive_the_faults_that_make_replicas_disagree() {
    use deposed_checkers::Guarantee::{Convergence, Durability};
    let columns = [FaultFamily::Pause, FaultFamily::Crash, FaultFamily::Damage].map(Column::Family);
    let [_, crashes, damage] = columns;
    let mut table = super::GuaranteeTable::new(columns);
    for column in columns {
        table.record(Durability, column, EntryResult::Held { trials: 1, challenges: [].into() });
    }
    table.record(Convergence, damage, EntryResult::Violated { findings: ["a1".into()].into() });
    table.suspect("a1", &[].into(), &[crashes].into(), 7, false);
    let labels = columns.map(|column| table.entry(Durability, column.title()).unwrap().label());
    assert_eq!(labels, ["held", "in doubt", "in doubt"]);
}

#[test]
fn two_leaders_put_in_doubt_what_rests_on_a_power_switch() {
    use deposed_checkers::Guarantee::{Fencing, OneLeader};
    let pauses = Column::Family(FaultFamily::Pause);
    let fencing = |uses_power_switch| {
        let mut table = super::GuaranteeTable::new([pauses]);
        table.record(Fencing, pauses, EntryResult::Held { trials: 1, challenges: [].into() });
        table.record(OneLeader, pauses, EntryResult::Violated { findings: ["a1".into()].into() });
        table.suspect("a1", &[].into(), &[].into(), 7, uses_power_switch);
        table.entry(Fencing, pauses.title()).unwrap().label()
    };
    assert_eq!([false, true].map(fencing), ["held", "in doubt"]);
}

#[test]
fn a_fault_that_came_after_a_violation_is_not_blamed_for_it() {
    let mut violated = trial(Durability, News::Violated, &[Partition, Crash]);
    violated.run.findings[0].observed_ms = Some(500);
    violated.run.injections[1].begin_ms = 501;
    let judgement = judge(&[violated]);
    let entry = judgement.guarantees.entry(Durability, "partitions");
    assert!(matches!(entry, Some(EntryResult::Violated { .. })), "{entry:?}");
}

/// A trial under a crash that could not judge one guarantee.
fn odd(guarantee: Guarantee, impact: Impact, cause: GapCause) -> Trial {
    let mut odd = trial(guarantee, News::Unknown(cause), &[Crash]);
    odd.run.gaps = vec![Gap { impact, ..Gap::new("odd").of(guarantee).caused_by(cause) }];
    odd.run.unjudged = odd.run.gaps.clone();
    odd
}

/// Judges a complete validation with a third trial, and perhaps its replay.
fn after_replay(
    guarantee: Guarantee,
    first: Trial,
    replay: Option<Trial>,
) -> (Verdict, &'static str, Judgement) {
    let replay = replay.map(|replay| Trial { replay_of: Some(3), ..replay });
    let held = trial(guarantee, News::Held, &[Partition, Crash]);
    let judgement = judge(&[complete(), vec![first], Vec::from_iter(replay), vec![held]].concat());
    (judgement.verdict(), label(&judgement, guarantee, "crashes"), judgement)
}

#[test]
fn an_oddity_that_does_not_recur_stays_on_the_page_and_keeps_only_safety_open() {
    use Guarantee::Recovery;
    let late = || odd(Recovery, Impact::Operations, GapCause::Store);
    let calm = |guarantee| Some(trial(guarantee, News::Held, &[Crash; 3]));
    let (verdict, entry, judgement) = after_replay(Recovery, late(), calm(Recovery));
    assert_eq!(
        (verdict, entry, judgement.seen_once[0].once_in),
        (Verdict::Valid, "odd once", Some(4))
    );

    let failed = trial(Recovery, News::Unknown(GapCause::Harness), &[Crash]);
    let without_its_fault = trial(Recovery, News::Held, &[Partition; 3]);
    let mut with_half = trial(Recovery, News::Held, &[Crash; 6]);
    for injection in with_half.run.injections.iter_mut().step_by(2) {
        injection.effect = Effect::Skipped;
    }
    for replay in [None, Some(late()), Some(failed), Some(without_its_fault), Some(with_half)] {
        let (verdict, entry, _) = after_replay(Recovery, late(), replay);
        assert_eq!((verdict, entry), (Verdict::Unknown, "in doubt"));
    }

    let unread = odd(Durability, Impact::Safety, GapCause::Suspicious);
    let (verdict, entry, judgement) = after_replay(Durability, unread, calm(Durability));
    assert_eq!(
        (verdict, entry, judgement.doubts[0].once_in),
        (Verdict::Unknown, "in doubt", Some(4))
    );
}

#[test]
fn a_starved_trial_counts_for_nothing_unless_it_is_starved_alone_too() {
    use Guarantee::Recovery;
    let starved = || odd(Recovery, Impact::Operations, GapCause::Starved);
    assert_eq!(after_replay(Recovery, starved(), None).0, Verdict::Valid);
    assert_eq!(after_replay(Recovery, starved(), Some(starved())).0, Verdict::Unknown);
    assert_eq!(label(&judge(&[starved()]), Guarantee::NoCrash, "crashes"), "no entry");

    let mut also_odd = starved();
    also_odd.run.unjudged.push(Gap::new("garbage").caused_by(GapCause::Suspicious));
    assert_eq!(after_replay(Recovery, also_odd, None).0, Verdict::Unknown);
}

#[test]
fn no_replay_takes_back_a_violation() {
    let mut violated = trial(Durability, News::Violated, &[Crash]);
    violated
        .run
        .unjudged
        .push(Gap::new("late").of(Guarantee::Recovery).caused_by(GapCause::Starved));
    let (verdict, entry, _) =
        after_replay(Durability, violated, Some(trial(Durability, News::Held, &[Crash])));
    assert_eq!((verdict, entry), (Verdict::Invalid, "violated"));
}

#[test]
fn a_finding_leaves_its_trial_the_challenges_of_the_other_guarantees() {
    let judgement = judge(&[trial(Fencing, News::Violated, &[Crash])]);
    assert_eq!(label(&judgement, Guarantee::NoCrash, "crashes"), "held");
}

/// An experiment that begins after as many seconds as there are experiments before it.
fn began(experiment: usize) -> ExperimentRecord {
    ExperimentRecord {
        experiment,
        began_ns: experiment as u64 * crate::SECOND,
        ..Default::default()
    }
}

#[test]
fn a_doubt_concerns_only_the_faults_of_its_experiment() {
    let mut doubted = trial(Durability, News::Unknown(GapCause::Store), &[Partition, Crash]);
    doubted.run.experiments = vec![began(0), began(1)];
    doubted.run.injections[1].place.experiment = 1;
    doubted.run.unjudged[0].at_ms = Some(1500);
    let judgement = judge(&[complete(), vec![doubted]].concat());
    assert_eq!(
        ["partitions", "crashes"].map(|family| label(&judgement, Durability, family)),
        ["held", "in doubt"]
    );
}

#[test]
fn an_entry_that_was_tried_in_vain_is_named_and_keeps_the_verdict_open_only_if_it_is_needed() {
    use FaultFamily::{PowerLoss, Storm};
    let instrument = crate::assessment::missing_instrument(deposed_core::Instrument::Data);
    for (family, why, verdict) in [
        (Storm, "no election was seen in it", Verdict::Valid),
        (Storm, instrument, Verdict::Unknown),
        (PowerLoss, "no write had just been acknowledged", Verdict::Unknown),
    ] {
        let tried = missing(Durability, family, why);
        let judgement = judge(&[complete(), vec![tried]].concat());
        assert_eq!(
            (judgement.verdict(), judgement.unfilled.len()),
            (verdict, usize::from(verdict == Verdict::Valid)),
            "{why}"
        );
    }
}

/// A trial whose one fault missed a condition for challenging a guarantee.
fn missing(guarantee: Guarantee, family: FaultFamily, why: &str) -> Trial {
    let mut tried = trial(guarantee, News::Held, &[family]);
    tried.run.injections[0].challenged.remove(&guarantee);
    let missed = [(tried.run.injections[0].fault.clone(), why.into())].into();
    tried.run.guarantees[0].status = GuaranteeStatus::NotChallenged { reason: why.into(), missed };
    tried
}

#[test]
fn a_failed_control_is_not_taken_for_a_store_that_shows_nothing() {
    let why = crate::assessment::missing_instrument(deposed_core::Instrument::Data);
    let tried = missing(Guarantee::Convergence, Crash, why);
    assert_eq!(judge(&[complete(), vec![tried]].concat()).verdict(), Verdict::Unknown);
}

#[test]
fn one_excused_fault_does_not_close_an_entry_that_others_have_left_open() {
    let trials = [crate::assessment::NOT_PROMISED, "the checkpoint after it was not completed"]
        .map(|why| missing(Guarantee::Recovery, Crash, why));
    assert_eq!(label(&judge(&trials[..1]), Guarantee::Recovery, "crashes"), "n/a");
    assert_eq!(label(&judge(&trials), Guarantee::Recovery, "crashes"), "not challenged");
}

#[test]
fn an_oddity_of_two_trials_has_recurred_although_their_replays_missed_it() {
    let failing = |duty| {
        let mut odd = odd(Guarantee::Recovery, Impact::Operations, GapCause::Store);
        odd.run.unjudged[0].duty = Some(Box::new(duty));
        odd
    };
    let calm = trial(Guarantee::Recovery, News::Held, &[Crash; 3]);
    let replay = |number| Trial { replay_of: Some(number), ..calm.clone() };
    let ready = |node: &str| Duty::Ready { node: node.into() };
    for (second, doubts) in [(ready("n2"), 2), (Duty::WriteSteadily, 0)] {
        let judgement = judge(&[failing(ready("n1")), failing(second), replay(1), replay(2)]);
        assert_eq!((judgement.doubts.len(), judgement.seen_once.len()), (doubts, 2 - doubts));
    }
}

#[test]
fn a_finding_stands_only_for_the_oddities_of_its_own_experiment() {
    for (observed_ms, doubts) in [(1200, 0), (200, 1)] {
        let mut crashed = trial(Guarantee::NoCrash, News::Violated, &[Crash]);
        crashed.run.experiments = vec![began(0), began(1)];
        crashed.run.findings[0].observed_ms = Some(observed_ms);
        let death = Gap::new("killed").of(Guarantee::NoCrash);
        crashed.run.unjudged = vec![Gap { impact: Impact::Operations, at_ms: Some(1500), ..death }];
        assert_eq!(judge(&[crashed]).doubts.len(), doubts);
    }
}

#[test]
fn a_finding_of_a_replay_stands_only_for_an_oddity_under_the_same_faults() {
    for (families, doubts) in [(&[Crash][..], 0), (&[Partition], 1), (&[Partition, Crash], 1)] {
        let late = odd(Guarantee::Recovery, Impact::Operations, GapCause::Store);
        let stuck = trial(Guarantee::Recovery, News::Violated, families);
        assert_eq!(judge(&[late, Trial { replay_of: Some(1), ..stuck }]).doubts.len(), doubts);
    }
}

#[test]
fn a_fault_that_came_after_an_oddity_need_not_strike_in_the_replay_that_finds_it() {
    for (crash_ms, partition_ms, doubts) in [(0, 501, 0), (0, 499, 1), (501, 502, 1)] {
        let mut late = trial(Guarantee::Recovery, News::Held, &[Crash, Partition]);
        let gap = Gap::new("odd").of(Guarantee::Recovery);
        late.run.unjudged = vec![Gap { impact: Impact::Operations, at_ms: Some(500), ..gap }];
        late.run.injections[0].begin_ms = crash_ms;
        late.run.injections[1].begin_ms = partition_ms;
        let stuck = trial(Guarantee::Recovery, News::Violated, &[Crash]);
        assert_eq!(judge(&[late, Trial { replay_of: Some(1), ..stuck }]).doubts.len(), doubts);
    }
}

#[test]
fn a_fault_that_missed_before_an_oddity_may_miss_in_its_replay() {
    // A skipped step is not replayed, so what misses in that replay is another step.
    for (effect, at_ms, is_settled) in [
        (Effect::Indeterminate, None, true),
        (Effect::Indeterminate, Some(0), true),
        (Effect::Skipped, Some(0), false),
    ] {
        let mut late = odd(Guarantee::Recovery, Impact::Operations, GapCause::Store);
        late.run.unjudged[0].at_ms = at_ms;
        let missed = Injected { effect, ..late.run.injections[0].clone() };
        let mut calm = trial(Guarantee::Recovery, News::Held, &[Crash; 3]);
        calm.run.injections.extend(std::iter::repeat_n(missed.clone(), 3));
        late.run.injections.push(missed);
        let (_, entry, judgement) = after_replay(Guarantee::Recovery, late, Some(calm));
        assert_eq!(judgement.doubts.is_empty(), is_settled);
        assert_eq!(entry == "odd once", is_settled, "{entry}");
    }
}

#[test]
fn each_reason_for_doubt_in_a_trial_is_listed_once() {
    let mut unclear = odd(Guarantee::Durability, Impact::Safety, GapCause::Store);
    let more = ["odd", "unread"].map(|reason| Gap::new(reason).of(Guarantee::Recovery));
    unclear.run.unjudged.extend(more);
    let doubts = judge(&[unclear]).doubts;
    assert_eq!(Vec::from_iter(doubts.iter().map(|doubt| &doubt.gap.reason)), ["odd", "unread"]);
}

#[test]
fn progress_has_not_held_under_the_faults_of_a_single_stall() {
    let calm = || trial(Guarantee::Progress, News::Held, &[Crash; 3]);
    let stalled = || {
        let mut stalled = trial(Guarantee::Progress, News::NotTested, &[Crash]);
        let gap = Gap::new("no write was served").of(Guarantee::Progress).at(100_000_000);
        stalled.run.unjudged = vec![Gap { impact: Impact::Availability, ..gap }];
        stalled
    };
    for (replay, expected) in [
        (None, (Verdict::Unknown, "in doubt")),
        (Some(calm()), (Verdict::Valid, "odd once")),
        (Some(stalled()), (Verdict::Unknown, "in doubt")),
    ] {
        let (verdict, entry, _) = after_replay(Guarantee::Progress, stalled(), replay);
        assert_eq!((verdict, entry), expected);
    }
}

#[test]
fn two_stalls_of_one_experiment_were_not_seen_once() {
    for (times, seen_once) in [(&[100][..], 1), (&[100, 200], 0)] {
        let mut stalled = odd(Guarantee::Progress, Impact::Operations, GapCause::Store);
        let stall = |&time| Gap { at_ms: Some(time), ..stalled.run.gaps[0].clone() };
        stalled.run.unjudged = times.iter().map(stall).collect();
        let calm = trial(Guarantee::Progress, News::Held, &[Crash; 3]);
        let judgement = judge(&[stalled, Trial { replay_of: Some(1), ..calm }]);
        assert_eq!(judgement.seen_once.len(), seen_once);
    }
}

#[test]
fn weaker_settings_do_not_waive_what_the_users_own_promise() {
    let weaker =
        Trial { promises_less: true, ..trial(Durability, News::WaivedAndBroken, &[Crash]) };
    assert_eq!(
        label(&judge(std::slice::from_ref(&weaker)), Durability, "crashes"),
        "not challenged"
    );
    assert_eq!(label(&judge(&[complete(), vec![weaker]].concat()), Durability, "crashes"), "held");
}
