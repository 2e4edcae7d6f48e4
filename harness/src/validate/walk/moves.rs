//! The moves of a walk: a fault, its target, and its relation to the move before.

use deposed_core::scenario::Victim;
use deposed_core::{FaultFamily, Operation};
use deposed_nemeses::Usage;

/// A kind of fault that can be used on one cluster.
#[derive(Debug, Clone)]
pub(in crate::validate) struct Fault {
    pub(in crate::validate) name: String,
    pub(in crate::validate) family: FaultFamily,
    pub(in crate::validate) usage: Usage,
    /// The targets that it accepts there.
    pub(in crate::validate) targets: Vec<Target>,
    /// Whether it is a single event, which ends by itself.
    pub(in crate::validate) is_event: bool,
    /// The kind of administrative operation that it is, if it is one.
    pub(in crate::validate) operation: Option<Operation>,
    pub(in crate::validate) at_crash_points: bool,
    /// Whether that includes those of a node's very first start.
    pub(in crate::validate) at_first_start: bool,
}

/// The nodes that a move hits, by their role at that moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::validate) enum Target {
    /// One node that no fault holds.
    Node(Victim),
    /// The node of the move before, while that fault is still active.
    SameNode,
    /// All nodes but the leader.
    Followers,
    /// All nodes but one follower.
    Majority,
    /// The one node that [`Self::Followers`] or [`Self::Majority`] has left.
    LastNode,
    All,
    /// The links from a follower to the leader and, among five nodes, to one more.
    Link,
    /// An argument that the fault declares, such as `bridge`.
    Shape(&'static str),
    /// The default target of a fault that only some nodes can have.
    Default,
}

/// The way in which a move follows the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    /// Everything is healed, and the store has served again.
    AfterRecovery,
    /// The earlier faults are healed, but the store gets no time to recover.
    AtOnce,
    /// The earlier faults stay.
    Overlap,
    /// The earlier faults are healed just after this one is injected, so that the nodes which return
    /// never meet those which leave.
    Swap,
}

impl Target {
    /// The rules for choosing one node.
    const NODES: [Victim; 5] = [
        Victim::Leader,
        Victim::Follower,
        Victim::Returned,
        Victim::FurthestBehind,
        Victim::FormerLeader,
    ];

    /// Returns the targets that a usage allows among this many replicas.
    pub(in crate::validate) fn all_for(usage: Usage, replicas: usize) -> Vec<Self> {
        let mut targets = Vec::from(Self::NODES.map(Self::Node));
        match usage {
            Usage::NoFault | Usage::AtCrashPoints | Usage::Series => {
                return Vec::new();
            }
            Usage::Alone | Usage::Damage => targets.truncate(2),
            Usage::OneNode => {}
            Usage::Minority => targets = vec![targets[0], targets[1], Self::SameNode],
            Usage::AnyNodes => targets.extend([
                Self::SameNode,
                Self::Followers,
                Self::Majority,
                Self::LastNode,
                Self::All,
            ]),
            Usage::Links(shapes) => {
                targets.extend([Self::SameNode, Self::Link]);
                targets.extend(shapes.iter().map(|shape| Self::Shape(shape)));
            }
        }
        if replicas == 1 {
            targets
                .retain(|target| matches!(target, Self::Node(Victim::Follower) | Self::SameNode));
        }
        targets
    }

    /// The rule for the victim that the target refers to, unless it keeps the one there is.
    pub(in crate::validate) const fn victim(self) -> Option<Victim> {
        match self {
            Self::Node(rule) => Some(rule),
            Self::Followers => Some(Victim::Leader),
            Self::SameNode | Self::LastNode => None,
            _ => Some(Victim::Follower),
        }
    }

    /// The specification of a fault on this target.
    pub(in crate::validate) fn spec(self, fault: &str) -> String {
        let argument = match self {
            Self::Node(_) | Self::SameNode | Self::LastNode => "victim",
            Self::Followers | Self::Majority => "others",
            Self::All => "all",
            Self::Link => "victim/partners",
            Self::Shape(shape) => shape,
            Self::Default => return fault.into(),
        };
        format!("{fault}:{argument}")
    }

    /// The number of replicas that a disruptive fault on this target takes out of service.
    pub(super) const fn size(self, replicas: usize) -> usize {
        match self {
            Self::Node(_) | Self::LastNode | Self::Default => 1,
            Self::Followers | Self::Majority => replicas - 1,
            Self::All => replicas,
            Self::SameNode | Self::Link | Self::Shape(_) => 0,
        }
    }

    /// How often the target is chosen, relative to others. A fault on the leader changes the most,
    /// and the roles that follow events are often one of the first two.
    pub(super) const fn weight(self) -> f64 {
        match self {
            Self::Node(Victim::Leader) => 5.0,
            Self::Node(Victim::Follower) | Self::Default | Self::SameNode | Self::Followers => 1.5,
            Self::Node(Victim::Returned) | Self::LastNode | Self::All | Self::Link => 1.0,
            Self::Node(_) | Self::Majority | Self::Shape(_) => 0.5,
        }
    }

    /// The target's name in the ledger.
    pub(in crate::validate) const fn name(self) -> &'static str {
        match self {
            Self::Node(Victim::Leader) => "leader",
            Self::Node(Victim::Follower) => "follower",
            Self::Node(Victim::Returned) => "returned",
            Self::Node(Victim::FurthestBehind) => "furthest-behind",
            Self::Node(Victim::FormerLeader) => "former-leader",
            Self::SameNode => "same-node",
            Self::Followers => "followers",
            Self::Majority => "majority",
            Self::LastNode => "last-node",
            Self::All => "all",
            Self::Link => "link",
            Self::Shape(shape) => shape,
            Self::Default => "default",
        }
    }
}

impl Relation {
    /// The relations within an excursion, with how often each is chosen where it is possible.
    pub(super) const CLOSE: [(Self, u32); 3] =
        [(Self::AtOnce, 1), (Self::Overlap, 1), (Self::Swap, 1)];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::AfterRecovery => "after recovery from",
            Self::AtOnce => "at once after",
            Self::Overlap => "during",
            Self::Swap => "in exchange for",
        }
    }
}

impl Fault {
    /// The name of this fault's move on a target in the ledger: `kill on leader`.
    pub(in crate::validate) fn move_name(&self, target: Target) -> String {
        format!("{} on {}", self.name, target.name())
    }

    /// Whether the fault can hit any nodes, whatever else happens to them.
    pub(in crate::validate) const fn is_plain(&self) -> bool {
        matches!(self.usage, Usage::AnyNodes | Usage::Links(_))
    }

    /// Whether the fault needs the network for itself. Its healing is proven with pings, which a
    /// second such fault would hold up.
    pub(super) const fn holds_network(&self) -> bool {
        matches!(self.usage, Usage::Links(_))
    }

    /// Whether the fault leaves its nodes serving, so that it can stay while other moves come and go.
    pub(super) const fn lingers(&self) -> bool {
        matches!(self.family, FaultFamily::Clock | FaultFamily::Packets)
    }
}
