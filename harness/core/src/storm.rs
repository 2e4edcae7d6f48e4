//! The rules of the fault `storm`, which a search or a reduction can take away one by one.

use std::collections::BTreeSet;

use deposed_history::{Injection, Value};
use strum::{Display, EnumString};

use crate::{FaultSpec, InputError};

/// The name of the fault.
pub const STORM_FAULT: &str = "storm";
/// The name of a node's figure in a storm's evidence that counts the elections which it was seen to win.
/// A store that names no leader has none.
pub const ELECTIONS_FIGURE: &str = "elections";

const OPTION_PREFIX: &str = "without=";

/// One of the things that a storm does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Display, EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum StormRule {
    /// The store is killed and started again right after it has answered a peer.
    Restart,
    /// A closed link delivers a few packets after newer ones.
    Late,
    /// A closed link delivers its packets in order when it opens.
    Keep,
    /// A closed link drops its packets.
    Drop,
}

impl StormRule {
    /// All rules, the harshest first.
    pub const ALL: [Self; 4] = [Self::Restart, Self::Late, Self::Keep, Self::Drop];

    /// Returns the rules of a storm that has an option such as `without=restart+late`, or none.
    ///
    /// # Errors
    /// If the option is malformed, or leaves no rule.
    pub fn parse_option(option: Option<&str>) -> Result<BTreeSet<Self>, InputError> {
        let mut rules = BTreeSet::from(Self::ALL);
        let Some(option) = option else { return Ok(rules) };
        let usage = "expected `without=` and some of restart, late, keep and drop, joined by `+`";
        for word in option.strip_prefix(OPTION_PREFIX).ok_or(usage)?.split('+') {
            rules.remove(&word.parse().map_err(|_| usage)?);
        }
        if rules.is_empty() { Err("a storm needs at least one rule".into()) } else { Ok(rules) }
    }

    /// Returns the option that selects some rules, unless they are all.
    pub fn option_for(rules: &BTreeSet<Self>) -> Option<String> {
        let missing = Self::ALL.iter().filter(|rule| !rules.contains(rule));
        let words = Vec::from_iter(missing.map(Self::to_string));
        (!words.is_empty()).then(|| format!("{OPTION_PREFIX}{}", words.join("+")))
    }

    /// Returns a storm without this rule. Any other fault, and a storm that has no other rule, stays as it is.
    pub(crate) fn take_from(self, spec: &FaultSpec) -> FaultSpec {
        let mut rules = Self::parse_option(spec.option.as_deref()).unwrap_or_default();
        rules.remove(&self);
        if spec.kind != STORM_FAULT || rules.is_empty() {
            return spec.clone();
        }
        FaultSpec { option: Self::option_for(&rules), ..spec.clone() }
    }
}

/// Returns the number of elections that were seen in a storm, if the store names its leader.
pub fn elections_in(storm: &Injection) -> Option<u64> {
    // The winner need not be one of the nodes in the storm.
    let Value::Map(by_node) = &storm.evidence.as_ref()?.figures else { return None };
    let counts = by_node.iter().filter_map(|(_, figures)| figures.get(ELECTIONS_FIGURE)?.as_int());
    counts.map(i64::unsigned_abs).reduce(|sum, count| sum + count)
}
