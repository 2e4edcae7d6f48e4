//! Partition shapes, and the grudges (Jepsen's term for who drops whose packets) that they produce.

use std::collections::{BTreeMap, BTreeSet};

use deposed_core::PartitionShape::{Bridge, Halves, MajoritiesRing, OneWay};
use deposed_core::scenario::Roles;
use deposed_core::{ClusterView, Target, TargetBias, majority, minority};
use deposed_history::disturbance::Links;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use crate::syntax::Keyword;
use crate::target::{node_list, unknown_target};

/// For each node, the nodes whose packets it drops.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Grudge(BTreeMap<String, BTreeSet<String>>);

impl Grudge {
    fn block(&mut self, to: &[String], from: &[String]) {
        for (receiver, sender) in to.iter().flat_map(|t| from.iter().map(move |f| (t, f))) {
            if receiver != sender {
                self.0.entry(receiver.clone()).or_default().insert(sender.clone());
            }
        }
    }

    /// Cuts all links between two groups, in both directions.
    pub(super) fn cut(&mut self, a: &[String], b: &[String]) {
        self.block(a, b);
        self.block(b, a);
    }

    pub(super) fn drops(&self, receiver: &str, sender: &str) -> bool {
        self.0.get(receiver).is_some_and(|senders| senders.contains(sender))
    }

    /// Returns the nodes outside a majority that has all its own links, and none to them in either
    /// direction. Empty if there is no such majority.
    pub(super) fn cut_off_minority(&self, nodes: &[String]) -> Vec<String> {
        let minority_of = |member: &String| {
            let (inside, outside): (Vec<_>, Vec<_>) =
                nodes.iter().cloned().partition(|node| !self.drops(member, node));
            let is_closed = |a: &String| {
                inside.iter().all(|b| !self.drops(a, b))
                    && outside.iter().all(|b| self.drops(a, b) && self.drops(b, a))
            };
            (inside.len() > outside.len() && inside.iter().all(is_closed)).then_some(outside)
        };
        nodes.iter().find_map(minority_of).unwrap_or_default()
    }

    /// Iterates over the cut links as `(receiver, sender)`.
    pub(super) fn links(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().flat_map(|(receiver, senders)| {
            senders.iter().map(move |sender| (receiver.as_str(), sender.as_str()))
        })
    }

    /// Returns the nodes that drop packets.
    pub(super) fn receivers(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    /// Iterates over the nodes whose packets `receiver` drops.
    pub(super) fn senders(&self, receiver: &str) -> impl Iterator<Item = &String> {
        self.0.get(receiver).into_iter().flatten()
    }
}

/// A kind of partition: a target that has been checked against the cluster. [`Shape::KEYWORDS`] describes the
/// symbolic ones. Named nodes, and those of a role, are separated from the rest.
#[derive(Clone)]
pub(super) struct Shape(Target);

/// Checks one side of [`Target::Between`], and sorts its names.
fn check_side(side: &Target, nodes: &[String]) -> Result<Target, String> {
    match side {
        Target::Primaries | Target::Role(_) => Ok(side.clone()),
        Target::Nodes(names) => node_list(names, nodes, &["primaries"]).map(Target::Nodes),
        other => Err(unknown_target(&other.to_string(), nodes, &["primaries"])),
    }
}

fn nodes_of<'a>(side: &'a Target, primaries: &'a [String]) -> &'a [String] {
    match side {
        Target::Primaries => primaries,
        Target::Nodes(names) => names,
        _ => &[],
    }
}

/// The parameters of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Partition {
    pub(super) shape: String,
    /// A description for reports, such as `n2 | n1 n3`.
    pub(super) cut: String,
    pub(super) grudge: Grudge,
    /// The side that the partition is aimed at. Empty if it has no two sides.
    #[serde(default)]
    near_side: Vec<String>,
}

impl Partition {
    /// Returns the effect on the links of one of a cluster's `nodes`, which has lost some.
    pub(super) fn links_of(&self, node: &str, nodes: &[String]) -> Links {
        let minority = self.grudge.cut_off_minority(nodes);
        let is_in = |side: &[String]| side.iter().any(|name| name == node);
        if is_in(&minority) {
            Links::CutOff
        } else if minority.is_empty() && (self.near_side.is_empty() || is_in(&self.near_side)) {
            Links::Cut
        } else {
            Links::FarSide
        }
    }
}

impl Shape {
    pub(super) const KEYWORDS: [Keyword; 8] = [
        ("halves", "two groups of nearly equal size"),
        ("one", "isolate one node"),
        ("minority", "separate a random minority"),
        ("majorities-ring", "every node sees a different majority (4 or more nodes)"),
        ("bridge", "two groups that share one node (3 or more nodes)"),
        ("one-way", "drop packets between two groups in one direction"),
        ("primaries", "isolate each node that reports being leader"),
        ("primaries/n1+n2", "cut only the links between two sides; also n1/n2"),
    ];

    const SYMBOLIC: [Target; 7] = [
        Target::Shape(Halves),
        Target::One,
        Target::Minority,
        Target::Shape(MajoritiesRing),
        Target::Shape(Bridge),
        Target::Shape(OneWay),
        Target::Primaries,
    ];

    pub(super) fn of(target: &Target, nodes: &[String]) -> Result<Self, String> {
        let words = Self::SYMBOLIC.map(|shape| shape.to_string());
        let words = words.each_ref().map(String::as_str);
        let shape = Self(match target {
            Target::Nodes(names) => Target::Nodes(node_list(names, nodes, &words)?),
            Target::Between(sides) => {
                Target::between(check_side(&sides[0], nodes)?, check_side(&sides[1], nodes)?)
            }
            Target::Majority | Target::All => {
                return Err(unknown_target(&target.to_string(), nodes, &words));
            }
            other => other.clone(),
        });
        shape.check(nodes.len())?;
        Ok(shape)
    }

    /// Replaces the roles of a scenario by their nodes.
    pub(super) fn with_roles(self, roles: &Roles) -> Self {
        let resolve = |side| match side {
            Target::Role(role) => Target::Nodes(roles.nodes(role).to_vec()),
            other => other,
        };
        Self(match self.0 {
            Target::Between(sides) => Target::Between(Box::new(sides.map(resolve))),
            whole => resolve(whole),
        })
    }

    pub(super) const fn names_nodes(&self) -> bool {
        matches!(self.0, Target::Nodes(_) | Target::Between(..))
    }

    /// Checks that the shape cuts something in a cluster of `n` nodes.
    pub(super) fn check(&self, n: usize) -> Result<(), String> {
        let needed = match &self.0 {
            Target::Shape(MajoritiesRing) => 4,
            Target::Minority | Target::Shape(Bridge) => 3,
            _ => 2,
        };
        if n < needed {
            return Err(format!("this shape needs at least {needed} nodes, not {n}"));
        }
        match &self.0 {
            Target::Nodes(names) if names.len() == n => {
                Err("all nodes are on the same side".into())
            }
            Target::Between(sides)
                if sides[0] == sides[1] && nodes_of(&sides[0], &[]).len() < 2 =>
            {
                Err("both sides are the same".into())
            }
            _ => Ok(()),
        }
    }

    /// Draws a shape that is possible among the available nodes, weighted by the view's bias.
    pub(super) fn draw(view: &ClusterView, rng: &mut ChaCha8Rng) -> Self {
        let has_leader = view.primaries.iter().any(|node| view.available.contains(node));
        let weight = |shape: &Self| match (&shape.0, view.bias) {
            _ if shape.check(view.available.len()).is_err() => 0,
            (Target::Primaries, _) if !has_leader => 0,
            (Target::Primaries, TargetBias::Leader | TargetBias::Any) => 1,
            (Target::Primaries, _) | (_, TargetBias::Leader) => 0,
            _ => 1u32,
        };
        Self::SYMBOLIC.map(Self).choose_weighted(rng, weight).cloned().unwrap_or(Self(Target::One))
    }

    /// Draws a partition of this shape. Its grudge is empty if it needs a leader and there is none.
    pub(super) fn partition(
        &self,
        nodes: &[String],
        primaries: &[String],
        rng: &mut ChaCha8Rng,
    ) -> Partition {
        let mut order = nodes.to_vec();
        order.shuffle(rng);
        let n = order.len();
        let mut grudge = Grudge::default();
        let mut near_side = Vec::new();
        // Cuts the first `size` nodes from the rest, and describes the cut.
        let mut split = |order: &mut [String], size| {
            let (a, b) = order.split_at_mut(size);
            a.sort();
            b.sort();
            grudge.cut(a, b);
            near_side = a.to_vec();
            format!("{} | {}", a.join(" "), b.join(" "))
        };
        let cut = match &self.0 {
            Target::Shape(Halves) => split(&mut order, n / 2),
            Target::One => split(&mut order, 1),
            Target::Minority => split(&mut order, rng.random_range(1..=minority(n))),
            Target::Nodes(names) => {
                order.sort_by_key(|node| !names.contains(node));
                split(&mut order, names.len())
            }
            // Without its nodes, a role cuts nothing. The other two are no shapes.
            Target::Role(_) | Target::Majority | Target::All => String::new(),
            Target::Shape(MajoritiesRing) => ring(&mut grudge, &order),
            Target::Shape(Bridge) => {
                let bridge = order.pop().expect("three nodes or more");
                let sides = split(&mut order, (n - 1) / 2);
                format!("{sides} bridged by {bridge}")
            }
            Target::Shape(OneWay) => {
                let (group, rest) = order.split_at_mut(rng.random_range(1..=n / 2));
                let (from, to) = if rng.random() { (group, rest) } else { (rest, group) };
                from.sort();
                to.sort();
                grudge.block(to, from);
                format!("{} -x-> {}", from.join(" "), to.join(" "))
            }
            Target::Primaries => {
                order.sort();
                let (leaders, rest): (Vec<String>, Vec<String>) =
                    order.into_iter().partition(|node| primaries.contains(node));
                grudge.cut(&leaders, &leaders);
                grudge.cut(&leaders, &rest);
                near_side.clone_from(&leaders);
                let mut groups = leaders;
                groups.extend((!rest.is_empty()).then(|| rest.join(" ")));
                groups.join(" | ")
            }
            Target::Between(sides) => {
                let [a, b] = sides.each_ref().map(|side| nodes_of(side, primaries));
                grudge.cut(a, b);
                near_side = a.to_vec();
                let b: Vec<&str> =
                    b.iter().filter(|node| a != [(*node).clone()]).map(String::as_str).collect();
                format!("{} | {} only", a.join(" "), b.join(" "))
            }
        };
        Partition { shape: self.0.to_string(), cut, grudge, near_side }
    }
}

/// Leaves each node just enough of its nearest neighbours in a ring to form a majority.
///
/// An odd number of links in an even ring includes the opposite node. If both numbers are odd, no
/// such graph exists (degrees sum to an even number), so each node keeps one more link.
fn ring(grudge: &mut Grudge, order: &[String]) -> String {
    let n = order.len();
    let links = majority(n) - 1;
    let opposite = links % 2 == 1 && n.is_multiple_of(2);
    let reach = if opposite { links / 2 } else { links.div_ceil(2) };
    for (i, a) in order.iter().enumerate() {
        for (j, b) in order.iter().enumerate().skip(i + 1) {
            let distance = (j - i).min(n - (j - i));
            if distance > reach && !(opposite && distance == n / 2) {
                grudge.cut(std::slice::from_ref(a), std::slice::from_ref(b));
            }
        }
    }
    format!("ring {}", order.join(" "))
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn only_a_complete_cut_leaves_a_minority_out() {
        let nodes = ["n1", "n2", "n3"].map(String::from);
        let mut grudge = Grudge::default();
        grudge.cut(&nodes[..1], &nodes[1..2]);
        assert_eq!(grudge.cut_off_minority(&nodes), [""; 0]);
        grudge.block(&nodes[..1], &nodes[2..]);
        assert_eq!(grudge.cut_off_minority(&nodes), [""; 0]);
        grudge.block(&nodes[2..], &nodes[..1]);
        assert_eq!(grudge.cut_off_minority(&nodes), ["n1"]);
        grudge.cut(&nodes[1..2], &nodes[2..]);
        assert_eq!(grudge.cut_off_minority(&nodes), [""; 0]);
    }
    use crate::target::tests::view;

    fn names(n: usize) -> Vec<String> {
        (1..=n).map(|i| format!("n{i}")).collect()
    }

    fn for_all(shape: &Shape, check: impl Fn(usize, &Grudge)) {
        let mut rng = ChaCha8Rng::seed_from_u64(42);
        for n in (1..=9).filter(|n| shape.check(*n).is_ok()) {
            let nodes = names(n);
            for round in 0..100 {
                let leaders = [nodes[round % n].clone()];
                let partition = shape.partition(&nodes, &leaders, &mut rng);
                assert!(!partition.grudge.0.is_empty(), "{} of {n} cuts nothing", partition.cut);
                for (receiver, sender) in partition.grudge.links() {
                    assert_ne!(receiver, sender, "nobody drops its own packets");
                }
                check(n, &partition.grudge);
            }
        }
    }

    fn symmetric(grudge: &Grudge) -> bool {
        grudge.links().all(|(receiver, sender)| grudge.drops(sender, receiver))
    }

    fn visible(grudge: &Grudge, n: usize, node: &str) -> BTreeSet<String> {
        names(n).into_iter().filter(|sender| !grudge.drops(node, sender)).collect()
    }

    fn views(grudge: &Grudge, n: usize) -> BTreeSet<BTreeSet<String>> {
        names(n).iter().map(|node| visible(grudge, n, node)).collect()
    }

    #[test]
    fn splits_make_two_groups() {
        let two = |n: usize, grudge: &Grudge| {
            assert!(symmetric(grudge));
            let views = views(grudge, n);
            assert_eq!(views.len(), 2);
            assert_eq!(views.iter().map(BTreeSet::len).sum::<usize>(), n);
            views.iter().map(BTreeSet::len).min().unwrap()
        };
        for_all(&Shape(Target::Shape(Halves)), |n, grudge| assert_eq!(two(n, grudge), n / 2));
        for_all(&Shape(Target::One), |n, grudge| assert_eq!(two(n, grudge), 1));
        for_all(&Shape(Target::Primaries), |n, grudge| assert_eq!(two(n, grudge), 1));
        for_all(&Shape(Target::Minority), |n, grudge| assert!(two(n, grudge) * 2 < n));
        for_all(&Shape(Target::Nodes(vec!["n1".into()])), |n, grudge| {
            assert_eq!(two(n, grudge), 1);
            assert_eq!(visible(grudge, n, "n1").len(), 1);
        });
    }

    #[test]
    fn only_links_between_the_two_sides_are_cut() {
        let nodes = names(5);
        let mut rng = ChaCha8Rng::seed_from_u64(42);
        let mut draw = |text: &str, leaders: &[String]| {
            Shape::of(&Target::parse(text), &nodes).unwrap().partition(&nodes, leaders, &mut rng)
        };
        let drawn = draw("primaries/n1+n2+n4", &names(1));
        assert_eq!(drawn.cut, "n1 | n2 n4 only");
        let links: Vec<_> = drawn.grudge.links().collect();
        assert_eq!(links, [("n1", "n2"), ("n1", "n4"), ("n2", "n1"), ("n4", "n1")]);
        let drawn = draw("n2/n5", &[]);
        assert_eq!(drawn.grudge.links().collect::<Vec<_>>(), [("n2", "n5"), ("n5", "n2")]);
        assert!(draw("primaries/n1", &names(1)).grudge.0.is_empty());
        for wrong in ["n1/n1", "n1/n9", "n1/", "primaries/primaries/n1"] {
            assert!(Shape::of(&Target::parse(wrong), &nodes).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_ring_gives_everyone_a_majority_of_its_own() {
        for_all(&Shape(Target::Shape(MajoritiesRing)), |n, grudge| {
            assert!(symmetric(grudge));
            assert_eq!(views(grudge, n).len(), n);
            let exact = n.is_multiple_of(2) || majority(n) % 2 == 1;
            for node in names(n) {
                let sees = visible(grudge, n, &node).len();
                assert_eq!(sees, majority(n) + usize::from(!exact), "{n} nodes");
            }
        });
        assert!(Shape(Target::Shape(MajoritiesRing)).check(3).is_err());
    }

    #[test]
    fn a_bridge_joins_two_sides() {
        for_all(&Shape(Target::Shape(Bridge)), |n, grudge| {
            assert!(symmetric(grudge));
            let bridges: Vec<String> =
                names(n).into_iter().filter(|node| visible(grudge, n, node).len() == n).collect();
            assert_eq!(bridges.len(), 1);
            let sides: Vec<BTreeSet<String>> =
                views(grudge, n).into_iter().filter(|view| view.len() < n).collect();
            assert_eq!(sides.len(), 2);
            let common: Vec<&String> = sides[0].intersection(&sides[1]).collect();
            assert_eq!(common, [&bridges[0]]);
            assert_eq!(sides[0].len() + sides[1].len(), n + 1);
        });
    }

    #[test]
    fn one_way_blocks_one_direction() {
        for_all(&Shape(Target::Shape(OneWay)), |n, grudge| {
            for (receiver, sender) in grudge.links() {
                assert!(!grudge.drops(sender, receiver));
            }
            let to: BTreeSet<&str> = grudge.links().map(|(receiver, _)| receiver).collect();
            let from: BTreeSet<&str> = grudge.links().map(|(_, sender)| sender).collect();
            assert!(to.is_disjoint(&from));
            assert_eq!(to.len() + from.len(), n);
            assert_eq!(grudge.links().count(), to.len() * from.len());
        });
    }

    #[test]
    fn every_primary_is_isolated() {
        let nodes = names(5);
        let mut rng = ChaCha8Rng::seed_from_u64(3);
        let drawn = Shape(Target::Primaries).partition(&nodes, &nodes[1..3], &mut rng);
        assert_eq!(drawn.cut, "n2 | n3 | n1 n4 n5");
        assert_eq!(visible(&drawn.grudge, 5, "n2").len(), 1);
        assert_eq!(visible(&drawn.grudge, 5, "n3").len(), 1);
        assert_eq!(visible(&drawn.grudge, 5, "n1").len(), 3);
        assert!(Shape(Target::Primaries).partition(&nodes, &[], &mut rng).grudge.0.is_empty());
    }

    #[test]
    fn only_possible_shapes_are_drawn() {
        let mut rng = ChaCha8Rng::seed_from_u64(9);
        let mut drawn = |view| {
            BTreeSet::from_iter((0..300).map(|_| Shape::draw(&view, &mut rng).0.to_string()))
        };
        assert_eq!(drawn(view(5, TargetBias::Any)).len(), 7);
        let others = drawn(view(5, TargetBias::Followers));
        assert!(others.len() == 6 && !others.contains("primaries"));
        assert!(!drawn(view(3, TargetBias::Any)).contains("majorities-ring"));
        assert!(
            !drawn(ClusterView { primaries: vec![], ..view(5, TargetBias::Leader) })
                .contains("primaries")
        );
    }
}
