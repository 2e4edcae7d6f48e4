//! The scorecard: its table and its formats.

use deposed_analysis::validation::{Column, EntryResult, FaultsNeeded, GuaranteeTable, Judgement};
use deposed_analysis::{FailOn, FindingSummary, Severity, Signature};
use deposed_checkers::Guarantee::{self, Durability, Fencing, MutualExclusion, NoCrash};
use deposed_checkers::Verdict;
use deposed_core::FaultFamily;
use deposed_report::scorecard::{
    CrashPointTable, Depth, Omission, Scorecard, ScorecardFinding, table_ids,
};
use deposed_report::{HitRate, OutputFile};

use crate::chromium::Chromium;

const HOSTILE: &str = "\"'></script></title>|<img src=http://x.invalid onerror=alert(1)>";
const PARTITIONS: Column = Column::Family(FaultFamily::Partition);
const POWER_LOSS: Column = Column::Family(FaultFamily::PowerLoss);

fn held(challenges: u64) -> EntryResult {
    EntryResult::Held { trials: 1, challenges: [("fault".into(), challenges)].into() }
}

fn violated(finding: &ScorecardFinding) -> EntryResult {
    EntryResult::Violated { findings: [finding.id()].into() }
}

fn card(entries: &[(Guarantee, Column, EntryResult)], findings: &[ScorecardFinding]) -> Scorecard {
    let mut guarantees = GuaranteeTable::new([Column::NoFaults, PARTITIONS, POWER_LOSS]);
    for (guarantee, column, entry) in entries {
        guarantees.record(*guarantee, *column, entry.clone());
    }
    let invalid_trials = findings.len() as u64;
    let judgement = Judgement { guarantees, invalid_trials, ..Judgement::default() };
    let system = "toy".into();
    let trials = entries.len() as u64;
    Scorecard { system, trials, judgement, findings: findings.into(), ..Scorecard::default() }
}

fn loss() -> ScorecardFinding {
    ScorecardFinding {
        summary: FindingSummary::new(
            Signature::new("toy", "lost-acked-write"),
            Severity::Violation,
        ),
        title: format!("toy lost 12 of 3,140 acknowledged writes when {HOSTILE} lost its power"),
        takes: FaultsNeeded::PowerLoss,
        reduced: true,
        families: vec![POWER_LOSS.title().into()],
        workload: "set".into(),
        faults: vec!["disk-power-loss:all".parse().unwrap()],
        settings: [("batch".into(), "1".into())].into(),
        repeats: HitRate { hits: 3, runs: 5 },
        with_defaults: HitRate { hits: 0, runs: 5 },
        report: Some("javascript:alert(1)/report.html".into()),
        command: "deposed run --plan findings/1".into(),
        ..ScorecardFinding::default()
    }
}

fn file(files: &[OutputFile], name: &str) -> String {
    files.iter().find(|file| file.name == name).unwrap().text.clone()
}

#[test]
fn every_format_has_the_finding_and_the_page_links_to_it_without_running_its_text() {
    let entries = [
        (Durability, Column::NoFaults, held(12_345)),
        (Durability, POWER_LOSS, violated(&loss())),
        (Fencing, PARTITIONS, held(5)),
    ];
    let card = Scorecard {
        depth: Depth {
            crash_points: CrashPointTable {
                points: 3,
                rows: 9,
                rows_done: 4,
                rows_open: 5,
                open_seconds: 90,
                unsurveyed: vec![HOSTILE.into()],
            },
            ..Depth::default()
        },
        left_out: vec![Omission { what: "bank".into(), why: HOSTILE.repeat(3) }],
        ..card(&entries, &[loss()])
    };
    let files = card.files();
    let terminal = card.terminal();
    assert_eq!(serde_json::from_str::<Scorecard>(&file(&files, "scorecard.json")).unwrap(), card);
    assert!(terminal.lines().all(|line| line.chars().count() <= 80), "{terminal}");
    assert!(terminal.contains("4 of 9 rows done for 3 crash points"), "{terminal}");
    for text in [terminal, file(&files, "scorecard.md")] {
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        let id = loss().signature.id();
        for part in [&id, "recurred in 3 of 5 runs", "not seen with the defaults", &loss().command]
        {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    let mut browser = Chromium::start();
    browser.open(&file(&files, "scorecard.html"));
    assert_eq!(browser.text("h1"), "toy loses acknowledged writes, which takes a power loss");
    assert_eq!(browser.eval("document.querySelectorAll('img, [href^=javascript]').length"), 0);
    browser.click(".matrix .invalid a");
    assert!(browser.text("article:target h3").contains(HOSTILE));
    assert_eq!(browser.incidents, [""; 0]);
}

#[test]
fn a_node_that_cannot_restart_does_not_look_like_lost_data() {
    let crash = ScorecardFinding {
        summary: FindingSummary::new(Signature::new("toy", "cannot-restart"), Severity::Violation),
        takes: FaultsNeeded::ExactCall,
        ..loss()
    };
    let columns = [Column::NoFaults, PARTITIONS, POWER_LOSS];
    let mut entries = Vec::from(columns.map(|column| (NoCrash, column, violated(&crash))));
    let held = EntryResult::Held { trials: 1, challenges: [("fault".into(), 4)].into() };
    entries.extend(columns.map(|column| (Durability, column, held.clone())));
    let complete = card(&entries, std::slice::from_ref(&crash));
    assert_eq!(
        complete.title(),
        "toy: no safety violation in 12 challenges; at worst, a node cannot restart, which takes a \
         fault at one exact call"
    );
    assert!(!file(&complete.files(), "scorecard.html").contains(r#"class="invalid""#));
    assert_eq!(complete.verdict_for(FailOn::Any), Verdict::Invalid);
    assert_eq!(complete.verdict_for(FailOn::Availability), Verdict::Valid);
    let fenced = columns.map(|column| (Fencing, column, held.clone()));
    let wider = card(&[&entries[..], &fenced].concat(), std::slice::from_ref(&crash));
    assert_eq!(wider.title(), complete.title(), "a fault counts once, whatever it challenges");
    entries.pop();
    assert_eq!(card(&entries, &[crash]).verdict_for(FailOn::Safety), Verdict::Unknown);
}

#[test]
fn a_store_has_not_survived_faults_that_a_finding_may_need() {
    let overlap = ScorecardFinding {
        summary: FindingSummary::new(Signature::new("toy", "lease-overlap"), Severity::Violation),
        families: vec![PARTITIONS.title().into(), "pauses".into()],
        reduced: false,
        ..loss()
    };
    let held = EntryResult::Held { trials: 1, challenges: [("fault".into(), 4)].into() };
    let entries = [
        (MutualExclusion, PARTITIONS, held.clone()),
        (MutualExclusion, POWER_LOSS, held),
        (MutualExclusion, Column::Mixes, violated(&overlap)),
    ];
    let page = file(&card(&entries, &[overlap]).files(), "scorecard.md");
    assert!(page.contains("no lost data under power loss (4);"), "{page}");
    let row = "| Two clients hold one lock | perhaps: see the findings | not challenged | perhaps: see the findings | not challenged |";
    assert!(page.contains(row), "{page}");
}

#[test]
fn what_a_store_has_survived_names_every_exception() {
    let faultless = ScorecardFinding { families: Vec::new(), ..loss() };
    let entries = [
        (Fencing, Column::NoFaults, violated(&faultless)),
        (Durability, Column::Mixes, EntryResult::Waived { anomalies: 7 }),
        (MutualExclusion, POWER_LOSS, held(4)),
    ];
    let page = file(&card(&entries, &[faultless]).files(), "scorecard.md");
    let start = "Apart from what breaks without any fault and what is waived, no wrong answer";
    assert!(page.contains(start), "{page}");
}

#[test]
fn the_table_tells_apart_two_findings_that_share_an_id() {
    let findings = [loss(), loss()];
    let violated = |index: usize| EntryResult::Violated {
        findings: [table_ids(&findings).remove(index)].into(),
    };
    let entries = [(Durability, PARTITIONS, violated(1)), (Durability, POWER_LOSS, violated(0))];
    let page = file(&card(&entries, &findings).files(), "scorecard.md");
    let cells = "finding [2](#finding-2) | **violated** finding [1](#finding-1) |";
    assert!(page.contains(cells), "{page}");
}

#[test]
fn a_full_table_with_findings_prints_on_two_pages() {
    use FaultFamily::{Clock, Crash, Damage, Membership, Operation, Packets, Pause};
    let families = [Crash, Pause, Clock, Packets, Membership, Damage, Operation];
    let others = [Column::NoFaults, PARTITIONS, POWER_LOSS, Column::CrashPoints, Column::Mixes];
    let mut entries = Vec::new();
    for column in families.map(Column::Family).into_iter().chain(others) {
        entries.extend(Guarantee::ALL.map(|guarantee| (guarantee, column, held(12))));
    }
    let why = "the client does not support their operations".into();
    let left_out = vec![Omission { what: "the workloads bank, counter, queue".into(), why }; 6];
    let card = Scorecard { left_out, ..card(&entries, &[loss(), loss()]) };
    let mut browser = Chromium::start();
    browser.open(&file(&card.files(), "scorecard.html"));
    assert_eq!(browser.printed_pages(), 2);
}
