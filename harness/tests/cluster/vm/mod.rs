//! Whole runs in attach mode on three virtual machines, each with its own kernel, clock and systemd.
//!
//! Run on demand with `cargo test -p deposed --test cluster vm -- --ignored --nocapture`.
//! `DEPOSED_VM_RUN=killed`, `mixed` or `power` selects one of its three runs.

mod guests;

use std::process::Command;
use std::time::{Duration, Instant, UNIX_EPOCH};

use guests::Guests;

use crate::support::{PROGRAM, assert_proven, exited};

const SYSTEM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../workloads/systems/attach/etcd.toml");

/// Prints everything except the clock that a run must leave as it found it.
const STATE: &str = "
    systemctl show -p ActiveState -p UnitFileState -p Restart -p DropInPaths etcd chrony
    echo stopped: $(pgrep --runstates T)
    nft list table inet site
    iptables-save | grep DEPOSED || true
    etcdctl --dial-timeout 30s --command-timeout 30s get precious";

#[test]
#[ignore = "boots three emulated machines and takes about ten minutes"]
fn faults_are_proven_on_virtual_machines_and_leave_no_trace() {
    let only = std::env::var("DEPOSED_VM_RUN").ok();
    assert!(matches!(only.as_deref(), None | Some("killed" | "mixed" | "power")), "{only:?}");
    let selected = |name: &str| only.as_deref().is_none_or(|only| only == name);
    let guests = Guests::start();
    for node in 1..=3 {
        wait_for("the etcd unit", || guests.run(node, "systemctl start etcd").is_ok());
    }
    wait_for("the first write", || guests.run(1, "etcdctl put precious value").is_ok());
    let before = [1, 2, 3].map(|node| guests.run(node, STATE).unwrap());
    for expected in ["Restart=always", "table inet site", "precious\nvalue"] {
        assert!(before[0].contains(expected), "{}", before[0]);
    }
    let assert_unchanged = || {
        for (node, before) in (1..).zip(&before) {
            assert_eq!(&guests.run(node, STATE).unwrap(), before, "n{node}");
            assert!(clock_has_offset(&guests, node, 0.0), "the clock of n{node} is wrong");
        }
    };
    let deposed = |args: &str| {
        let mut command = Command::new(PROGRAM);
        command.args(args.split(' ')).args(["--cluster", "cluster.toml"]);
        command.current_dir(&guests.dir);
        command
    };
    let run = |name: &str, args: &str| {
        let mut command = deposed(&format!(
            "run --run-dir {name} --seed 1 --rate 8 --concurrency 6 --set failover_time=10s {args}"
        ));
        command.arg(SYSTEM);
        command
    };

    let refusal = exited(run("refused", "--faults power-off").output().unwrap(), 64);
    assert!(refusal.contains("--allow-data-loss"), "{refusal}");

    // With the controller gone, the node must restore its clock and resume chrony by itself.
    if selected("killed") {
        let args = "--faults clock:jump=600s:n2 --time 3m --fault-duration 2m";
        let mut controller = run("killed", args).spawn().unwrap();
        wait_for("the clock jump", || clock_has_offset(&guests, 2, 600.0));
        let chrony = guests.run(2, "pgrep --runstates T chronyd");
        controller.kill().unwrap();
        controller.wait().unwrap();
        chrony.expect("chrony is paused during the fault");
        wait_for("the watchdog", || guests.run(2, "! ls /run/deposed/faults/*.json").is_ok());
        assert_unchanged();
        exited(deposed("heal").output().unwrap(), 0);
    }

    // All runs happen before any is checked, because booting again is expensive.
    let mut runs = vec![
        (
            "mixed",
            "partition:primaries,packets:delay=200ms:n2,kill:n1,pause:n2,clock:jump=-600s:n2",
            "--time 3m --fault-duration 5s",
        ),
        ("power", "power-off:n3", "--time 50s --allow-data-loss"),
    ];
    runs.retain(|(name, ..)| selected(name));
    let statuses = runs.iter().map(|(name, faults, flags)| {
        let status = run(name, &format!("--faults {faults} {flags}")).status().unwrap();
        assert_unchanged();
        status.code()
    });
    assert_eq!(statuses.collect::<Vec<_>>(), vec![Some(0); runs.len()], "every run must be valid");
    for (name, faults, _) in runs {
        let names: Vec<_> = faults.split(',').filter_map(|fault| fault.split(':').next()).collect();
        assert_proven(&guests.dir.join(name), &names);
    }
}

/// Compares a guest's clock with the host's. A guest boots with an error of up to two seconds.
fn clock_has_offset(guests: &Guests, node: u8, seconds: f64) -> bool {
    let expected = || UNIX_EPOCH.elapsed().unwrap().as_secs_f64() + seconds;
    let earliest = expected() - 2.0;
    let reading: f64 = guests.run(node, "date +%s.%N").unwrap().parse().unwrap();
    (earliest..expected() + 2.0).contains(&reading)
}

fn wait_for(event: &str, condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_secs(400), "timed out waiting for {event}");
        std::thread::sleep(Duration::from_secs(3));
    }
    println!("waited {:.0?} for {event}", start.elapsed());
}
