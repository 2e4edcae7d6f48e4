//! Validation of fault specifications, including the examples in the documentation.

use std::time::Duration;

use deposed_core::{FaultPlan, Node};
use deposed_nemeses::{Nemeses, NemesisKind};
use serde_json::json;

use crate::assert_fails;
use crate::store::Store;
use deposed_core::plan::Plan;

fn validate_with(registry: &Nemeses, store: &Store, faults: &str) -> Result<Vec<String>, String> {
    let nodes = Vec::from_iter(
        (1..=store.peers as u8).map(|i| Node::new(format!("n{i}"), [10, 0, 0, i].into())),
    );
    let faults = faults.split(',').map(|spec| spec.parse().unwrap()).collect();
    let plan = resolve(registry, store, nodes, FaultPlan { faults, ..FaultPlan::default() })?;
    let specs = plan.faults.faults.iter().filter(|spec| !spec.is_none());
    Ok(specs.map(|spec| spec.kind.clone()).collect())
}

fn resolve(
    registry: &Nemeses,
    store: &Store,
    nodes: Vec<Node>,
    faults: FaultPlan,
) -> Result<Plan, String> {
    let mut plan = Plan { faults, ..Plan::default() };
    plan.cluster.nodes = nodes;
    plan.limits.time = Duration::from_secs(60);
    registry.resolve(&mut plan, store).map_err(|error| error.messages().join("\n"))?;
    Ok(plan)
}

fn validate(faults: &str, nodes: usize) -> Result<Vec<String>, String> {
    validate_with(&Nemeses::builtin(), &Store { sidecar: true, ..Store::new(nodes) }, faults)
}

#[test]
fn every_keyword_is_accepted() {
    // The store has only one build. The tests of plans try `upgrade` on one that has two.
    assert_fails(validate("upgrade", 5), "--upgrade-to");
    assert_fails(validate("remove-member", 5), "add [membership]");
    assert_fails(validate("drain", 5), "[containers]");
    let needs_more = |kind: &NemesisKind| {
        kind.abilities.needs_orchestrator || matches!(&*kind.name, "upgrade" | "remove-member")
    };
    for kind in Nemeses::builtin().kinds().iter().filter(|kind| !needs_more(kind)) {
        assert_eq!(validate(&kind.name, 5).unwrap(), [&*kind.name]);
        for word in kind.keywords().map(|argument| argument.0).chain(["n1", "n1+n3"]) {
            validate(&format!("{}:{word}", kind.name), 5).unwrap();
        }
    }
    assert_eq!(validate("disk-power-loss:all, flag", 3).unwrap(), ["disk-power-loss", "flag"]);
    assert!(validate("none", 3).unwrap().is_empty());
}

#[test]
fn the_documentation_covers_every_fault_and_its_examples_are_valid() {
    let text = include_str!("../../../harness/docs/faults.md");
    for kind in Nemeses::builtin().kinds() {
        assert!(text.contains(&format!("| `{}`", kind.name)), "{} is undocumented", kind.name);
    }
    let examples = Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("--faults ")));
    assert!(!examples.is_empty());
    for example in examples {
        let faults = example.strip_prefix('\'').map_or(example.split(' '), |rest| rest.split('\''));
        validate({ faults }.next().unwrap(), 5).unwrap();
    }
}

#[test]
fn errors_say_what_was_expected_and_are_reported_together() {
    let cases = [
        ("partitoin", "did you mean `partition`?"),
        ("kill:primaris", "did you mean `primaries`?"),
        ("kill:n1+", "missing target"),
        ("kill:n1+n1", "named twice"),
        ("kill@sidcar", "did you mean `sidecar`?"),
        ("pause,pause", "listed twice"),
        ("stop,none", "cannot be combined"),
        ("flag:n2", "on n2, the system does not define"),
        ("power-off@main", "cannot target a service"),
        ("supervisor@sidecar", "supervised = true"),
        ("disk-full@sidecar", "no `data`"),
        ("partition:majorities-ring", "at least 4 nodes"),
        ("partition:n1+n2+n3", "same side"),
        ("partition:one@2380", "such as tcp/2380"),
        ("partition:one@main+sidcar", "did you mean `sidecar`?"),
        ("partition:one@sidecar", "declares no `ports`"),
        ("clock:jmp", "did you mean `jump`?"),
        ("clock:jump=600", "expected an offset"),
        ("clock:jump=nans", "expected an offset"),
        ("clock:drift=-100%", "below 100%"),
        ("packets:loss=10%+dely=5ms", "did you mean `delay`?"),
        ("packets:loss=200%", "percentage"),
        ("packets:loss:n1/n9", "`n9`"),
        ("disk-error:raed", "did you mean `read`?"),
        ("slow-disk:2h:one", "from 1ms to 60s"),
        ("corrupt:flip=", "file pattern"),
        ("wipe:majority", "a majority must keep"),
        ("wipe:n1+n2", "at most 1 of 3"),
        ("pause after sync *", "only `kill` or `hold` or `disk-power-loss` or"),
        ("torn-write after sync *", "only a write can be torn"),
        ("failed-call:short before rename *", "`rename` cannot be made to fail"),
        ("kill:now:one", "kill has no options"),
    ];
    for (faults, expected) in cases {
        assert_fails(validate(faults, 3), expected);
    }
    let all = validate(&cases.map(|case| case.0).join(","), 3).unwrap_err();
    assert_eq!(all.lines().count(), cases.len());
    assert_fails(validate("partition", 1), "at least 2 nodes");
    assert_fails(validate("kill:minority", 2), "at least 3 nodes");
}

#[test]
fn destructive_faults_on_an_attached_store_need_consent() {
    let registry = Nemeses::builtin();
    let mut store = Store::new(3);
    (store.info.attached, store.faults[0].destructive) = (true, true);
    validate_with(&registry, &store, "partition,kill,pause,clock,packets").unwrap();
    let destructive = "wipe,corrupt,disk-power-loss,power-off,disk-full,disk-error,slow-disk,flag,\
                       partial-power-loss,torn-write,failed-call";
    for fault in destructive.split(',') {
        assert_fails(validate_with(&registry, &store, fault), "--allow-data-loss");
    }
    store.info.allow_data_loss = true;
    validate_with(&registry, &store, destructive).unwrap();
}

#[test]
fn a_registered_kind_receives_its_arguments() {
    let mut registry = Nemeses::builtin();
    let own = NemesisKind::new("own", "", |args| {
        Err(format!("{:?} {:?} {:?}", args.option(), args.spec.target, args.spec.services).into())
    });
    registry.register(own.with_options(&[("a", "")]));
    assert_fails(
        validate_with(&registry, &Store::new(1), "own:a:one@c"),
        r#"Some("a") Some(One) ["c"]"#,
    );
}

#[test]
fn a_scenario_is_refused_if_its_faults_are_sure_to_conflict() {
    let nodes = Vec::from_iter((1..=3).map(|i| Node::new(format!("n{i}"), [10, 0, 0, i].into())));
    let validate = |steps: &[(&str, &str)]| {
        let steps = Vec::from_iter(steps.iter().map(|&(key, value)| json!({ key: value })));
        let scenario = serde_json::from_value(json!({ "steps": steps })).unwrap();
        let plan = FaultPlan { scenario: Some(scenario), ..FaultPlan::default() };
        resolve(&Nemeses::builtin(), &Store::new(3), nodes.clone(), plan).map(drop)
    };
    for (first, second, do_conflict) in [
        ("partition:n1@tcp/7000", "reject:n2", false),
        ("storm:n1", "kill:n1", true),
        ("storm:without=restart:n1", "kill:n1", false),
        ("pause:n1+n2", "clock:n2", true),
        ("pause:victim", "clock:victim", true),
        ("pause:n1", "clock:n2", false),
        ("pause:victim", "clock:others", false),
        ("partition:n1", "kill:n1", false),
    ] {
        let together = validate(&[("inject", first), ("inject", second)]);
        assert_eq!(together.is_err(), do_conflict, "{first}, {second}: {together:?}");
        validate(&[("inject", first), ("heal", first), ("inject", second)]).unwrap();
    }
}
