//! The rules of a cut, as iptables reads them back. Needs root.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use crate::node::{Namespace, Node, until};
use deposed_agent::{BlockAction, Cut, Roaming, ServicePort, Spec, SshExemption};

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn cut() -> Cut {
    Cut {
        chain: "DEPOSED".into(),
        exemptions: BTreeSet::from([
            SshExemption::ToSshd { from: ip("10.0.0.9"), port: 2222 },
            SshExemption::FromSshd { from: ip("fd00::2"), port: 22 },
        ]),
        sources: BTreeSet::from([ip("10.0.0.2"), ip("fd00::2")]),
        connections: [].into(),
        networks: [].into(),
        action: BlockAction::Drop,
        ports: [].into(),
        roaming: Roaming::default(),
        all_traffic: true,
    }
}

const RULES: &str = "iptables -S; ip6tables -S";
const JUMPS: [&str; 2] = ["-A INPUT -j DEPOSED", "-A FORWARD -j DEPOSED"];

/// Returns the lines that add a rule to deposed's chain or a jump into it, IPv4 first.
fn listed(place: &Namespace) -> Vec<String> {
    let text = place.sh(RULES);
    let own = text.lines().filter(|line| line.starts_with("-A") && line.contains("DEPOSED"));
    own.map(|line| line.trim_start_matches("-A DEPOSED ").to_owned()).collect()
}

#[test]
fn iptables_lists_the_expected_rules() {
    let place = Namespace::new();
    place.sh("iptables -A INPUT -j ACCEPT");
    let before = place.sh(RULES);
    assert!(before.contains("-A INPUT -j ACCEPT"), "these tests need iptables: {before}");
    let mut node = Node::inside(&place.enter());
    for (action, only_port, rules) in [
        (BlockAction::Drop, None, &["-j DROP"][..]),
        (BlockAction::Reject, None, &["-p tcp -j RESET", "-j UNREACHABLE"]),
        (
            BlockAction::Reject,
            Some(ServicePort::Tcp(2380)),
            &["-p tcp -m tcp --dport 2380 -j RESET", "-p tcp -m tcp --sport 2380 -j RESET"],
        ),
        (
            BlockAction::Reject,
            Some(ServicePort::Udp(2380)),
            &[
                "-p udp -m udp --dport 2380 -j UNREACHABLE",
                "-p udp -m udp --sport 2380 -j UNREACHABLE",
            ],
        ),
    ] {
        let ports = only_port.into_iter().collect();
        node.apply(Spec::Cut(Cut { action, ports, all_traffic: only_port.is_none(), ..cut() }));
        let mut expected = Vec::new();
        for (source, exemption, icmp, unreachable) in [
            (
                "10.0.0.2/32",
                "-s 10.0.0.9/32 -p tcp -m tcp --dport 2222",
                "-p icmp -m icmp --icmp-type 3/3",
                "REJECT --reject-with icmp-port-unreachable",
            ),
            (
                "fd00::2/128",
                "-s fd00::2/128 -p tcp -m tcp --sport 22",
                "-p ipv6-icmp -m icmp6 --icmpv6-type 1/4",
                "REJECT --reject-with icmp6-port-unreachable",
            ),
        ] {
            expected.extend(JUMPS.map(String::from));
            expected.push(format!("{exemption} -j RETURN"));
            if action == BlockAction::Reject {
                expected.push("-p tcp -m tcp --tcp-flags RST RST -j RETURN".into());
                expected.push(format!("{icmp} -j RETURN"));
            }
            for rule in rules {
                let rule = rule.replace("RESET", "REJECT --reject-with tcp-reset");
                expected.push(format!("-s {source} {}", rule.replace("UNREACHABLE", unreachable)));
            }
        }
        assert_eq!(listed(&place), expected);
        assert_eq!(place.sh("iptables -S INPUT 1").trim(), JUMPS[0], "before the host's rules");
    }
    node.undo();
    assert_eq!(place.sh(RULES), before);
}

#[test]
fn leftovers_are_replaced() {
    let place = Namespace::new();
    let before = place.sh(RULES);
    place.sh("iptables -N DEPOSED; iptables -A DEPOSED -s 10.1.1.1 -j DROP; iptables -A INPUT -j DEPOSED");
    assert_eq!(listed(&place).len(), 2);
    let mut node = Node::inside(&place.enter());
    node.apply(Spec::Cut(Cut { exemptions: [].into(), sources: [ip("10.0.0.2")].into(), ..cut() }));
    assert_eq!(listed(&place), [JUMPS[0], JUMPS[0], JUMPS[1], "-s 10.0.0.2/32 -j DROP"]);
    node.undo();
    assert_eq!(place.sh(RULES), before);
}

#[test]
fn a_deleted_chain_is_detected() {
    let place = Namespace::new();
    let mut node = Node::inside(&place.enter());
    node.apply(Spec::Cut(cut()));
    place.sh("for tool in iptables ip6tables; do $tool -F; $tool -X DEPOSED; done");
    assert!(!node.try_prove().unwrap().holds);
    node.renew(Duration::from_secs(1));
    node.kill_agent();
    until("it is undone", || node.is_clean());
    assert_eq!(listed(&place), [""; 0]);
}
