//! Starting, tracking and stopping services.

use deposed_agent::Process;
use deposed_core::{Command, Primary, System, quote};

use super::fixture::{Fixture, IDLE};

fn running(start: &str) -> String {
    format!("[service]\ndata = '@/data'\nready.run = 'true'\nstart = '''{start} '''\n")
}

/// Restarts a service in a mount namespace after `mounts`, and checks that its two children are
/// found and killed after the main process has died. Returns the service's cgroup.
async fn track(mounts: &str, children: &str) -> Option<String> {
    let f = Fixture::new(1);
    f.sh("echo 'echo $$ >>pids; exec sleep 600' >child").await;
    let (_, service) = f
        .start(&(running(&format!("{children}; exec sleep 600")) + "bootstrap = 'exec sleep 600'"))
        .await;
    let start = quote(&format!("{mounts}; {}", service.shell_command("start")));
    let cgroup = format!("cut -d ' ' -f 3 {}/main", service.run_directory().unwrap());
    // The restart cannot remove a cgroup that the new mount table hides.
    let old = f.sh(&cgroup).await;
    f.sh(&format!("{}; rmdir {old}; unshare -m sh -c {start}", service.shell_command("stop")))
        .await;
    f.await_output("wc -l <data/pids", "2").await;
    f.await_output(&format!("{} | wc -l", service.shell_command("list")), "3").await;
    let main = f.processes(&service).await[0];
    let new = f.sh(&cgroup).await;
    let children = f.sh(&format!("kill -9 {}; sort data/pids", main.pid)).await;
    f.await_output(
        &format!("{} | cut -d ' ' -f 1 | sort", service.shell_command("list")),
        &children,
    )
    .await;
    f.teardown().await;
    for pid in children.lines() {
        assert!(Process::of(pid.parse().unwrap()).is_none(), "{pid} is alive");
    }
    Some(new).filter(|cgroup| !cgroup.is_empty())
}

#[tokio::test(flavor = "multi_thread")]
async fn udp_ports_and_ip_protocols_are_awaited_and_must_be_free() {
    // 253 is reserved for experiments.
    let [number] = crate::local_remote::free_ports();
    for (port, socket) in [
        (format!("udp/{number}"), format!("socket(AF_INET, SOCK_DGRAM); s.bind((\"\", {number}))")),
        ("ip/253".to_owned(), "socket(AF_INET, SOCK_RAW, 253)".to_owned()),
    ] {
        let body = format!(
            "[service]\ndata = '@/data'\nports.a = '{port}'\nready.port = 'a'\n\
             start = '''exec python3 -c 'from socket import *; s = {socket}; __import__(\"time\").sleep(600)' '''"
        );
        let f = Fixture::new(1);
        f.start(&body).await;
        Fixture::new(1).assert_refused(&body, &format!("port {port} is taken by python3")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_program_reports_readiness_and_primaries() {
    const CLIENT: &str = r#"
        read -r _; echo '{"hello":1,"supports":["read","ready","primaries"]}'
        while read -r line; do
            id=${line#*'"id":'} && echo "{\"id\":${id%%,*},$(cat reply)}"
        done"#;
    let f = Fixture::new(1);
    let mut source =
        f.source("primaries.client = true\nservice = { start = 'true', ready.client = true }");
    source.text = source.text.replace("['true']", "['sh', 'client.sh']");
    std::fs::write(f.dir.path().join("client.sh"), CLIENT).unwrap();
    let system = deposed_workloads::load_source(&source, &f.nodes, &f.options).unwrap();
    let reply = |text: &str| std::fs::write(f.dir.path().join("reply"), text).unwrap();
    let ask = || system.primaries().unwrap().ask(&f.cluster, f.remote());

    reply(r#""type":"fail","error":"loading""#);
    assert_eq!(
        system.check_ready(&f.nodes[0]).await,
        Err(deposed_core::StatusError::failed("loading"))
    );
    assert_eq!(ask().await, Err(deposed_core::NoAnswer::Silent));
    reply(r#""type":"ok","value":[{"epoch":7,"group":"a"}]"#);
    assert_eq!(system.check_ready(&f.nodes[0]).await, Ok(()));
    let node = f.nodes[0].clone();
    let group = Some("a".into());
    assert_eq!(ask().await, Ok(vec![deposed_core::Primary { node, epoch: Some(7), group }]));
    for wrong in [r#"true"#, r#"[{"term":7}]"#, r#"[{"node":"elsewhere"}]"#] {
        reply(&format!(r#""type":"ok","value":{wrong}"#));
        assert!(matches!(ask().await, Err(deposed_core::NoAnswer::Broken(_))), "{wrong}");
    }
}

#[tokio::test]
async fn a_cgroup_tracks_daemons_that_leave_no_other_trace() {
    // The second mount table selects cgroup v1 on machines that have both versions.
    for mounts in [":", "grep -q 'cgroup .*pids' /proc/mounts && umount -a -t cgroup2"] {
        let cgroup = track(mounts, "sh @/child & setsid -f env -i sh @/child").await.unwrap();
        assert!(!std::path::Path::new(&cgroup).exists());
    }
}

#[tokio::test]
async fn without_cgroups_daemons_are_tracked_by_their_environment() {
    assert_eq!(
        track("umount -a -t cgroup,cgroup2", "sh @/child & setsid -f sh @/child").await,
        None
    );
}

#[tokio::test]
async fn concurrent_starts_yield_one_process_with_default_signals() {
    let f = Fixture::new(1);
    let (_, service) = f
        .start(
            &(running("grep SigIgn /proc/$$/status; exec sleep 600")
                + "bootstrap = 'exec sleep 600'"),
        )
        .await;
    let stop = service.shell_command("stop");
    let start = service.shell_command("start");
    f.sh(&format!("{stop}; trap '' HUP TERM; for i in 1 2 3 4; do {start} & done; wait")).await;
    // Signals 1 to 28; the C library reserves some higher ones.
    f.await_output("grep -o '.......$' log0/*", "0000000").await;
    f.await_output(&format!("{} | wc -l", service.shell_command("list")), "1").await;
}

#[tokio::test]
async fn a_process_that_reuses_the_pid_is_not_a_member() {
    let f = Fixture::new(1);
    let (system, service) = f.start(&running("exec sleep 600")).await;
    let mut other = tokio::process::Command::new("setsid")
        .args(["sleep", "600"])
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let record = format!("/run/deposed/services/{}/*/*/main", system.name());
    f.sh(&format!(
        "{}; sed -i 's/^[0-9]* [0-9]*/{} 1/' {record}",
        service.shell_command("stop"),
        other.id().unwrap()
    ))
    .await;
    assert_eq!(f.processes(&service).await, []);
    f.teardown().await;
    assert!(other.try_wait().unwrap().is_none());
}

#[tokio::test]
async fn services_follow_their_roles_and_order() {
    let f = Fixture::new(2);
    f.start(
        r#"roles.last = "node == nodes | last"
        init = [
            { role = "last", run = "echo init{{ node.index }} >>@/events" },
            { before = "a", run = "echo early{{ node.index }} >>@/events" },
        ]
        [services.z]
        data = "@/z{{ node.index }}"
        sequential = true
        start = "sleep 0.{{ 4 - 4 * node.index }}; echo z{{ node.index }} >>@/events; exec sleep 600"
        stop = "echo stop-z{{ node.index }} >>@/events; false"
        ready.run = "grep z{{ node.index }} @/events"
        [services.a]
        role = "last"
        data = "@/a"
        start = "echo a{{ node.index }} >>@/events; exec sleep 600"
        stop = "echo stop-a >>@/events"
        ready.run = "grep a @/events""#,
    )
    .await;
    f.teardown().await;
    f.teardown().await;
    assert_eq!(f.sh("echo $(cat events)").await, "z0 z1 early0 a1 init1 stop-z0 stop-a stop-z1");
}

#[tokio::test]
async fn bootstrap_restart_and_rejoin_are_distinct() {
    let f = Fixture::new(1);
    let (system, service) = f
        .start(
            r#"[services.db]
        data = "@/data"
        user = "nobody"
        files = [{ to = "{{ data }}/conf", content = "" }]
        bootstrap = "touch state; echo bootstrap $(id -un) *; exec sleep 600"
        start = "echo restart *; exec sleep 600"
        rejoin = "echo rejoin *; exec sleep 600"
        ready.run = "true"
        [faults.reset]
        inject = "deposed_service db stop; deposed_service db wipe"
        verify = "! deposed_service db running"
        heal = "deposed_service db start"
        verify_healed = "deposed_service db running""#,
        )
        .await;
    let last_line = "tail -n 1 log0/db.log";
    f.await_output(last_line, "bootstrap nobody conf state").await;
    f.sh(&format!("{}; {}", service.shell_command("stop"), service.shell_command("start"))).await;
    f.await_output(last_line, "restart conf state").await;

    let fault = system.custom_faults()[0].scripts[&*f.nodes[0].name].clone();
    f.remote().run(Command::new(&fault.verify)).await.unwrap_err();
    f.sh(
        &[fault.inject, fault.verify, fault.heal.unwrap(), fault.verify_healed.unwrap()].join("\n")
    )
    .await;
    f.await_output(last_line, "rejoin conf").await;
}

#[tokio::test]
async fn a_service_that_is_not_ready_is_explained() {
    let f = Fixture::new(1);
    for (keys, expected) in [
        ("start = 'echo bad flag'\nready.run = 'false'", ["it exited", "bad flag"]),
        (
            "start = 'sleep 600 & echo bad flag; exit 3'\nready.run = 'false'",
            ["exit code 3", "bad flag"],
        ),
        (
            "start = 'sleep 600'\nready.run = 'true'\njoined = { run = 'echo alone; false', within = '1ms' }",
            ["is up, but has not joined", "alone"],
        ),
        (
            "start = 'sleep 600'\nports.a = 1\nready = { port = 'a', within = '1ms' }",
            ["gave up", "nothing listens on port 1"],
        ),
    ] {
        let system = f.load(&format!("[service]\ndata = '@/data'\n{keys}")).unwrap();
        let error = system.setup(&f.cluster).await.unwrap_err().to_string();
        assert!(expected.iter().all(|part| error.contains(part)), "{error}");
    }
}

#[tokio::test]
async fn a_service_joins_after_init_and_is_started_again_in_spite_of_its_helpers() {
    let f = Fixture::new(1);
    let description = r#"init.run = "touch @/joined"
        [service]
        data = "@/data"
        bootstrap = "sleep 600 & until test -e @/die; do sleep 0.1; done; exit 3"
        start = "touch @/joined; exec sleep 600"
        ready.run = "true"
        joined.run = "test -e @/joined""#;
    let (system, service) = f.start(description).await;
    f.sh("mv joined die").await;
    let error = system.ready(f.remote()).await.unwrap_err().to_string();
    assert!(error.contains("exit code 3"), "{error}");
    f.sh(&service.shell_command("start")).await;
    system.ready(f.remote()).await.unwrap();
}

#[tokio::test]
async fn option_values_reach_the_shell_as_data() {
    let value = "it's $(echo x) `echo y` \"*\"; z";
    let mut f = Fixture::new(1);
    f.options.set.insert("v".into(), value.into());
    let body = |start| {
        format!("options.v.default = ''\n{}", running(start).replace("@/data", "@/{{ options.v }}"))
    };
    f.start(&body("printf '%s|' {{ options.v }} \"${PWD##*/}\"; exec sleep 600")).await;
    f.await_output("cat log0/*", &format!("{value}|{value}|")).await;
    let error = f.load(&body("su -c 'ls {{ data }}'")).err().unwrap();
    assert!(error.to_string().contains("inside quotes"), "{error}");
    f.teardown().await;
    assert_eq!(f.sh("ls").await, "log0");
}

#[tokio::test]
async fn primaries_are_merged_and_a_silent_node_is_ignored() {
    let f = Fixture::new(3);
    let run = "case {{ node.index }} in 0) exec sleep 60;; 1) echo {{ node.addr }} 7;; 2) echo {{ nodes[1].name }} 6;; esac";
    let system = f.load(&format!("primaries.run = '{run}'\n[service]\n{IDLE}")).unwrap();
    let primaries = system.primaries().unwrap().primaries(&f.cluster).await.unwrap();
    assert_eq!(primaries, [Primary { node: f.nodes[1].clone(), epoch: Some(7), group: None }]);
}

#[tokio::test]
async fn primaries_are_kept_apart_by_group_and_outdated_reports_are_dropped() {
    let f = Fixture::new(2);
    let run = "echo {{ nodes[1].name }} 4 group=a; echo {{ nodes[1 - node.index].name }} group=b; \
               [ {{ node.index }} = 1 ] || echo {{ node.name }} 2 group=b";
    let system = f.load(&format!("primaries.run = '{run}'\n[service]\n{IDLE}")).unwrap();
    let primary = |index: usize, epoch, group: &str| Primary {
        node: f.nodes[index].clone(),
        epoch: Some(epoch),
        group: Some(group.into()),
    };
    let primaries = system.primaries().unwrap().primaries(&f.cluster).await.unwrap();
    assert_eq!(primaries, [primary(1, 4, "a"), primary(0, 2, "b")]);
}

#[tokio::test]
async fn groups_are_counted_although_the_first_query_is_slow() {
    let f = Fixture::new(2);
    let run = "! mkdir @/asked{{ node.index }} || exec sleep 60; echo {{ node.name }} group={{ node.index }}";
    let system = f.load(&format!("primaries.run = '{run}'\n[service]\n{IDLE}")).unwrap();
    assert_eq!(system.primaries().unwrap().count_groups(&f.cluster).await.unwrap(), 2);
}

#[tokio::test]
async fn a_primaries_command_that_cannot_run_is_an_error() {
    let f = Fixture::new(1);
    for (program, is_broken) in [("false", false), ("no-such-program", true)] {
        let run = format!("primaries.run = '{program} && echo {{{{ node.name }}}}'");
        let system = f.load(&format!("{run}\n[service]\n{IDLE}")).unwrap();
        let error = system.primaries().unwrap().primaries(&f.cluster).await.err();
        assert_eq!(error.is_some_and(|error| error.to_string().contains(program)), is_broken);
    }
}
