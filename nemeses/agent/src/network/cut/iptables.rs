//! The iptables backend of a cut, for nodes without nftables.

use std::fmt::Write as _;

use super::rule::{Link, Match, Rule, Verdict, rules};
use super::{Cut, RuleSet};
use crate::Result;
use crate::sys::tool::{Running, Tool};

/// The built-in chains that jump to the cut's chain.
const HOOKS: [&str; 2] = ["INPUT", "FORWARD"];

/// The maximum number of duplicate jumps to remove.
const JUMPS_MAX: u32 = 8;

/// Returns the table of the rules. A packet that leaves a queue skips the rest of its table, and must
/// still pass the host's filter.
const fn table(rules: &RuleSet) -> &'static str {
    if rules.queue.is_some() { "mangle" } else { "filter" }
}

/// An address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Family {
    V4,
    V6,
}

impl Family {
    const ALL: [Self; 2] = [Self::V4, Self::V6];

    const fn tool(self) -> &'static str {
        match self {
            Self::V4 => "iptables",
            Self::V6 => "ip6tables",
        }
    }

    const fn restore(self) -> &'static str {
        match self {
            Self::V4 => "iptables-restore",
            Self::V6 => "ip6tables-restore",
        }
    }

    /// Runs iptables on the table of `rules`, and returns whether it succeeded.
    fn run(self, rules: &RuleSet, args: &[&str]) -> bool {
        Tool::new(self.tool()).args(["-w", "5", "-t", table(rules)]).args(args).succeeds()
    }

    /// Returns whether the chain of `rules` exists.
    fn has(self, rules: &RuleSet) -> bool {
        self.run(rules, &["-S", &rules.chain])
    }

    /// Starts a transaction on the table of `rules`.
    fn transact(self, rules: &RuleSet, lines: &str) -> Result<Running> {
        let restore = Tool::new(self.restore()).args(["-w", "5", "--noflush"]);
        restore.input(format!("*{}\n{lines}COMMIT\n", table(rules))).start()
    }

    /// Returns whether a rule applies to this family.
    fn has_rule(self, rule: &Rule) -> bool {
        rule.source.is_none_or(|source| source.is_ipv6() == (self == Self::V6))
    }

    /// Returns the input for `iptables-restore`.
    fn lines(self, cut: &Cut, queue: Option<u16>) -> String {
        let chain = &cut.chain;
        let mut text = format!(":{chain} - [0:0]\n");
        for rule in rules(cut).iter().filter(|rule| self.has_rule(rule)) {
            let _ = writeln!(text, "-A {chain}{}", self.line(rule, queue));
        }
        for hook in HOOKS {
            let _ = writeln!(text, "-I {hook} 1 -j {chain}");
        }
        text
    }

    fn line(self, rule: &Rule, queue: Option<u16>) -> String {
        let source = rule.source.map_or(String::new(), |source| format!(" -s {source}"));
        let link = match rule.link {
            None => String::new(),
            Some(Link::Loopback) => " -i lo".into(),
            Some(Link::Ethernet(mac)) => format!(" -m mac --mac-source {mac}"),
        };
        let packets = match (rule.packets, self) {
            (Match::All, _) => String::new(),
            (Match::Protocol(protocol), _) => format!(" -p {}", protocol.as_str()),
            (Match::IpProtocol(number), _) => format!(" -p {number}"),
            (Match::ToPort(protocol, port), _) => {
                format!(" -p {} --dport {port}", protocol.as_str())
            }
            (Match::FromPort(protocol, port), _) => {
                format!(" -p {} --sport {port}", protocol.as_str())
            }
            (Match::Resets, _) => " -p tcp --tcp-flags RST RST".into(),
            (Match::Unreachables, Self::V4) => " -p icmp --icmp-type port-unreachable".into(),
            (Match::Unreachables, Self::V6) => {
                " -p ipv6-icmp --icmpv6-type port-unreachable".into()
            }
        };
        let queue = queue.map(|number| format!("NFQUEUE --queue-num {number} --queue-bypass"));
        let verdict = match rule.verdict {
            Verdict::Pass => "RETURN",
            Verdict::Drop => queue.as_deref().unwrap_or("DROP"),
            Verdict::Reset => "REJECT --reject-with tcp-reset",
            Verdict::Unreachable => "REJECT",
        };
        format!("{source}{packets}{link} -j {verdict}")
    }
}

/// Installs the rules for both families concurrently.
pub(super) fn apply(cut: &Cut, rules: &RuleSet) -> Result<()> {
    let cuts =
        |family: &Family| cut.sources.iter().any(|ip| ip.is_ipv6() == (*family == Family::V6));
    let families = Family::ALL.into_iter().filter(cuts);
    let started: Vec<_> =
        families.map(|family| family.transact(rules, &family.lines(cut, rules.queue))).collect();
    let mut done = Ok(());
    for running in started {
        done = done.and(running.and_then(Running::end).map(drop));
    }
    done
}

/// Removes the chain and the jumps into it.
pub(super) fn undo(undo: &RuleSet) {
    let chain = &undo.chain;
    let jumps = HOOKS.map(|hook| format!("-D {hook} -j {chain}\n")).concat();
    let removal = format!("{jumps}-F {chain}\n-X {chain}\n");
    let started = Family::ALL.map(|family| (family, family.transact(undo, &removal)));
    for (family, running) in started {
        if running.and_then(Running::end).is_err() {
            remove_step_by_step(family, undo);
        }
    }
}

/// Removes a chain in an unknown state, such as half-created or disabled.
fn remove_step_by_step(family: Family, undo: &RuleSet) {
    if !family.has(undo) {
        return;
    }
    let (chain, iptables) = (&*undo.chain, |args: &[&str]| family.run(undo, args));
    for hook in HOOKS {
        let mut jumps = 0;
        while jumps < JUMPS_MAX && iptables(&["-D", hook, "-j", chain]) {
            jumps += 1;
        }
    }
    iptables(&["-F", chain]);
    iptables(&["-X", chain]);
}

pub(super) fn exists(undo: &RuleSet) -> bool {
    Family::ALL.iter().any(|family| family.has(undo))
}

pub(super) fn set_enabled(undo: &RuleSet, enabled: bool) -> Result<()> {
    let action = if enabled { "-I" } else { "-D" };
    let chain = &undo.chain;
    let jumps = HOOKS.map(|hook| format!("{action} {hook} -j {chain}\n")).concat();
    for family in Family::ALL.into_iter().filter(|family| family.has(undo)) {
        family.transact(undo, &jumps)?.end()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::BlockAction;
    use super::super::tests::cut;
    use super::*;

    #[test]
    fn each_family_gets_only_its_own_addresses() {
        assert_eq!(
            Family::V4.lines(&cut(), None),
            ":DEPOSED - [0:0]\n\
             -A DEPOSED -s 10.0.0.2 -p tcp --dport 2222 -j RETURN\n\
             -A DEPOSED -s 10.0.0.2 -j DROP\n\
             -I INPUT 1 -j DEPOSED\n-I FORWARD 1 -j DEPOSED\n"
        );
        assert_eq!(
            Family::V6.lines(&Cut { action: BlockAction::Reject, ..cut() }, None),
            ":DEPOSED - [0:0]\n\
             -A DEPOSED -s fd00::2 -p tcp --sport 22 -j RETURN\n\
             -A DEPOSED -p tcp --tcp-flags RST RST -j RETURN\n\
             -A DEPOSED -p ipv6-icmp --icmpv6-type port-unreachable -j RETURN\n\
             -A DEPOSED -s fd00::2 -p tcp -j REJECT --reject-with tcp-reset\n\
             -A DEPOSED -s fd00::2 -j REJECT\n\
             -I INPUT 1 -j DEPOSED\n-I FORWARD 1 -j DEPOSED\n"
        );
    }
}
