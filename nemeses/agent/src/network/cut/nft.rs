//! The nftables backend of a cut.

use std::io;
use std::net::IpAddr;

use super::rule::{Link, Match, Rule, Verdict};
use super::{Cut, Protocol, RuleSet};
use crate::sys::nftables::{Header, Hook, Statement, Transaction, has_table};
use crate::{AgentError, Result};

/// The chain that holds the rules.
pub(super) const CUT: &str = "cut";

/// The base chains that jump to it.
const HOOKS: [(&str, Hook); 2] = [("input", Hook::Input), ("forward", Hook::Forward)];

/// The offset of the TCP flags, and the RST bit.
const TCP_FLAGS: u32 = 13;
const TCP_RESET: u8 = 4;

/// Installs the rules, replacing any left by an earlier cut.
pub(super) fn apply(cut: &Cut, undo: &RuleSet) -> Result<()> {
    let on = || Transaction::on(&undo.table());
    let done = match rules(cut, on().create()).commit() {
        // A deletion waits about 10 ms for an RCU grace period, so it is done only when needed.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            rules(cut, on().remove().create()).commit()
        }
        done => done,
    };
    done.map_err(|error| AgentError::new("add nftables rules", error))
}

fn rules(cut: &Cut, table: Transaction) -> Transaction {
    let rules = super::rule::rules(cut);
    let batch = rules
        .iter()
        .flat_map(statements)
        .fold(table.chain(CUT), |all, statements| all.rule(CUT, &statements));
    HOOKS.iter().fold(batch, |all, (chain, hook)| {
        all.base_chain(chain, *hook).rule(chain, &[Statement::Jump(CUT)])
    })
}

pub(super) fn undo(undo: &RuleSet) -> Result<()> {
    commit("remove the nftables table", Transaction::on(&undo.table()).remove())
}

pub(super) fn exists(undo: &RuleSet) -> Result<bool> {
    has_table(&undo.table()).map_err(|error| AgentError::new("look for the nftables table", error))
}

pub(super) fn set_enabled(rules: &RuleSet, enabled: bool) -> Result<()> {
    let batch = HOOKS.iter().fold(Transaction::on(&rules.table()), |batch, (chain, _)| {
        if enabled { batch.rule(chain, &[Statement::Jump(CUT)]) } else { batch.flush(chain) }
    });
    commit("switch the nftables rules", batch)
}

fn commit(attempted: &str, all: Transaction) -> Result<()> {
    all.commit().map_err(|error| AgentError::new(attempted, error))
}

/// Translates a rule. An ICMP match becomes two rules, one per address family.
fn statements(rule: &Rule) -> Vec<Vec<Statement>> {
    let (v4, v6) = (libc::AF_INET as u8, libc::AF_INET6 as u8);
    let source = match rule.source {
        None => vec![],
        Some(IpAddr::V4(ip)) => {
            vec![Statement::Family(v4), Statement::Bytes(Header::Network, 12, ip.octets().to_vec())]
        }
        Some(IpAddr::V6(ip)) => {
            vec![Statement::Family(v6), Statement::Bytes(Header::Network, 8, ip.octets().to_vec())]
        }
    };
    let link = match rule.link {
        None => vec![],
        Some(Link::Loopback) => vec![Statement::Device(libc::ARPHRD_LOOPBACK)],
        Some(Link::Ethernet(mac)) => {
            vec![
                Statement::Device(libc::ARPHRD_ETHER),
                Statement::Bytes(Header::Link, 6, mac.0.to_vec()),
            ]
        }
    };
    let source = [source, link].concat();
    let icmp = |family, protocol: i32, kind_and_code: [u8; 2]| {
        let bytes = Statement::Bytes(Header::Transport, 0, kind_and_code.to_vec());
        vec![Statement::Family(family), Statement::Protocol(protocol as u8), bytes]
    };
    let port = |protocol, offset, port: u16| {
        let bytes = port.to_be_bytes().to_vec();
        vec![
            Statement::Protocol(number(protocol)),
            Statement::Bytes(Header::Transport, offset, bytes),
        ]
    };
    let packets = match rule.packets {
        Match::All => vec![vec![]],
        Match::Protocol(protocol) => vec![vec![Statement::Protocol(number(protocol))]],
        Match::IpProtocol(number) => vec![vec![Statement::Protocol(number)]],
        Match::FromPort(protocol, from) => vec![port(protocol, 0, from)],
        Match::ToPort(protocol, to) => vec![port(protocol, 2, to)],
        Match::Resets => vec![vec![
            Statement::Protocol(number(Protocol::Tcp)),
            Statement::Bits(Header::Transport, TCP_FLAGS, TCP_RESET),
        ]],
        Match::Unreachables => {
            vec![icmp(v4, libc::IPPROTO_ICMP, [3, 3]), icmp(v6, libc::IPPROTO_ICMPV6, [1, 4])]
        }
    };
    let verdict = match rule.verdict {
        Verdict::Pass => vec![Statement::Return],
        Verdict::Drop => vec![Statement::Count, Statement::Drop],
        Verdict::Reset => vec![Statement::Count, Statement::Reset],
        Verdict::Unreachable => vec![Statement::Count, Statement::Unreachable],
    };
    packets.into_iter().map(|packets| [source.clone(), packets, verdict.clone()].concat()).collect()
}

const fn number(protocol: Protocol) -> u8 {
    match protocol {
        Protocol::Tcp => libc::IPPROTO_TCP as u8,
        Protocol::Udp => libc::IPPROTO_UDP as u8,
    }
}
