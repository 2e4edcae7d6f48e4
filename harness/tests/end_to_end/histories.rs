//! Checking history files from other tools.

use std::process::Command;

use crate::sandbox::{Finished, Sandbox};

/// A history in which time runs backwards and a process continues after an `info`.
const FOREIGN: &str = "{:process 0, :type :invoke, :f :write, :value 1, :time 9}
{:process 0, :type :info, :f :write, :value 1, :time 8}
{:process 0, :type :invoke, :f :read, :value nil, :time 10}
{:process 0, :type :ok, :f :read, :value 2, :time 11}
";

#[test]
fn a_guarantee_that_the_model_does_not_check_is_refused() {
    let sandbox = Sandbox::new();
    let enqueue = "{:process 0 :type :invoke :f :enqueue :value 1}\n{:process 0 :type :ok :f :enqueue :value 1}";
    sandbox.write("queue.edn", enqueue);
    let check =
        |model| sandbox.run(&format!("check queue.edn --model {model} --guarantee fifo=true"));
    check("total-queue").exits(64).prints(&["cannot check fifo"]);
    assert_ne!(check("fifo-queue").code, Some(64));
}

#[test]
fn a_foreign_history_is_checked_whether_or_not_it_is_compressed() {
    let sandbox = Sandbox::new();
    let plain = sandbox.write("foreign.edn", FOREIGN);
    let compressed = plain.with_extension("edn.zst");
    std::fs::write(&compressed, zstd::encode_all(FOREIGN.as_bytes(), 1).unwrap()).unwrap();
    for file in [plain, compressed] {
        let check = format!("check {} --model register", file.display());
        sandbox.run(&check).exits(1).prints(&["read 2, which nobody wrote"]);
    }
}

/// The header names the workload, so no `--model` is needed.
#[test]
fn a_history_comes_through_a_pipe() {
    let sandbox = Sandbox::new();
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../results/examples/stale-read.jsonl.zst");
    let mut piped = Command::new("sh");
    piped.args(["-c", "cat $0 | $1 check /dev/stdin", example, env!("CARGO_BIN_EXE_deposed")]);
    let piped = piped.output().unwrap();
    let from_file = sandbox.run(&format!("check {example}")).exits(1);
    let from_pipe = Finished::of(piped).exits(1);
    let first = |finished: &Finished| finished.text.lines().nth(2).map(str::to_owned);
    assert_eq!(first(&from_pipe), first(&from_file));
}

#[test]
fn a_history_that_looks_keyed_is_refused_without_the_flag() {
    let sandbox = Sandbox::new();
    let taken = |process: u32, key: &str| {
        let event = |kind| {
            format!("{{:process {process}, :type {kind}, :f :acquire, :value [{key} nil]}}\n")
        };
        event(":invoke") + &event(":ok")
    };
    let locks = sandbox.write("locks.edn", &(taken(0, ":a") + &taken(1, ":b")));
    let check = format!("check {} --model mutex", locks.display());
    sandbox.run(&check).exits(64).prints(&["pass --keyed"]);
    sandbox.run(&format!("{check} --keyed")).exits(0).prints(&["2 keys"]);
}

#[test]
fn a_history_of_another_shape_is_refused_by_every_model() {
    let sandbox = Sandbox::new();
    let check = |model: &str, argument: &str, result: &str| {
        let text = format!(
            "{{:process 0 :type :invoke :f :read :value {argument}}}
             {{:process 0 :type :ok :f :read :value {result}}}"
        );
        let file = sandbox.write("history.edn", &text);
        sandbox.run(&format!("check {} --model {model}", file.display()))
    };
    for model in ["register", "counter", "counter-bounds", "set", "set-full", "total-queue", "bank"]
    {
        check(model, "[1 nil]", "[1 5]").exits(64).prints(&["pass --keyed"]);
    }
    check("counter-bounds", "nil", "[1 2 3]").exits(64).prints(&["no read returns a number"]);
}

#[test]
fn the_runs_of_earlier_versions_get_their_verdict_again() {
    let records = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/records");
    for version in std::fs::read_dir(records).unwrap() {
        let sandbox = Sandbox::new();
        // A check writes into the run's directory.
        let mut copy = std::process::Command::new("cp");
        copy.arg("-r").arg(version.unwrap().path().join("run")).arg(sandbox.dir.path());
        assert!(copy.status().unwrap().success());
        sandbox.run("check ./run").exits(1);
    }
}
