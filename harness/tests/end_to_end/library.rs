//! The library interface, through `examples/own_store.rs`.

use std::path::Path;

use crate::documentation::blocks;
use crate::sandbox::{Finished, Sandbox, until_writes, with_test_defaults};

#[test]
fn the_guide_quotes_the_example_which_needs_only_the_prelude() {
    let example = include_str!("../../examples/own_store.rs");
    let quoted = blocks(include_str!("../../docs/library.md"), "rust");
    assert!(!quoted.is_empty());
    for code in quoted {
        assert!(example.contains(code), "the example lacks:\n{code}");
    }
    for path in example.split("deposed::").skip(1) {
        let is_documented = ["prelude", "main", "campaign"].iter().any(|to| path.starts_with(to));
        assert!(is_documented, "deposed::{path:.40}");
    }
}

#[test]
fn a_binary_with_its_own_store_gets_the_whole_command_line() {
    let sandbox = Sandbox::new();
    let example = Path::new(env!("CARGO_BIN_EXE_deposed")).with_file_name("examples/own_store");
    assert!(
        example.is_file(),
        "`cargo test` builds the example, but with --test add --example own_store to a `cargo build` first"
    );
    let run = |words: &str| {
        Finished::of(sandbox.command(&example, &with_test_defaults(words)).output().unwrap())
    };
    run("list").exits(0).prints(&["gauge", "watermarks", "stall", "etcd"]);
    run(&format!("run gauge --lab-nodes 2 --recovery-time 1s {}", until_writes(100)))
        .exits(1)
        .prints(&["linearizable"]);
    let report = std::fs::read_to_string(sandbox.latest().join("report.html")).unwrap();
    for words in ["raised the level to at least", "Initially the level is 0", "cannot happen"] {
        assert!(report.contains(words), "the report lacks {words:?}");
    }
    for fault in ["kill", "stall"] {
        run(&format!("run gauge --time 4s --lab-nodes 1 --faults {fault} --fault-duration 1s"))
            .exits(0);
        sandbox.assert_proven_and_healed(&[fault]);
    }
    run("check latest").exits(0);
    assert!(
        sandbox.json("results.json").to_string().contains("as watermark: a legal order exists")
    );
    sandbox.run("check latest").exits(2).prints(&["unknown workload `watermarks`"]);
}

#[test]
fn a_program_without_the_command_line_starts_campaigns() {
    let sandbox = Sandbox::new();
    let example = Path::new(env!("CARGO_BIN_EXE_deposed")).with_file_name("examples/campaigns");
    let run =
        |words: &str| Finished::of(sandbox.command(&example, words).output().unwrap()).exits(0);
    let cell =
        "system = 'standby', lab-nodes = 1, time = '5m', scenario.steps = [{ wait = 'writes:50' }]";
    sandbox.write("s.toml", &format!("cells = [{{ {cell} }}]"));
    run("suite s.toml 1h").prints(&["1 passed"]);
    sandbox.run("new toy").exits(0);
    run("validate toy 1s");
    run("compare toy 1s");
    for page in ["validations/toy/latest/scorecard.html", "comparisons/toy/latest/comparison.html"]
    {
        assert!(sandbox.results().join(page).exists(), "{page}");
    }
}
