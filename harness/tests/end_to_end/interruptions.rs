//! Runs whose controller is interrupted or killed.

use std::io::{BufRead, BufReader};

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::lab::DetachedLab;
use crate::processes::{is_alive, process_tree, signal};
use crate::sandbox::{Finished, Sandbox};
use crate::waiting::until;

/// Kills a controller `moment` milliseconds after it starts, or after it starts recording.
fn killed_at(sandbox: &Sandbox, recording: bool, moment: u64) {
    let results = sandbox.dir.path().join(format!("{recording}-{moment}"));
    let history = results.join("latest").join("history.jsonl");
    let mut child = sandbox
        .deposed("run etcd --time 30s --faults partition,kill,pause --lab-nodes 3")
        .env("DEPOSED_RESULTS", &results)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    if recording {
        until("the first record", || history.metadata().is_ok_and(|file| file.len() > 10_000));
    }
    std::thread::sleep(Duration::from_millis(moment));
    let process_tree = process_tree(child.id());
    signal(&child, "KILL");
    child.wait().unwrap();
    until("the end of the lab", || !process_tree.iter().any(|&pid| is_alive(pid)));
    if recording {
        let finished = Finished::of(sandbox.deposed("check").arg(&history).output().unwrap());
        // A short history may be inconclusive, but never invalid or unreadable.
        assert!(matches!(finished.code, Some(0 | 2)), "{:?}: {}", finished.code, finished.text);
        let run =
            Finished::of(sandbox.deposed("check").arg(results.join("latest")).output().unwrap());
        run.exits(2).prints(&["no record of finishing"]);
    }
}

#[test]
fn a_killed_controller_leaves_no_lab_and_a_history_that_can_be_checked() {
    let sandbox = &Sandbox::new();
    for round in 1..=rounds() {
        killed_at(sandbox, false, round * 618 % 3_000);
        killed_at(sandbox, true, round * 3_090 % 6_000);
    }
}

fn rounds() -> u64 {
    std::env::var("DEPOSED_FUZZ").map_or(1, |rounds| rounds.parse().unwrap())
}

/// A script that prints every trace of a fault on a node, and nothing on a clean node.
const LEFTOVERS: &str = "iptables -S | grep DEPOSED; ip6tables -S | grep DEPOSED; \
    iptables -t mangle -S | grep DEPOSED; ip6tables -t mangle -S | grep DEPOSED; \
    grep -l 'clock-.*[.]cell' /proc/[0-9]*/maps; grep -q ' /var/lib/deposed ext4 rw' /proc/mounts || echo no disk; \
    find /run/deposed/faults /var/lib/deposed-agent/faults -name '*.json'; grep -l '^State:.T' /proc/[0-9]*/status; \
    grep -l '^TracerPid:.[1-9]' /proc/[0-9]*/status; \
    ls -A /var/lib/deposed/etcd | grep deposed; \
    grep -qx etcd /proc/[0-9]*/comm || echo 'etcd does not run'";

/// Firewall rules that belong to the host and must survive.
const OWN_RULES: &str = "iptables -N MINE; iptables -A MINE -s 10.9.9.9 -j DROP; iptables -A INPUT -j MINE; \
    iptables -A FORWARD -s 10.9.9.8 -j ACCEPT; ip6tables -A INPUT -s fd99::9 -j DROP";

/// The lease of a fault plus the time to heal it.
pub(crate) const HEALED_WITHIN: Duration = Duration::from_secs(15 + 5);

/// Kills a controller at each of `moments` (milliseconds after the first fault), and waits for the
/// nodes to heal themselves.
fn orphaned(sandbox: &Sandbox, name: &str, moments: &[u64]) {
    let nodes = ["n1", "n2", "n3"];
    let lab = DetachedLab::new(sandbox, name, 3);
    let ssh = |node: &str, script: &str| {
        let output = lab.ssh(node, script).output().unwrap();
        match output.status.success() {
            true => String::from_utf8_lossy(&output.stdout).trim().to_owned(),
            false => "no answer".to_owned(),
        }
    };
    let rules = nodes.map(|node| ssh(node, &format!("{OWN_RULES}; iptables -S; ip6tables -S")));
    assert!(rules[0].contains("10.9.9.9"), "{}", rules[0]);

    for moment in moments {
        // `power-off` is left out because a reboot also removes the host's own rules.
        let faults = "partition,reject,kill,pause,clock,packets,disk-power-loss,\
                      disk-full,disk-error,slow-disk,corrupt:flip=*.wal,wipe";
        let mut run = lab
            .deposed(&format!("run etcd --time 60s --faults {faults} --fault-interval 10s"))
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let lines = BufReader::new(run.stdout.take().unwrap()).lines().map_while(Result::ok);
        let mut output = Vec::new();
        let injected =
            lines.inspect(|line| output.push(line.clone())).any(|l| l.contains(" fault "));
        assert!(injected, "no fault came, {moment} ms:\n{}", output.join("\n"));
        std::thread::sleep(Duration::from_millis(*moment));
        for pid in process_tree(run.id()) {
            let _ = Command::new("kill").args(["-s", "KILL", &pid.to_string()]).status();
        }
        let killed = Instant::now();

        run.wait().unwrap();
        let mut left = nodes.map(|node| ssh(node, LEFTOVERS));
        while left.iter().any(|left| !left.is_empty()) {
            // Allow for a busy machine.
            let logs = || nodes.map(|node| ssh(node, "tail -n 5 /var/log/deposed/etcd/etcd.log"));
            assert!(killed.elapsed() < 3 * HEALED_WITHIN, "{moment} ms: {left:?}\n{:#?}", logs());
            std::thread::sleep(Duration::from_millis(200));
            left = nodes.map(|node| ssh(node, LEFTOVERS));
        }

        let now = nodes.map(|node| ssh(node, "iptables -S; ip6tables -S"));
        assert_eq!(now, rules, "{name} at {moment} ms");
        lab.run("heal").exits(0);
    }
}

/// `DEPOSED_FUZZ` sets the number of controllers to kill.
#[test]
fn nodes_whose_controller_is_killed_heal_themselves_and_touch_nothing_else() {
    let sandbox = &Sandbox::new();

    // Spread the moments over the period in which every fault is injected.
    let moments: Vec<u64> = (1..=rounds()).map(|kill| kill * 6_180 % 10_000).collect();
    orphaned(sandbox, "orphan", &moments);
}

#[test]
fn a_thread_that_is_held_when_its_controller_is_killed_runs_on_untraced() {
    let sandbox = &Sandbox::new();
    let lab = DetachedLab::new(sandbox, "held", 1);
    let mut run = lab
        .deposed("run etcd --time 5m --fault-duration 4m --faults")
        .arg("hold before 3rd sync member/wal/*")
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(run.stdout.take().unwrap()).lines().map_while(Result::ok);
    // The evidence is wrapped over the two lines that follow the fault's name.
    let fault = lines.by_ref().skip_while(|line| !line.contains(" fault ")).take(3);
    let line = Vec::from_iter(fault.map(|line| line.trim().to_owned())).join(" ");
    assert!(line.contains("one thread held before syncing member/wal/0"), "{line}");
    // The first grep fails if any process exits while it reads.
    let pid = || lab.on("n1", "grep -slx etcd /proc/[0-9]*/comm | grep .").exits(0).text.clone();
    let traced =
        || lab.on("n1", "grep -sq '^TracerPid:.[1-9]' /proc/*/task/*/status").code == Some(0);
    let before = pid();
    for pid in process_tree(run.id()) {
        let _ = Command::new("kill").args(["-s", "KILL", &pid.to_string()]).status();
    }
    run.wait().unwrap();
    assert!(traced(), "the hold lasts until the lease expires");
    until("the tracer has gone", || !traced());
    assert_eq!(pid(), before);
    // A write needs the thread that was held.
    lab.on("n1", ". /etc/deposed/etcd-n1.sh; this_member put key value").exits(0);
}

#[test]
fn an_interrupted_run_is_healed_and_checked_and_a_second_interrupt_only_heals() {
    let sandbox = Sandbox::new();
    let start =
        || sandbox.start_recording(sandbox.deposed("run etcd --faults partition --lab-nodes 3"));
    // One shell sends both signals, so that the run cannot end between them.
    let send = |child: &Child, first: &str, second: &str| {
        let script = format!("kill -{first} {0}; kill -{second} {0}", child.id());
        assert!(Command::new("sh").args(["-c", &script]).status().unwrap().success());
    };
    let child = start();
    // As timeout(1) does, which means one interruption.
    send(&child, "INT", "INT");
    Finished::of(child.wait_with_output().unwrap()).exits(130).prints(&[
        "interrupted",
        "linearizable",
        "heal",
    ]);
    assert_eq!(sandbox.json("results.json")["verdict"], "unknown");
    assert_eq!(sandbox.json("results.json")["ending"]["by"], "SIGINT");

    std::fs::remove_dir_all(sandbox.results()).unwrap();
    // Two signals of the same kind would count as one.
    let child = start();
    send(&child, "INT", "TERM");
    let finished = Finished::of(child.wait_with_output().unwrap());
    assert!(matches!(finished.code, Some(130 | 143)), "{:?}: {}", finished.code, finished.text);
    finished.prints(&["healing only", "kept ", "deposed check "]);
    assert!(!sandbox.latest().join("results.json").exists(), "nobody asked for a verdict any more");
    assert!(sandbox.latest().join("history.jsonl").exists(), "what was recorded is kept");
    sandbox.run("logs").exits(64).prints(&["has not been checked", "deposed check"]);
}
