//! A whole run through a bastion, on nodes that the controller cannot reach directly.

use std::process::Command;

use crate::support::{PROGRAM, TestLab, assert_proven, exited, succeeded};

#[test]
fn run_works_through_a_bastion_with_clients_on_nodes() {
    let lab = TestLab::up("bastion", 4);
    succeeded(lab.exec(&["ip", "route", "add", "unreachable", "10.73.0.0/30"]));
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let program = path("deposed");
    let cluster = path("cluster.toml");
    let config = path("config");
    let run = path("run");
    // The executable is uploaded to each node, and symbols are most of its size.
    succeeded(Command::new("strip").args(["-o", &program, PROGRAM]).output().unwrap());
    // Only the bastion, n4, can resolve the SSH host names.
    let keys = format!("/run/deposed/labs/{}", lab.name);
    let nodes = [1, 2, 3]
        .map(|i| format!("[[nodes]]\nname = 'n{i}'\naddr = '10.73.0.{i}'\nssh_addr = 'n{i}'\n"));
    std::fs::write(&cluster, format!("ssh_config = '{config}'\n{}", nodes.concat())).unwrap();
    let hosts = "Host n?\nProxyJump gate\nHost gate\nHostName 10.73.0.4\n";
    std::fs::write(
        &config,
        format!("IdentityFile {keys}/id\nUserKnownHostsFile {keys}/known_hosts\n{hosts}"),
    )
    .unwrap();
    let deposed = |args: &str| {
        let args = args.split(' ').chain(["--cluster", &cluster]);
        exited(lab.exec(&[&*program].into_iter().chain(args).collect::<Vec<_>>()), 0)
    };

    let report = deposed("doctor");
    assert!(report.contains("root@n1:22 via root@10.73.0.4:22"), "{report}");
    assert_eq!(report.matches("--clients on-nodes").count(), 3, "{report}");

    deposed(&format!(
        "run etcd --clients on-nodes --concurrency 6 --rate 50 --time 12s --seed 1 \
         --faults partition:primaries --run-dir {run}"
    ));
    assert_proven(run.as_ref(), &["partition"]);
}
