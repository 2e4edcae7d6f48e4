//! Detached labs, through the `deposed lab` command.

use std::fs;
use std::path::Path;
use std::time::Instant;

use crate::support::{TestLab, eventually, failed, kill_9, program, runs, succeeded};

/// Returns the pid of a lab's daemon.
fn hub(lab: &TestLab) -> i32 {
    let text = fs::read_to_string(format!("/run/deposed/labs/{}/lab.json", lab.name)).unwrap();
    let state: serde_json::Value = serde_json::from_str(&text).unwrap();
    state["hub"]["pid"].as_i64().unwrap() as i32
}

/// Returns the pids of a lab's init processes.
fn inits(lab: &TestLab) -> Vec<i32> {
    super::crash::inits(hub(lab) as u32)
}

#[test]
fn lab_outlives_its_creator_until_down() {
    let lab = TestLab::up("outlives", 3);
    assert!(lab.status().contains("  up  "), "{}", lab.status());
    assert_eq!(succeeded(lab.ssh("n3", "hostname")), "n3\n");
    let pids = inits(&lab);
    assert_eq!(pids.len(), 3);

    let start = Instant::now();
    succeeded(program(&["down", "--name", &lab.name]));
    println!("3 nodes down in {:?}", start.elapsed());

    assert!(!pids.iter().any(|pid| runs(*pid)));
    assert!(!Path::new("/run/deposed/labs").join(&lab.name).exists());
    assert!(lab.status().is_empty());
    let output = succeeded(program(&["down", "--name", &lab.name]));
    assert!(output.contains(&lab.name) && output.contains("is up"), "{output}");
    let error = failed(lab.exec(&["true"]), 64);
    assert!(error.contains(&lab.name) && error.contains("`lab up` makes one"), "{error}");
}

#[test]
fn crashed_lab_is_reported_and_cleared() {
    let lab = TestLab::up("crashed", 2);
    for attempt in 0..2 {
        let pids = inits(&lab);
        kill_9(hub(&lab));
        let took = eventually("nodes die with their hub", || !pids.iter().any(|pid| runs(*pid)));
        println!("nodes died {took:?} after their hub");
        eventually("the crash shows", || lab.status().contains("  crashed: "));
        let error = failed(lab.exec(&["true"]), 3);
        assert!(error.contains("has crashed: `lab down`"), "{error}");
        if attempt == 0 {
            succeeded(program(&["up", "--name", &lab.name, "--nodes", "2"]));
            assert!(lab.status().contains("  up  "), "{}", lab.status());
        }
    }
    let output = succeeded(program(&["down", "--name", &lab.name]));
    assert!(output.contains("had crashed"), "{output}");
    assert!(!Path::new("/run/deposed/labs").join(&lab.name).exists());
}

#[test]
fn concurrent_labs_are_independent() {
    let one = TestLab::up("one", 2);
    let two = TestLab::up("two", 2);
    succeeded(one.ssh("n1", "touch /etc/this-is-one"));
    assert!(!two.ssh("n1", "test -e /etc/this-is-one").status.success());
    let known = |lab: &TestLab| {
        fs::read_to_string(format!("/run/deposed/labs/{}/known_hosts", lab.name)).unwrap()
    };
    assert_ne!(known(&one), known(&two));
    let error = failed(program(&["up", "--name", &one.name]), 64);
    assert!(error.contains("already up"), "{error}");
    succeeded(program(&["down", "--name", &one.name]));
    assert_eq!(succeeded(two.ssh("n1", "hostname")), "n1\n", "the other lab keeps running");
}

#[test]
fn inventory_is_enough_for_plain_ssh() {
    let lab = TestLab::up("inventory", 1);
    let path = succeeded(lab.exec(&["sh", "-c", "echo $DEPOSED_CLUSTER"]));
    let inventory: toml::Table = fs::read_to_string(path.trim()).unwrap().parse().unwrap();
    let text = |key: &str| inventory[key].as_str().unwrap().to_string();
    let node = &inventory["nodes"][0];
    assert_eq!((node["name"].as_str(), inventory["port"].as_integer()), (Some("n1"), Some(22)));
    let user = text("user");
    let hosts = format!("UserKnownHostsFile={}", text("known_hosts"));
    let address = node["addr"].as_str().unwrap();
    let login = [
        "ssh",
        "-F",
        "none",
        "-o",
        "BatchMode=yes",
        "-o",
        "StrictHostKeyChecking=yes",
        "-o",
        &hosts,
    ];
    let target = ["-i", &text("key"), "-l", &user, address, "id -u"];
    assert_eq!(succeeded(lab.exec(&[&login[..], &target].concat())), "0\n");
}

#[test]
fn invalid_arguments_are_explained() {
    let lab = TestLab::up("mistakes", 1);
    let error = failed(lab.ssh("n7", "true"), 64);
    assert!(error.contains("has no node \"n7\": it has n1"), "{error}");
    let error = failed(program(&["up", "--name", "../x"]), 64);
    assert!(error.contains("is not a valid lab name"), "{error}");
    let error = failed(program(&["up", "--nodes", "17"]), 64);
    assert!(error.contains("1..=16"), "{error}");
}
