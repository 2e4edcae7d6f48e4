//! Edge labels of a dependency graph, and sets of them.

/// The reason why an edge's source precedes its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Relation {
    /// Write dependency: the target overwrote the source's version.
    Ww,
    /// Read dependency: the target read the source's version.
    Wr,
    /// Anti-dependency: the target overwrote a version that the source read.
    Rw,
    /// Real-time or process order.
    Order,
    /// The order of a resource's log.
    Log,
    /// The target has a greater fencing token, or a later epoch.
    Token,
    /// An edge out of an auxiliary node, which continues the dependency that entered it.
    Aux,
    /// A dependency that is guessed rather than observed.
    Guess,
}

/// A set of relations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Relations(u8);

impl Relations {
    pub(crate) const NONE: Self = Self(0);
    /// Write dependencies, including paths through auxiliary nodes.
    pub(crate) const WW: Self = Self::NONE.with(Relation::Ww).with(Relation::Aux);
    /// Information flow: write and read dependencies.
    pub(crate) const FLOW: Self = Self::WW.with(Relation::Wr);
    /// All data dependencies.
    pub(crate) const DATA: Self = Self::FLOW.with(Relation::Rw);
    pub(crate) const ALL: Self = Self(u8::MAX);

    pub(crate) const fn with(self, relation: Relation) -> Self {
        Self(self.0 | 1 << relation as u8)
    }

    pub(crate) const fn contains(self, relation: Relation) -> bool {
        self.0 & 1 << relation as u8 != 0
    }
}
