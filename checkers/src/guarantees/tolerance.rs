//! How many replicas a store can afford to lose at once.

use serde::{Serialize, Serializer};

/// A number of replicas, which may depend on the size of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum ReplicaCount {
    /// Every one.
    All,
    /// Fewer than half of them.
    Minority,
    /// This many, as long as one is left.
    #[strum(transparent)]
    Number(usize),
}

/// The replicas that may lose their disks before they have rejoined with their data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LostDisks {
    /// The most at once.
    pub count: ReplicaCount,
    /// Whether their peers may be behind. In plain Raft and Paxos, a node with an empty disk and one that is behind
    /// form a majority that has forgotten a write.
    pub at_any_time: bool,
}

const AT_ANY_TIME: &str = " at any time";

impl ReplicaCount {
    pub(super) fn parse(text: &str) -> Option<Self> {
        match text {
            "all" => Some(Self::All),
            "minority" => Some(Self::Minority),
            _ => text.parse().ok().map(Self::Number),
        }
    }

    /// Returns the number in a cluster of this many replicas.
    pub fn among(self, replicas: usize) -> usize {
        let all_but_one = replicas.saturating_sub(1);
        match self {
            Self::All => replicas,
            Self::Minority => all_but_one / 2,
            Self::Number(number) => number.min(all_but_one),
        }
    }

    /// Returns whether it is no limit.
    pub fn is_all(&self) -> bool {
        *self == Self::All
    }
}

impl LostDisks {
    pub(super) const DEFAULT: Self = Self { count: ReplicaCount::Number(1), at_any_time: false };

    pub(super) fn parse(text: &str) -> Option<Self> {
        let count = ReplicaCount::parse(text.trim_end_matches(AT_ANY_TIME))?;
        (!count.is_all()).then_some(Self { count, at_any_time: text.ends_with(AT_ANY_TIME) })
    }

    /// Returns whether it is what a store tolerates unless it says otherwise.
    pub fn is_default(&self) -> bool {
        *self == Self::DEFAULT
    }
}

impl Serialize for ReplicaCount {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Serialize for LostDisks {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let when = if self.at_any_time { AT_ANY_TIME } else { "" };
        serializer.collect_str(&format_args!("{}{when}", self.count))
    }
}
