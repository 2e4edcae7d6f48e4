//! Network faults: which traffic they affect, and what proves or disproves them.

use deposed_core::Evidence;

use crate::namespaces::Namespaces;
use crate::store::{PID, Store, cluster, until_clean};
use crate::{Fault, assert_fails, lease, until};

const RULES: &str = "iptables -S; ip6tables -S";
const HOST_RULES: &str =
    "iptables -A INPUT -j ACCEPT; iptables -N MINE; iptables -A FORWARD -j MINE
    ip6tables -A INPUT -j ACCEPT";

/// Connects over TCP, and asserts that the outcome is `open`, `refused` or `timeout`.
#[track_caller]
fn assert_connection(net: &Namespaces, from: usize, to: usize, port: u16, expected: &str) {
    let limit = if expected == "timeout" { 1 } else { 10 };
    let outcome = net.node(from).sh(&format!(
        "timeout {limit} bash -c ': </dev/tcp/10.99.0.{to}/{port}'
        case $? in 0) echo open;; 124) echo timeout;; *) echo refused;; esac"
    ));
    assert_eq!(outcome, expected, "from n{from} to n{to}:{port}");
}

/// Returns the number of datagrams that each node has accepted on port 777.
fn arrived(net: &Namespaces) -> Vec<String> {
    net.on_all(r"iptables -vS INPUT | sed -n 's/.*777 -c \([0-9]*\) .*/\1/p'")
}

/// Waits until packets of the store were dropped on every `(receiver, sender)` link. The first link
/// already proves a partition.
async fn until_dropped(partition: &mut Fault, links: [(&str, &str); 2]) -> Evidence {
    let on_all_links = |evidence: &Evidence| {
        links.iter().all(|&(to, from)| evidence.figures[to]["dropped"][from].as_u64() > Some(0))
    };
    partition.until_proven().await;
    let result = partition.verify_until(|result| result.as_ref().ok().is_none_or(on_all_links));
    let evidence = result.await.unwrap();
    assert!(on_all_links(&evidence), "{}", evidence.figures);
    evidence
}

#[tokio::test]
async fn a_partition_cuts_both_families_and_preserves_the_hosts_rules() {
    let (net, cx) = cluster(3).await;
    net.on_all(HOST_RULES);
    let before = net.on_all(RULES);
    let mut partition = Fault::ready("partition:n1", &cx).await;
    // Addresses that appear during the run are cut too.
    for node in [1, 2] {
        net.node(node).sh(&format!("ip addr add 10.98.0.{node}/24 dev eth0"));
    }
    partition.inject().await.unwrap();
    let cut =
        [(1, "10.99.0.2"), (1, "fd99::3"), (2, "fd99::1"), (3, "10.99.0.1"), (1, "10.98.0.2")];
    let intact = [(2, "10.99.0.3"), (3, "fd99::2")];
    until("the other links work", || net.pingable(&intact) == intact).await;
    assert_eq!(net.pingable(&cut), []);
    let figures = until_dropped(&mut partition, [("n2", "n1"), ("n3", "n1")]).await.figures;
    assert!(figures["n1"]["isolated"] == true && figures["n2"]["isolated"].is_null(), "{figures}");
    net.node(1).sh(&format!("iptables -F DEPOSED-{0}; ip6tables -F DEPOSED-{0}", partition.name));
    assert_fails(partition.verify().await, "n1 ");
    partition.heal().await.unwrap();
    until("all links work", || net.pingable(&cut) == cut).await;
    assert_eq!(net.on_all(RULES), before);
}

#[tokio::test]
async fn a_cut_follows_addresses_that_move_across_it() {
    let (net, cx) = cluster(4).await;
    let address = |node: usize, verb: &str, host: u8| {
        net.node(node).sh(&format!("ip addr {verb} 10.99.0.{host}/24 dev eth0"))
    };
    address(1, "add", 100);
    address(2, "add", 200);
    let mut partition = Fault::proven("partition:n1", &cx).await;
    for (host, from, to) in [(100, 1, 2), (200, 2, 1)] {
        address(from, "del", host);
        address(to, "add", host);
    }
    let reachable = [2, 3, 4].map(|node| (node, "10.99.0.100"));
    until("the address is reachable", || net.pingable(&reachable) == reachable).await;
    // Replies would be dropped in any case, so count what arrives.
    net.on_all("iptables -A INPUT -p udp --dport 777 -j ACCEPT");
    for (node, source) in [(1, 200), (2, 100)] {
        net.node(node).sh(&format!(
            r#"perl -MIO::Socket::INET -e 'IO::Socket::INET->new(Proto => "udp",
                LocalAddr => "10.99.0.{source}", PeerAddr => "10.99.0.$_:777")->send("x") for 3, 4'"#
        ));
    }
    until("datagrams arrive", || arrived(&net)[2..].iter().all(|count| count != "0")).await;
    assert_eq!(arrived(&net)[2..], ["1", "1"]);
    partition.verify().await.unwrap();
    partition.heal().await.unwrap();
}

#[tokio::test]
async fn the_stores_own_ip_protocol_proves_a_partition() {
    let net = Namespaces::new(2);
    net.on_all("touch /run/vrrp");
    let cx = Store::new(0).deploy(&net).await;
    let mut partition = Fault::injected("partition:n1", &cx).await;
    until_dropped(&mut partition, [("n1", "n2"), ("n2", "n1")]).await;
}

#[tokio::test]
async fn traffic_other_than_the_stores_proves_nothing() {
    let net = Namespaces::new(2);
    let cx = Store::new(0).deploy(&net).await;
    let mut partition = Fault::injected("partition:n1", &cx).await;
    assert_connection(&net, 1, 2, 9999, "timeout");
    assert_fails(partition.verify().await, "no packet of the store was blocked");
    partition.heal().await.unwrap();
    assert_fails(Fault::injected("packets:delay=5ms", &cx).await.verify().await, "no connection");
    assert_fails(
        Fault::prepare("partition@tcp/7001", &cx, &lease(15)).await,
        "its ports are tcp/7000",
    );
}

#[tokio::test]
async fn store_traffic_that_crosses_through_nat_disproves_a_partition() {
    let net = Namespaces::new(2);
    // Only the connections that n1 opens are translated, so other store packets are still dropped.
    net.node(1).sh("ip route add 10.97.0.2 via 10.99.0.2
        iptables -t nat -A OUTPUT -p tcp --dport 7000 -j DNAT --to-destination 10.97.0.2
        iptables -t nat -A POSTROUTING -p tcp --dport 7000 -j SNAT --to-source 10.97.0.1");
    net.node(2).sh("ip route add 10.97.0.1 via 10.99.0.1
        iptables -t nat -A PREROUTING -d 10.97.0.2 -j DNAT --to-destination 10.99.0.2");
    let cx = Store::new(2).deploy(&net).await;
    let mut partition = Fault::injected("partition:n1", &cx).await;
    // A snapshot can fall between two of the store's short connections.
    partition.until_disproven("n2 still receives the store's traffic from n1").await;
}

#[tokio::test]
async fn a_one_way_partition_passes_the_other_direction() {
    let (net, cx) = cluster(2).await;
    net.on_all("iptables -A INPUT -p udp --dport 777 -j ACCEPT");
    let partition = Fault::proven("partition:one-way", &cx).await;
    for from in [1, 2] {
        net.node(from).sh(&format!("bash -c 'echo >/dev/udp/10.99.0.{}/777'", 3 - from));
    }
    let expected =
        if partition.choice.parameters["cut"] == "n1 -x-> n2" { ["1", "0"] } else { ["0", "1"] };
    until("a datagram arrives", || arrived(&net) != ["0", "0"]).await;
    assert_eq!(arrived(&net), expected);
}

#[tokio::test]
async fn ssh_survives_when_the_controller_runs_on_an_isolated_node() {
    let (net, cx) = cluster(2).await;
    net.node(1).set_ssh("10.99.0.2 50000 10.99.0.1 22");
    net.node(2).set_ssh("10.99.0.2 50001 10.99.0.2 22");
    let _partition = Fault::proven("partition:halves", &cx).await;
    // No sshd listens, so a refusal shows a round trip.
    assert_connection(&net, 2, 1, 22, "refused");
    assert_connection(&net, 1, 2, 22, "timeout");
}

#[tokio::test]
async fn reject_and_single_ports_behave_as_described() {
    let (net, cx) = cluster(2).await;
    for (spec, store_port) in [
        ("reject:n1", "refused"),
        ("partition:n1@tcp/7000", "timeout"),
        ("partition:n1@main", "timeout"),
    ] {
        let mut fault = Fault::proven(spec, &cx).await;
        assert_connection(&net, 1, 2, 7000, store_port);
        assert_connection(&net, 2, 1, 7001, "refused");
        fault.heal().await.unwrap();
        assert_connection(&net, 1, 2, 7000, "open");
    }
    until_clean(&net).await;
}

#[tokio::test]
async fn delayed_packets_arrive_in_order_when_the_fault_is_healed() {
    let (net, cx) = cluster(3).await;
    let mut delay = Fault::proven("delay:n1/n2", &cx).await;
    let intact = [(1, "10.99.0.3")];
    until("the other link works", || net.pingable(&intact) == intact).await;
    assert_eq!(net.pingable(&[(2, "10.99.0.1"), (1, "fd99::2")]), []);
    // Nothing sends a datagram again, and its sender is gone by the time that it arrives.
    let receive = "my $s = IO::Socket::INET->new(Proto => q(udp), LocalPort => 7005); $| = 1; \
        print q(up); for (1..5) { $s->recv(my $data, 9); print $data }";
    let script = format!("timeout 60 perl -MIO::Socket::INET -e '{receive}' >/run/got 2>&1 &");
    net.node(1).sh(&script);
    let received = || net.node(1).sh("cat /run/got");
    until("the receiver is up", || received() == "up").await;
    net.node(2).sh("bash -c 'for n in 1 2 3 4 5; do printf $n >/dev/udp/10.99.0.1/7005; done'");
    delay.verify().await.unwrap();
    assert_eq!(received(), "up");
    let healed = delay.heal().await.unwrap().summary;
    assert!(healed.contains("packets delivered") && !healed.starts_with('0'), "{healed}");
    until("all have arrived", || received() == "up12345").await;
    until_clean(&net).await;
}

#[tokio::test]
async fn unsuitable_nodes_are_refused() {
    let (net, cx) = cluster(2).await;
    for (change, expected) in [
        ("mount --bind /dev/null $(readlink -f /usr/sbin/iptables)", "n2: iptables does not work"),
        ("ip addr add 10.99.0.1/24 dev lo", "10.99.0.1 does not identify n1"),
    ] {
        net.node(2).sh(change);
        assert_fails(Fault::prepare("partition", &cx, &lease(15)).await, expected);
    }
}

#[tokio::test]
async fn a_delay_affects_only_its_link_and_its_removal_is_detected() {
    let (net, cx) = cluster(3).await;
    let min_rtt = |to: usize| -> f64 {
        net.node(1)
            .sh(&format!(
                r"ping -Unq -c 5 -i 0.05 10.99.0.{to} | sed -n 's|^rtt.*= \([0-9.]*\)/.*|\1|p'"
            ))
            .parse()
            .unwrap()
    };
    let mut packets = Fault::proven("packets:delay=200ms:n1/n2", &cx).await;
    assert!(min_rtt(2) >= 199.0 && min_rtt(3) < 199.0);
    net.on_all(&format!("iptables -t mangle -F DEPOSED-{}", packets.name));
    packets.until_disproven("a ping took only").await;
    packets.heal().await.unwrap();
    until_clean(&net).await;
}

#[tokio::test]
async fn faults_on_the_same_links_are_active_together_and_healed_one_by_one() {
    let (net, cx) = cluster(3).await;
    let shared = lease(300);
    let mut faults = Vec::new();
    for spec in
        ["packets:delay=100ms:n1", "packets:delay=150ms:n1/n2", "partition:n3", "reject:n1/n3"]
    {
        let mut fault = Fault::prepare(spec, &cx, &shared).await.unwrap();
        fault.inject().await.unwrap();
        fault.until_proven().await;
        faults.push(fault);
    }
    let least_ms = || -> f64 {
        let script = r"ping -Unq -c 3 -i 0.3 10.99.0.2 | sed -n 's|^rtt.*= \([0-9.]*\)/.*|\1|p'";
        net.node(1).sh(script).parse().unwrap()
    };
    assert!(least_ms() >= 499.0);
    faults[1].heal().await.unwrap();
    assert!(least_ms() >= 199.0);
    faults[0].until_proven().await;
    faults[2].heal().await.unwrap();
    assert_connection(&net, 2, 3, 7000, "open");
    assert_connection(&net, 1, 3, 7000, "refused");
    faults[3].heal().await.unwrap();
    faults[0].heal().await.unwrap();
    until_clean(&net).await;
}

#[tokio::test]
async fn a_storm_restarts_the_store_and_ends_without_the_controller() {
    let net = Namespaces::new(3);
    let mut store = Store::new(3);
    store.info.failover_time = Some(std::time::Duration::from_millis(400));
    let cx = store.deploy(&net).await;
    let pids = net.on_all(PID);
    let mut storm = Fault::prepare("storm", &cx, &lease(10)).await.unwrap();
    storm.inject().await.unwrap();
    let has_done_all = |evidence: &Evidence| {
        let on_some_node = |figure| {
            cx.node_names().iter().any(|node| evidence.figures[node][figure].as_u64() > Some(0))
        };
        ["dropped", "held", "late", "restarts"].into_iter().all(on_some_node)
    };
    let evidence =
        storm.verify_until(|result| result.as_ref().is_ok_and(has_done_all)).await.unwrap();
    assert!(has_done_all(&evidence), "{}", evidence.summary);
    // The test store's leader never changes.
    assert!(evidence.summary.contains("; 0 elections"), "{}", evidence.summary);
    drop(storm);
    until_clean(&net).await;
    assert_ne!(net.on_all(PID), pids);
}
