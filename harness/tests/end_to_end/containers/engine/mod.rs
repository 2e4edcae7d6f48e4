//! etcd from a Compose file, under a real engine.

use deposed_lab::packages::{self, Install, Package};

use crate::lab::DetachedLab;
use crate::sandbox::{Finished, Sandbox, until_writes};

/// Writes the project and its description, and builds its image.
fn project(engine: &str) -> Sandbox {
    let wanted =
        [("etcd", "etcd-server"), ("etcdctl", "etcd-client"), ("docker-compose", "docker-compose")];
    let wanted = wanted.map(|(program, name)| Package::providing(program, name));
    packages::ensure(&wanted, Install::Yes, &mut |_| {}).unwrap();
    let sandbox = Sandbox::new();
    let description = include_str!("system.toml").replace("\"docker\"", &format!("\"{engine}\""));
    sandbox.write("system.toml", &description);
    sandbox.write("compose.yaml", include_str!("compose.yaml"));
    sandbox.write("start.sh", include_str!("start.sh"));
    sandbox.write("build.sh", include_str!("build.sh"));
    Finished::of(sandbox.command("sh".as_ref(), "build.sh").output().unwrap()).exits(0);
    sandbox
}

fn assert_valid_under_faults(engine: &str) {
    let sandbox = project(engine);
    let faults = ["partition:primaries", "pause", "kill:all"];
    let experiments = faults.map(|fault| {
        format!("[[experiments]]\nstrike = [{{ inject = '{fault}' }}, {{ wait = '6s' }}]\n")
    });
    sandbox.write("scenario.toml", &experiments.concat());
    sandbox.run("run system.toml --time 5m --scenario scenario.toml").exits(0);
    sandbox.assert_proven_and_healed(&["partition", "pause", "kill"]);
    assert!(sandbox.history_text().contains(r#""did":"exited""#));
}

#[test]
#[ignore = "starts Docker"]
fn etcd_is_valid_under_docker() {
    assert_valid_under_faults("docker");
}

#[test]
#[ignore = "starts Podman"]
fn etcd_is_valid_under_podman() {
    assert_valid_under_faults("podman");
}

#[test]
#[ignore = "starts Docker"]
fn serializable_reads_are_stale() {
    let run = "run system.toml --set read=serializable --faults partition --time 30s --rate 200";
    project("docker").run(run).exits(1).prints(&["stale"]);
}

#[test]
#[ignore = "starts Docker"]
fn data_passes_its_control_only_where_the_writes_arrive() {
    let sandbox = project("docker");
    sandbox
        .run("doctor system.toml --step data")
        .exits(0)
        .prints(&["a write has arrived in /data/"]);
    sandbox.write("wrong.toml", &include_str!("system.toml").replace("\"/data\"", "'/etc'"));
    sandbox.run("doctor wrong.toml --step data").exits(3).prints(&["a write was not found"]);
}

#[test]
#[ignore = "starts Docker"]
fn a_running_project_is_described_and_attached_to_but_never_taken_down() {
    let sandbox = project("docker");
    let lab = DetachedLab::with_flags(&sandbox, "engine", "--for system.toml");
    lab.shell("docker-compose -p store up --detach").exits(0);
    lab.run("run system.toml").prints(&["already matches", "container/dashboard"]);

    // The named context counts, and not the engine that the environment selects.
    let new = format!(
        "export DOCKER_CONFIG=$PWD/docker; docker context create test --docker host=$DOCKER_HOST
         DOCKER_HOST=unix:///nowhere {} new mine --from docker --context test --project store",
        env!("CARGO_BIN_EXE_deposed")
    );
    lab.shell(&new).exits(0).prints(&["Members: etcd1, etcd2, etcd3", "dashboard"]);
    lab.shell("grep -r hunter2 mine").exits(1);
    let text = std::fs::read_to_string(sandbox.dir.path().join("mine/system.toml")).unwrap();
    let text = text.split_once("\n[client]").unwrap().0.replace("supports =", "# supports =");
    let client = "[client]\nkind = 'etcd'\nendpoint = '{{ node.client_addr }}:{{ ports.client }}'\n\
                  settings = { prefix = '{{ run_id }}/' }";
    sandbox.write("mine/system.toml", &format!("{text}\n{client}"));
    lab.run(&format!("run mine {}", until_writes(20))).exits(0);
    lab.shell("[ $(docker ps --quiet | wc -l) = 4 ]").exits(0);

    // The volumes of a project that is down still hold its owner's data.
    lab.shell("docker-compose -p store down").exits(0);
    lab.run("run system.toml").prints(&["already matches", "volume/store_data1"]);
    // So does one that another project takes by its name.
    sandbox.write("compose.override.yaml", "volumes: { data1: { name: store_data1 } }");
    sandbox.write("other.toml", &include_str!("system.toml").replace("\"store\"", "'other'"));
    lab.run("run other.toml").prints(&["store_data1 is not its own"]);
    lab.shell("docker volume inspect store_data1; [ $(docker ps --quiet | wc -l) = 0 ]").exits(0);
    // An `up` that fails may leave no container to show that.
    lab.shell("docker-compose -p other down").exits(0);
    let failing = include_str!("system.toml").replace("--detach", "--no-start dashboard; false");
    sandbox.write("third.toml", &failing.replace("\"store\"", "'third'"));
    lab.run("run third.toml");
    lab.shell("docker volume inspect store_data1 third_data2").exits(0);
}

#[test]
#[ignore = "starts Docker and Podman"]
fn a_lab_refuses_privileged_containers() {
    let sandbox = Sandbox::new();
    for engine in ["docker", "podman"] {
        let lab = DetachedLab::with_flags(
            &sandbox,
            engine,
            &format!("--orchestrator {engine} --nodes 1"),
        );
        lab.shell(&format!("{engine} run --detach deposed.invalid/base")).exits(0);
        let privileged = format!("! {engine} run --detach --privileged deposed.invalid/base");
        lab.shell(&privileged).exits(0).prints(&["no privileged container"]);
    }
}
