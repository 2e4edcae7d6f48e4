//! deposed takes down only what it has brought up.

use std::process::{Child, Stdio};

use crate::lab::DetachedLab;
use crate::processes::{is_alive, process_tree, signal};
use crate::sandbox::{Finished, Sandbox, until_writes};
use crate::waiting::until;

const APPLY: &str = "kubectl apply -f db.yaml";
const USERS_OWN: &str =
    "kubectl -n store apply -f db.yaml; kubectl -n store rollout status deployment/db";

fn start_lab<'a>(sandbox: &'a Sandbox, word: &str) -> DetachedLab<'a> {
    let lab =
        DetachedLab::with_flags(sandbox, word, "--orchestrator kubernetes --nodes 3 --for etcd");
    sandbox.write("db.yaml", include_str!("ownership.yaml"));
    lab.shell("kubectl create namespace store").exits(0);
    lab
}

/// Writes `db.toml`, which attaches unless it has an `up`.
fn describe(sandbox: &Sandbox, selector: &str, up: Option<&str>) {
    let commands = up.map(|up| format!("up = '{up}'\ndown = 'kubectl delete -f db.yaml'"));
    let text = format!(
        "schema = 2
         name = 'db'
         defaults.workload = 'register'
         client.kind = 'etcd'
         client.settings.prefix = '{{{{ run_id }}}}'
         service = {{ ready = {{ client = true }}, ports = {{ client = 2379 }} }}
         [containers]
         orchestrator = 'kubernetes'
         namespace = 'store'
         selector = '{selector}'
         members = 1
         {}",
        commands.unwrap_or_default()
    );
    sandbox.write("db.toml", &text);
}

fn run(lab: &DetachedLab, flags: &str) -> Finished {
    lab.run(&format!("run ./db.toml {} {flags}", until_writes(30)))
}

fn start(sandbox: &Sandbox, lab: &DetachedLab, flags: &str) -> Child {
    sandbox.start_recording(lab.deposed(&format!("run ./db.toml --time 20m {flags}")))
}

/// Returns the uids of the store's objects, in whatever namespace.
fn objects(lab: &DetachedLab) -> String {
    lab.shell("kubectl get pods,replicasets -A -l app=db -o 'jsonpath={.items[*].metadata.uid}'")
        .exits(0)
        .text
}

#[track_caller]
fn assert_hosts_are_clean(lab: &DetachedLab) {
    lab.run("heal --dry-run").prints(&[
        "n1  nothing to do",
        "n2  nothing to do",
        "n3  nothing to do",
    ]);
}

#[test]
#[ignore = "starts Kubernetes"]
fn a_users_own_store_can_be_attached_to_and_is_never_taken_down() {
    let sandbox = Sandbox::new();
    let lab = start_lab(&sandbox, "own");
    // It takes the place of one that the hosts have on record.
    describe(&sandbox, "app=db", Some(APPLY));
    run(&lab, "--keep always").exits(0);
    lab.shell(&format!("kubectl -n store delete -f db.yaml --cascade=foreground; {USERS_OWN}"))
        .exits(0);
    let before = objects(&lab);
    lab.run("heal").exits(0).prints(&["deployment/db may be somebody else's"]);
    run(&lab, "").prints(&["the selector already matches deployment/db"]);

    describe(&sandbox, "app=misspelt", Some("kubectl create -f db.yaml"));
    run(&lab, "").prints(&["already exists", "`containers.down` was not run"]);

    describe(&sandbox, "app=db", None);
    run(&lab, "").exits(0);
    describe(&sandbox, "app=db'\noperator.selector = 'app=misspelt", None);
    run(&lab, "").prints(&["their operator is not running"]);
    assert_eq!(objects(&lab), before);
    assert_hosts_are_clean(&lab);

    lab.shell("kubectl -n store scale deployment/db --replicas 0; kubectl -n store wait --for=delete pods -l app=db");
    describe(&sandbox, "app=db", Some(APPLY));
    run(&lab, "").prints(&["the selector already matches deployment/db"]);
}

#[test]
#[ignore = "starts Kubernetes"]
fn a_manifest_reaches_no_other_context_or_namespace_and_no_older_volume() {
    let sandbox = Sandbox::new();
    let lab = start_lab(&sandbox, "reach");
    describe(&sandbox, "app=db", Some(APPLY));
    let named = lab.shell("kubectl config current-context").exits(0).text;
    lab.shell(
        "kubectl config set-context decoy --cluster nowhere; kubectl config use-context decoy",
    )
    .exits(0);
    run(&lab, "").exits(0);
    lab.shell(&format!("kubectl config use-context {named}")).exits(0);

    let manifest = include_str!("ownership.yaml");
    sandbox.write("db.yaml", &manifest.replace("{name: db}", "{name: db, namespace: default}"));
    run(&lab, "").prints(&["does not match the namespace"]);
    assert_eq!(objects(&lab), "");

    let claim = "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: old}\n\
                 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}";
    sandbox.write("db.yaml", claim);
    lab.shell("kubectl -n store apply -f db.yaml").exits(0);
    let mounting = manifest
        .replace("volumes: [", "volumes: [{name: old, persistentVolumeClaim: {claimName: old}}, ");
    sandbox.write("db.yaml", &format!("{mounting}---\n{claim}"));
    run(&lab, "").prints(&["persistentvolumeclaim/old, which existed before `up`"]);
    lab.run("heal").exits(0);
    lab.shell("kubectl -n store get -f db.yaml").exits(0);
}

#[test]
#[ignore = "starts Kubernetes"]
fn a_store_is_taken_down_however_its_run_has_ended() {
    let sandbox = Sandbox::new();
    let lab = start_lab(&sandbox, "ended");
    describe(
        &sandbox,
        "app=db",
        Some(&format!("{APPLY}; kubectl rollout status deployment/db; exit 7")),
    );
    run(&lab, "").prints(&["`containers.up`: it failed (exit status: 7)"]);
    assert_eq!(objects(&lab), "");

    describe(&sandbox, "app=db", Some(&format!("{APPLY}; sleep infinity")));
    let mut hung =
        lab.deposed("run ./db.toml --faults none").stdout(Stdio::null()).spawn().unwrap();
    until("the store is there", || !objects(&lab).is_empty());
    signal(&hung, "INT");
    hung.wait().unwrap();
    assert_eq!(objects(&lab), "");

    // The next run replaces a store that was kept, and is killed under a fault.
    describe(&sandbox, "app=db", Some(APPLY));
    run(&lab, "--keep always").exits(0);
    let kept = objects(&lab);
    sandbox.write(
        "steps.toml",
        "steps = [{ wait = 'writes:100' }, { inject = 'pause:m1' }, { wait = '15m' }]",
    );
    let mut killed = start(&sandbox, &lab, "--scenario steps.toml");
    assert!(!kept.is_empty() && objects(&lab) != kept);
    let is_paused = || {
        ["n1", "n2"].iter().any(|host| lab.on(host, "ps -o stat= -C etcd").text.starts_with('T'))
    };
    until("the member is paused", is_paused);
    let processes = process_tree(killed.id());
    killed.kill().unwrap();
    killed.wait().unwrap();
    until("its watches have ended", || !processes.iter().any(|&pid| is_alive(pid)));
    until("the host has healed the member", || !is_paused());
    lab.run("heal").exits(0).prints(&["removed db"]);
    assert_eq!(objects(&lab), "");
    assert_hosts_are_clean(&lab);
}

#[test]
#[ignore = "starts Kubernetes"]
fn a_member_is_followed_to_another_host_unless_the_inventory_lacks_that() {
    let sandbox = Sandbox::new();
    let lab = start_lab(&sandbox, "moved");
    describe(&sandbox, "app=db", Some(APPLY));
    let start_and_move = |flags: &str| {
        lab.shell("kubectl uncordon n1; kubectl cordon n2").exits(0);
        let run = start(&sandbox, &lab, &format!("--faults none {flags}"));
        lab.shell("kubectl uncordon n2; kubectl drain n1 --pod-selector app=db").exits(0);
        run
    };
    let run = start_and_move("");
    until("clients write on the new host", || {
        lab.shell("kubectl -n store exec deployment/db -- etcdctl get --prefix '' | grep -q .").code
            == Some(0)
    });
    signal(&run, "INT");
    run.wait_with_output().unwrap();
    assert_hosts_are_clean(&lab);

    let mut cluster: toml::Table = lab.shell("cat $DEPOSED_CLUSTER").text.parse().unwrap();
    cluster["nodes"].as_array_mut().unwrap().remove(1);
    sandbox.write("fewer.toml", &cluster.to_string());
    let ended = Finished::of(start_and_move("--cluster fewer.toml").wait_with_output().unwrap());
    ended
        .exits(deposed::exit::INFRASTRUCTURE)
        .prints(&["on the host n2, which the cluster file lacks"]);
    assert_eq!(objects(&lab), "");
}
