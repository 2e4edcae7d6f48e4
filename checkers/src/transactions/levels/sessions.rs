//! Session guarantees (Terry et al., "Session guarantees for weakly consistent replicated data",
//! PDIS 1994).
//!
//! They are defined for single operations and extend to transactions in several ways. A history is
//! valid if it satisfies the strongest interpretation (transactions are atomically visible),
//! invalid if it violates the weakest (micro-operations are independent), and otherwise undecided
//! (PROOFS.md, "Sessions").

use super::Consistency;
use crate::budget::ReservedVec;
use crate::graph::{Edges, Graph, Rel, Rels};
use crate::transactions::dependencies::timing::Times;
use crate::transactions::txns::Txns;
use crate::{Budget, Exhausted};

/// One of the four session guarantees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionGuarantee {
    /// A write that a session has observed stays visible to it.
    MonotonicReads,
    /// A session's writes take effect in order.
    MonotonicWrites,
    /// A session observes its own writes.
    ReadYourWrites,
    /// A session's writes follow the writes it has observed.
    WritesFollowReads,
}

/// A combination of session guarantees.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Rules {
    reads: bool,
    writes: bool,
    own: bool,
    causes: bool,
}

impl SessionGuarantee {
    const ALL: [(Self, &'static str, &'static str); 4] = [
        (Self::MonotonicReads, "monotonic-reads", "monotonic-reads-cycle-exists"),
        (Self::MonotonicWrites, "monotonic-writes", "monotonic-writes-cycle-exists"),
        (Self::ReadYourWrites, "read-your-writes", "read-your-writes-cycle-exists"),
        (Self::WritesFollowReads, "writes-follow-reads", "writes-follow-reads-cycle-exists"),
    ];

    /// The guarantees implied by `level`, if it is a single-object consistency model.
    pub(crate) fn promised_by(level: Consistency) -> Vec<Self> {
        if !["sequential", "linearizable"].into_iter().any(|name| level.is(name))
            && Self::rules(level).is_none()
        {
            return Vec::new();
        }
        let gives = |name| Consistency::parse(name).is_ok_and(|weaker| level.implies(weaker));
        Self::ALL.into_iter().filter(|(_, name, _)| gives(name)).map(|(kept, ..)| kept).collect()
    }

    /// The rules of a level that consists only of session guarantees.
    pub(crate) fn rules(level: Consistency) -> Option<Rules> {
        let none = Rules::default();
        let pram = Rules { reads: true, writes: true, own: true, causes: false };
        [
            ("monotonic-reads", Rules { reads: true, ..none }),
            ("monotonic-writes", Rules { writes: true, ..none }),
            ("read-your-writes", Rules { own: true, ..none }),
            ("writes-follow-reads", Rules { causes: true, ..none }),
            ("PRAM", pram),
            ("causal", Rules { causes: true, ..pram }),
        ]
        .into_iter()
        .find_map(|(name, rules)| level.is(name).then_some(rules))
    }

    /// For a level that implies PRAM, whether it also implies causal consistency.
    pub(crate) fn pipelined(level: Consistency) -> Option<bool> {
        let gives = |name| Consistency::parse(name).is_ok_and(|weaker| level.implies(weaker));
        gives("PRAM").then(|| gives("causal"))
    }

    /// The anomaly name for a joint violation of several guarantees.
    pub(crate) fn anomaly_of(broken: &[Self]) -> &'static str {
        match broken {
            [one, rest @ ..] if rest.iter().all(|other| other == one) => one.anomaly(),
            _ if broken.contains(&Self::WritesFollowReads) => "causal-cycle-exists",
            _ => "PRAM-cycle-exists",
        }
    }

    /// The anomaly name for a violation of this guarantee.
    pub(crate) fn anomaly(self) -> &'static str {
        let known = Self::ALL.into_iter().find(|(kept, ..)| *kept == self);
        known.map_or("", |(.., anomaly)| anomaly)
    }
}

/// The committed transactions, sorted by session and then by invocation.
pub(crate) fn by_session(txns: &Txns<'_>, budget: &Budget) -> Result<ReservedVec<u32>, Exhausted> {
    let mut all = ReservedVec::of(txns.committed().map(|txn| (txns.client(txn), txn)), budget)?;
    all.sort_by(Ord::cmp)?;
    ReservedVec::of(all.iter().map(|&(_, txn)| txn), budget)
}

/// The layout of the session graph, which has four nodes per transaction (Lemma S13).
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sessions {
    /// The number of transactions.
    pub(crate) txns: u32,
    pub(crate) rules: Rules,
}

impl Sessions {
    /// The relations along which visibility propagates.
    pub(crate) const VISIBILITY: Rels =
        Rels(Rel::WR.set().0 | Rel::AUX.set().0 | Rel::ORDER.set().0);

    /// The number of nodes.
    pub(crate) const fn events(self) -> u32 {
        4 * self.txns
    }

    /// The node for a transaction's own writes.
    pub(crate) const fn own(self, txn: u32) -> u32 {
        txn
    }

    /// The node for all writes of the session up to a transaction.
    const fn session(self, txn: u32) -> u32 {
        self.txns + txn
    }

    /// The node for the writes that become visible with a transaction's writes.
    pub(crate) const fn shown(self, txn: u32) -> u32 {
        if self.rules.writes { self.session(txn) } else { self.own(txn) }
    }

    /// The node for the writes visible to a transaction.
    pub(crate) const fn seen(self, txn: u32) -> u32 {
        2 * self.txns + txn
    }

    /// The node for the writes that the session has observed up to a transaction.
    const fn known(self, txn: u32) -> u32 {
        3 * self.txns + txn
    }

    /// Adds the edges implied by the data dependencies and process order.
    pub(crate) fn add_edges(
        self,
        dependencies: &Graph,
        committed: impl Iterator<Item = u32>,
        writes: impl Fn(u32) -> bool,
        edges: &mut Edges,
    ) {
        let Rules { reads, writes: in_order, own, causes } = self.rules;
        let sees_own = own;
        for txn in committed {
            if edges.should_stop() {
                break;
            }
            if writes(txn) {
                edges.push(self.own(txn), self.session(txn), Rel::AUX);
            }
            if causes {
                edges.push(self.seen(txn), self.known(txn), Rel::AUX);
                if writes(txn) {
                    edges.push(self.known(txn), self.own(txn), Rel::AUX);
                }
            }
            // Visible writes committed earlier. In this graph WW means commit order only.
            edges.push(self.seen(txn), self.own(txn), Rel::WW);
            for (to, rel) in dependencies.out(txn).filter(|(to, _)| *to < self.txns) {
                match rel {
                    Rel::WW => edges.push(self.own(txn), self.own(to), Rel::WW),
                    Rel::WR => {
                        edges.push(self.own(txn), self.seen(to), Rel::WR);
                        if in_order {
                            edges.push(self.session(txn), self.seen(to), Rel::WR);
                        }
                    }
                    Rel::ORDER => {
                        edges.push(self.session(txn), self.session(to), Rel::ORDER);
                        if sees_own {
                            edges.push(self.session(txn), self.seen(to), Rel::ORDER);
                        }
                        if reads {
                            edges.push(self.seen(txn), self.seen(to), Rel::ORDER);
                        }
                        if causes {
                            edges.push(self.known(txn), self.known(to), Rel::ORDER);
                        }
                        if in_order && writes(to) {
                            edges.push(self.session(txn), self.own(to), Rel::WW);
                        }
                    }
                    _ => {}
                }
            }
        }
    }
}
