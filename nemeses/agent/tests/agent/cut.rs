//! The nftables rules of a cut, as `nft` reads them back. Needs root.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use crate::node::{Namespace, Node, until};
use deposed_agent::{Backend, BlockAction, Cut, Flap, Port, Protocol, Roaming, Spec, SshExemption};

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn cut() -> Cut {
    Cut {
        backend: Backend::Nft,
        chain: "DEPOSED".into(),
        exemptions: BTreeSet::from([
            SshExemption::ToSshd { from: ip("10.0.0.9"), port: 2222 },
            SshExemption::FromSshd { from: ip("fd00::2"), port: 22 },
        ]),
        sources: BTreeSet::from([ip("10.0.0.2"), ip("fd00::2")]),
        action: BlockAction::Drop,
        ports: [].into(),
        roaming: Roaming::default(),
        ip_protocols: [].into(),
        all_traffic: true,
    }
}

const HOST_TABLE: &str =
    "table inet mine { chain input { type filter hook input priority 0; accept; }; }";

fn table(place: &Namespace) -> Vec<String> {
    let text = place.sh("nft list table inet deposed");
    text.lines().map(|line| line.trim().to_owned()).filter(|line| line.len() > 1).collect()
}

fn expected(rules: &[&str]) -> Vec<String> {
    let mut lines = vec!["table inet deposed {", "chain cut {"];
    lines.extend(rules);
    lines.extend([
        "chain input {",
        "type filter hook input priority filter - 10; policy accept;",
        "jump cut",
        "chain forward {",
        "type filter hook forward priority filter - 10; policy accept;",
        "jump cut",
    ]);
    lines.into_iter().map(str::to_owned).collect()
}

#[test]
fn nft_lists_the_expected_rules() {
    let place = Namespace::new();
    place.sh(&format!("nft '{HOST_TABLE}'"));
    let before = place.sh("nft list ruleset");
    assert!(before.contains("chain input"), "these tests need nft: {before}");
    let mut node = Node::inside(&place.enter());
    let exemptions =
        ["ip saddr 10.0.0.9 tcp dport 2222 return", "ip6 saddr fd00::2 tcp sport 22 return"];
    let refused = [
        "tcp flags & rst == rst return",
        "icmp type destination-unreachable icmp code port-unreachable return",
        "icmpv6 type destination-unreachable icmpv6 code port-unreachable return",
    ];
    let port = |protocol| Some(Port { protocol, number: 2380 });
    for (action, only_port, rules) in [
        (
            BlockAction::Drop,
            None,
            vec![
                "ip saddr 10.0.0.2 counter packets 0 bytes 0 drop",
                "ip6 saddr fd00::2 counter packets 0 bytes 0 drop",
            ],
        ),
        (
            BlockAction::Reject,
            None,
            vec![
                "ip saddr 10.0.0.2 meta l4proto tcp counter packets 0 bytes 0 reject with tcp reset",
                "ip saddr 10.0.0.2 counter packets 0 bytes 0 reject",
                "ip6 saddr fd00::2 meta l4proto tcp counter packets 0 bytes 0 reject with tcp reset",
                "ip6 saddr fd00::2 counter packets 0 bytes 0 reject",
            ],
        ),
        (
            BlockAction::Reject,
            port(Protocol::Tcp),
            vec![
                "ip saddr 10.0.0.2 tcp dport 2380 counter packets 0 bytes 0 reject with tcp reset",
                "ip saddr 10.0.0.2 tcp sport 2380 counter packets 0 bytes 0 reject with tcp reset",
                "ip6 saddr fd00::2 tcp dport 2380 counter packets 0 bytes 0 reject with tcp reset",
                "ip6 saddr fd00::2 tcp sport 2380 counter packets 0 bytes 0 reject with tcp reset",
            ],
        ),
        (
            BlockAction::Reject,
            port(Protocol::Udp),
            vec![
                "ip saddr 10.0.0.2 udp dport 2380 counter packets 0 bytes 0 reject",
                "ip saddr 10.0.0.2 udp sport 2380 counter packets 0 bytes 0 reject",
                "ip6 saddr fd00::2 udp dport 2380 counter packets 0 bytes 0 reject",
                "ip6 saddr fd00::2 udp sport 2380 counter packets 0 bytes 0 reject",
            ],
        ),
    ] {
        node.apply(Spec::Cut(Cut {
            action,
            ports: only_port.into_iter().collect(),
            roaming: Roaming::default(),
            ip_protocols: [].into(),
            all_traffic: only_port.is_none(),
            ..cut()
        }));
        let refused = if action == BlockAction::Reject { &refused[..] } else { &[] };
        assert_eq!(table(&place), expected(&[&exemptions[..], refused, &rules].concat()));
    }
    node.undo();
    assert_eq!(place.sh("nft list ruleset"), before);
}

#[test]
fn flapping_toggles_the_jumps_and_keeps_the_rules() {
    let place = Namespace::new();
    let before = place.sh("nft list ruleset");
    let mut node = Node::inside(&place.enter());
    node.apply(Spec::Flap(Flap { cut: cut(), cut_ms: 50, pass_ms: 50 }));
    let jumps = || table(&place).iter().filter(|line| *line == "jump cut").count();
    until("it is open", || jumps() == 0);
    until("it is closed", || jumps() == 2);
    until("it is open again", || jumps() == 0);
    assert!(table(&place).iter().any(|line| line.starts_with("ip saddr 10.0.0.2 counter")));
    node.undo();
    assert_eq!(place.sh("nft list ruleset"), before);
}

#[test]
fn leftovers_are_replaced() {
    let place = Namespace::new();
    place.sh("nft 'table inet deposed { chain cut { ip saddr 10.1.1.1 drop; }; chain input { jump cut; }; }'");
    assert_eq!(table(&place).len(), 5);
    let mut node = Node::inside(&place.enter());
    node.apply(Spec::Cut(Cut { exemptions: [].into(), sources: [ip("10.0.0.2")].into(), ..cut() }));
    assert_eq!(table(&place), expected(&["ip saddr 10.0.0.2 counter packets 0 bytes 0 drop"]));
    node.undo();
    assert_eq!(table(&place), [""; 0]);
}

#[test]
fn a_deleted_table_is_detected() {
    let place = Namespace::new();
    let mut node = Node::inside(&place.enter());
    node.apply(Spec::Cut(cut()));
    place.sh("nft delete table inet deposed");
    assert!(!node.try_prove().unwrap().holds);
    node.renew(Duration::from_secs(1));
    node.kill_agent();
    until("it is undone", || node.is_clean());
    assert_eq!(table(&place), [""; 0]);
}
