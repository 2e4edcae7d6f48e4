//! Parsing, rendering and validation.

use deposed_core::{Node, System, SystemSource};
use deposed_workloads::{
    SystemOptions, bundled_systems, describe_source, find_system, load_source,
};

use super::fixture::{Fixture, IDLE};

fn ipv6_nodes(count: u16) -> Vec<Node> {
    (1..=count).map(|i| Node::new(format!("n{i}"), [0xfd00, 0, 0, 0, 0, 0, 0, i].into())).collect()
}

fn with_virtual_ip(nodes: Vec<Node>) -> Vec<Node> {
    let spare_addr = Some([0xfd00, 0, 0, 0, 0, 0, 0, 0xff].into());
    nodes
        .into_iter()
        .map(|node| Node { interface: Some("ens3".into()), spare_addr, ..node })
        .collect()
}

fn source(text: &str) -> SystemSource {
    SystemSource { label: "s.toml".into(), text: text.into(), dir: None }
}

#[test]
fn all_errors_are_reported_together_with_their_positions() {
    let text = "schema = 2\nname = 's'\n\
        [options.mode]\ndefault = 'x'\nvalues = ['x', 'y']\n\
        [service]\nstart = '{% if false %}{{ nodee.addr }}{% endif %}'\n\
        data = 'lib'\n\
        ready = { port = 'client', within = '1s' }\n\
        ports = { other = 70000, third = '{{ node.index }}' }\n\
        [logs]\nfiles = ['{{ data }}/{{ options.mod }}']\ncrash = ['a(']\n\
        [primaries]\nclient = true\n\
        [client]\nrun = ['sh']\nrole = 'front'";
    let set =
        [("mode", "z"), ("speed", "1")].map(|(name, value)| (name.into(), value.into())).into();
    let options = SystemOptions { set, ..SystemOptions::default() };
    let error = load_source(&source(text), &ipv6_nodes(2), &options).err().unwrap().to_string();
    let expected = [
        "s: option `mode` must be x or y, not `z`",
        "s has no option `speed`; it has mode (for an option of the workload, use -o)",
        "s.toml:7:9: service.start: unknown variable `nodee`; use data, log, node, nodes, options, others, peers, ports, power_switch, program, python_client, python_volume, run_id, services, store",
        "s.toml:8:8: service.data: `lib` is not a plain absolute path",
        "s.toml:9:9: service.ready: `client` is not listed in `ports`",
        "s.toml:10:19: service.ports.other: `70000` is not a port such as 7000, udp/8301 or ip/112",
        "s.toml:10:34: service.ports.third: `0` is not a port such as 7000, udp/8301 or ip/112 (on n1)",
        "s.toml:12:10: logs: `options.mod` is undefined",
        "s.toml:13:10: logs.crash: error: unclosed group",
        "s.toml:16:1: client: a client program needs the top-level list `supports`",
        "s.toml:18:8: role: `front` is not defined in [roles]",
    ];
    assert_eq!(error.lines().collect::<Vec<_>>(), expected);

    for (from, to, expected) in [
        ("data =", "dta =", "8:1: service.dta: unknown field `dta`"),
        ("'1s'", "'1'", "9:37: service.ready.within"),
        ("schema = 2", "schema = 3", "schema 3 needs a newer version"),
        ("'s'", "'..'", "2:8: name"),
    ] {
        let error = describe_source(&source(&text.replace(from, to))).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn the_documented_example_loads() {
    let blocks = include_str!("../../../../harness/docs/system-toml.md").split("```toml\n").skip(1);
    let text: String = blocks.map(|block| block.split_once("```").unwrap().0).collect();
    let nodes = ipv6_nodes(4);
    let system = load_source(&source(&text), &nodes, &SystemOptions::default()).unwrap();
    assert_eq!(system.info().secrets, ["change me"]);
    assert!(!system.serves_clients(&nodes[0]) && system.serves_clients(&nodes[1]));
    let steps = |index: usize| {
        format!("{:?} {:?}", system.dry_run(&nodes[index]), system.configuration(&nodes[index]))
    };
    for step in [
        "install curl",
        "/usr/local/bin/mystored",
        "create /var/lib/deposed/mystore/server",
        "--new-cluster",
        "create-table",
    ] {
        assert!(steps(1).contains(step), "{step} is not in {}", steps(1));
    }
    assert!(steps(2).contains("--join") && !steps(2).contains("create-table"));
}

#[test]
fn bundled_systems_load_and_support_their_default_workload() {
    for source in bundled_systems().into_iter().chain(
        ["etcd", "postgres"]
            .map(|name| find_system(&format!("systems/attach/{name}.toml")).unwrap()),
    ) {
        let defaults = describe_source(&source).unwrap().info.defaults;
        let nodes = with_virtual_ip(ipv6_nodes(defaults.nodes.unwrap_or(5) as u16));
        let system = load_source(&source, &nodes, &SystemOptions::default()).unwrap();
        let workloads = deposed_workloads::workloads();
        let workload =
            workloads.iter().find(|w| Some(w.name()) == defaults.workload.as_deref()).unwrap();
        assert!(
            workload.requires().iter().all(|op| system.supports().contains(&op[..])),
            "{}",
            source.label
        );
        // A cluster manager has to be root, and its resources inherit that.
        let needs_root = system.info().name == "pacemaker";
        for service in nodes.iter().flat_map(|node| system.services(node)).filter(|_| !needs_root) {
            let is_attached = service.is_attached();
            let is_unprivileged = service.user.is_some_and(|user| user != "root");
            assert!(is_unprivileged || is_attached, "{} runs as root", service.name);
        }
    }
    assert!(
        find_system("etdc").unwrap_err().to_string().contains("unknown system `etdc`: use etcd, ")
    );
}

#[test]
fn a_spare_address_and_an_interface_are_never_guessed() {
    for (field, value, advice) in [
        ("spare_addr | host", "[fd00::ff]", "`spare_addr` in cluster.toml"),
        ("spare_addr", "fd00::ff", "`spare_addr` in cluster.toml"),
        ("interface", "ens3", "`interface` in cluster.toml"),
    ] {
        let text = format!(
            "schema = 2\nname = 's'\nsupports = ['read']\nclient.run = ['sh']\n\
             service = {{ start = 'serve {{{{ node.{field} }}}}', ready.run = 'true' }}"
        );
        let load = |nodes: &[Node]| load_source(&source(&text), nodes, &SystemOptions::default());
        let error = load(&ipv6_nodes(1)).err().unwrap().to_string();
        assert!(error.contains(advice), "{error}");
        let nodes = with_virtual_ip(ipv6_nodes(1));
        assert_eq!(load(&nodes).unwrap().services(&nodes[0])[0].start, format!("serve {value}"));
    }
}

#[test]
fn secrets_are_recognized_and_stay_out_of_fault_scripts() {
    let mut f = Fixture::new(1);
    f.options.set.insert("db_password".into(), "secret-1".into());
    let system = f
        .load(
            r#"options.db_password.default = ""
        options.license = { default = "secret-2", secret = true }
        options.token = { default = "zxid", values = ["zxid"] }
        options.url.default = "db://user:secret-4\u0040host:1/?password=secret-5&a=b"
        options.bypass.default = "no"
        client.settings = { api_key = "secret-3", token = "{{ options.token }}" }
        service = { start = "db {{ options.db_password }}", ready.run = "true", env.DB_PASSWORD = "secret-6" }
        faults.f = { inject = "db {{ options.license }}", verify = "true" }"#,
        )
        .unwrap();
    assert_eq!(system.info().secrets, [1, 2, 3, 4, 5, 6].map(|n| format!("secret-{n}")));
    let start = system.services(&f.nodes[0])[0].shell_command("start");
    assert!(!format!("{start} {:?}", system.custom_faults()).contains("secret-"));
}

#[test]
fn an_attached_system_cannot_install_or_start_anything() {
    let f = Fixture::new(1);
    for (keys, expected) in [
        (IDLE, "`unit` excludes start"),
        ("ready.run = 'true'\n[install]\npackages = ['a']", "cannot have [install]"),
    ] {
        let error = f.load(&format!("[service]\nunit = 'a'\n{keys}")).err().unwrap();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn clients_of_an_attached_system_write_only_into_the_namespace_of_the_run() {
    let mut f = Fixture::new(1);
    let load = |f: &Fixture, kind: &str, settings: &str| {
        let mut source = f.source("[service]\nunit = 'a'\nready.run = 'true'");
        let client = format!(
            "client = {{ kind = '{kind}', endpoint = '127.0.0.1:1', settings = {{ {settings} }} }}"
        );
        source.text = source.text.replace("client.run = ['true']", &client);
        load_source(&source, &f.nodes, &f.options).map(drop).map_err(|error| error.to_string())
    };
    assert_eq!(load(&f, "etcd", "prefix = 'test/{{ run_id }}/'"), Ok(()));
    for (kind, settings, advice) in [
        ("etcd", "", "into the setting `prefix`"),
        ("etcd", "prefix = 'app/'", "into the setting `prefix`"),
        ("zookeeper", "", "no key prefix"),
    ] {
        assert!(load(&f, kind, settings).unwrap_err().contains(advice), "{kind} {settings}");
    }
    f.options.allow_data_loss = true;
    assert_eq!(load(&f, "zookeeper", ""), Ok(()));
}
