//! Link impairments through a netfilter queue, measured with ping and TCP. Needs root.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::node::{Namespace, Node, until};
use deposed_agent::{LinkEffect, LinkFault, Roaming, Shape, Spec};

const HERE: [&str; 2] = ["10.98.0.1", "fd98::1"];
const PEER: [&str; 2] = ["10.98.0.2", "fd98::2"];

/// Two network namespaces joined by a veth pair. Faults apply to packets arriving `here`.
struct Link {
    here: Namespace,
    there: Namespace,
}

/// The statistics of a ping.
#[derive(Debug)]
struct Ping {
    sent: u32,
    answered: u32,
    least_ms: f64,
}

impl Link {
    fn new() -> Self {
        let here = Namespace::new();
        let there = Namespace::new();
        let link = format!("ip link add eth0 type veth peer name eth0 netns {}", there.pid);
        here.sh(&link);
        for (place, [v4, v6]) in [(&here, HERE), (&there, PEER)] {
            place.sh(&format!(
                "ip addr add {v4}/24 dev eth0; ip addr add {v6}/64 dev eth0 nodad; ip link set eth0 up"
            ));
        }
        let link = Self { here, there };
        until("the link is up", || link.ping(PEER[1], 1).answered == 1);
        link
    }

    /// Pings from `here`, so that the replies cross the degraded link.
    fn ping(&self, to: &str, count: u32) -> Ping {
        // -U includes the queueing time. A corrupted timestamp can make ping wait forever.
        let output =
            self.here.sh(&format!("timeout -s INT 12 ping -U -n -q -c {count} -i 0.01 -W 2 {to}"));
        let number = |before: &str| {
            let line = output.lines().find(|line| line.contains(before)).unwrap_or_default();
            let words: Vec<&str> = line.split([' ', '/']).collect();
            words.iter().filter_map(|word| word.parse::<f64>().ok()).collect::<Vec<_>>()
        };
        let packets = number("packets transmitted");
        let times = number("rtt min");
        Ping {
            sent: packets.first().map_or(0, |n| *n as u32),
            answered: packets.get(1).map_or(0, |n| *n as u32),
            least_ms: times.first().copied().unwrap_or(f64::INFINITY),
        }
    }

    /// Pings, and asserts that there is one reply to each request. The kernel counts them, because
    /// ping waits only two round trips for the last.
    #[track_caller]
    fn ping_without_loss(&self, to: &str, count: u32) -> Ping {
        let replies = || -> u32 {
            let counters = self.here.sh("nstat -asz IcmpInEchoReps Icmp6InEchoReplies");
            counters
                .lines()
                .filter_map(|line| line.split_whitespace().nth(1)?.parse::<u32>().ok())
                .sum()
        };
        let before = replies();
        let ping = self.ping(to, count);
        until("every request is answered", || replies() >= before + count);
        assert_eq!((ping.sent, replies() - before), (count, count), "{ping:?}");
        ping
    }

    /// Measures TCP throughput towards `here`, in MB/s.
    fn bulk(&self, megabytes: u32) -> f64 {
        let receive = "$| = 1; my $s = IO::Socket::INET->new(Listen => 1, LocalAddr => q(10.98.0.1), \
            LocalPort => 7000, ReuseAddr => 1) or die; print qq(up\\n); my $c = $s->accept; \
            my ($n, $b, $t) = (0, q(), time); while (my $k = sysread $c, $b, 1 << 20) { $n += $k } \
            print $n / 1e6 / (time - $t), qq(\\n)";
        let send = format!(
            "my $s = IO::Socket::INET->new(q(10.98.0.1:7000)) or die; my $b = q(x) x 1_000_000; \
             for (1..{megabytes}) {{ my $o = 0; while ($o < 1_000_000) {{ $o += syswrite $s, $b, 1_000_000 - $o, $o }} }}"
        );
        let modules = ["-MIO::Socket::INET", "-MTime::HiRes=time", "-e"];
        let [program, rest @ ..] = self.here.enter();
        let mut receiver = Command::new(program)
            .args(rest)
            .arg("perl")
            .args(modules)
            .arg(receive)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(receiver.stdout.take().unwrap()).lines();
        assert_eq!(lines.next().unwrap().unwrap(), "up");
        self.there.sh(&format!("perl {} '{send}'", modules.join(" ")));
        let rate = lines.next().unwrap().unwrap().parse().unwrap();
        receiver.wait().unwrap();
        rate
    }

    fn agent(&self) -> Node {
        Node::inside(&self.here.enter())
    }
}

fn bad(shape: Shape) -> Spec {
    let peers = PEER.iter().map(|peer| peer.parse().unwrap()).collect();
    Spec::Links(LinkFault {
        chain: "DEPOSED-test".into(),
        peers: [("peer".into(), peers)].into(),
        roaming: Roaming::default(),
        exemptions: [].into(),
        ports: [].into(),
        all_traffic: true,
        effect: LinkEffect::Shape { shape, seed: 11 },
        is_standing: false,
    })
}

#[test]
fn packets_are_delayed() {
    let link = Link::new();
    let mut node = link.agent();
    assert!(link.ping(PEER[0], 20).least_ms < 20.0);
    node.try_apply(bad(Shape { delay_ms: 50.0, jitter_ms: 20.0, ..Shape::default() })).unwrap();
    for peer in PEER {
        let slow = link.ping_without_loss(peer, 50);
        assert!(slow.least_ms >= 29.0, "{slow:?}");
    }
    assert!(node.prove().holds);
    until("all of them are counted", || {
        node.prove().figures["links"]["peer"]["passed"].as_u64().unwrap() >= 100
    });
    node.undo();
    assert!(link.ping(PEER[0], 20).least_ms < 20.0);
    assert!(!link.here.sh("iptables -t mangle -S; ip6tables -t mangle -S").contains("DEPOSED"));
}

#[test]
fn packets_are_lost() {
    let link = Link::new();
    let mut node = link.agent();
    node.try_apply(bad(Shape { loss_pct: 30.0, ..Shape::default() })).unwrap();
    for peer in PEER {
        let bad = link.ping(peer, 200);
        assert!((100..180).contains(&bad.answered), "{bad:?}");
    }
    assert!(node.prove().holds);
    node.undo();
    link.ping_without_loss(PEER[0], 100);
}

#[test]
fn rate_limit_caps_throughput() {
    let link = Link::new();
    let mut node = link.agent();
    node.try_apply(bad(Shape { rate_kbit: 16_000.0, ..Shape::default() })).unwrap();
    let rate = link.bulk(4);
    assert!((0.2..2.4).contains(&rate), "{rate} MB/s");
    assert!(node.prove().holds);
    node.undo();
    assert!(link.bulk(50) > 3.0);
}

#[test]
fn watchdog_restores_the_link() {
    let link = Link::new();
    let mut node = link.agent();
    node.try_apply(bad(Shape { loss_pct: 100.0, ..Shape::default() })).unwrap();
    assert_eq!(link.ping(PEER[0], 10).answered, 0);
    node.renew(Duration::from_secs(1));
    node.kill_agent();
    until("it is undone", || node.is_clean());
    link.ping_without_loss(PEER[0], 20);
}
