//! The targets of faults, which are resolved to nodes at the moment of injection.

use std::fmt;

use rand::seq::{IndexedRandom, SliceRandom};
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr};

use crate::role::{Role, Roles};

/// The state of the cluster at the moment when targets are chosen.
#[derive(Debug, Clone, Default)]
pub struct ClusterView {
    /// All nodes.
    pub nodes: Vec<String>,
    /// The nodes that no conflicting fault holds.
    pub available: Vec<String>,
    /// The nodes that a change of membership has taken out of the cluster.
    pub removed: Vec<String>,
    /// The nodes that report being leader, highest epoch first. In a store with several groups,
    /// those of the one group that this injection should target.
    pub primaries: Vec<String>,
    /// The preference to apply if the user named no target.
    pub bias: TargetBias,
    /// The nodes of the roles in a scenario.
    pub roles: Roles,
}

/// A preference among targets, for faults that were specified without one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TargetBias {
    /// The leader, if there is one.
    #[default]
    Leader,
    /// A minority without the leader. For a partition, any shape that is not aimed at the leader.
    Followers,
    /// A majority, or sometimes every node.
    Majority,
    /// Any target, including the whole cluster.
    Any,
}

/// A rule for selecting the nodes or the links of an injection.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// One random node.
    One,
    /// A random largest minority: 1 of 3, 2 of 5.
    Minority,
    /// A random smallest majority: 2 of 3, 3 of 5.
    Majority,
    /// The nodes that report being leader, in one group if the store has several.
    Primaries,
    /// Every node.
    All,
    /// The named nodes.
    Nodes(Vec<String>),
    /// The nodes that have a role in a scenario.
    Role(Role),
    /// The links between two sides.
    Between(Box<[Target; 2]>),
    /// The links that a partition of this shape cuts.
    Shape(PartitionShape),
}

/// A partition that does not merely cut off some nodes or some links.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Display, EnumString, IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum PartitionShape {
    /// Two groups of nearly equal size.
    Halves,
    /// Two groups that share one node.
    Bridge,
    /// Every node sees a different majority.
    MajoritiesRing,
    /// Two groups between which packets pass in one direction only.
    OneWay,
}

/// Returns the size of the largest minority of `n` nodes.
pub const fn minority(n: usize) -> usize {
    n.saturating_sub(1) / 2
}

/// Returns the size of the smallest majority of `n` nodes.
pub const fn majority(n: usize) -> usize {
    n / 2 + 1
}

impl Target {
    /// The target keywords and their descriptions.
    pub const KEYWORDS: [(&str, &str); 5] = [
        ("one", "one random node"),
        ("minority", "the largest minority: 1 of 3, 2 of 5"),
        ("majority", "the smallest majority: 2 of 3, 3 of 5"),
        ("primaries", "the nodes that report being leader"),
        ("all", "every node"),
    ];
    const SYMBOLIC: [Self; 5] =
        [Self::One, Self::Minority, Self::Majority, Self::Primaries, Self::All];

    /// Parses a keyword, a role, a shape, or two sides around a `/`. Anything else is taken for the
    /// names of nodes, joined by `+`.
    pub fn parse(text: &str) -> Self {
        if let Some((near, far)) = text.split_once('/') {
            return Self::between(Self::parse(near), Self::parse(far));
        }
        let keyword = Self::SYMBOLIC.into_iter().find(|target| target.to_string() == text);
        keyword
            .or_else(|| text.parse().ok().map(Self::Role))
            .or_else(|| text.parse().ok().map(Self::Shape))
            .unwrap_or_else(|| Self::Nodes(text.split('+').map(Into::into).collect()))
    }

    /// Creates the target of the links between two sides.
    pub fn between(near: impl Into<Self>, far: impl Into<Self>) -> Self {
        Self::Between(Box::new([near.into(), far.into()]))
    }

    /// Returns the two sides of [`Self::Between`], or else the target itself.
    pub fn sides(&self) -> &[Self] {
        match self {
            Self::Between(sides) => &sides[..],
            whole => std::slice::from_ref(whole),
        }
    }

    /// Draws a target that is possible in `view`, weighted by its bias.
    pub fn draw(view: &ClusterView, rng: &mut ChaCha8Rng) -> Self {
        let weights = match view.bias {
            TargetBias::Leader => [0, 0, 0, 1, 0],
            TargetBias::Followers => [1, 1, 0, 0, 0],
            TargetBias::Majority => [0, 0, 2, 0, 1],
            TargetBias::Any => [3, 2, 1, 3, 1],
        };
        let possible = |(target, _): &(Self, u32)| match target {
            Self::Minority => view.nodes.len() >= 3,
            Self::Primaries => view.primaries.iter().any(|node| view.available.contains(node)),
            _ => true,
        };
        let candidates: Vec<_> = Self::SYMBOLIC.into_iter().zip(weights).filter(possible).collect();
        candidates.choose_weighted(rng, |entry| entry.1).map_or(Self::One, |entry| entry.0.clone())
    }

    /// Selects nodes among the available ones, sorted by name. There may be fewer than requested, and
    /// there are none for a target that consists of links.
    pub fn select(&self, view: &ClusterView, rng: &mut ChaCha8Rng) -> Vec<String> {
        let mut nodes = view.available.clone();
        nodes.shuffle(rng);
        if view.bias == TargetBias::Followers {
            nodes.sort_by_key(|node| view.primaries.contains(node));
        }
        let members = view.nodes.iter().filter(|node| !view.removed.contains(node)).count();
        match self {
            Self::One => nodes.truncate(1),
            Self::Minority => nodes.truncate(minority(members)),
            Self::Majority => nodes.truncate(majority(members)),
            Self::Primaries => nodes.retain(|node| view.primaries.contains(node)),
            Self::Nodes(names) => nodes.retain(|node| names.contains(node)),
            Self::Role(role) => nodes.retain(|node| view.roles.nodes(*role).contains(node)),
            Self::All => {}
            Self::Between(_) | Self::Shape(_) => nodes.clear(),
        }
        nodes.sort();
        nodes
    }

    /// Returns the number of nodes that it usually has among this many replicas.
    pub fn size(&self, replicas: usize) -> usize {
        match self {
            Self::All => replicas,
            Self::Majority => majority(replicas),
            Self::Minority | Self::Role(Role::Spares) => minority(replicas),
            Self::Role(Role::Others) => replicas.saturating_sub(1),
            Self::Role(Role::Partners) => replicas / 2,
            Self::Nodes(names) => names.len(),
            Self::One | Self::Primaries | Self::Role(_) => 1,
            Self::Between(_) | Self::Shape(_) => 0,
        }
    }
}

impl From<Role> for Target {
    fn from(role: Role) -> Self {
        Self::Role(role)
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::One => "one",
            Self::Minority => "minority",
            Self::Majority => "majority",
            Self::Primaries => "primaries",
            Self::All => "all",
            Self::Role(role) => role.keyword(),
            Self::Shape(shape) => shape.into(),
            Self::Nodes(names) => return f.write_str(&names.join("+")),
            Self::Between(sides) => return write!(f, "{}/{}", sides[0], sides[1]),
        })
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    /// Returns a healthy cluster of `n` nodes that `n1` leads.
    fn view(n: usize, bias: TargetBias) -> ClusterView {
        let nodes: Vec<String> = (1..=n).map(|i| format!("n{i}")).collect();
        ClusterView {
            available: nodes.clone(),
            primaries: nodes[..1].to_vec(),
            nodes,
            bias,
            ..ClusterView::default()
        }
    }

    #[test]
    fn targets_select_the_stated_number_of_available_nodes() {
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        for n in 1..=9 {
            let mut view = view(n, TargetBias::Any);
            let sizes = Target::SYMBOLIC.map(|target| target.select(&view, rng).len());
            assert_eq!(sizes, [1, (n - 1) / 2, n / 2 + 1, 1, n]);
            let locked = view.available.remove(0);
            assert!(Target::SYMBOLIC.iter().all(|t| !t.select(&view, rng).contains(&locked)));
        }
    }

    #[test]
    fn a_majority_is_one_of_the_current_members() {
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        let mut view = view(5, TargetBias::Any);
        view.removed = view.available.split_off(3);
        let sizes =
            [Target::Minority, Target::Majority].map(|target| target.select(&view, rng).len());
        assert_eq!(sizes, [1, 2]);
    }

    #[test]
    fn draws_follow_the_bias() {
        let rng = &mut ChaCha8Rng::seed_from_u64(7);
        let mut count = |view: ClusterView, targets: &[Target]| {
            (0..1000).filter(|_| targets.contains(&Target::draw(&view, rng))).count()
        };
        let outage = [Target::Majority, Target::All];
        assert_eq!(count(view(5, TargetBias::Leader), &[Target::Primaries]), 1000);
        assert_eq!(count(view(5, TargetBias::Followers), &[Target::One, Target::Minority]), 1000);
        assert_eq!(count(view(5, TargetBias::Majority), &outage), 1000);
        assert!(count(view(5, TargetBias::Any), &outage) > 150);
        let leaderless = ClusterView { primaries: vec![], ..view(2, TargetBias::Any) };
        assert_eq!(count(leaderless, &[Target::Primaries, Target::Minority]), 0);
        let followers = view(5, TargetBias::Followers);
        for _ in 0..100 {
            let nodes = Target::draw(&followers, rng).select(&followers, rng);
            assert!(!nodes.is_empty() && !nodes.contains(&followers.primaries[0]));
        }
    }
}
