//! The lab's library API.

use std::fs;

use std::process::Command;
use std::time::Instant;

use deposed_lab::packages::{self, Install};
use deposed_lab::{Hub, Lab, LabNode, LabSpec};

use crate::support::{PROGRAM, eventually, runs, succeeded};

fn spec(nodes: u8) -> LabSpec {
    let spec = LabSpec { nodes, program: PROGRAM.into(), ..LabSpec::default() };
    packages::ensure(&packages::lab_requirements(), Install::Yes, &mut |line| println!("{line}"))
        .unwrap();
    spec
}

fn links_here() -> String {
    succeeded(Command::new("ip").args(["-br", "link"]).output().unwrap())
}

#[test]
fn dropped_lab_can_be_replaced_at_once() {
    let spec = spec(5);
    let hub = Hub::enter().unwrap();
    for _ in 0..2 {
        let start = Instant::now();
        let lab = Lab::up(&hub, &spec).unwrap();
        println!("5 nodes up in {:?}", start.elapsed());
        let pids: Vec<i32> = lab.nodes().iter().map(LabNode::pid).collect();
        assert_eq!(deposed_lab::node_v4(5).to_string(), "10.73.0.5");
        for file in ["id", "known_hosts", "cluster.toml"] {
            assert!(lab.directory().join(file).exists(), "{file}");
        }
        let start = Instant::now();
        drop(lab);
        println!("5 nodes down in {:?}", start.elapsed());
        assert!(!pids.iter().any(|pid| runs(*pid)));
        assert!(!links_here().contains("br0"), "{}", links_here());
    }
}

#[test]
fn failed_start_leaves_nothing_behind() {
    let mut spec = spec(2);
    let hub = Hub::enter().unwrap();
    let children = || fs::read_to_string("/proc/thread-self/children").unwrap();
    for (broken, expected) in [
        (
            LabSpec { image_directory: "/nowhere".into(), ..spec.clone() },
            "make a disk image in /nowhere",
        ),
        (LabSpec { program: "/bin/false".into(), ..spec.clone() }, "did not boot: its init ended"),
        (LabSpec { root_mib: 1, ..spec.clone() }, "No space left on device"),
        (LabSpec { nodes: 0, ..spec.clone() }, "1 to 16 nodes"),
    ] {
        let error = Lab::up(&hub, &broken).map(drop).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert!(!links_here().contains("br0"), "{}", links_here());
        assert_eq!(children(), "");
    }
    spec.nodes = 1;
    Lab::up(&hub, &spec).unwrap();
}

#[test]
fn killing_one_init_leaves_other_nodes_running() {
    let hub = Hub::enter().unwrap();
    let lab = Lab::up(&hub, &spec(2)).unwrap();
    let [one, two] = lab.nodes()[..] else { panic!("two nodes") };
    crate::support::kill_9(one.pid());
    eventually("its port goes", || !links_here().contains("n1@"));
    assert!(runs(two.pid()) && links_here().contains("n2@"));
}
