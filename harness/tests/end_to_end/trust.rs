//! `valid` must be earned, a client's bugs are not blamed on the store, and secrets stay secret.

use std::fs;
use std::process::{Command, Stdio};

use crate::lab::DetachedLab;
use crate::sandbox::{Finished, Sandbox, until_writes};
use crate::toy::{CLIENT, SYSTEM, write_store};
use crate::waiting::until;

const RUN: &str = "run toy/system.toml --rate 100 --seed 1";

fn run_store(sandbox: &Sandbox, at_start: &str, before_reply: &str, flags: &str) -> Finished {
    write_store(sandbox, at_start, before_reply);
    sandbox.run(&format!("{RUN} {flags}"))
}

#[track_caller]
fn assert_in_every_report(sandbox: &Sandbox, text: &str) {
    for file in ["results.json", "report.html", "report.md"] {
        assert!(
            fs::read_to_string(sandbox.latest().join(file)).unwrap().contains(text),
            "{file} lacks {text:?}"
        );
    }
}

/// Exports the latest run, and follows its issue in an empty directory. No file may have any of the
/// `private` words.
fn assert_export_replays(sandbox: &Sandbox, private: &[&str], finding: &str) {
    sandbox.write("toy/notes.txt", "not for the vendor");
    sandbox.run("export latest --out out").exits(0).prints(&["issue.md", "system/client.pl"]);
    let issue = fs::read_to_string(sandbox.dir.path().join("out/issue.md")).unwrap();
    assert!(issue.contains(finding), "{issue}");
    let unpack = issue.lines().find(|line| line.starts_with("tar ")).unwrap();
    let replay = issue.lines().find(|line| line.starts_with("deposed ")).unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    let shell = |script: &str| {
        let out = sandbox.dir.path().join("out");
        let deposed = env!("CARGO_BIN_EXE_deposed");
        let script = format!("cp {}/*.tar.gz . && {unpack} && {script}", out.display());
        let mut command = sandbox.command("sh".as_ref(), "-c");
        command.arg(script.replace("deposed run", &format!("{deposed} run")));
        Finished::of(command.current_dir(elsewhere.path()).output().unwrap())
    };
    for word in private.iter().chain(&["not for the vendor"]) {
        shell(&format!("! grep -rF '{word}' .")).exits(0);
    }
    shell(replay).exits(1).prints(&[finding]);
}

#[test]
fn a_broken_client_stops_the_run_and_is_not_blamed_on_the_store() {
    let sandbox = Sandbox::new();
    run_store(&sandbox, ":", "use NoSuchDriver", "--faults kill")
        .exits(2)
        .prints(&["no client could be started for n1", "NoSuchDriver"]);
    assert_eq!(fs::read_to_string(sandbox.latest().join("status")).unwrap(), "crashed\n");
    for (defect, shown) in [
        (r#"print "stray line\n""#, "stray line"),
        ("delete $reply->{value}", "has a `value` like"),
    ] {
        run_store(&sandbox, ":", defect, "--faults none --time 1h")
            .exits(2)
            .prints(&["protocol error", shown]);
        assert_in_every_report(&sandbox, "the client failed, not the store");
    }
}

#[test]
fn a_store_that_dies_or_fails_to_restart_is_not_valid() {
    let sandbox = Sandbox::new();
    let dies = "ready; until [ -e /run/die ]; do sleep 0.1; done; exit";
    // The clients keep the run going until the store has died.
    write_store(&sandbox, dies, "select undef, undef, undef, 0.05 until -e '../died'");
    let lab = DetachedLab::new(&sandbox, "dies", 1);
    let flags = format!("{} --op-timeout 5m --min-failovers 1", until_writes(20));
    let mut run = lab.deposed(&format!("{RUN} {flags}"));
    let run = run.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    until("recording", || sandbox.results().join("latest/history.jsonl").exists());
    lab.on("n1", "touch /run/die; while [ -e /proc/$(cat /run/toy.pid) ]; do sleep 0.1; done")
        .exits(0);
    sandbox.write("died", "");
    Finished::of(run.wait_with_output().unwrap())
        .exits(1)
        .prints(&["on n1 ended with exit code 0", "no leader was ever observed"]);
    assert_in_every_report(&sandbox, "on n1 ended with exit code 0");
    assert_in_every_report(&sandbox, "no leader was ever observed");

    let once = "[ ! -e started ] || { echo cannot replay my log; exit 1; }; touch started";
    run_store(&sandbox, once, "", "--time 3s --faults kill --fault-duration 1s")
        .exits(1)
        .prints(&["restarted after kill", "cannot replay my log"]);
    sandbox.run("logs latest").exits(0).prints(&["kill n1 begins", "cannot replay my log"]);
    let archive = sandbox.latest().join("evidence/n1/toy.tar.gz");
    Finished::of(Command::new("tar").arg("-tf").arg(archive).output().unwrap())
        .prints(&["started"]);
}

#[test]
fn writes_that_fail_in_part_after_the_last_fault_are_not_valid() {
    let sandbox = Sandbox::new();
    write_store(&sandbox, ":", "");
    // Like a Go program, the store answers SIGQUIT with what looks like a crash, and exits.
    let dumps = "trap 'echo panic: goroutine 1; exit 2' QUIT; ready; sleep 600 & wait";
    let service = "[service]\nstop = 'true'\nstacks = 'kill -QUIT $MAINPID'";
    sandbox
        .write("toy/system.toml", &SYSTEM.replace("DEFECT", dumps).replace("[service]", service));
    // As if one shard of three came back read-only.
    let refusal = r#"
        $healed ||= !system 'grep', '-q', '"action":"heal"', '../results/latest/history.jsonl';
        if ($healed && $op->{f} ne 'read' && $key !~ /final/ && ++$writes % 3 == 0) {
            print encode_json({%$reply, type => 'fail', error => 'read-only shard'}), "\n";
            next;
        }
        open my $file"#;
    sandbox.write("toy/client.pl", &CLIENT.replace("DEFECT", "").replace("open my $file", refusal));
    // The writes before the fault show that none has to fail.
    sandbox.write("kill.toml", r#"steps = [{ wait = "writes:50" }, { inject = "kill:n1" }]"#);
    sandbox
        .run(
            "run toy/system.toml --lab-nodes 1 --rate 400 --seed 1 --scenario kill.toml --time 5m \
             --recovery-time 2s",
        )
        .exits(2)
        .prints(&["writes kept failing", "read-only shard"]);
    let stacks = fs::read_to_string(sandbox.latest().join("evidence/n1/toy-stacks.txt")).unwrap();
    assert!(stacks.contains("goroutine 1"), "{stacks}");
    let report = fs::read_to_string(sandbox.latest().join("report.md")).unwrap();
    assert!(report.contains("evidence/n1/toy-stacks.txt"), "{report}");
    sandbox.run("check latest").exits(2);
}

#[test]
fn a_crash_is_a_violation_at_the_first_start_and_at_the_last_stop() {
    let sandbox = Sandbox::new();
    run_store(&sandbox, "echo no such flag; exit 2", "", "--faults none").exits(3);
    let local = sandbox.dir.path().join("toy").display().to_string();
    let panics = format!("echo panic: at once, {{{{ options.password }}}} {local}/x; exit 2");
    run_store(&sandbox, &panics, "", "--faults none --set password=hunter2")
        .exits(1)
        .prints(&["panic: at once", "during setup"]);
    assert_export_replays(&sandbox, &["hunter2", &local], "panic: at once");

    let stop = "[service]\nstop = 'echo panic: leaked'";
    sandbox.write("toy/system.toml", &SYSTEM.replace("DEFECT", ":").replace("[service]", stop));
    sandbox.run(&format!("{RUN} {}", until_writes(20))).exits(1).prints(&["panic: leaked"]);
}

#[test]
fn the_setup_names_the_node_that_exited_and_not_one_that_waits_for_it() {
    let at_start = "[ {{ node.name }} = n1 ] || exit 1; exec sleep 600";
    let sandbox = Sandbox::new();
    write_store(&sandbox, at_start, "");
    let system = fs::read_to_string(sandbox.dir.path().join("toy/system.toml")).unwrap();
    sandbox.write("toy/system.toml", &system.replace("test -e /proc/", "test -e /nowhere/"));
    let finished = sandbox.run(&format!("{RUN} --lab-nodes 2 --faults none"));
    finished.exits(3).prints(&["n2 is not ready: it exited"]);
}

#[test]
fn a_crash_before_a_disk_fault_is_a_violation_in_any_copy_of_the_run() {
    let sandbox = Sandbox::new();
    run_store(
        &sandbox,
        "echo panic: early",
        "",
        "--faults disk-full --fault-duration 1s --time 3s",
    )
    .exits(1)
    .prints(&["panic: early"]);
    let copy = sandbox.dir.path().join("copy");
    fs::rename(sandbox.latest(), &copy).unwrap();
    fs::remove_dir_all(sandbox.dir.path().join("toy")).unwrap();
    sandbox.run("check copy").exits(1);
    fs::remove_dir_all(copy.join("nodes")).unwrap();
    sandbox.run("check copy").exits(2).prints(&["could not be searched", "were not updated"]);
    let results = fs::read_to_string(copy.join("results.json")).unwrap();
    assert_eq!(serde_json::from_str::<serde_json::Value>(&results).unwrap()["verdict"], "invalid");
}

#[test]
fn secrets_appear_nowhere_in_the_run_directory() {
    let sandbox = Sandbox::new();
    let leak = r#"$reply = {id => $op->{id}, type => 'fail', error => "denied: $hello->{settings}{password}"}
        if $op->{f} eq 'read' && $reads++ % 2; warn $hello->{settings}{password}"#;
    let flags = format!("{} --set password=hunter2's", until_writes(50));
    let output =
        run_store(&sandbox, "echo login {{ options.password }}", leak, &flags).exits(0).text;
    let history = sandbox.history_text();
    assert!(history.contains("denied: [redacted]"));
    assert!(!output.contains("hunter2") && !history.contains("hunter2"));
    let grep = |text| {
        Finished::of(
            Command::new("grep").args(["-rF", text]).arg(sandbox.latest()).output().unwrap(),
        )
    };
    grep("hunter2").exits(1);
    grep("[redacted]").prints(&["plan.json", "login [redacted]"]);
    sandbox.run("run --plan latest").exits(64).prints(&["--set password="]);
    sandbox.run("run --plan latest --set password=other --dry-run").exits(0);
}

#[test]
fn foreign_data_is_deleted_only_with_consent() {
    let sandbox = Sandbox::new();
    write_store(&sandbox, ":", "");
    let lab = DetachedLab::new(&sandbox, "foreign", 2);
    lab.on("n2", "mkdir /var/lib/deposed/toy && touch /var/lib/deposed/toy/theirs").exits(0);
    let run = format!("{RUN} {}", until_writes(50));
    lab.run(&format!("{RUN} --allow-data-loss --dry-run")).exits(0).prints(&[
        "n2",
        "/var/lib/deposed/toy",
        "inject kill",
    ]);
    lab.run(&run).exits(3).prints(&["n2", "--allow-data-loss"]);
    lab.on("n1", "test ! -e /var/lib/deposed/toy").exits(0);
    lab.on("n2", "test -e /var/lib/deposed/toy/theirs").exits(0);
    lab.run(&format!("{run} --allow-data-loss")).exits(0);
    lab.on("n2", "test ! -e /var/lib/deposed/toy/theirs").exits(0);
}
