//! Tests of the bundled `standby.toml`.

use std::collections::BTreeMap;

use deposed_core::{Node, System, SystemSource};

use crate::{SystemOptions, describe_source, find_system, load_source};

fn standby() -> SystemSource {
    find_system("standby").unwrap()
}

fn nodes(count: usize) -> Vec<Node> {
    let node = |i| Node::new(format!("n{i}"), [10, 0, 0, i as u8].into());
    (1..=count).map(node).collect()
}

fn options(set: &[(&str, &str)]) -> SystemOptions {
    let set = set.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    SystemOptions { set, ..SystemOptions::default() }
}

/// Renders the start command of a node.
fn start(nodes: &[Node], index: usize, set: &[(&str, &str)]) -> String {
    let system = load_source(&standby(), nodes, &options(set)).unwrap();
    system.services(&nodes[index]).iter().map(|service| service.start.clone()).collect()
}

#[test]
fn every_option_renders() {
    let summary = describe_source(&standby()).unwrap();
    for count in [1, 2, 3, 4, 5, 7] {
        let nodes = nodes(count);
        load_source(&standby(), &nodes, &options(&[])).unwrap();
        for (name, option) in &summary.options {
            for value in &option.values {
                load_source(&standby(), &nodes, &options(&[(name, value)])).unwrap();
            }
        }
    }
}

/// Five nodes are three stores, an observer and a volume; a single node has all roles.
#[test]
fn roles_are_spread() {
    let five = nodes(5);
    let role = |index| {
        let script = start(&five, index, &[]);
        let from = script.rfind("--role ").unwrap() + "--role ".len();
        script[from..].split(['\n', '\'']).next().unwrap().to_owned()
    };
    let roles = [0, 1, 2, 3, 4].map(role);
    assert_eq!(roles, ["node", "node", "node", "observer", "volume,external"]);
    assert!(start(&nodes(1), 0, &[]).contains("--role node,observer,volume,external"));
    assert!(!start(&five, 0, &[]).contains("--mistake"));
    assert!(start(&five, 0, &[("mistake", "last-token")]).contains("--mistake last-token"));
}

#[test]
fn guarantees_follow_the_options() {
    let promises = |set: &[(&str, &str)]| {
        load_source(&standby(), &nodes(5), &options(set)).unwrap().guarantees
    };
    let quorum = promises(&[]);
    assert!(quorum.mutex && quorum.fencing && quorum.durability && quorum.linearizable_reads);
    assert_eq!(quorum.lease, Some(false));
    let lease = promises(&[("failover", "lease"), ("fencing", "none")]);
    assert_eq!((lease.lease, lease.clock_error_ms), (Some(true), 250));
    assert!(lease.fencing);
    let timeout = promises(&[("failover", "timeout"), ("fencing", "none"), ("acks", "local")]);
    assert!(!timeout.fencing && !timeout.durability && !timeout.linearizable_reads);
    let set: BTreeMap<_, _> = [("external".to_owned(), "plain".to_owned())].into();
    let plain = SystemOptions { set, ..SystemOptions::default() };
    let plain = load_source(&standby(), &nodes(5), &plain).unwrap();
    assert_eq!(plain.guarantees.writes_once, Some(false));
    assert!(plain.records().is_some());
}
