//! Client placement, and existing clusters.

use std::process::Stdio;

use deposed_agent::procfs;

use crate::lab::DetachedLab;
use crate::sandbox::{Sandbox, until_writes};
use crate::toy;
use crate::waiting::until;

#[test]
fn clients_run_on_the_nodes_they_connect_to() {
    let sandbox = Sandbox::new();
    let words = "run etcd --time 6s --lab-nodes 3 --clients on-nodes --faults partition:one --fault-duration 1s";
    let mut run = sandbox.deposed(words).stdout(Stdio::null()).spawn().unwrap();
    let network = |pid: u32| procfs::namespace(pid, "net");
    let is_client = |pid: &u32| {
        procfs::read(*pid, "cmdline").starts_with("/var/lib/deposed-agent/client\0client\0")
    };
    let mut networks = std::collections::BTreeSet::new();
    until("a client on each node", || {
        networks.extend(procfs::pids().filter(is_client).filter_map(network));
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
fn a_build_is_copied_to_a_host_once() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "build", 1);
    toy::write_store(&sandbox, ":", "");
    let system = toy::SYSTEM.replace("DEFECT", ":").replace("sleep", "nap");
    sandbox.write("toy/system.toml", &format!("{system}[builds]\nprogram = 'nap'"));
    let build = sandbox.dir.path().join("build");
    std::fs::create_dir_all(build.join("bin")).unwrap();
    std::fs::copy("/bin/sleep", build.join("bin/nap")).unwrap();
    let run = || {
        lab.run(&format!("run toy --store-path build {}", until_writes(10))).exits(0);
        lab.on("n1", "stat -c '%n %z' /opt/deposed/stores/*/bin/nap").exits(0).text
    };
    let first = run();
    assert_eq!(run(), first);
    lab.on("n1", "echo damage | tee -a /opt/deposed/stores/*/bin/nap").exits(0);
    run();
    lab.on("n1", "! grep -l 'damage$' /opt/deposed/stores/*/bin/nap").exits(0);
}
