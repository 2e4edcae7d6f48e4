//! Reading the counters of deposed's firewall rules.

use std::collections::BTreeMap;
use std::net::IpAddr;

use deposed_agent::network::{ListRules, chain_name};
use deposed_core::Remote;

use crate::Result;

/// Returns an entry for each address that an injection blocks, with the number of packets blocked on the
/// store's ports and in its protocols. The result is empty if the rules are absent.
pub(super) async fn blocked_packets(
    remote: &dyn Remote,
    injection: &str,
    includes_ipv6: bool,
) -> Result<BTreeMap<IpAddr, u64>> {
    let rules = remote.ask(ListRules { chain: chain_name(injection), includes_ipv6 }).await?;
    Ok(parse_counters(&rules))
}

fn parse_counters(rules: &str) -> BTreeMap<IpAddr, u64> {
    let mut counters = BTreeMap::new();
    for rule in rules
        .to_lowercase()
        .lines()
        .filter(|rule| [" drop", " reject"].iter().any(|verdict| rule.contains(verdict)))
    {
        let after = |names: &[&str]| {
            rule.split_whitespace().skip_while(|word| !names.contains(word)).nth(1)
        };
        let Some(source) =
            after(&["-s", "-d"]).and_then(|network| network.split('/').next()?.parse().ok())
        else {
            continue;
        };
        // A rule for all of TCP only chooses the way to reject.
        let protocol = after(&["-p"]).filter(|p| !["tcp", "6"].contains(p));
        let port = after(&["--dport", "--sport"]);
        let packets = port.or(protocol).and(after(&["-c"]));
        *counters.entry(source).or_default() += packets.and_then(|n| n.parse().ok()).unwrap_or(0);
    }
    counters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_blocked_packets_of_the_store_are_counted() {
        let counters = parse_counters(
            "-A DEPOSED-cut-1 -s 10.0.0.2/32 -p tcp -m tcp --dport 22 -c 9 9 -j RETURN\n\
             -A DEPOSED-cut-1 -s 10.0.0.2/32 -p tcp -m tcp --dport 2380 -c 5 420 -j DROP\n\
             -A DEPOSED-cut-1 -s fd00::2/128 -c 7 1 -j REJECT --reject-with icmp6-port-unreachable\n\
             -A DEPOSED-cut-1 -s 10.0.0.3/32 -p tcp -m tcp --sport 2380 -c 11 4 -j DROP\n\
             -A DEPOSED-cut-1 -s 10.0.0.2/32 -p vrrp -c 2 80 -j DROP\n\
             -A DEPOSED-cut-1 -s 10.0.0.2/32 -p tcp -c 50 80 -j REJECT --reject-with tcp-reset\n\
             -A DEPOSED-cut-1 -s 10.0.0.3/32 -p 112 -c 3 4 -j DROP\n\
             -A DEPOSED-cut-1 -s 10.0.0.3/32 -c 100 4 -j DROP",
        );
        let expected = [("10.0.0.2", 7), ("10.0.0.3", 14), ("fd00::2", 0)];
        assert_eq!(counters, expected.map(|(ip, n)| (ip.parse().unwrap(), n)).into());
    }
}
