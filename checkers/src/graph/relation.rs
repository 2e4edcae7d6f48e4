//! Edge labels of a dependency graph, and sets of them.

/// The reason why an edge's source precedes its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Rel(pub(super) u8);

impl Rel {
    /// Write dependency: the target overwrote the source's version.
    pub(crate) const WW: Self = Self(0);
    /// Read dependency: the target read the source's version.
    pub(crate) const WR: Self = Self(1);
    /// Anti-dependency: the target overwrote a version that the source read.
    pub(crate) const RW: Self = Self(2);
    /// Real-time or process order.
    pub(crate) const ORDER: Self = Self(3);
    /// An edge out of an auxiliary node, which continues the dependency that entered it.
    pub(crate) const AUX: Self = Self(4);
    /// A guessed write dependency between two unobserved writes.
    pub(crate) const GUESS: Self = Self(5);

    /// Bits needed to store a relation.
    pub(super) const BITS: u32 = 3;

    /// The set that contains only this relation.
    pub(crate) const fn set(self) -> Rels {
        Rels(1 << self.0)
    }
}

/// A set of relations, as a bit mask.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rels(pub(crate) u8);

impl Rels {
    /// Write dependencies, including paths through auxiliary nodes.
    pub(crate) const WW: Self = Rel::WW.set().with(Rel::AUX);
    /// Information flow: write and read dependencies.
    pub(crate) const FLOW: Self = Self::WW.with(Rel::WR);
    /// All data dependencies.
    pub(crate) const DATA: Self = Self::FLOW.with(Rel::RW);
    /// Every relation.
    pub(crate) const ALL: Self = Self(u8::MAX);

    pub(crate) const fn with(self, rel: Rel) -> Self {
        self.union(rel.set())
    }

    pub(crate) const fn union(self, others: Self) -> Self {
        Self(self.0 | others.0)
    }

    pub(crate) const fn has(self, rel: Rel) -> bool {
        self.0 & rel.set().0 != 0
    }
}
