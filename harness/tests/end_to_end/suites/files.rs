//! Validation of suite files, including the bundled and documented ones.

use crate::sandbox::{Finished, Sandbox};

#[test]
fn the_bundled_suites_are_valid() {
    let sandbox = Sandbox::new();
    for (name, _) in deposed_workloads::SUITES {
        sandbox.run(&format!("suite list {name}")).exits(0);
    }
    sandbox
        .run("suite list protections --only nosuchcell")
        .exits(4)
        .prints(&["nosuchcell", "suite list"]);
}

#[test]
fn the_documented_examples_are_valid() {
    let sandbox = Sandbox::new();
    let guide = include_str!("../../../docs/nightly.md");
    let example = |name| {
        std::fs::read_to_string(format!("{}/examples/nightly/{name}", env!("CARGO_MANIFEST_DIR")))
            .unwrap()
    };
    for name in ["suite.toml", "known-issues.toml"] {
        assert!(guide.contains(&example(name)), "the guide differs from {name}");
        sandbox.write(name, &example(name));
    }
    let listed = sandbox.run("suite list suite.toml").exits(0).prints(&["14 cells"]).text;
    let fourth = listed.lines().nth(4).unwrap();
    assert!(fourth.contains("etcd/3.4.16/register/kill,pause#2"), "{listed}");

    let others = [
        "deposed-nightly.service",
        "deposed-recover.service",
        "github-workflow.yml",
        "gitlab-ci.yml",
    ];
    let units = others.map(example).concat();
    assert_eq!(units.matches("deposed heal").count(), units.matches("heal --unattended").count());
    let text = units + guide;
    let command =
        regex::Regex::new(r"(?m)(?:^|run: |bin/|- )(deposed (?:suite|prune|heal)[^#\n]*)").unwrap();
    for found in command.captures_iter(&text) {
        deposed::cli::command().try_get_matches_from(found[1].split_whitespace()).unwrap();
    }
}

#[test]
fn all_errors_are_reported_before_anything_starts() {
    let sandbox = Sandbox::new();
    sandbox.write_suite(
        "known-issues = 'nowhere.toml'
        cells = [
            { name = 'twice' }, { name = 'twice' }, { worklaod = 'lock' }, 
            { scenario.steps = [{ inject = 'meteor' }] },
            { matrix.set.reads = ['any', 'psychic'] }, { exclude = [{ faults = 'kill' }] },
            { expect.within = 2 }, { allow-data-loss = true }, { set.port = '${NOT_SET}' },
            { expect.absent = ['stale-raed'] }, { validate = '1m', faults = 'kill' },
            { expect.window = 'fialover' }, { workload = '${PATH}' },
        ]",
    );
    sandbox.run("suite run s.toml").exits(64).prints(&[
        "nowhere.toml",
        "two cells are named twice",
        "s.toml:4: unknown key `worklaod` (did you mean `workload`?)",
        "meteor",
        "psychic",
        "add PATH to `public-variables`",
        "matches no combination",
        "need `finds`",
        "s.toml:7: unknown key `allow-data-loss`",
        "NOT_SET",
        "`validate` chooses `faults` by itself",
        "unknown anomaly `stale-raed`",
        "expect.window takes `failover`",
    ]);
    assert!(!sandbox.night("cells").exists());
}

#[test]
fn secrets_come_from_the_environment_and_are_not_stored() {
    let sandbox = Sandbox::new();
    let standby = include_str!("../../../../workloads/systems/standby.toml");
    sandbox.write(
        "store.toml",
        &format!("{standby}\n[options.password]\nabout = 'unused'\ndefault = ''\n"),
    );
    sandbox.write_suite("cells = [{ system = 'store.toml', set.password = 'hunter22' }]");
    sandbox.run("suite list s.toml").exits(64).prints(&["do not store secrets"]);
    sandbox.write_suite("cells = [{ system = 'store.toml', set.password = '${PASSWORD}' }]");
    Finished::of(sandbox.deposed("suite run s.toml").env("PASSWORD", "hunter22").output().unwrap())
        .exits(0);
    sandbox.write_suite("cells = [{ set.reads = '${PASSWORD}' }]");
    Finished::of(sandbox.deposed("suite run s.toml").env("PASSWORD", "hunter22").output().unwrap())
        .exits(64)
        .prints(&["not `[redacted]`"]);
    Finished::of(sandbox.command("grep".as_ref(), "-r hunter22 results").output().unwrap())
        .exits(1);
}

#[test]
fn an_error_has_the_line_of_its_key() {
    let sandbox = Sandbox::new();
    let lines = [
        "[defaults]",
        "system = 'etcd'",
        "time = 'soon'",
        "[[cells]]",
        "[[cells]]",
        "time = '1s'",
        "matrix.clients = ['nowhere']",
        "[[issues]]",
        "id = '87d2484e'",
    ];
    sandbox.write("s.toml", &lines.join("\n"));
    let expected = ["s.toml:3: `time`", "s.toml:7: `clients` must be one of", "s.toml:8: "];
    sandbox.run("suite list s.toml").exits(64).prints(&expected);
}

#[test]
fn every_kind_of_cell_gets_the_whole_design_and_only_public_variables_are_shown() {
    let sandbox = Sandbox::new();
    sandbox.write(
        "s.toml",
        "public-variables = ['VERSION']
        cells = [{}, { validate = '1h' }, { compare = '1h', vary.election_ms = [1000, 2000] }]
        [defaults]
        system = 'etcd'
        lab-nodes = 3
        store-version = '${VERSION}'
        set.read = '${READ}'
        regions = 'east=n1+n2,west=n3,east/west=40ms'",
    );
    let mut list = sandbox.deposed("suite run s.toml --dry-run");
    list.envs([("VERSION", "3.4.16"), ("READ", "serializable")]);
    let text = Finished::of(list.output().unwrap()).exits(0).text;
    let design = "etcd --lab-nodes=3 --store-version=3.4.16 --set=read=${READ} --regions=east=";
    assert_eq!(text.matches(design).count(), 3, "{text}");
}
