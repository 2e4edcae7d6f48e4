//! Client placement, existing clusters, and the lock that a run holds on its nodes.

use std::process::Stdio;

use crate::lab::DetachedLab;
use crate::sandbox::{Finished, Sandbox, until_writes};
use crate::waiting::until;

#[test]
fn clients_run_on_the_nodes_they_connect_to() {
    let sandbox = Sandbox::new();
    let words = "run etcd --time 6s --lab-nodes 3 --clients on-nodes --faults partition:one --fault-duration 1s";
    let mut run = sandbox.deposed(words).stdout(Stdio::null()).spawn().unwrap();
    let network = |pid: u32| std::fs::read_link(format!("/proc/{pid}/ns/net")).ok();
    let is_client = |pid: &u32| {
        let words = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        words.starts_with(b"/var/lib/deposed-agent/client\0client\0")
    };
    let mut networks = std::collections::BTreeSet::new();
    until("a client on each node", || {
        let entries = std::fs::read_dir("/proc").unwrap().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        networks.extend(pids.filter(is_client).filter_map(network));
        networks.len() == 3
    });
    assert!(!networks.contains(&network(run.id()).unwrap()));
    assert_eq!(run.wait().unwrap().code(), Some(0));
    assert_eq!(sandbox.json("plan.json")["load"]["on_nodes"], true);
}

#[test]
fn a_taken_port_is_reported() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "used", 2);

    // A foreign process that holds a port is reported, not killed. It forks once it listens.
    let take = "perl -MIO::Socket::INET -e 'our $s = IO::Socket::INET->new(Listen=>1,ReuseAddr=>1,LocalPort=>2379) \
                or die; fork or sleep 600' >/dev/null 2>&1 </dev/null";
    lab.on("n2", take).exits(0);
    lab.run("run etcd").exits(3).prints(&["2379", "n2"]);
}

#[test]
fn a_live_run_excludes_other_runs_and_heal() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "claimed", 1);
    let first =
        sandbox.start_recording(lab.deposed("run etcd --time 10m --rate 100 --faults none"));
    lab.run("heal").exits(3).prints(&["is still using this cluster", "--force"]);
    lab.run("run etcd --time 3s --faults none")
        .exits(3)
        .prints(&["n1: another run is using it", "if it was killed"]);
    lab.run("heal --force").exits(0);
    crate::processes::signal(&first, "INT");
    Finished::of(first.wait_with_output().unwrap())
        .exits(3)
        .prints(&["was taken over by deposed-heal", "kept"]);
    lab.run(&format!("run etcd {}", until_writes(100))).exits(0);
}
