//! A chain of deposed's own in iptables and ip6tables, which is entered before the host's rules.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::sys::tool::{Running, Tool};
use crate::{Observation, Result};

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

    /// Lists the rules of a chain with their counters. Fails if it does not exist.
    pub(super) fn list(self, table: &str, chain: &str) -> Result<String> {
        Tool::new(self.tool()).args(["-w", "5", "-t", table, "-vS", chain]).run()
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

impl Chain {
    pub(super) fn new(table: &str, name: &str, hooks: &[&str]) -> Self {
        let hooks = hooks.iter().map(|&hook| hook.into()).collect();
        Self { table: table.into(), name: name.into(), hooks, families: Family::ALL.into() }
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
        Observation { holds: present == expected, summary, figures: json!({}) }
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
