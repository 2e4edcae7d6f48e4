//! Error messages for bad input, missing packages and a full disk.

use std::path::Path;
use std::process::Command;

use crate::lab::DetachedLab;
use crate::sandbox::{Finished, Sandbox, until_writes};

#[test]
fn bad_input_is_reported_with_advice() {
    let sandbox = Sandbox::new();
    // Nothing listens on port 1.
    sandbox.write("closed.toml", "nodes = [{ addr = '127.0.0.1', port = 1 }]");
    sandbox
        .run("run etcd --cluster closed.toml --host-keys off --faults none")
        .exits(3)
        .prints(&["127.0.0.1:1", "connect"]);
    // All errors are reported together.
    sandbox.run("run etcd --faults partitoin,kill:n9 --set nosuch=1").exits(64).prints(&[
        "partitoin",
        "did you mean `partition`",
        "n9",
        "nosuch",
    ]);
    sandbox
        .run("run etcd --faults kill --time 5s --fault-duration 22s --fault-interval 40s")
        .exits(64)
        .prints(&["22s"]);
    sandbox
        .run("run etcd --guarantee durabilty=false -o nosuch=1")
        .exits(64)
        .prints(&["durabilty", "nosuch"]);
    sandbox.run("run nosuchstore").exits(4).prints(&["nosuchstore", "etcd"]);
    sandbox.run("run etcd --workload nosuch").exits(4).prints(&["nosuch", "register"]);
    sandbox.run("run etcd --time soon").exits(64).prints(&["--time"]);
    sandbox.run("check /nonexistent").exits(4).prints(&["/nonexistent"]);
    // A failure to print the error does not change the exit code.
    let mut no_stderr = sandbox.deposed("check /nonexistent");
    no_stderr.stderr(std::fs::File::options().write(true).open("/dev/full").unwrap());
    assert_eq!(no_stderr.status().unwrap().code(), Some(4));
}

#[test]
fn common_slips_are_answered_with_the_right_flag_or_name() {
    let sandbox = Sandbox::new();
    for (words, code, advice) in [
        ("run etcd -o read=serializable", 64, "--set read=serializable"),
        ("run etcd -o election_ms=100 --dry-run", 64, "use --set"),
        ("run etcd --set ops-per-key=5 --dry-run", 64, "use -o"),
        ("run etcd --faults kill:leader --dry-run", 64, "`primaries`"),
    ] {
        sandbox.run(words).exits(code).prints(&[advice]);
    }
    let history = "{:process 0, :type :invoke, :f :read, :value nil}\n\
                   {:process 0, :type :ok, :f :read, :value 5}\n";
    let file = sandbox.write("history.edn", history);
    let store = file.parent().unwrap().display();
    sandbox.run(&format!("check {store} --model register")).exits(1).prints(&["history.edn"]);
}

#[test]
fn a_workload_that_the_client_would_reject_is_neither_listed_nor_run() {
    let sandbox = Sandbox::new();
    for workload in ["fenced-register", "external-calls"] {
        sandbox.run("list systems standby").exits(0).prints(&[workload]);
        assert!(!sandbox.run("list systems etcd").exits(0).text.contains(workload));
        let run = format!("run etcd --workload {workload} --dry-run");
        sandbox.run(&run).exits(64).prints(&["audit log"]);
    }
}

#[test]
fn a_missing_package_is_named_and_not_installed_with_no_install() {
    let sandbox = Sandbox::new();
    let bundled = Path::new(env!("CARGO_MANIFEST_DIR")).join("../workloads/systems/etcd.toml");
    let text = std::fs::read_to_string(bundled).unwrap();
    let own = text.replace("etcd = \"etcd-server\"", "no-such-program = \"no-such-package\"");
    assert_ne!(own, text);
    let file = sandbox.write("own.toml", &own);
    sandbox.run(&format!("run {} --no-install", file.display())).exits(3).prints(&[
        "no-such-program",
        "no-such-package",
        "apt-get install",
    ]);
}

/// Removes the store's package from a node and offers it in a local apt repository, since lab nodes
/// have no network access.
const ONLY_IN_AN_ARCHIVE: &str = r#"set -e
mkdir -p /opt/archive/tree/DEBIAN && cd /opt/archive
dpkg-query -s etcd-server | sed '/^Status:/d; /^Conffiles:/,/^[^ ]/{/^Conffiles:/d; /^ /d}' > tree/DEBIAN/control
dpkg-query -L etcd-server | while read -r file; do [ -f "$file" ] && cp --parents -a "$file" tree; done || true
dpkg-deb -Znone --build tree etcd-server.deb >/dev/null && rm -r tree
{ dpkg-deb -f etcd-server.deb; echo "Filename: ./etcd-server.deb"
  echo "Size: $(stat -c %s etcd-server.deb)"; echo "SHA256: $(sha256sum etcd-server.deb | cut -d' ' -f1)"; } > Packages
dpkg --purge etcd-server >/dev/null 2>&1
rm -rf /etc/apt/sources.list.d/* /var/lib/apt/lists/*
echo 'deb [trusted=yes] file:/opt/archive ./' > /etc/apt/sources.list
! command -v etcd"#;

#[test]
fn a_missing_package_is_installed_on_the_nodes_that_miss_it() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "installed", 3);
    for node in ["n1", "n3"] {
        lab.on(node, ONLY_IN_AN_ARCHIVE).exits(0);
    }
    lab.run("run etcd --no-install").exits(3).prints(&["n1", "etcd-server", "apt-get install"]);
    lab.run(&format!("run etcd {}", until_writes(100))).exits(0).prints(&[
        "n1",
        "n3",
        "etcd-server",
    ]);
    for node in ["n1", "n3"] {
        lab.on(node, "dpkg-query -W etcd-server").exits(0);
    }
}

#[test]
fn a_full_disk_ends_the_run_and_keeps_what_was_recorded() {
    let sandbox = Sandbox::new();
    let small = sandbox.dir.path().join("small");
    std::fs::create_dir(&small).unwrap();
    // The mount disappears with its namespace.
    let binary = env!("CARGO_BIN_EXE_deposed");
    let script = format!(
        "mount -t tmpfs -o size=600k tmpfs {small} && {binary} run etcd --time 5m --faults none \
         --lab-nodes 3 --rate max --results {small}; code=$?; \
         {binary} check {small}/latest/history.jsonl; echo \"check $?\"; exit $code",
        small = small.display()
    );
    let output = Command::new("unshare").args(["--mount", "sh", "-c", &script]).output().unwrap();
    let finished = Finished::of(output);
    let finished = finished.prints(&["No space left", "recording stopped after"]);
    assert!(!finished.text.contains("tracing"), "{}", finished.text);
    assert!(
        finished.text.contains("check 0"),
        "what was recorded can be checked:\n{}",
        finished.text
    );
    finished.exits(3);
}
