//! Symbolic fault targets, which are resolved to nodes at the moment of injection.

use std::fmt;

use deposed_core::scenario::Role;
use deposed_core::{ClusterView, InputError, TargetBias};
use rand::seq::{IndexedRandom, SliceRandom};
use rand_chacha::ChaCha8Rng;

use crate::syntax::{Keyword, node_list};

/// A rule for selecting the nodes of an injection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// One random node.
    One,
    /// A random largest minority: 1 of 3, 2 of 5.
    Minority,
    /// A random smallest majority: 2 of 3, 3 of 5.
    Majority,
    /// The nodes that claim to be leader, in one group if the store has several.
    Primaries,
    /// Every node.
    All,
    /// The named nodes.
    Nodes(Vec<String>),
    /// The nodes that have a role in a scenario.
    Role(Role),
}

/// Returns the size of the largest minority of `n` nodes.
pub(crate) const fn minority(n: usize) -> usize {
    n.saturating_sub(1) / 2
}

/// Returns the size of the smallest majority of `n` nodes.
pub(crate) const fn majority(n: usize) -> usize {
    n / 2 + 1
}

impl Target {
    /// The target keywords and their descriptions.
    pub const KEYWORDS: [Keyword; 5] = [
        ("one", "one random node"),
        ("minority", "the largest minority: 1 of 3, 2 of 5"),
        ("majority", "the smallest majority: 2 of 3, 3 of 5"),
        ("primaries", "the nodes that claim to be leader"),
        ("all", "every node"),
    ];
    const SYMBOLIC: [Self; 5] =
        [Self::One, Self::Minority, Self::Majority, Self::Primaries, Self::All];

    /// Parses a keyword, names from `nodes` joined by `+`, or a role.
    ///
    /// # Errors
    /// If a name is unknown or repeated, or `minority` is asked of fewer than three nodes.
    pub fn parse(text: &str, nodes: &[String]) -> Result<Self, InputError> {
        match Self::SYMBOLIC.into_iter().find(|target| target.to_string() == text) {
            Some(Self::Minority) if nodes.len() < 3 => {
                Err(format!("a minority needs at least 3 nodes, not {}", nodes.len()).into())
            }
            Some(target) => Ok(target),
            None => node_list(text, nodes, &Self::KEYWORDS.map(|word| word.0))
                .map(Self::Nodes)
                .or_else(|error| text.parse().map(Self::Role).map_err(|_| error.into())),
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

    /// Selects nodes among the available ones, sorted by name. There may be fewer than requested.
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
        }
        nodes.sort();
        nodes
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
            Self::Nodes(names) => return f.write_str(&names.join("+")),
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use rand::SeedableRng;

    use super::*;

    /// Returns a healthy cluster of `n` nodes that `n1` leads.
    pub(crate) fn view(n: usize, bias: TargetBias) -> ClusterView {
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
        let (rng, mut view) = (&mut ChaCha8Rng::seed_from_u64(1), view(5, TargetBias::Any));
        view.removed = view.available.split_off(3);
        let sizes = [Target::Minority, Target::Majority].map(|it| it.select(&view, rng).len());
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
