//! Hosts that several people share. `suites/contention.rs` has them all contend at once.

use std::collections::BTreeSet;
use std::process::Command;

use crate::lab::DetachedLab;
use crate::processes::{process_tree, signal, signal_all};
use crate::sandbox::{Finished, Sandbox, until_writes};
use crate::toy;
use crate::waiting::until;

/// Makes a command that of another person.
pub(crate) fn by(person: &str, mut command: Command) -> Command {
    command.env("SUDO_USER", person);
    command
}

fn finish(mut command: Command) -> Finished {
    Finished::of(command.output().unwrap())
}

#[test]
fn a_live_run_excludes_others_and_fails_once_it_is_overruled() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "claimed", 1);
    let first = by("ann", lab.deposed("run etcd --time 10m --rate 100 --faults none"));
    let first = sandbox.start_recording(first);
    lab.run("heal").exits(3).prints(&["n1 is claimed by", "of ann@", "until about", "--force"]);
    lab.run("run etcd --time 3s --faults none").exits(3).prints(&["n1 is claimed by", "has died"]);
    lab.run("heal --dry-run").exits(0).prints(&["of ann@", "remove what is then left of etcd"]);
    lab.on("n1", "pgrep -x etcd").exits(0);
    lab.run("heal --force").exits(0).prints(&["removed etcd"]);
    Finished::of(first.wait_with_output().unwrap())
        .exits(3)
        .prints(&["n1 has been claimed by `deposed heal`"]);
    lab.run(&format!("run etcd {}", until_writes(100))).exits(0);
}

#[test]
fn a_run_that_wakes_up_after_its_claim_leaves_its_successor_alone() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "stalled", 1);
    let stalled = lab.deposed("run etcd --workload register --time 10m --rate 200 --faults kill");
    let stalled = sandbox.start_recording(by("ann", stalled));
    let stalled_run = sandbox.latest();
    let processes = process_tree(stalled.id());
    signal_all(&processes, "STOP");
    lab.run("heal").exits(0).prints(&["waiting for", "removed etcd"]);
    let successor = format!("run etcd --workload register --keep always {}", until_writes(20));
    lab.run(&successor).exits(0);
    let state = "pgrep -x etcd; etcdctl --endpoints 10.73.0.1:2379 get '' --prefix -w json";
    let before = lab.on("n1", state).exits(0).text;

    signal_all(&processes, "CONT");
    Finished::of(stalled.wait_with_output().unwrap()).exits(3).prints(&["has been claimed by"]);
    assert_eq!(lab.on("n1", state).exits(0).text, before);
    for rest in ["", " --model cas-register", "/history.jsonl.zst"] {
        sandbox.run(&format!("check {}{rest}", stalled_run.display())).exits(2).prints(&["judged"]);
    }
}

#[test]
fn a_violation_stands_if_the_claim_is_lost_after_it() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "overruled", 1);
    toy::write_store(&sandbox, ":", toy::FORGETS_WRITES);
    let run = sandbox.start_recording(lab.deposed("run toy --time 10m --faults none"));
    until("it has a violation", || {
        sandbox.run("check latest --model cas-register --json").text.contains("\"invalid\"")
    });
    // The second renewal from now is sent after the violation, and the third after the reply to that.
    let mut renewals = BTreeSet::new();
    until("the claim is confirmed", || {
        renewals.insert(lab.on("n1", "cat /run/deposed/claim.json").exits(0).text);
        renewals.len() > 3
    });
    lab.run("heal --force").exits(0);
    Finished::of(run.wait_with_output().unwrap()).exits(1).prints(&["INVALID", "judged"]);
    assert_eq!(sandbox.json("run.json")["ending"]["how"], "infrastructure");
    sandbox.run("check latest").exits(1);
}

#[test]
fn client_programs_that_were_stopped_are_dead_before_a_successor_begins() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "zombies", 1);
    // A title takes the place of the environment, and with that of the marker.
    toy::write_store(&sandbox, ":", r#"$0 = "client.pl with a title" if $hello->{process} % 2"#);
    let former = sandbox.start_recording(lab.deposed("run toy --time 10m --faults none"));
    let processes = process_tree(former.id());
    // A process that is dead but not yet reaped has no command line.
    let live_clients = || {
        let command_line = |pid| std::fs::read_to_string(format!("/proc/{pid}/cmdline"));
        let is_client = |pid: &&_| command_line(**pid).is_ok_and(|line| line.contains("client.pl"));
        processes.iter().filter(is_client).count()
    };
    assert!(live_clients() > 0);
    signal_all(&processes, "STOP");
    lab.run("heal --force").exits(0);
    let survivors = live_clients();
    signal_all(&processes, "CONT");
    Finished::of(former.wait_with_output().unwrap()).exits(3);
    assert_eq!(survivors, 0);
}

#[test]
fn a_store_is_not_blamed_if_a_former_holder_woke_up_meanwhile() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "woken", 1);
    let former = sandbox.start_recording(lab.deposed("run etcd --time 10m --faults none"));
    let processes = process_tree(former.id());
    signal_all(&processes, "STOP");
    lab.run("heal --force").exits(0);

    std::fs::remove_file(sandbox.results().join("latest")).unwrap();
    toy::write_store(&sandbox, ":", toy::FORGETS_WRITES);
    let successor = sandbox.start_recording(lab.deposed("run toy --time 10m --faults none"));
    signal_all(&processes, "CONT");
    Finished::of(former.wait_with_output().unwrap()).exits(3);
    signal(&successor, "INT");
    Finished::of(successor.wait_with_output().unwrap())
        .prints(&["earlier run on these nodes woke up"]);
    assert_eq!(sandbox.json("results.json")["verdict"], "unknown");
}

#[test]
fn a_kept_store_is_safe_from_colleagues_until_its_time_is_up() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "kept", 1);
    toy::write_store(&sandbox, ":", "");
    let run = |person: &str, flags: &str| {
        finish(by(person, lab.deposed(&format!("run toy {flags} {}", until_writes(10)))))
    };
    run("ann", "--keep always").exits(0);
    run("bob", "").exits(3).prints(&["by ann@", "who keeps toy there until"]);
    finish(by("bob", lab.deposed("heal"))).exits(3).prints(&["who keeps toy there"]);
    finish(by("ann", lab.deposed("heal --unattended"))).exits(3).prints(&["who keeps toy there"]);
    lab.on("n1", "pgrep -f 'sleep 60[0]'").exits(0);
    sandbox.write("night.toml", "cells = [{ system = 'etcd', faults = 'none' }]");
    let preview = || finish(by("ann", lab.deposed("suite run night.toml --dry-run"))).exits(0);
    assert!(!preview().prints(&["who keeps toy there"]).text.contains("remove toy"));
    run("ann", "--keep always --keep-for 1ms").exits(0);
    preview().prints(&["n1  would stop and remove toy"]);
    finish(by("bob", lab.deposed("heal"))).exits(0).prints(&["removed toy"]);
}

#[test]
fn a_host_that_hangs_is_power_cycled_once_if_that_is_allowed() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "hung", 2);
    let inventory = std::fs::read_to_string(format!("/run/deposed/labs/{}/cluster.toml", lab.name));
    // The second host never answers, whatever the power commands do.
    let inventory = inventory.unwrap().replace("\"10.73.0.2\"", "'10.73.0.2'\nport = 1");
    let settings = Vec::from_iter(inventory.lines().filter(|line| !line.starts_with("lab_socket")));
    let heal = |name: &str, is_allowed: bool, flags: &str| {
        let note = |word: &str| format!("echo {word} $DEPOSED_NODE >>{name}.log");
        let power = format!(
            "power = {{ off = '{}', on = '{}; false', cycle_if_hung = {is_allowed} }}",
            note("off"),
            note("on")
        );
        sandbox.write(&format!("{name}.toml"), &format!("{power}\n{}", settings.join("\n")));
        lab.run(&format!("heal --force --cluster {name}.toml {flags}"))
            .exits(3)
            .prints(&["n2  NOT healed"]);
        std::fs::read_to_string(sandbox.dir.path().join(format!("{name}.log"))).unwrap()
    };
    assert_eq!(heal("allowed", true, ""), "off n2\non n2\n");
    assert_eq!(heal("attached", true, "--no-power-cycle"), "on n2\n");
    assert_eq!(heal("forbidden", false, ""), "on n2\n");
}
