//! Tests of the precedence and validation of flags, `cluster.toml` and the SSH configuration.

use std::path::PathBuf;

use clap::Parser;

use super::*;

#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    cluster: ClusterArgs,
}

struct Home(tempfile::TempDir);

impl Home {
    fn new(files: &[(&str, &str)]) -> Self {
        let home = Self(tempfile::tempdir().unwrap());
        for (name, text) in files {
            let path = home.path(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        home
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn resolve(&self, line: &str) -> Result<Inventory, InventoryError> {
        let line = line.replace('%', self.0.path().to_str().unwrap());
        let cli = Cli::try_parse_from(format!("deposed {line}").split(' ')).unwrap();
        cli.cluster.inventory(&self.environment())
    }

    /// Writes a `cluster.toml` with these top-level settings and nodes at these addresses.
    fn cluster(&self, settings: &str, addresses: &[&str]) -> ClusterArgs {
        let nodes = Vec::from_iter(
            addresses.iter().map(|address| format!("[[nodes]]\naddr = '{address}'")),
        );
        let path = self.path("cluster.toml");
        std::fs::write(&path, format!("{settings}\n{}", nodes.join("\n"))).unwrap();
        ClusterArgs { cluster: Some(path), ..ClusterArgs::default() }
    }

    fn environment(&self) -> ControllerEnv {
        ControllerEnv {
            home: self.0.path().to_owned(),
            ssh_config: Some(self.path(".ssh/config")),
            agent: Some(self.path("agent")),
            env: Box::new(|name| (name == "SECRET").then(|| "hunter2".to_owned())),
        }
    }
}

#[test]
fn addresses_alone_define_a_cluster() {
    let cluster =
        "nodes = [{ addr = '127.0.0.1' }, { name = 'n2', addr = '::1', user = 'ada', port = 23 }]";
    let home = Home::new(&[(".ssh/id_rsa", ""), ("key", ""), ("c.toml", cluster)]);
    let line = "--cluster %/c.toml --key %/key";
    let nodes = home.resolve(line).unwrap().nodes;
    assert_eq!(nodes[0].ssh.to_string(), "root@127.0.0.1:22");
    assert_eq!(nodes[1].ssh.to_string(), "ada@[::1]:23");
    assert_eq!(nodes[0].ssh.keys, [home.path("key")]);
    assert_eq!(nodes[0].ssh.fallback_keys, [home.path(".ssh/id_rsa")]);
    assert_eq!(nodes[0].ssh.known_hosts[0], home.path(".ssh/known_hosts"));
    assert_eq!(nodes[0].ssh.agent, Some(home.path("agent")));
}

#[test]
fn node_overrides_file_and_file_overrides_openssh() {
    let home = Home::new(&[
        (
            "lab/cluster.toml",
            "user = \"file\"\nkey = \"keys/all\"\n[[nodes]]\nname = \"n1\"\naddr = \"alias\"\n\
             [[nodes]]\nname = \"n2\"\naddr = \"127.0.0.2\"\nuser = \"own\"\nkey = \"~/mine\"\n",
        ),
        ("lab/keys/all", ""),
        ("mine", ""),
        (".ssh/config", "Host alias\nHostName 127.0.0.1\nUser openssh\nPort 2201\n"),
    ]);
    let nodes = home.resolve("--cluster %/lab/cluster.toml").unwrap().nodes;
    assert_eq!(nodes[0].ssh.to_string(), "file@127.0.0.1:2201");
    assert_eq!((&*nodes[0].ssh.user, &*nodes[1].ssh.user), ("file", "own"));
    assert_eq!(nodes[0].ssh.keys, [home.path("lab/keys/all")]);
    assert_eq!(nodes[1].ssh.keys, [home.path("mine")]);

    let nodes_with_flag = home.resolve("--cluster %/lab/cluster.toml --key %/lab/keys/all");
    assert_eq!(nodes_with_flag.unwrap().nodes[1].ssh.keys, [home.path("lab/keys/all")]);
}

#[test]
fn a_spare_address_must_not_belong_to_a_node() {
    let home = Home::new(&[]);
    let resolve =
        |settings| home.cluster(settings, &["10.0.0.1", "10.0.0.2"]).inventory(&home.environment());
    assert_eq!(resolve("").unwrap().nodes[0].node.spare_addr, None);
    let node = resolve("spare_addr = '10.0.0.9'\ninterface = 'ens3'").unwrap().nodes.remove(1).node;
    assert_eq!(
        (node.spare_addr, node.interface),
        (Some([10, 0, 0, 9].into()), Some("ens3".into()))
    );
    let error = resolve("spare_addr = '10.0.0.2'").unwrap_err().to_string();
    assert!(error.contains("`spare_addr` must be unused"), "{error}");
}

#[test]
fn the_openssh_configuration_can_be_replaced_or_ignored() {
    let home = Home::new(&[(".ssh/config", "Port 2201\n"), ("other", "Port 2202\n")]);
    for (settings, port) in
        [("", 2201), ("ssh_config = 'other'", 2202), ("ssh_config = 'none'", 22)]
    {
        let inventory = home.cluster(settings, &["127.0.0.1"]).inventory(&home.environment());
        assert_eq!(inventory.unwrap().nodes[0].ssh.port, port, "{settings}");
    }
}

#[test]
fn host_names_are_looked_up() {
    let home = Home::new(&[]);
    let node =
        home.cluster("", &["localhost"]).inventory(&home.environment()).unwrap().nodes.remove(0);
    assert!(node.node.addr.is_loopback());
    assert_eq!(node.ssh.host, "localhost");
}

#[test]
fn all_errors_are_reported_together() {
    let home = Home::new(&[
        (
            "cluster.toml",
            "key = \"missing\"\n[[nodes]]\nname = \"n1\"\naddr = \"127.0.0.1\"\n\
             [[nodes]]\nname = \"n1\"\naddr = \"127.0.0.2\"\n[[nodes]]\nname = \"n3\"\naddr = \"127.0.0.1\"\n\
             port = 0\n[[nodes]]\nname = \"n/4\"\naddr = \"127.0.0.4\"\npassword = \"env:UNSET\"\n\
             [[nodes]]\nname = \"n5\"\naddr = \"no.such.invalid\"\n[[nodes]]\nname = \"jump\"\n",
        ),
        (
            ".ssh/config",
            "Host jump\nHostName 127.0.0.9\nProxyJump gate\nHost gate\nProxyJump jump\n",
        ),
    ]);
    let error = home.resolve("--cluster %/cluster.toml").unwrap_err().to_string();
    for part in [
        "missing cannot be read",
        "duplicate node name `n1`",
        "n3 has the address of n1, 127.0.0.1",
        "port 0 is invalid",
        "`n/4` cannot name a node",
        "the environment variable UNSET is not set",
        "`no.such.invalid` cannot be resolved",
        "the bastions form a loop",
    ] {
        assert!(error.contains(part), "{part}: {error}");
    }
    let error = home.resolve("--cluster %/none").unwrap_err().to_string();
    assert!(error.contains("cannot be read"), "{error}");
}

#[test]
fn proxies_and_separate_addresses_are_resolved() {
    let cluster = r#"password = "env:SECRET"
        nodes = [
            { name = "n1", addr = "10.0.0.1", ssh_addr = "db1", client_addr = "192.0.2.1" },
            { name = "n2", addr = "10.0.0.2", user = "ada", proxy_jump = "a:23,bob@b" },
            { name = "n3", addr = "10.0.0.3" },
        ]"#;
    let config = "Match originalhost db*\nHostName %h.internal\nProxyJump gate\n\
        Host gate\nUser ops\nPort 2222\nHost 10.*\nProxyCommand sh -c \"nc %h %p\" 100%%\n";
    let home = Home::new(&[("cluster.toml", cluster), (".ssh/config", config)]);
    let nodes = home.resolve("--cluster %/cluster.toml").unwrap().nodes;
    assert_eq!(nodes[0].ssh.to_string(), "root@db1.internal:22 via ops@gate:2222");
    assert_eq!(nodes[0].ssh.password, Some(Secret::new("hunter2")));
    assert!(!format!("{nodes:?}").contains("hunter2"));
    assert_eq!(nodes[0].node.addr.to_string(), "10.0.0.1");
    assert_eq!(nodes[0].node.client_addr().to_string(), "192.0.2.1");
    assert!(matches!(&nodes[0].ssh.proxy, Some(Proxy::Jump(gate)) if gate.password.is_none()));
    assert_eq!(nodes[1].ssh.to_string(), "ada@10.0.0.2:22 via bob@b:22 via ada@a:23");
    assert_eq!(nodes[2].ssh.proxy, Some(Proxy::Command("sh -c \"nc 10.0.0.3 22\" 100%".into())));
}
