//! `deposed doctor` on a lab with deliberately broken nodes.

use crate::support::{PROGRAM, TestLab, exited, succeeded};

/// The record of a colleague's claim, which outlasts the test.
const CLAIM: &str = r#"{"token": 99, "run": "1", "expiry": {"secs": 999999999, "nanos": 0}, "claimant": {
    "id": "1", "who": "ann@ci", "purpose": "the suite nightly", "is_unattended": true,
    "until": {"secs_since_epoch": 2000000000, "nanos_since_epoch": 0}}}"#;

#[test]
fn doctor_explains_each_problem_on_its_own_node() {
    let lab = TestLab::up("doctor", 3);
    let doctor =
        |args: &[&str], code| exited(lab.exec(&[&[PROGRAM, "doctor"], args].concat()), code);
    let expect = |report: &str, start: &str, text: &str| {
        let lines = report.replace("\n ", " ");
        assert!(
            lines.lines().any(|line| line.starts_with(start) && line.contains(text)),
            "{start} … {text}\n{report}"
        );
    };
    let on = |node, script| succeeded(lab.ssh(node, script));
    let report = doctor(&["--for", "etcd"], 0);
    expect(&report, "n1  ok    reach", "SHA256:");
    expect(&report, "n1  ok    clients", "can reach");
    expect(&report, "n1  ok    faults", "partition");
    assert_eq!(on("n1", "iptables-save | grep -i deposed; ls /var/lib/deposed"), "lost+found\n");

    on("n1", "rm /usr/bin/apt-get; umount /sys/fs/cgroup; echo x >/var/lib/deposed/foreign");
    on(
        "n1",
        "id=$(cat /proc/sys/kernel/random/boot_id) && mount -t tmpfs none /proc/sys/kernel &&
         cd /proc/sys/kernel && mkdir random yama && echo $id >random/boot_id &&
         echo 3 >yama/ptrace_scope",
    );
    on("n2", "mount -t tmpfs -o noexec none /var/lib/deposed-agent");
    on("n3", "rm /var/lib/deposed-agent/agent-*");
    on("n3", "mv /bin/uname /tmp; echo 'echo s390x' >/bin/uname; chmod +x /bin/uname");
    let report = doctor(&[], 3);
    expect(&report, "n1  warn  packages", "no supported package manager");
    expect(&report, "n1  warn  cgroups", "none are writable");
    expect(&report, "n1  ok    faults", "kill");
    expect(&report, "n1  warn  faults", "foreign is on the same file system");
    expect(&report, "n1  warn  faults", "forbids tracing");
    expect(&report, "n2  FAIL  reach", "noexec");
    expect(&report, "n3  FAIL  reach", "s390x");

    on("n3", "mv /tmp/uname /bin");
    succeeded(lab.ssh("n3", &format!("echo '{CLAIM}' >/run/deposed/claim.json")));
    let cluster = format!("/run/deposed/labs/{}/cluster.toml", lab.name);
    let text = std::fs::read_to_string(&cluster)
        .unwrap()
        .replace("\"10.73.0.1\"", "'192.0.2.1'\nssh_addr = '10.73.0.1'")
        .replace("\"10.73.0.2\"", "'10.73.0.2'\nport = 1");
    std::fs::write(&cluster, text).unwrap();
    let report = doctor(&[], 3);
    expect(&report, "n1  FAIL  address", "10.73.0.1");
    expect(&report, "n2  FAIL  reach", "no SSH server listens on port 1");
    expect(&report, "n3  FAIL  claim", "by the suite nightly of ann@ci, until about 2033-05-18");
    assert!(!report.contains("ok    faults"), "no fault is tried on a claimed cluster\n{report}");
}
