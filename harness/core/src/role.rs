//! The roles by which a scenario names nodes, and the assignment of nodes to them.

use std::collections::BTreeMap;
use std::str::FromStr;

use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};
use strum::{Display, IntoStaticStr, VariantArray};

use crate::InputError;

/// A group of nodes in a scenario. The first five get their nodes when a step first names them,
/// and keep them until a new victim is chosen. The next four [follow events](Role::follows_events).
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Display, IntoStaticStr, VariantArray,
)]
#[strum(serialize_all = "kebab-case")]
pub enum Role {
    /// The one node that the scenario is about; see [`Victim`].
    Victim,
    /// The node that leads.
    Leader,
    /// All nodes but the victim.
    Others,
    /// The fewest other nodes that form a majority with the victim. They include the leader,
    /// unless that is the victim.
    Partners,
    /// The nodes outside that majority.
    Spares,
    /// The node that leads now, among those that no fault holds.
    Successor,
    /// The leader that a fault holds, or else the node that led before the present one.
    FormerLeader,
    /// The node with the lowest position, or else the one that returned last.
    FurthestBehind,
    /// A node of the fault that was healed last.
    Returned,
    /// A random replica, during its very first start. Only a scenario's first fault can name it. That
    /// needs a trigger, and is injected and healed during the setup.
    FirstStart,
}

impl Role {
    /// Every role.
    pub const ALL: [Self; 10] = *Self::VARIANTS.as_array().expect("one for each variant");

    /// Returns whether the role gets its node anew each time that a step names it.
    pub const fn follows_events(self) -> bool {
        matches!(self, Self::Successor | Self::FormerLeader | Self::FurthestBehind | Self::Returned)
    }

    /// Returns the word for the role in fault specifications and conditions.
    pub fn keyword(self) -> &'static str {
        self.into()
    }

    /// Returns the size of the smallest cluster in which the role has a node.
    pub const fn min_nodes(self) -> usize {
        match self {
            Self::Victim | Self::Leader | Self::Successor | Self::Returned | Self::FirstStart => 1,
            Self::Others | Self::Partners | Self::FormerLeader | Self::FurthestBehind => 2,
            Self::Spares => 3,
        }
    }
}

impl FromStr for Role {
    type Err = InputError;

    fn from_str(text: &str) -> Result<Self, InputError> {
        Self::ALL.into_iter().find(|role| role.keyword() == text).ok_or_else(|| {
            let known = Self::ALL.map(Self::keyword).join(", ");
            format!("unknown role `{text}`; expected one of {known}").into()
        })
    }
}

/// The rule that selects the node of [`Role::Victim`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Victim {
    /// A random node that does not lead and that no fault holds, or the only node.
    #[default]
    Follower,
    /// As for [`Role::Successor`].
    Leader,
    /// The latest former leader that no fault holds.
    FormerLeader,
    /// As for [`Role::FurthestBehind`].
    FurthestBehind,
    /// As for [`Role::Returned`].
    Returned,
}

/// The nodes of the roles that a scenario has named so far.
#[derive(Debug, Clone, Default)]
pub struct Roles(BTreeMap<Role, Vec<String>>);

impl Roles {
    /// Returns the nodes of a role, sorted by name, or none if it has not been assigned.
    pub fn nodes(&self, role: Role) -> &[String] {
        self.0.get(&role).map_or(&[], Vec::as_slice)
    }

    /// Gives a role its nodes.
    pub fn set(&mut self, role: Role, mut nodes: Vec<String>) {
        nodes.sort();
        self.0.insert(role, nodes);
    }

    /// Divides the `nodes` other than the victim into partners and spares. The `preferred` nodes
    /// become partners first, in their order.
    pub fn divide(&mut self, nodes: &[String], preferred: &[String], rng: &mut ChaCha8Rng) {
        let mut others = nodes.to_vec();
        others.retain(|node| !self.nodes(Role::Victim).contains(node));
        others.shuffle(rng);
        others.sort_by_key(|node| {
            preferred.iter().position(|first_choice| first_choice == node).unwrap_or(usize::MAX)
        });
        self.set(Role::Spares, others.split_off(nodes.len() / 2));
        self.set(Role::Partners, others);
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn the_victim_and_its_partners_are_a_bare_majority_with_the_leader() {
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        for (size, victim) in (1..=7).flat_map(|size| [(size, 0), (size, size - 1)]) {
            let nodes = Vec::from_iter((1..=size).map(|index| format!("n{index}")));
            let mut roles = Roles::default();
            roles.set(Role::Victim, vec![nodes[victim].clone()]);
            roles.divide(&nodes, &nodes[..1], rng);
            for role in [Role::Partners, Role::Spares] {
                assert_eq!(roles.nodes(role).is_empty(), size < role.min_nodes());
            }
            let majority = [roles.nodes(Role::Victim), roles.nodes(Role::Partners)].concat();
            assert!(majority.len() == size / 2 + 1 && majority.contains(&nodes[0]));
            let mut all = [&majority, roles.nodes(Role::Spares)].concat();
            all.sort();
            assert_eq!(all, nodes);
        }
    }
}
