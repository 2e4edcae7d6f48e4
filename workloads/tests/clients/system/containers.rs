//! Descriptions with `[containers]`.

use deposed_core::{Node, System, SystemSource};
use deposed_workloads::{DescribedSystem, SystemOptions, load_source};

const STORE: &str = "schema = 2\nname = 's'\nsupports = ['read']\noptions.password.default = 'hunter2'\n\
    [containers]\norchestrator = 'kubernetes'\nnamespace = 'db'\nselector = 'app=db'\nmembers = 2\n\
    up = 'up'\ndown = 'down'\nservice = 'primary'\n\
    [service]\nports.client = 7000\nready.run = 'ping {{ node.addr }}'\n\
    [client]\nrun = ['client']\n";

fn load(text: &str, cluster: &str) -> Result<DescribedSystem, String> {
    let source = SystemSource { label: "s.toml".into(), text: text.into(), dir: None };
    let options = SystemOptions { cluster: cluster.into(), ..SystemOptions::default() };
    let host = Node::new("host", [192, 0, 2, 1].into());
    load_source(&source, &[host], &options).map_err(|error| error.to_string())
}

#[test]
fn members_have_loopback_addresses_that_depend_on_the_cluster() {
    let system = load(STORE, "a").unwrap();
    let [one, two] = &system.nodes()[..] else { panic!("{:?}", system.nodes()) };
    assert_eq!([&*one.name, &*two.name], ["m1", "m2"]);
    assert!(one.addr.is_loopback() && one.addr != two.addr && one.addr != one.client_addr());
    assert_ne!(one.addr, load(STORE, "b").unwrap().nodes()[0].addr);
    assert_ne!(system.services(one)[0].log_dir, system.services(two)[0].log_dir);
    assert_eq!(system.configuration(two).commands[0].1, "ping 127.0.0.1");
    assert!(!system.info().attached);

    let bare = STORE.replace("up = 'up'\ndown = 'down'\nservice = 'primary'", "service = ''");
    let system = load(&bare, "a").unwrap();
    assert!(system.info().attached && system.nodes()[0].client_addr.is_none());
}

#[test]
fn whatever_cannot_work_in_containers_is_refused() {
    for (from, to, expected) in [
        ("node.addr", "nodes[0].addr", "use their host names in a command (on m2)"),
        ("node.addr", "node.client_addr", "work only in [client]"),
        ("'up'", "'up {{ peers(1) }}'", "containers.up: with [containers], the addresses"),
        ("'up'", "'up {{ node.name }}'", "containers.up: unknown variable `node`"),
        ("down = 'down'", "", "`up` and `down` require each other"),
        ("namespace", "project", "needs `namespace` for Kubernetes"),
        ("'db'", "'--all'", "containers.namespace: `--all`"),
        ("'app=db'", "''", "needs `selector`"),
        ("'app=db'", "'{{ \"\" }}'", "containers.selector: needs labels"),
        ("'kubernetes'", "'docker'", "`service` are for Kubernetes only"),
        ("members = 2", "members = 0", "s.toml:9:11: containers.members"),
        ("members = 2", "members = ['a', 'a']", "a name of its own"),
        ("members = 2", "members = ['../a']", "`../a`"),
        ("ports.client = 7000", "", "needs `ports`"),
        ("[service]", "[service]\nstart = 'serve'", "service: remove `start`"),
        ("[service]", "[install]\nrun = ['make']\n[service]", "excludes `install.run`"),
        ("run = ['client']", "kind = 's3'\nendpoint = '{{ node.addr }}:80'", "add its port 80"),
        (
            "[client]",
            "[client]\nsettings.nodes = 'm1={{ node.addr }}:7000,m2={{ node.addr }}:81'",
            "client.settings.nodes: add its port 81",
        ),
        ("run = ['client']", "kind = 'mongodb'", "cannot reach those of containers"),
        (
            "[client]",
            "[recover]\nrun = 'fix {{ options.password }}'\n[client]",
            "the secret `password`",
        ),
    ] {
        let error = load(&STORE.replace(from, to), "").err().unwrap_or_default();
        assert!(error.contains(expected), "{to}: {error}");
    }
}

#[cfg(feature = "postgres")]
#[test]
fn any_write_may_strand_a_lock_unless_the_client_is_known_to_send_it_alone() {
    let sql = "kind = 'postgres'\nsettings.database = 'd'\nsettings.user = 'u'";
    for (client, expected) in [
        ("run = ['client']".to_owned(), true),
        ("run = ['client']\nsettings.short_locks = 'true'".to_owned(), false),
        (sql.to_owned(), false),
        (format!("{sql}\nsettings.short_locks = 'false'"), true),
        (format!("{sql}\nsettings.begin = 'BEGIN'"), true),
    ] {
        let system = load(&STORE.replace("run = ['client']", &client), "").unwrap();
        assert_eq!(system.info().writes_may_strand_locks, expected, "{client}");
    }
}

#[cfg(feature = "redis")]
#[tokio::test]
async fn clients_go_to_the_service_and_status_queries_to_the_member() {
    let text = STORE.replace("run = ['client']", "kind = 'redis'").replace("7000", "1");
    let system = load(&text, "").unwrap();
    let member = &system.nodes()[1];
    let of_client = system.clients().connect(member, 0).await.err().unwrap().to_string();
    assert!(of_client.contains(&format!("{}:1", member.client_addr())), "{of_client}");
    let of_status = system.check_ready(member).await.unwrap_err().to_string();
    assert!(of_status.contains(&format!("{}:1", member.addr)), "{of_status}");
}
