//! Requests for a member, whose container is a process in namespaces of its own (`programs/runtime.sh`).

use std::process::Command;
use std::time::Duration;

use deposed_agent::clock::{Clock, ClockChange, Timekeeper};
use deposed_agent::deployment::{
    AwaitReady, ChangeRecord, DeploymentId, FindOwnedData, ListMemberProcesses, ReadLogTail,
    ReadyCheck, ReadyState, RecordChange, RegisterService, ServiceAction, ServiceId, ServiceSpec,
    Steps,
};
use deposed_agent::files::{ChangeFile, FileChange};
use deposed_agent::member::{ContainerId, Member};
use deposed_agent::trace::{Action, Call, IoKind, Restarts, Trace, TracedService, Trigger, When};
use deposed_agent::{
    BlockAction, Cut, FaultReply, FaultRequest, Heal, Kill, LinkEffect, LinkFault, ListFaults,
    Observation, Process, Roaming, Spec,
};

use crate::claim::claim_of;
use crate::connection::Connection;
use crate::node::until;

const IDLE: &str = "sleep 600";

/// An agent with its own processes, network and state, all of which end with it.
struct Host(Connection);

fn service(uid: &str) -> ServiceId {
    DeploymentId::new("store", uid).service("db")
}

fn steps(uid: &str, action: &ServiceAction) -> Steps {
    Steps::for_each([service(uid)], action)
}

impl Host {
    fn new() -> Self {
        // The program may be below one of the directories.
        let script = r#"set -e; exec 3<"$0"; for dir in /var/lib /var/log /run; do mount -t tmpfs tmpfs $dir; done
                        install /proc/self/fd/3 /run/agent; printf %s "$1" >/run/runtime.sh; /run/agent serve; exit"#;
        let mut command = Command::new("unshare");
        command.args(["--net", "--pid", "--kill-child", "--mount-proc", "sh", "-c", script]);
        command.args([env!("CARGO_BIN_EXE_deposed-agent"), include_str!("programs/runtime.sh")]);
        Self(Connection::to(&mut command))
    }

    fn itself(&mut self) -> &mut Connection {
        self.0.member = None;
        &mut self.0
    }

    /// Addresses the container `db` of a pod.
    fn member(&mut self, uid: &str) -> &mut Connection {
        let [namespace, name, container] = ["test", "pod", "db"].map(String::from);
        let container = ContainerId::Pod { namespace, name, uid: uid.into(), container };
        self.0.member = Some(Member { name: uid.into(), container });
        &mut self.0
    }

    /// Starts a pod with that container, and returns the pid of its sandbox.
    fn start_pod(&mut self, uid: &str, command: &str) -> String {
        let sandbox = self.itself().sh(&format!("sh /run/runtime.sh pod {uid}"));
        self.itself().sh(&format!("setsid -f sh /run/runtime.sh run {uid} db {command}"));
        self.await_main(uid);
        self.member(uid).renew(Duration::from_secs(600));
        sandbox
    }

    fn register(&mut self, uid: &str) {
        let spec = ServiceSpec {
            is_container: true,
            data: Some("/data".into()),
            log_file: format!("/var/log/{uid}.log").into(),
            log_patterns: vec!["/data/*.log".into()],
            ..ServiceSpec::default()
        };
        self.member(uid).ask(&RegisterService { id: service(uid), spec, upgraded: None });
    }

    fn claim(&mut self) {
        self.0.token = self.itself().ask(&claim_of("ann", "run")).token;
    }

    fn processes(&mut self, uid: &str) -> Vec<Process> {
        self.member(uid).ask(&ListMemberProcesses)
    }

    fn await_main(&mut self, uid: &str) -> Process {
        until("the container runs", || !self.processes(uid).is_empty());
        self.processes(uid)[0]
    }

    /// Ends a container, which is not started again.
    fn back_off(&mut self, uid: &str) {
        let pid = self.await_main(uid).pid;
        self.itself().sh(&format!("touch /var/lib/kubelet/pods/{uid}/back-off; kill -9 {pid}"));
        until("the container is gone", || self.processes(uid).is_empty());
    }

    #[track_caller]
    fn apply(&mut self, uid: &str, name: &str, spec: Spec) {
        let reply = self.member(uid).ask(&FaultRequest::Apply { name: name.into(), spec });
        assert_eq!(reply, FaultReply::Done);
    }

    fn trace(&mut self, uid: &str, name: &str, action: Action) {
        let traced = TracedService {
            processes: vec![self.await_main(uid)],
            data: Some("/data".into()),
            logs: Vec::new(),
            mounts: Vec::new(),
            restarts: Restarts::Polled(service(uid)),
        };
        let trace = Trace {
            name: name.into(),
            services: vec![traced],
            nodes: Vec::new(),
            ignores_scripts: false,
            action,
        };
        self.apply(uid, name, Spec::Trace(trace));
    }

    fn prove(&mut self, uid: &str, name: &str) -> Observation {
        match self.member(uid).ask(&FaultRequest::Prove { name: name.into() }) {
            FaultReply::Observed(observation) => observation,
            other => panic!("{other:?}"),
        }
    }

    /// Returns whether the network of a process has rules of deposed's.
    fn has_rules(&mut self, pid: &str) -> bool {
        self.itself().sh(&format!("nsenter -n -t {pid} iptables-save")).contains("DEPOSED")
    }

    fn has_stopped_process(&mut self) -> bool {
        self.itself().sh("cat /proc/[0-9]*/status || true").contains("T (stopped)")
    }

    fn log(&mut self, uid: &str) -> String {
        self.member(uid).ask(&ReadLogTail(service(uid)))
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.0.kill();
    }
}

fn cut() -> Spec {
    Spec::Cut(Cut {
        chain: "DEPOSED-cut".into(),
        exemptions: [].into(),
        sources: [[127, 0, 0, 2].into()].into(),
        roaming: Roaming::default(),
        action: BlockAction::Drop,
        connections: [].into(),
        networks: [].into(),
        ports: [].into(),
        all_traffic: true,
    })
}

#[test]
fn neither_a_stranger_nor_a_sidecar_nor_a_probe_is_taken_for_the_store() {
    let mut host = Host::new();
    host.start_pod("stranger", IDLE);
    host.start_pod("a", IDLE);
    let main = host.await_main("a");
    let pid = main.pid;
    host.itself().sh(&format!(
        "setsid -f sh /run/runtime.sh run a sidecar sh -c 'touch up; sleep 600'
         setsid -f nsenter -p -t {pid} nsenter -m -t {pid} setsid sh -c 'touch /volume/up; sleep 600'
         cd /var/lib/kubelet/pods/a; until test -e db/volume/up -a -e sidecar/volume/up; do sleep 0.01; done"
    ));
    assert_eq!(host.processes("a"), [main]);
    host.back_off("a");
    host.register("a");
    let look =
        AwaitReady { service: service("a"), check: ReadyCheck::Running, within: Duration::ZERO };
    assert_eq!(host.member("a").ask(&look), ReadyState::AwaitsOrchestrator { starts: Some(1) });
}

#[test]
fn a_daemon_belongs_to_the_store_even_if_the_sandbox_adopts_it() {
    let mut host = Host::new();
    host.start_pod("shared", "sh -c 'setsid -f sleep 600; echo >up; exec sleep 600'");
    host.member("shared").sh("until test -e up; do sleep 0.01; done");
    assert_eq!(host.processes("shared").len(), 2);
    host.back_off("shared");
}

#[test]
fn a_script_runs_inside_with_the_rights_of_the_container() {
    let mut host = Host::new();
    host.start_pod("a", IDLE);
    let script = "echo $(id -u) $(id -g) $ROLE $PWD ${HOME-none} $(cat /proc/1/comm; grep CapPrm /proc/self/status)";
    assert_eq!(
        host.member("a").sh(script),
        "70 70 store /volume none sleep CapPrm: 0000000000000000"
    );
    host.back_off("a");
    let refusal = host.member("a").failure(&crate::connection::script("true"));
    assert!(refusal.contains("the container is not running"), "{refusal}");
}

#[test]
fn rules_stay_in_the_network_of_their_member_even_when_that_is_gone() {
    let mut host = Host::new();
    let [a, b] = ["a", "b"].map(|uid| host.start_pod(uid, IDLE));
    host.apply("a", "cut", cut());
    assert_eq!([&*a, &b, "1"].map(|pid| host.has_rules(pid)), [true, false, false]);
    assert_eq!(host.itself().ask(&ListFaults), ["cut on a"]);
    host.back_off("a");
    host.itself().ask(&Heal::Faults);
    assert!(!host.has_rules(&a), "a pod has its network between two starts");

    host.apply("a", "cut", cut());
    host.itself().sh(&format!(
        "iptables -N DEPOSED-cut; net=$(readlink /proc/{a}/ns/net); kill -9 {a}
         while readlink /proc/*/ns/net | grep -qF \"$net\"; do sleep 0.01; done"
    ));
    assert!(!host.prove("a", "cut").holds);
    host.member("a").renew(Duration::ZERO);
    until("the watchdog has healed", || host.itself().ask(&ListFaults).is_empty());
    assert!(host.has_rules("1"), "the undo has removed the host's chain");
    let reply = host.member("a").ask(&FaultRequest::Check { spec: cut() });
    assert!(matches!(reply, FaultReply::Failed(_)), "{reply:?}");
}

#[test]
fn two_members_of_a_host_have_a_table_of_links_each() {
    let mut host = Host::new();
    for uid in ["a", "b"] {
        host.start_pod(uid, IDLE);
        let fault = LinkFault {
            chain: "DEPOSED-links".into(),
            peers: [("peer".into(), [[127, 0, 0, 2].into()].into())].into(),
            roaming: Roaming::default(),
            exemptions: [].into(),
            ports: [].into(),
            all_traffic: true,
            effect: LinkEffect::Drop,
            is_standing: false,
        };
        host.apply(uid, "links", Spec::Links(fault));
    }
    host.member("b").sh("bash -c 'echo >/dev/udp/127.0.0.2/7'");
    let mut has_lost = |uid| host.prove(uid, "links").figures["links"]["peer"]["lost"] == 1;
    until("the packet is counted", || has_lost("b"));
    assert!(!has_lost("a"));
}

#[test]
fn a_killed_container_stays_down_until_the_controller_is_gone() {
    let mut host = Host::new();
    host.start_pod("a", IDLE);
    host.register("a");
    for is_journaled in [true, false] {
        let main = host.await_main("a");
        host.member("a").renew(Duration::from_secs(600));
        let [stop, start] =
            [ServiceAction::Kill, ServiceAction::TryStart].map(|action| steps("a", &action));
        if is_journaled {
            let suppress_restart = Some(steps("a", &ServiceAction::SuppressRestart));
            host.apply(
                "a",
                "kill",
                Spec::Kill(Kill { processes: vec![main], suppress_restart, stop, start }),
            );
        } else {
            host.member("a").ask(&stop);
        }
        until("the replacement is held", || host.has_stopped_process());
        assert_eq!(host.processes("a"), []);
        host.member("a").renew(Duration::ZERO);
        until("it runs", || !host.has_stopped_process());
        assert_ne!(host.await_main("a"), main);
    }
}

#[test]
fn the_log_begins_with_the_run_and_outlasts_the_pod() {
    let mut host = Host::new();
    host.start_pod("a", "sh -c 'echo before; exec sleep 600'");
    let file = "/var/log/pods/test_pod_a/db/0.log";
    host.itself().sh(&format!("until test -s {file}; do sleep 0.01; done"));
    host.member("a").sh("echo before >inner.log; ln -s /var/log/secret link.log");
    host.claim();
    host.itself().sh("touch /var/log/secret");
    host.register("a");
    host.itself().sh("echo secret >>/var/log/secret");
    host.member("a").sh("echo inner >>inner.log");
    assert_eq!(host.log("a"), "inner");
    host.back_off("a");
    host.itself().sh(&format!(
        "for part in 'P last ' 'F words'; do echo \"$(date -u +%FT%T.%NZ) stderr $part\" >>{file}; done; rm -r /var/log/pods"
    ));
    assert_eq!(host.log("a"), "inner\nlast words");
}

#[test]
fn a_sync_finds_its_directory_in_the_container() {
    let mut host = Host::new();
    host.start_pod("a", IDLE);
    host.member("a").sh("touch only-here");
    let sync = |path: &str| ChangeFile { path: path.into(), change: FileChange::SyncFileSystem };
    host.member("a").ask(&sync("/data/only-here"));
    host.member("a").ask(&sync("/data/nowhere"));
    // On the host this path is merely missing.
    let refusal = host.member("a").failure(&sync("/data/only-here/below"));
    assert!(refusal.contains("Not a directory"), "{refusal}");
}

#[test]
fn data_from_before_the_run_is_left_alone() {
    let mut host = Host::new();
    host.start_pod("old", IDLE);
    host.member("old").sh("touch file");
    host.claim();
    host.register("old");
    let refusal = host.member("old").failure(&FindOwnedData(service("old")));
    assert!(refusal.contains("--allow-data-loss"), "{refusal}");
    let main = host.await_main("old");
    let deployment = service("old").deployment;
    host.itself().ask(&ChangeRecord { deployment, change: RecordChange::TearDown });
    assert_eq!((host.processes("old"), &*host.member("old").sh("ls")), (vec![main], "file"));

    host.start_pod("new", IDLE);
    host.register("new");
    assert_eq!(host.member("new").ask(&FindOwnedData(service("new"))), "/volume");
    let refusal = host.member("new").failure(&steps("new", &ServiceAction::Wipe));
    assert!(refusal.contains("is in a container"), "{refusal}");
}

#[test]
fn a_wrong_clock_reaches_into_a_container_and_follows_its_restart() {
    let mut host = Host::new();
    host.start_pod("a", "bash -c 'while :; do echo $EPOCHSECONDS; sleep 0.05; done'");
    host.register("a");
    let is_ahead = |host: &mut Host| {
        let shown: u64 = host.log("a").lines().next_back()?.parse().ok()?;
        Some(shown > std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 3600)
    };
    let main = host.await_main("a");
    let name = "timekeeper-of-db";
    host.apply(
        "a",
        name,
        Spec::Timekeeper(Timekeeper { name: name.into(), processes: vec![main], marker: None }),
    );
    let change = ClockChange::Jump { offset_ms: 7_200_000 };
    host.apply("a", "clock", Spec::Clock(Clock { timekeeper: name.into(), change }));
    until("the clock is ahead", || is_ahead(&mut host) == Some(true));
    host.member("a").ask(&steps("a", &ServiceAction::Kill));
    host.member("a").ask(&steps("a", &ServiceAction::Start));
    let main = serde_json::json!(host.await_main("a"));
    until("the new process has that clock", || {
        host.prove("a", name).figures["processes"].as_array().unwrap().contains(&main)
    });
    host.itself().ask(&Heal::Everything);
    until("the clock is true", || is_ahead(&mut host) == Some(false));
}

#[test]
fn crash_points_have_the_paths_and_the_output_of_the_container() {
    let mut host = Host::new();
    host.start_pod(
        "a",
        "bash -c 'while :; do echo x >>/data/wal; echo saved it; sleep 0.05; done'",
    );
    host.register("a");
    for (call, pattern) in [(Call::Write, "wal"), (Call::Log, "saved it")] {
        let action = Action::Kill {
            trigger: Trigger { when: When::Before, nth: 2, call, pattern: pattern.into() },
            tear: None,
            suppress_restart: Some(steps("a", &ServiceAction::SuppressRestart)),
            start: steps("a", &ServiceAction::TryStart),
        };
        let name = "crash";
        host.trace("a", name, action);
        until("the replacement is held", || host.has_stopped_process());
        assert_eq!(host.prove("a", name).figures["hit"]["point"]["subject"], pattern);
        host.member("a").ask(&FaultRequest::Undo { name: name.into() });
    }
}

#[test]
fn a_failed_call_has_its_error_in_spite_of_a_seccomp_filter() {
    let mut host = Host::new();
    host.start_pod("a", "bash -c 'while :; do echo x >>/data/wal; sleep 0.05; done'");
    host.register("a");
    let (stop, start) = Default::default();
    host.trace("a", "errors", Action::FailAll { kinds: vec![IoKind::Write], stop, start });
    until("a write has failed", || !host.log("a").is_empty());
    assert!(host.log("a").contains("Input/output error"), "{}", host.log("a"));
}
