//! Translates the files in `tests/compose`, and loads the results as a run would.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use deposed_core::{Configuration, Node, System, SystemSource};
use deposed_workloads::{ImageConfig, SystemOptions, load_source};

use super::{Layout, describe, read};

struct Translation {
    text: String,
    omissions: Vec<String>,
    nodes: Vec<Configuration>,
}

impl Translation {
    fn of(project: &str) -> Self {
        Self::with_store(project, None)
    }

    fn with_store(project: &str, store: Option<&str>) -> Self {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compose").join(project);
        let mut omissions = Vec::new();
        let containers = read(&dir.join("compose.yaml"), &mut omissions).unwrap();
        let layout = Layout::of(&containers, store, &mut omissions).unwrap();
        let images = layout
            .containers()
            .map(|one| (&*one.image, (one.image.clone(), ImageConfig::default())));
        let images = images.collect();
        let super::Translated { text, omissions, .. } =
            describe("mine", &layout, &images, "..".as_ref(), omissions);
        assert!(!text.contains("hunter2"), "{text}");

        let node = |i: u8| Node::new(format!("n{i}"), [10, 0, 0, i].into());
        let nodes = Vec::from_iter((1..).take(layout.nodes().count()).map(node));
        let source = SystemSource { label: project.into(), text: text.clone(), dir: None };
        let system = load_source(&source, &nodes, &SystemOptions::default());
        let system = system.unwrap_or_else(|error| panic!("{error}\n{text}"));
        Self {
            text,
            omissions,
            nodes: nodes.iter().map(|node| system.configuration(node)).collect(),
        }
    }

    /// Runs a node's command after the service's `env`. Returns each word that reaches the image
    /// between brackets, and then the value of `variable`.
    fn run(&self, node: usize, field: &str, variable: &str) -> String {
        let commands = &self.nodes[node].commands;
        let find = |field: &str| {
            commands.iter().find(|(key, _)| key == field).map(|(_, command)| &**command)
        };
        let script = format!(
            "show() {{ printf '[%s]' \"$@\"; printf %s \"${{{variable}-unset}}\"; }}\n{}{}",
            find(&format!("{}.env", field.rsplit_once('.').unwrap().0)).unwrap_or_default(),
            find(field).unwrap().replace("exec deposed_", "deposed_")
        );
        let script =
            script.replace("deposed_entrypoint", "show").replace("deposed_image", "show image");
        let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the source, the path in the image and the mode of each file of a node, all of which must
    /// be staged.
    fn files(&self, node: usize) -> Vec<(PathBuf, &str, u32)> {
        let staged = format!("/var/lib/deposed-state/mine/n{}/staged/mine", node + 1);
        let uploads = self.nodes[node].uploads.iter();
        uploads
            .map(|upload| {
                (upload.from.clone(), upload.to.strip_prefix(&staged).unwrap(), upload.mode)
            })
            .collect()
    }

    #[track_caller]
    fn has(&self, lines: &[&str]) {
        for line in lines {
            assert!(self.text.lines().any(|own| own == *line), "{line}\n{}", self.text);
        }
    }
}

#[test]
fn merges_and_variables_are_resolved_without_secrets_or_our_environment() {
    let etcd = Translation::of("etcd");
    etcd.has(&[
        r#"hosts = ["etcd1 first", "etcd2", "etcd3"]"#,
        r#"image = "quay.io/coreos/etcd:v3.5.0""#,
        r#"image_data = "/data""#,
        "ports = { client = 2379, tcp2380 = 2380 }",
        r#"ready.run = "deposed_image etcdctl endpoint health""#,
        r#"ETCD_SNAPSHOT_COUNT = "100""#,
        r#"BACKUP_URL = "s3://me:deposed-placeholder@backups""#,
    ]);
    assert_eq!(
        etcd.run(2, "service.start", "ETCD_ADVERTISE_CLIENT_URLS"),
        "[etcd][--name][c][--data-dir=/data]http://etcd3:2379"
    );
    let omissions = [
        "the secret in ROOT_PASSWORD, for which `deposed-placeholder` stands",
        "the secret in BACKUP_URL, for which `deposed-placeholder` stands",
        "the service prometheus",
        "HOME, which is not set in .env",
        "`restart`: here a process that exits is a finding",
    ];
    assert_eq!(etcd.omissions, omissions);
}

#[test]
fn a_job_initializes_the_store_before_it_must_be_healthy() {
    let roach = Translation::of("cockroach");
    roach.has(&[
        "nodes = 2",
        r#"ready.port = "client""#,
        "ports = { client = 26257, tcp8080 = 8080 }",
    ]);
    assert_eq!(roach.run(0, "init.run", "X"), "[init][--insecure][--host=roach1]unset");
    let health = "`healthcheck`, which a replica lacks or which may need [init] first";
    assert_eq!(roach.omissions, ["the service lb", "`ulimits`", health]);
}

#[test]
fn each_node_gets_its_own_files_and_the_stores_templates_stay_as_they_are() {
    let consul = Translation::of("consul");
    consul.has(&[
        r#"hosts = ["server1 seed", "second.dc1 server2"]"#,
        r#"ports = { client = 8500, udp8600 = "udp/8600" }"#,
    ]);
    assert_eq!(
        consul.run(1, "service.start", "X"),
        r#"[agent][-bind][{{ GetInterfaceIP "eth0" }}]unset"#
    );
    let files = |node: usize| {
        Vec::from_iter(consul.files(node).into_iter().map(|(from, to, _)| (from, to)))
    };
    let one = (PathBuf::from("../conf/one.json"), "/consul/config/one.json");
    assert_eq!(files(0), std::slice::from_ref(&one));
    assert_eq!(files(1), [one, ("../conf/two.json".into(), "/consul/config/two.json")]);
    let omissions = [
        "fixed addresses, other than in commands and variables",
        "the mount of /var/run/docker.sock at /var/run/docker.sock: it is not relative to the \
         Compose file",
        "the ports 21000-21255:21000-21255",
        "no volume: set `image_data`, or disk faults miss the data",
    ];
    assert_eq!(consul.omissions, omissions);
}

#[test]
fn a_primary_is_one_of_the_replicas_and_keeps_its_own_command() {
    let redis = Translation::with_store("redis", Some("primary"));
    redis.has(&[r#"hosts = ["primary", "replica-1", "replica-2"]"#, "sequential = true"]);
    assert_eq!(redis.run(0, "service.start", "ROLE"), "[redis-server][--appendonly][yes]unset");
    assert_eq!(
        redis.run(2, "service.start", "ROLE"),
        "[redis-server][--appendonly][yes][--save][][--replicaof][primary][6379]a replica"
    );
    assert_eq!(
        redis.run(1, "service.ready", "AUTH"),
        r#"[image][/bin/sh][-c][redis-cli -a "$AUTH" ping]007"#
    );
    assert_eq!(redis.omissions[..2], ["the service sentinel-1", "the service sentinel-2"]);
}

#[test]
fn the_tier_that_no_other_needs_is_the_store_and_the_others_get_roles() {
    let patroni = Translation::of("patroni");
    patroni.has(&[
        r#"hosts = ["db1", "db2", "etcd1", "etcd2"]"#,
        r#"replicas = "db""#,
        r#"etcd = "node.index in [2, 3]""#,
        "ports = { etcd = 2379 }",
        "ports = { client = 5432 }",
    ]);
    assert!(patroni.text.find("[services.etcd]") < patroni.text.find("[services.db]"));
    assert_eq!(patroni.run(3, "services.etcd.start", "X"), "[etcd][--name][two]unset");
    assert_eq!(patroni.omissions, ["the service haproxy"]);
    assert_eq!(patroni.text.matches("[[init]]").count(), 2, "{}", patroni.text);
    let etcd = Translation::with_store("patroni", Some("etcd2"));
    etcd.has(&[r#"hosts = ["etcd1", "etcd2", "db1", "db2"]"#, "ports = { client = 2379 }"]);
}

#[test]
fn settings_are_not_taken_for_secrets_and_an_override_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let settings = "LICENSE=community\nNUM_TOKENS=16\nTLS_KEY_FILE=/key\nSECRET_KEY_BASE=hunter2";
    fs::write(dir.path().join(".env"), settings).unwrap();
    fs::write(dir.path().join("compose.override.yml"), "").unwrap();
    fs::write(dir.path().join("compose.yaml"), "services: { db: { image: a, env_file: .env } }")
        .unwrap();
    let db = Translation::of(dir.path().to_str().unwrap());
    db.has(&[r#"LICENSE = "community""#, r#"NUM_TOKENS = "16""#, r#"TLS_KEY_FILE = "/key""#]);
    assert!(
        db.omissions.iter().any(|reported| reported.starts_with("compose.override.yml")),
        "{}",
        db.text
    );
}

#[test]
fn a_shared_volume_is_named_and_a_node_advertises_itself() {
    let db = beside_secrets(
        "services:
          db1: { image: a, volumes: ['certs:/tls'], ports: ['29092:9092'], environment: ['ADVERTISE=localhost:29092'] }
          db2: { image: a, volumes: ['certs:/tls'] }",
    );
    assert_eq!(db.run(0, "service.start", "ADVERTISE"), "[]10.0.0.1:9092");
    for start in ["that services share certs", "the loopback address in ADVERTISE"] {
        assert!(db.omissions.iter().any(|reported| reported.starts_with(start)), "{}", db.text);
    }
}

#[test]
fn a_job_runs_in_its_own_image_between_the_tiers() {
    let db = beside_secrets(
        "services:
          meta: { image: meta, ports: [2181] }
          db: { image: db, scale: 2, command: --meta meta, depends_on: { format: { condition: service_completed_successfully } } }
          format: { image: tool, command: format meta, volumes: ['./conf/db.conf:/etc/tool.conf'] }
          create-users: { image: tool, depends_on: [create-table] }
          create-table: { image: tool, command: create db }
          grafana: { image: grafana }
          grafana-setup: { image: curl, command: grafana }",
    );
    db.has(&[
        r#"hosts = ["vendor-db-1 db", "vendor-db-2 db", "meta"]"#,
        r#"before = "db""#,
        r#"image = "tool""#,
    ]);
    let steps =
        |node: usize| db.nodes[node].commands.iter().filter(|(key, _)| key == "init.run").count();
    assert_eq!([0, 1, 2].map(steps), [2, 0, 1]);
    let init = &db.text[db.text.find("[init").unwrap()..];
    assert!(init.find("create-table").unwrap() < init.find("create-users").unwrap());
    assert_eq!(db.nodes[2].uploads.len(), 1);
    assert_eq!(db.omissions[1..3], ["the service grafana", "the service grafana-setup"]);
}

#[test]
fn the_clients_port_is_found_among_the_others() {
    for (first, second, expected) in [
        ("ports: [8100], expose: [7001]", "expose: [7001]", "client = 7001,"),
        ("ports: [7000, 9042]", "", "client = 9042,"),
        ("command: --port 7001, expose: [6379]", "command: --port=7001", "client = 7001,"),
        ("environment: [STORE_PORT=7001, OTHER_PORT=5432]", "", "client = 7001 "),
        ("command: '--peers http://0.0.0.0:2380 --listen :2379'", "", "client = 2379,"),
        ("ports: [8080, 9080]", "ports: [8081, 9081]", "[9080, 9081][node.index]"),
        (
            "command: --listen db1:19091",
            "command: --listen db2:19092",
            "[19091, 19092][node.index]",
        ),
        ("environment: [STORE_HOST=db2, STORE_PORT=3306], ports: [6446]", "", "client = 6446 "),
    ] {
        let db = beside_secrets(&format!(
            "db1: {{ image: store, {first} }}\ndb2: {{ image: store, {second} }}"
        ));
        assert!(db.text.contains(expected), "{expected}\n{}", db.text);
    }
}

#[test]
fn a_config_is_a_file_and_a_lone_health_check_is_a_job() {
    let db = beside_secrets(
        "configs: { peers: { content: 'db1,db2' } }\nservices:
          db1: { image: a, configs: [peers], healthcheck: { test: [CMD, initiate] } }
          db2: { image: a, configs: [{ source: peers, target: /peers }] }",
    );
    db.has(&[
        r#"content = "db1,db2""#,
        r#"run = "until deposed_image initiate; do sleep 1; done""#,
    ]);
}

#[test]
fn a_job_is_known_by_its_command_and_has_to_end() {
    let db = beside_secrets(
        "services:
          db: { image: a, scale: 2, entrypoint: [''], command: serve }
          admin: { image: b, depends_on: [db], command: [sh, -c, 'create db; tail -f /dev/null'] }",
    );
    assert_eq!(db.run(0, "service.start", "X"), "[image][serve]unset");
    assert_eq!(db.run(0, "init.run", "X"), "[sh][-c][create db; true]unset");
}

#[test]
fn fixed_addresses_and_links_lead_to_the_nodes() {
    let db = beside_secrets(
        "services:
          db1: { image: a, command: '--seeds 172.9.0.11:7,172.9.0.1', networks: { n: { ipv4_address: 172.9.0.1 } } }
          db2: { image: a, links: ['db1:seed'], networks: { n: { ipv4_address: 172.9.0.11 } } }",
    );
    db.has(&[r#"hosts = ["db1 seed", "db2"]"#]);
    assert_eq!(db.run(0, "service.start", "X"), "[--seeds][10.0.0.2:7,10.0.0.1]unset");
}

#[test]
fn services_with_the_same_build_are_replicas() {
    let zoo = Translation::of("zookeeper");
    zoo.has(&[
        r#"image = "zoo-zoo1""#,
        r#"user = "1000""#,
        r#"image_data = ["/data", "/datalog", "/tls"]"#,
        r#"ZOO_SERVERS = "server.1=zoo1:2888:3888;2181 server.2=zoo2:2888:3888;2181""#,
    ]);
    assert_eq!(
        zoo.run(1, "service.start", "ID"),
        "[image][sh][-c][echo $ID >/data/myid && exec zkServer.sh start-foreground ]2"
    );
    let omissions = [
        "$FLAGS is not set in .env, so it is empty",
        "the service zoo3",
        "the service certs, which prepares files for the store: make them once, and add them to `files`",
        "that services share tls: each node gets an empty one",
        "the secret in LICENSE_KEY, for which `deposed-placeholder` stands",
    ];
    assert_eq!(zoo.omissions, omissions);
}

/// Translates `services` in a project that has `conf/db.conf` and `conf/tls.key`. All other files have
/// the secret, and lie outside it or are links to there.
fn beside_secrets(services: &str) -> Translation {
    let home = tempfile::tempdir().unwrap();
    let at = |name: &str| home.path().join(name);
    for dir in ["private", "vendor/conf", "vendor/cycle"] {
        fs::create_dir_all(at(dir)).unwrap();
    }
    for (name, text, mode) in [
        ("private/env", "A=hunter2", 0o600),
        ("private/base.yaml", "services: { base: { image: a, command: hunter2 } }", 0o600),
        ("vendor/conf/db.conf", "", 0o4755),
        ("vendor/conf/tls.key", "", 0o600),
        ("vendor/compose.yaml", &services.replace("HOME", home.path().to_str().unwrap()), 0o644),
    ] {
        fs::write(at(name), text).unwrap();
        fs::set_permissions(at(name), PermissionsExt::from_mode(mode)).unwrap();
    }
    for (link, target) in [
        (".env", "../private/env"),
        ("linked", "../private"),
        ("conf/leak", "../../private/env"),
        ("cycle/again", "."),
        ("cycle/twice", "."),
    ] {
        symlink(target, at("vendor").join(link)).unwrap();
    }
    Translation::of(at("vendor").to_str().unwrap())
}

#[test]
fn nothing_outside_the_directory_is_read() {
    for (setting, omission) in [
        ("command: run $A", ".env: it leads out"),
        ("env_file: /proc/self/environ", "`env_file` /proc/self/environ: it is not relative"),
        ("env_file: [../private/env]", "`env_file` ../private/env: it leads out"),
        ("env_file: linked/env", "`env_file` linked/env: it leads out"),
        ("volumes: ['../private:/etc/db']", "the mount of ../private at /etc/db: it leads out"),
        ("volumes: ['./linked:/db:ro']", "the mount of ./linked at /db: it leads out"),
        ("volumes: ['./linked/../private/env:/db:ro']", "at /db: it leads out"),
        ("volumes: ['../private/env:/db']", "the files in ../private/env"),
        ("volumes: ['HOME/private:/etc/db']", "at /etc/db: it is not relative"),
        ("volumes: ['~/.ssh:/etc/db']", "at /etc/db: it is not relative"),
        ("volumes: [{ type: bind, source: linked, target: /etc/db }]", "it leads out"),
        ("volumes: ['./cycle:/etc/db']", "at /etc/db: it has too many files"),
        ("volumes: ['./conf:/var/lib/deposed/mine/../../../../etc:ro']", "a plain absolute path"),
        ("extends: { file: ../private/base.yaml, service: base }", "`extends`"),
        ("secrets: [s]\nsecrets: { s: { file: ../private/env } }", "`secrets`"),
        ("configs: [c]\nconfigs: { c: { file: ../private/env } }", "at /c: it leads out"),
        ("user: db\ninclude: [../private/base.yaml]", "`include`"),
    ] {
        let db = beside_secrets(&format!("services:\n  db:\n    image: a\n    {setting}\n"));
        assert!(db.files(0).is_empty(), "{}", db.text);
        assert!(
            db.omissions.iter().any(|reported| reported.contains(omission)),
            "{setting}: {}",
            db.text
        );
    }
}

#[test]
fn mounted_files_are_staged_with_their_modes() {
    let db = beside_secrets(
        "services:
          db1: { image: a, volumes: ['./conf:/etc/db', './conf/db.conf:/etc/passwd:ro'] }
          db2: { image: a, volumes: ['./conf/tls.key:/etc/passwd'] }",
    );
    let file = |from: &str, to, mode| (Path::new("../conf").join(from), to, mode);
    let first = [
        file("db.conf", "/etc/db/db.conf", 0o755),
        file("tls.key", "/etc/db/tls.key", 0o600),
        file("db.conf", "/etc/passwd", 0o755),
    ];
    assert_eq!(db.files(0), first);
    assert_eq!(db.files(1), [file("tls.key", "/etc/passwd", 0o600)]);
    let leak = "the mount of ./conf/leak at /etc/db/leak: it leads out of the directory";
    assert!(db.omissions.contains(&leak.into()), "{}", db.text);
}

#[test]
fn an_error_has_its_line() {
    for (service, expected) in [
        ("image: a: b", "line 3"),
        ("image: a\n    command: { a: b }", "line 4"),
        ("image: ${IMAGE:?name it}", "line 3"),
        ("<<: *missing", "line 3"),
        ("image: a\n    command: echo \"a", "`db` at line 3: a quote is not closed"),
        ("command: run", "`db` at line 3: it needs an `image`"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("compose.yaml");
        std::fs::write(&file, format!("services:\n  db:\n    {service}\n")).unwrap();
        let error = format!("{:#}", read(&file, &mut Vec::new()).err().unwrap());
        assert!(error.contains(expected), "{service}: {error}");
    }
}

/// Returns the description for some services of one image.
fn translate_services(services: &[(&str, &str)]) -> String {
    let dir = tempfile::tempdir().unwrap();
    let lines = services.iter().map(|(name, keys)| format!("  {name}: {{ image: db, {keys} }}\n"));
    fs::write(dir.path().join("compose.yaml"), format!("services:\n{}", String::from_iter(lines)))
        .unwrap();
    Translation::of(dir.path().to_str().unwrap()).text
}

#[test]
fn only_a_whole_word_makes_a_job_and_the_guess_is_stated() {
    let with_third =
        |name| translate_services(&["alpha", "beta", name].map(|name| (name, "expose: [5400]")));
    assert!(with_third("trinity").contains("# Guessed: alpha, beta, trinity are replicas"));
    assert!(with_third("db-init").contains("# Guessed: db-init is a job that ends"));
}

#[test]
fn a_container_with_another_program_and_other_ports_is_no_replica() {
    let replica = "expose: [5400]";
    let text = translate_services(&[
        ("front", "command: route, expose: [6000]"),
        ("db1", replica),
        ("db2", replica),
    ]);
    assert!(text.contains("nodes = 2") && text.contains("client = 5400"), "{text}");
    assert!(text.contains("# Guessed: front is no part of the store"), "{text}");
}
