//! A chain of deposed's own in iptables and ip6tables, which is entered before the host's rules.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::sys::tool::{Running, Tool};
use crate::{AgentError, Observation, Result};

/// The beginning of the name of every chain of deposed's.
const PREFIX: &str = "DEPOSED";
/// The longest name that iptables takes.
const NAME_MAX: usize = 28;
/// The tables that faults use, each with the built-in chains that may jump to theirs.
const TABLES: [(&str, &[&str]); 2] =
    [("filter", &["INPUT", "FORWARD", "OUTPUT"]), ("mangle", &["PREROUTING", "POSTROUTING"])];

/// The maximum number of duplicate jumps to remove.
const JUMPS_MAX: u32 = 8;

/// An address family. Each has its own tools and its own copy of a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Family {
    V4,
    V6,
}

impl Family {
    pub(super) const ALL: [Self; 2] = [Self::V4, Self::V6];

    pub(super) fn contains(self, address: &IpAddr) -> bool {
        address.is_ipv6() == (self == Self::V6)
    }

    /// Lists the rules of a chain of the table `filter` with their counters. Fails if it does not exist.
    pub(super) fn list(self, chain: &str) -> Result<String> {
        Tool::new(self.tool()).args(["-w", "5", "-t", "filter", "-vS", chain]).run()
    }

    /// Lists the chains and rules of a table. A node without this family's tools has none.
    fn list_table(self, table: &str) -> String {
        Tool::new(self.tool()).args(["-w", "5", "-t", table, "-S"]).run().unwrap_or_default()
    }

    const fn tool(self) -> &'static str {
        match self {
            Self::V4 => "iptables",
            Self::V6 => "ip6tables",
        }
    }
}

/// The place of a fault's firewall rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chain {
    table: String,
    name: String,
    /// The built-in chains that jump to this one.
    hooks: Vec<String>,
    /// The families in which it may exist. Each costs a program at every step.
    families: Vec<Family>,
}

/// Returns the name of the chain of an injection, whose own name ends in its number: `DEPOSED-partition-3`.
pub fn chain_name(injection: &str) -> String {
    let room = NAME_MAX - PREFIX.len() - 1;
    let skipped = injection.chars().count().saturating_sub(room);
    format!("{PREFIX}-{}", String::from_iter(injection.chars().skip(skipped)))
}

/// Removes deposed's chains apart from those that are `kept`. Some are in no journal, as after a reboot
/// that restored saved rules.
pub(crate) fn remove_stray_rules(kept: &[String]) -> Result<()> {
    for (table, hooks) in TABLES {
        let listings = Family::ALL.map(|family| family.list_table(table));
        let lines = listings.iter().flat_map(|listing| listing.lines());
        let names = lines.filter_map(|line| line.strip_prefix("-N "));
        let strays = names.filter(|name| !kept.iter().any(|own| own == name));
        for chain in strays.filter_map(|name| Chain::new(table, name, hooks).ok()) {
            chain.remove();
            if !chain.observe(false).holds {
                let attempted = format!("remove the chain {}", chain.name);
                return Err(AgentError::new(attempted, "iptables refuses"));
            }
        }
    }
    Ok(())
}

impl Chain {
    /// Refers to a chain. Fails unless its name is one of deposed's.
    pub(super) fn new(table: &str, name: &str, hooks: &[&str]) -> Result<Self> {
        let is_word = |text: &str| {
            !text.is_empty()
                && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        let is_own = name
            .strip_prefix(PREFIX)
            .is_some_and(|rest| rest.is_empty() || rest.strip_prefix('-').is_some_and(is_word));
        if !is_own {
            let reason = format!("the chain {name:?} does not belong to deposed");
            return Err(AgentError::new("add firewall rules", reason));
        }
        let hooks = hooks.iter().map(|&hook| hook.into()).collect();
        Ok(Self { table: table.into(), name: name.into(), hooks, families: Family::ALL.into() })
    }

    /// Limits the chain to the families of some addresses.
    pub(super) fn for_addresses<'a>(
        mut self,
        addresses: impl Iterator<Item = &'a IpAddr> + Clone,
    ) -> Self {
        self.families.retain(|family| addresses.clone().any(|address| family.contains(address)));
        self
    }

    /// Creates the chain in each family for which there are `rules`, such as `-s 10.0.0.2 -j DROP`.
    /// Rules that an earlier fault left in it are replaced.
    pub(super) fn install(&self, rules: impl Fn(Family) -> Vec<String>) -> Result<()> {
        let mut started = Vec::new();
        for &family in &self.families {
            let rules = rules(family);
            if rules.is_empty() {
                continue;
            }
            let mut lines = format!(":{} - [0:0]\n", self.name);
            lines.extend(rules.iter().map(|rule| format!("-A {} {rule}\n", self.name)));
            started.push(self.transact(family, &(lines + &self.jumps("-I"))));
        }
        // Both must have ended before an error leads to the undo.
        let results = Vec::from_iter(started.into_iter().map(|running| running?.end().map(drop)));
        results.into_iter().collect()
    }

    /// Removes the chain and the jumps into it. [`Self::observe`] tells whether that worked.
    pub(super) fn remove(&self) {
        let removal = format!("{}-F {name}\n-X {name}\n", self.jumps("-D"), name = self.name);
        let started = Vec::from_iter(
            self.families.iter().map(|&family| (family, self.transact(family, &removal))),
        );
        for (family, running) in started {
            if running.and_then(Running::end).is_err() && self.exists(family) {
                self.remove_step_by_step(family);
            }
        }
    }

    /// Observes whether the chain's existence is as `expected`.
    pub(super) fn observe(&self, expected: bool) -> Observation {
        let present = self.families.iter().any(|&family| self.exists(family));
        let summary =
            format!("the firewall rules are {}", if present { "present" } else { "absent" });
        Observation::new(present == expected, summary)
    }

    /// Removes a chain in an unknown state, such as half-created.
    fn remove_step_by_step(&self, family: Family) {
        for hook in &self.hooks {
            let mut jumps = 0;
            while jumps < JUMPS_MAX && self.run(family, &["-D", hook, "-j", &self.name]) {
                jumps += 1;
            }
        }
        self.run(family, &["-F", &self.name]);
        self.run(family, &["-X", &self.name]);
    }

    fn exists(&self, family: Family) -> bool {
        self.run(family, &["-S", &self.name])
    }

    /// Returns the lines that insert (`-I`) or delete (`-D`) the jumps.
    fn jumps(&self, action: &str) -> String {
        self.hooks.iter().map(|hook| format!("{action} {hook} -j {}\n", self.name)).collect()
    }

    /// Runs iptables on the chain's table, and returns whether it succeeded.
    fn run(&self, family: Family, args: &[&str]) -> bool {
        Tool::new(family.tool()).args(["-w", "5", "-t", &self.table]).args(args).succeeds()
    }

    /// Starts a transaction on the chain's table.
    fn transact(&self, family: Family, lines: &str) -> Result<Running> {
        let restore = Tool::new(&format!("{}-restore", family.tool()));
        let input = format!("*{}\n{lines}COMMIT\n", self.table);
        restore.args(["-w", "5", "--noflush"]).input(input).start()
    }
}
