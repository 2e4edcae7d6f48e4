//! Faults on the processes, clocks and system calls of pods.

use serde_json::{Value, json};

use crate::sandbox::Sandbox;

const ETCD: &str = include_str!("processes.toml");

fn run(description: &str, experiments: &[Value], code: u8) -> Sandbox {
    let sandbox = Sandbox::new();
    sandbox.write("etcd.toml", description);
    sandbox
        .write("scenario.toml", &toml::to_string(&json!({ "experiments": experiments })).unwrap());
    // Three members share two hosts.
    sandbox.run("run etcd.toml --lab-nodes 3 --time 20m --scenario scenario.toml").exits(code);
    sandbox
}

#[test]
#[ignore = "it starts Kubernetes, and `.ci/soak` runs it"]
fn faults_on_the_processes_of_a_pod_are_proven_and_healed() {
    let faults = [
        "kill:all",
        "stop:etcd-0",
        "pause:primaries",
        "kill:etcd-1 after sync member/wal/*",
        "slow-disk:etcd-2",
        "disk-error:etcd-2",
        "clock:etcd-0",
        "suspend:primaries",
    ];
    let experiment = |fault: &str| {
        let mut strike = vec![json!({ "inject": fault, "name": "it" })];
        strike.extend(fault.contains(" after ").then(|| json!({ "wait": "fired:it" })));
        strike.push(json!({ "wait": "6s" }));
        json!({ "name": fault, "setup": [{ "wait": "writes:20" }], "strike": strike })
    };
    let sandbox = run(ETCD, &faults.map(experiment), 0);
    sandbox.assert_proven_and_healed(&faults.map(|fault| fault.split(':').next().unwrap()));
}

#[test]
#[ignore = "it starts Kubernetes, and `.ci/soak` runs it"]
fn a_container_that_keeps_dying_has_failed_to_restart() {
    let once = r#"
        - sh
        - -c
        - 'test -e /data/etcd && sleep 0.2 && echo cannot recover && exit 3; exec "$0" "$@"'
        - etcd
"#;
    let strike = json!([{ "wait": "writes:20" }, { "inject": "kill:etcd-0" }, { "wait": "3s" }]);
    let description = ETCD.replace("\n        - etcd\n", once);
    let sandbox = run(&description, &[json!({ "name": "kill", "strike": strike })], 1);
    let history = sandbox.history_text();
    assert!(history.contains("its container keeps exiting") && history.contains("cannot recover"));
}
