//! The lab with Kubernetes.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::Duration;

use deposed_lab::control::Action;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::lab::DetachedLab;
use crate::sandbox::{Finished, Sandbox};
use crate::waiting::within;

const SETTLED_WITHIN: Duration = Duration::from_secs(180);

/// Starts a lab in which the pods of `lab.yaml` run.
fn lab_with_pods<'a>(sandbox: &'a Sandbox, word: &str) -> DetachedLab<'a> {
    let lab = DetachedLab::with_flags(sandbox, word, "--orchestrator kubernetes --nodes 3");
    let manifest = sandbox.write("lab.yaml", include_str!("lab.yaml"));
    lab.shell(&format!(
        "kubectl apply -f {}
         kubectl rollout status statefulset/web --timeout=3m
         kubectl wait --for=condition=Ready pods --all --timeout=3m",
        manifest.display()
    ))
    .exits(0);
    lab
}

/// Returns the lines that a script prints on this machine.
fn lines_of(script: &str) -> BTreeSet<String> {
    let output = Command::new("sh").args(["-c", script]).output().unwrap();
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

/// Returns this machine's firewall, links, mounts and settings, without those that change by themselves.
fn machine_state() -> BTreeSet<String> {
    lines_of(
        r"find /proc/sys -type f -perm -600 ! -name ns_last_pid ! -name 'perf_*' -exec grep -sH '' {} +
          { iptables-save; ip6tables-save; } | sed '/^#/d; s/\[.*\]//'
          ip -brief link; ip route; cat /proc/mounts
          find /sys/fs/cgroup -maxdepth 2 -type d ! -name 'deposed*' ! -name '*.scope' ! -name '*.service'",
    )
}

#[test]
#[ignore = "starts Kubernetes"]
fn services_names_and_volumes_outlast_a_power_failure() {
    let sandbox = Sandbox::new();
    let lab = lab_with_pods(&sandbox, "kube");
    let hosts = ["n1", "n2", "n3"];
    let await_starts = |count: usize| {
        let has_count = |page: Finished| page.text == "started\n".repeat(count);
        within(SETTLED_WITHIN, "the Service answers every host, and a pod by its name", || {
            hosts.iter().all(|host| has_count(lab.on(host, "curl -sm5 10.96.0.80:8000/starts")))
                && has_count(lab.shell("kubectl exec web-1 -- curl -sm5 web:8000/starts"))
        });
    };
    await_starts(1);

    for host in hosts {
        lab.control(host).request(Action::PowerOff(SETTLED_WITHIN, String::new())).unwrap();
    }
    for host in hosts {
        lab.control(host).request(Action::Release).unwrap();
    }
    await_starts(2);
}

#[test]
#[ignore = "starts Kubernetes"]
fn kubernetes_cannot_change_the_machine_and_ends_with_a_killed_lab() {
    let sandbox = Sandbox::new();
    let before = machine_state();
    assert!(before.iter().any(|line| line.starts_with("/proc/sys/kernel/panic:")));
    let lab = lab_with_pods(&sandbox, "killed");
    // Opening the file changes nothing, even if it succeeds.
    lab.shell("kubectl exec privileged -- sh -c ': >>/proc/sys/kernel/panic'")
        .prints(&["Permission denied"]);

    let state = fs::read(format!("/run/deposed/labs/{}/lab.json", lab.name)).unwrap();
    let state: serde_json::Value = serde_json::from_slice(&state).unwrap();
    let [hub, sweeper] = ["hub", "sweeper"].map(|key| state[key]["pid"].as_i64().unwrap() as i32);
    let group = format!("deposed.lab-[0-9]*-{sweeper}-");
    let programs = || lines_of(&format!("ps -ewwo comm,cgroup | awk '/{group}/ {{print $1}}'"));
    let cgroups = || lines_of(&format!("find /sys/fs/cgroup -name '{group}*'"));
    for program in ["kube-apiserver", "kubelet", "containerd", "python3"] {
        assert!(programs().contains(program), "{program} is not among {:?}", programs());
    }
    assert_eq!(cgroups().len(), 3);

    kill(Pid::from_raw(hub), Signal::SIGKILL).unwrap();
    within(SETTLED_WITHIN, "the lab is gone", || programs().is_empty() && cgroups().is_empty());
    let changes = &before ^ &machine_state();
    assert!(changes.is_empty(), "{changes:#?}");
}

#[test]
#[ignore = "starts Kubernetes"]
fn an_image_that_cannot_be_loaded_is_named() {
    let sandbox = Sandbox::new();
    let start = |image: &str| {
        sandbox
            .run(&format!("lab with --orchestrator kubernetes --nodes 2 --image {image} -- true"))
    };
    start("/nowhere.tar").prints(&["no image archive /nowhere.tar"]);
    let broken = sandbox.write("broken.tar", "not an archive");
    start(broken.to_str().unwrap()).prints(&["cannot load the image broken.tar"]);
}
