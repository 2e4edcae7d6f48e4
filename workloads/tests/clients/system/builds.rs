//! `--store-path` and `--store-version`.

use std::path::Path;

use deposed_core::{Build, BuildChoice, System, Upgradable, UpgradePlan};
use deposed_workloads::{default_version, fetch_store, find_system, local_store};

use super::fixture::{Fixture, IDLE};

#[tokio::test]
async fn a_local_build_is_copied_verified_and_preferred() {
    let mut f = Fixture::new(1);
    let unused =
        format!("version = 'uname'\nbuilds.program = 'uname'\n[service]\ndata = '@/data'\n{IDLE}");
    let body = unused.replace("exec sleep", "uname && exec sleep");
    let dir = f.dir.path().join("build");
    f.sh("mkdir -p build/bin; echo \"echo mine # $PWD\" >build/bin/uname").await;
    let error = local_store(&f.source(&body), &dir).unwrap_err();
    assert!(error.to_string().contains("no executable `uname`"), "{error}");

    f.sh("chmod +x build/bin/uname").await;
    let build = local_store(&f.source(&body), &dir).unwrap();
    f.options.store = Some(build.clone());
    let (system, _) = f.start(&body).await;
    assert_eq!(system.version(f.remote()).await.unwrap().as_deref(), Some("mine"));
    f.teardown().await;
    assert!(Path::new(&build.node_dir).exists(), "the next run needs no copy");

    let error = f.load(&unused).unwrap().setup(&f.cluster).await.unwrap_err();
    assert!(error.to_string().contains("uses the build from"), "{error}");
    f.teardown().await;

    f.sh(&format!("echo | tee -a build/bin/uname {}/bin/uname", build.node_dir)).await;
    let error = system.setup(&f.cluster).await.unwrap_err();
    assert!(error.to_string().contains("checksum"), "{error}");
}

#[tokio::test]
async fn a_node_runs_the_build_that_it_has_selected() {
    let mut f = Fixture::new(1);
    let body = r#"builds.program = 'store'
        [service]
        data = '@/data'
        start = 'exec store'
        ready.run = 'grep -x "$(store --version)" {{ data }}/running'
        files = [{ to = '{{ data }}/conf', content = '{{ store.dir }}' }]"#;
    let script = r#"#!/bin/sh
        [ "$1" != --version ] || exec echo VERSION
        trap 'exit 3' TERM; echo VERSION >running; while :; do sleep 0.1; done # DIR"#;
    let mut builds = Vec::new();
    for name in ["old", "new"] {
        let dir = f.dir.path().join(name);
        std::fs::create_dir(&dir).unwrap();
        let text = script.replace("VERSION", name).replace("DIR", dir.to_str().unwrap());
        std::fs::write(dir.join("store"), text).unwrap();
        f.sh(&format!("chmod +x {name}/store")).await;
        builds.push(local_store(&f.source(body), &dir).unwrap());
    }
    f.options.store = Some(builds[0].clone());
    let to = BuildChoice::Path(builds[1].dir.clone());
    f.options.upgrade = Some(UpgradePlan { to, build: Some(builds[1].clone()) });
    let (system, service) = f.start(body).await;

    for (build, selected, other) in [(Build::New, 1, 0), (Build::Old, 0, 1)] {
        let uses = async |index: usize| {
            !service.processes_using(f.remote(), &builds[index].node_dir).await.unwrap().is_empty()
        };
        system.select_build(f.remote(), build).await.unwrap();
        assert!(uses(other).await && !uses(selected).await, "it has not been restarted");
        let ended =
            service.terminate(f.remote(), deposed_core::Termination::GRACE_PERIOD).await.unwrap();
        assert_eq!(ended.to_string(), "ended with exit code 3 on SIGTERM");
        // The file returns after a wipe, too.
        f.sh(&format!("rm data/*; {}", service.shell_command("start"))).await;
        system.ready(f.remote()).await.unwrap();
        assert!(uses(selected).await && !uses(other).await);
        assert_eq!(f.sh("cat data/running").await, build.to_string());
        assert_eq!(f.sh("cat data/conf").await, builds[selected].node_dir);
    }
}

#[test]
fn a_packaged_version_is_fetched() {
    let source = find_system("etcd").unwrap();
    let build = fetch_store(&source, "3.5", &mut |_| {}).unwrap();
    assert!(build.version.as_ref().unwrap().starts_with("3.5."));
    let output =
        std::process::Command::new(format!("{}/etcd", build.node_bin)).arg("--version").output();
    assert!(output.unwrap().stdout.starts_with(b"etcd Version: 3.5."));
    assert_eq!(
        fetch_store(&source, "3.5", &mut |step| panic!("cached, but {step}")).unwrap(),
        build
    );
    assert!(
        fetch_store(&source, "../x", &mut |_| {})
            .unwrap_err()
            .to_string()
            .contains("expected a version")
    );
}

#[test]
fn a_version_from_another_release_of_debian_runs() {
    // Debian 12 has Redis 7.0, and Debian 13 has Redis 8.
    let is_bookworm = std::fs::read_to_string("/etc/debian_version").unwrap().starts_with("12");
    let version = if is_bookworm { "8" } else { "7.0" };
    let text = format!(
        "schema = 2\nname = 's'\nclient.run = ['sh']\nservice.start = 'redis-server'\n\
         builds = {{ program = 'redis-cli', debian = ['redis-tools'], version = '{version}' }}"
    );
    let source = deposed_core::SystemSource { label: "s.toml".into(), text, dir: None };
    let build = fetch_store(&source, &default_version(&source).unwrap(), &mut |_| {}).unwrap();
    let mut program = std::process::Command::new(format!("{}/redis-cli", build.node_bin));
    let output = program.arg("--version").output().unwrap();
    assert!(output.stdout.starts_with(format!("redis-cli {version}").as_bytes()), "{output:?}");
    assert!(build.dir.join(".libraries/libc.so.6").exists());
}

#[test]
#[ignore = "it needs Maven and micromamba, and `.ci/soak` runs it"]
fn a_build_from_maven_runs_on_the_jdk_that_it_names_and_templates_know_its_version() {
    let text = "schema = 2\nname = 's'\nsupports = ['read']\nclient.run = ['client-{{ store.version }}']\n\
        service = { start = 'h2', ready.run = 'true' }\n\
        builds = { program = 'h2', maven = ['com.h2database:h2'], jdk = 21 }";
    let source =
        deposed_core::SystemSource { label: "s.toml".into(), text: text.into(), dir: None };
    let build = fetch_store(&source, "2.2.224", &mut |_| {}).unwrap();
    for program in ["h2", "java"] {
        let mut program = std::process::Command::new(format!("{}/{program}", build.node_bin));
        let output = program.arg("--version").output().unwrap();
        assert!(output.stdout.starts_with(b"openjdk 21"), "{output:?}");
    }
    let nodes = [deposed_core::Node::new("n1", [10, 0, 0, 1].into())];
    let options = deposed_workloads::SystemOptions { store: Some(build), ..Default::default() };
    let system = deposed_workloads::load_source(&source, &nodes, &options).unwrap();
    assert_eq!(system.configuration(&nodes[0]).client, ["client-2.2.224"]);
}
