//! Faults on members, hosts and the control plane, with the store of `operator/` attached.

use std::process::Stdio;

use serde_json::{Value, json};

use crate::lab::DetachedLab;
use crate::sandbox::{Finished, Sandbox};
use crate::waiting::until;

const KUBECTL: &str = "kubectl -n deposed-kv";
const WORKERS: [&str; 3] = ["n1", "n2", "n3"];
const RUN: &str = "run ./kv.toml --allow-data-loss --rate 20 --time 30m";

/// Writes `kv.toml`, which attaches, and returns the command that brings its store up.
fn describe(sandbox: &Sandbox) -> String {
    let mut description: toml::Table = include_str!("operator/system.toml").parse().unwrap();
    let containers = description["containers"].as_table_mut().unwrap();
    containers.remove("down");
    let mut up = containers.remove("up").unwrap().as_str().unwrap().replace("kubectl", KUBECTL);
    description["options"]["lease"]["default"] = "true".into();
    for (name, option) in description["options"].as_table().unwrap() {
        up = up.replace(&format!("{{{{ options.{name} }}}}"), option["default"].as_str().unwrap());
    }
    sandbox.write("kv.toml", &description.to_string());
    format!("cd '{}/tests/end_to_end/containers/operator'\n{up}", env!("CARGO_MANIFEST_DIR"))
}

fn lab_with_store<'a>(sandbox: &'a Sandbox, word: &str) -> DetachedLab<'a> {
    let lab = DetachedLab::with_flags(sandbox, word, "--orchestrator kubernetes --nodes 4");
    lab.shell(&describe(sandbox)).exits(0);
    await_store(&lab);
    lab
}

fn await_store(lab: &DetachedLab) {
    lab.shell(&format!("{KUBECTL} rollout status statefulset/kv --timeout=10m")).exits(0);
}

/// Plays each fault in an experiment of its own.
fn play(lab: &DetachedLab, faults: &[&str], time: &str) -> Finished {
    let experiment = |fault| json!({ "strike": [{ "wait": "writes:10" }, { "inject": fault }, { "wait": time }] });
    let scenario = json!({ "experiments": Vec::from_iter(faults.iter().map(experiment)) });
    lab.run(&format!("{RUN} --scenario {scenario}"))
}

fn kinds<'a>(faults: &[&'a str]) -> Vec<&'a str> {
    faults.iter().filter_map(|fault| fault.split(':').next()).collect()
}

/// Returns the values of the latest run's events that record one step of injections.
fn steps(sandbox: &Sandbox, action: &str) -> Vec<Value> {
    let value = |line| serde_json::from_str::<Value>(line).unwrap()["value"].take();
    let history = sandbox.history_text();
    history
        .lines()
        .map(value)
        .filter(|value| value["action"] == action && value["effect"].is_string())
        .collect()
}

#[test]
fn replacing_members_needs_consent_and_shows_in_a_dry_run() {
    let sandbox = Sandbox::new();
    sandbox.write(
        "kv.toml",
        "schema = 2
         name = 'kv'
         client = { kind = 'etcd', settings = { prefix = '{{ run_id }}/' } }
         service = { ready = { client = true }, ports = { client = 2379 } }
         containers = { orchestrator = 'kubernetes', namespace = 'kv', selector = 'app=kv', members = 3 }",
    );
    sandbox.write("cluster.toml", "orchestrator.context = 'test'\nnodes = [{ name = 'n1', addr = '127.0.0.2', command = 'false' }]");
    let dry_run = |flags: &str| {
        sandbox.run(&format!("run ./kv.toml --cluster cluster.toml --dry-run --faults {flags}"))
    };
    for (fault, command) in [
        ("delete-pod", "kubectl delete pod"),
        ("drain", "/eviction"),
        ("rolling-update", "kubectl rollout restart"),
    ] {
        dry_run(fault).prints(&["this fault can destroy the data", "--allow-data-loss"]);
        dry_run(&format!("{fault} --allow-data-loss")).exits(0).prints(&[command]);
    }
    dry_run("pause-api:one").prints(&["takes no target"]);
    dry_run("wipe --allow-data-loss").prints(&["belongs to an orchestrator"]);
}

#[test]
#[ignore = "starts Kubernetes"]
fn strangers_are_served_throughout_all_faults_on_members() {
    let sandbox = Sandbox::new();
    let lab = lab_with_store(&sandbox, "stranger");
    sandbox.write("stranger.yaml", include_str!("stranger.yaml"));
    lab.shell("kubectl apply -f stranger.yaml; kubectl rollout status daemonset/stranger").exits(0);
    let of_strangers = |field| {
        lab.shell(&format!("kubectl get pods -o 'jsonpath={{.items[*].status.{field}}}'")).text
    };
    let containers = of_strangers("containerStatuses[0].containerID");
    // One stranger asks all of them, and the API server. Each request has less time than a fault lasts.
    let urls =
        of_strangers("podIP").replace(' ', ":7000 ") + ":7000 https://$KUBERNETES_SERVICE_HOST";
    let in_stranger = |script: &str| {
        lab.shell(&format!(
            "kubectl exec $(kubectl get pods -o name | head -1) -- sh -c '{script}'"
        ))
    };
    in_stranger(&format!(
        "(while sleep 1; do for url in {urls}; do curl -ksm8 -o /dev/null $url; echo $?; done; done) >/dev/shm/codes 2>&1 &"
    ))
    .exits(0);
    // The members of this store have no business with the API server otherwise.
    let ask_api =
        "(while sleep 1; do curl -ksm1 https://$KUBERNETES_SERVICE_HOST; done) >/dev/null 2>&1 &";
    lab.shell(&format!("{KUBECTL} exec kv-0 -- sh -c '{ask_api}'")).exits(0);

    let faults = [
        "api-partition:kv-0",
        "partition:primaries",
        "reject:primaries",
        "delay:primaries",
        "packets:delay=50ms:primaries",
        "storm",
        "client-partition:all",
        "late-requests:all",
        "lost-replies:all",
        "pause:primaries",
        "clock:jump=-400ms:primaries",
        "kill:kv-1",
        "stop:kv-2",
        "slow-disk:50ms:primaries",
        "delete-pod:primaries",
        "rolling-update",
        "disk-error:fsync:primaries",
        "suspend:primaries",
    ];
    play(&lab, &faults, "12s").exits(0);
    sandbox.assert_proven_and_healed(&kinds(&faults));
    let codes = in_stranger("cat /dev/shm/codes").text;
    assert!(
        codes.lines().count() > 4 * faults.len() && codes.lines().all(|code| code == "0"),
        "{codes}"
    );
    assert_eq!(of_strangers("containerStatuses[0].containerID"), containers);
}

#[test]
#[ignore = "starts Kubernetes"]
fn faults_beyond_the_members_work_only_with_consent() {
    let sandbox = Sandbox::new();
    let lab = lab_with_store(&sandbox, "beyond");
    let faults = [
        "host-partition:primaries",
        "host-api-partition:primaries",
        "drain:primaries",
        "power-off:primaries",
        "pause-api",
        "slow-api:500ms",
        "pause-operator",
        "slow-operator:200ms",
    ];
    let mut cluster: toml::Table = lab.shell("cat $DEPOSED_CLUSTER").text.parse().unwrap();
    cluster["orchestrator"].as_table_mut().unwrap().remove("allow");
    sandbox.write("shared.toml", &cluster.to_string());
    for fault in faults {
        lab.run(&format!("{RUN} --cluster shared.toml --faults {fault}"))
            .prints(&["to `allow` under [orchestrator]"]);
    }
    play(&lab, &faults, "15s").exits(0);
    sandbox.assert_proven_and_healed(&kinds(&faults));
}

#[test]
#[ignore = "starts Kubernetes"]
fn a_killed_controller_leaves_no_cut_and_only_the_cordons_of_others() {
    let sandbox = Sandbox::new();
    let lab = lab_with_store(&sandbox, "cordon");
    let cordoned =
        || lab.shell("kubectl get nodes --field-selector spec.unschedulable=true -o name").text;
    let is_cut =
        || WORKERS.iter().any(|host| lab.on(host, "iptables-save").text.contains("DEPOSED"));
    lab.shell("kubectl cordon n1").exits(0);
    let scenario = json!({ "steps": [{ "inject": "drain:all" }, { "wait": "20m" }] });
    let start = |scenario| {
        lab.deposed(&format!("{RUN} --scenario {scenario}")).stdout(Stdio::null()).spawn().unwrap()
    };
    let mut run = start(scenario);
    until("all workers are cordoned", || cordoned().lines().count() == WORKERS.len());
    run.kill().unwrap();
    run.wait().unwrap();
    until("the guards have acted", || cordoned() == "node/n1\n");
    // This is what remains if the controller's machine fails.
    lab.shell("kubectl cordon n2; kubectl annotate node n2 deposed-cordon=drain-1").exits(0);
    lab.run("heal").exits(0);
    assert_eq!(cordoned(), "node/n1\n");

    lab.shell("kubectl uncordon n1").exits(0);
    await_store(&lab);
    let mut run = start(
        json!({ "steps": [{ "inject": "pause-api" }, { "inject": "host-partition:kv-0" }, { "wait": "20m" }] }),
    );
    until("a host is cut off", is_cut);
    run.kill().unwrap();
    run.wait().unwrap();
    until("the hosts have healed", || {
        !is_cut() && lab.shell("kubectl get --raw /readyz").code == Some(0)
    });
}

#[test]
#[ignore = "starts Kubernetes"]
fn a_fault_counts_only_while_it_has_its_member_and_does_not_leak() {
    let sandbox = Sandbox::new();
    let lab = lab_with_store(&sandbox, "replaced");
    let experiment = |fault| {
        let deletion = "delete-pod:kv-0";
        json!({ "strike": [{ "wait": "writes:10" }, { "inject": fault }, { "wait": "8s" }, { "inject": deletion }, { "wait": format!("done:{deletion}") }] })
    };
    let faults = ["partition:kv-0", "pause:kv-0", "clock:jump=400ms:kv-0", "kill:kv-0"];
    lab.run(&format!("{RUN} --scenario {}", json!({ "experiments": faults.map(experiment) })))
        .exits(0);
    let ended = steps(&sandbox, "hold");
    assert_eq!(ended.len(), faults.len(), "{ended:?}");
    assert!(
        ended.iter().all(|hold| hold["summary"].as_str().unwrap().contains("it ended when kv-0")),
        "{ended:?}"
    );
    assert!(ended[0]["figures"]["leak_free_ns"].as_u64() > Some(0), "{ended:?}");

    lab.shell(&format!(
        "{KUBECTL} expose pod kv-1 --port 80 --target-port 7000 --cluster-ip 10.96.0.77 --selector statefulset.kubernetes.io/pod-name=kv-1"
    ))
    .exits(0);
    let effect_with_another_session = || {
        let session = r#"exec 3<>/dev/tcp/10.96.0.77/80 || exit; (while sleep 0.2; do echo {\"f\":\"status\"}; read <&3; done) >&3 2>/dev/null &"#;
        until("the Service answers", || {
            lab.shell(&format!("{KUBECTL} exec kv-0 -- bash -c '{session}'")).code == Some(0)
        });
        play(&lab, &["partition:kv-0"], "3s");
        steps(&sandbox, "hold").remove(0)
    };
    assert_eq!(effect_with_another_session()["effect"], "proven");
    for host in WORKERS {
        lab.on(host, "iptables -t nat -I POSTROUTING -m conntrack --ctorigdst 10.96.0.77 -j MASQUERADE --random-fully").exits(0);
    }
    let leaking = effect_with_another_session();
    assert_eq!(leaking["effect"], "indeterminate");
    assert!(leaking["summary"].as_str().unwrap().contains("masquerades the members"), "{leaking}");
}
