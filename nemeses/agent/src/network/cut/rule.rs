//! The rules of a cut, independent of the firewall backend.

use std::net::IpAddr;

use super::{BlockAction, Cut, Port, Protocol, SshExemption};

/// A firewall rule. The first rule that matches decides; unmatched packets pass.
pub(super) struct Rule {
    /// The source address, or `None` for any.
    pub(super) source: Option<IpAddr>,
    pub(super) packets: Match,
    pub(super) verdict: Verdict,
}

/// A class of packets.
#[derive(Clone, Copy)]
pub(super) enum Match {
    All,
    Protocol(Protocol),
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

/// Returns the rules of a cut in order: exemptions, then for each source its ports and the rest.
pub(super) fn rules(cut: &Cut) -> Vec<Rule> {
    let reject = cut.action == BlockAction::Reject;
    let pass = |source, packets| Rule { source, packets, verdict: Verdict::Pass };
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
    for source in &cut.sources {
        let block = |packets, verdict| Rule { source: Some(*source), packets, verdict };
        for &Port { protocol, number } in &cut.ports {
            let verdict = if protocol == Protocol::Tcp { tcp } else { other };
            rules.push(block(Match::ToPort(protocol, number), verdict));
            rules.push(block(Match::FromPort(protocol, number), verdict));
        }
        if cut.all_traffic {
            rules.extend(reject.then(|| block(Match::Protocol(Protocol::Tcp), tcp)));
            rules.push(block(Match::All, other));
        }
    }
    rules
}
