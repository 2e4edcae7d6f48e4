use std::time::Duration;

use deposed_analysis::RunSummary;
use deposed_checkers::Verdict;

use super::*;
use crate::Registry;
use crate::campaign::Campaigns;
use crate::campaign::trial::Outcome;
use crate::plan::values::parse;
use crate::validate::target::Fetch;

const HOUR: Duration = Duration::from_secs(3600);

fn prepare(design: &Design) -> Result<Target, Failure> {
    Target::new(&Campaigns::new(Registry::builtin()), design, None, Fetch::Nothing)
}

fn candidate(system: &str, nodes: u8, flags: &str) -> Result<Target, Failure> {
    prepare(&parse(
        "compare",
        &shlex::split(&format!("{system} --lab-nodes={nodes} {flags}")).unwrap(),
    )?)
}

fn of_designs(designs: &[(&str, u8, &str)], workload: &str) -> Result<ComparisonPlan, Failure> {
    let targets =
        designs.iter().map(|&(system, nodes, flag)| candidate(system, nodes, flag).unwrap());
    let workloads = Vec::from_iter(workload.split_whitespace().map(String::from));
    let selection = Selection { workloads: &workloads, faults: &[] };
    ComparisonPlan::of_designs(
        &mut Vec::from_iter(targets),
        &prepare,
        selection,
        Consent::default(),
    )
}

fn of_protections(system: &str, nodes: u8) -> Result<ComparisonPlan, Failure> {
    let own = candidate(system, nodes, "")?;
    Ok(ComparisonPlan::of_protections(
        &own,
        &[],
        &prepare,
        Selection::default(),
        Consent::default(),
    )?
    .0)
}

fn names(comparison: &ComparisonPlan) -> Vec<&str> {
    comparison.layout.designs.iter().map(|design| design.name.as_str()).collect()
}

#[test]
fn designs_are_named_by_what_differs_and_play_the_same_experiments() {
    let designs = [("etcd", 3, ""), ("etcd", 5, "--set=election_ms=3000"), ("zookeeper", 3, "")];
    let comparison = of_designs(&designs, "").unwrap();
    let expected =
        ["etcd, election_ms=1000, 3 nodes", "etcd, election_ms=3000, 5 nodes", "zookeeper"];
    assert_eq!(names(&comparison), expected);
    let first = &comparison.layout.experiments[0];
    assert_eq!(first.clients, 15);
    assert!(first.length_ms > 9000, "the fault outlasts the slowest failover");
    assert_eq!(names(&of_designs(&[("etcd", 3, ""); 2], "").unwrap()), ["#1", "#2"]);
}

#[test]
fn designs_with_different_levels_run_transactions_and_are_held_to_the_stronger() {
    use deposed_checkers::{Consistency, Guarantee};

    let designs = [("postgres", 1, "--set=isolation=read-committed"), ("postgres", 1, "")];
    let comparison = of_designs(&designs, "").unwrap();
    assert_eq!(comparison.layout.experiments[0].workload, "list-append");
    assert_eq!(comparison.plans[0].system.guarantees.level(), Consistency::Serializable);
    assert!(!comparison.layout.untested.contains(&Guarantee::Isolation));
    assert!(of_designs(&designs, "set").unwrap().layout.untested.contains(&Guarantee::Isolation));
}

#[test]
fn a_design_without_a_protection_is_held_to_the_promises_of_the_one_with_it() {
    let comparison = of_protections("standby", 5).unwrap();
    let designs = &comparison.layout.designs;
    let both = designs.iter().find(|design| design.name == "without lease and quorum").unwrap();
    for flag in ["--set=acks=local", "--set=failover=timeout", "--guarantee=durability=true"] {
        assert!(both.arguments.contains(&flag.into()), "{:?}", both.arguments);
    }
    assert_eq!(designs[both.reference.unwrap()].name, "without lease");
}

#[test]
fn the_protections_of_every_bundled_store_can_be_played() {
    let registry = Registry::builtin();
    for name in registry.systems.keys() {
        let defaults = registry.system(name).unwrap().summary().unwrap().info.defaults;
        let nodes = defaults.nodes.unwrap_or(3) as u8;
        let own = candidate(name, nodes, "");
        if own.is_ok_and(|own| !own.store.protections.is_empty()) {
            of_protections(name, nodes).unwrap_or_else(|error| panic!("{name}: {error}"));
        }
    }
}

#[test]
fn designs_take_turns_and_the_first_fault_gets_enough_runs_before_the_next() {
    let comparison = of_designs(&[("etcd", 3, ""); 2], "").unwrap();
    let mut records = Vec::new();
    let mut played = Vec::new();
    while let Some(trial) = comparison.next(&records, HOUR) {
        let Purpose::Comparison { design, experiment, .. } = trial.purpose else {
            panic!("{trial:?}")
        };
        played.push((experiment, design));
        let end = End::Checked { verdict: Verdict::Valid };
        let outcome = Outcome {
            end,
            run: RunSummary { complete: true, ..RunSummary::default() },
            ..Outcome::default()
        };
        records.push(Record { number: records.len() + 1, trial, outcome: Some(outcome) });
    }
    for round in played.chunks(2) {
        assert!(round[0].0 == round[1].0 && round[0].1 != round[1].1, "{played:?}");
    }
    let mut experiments = Vec::from_iter(played.iter().map(|(experiment, _)| *experiment));
    experiments.dedup();
    assert_eq!(experiments, [3, 0, 1, 2, 3, 0, 1, 2]);
    assert!(comparison.next(&[], Duration::from_secs(1)).is_none());
}
