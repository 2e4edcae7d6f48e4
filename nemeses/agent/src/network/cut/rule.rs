//! The rules of a cut, independent of the firewall backend.

use std::net::IpAddr;

use super::{BlockAction, Cut, Mac, Port, Protocol, SshExemption};

/// A firewall rule. The first rule that matches decides; unmatched packets pass.
pub(super) struct Rule {
    /// The source address, or `None` for any.
    pub(super) source: Option<IpAddr>,
    /// Where the packet enters, or `None` for anywhere.
    pub(super) link: Option<Link>,
    pub(super) packets: Match,
    pub(super) verdict: Verdict,
}

/// The last hop of a packet.
#[derive(Clone, Copy)]
pub(super) enum Link {
    /// This node itself.
    Loopback,
    /// A neighbour's interface.
    Ethernet(Mac),
}

/// A class of packets.
#[derive(Clone, Copy)]
pub(super) enum Match {
    All,
    Protocol(Protocol),
    IpProtocol(u8),
    ToPort(Protocol, u16),
    FromPort(Protocol, u16),
    /// TCP resets.
    Resets,
    /// ICMP "port unreachable" messages.
    Unreachables,
}

#[derive(Clone, Copy)]
pub(super) enum Verdict {
    Pass,
    Drop,
    /// Reject with a TCP reset.
    Reset,
    /// Reject with "port unreachable".
    Unreachable,
}

/// Returns the rules of a cut in order: exemptions, then for each source the store's traffic and
/// the rest.
pub(super) fn rules(cut: &Cut) -> Vec<Rule> {
    let reject = cut.action == BlockAction::Reject;
    let pass = |source, packets| Rule { source, link: None, packets, verdict: Verdict::Pass };
    let mut rules = Vec::from_iter(cut.exemptions.iter().map(|exemption| match *exemption {
        SshExemption::ToSshd { from, port } => pass(Some(from), Match::ToPort(Protocol::Tcp, port)),
        SshExemption::FromSshd { from, port } => {
            pass(Some(from), Match::FromPort(Protocol::Tcp, port))
        }
    }));
    if reject {
        // When both ends reject, each must still receive the other's rejections.
        rules.extend([pass(None, Match::Resets), pass(None, Match::Unreachables)]);
    }
    let (tcp, other) = if reject {
        (Verdict::Reset, Verdict::Unreachable)
    } else {
        (Verdict::Drop, Verdict::Drop)
    };
    let mut blocked = Vec::from_iter(cut.sources.iter().map(|source| (*source, None)));
    for &address in &cut.roaming.addresses {
        if cut.sources.contains(&address) {
            let open = cut.roaming.open.iter().copied().map(Link::Ethernet).chain([Link::Loopback]);
            rules.extend(
                open.map(|link| Rule { link: Some(link), ..pass(Some(address), Match::All) }),
            );
        } else {
            blocked.extend(
                cut.roaming.blocked.iter().map(|mac| (address, Some(Link::Ethernet(*mac)))),
            );
        }
    }
    for (source, link) in blocked {
        let block = |packets, verdict| Rule { source: Some(source), link, packets, verdict };
        // Rules that only count are not repeated for every interface.
        if link.is_none() || !cut.all_traffic {
            for &Port { protocol, number } in &cut.ports {
                let verdict = if protocol == Protocol::Tcp { tcp } else { other };
                rules.push(block(Match::ToPort(protocol, number), verdict));
                rules.push(block(Match::FromPort(protocol, number), verdict));
            }
            rules.extend(cut.ip_protocols.iter().map(|n| block(Match::IpProtocol(*n), other)));
        }
        if cut.all_traffic {
            rules.extend(reject.then(|| block(Match::Protocol(Protocol::Tcp), tcp)));
            rules.push(block(Match::All, other));
        }
    }
    rules
}
