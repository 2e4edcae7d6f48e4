//! The library interface, through `examples/own_store.rs`.

use std::path::Path;

use crate::sandbox::{Finished, Sandbox, until_writes, with_test_defaults};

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
    run("list").exits(0).prints(&["cell", "read-write", "stall", "etcd"]);
    run(&format!("run cell --lab-nodes 2 {}", until_writes(100)))
        .exits(1)
        .prints(&["linearizable"]);
    for fault in ["kill", "stall"] {
        run(&format!("run cell --time 4s --lab-nodes 1 --faults {fault} --fault-duration 1s"))
            .exits(0);
        sandbox.assert_proven_and_healed(&[fault]);
    }
    run("check latest").exits(0);
    assert!(sandbox.json("results.json").to_string().contains("written-values"));
    sandbox.run("check latest").exits(2).prints(&["unknown workload `read-write`"]);
}
