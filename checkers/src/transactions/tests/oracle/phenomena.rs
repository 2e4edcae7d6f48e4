//! An oracle for Adya's phenomena ("Weak consistency", MIT 1999), which tries every version order
//! and every outcome of indeterminate transactions.

use deposed_history::OpType;

use super::{KEYS, Mop, SmallHistory, Txn, mask, permutations, written};

/// The phenomenon that a level forbids in addition to G1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Forbids {
    Nothing,
    /// G-cursor: another write falls between a transaction's read and write of a key.
    Cursor,
    /// Observed transaction vanishes (Bailis et al., "Highly available transactions", VLDB 2013): a read
    /// missed a write of a transaction from which the same transaction had read before.
    Vanishing,
    /// A fractured read: the same, in either order.
    Fractured,
    /// A read misses, or a write does not follow, an earlier write of the same process to its key.
    MissedSessionWrite,
    /// A read misses a write that an earlier transaction of the same process has read.
    NonMonotonicRead,
    /// A read misses a write that leads to it, or the commits contradict the order of a process.
    CausalityViolation,
    /// G2-item: a cycle with a rw.
    Any,
}

/// A direct dependency between two transactions, by their numbers.
struct Edge {
    from: usize,
    to: usize,
    kind: Kind,
    key: usize,
    /// The index of the read in its transaction.
    mop: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Ww,
    Wr,
    Rw,
}

impl SmallHistory {
    /// Whether some version order avoids G1 and the phenomenon. Returns `None` if the history is
    /// too large or has an internal inconsistency that the phenomena do not cover.
    pub(crate) fn avoids(&self, forbids: Forbids) -> Option<bool> {
        let acknowledged = |txn: &&Txn| txn.kind == OpType::Ok;
        if self.misses_own_write() {
            return Some(false);
        }
        let is_consistent = |txn| agrees_with_itself(self.append, txn);
        if forbids == Forbids::CausalityViolation
            && !self.txns.iter().filter(acknowledged).all(is_consistent)
        {
            return Some(false);
        }
        let itself = |txn: &Txn| match self.append {
            true => agrees_with_itself(true, txn),
            false => true,
        };
        if !self.txns.iter().filter(acknowledged).all(itself) {
            return None;
        }
        let counted: Vec<&Txn> = self.txns.iter().filter(|t| t.kind != OpType::Fail).collect();
        if !self.append && counted.len() > REGISTERS_MAX {
            return None;
        }
        let needed = mask(&counted, |txn| txn.kind == OpType::Ok);
        let mut avoided = false;
        for set in (0..1u32 << counted.len()).filter(|set| set & needed == needed) {
            let txns: Vec<&Txn> =
                (0..counted.len()).filter(|at| set >> at & 1 == 1).map(|at| counted[at]).collect();
            each_order(self.append, &txns, &mut Vec::new(), &mut |orders| {
                avoided = avoided || !Graph::of(self.append, &txns, orders).shows(forbids, orders);
            });
        }
        Some(avoided)
    }

    /// Whether a transaction missed what it had written, which Adya's model allows at no level.
    pub(crate) fn misses_own_write(&self) -> bool {
        self.txns.iter().any(|txn| txn.kind == OpType::Ok && !sees_own_writes(self.append, txn))
    }
}

/// The transaction limit for registers, whose reads prune few version orders.
const REGISTERS_MAX: usize = 4;

/// Whether a transaction's reads agree with its earlier reads and writes.
pub(crate) fn agrees_with_itself(append: bool, txn: &Txn) -> bool {
    (0..KEYS).all(|key| {
        let mut own: Vec<i64> = Vec::new();
        let mut known: Option<Vec<i64>> = None;
        txn.mops.iter().filter(|mop| mop.key == key).all(|mop| {
            if let Some(value) = mop.write {
                own.push(value);
                if append {
                    known.iter_mut().for_each(|known| known.push(value));
                } else {
                    known = Some(vec![value]);
                }
                return true;
            }
            let agrees = match &known {
                Some(known) => *known == mop.read,
                None => mop.read.ends_with(&own),
            };
            known = Some(mop.read.clone());
            agrees
        })
    })
}

/// Whether each read shows what the transaction had appended to its key, or had last written to it.
pub(crate) fn sees_own_writes(append: bool, txn: &Txn) -> bool {
    let reads = (0..txn.mops.len()).filter(|&number| txn.mops[number].write.is_none());
    reads.into_iter().all(|number| {
        let own = written_before(txn, number);
        let due = if append { &own[..] } else { &own[own.len().saturating_sub(1)..] };
        due.iter().all(|value| txn.mops[number].read.contains(value))
    })
}

/// Visits all version orders in which every read returns a committed version, which excludes G1a
/// and G1b.
fn each_order(
    append: bool,
    txns: &[&Txn],
    chosen: &mut Vec<Vec<usize>>,
    visit: &mut impl FnMut(&[Vec<usize>]),
) {
    let version = if append { list_version } else { register_version };
    let key = chosen.len();
    if key == KEYS {
        return visit(chosen);
    }
    let writers: Vec<usize> =
        (0..txns.len()).filter(|&at| written(txns[at], key).next().is_some()).collect();
    let mut orders: Vec<Vec<usize>> = Vec::new();
    permutations(writers.len(), &mut Vec::new(), &mut |order| {
        let order: Vec<usize> = order.iter().map(|&at| writers[at]).collect();
        if reads(txns, key).all(|(at, mop)| version(txns, &order, at, mop).is_some()) {
            orders.push(order);
        }
    });
    for order in orders {
        chosen.push(order);
        each_order(append, txns, chosen, visit);
        chosen.pop();
    }
}

/// The transaction and micro-operation index of each acknowledged read of a key.
fn reads<'a>(txns: &'a [&Txn], key: usize) -> impl Iterator<Item = (usize, usize)> + 'a {
    let acknowledged = txns.iter().enumerate().filter(|(_, txn)| txn.kind == OpType::Ok);
    acknowledged.flat_map(move |(at, txn)| {
        let mops = txn.mops.iter().enumerate();
        mops.filter(move |(_, mop)| mop.key == key && mop.write.is_none())
            .map(move |(number, _)| (at, number))
    })
}

/// The version that a list read observed, as the number of other writers it includes.
fn list_version(txns: &[&Txn], order: &[usize], reader: usize, number: usize) -> Option<usize> {
    let Mop { key, read, .. } = &txns[reader].mops[number];
    let own = written_before(txns[reader], number);
    // All earlier versions precede the reader's own appends.
    let others = order.iter().take_while(|&&writer| writer != reader);
    let mut elements: Vec<i64> = Vec::new();
    let mut place = 0;
    for &writer in others {
        if own.is_empty() && elements.len() >= read.len() {
            break;
        }
        elements.extend(written(txns[writer], *key));
        place += 1;
    }
    elements.extend(own);
    (elements == *read).then_some(place)
}

/// The 1-based position of the version that a register read observed, or 0 for nil or an own write.
fn register_version(txns: &[&Txn], order: &[usize], reader: usize, number: usize) -> Option<usize> {
    let Mop { key, read, .. } = &txns[reader].mops[number];
    match read.last() {
        Some(_) if !written_before(txns[reader], number).is_empty() => Some(0),
        None => Some(0),
        last => {
            let wrote = |&writer: &usize| written(txns[writer], *key).last() == last.copied();
            Some(order.iter().position(wrote)? + 1)
        }
    }
}

/// The transaction's earlier writes to the key of micro-operation `number`.
fn written_before(txn: &Txn, number: usize) -> Vec<i64> {
    let key = txn.mops[number].key;
    txn.mops[..number].iter().filter(|mop| mop.key == key).filter_map(|mop| mop.write).collect()
}

/// Adya's direct serialization graph.
struct Graph<'a> {
    append: bool,
    txns: &'a [&'a Txn],
    edges: Vec<Edge>,
    /// The reader, the index of its read, and the writer of each version that the read shows.
    seen: Vec<(usize, usize, usize)>,
}

impl<'a> Graph<'a> {
    fn of(append: bool, txns: &'a [&'a Txn], orders: &[Vec<usize>]) -> Self {
        let version = if append { list_version } else { register_version };
        let mut edges = Vec::new();
        let mut seen = Vec::new();
        for (key, order) in orders.iter().enumerate() {
            for (reader, mop) in reads(txns, key) {
                let read = &txns[reader].mops[mop].read;
                let is_shown = |&&writer: &&usize| {
                    writer != reader
                        && written(txns[writer], key).any(|value| read.contains(&value))
                };
                seen.extend(order.iter().filter(is_shown).map(|&writer| (reader, mop, writer)));
            }
            for pair in order.windows(2) {
                edges.push(Edge { from: pair[0], to: pair[1], kind: Kind::Ww, key, mop: 0 });
            }
            let of_others = |&(reader, mop): &(usize, usize)| {
                let own: &Txn = txns[reader];
                written_before(own, mop).is_empty()
            };
            for (reader, mop) in reads(txns, key).filter(of_others) {
                let Some(place) = version(txns, order, reader, mop) else { continue };
                if let Some(&from) = place.checked_sub(1).and_then(|before| order.get(before)) {
                    edges.push(Edge { from, to: reader, kind: Kind::Wr, key, mop });
                }
                if let Some(&to) = order.get(place).filter(|&&next| next != reader) {
                    edges.push(Edge { from: reader, to, kind: Kind::Rw, key, mop });
                }
            }
        }
        Self { append, txns, edges, seen }
    }

    /// The transitive closure, as a bit set per transaction.
    fn reach(&self, keep: impl Fn(&Edge) -> bool) -> Vec<u32> {
        let count = self.txns.len();
        closure(count, |from, to| {
            self.edges.iter().any(|edge| (edge.from, edge.to) == (from, to) && keep(edge))
        })
    }

    /// Whether one process completed `from` and then ran `to`.
    fn is_session(&self, from: usize, to: usize) -> bool {
        let from = self.txns[from];
        let to = self.txns[to];
        from.process == to.process && from.kind == OpType::Ok && from.ret < to.inv
    }

    /// Whether a read of a key misses a write that `must_see(writer, reader, key)`.
    fn misses(
        &self,
        orders: &[Vec<usize>],
        must_see: impl Fn(usize, usize, usize) -> bool,
    ) -> bool {
        let version = if self.append { list_version } else { register_version };
        orders.iter().enumerate().any(|(key, order)| {
            reads(self.txns, key).any(|(reader, mop)| {
                let is_own = !self.append && !written_before(self.txns[reader], mop).is_empty();
                let unseen = &order[version(self.txns, order, reader, mop).unwrap()..];
                !is_own
                    && unseen
                        .iter()
                        .any(|&writer| writer != reader && must_see(writer, reader, key))
            })
        })
    }

    /// Whether the graph has G1c or the forbidden phenomenon.
    fn shows(&self, forbids: Forbids, orders: &[Vec<usize>]) -> bool {
        let flow = self.reach(|edge| edge.kind != Kind::Rw);
        if (0..self.txns.len()).any(|txn| flow[txn] >> txn & 1 == 1) {
            return true;
        }
        let comes_back = |reach: &[u32], edge: &Edge| reach[edge.to] >> edge.from & 1 == 1;
        let mut rw = self.edges.iter().filter(|edge| edge.kind == Kind::Rw);
        let place = |key: usize, txn| orders[key].iter().position(|&writer| writer == txn);
        match forbids {
            Forbids::Nothing => false,
            Forbids::Cursor => rw.any(|edge| place(edge.key, edge.from) > place(edge.key, edge.to)),
            Forbids::Vanishing | Forbids::Fractured => rw.any(|missed| {
                self.seen.iter().any(|&(reader, mop, writer)| {
                    reader == missed.from
                        && (forbids == Forbids::Fractured || mop < missed.mop)
                        && place(missed.key, writer) >= place(missed.key, missed.to)
                })
            }),
            Forbids::MissedSessionWrite => {
                let is_reversed = |order: &Vec<usize>| {
                    (0..order.len()).any(|at| {
                        order[at..].iter().any(|&later| self.is_session(later, order[at]))
                    })
                };
                orders.iter().any(is_reversed)
                    || self.misses(orders, |writer, reader, _| self.is_session(writer, reader))
            }
            Forbids::NonMonotonicRead => self.misses(orders, |writer, reader, key| {
                self.seen.iter().any(|&(earlier, mop, seen)| {
                    seen == writer
                        && self.txns[earlier].mops[mop].key == key
                        && self.is_session(earlier, reader)
                })
            }),
            Forbids::CausalityViolation => {
                let count = self.txns.len();
                let commits = closure(count, |from, to| {
                    flow[from] >> to & 1 == 1 || self.is_session(from, to)
                });
                let is_seen = |from, to| {
                    self.seen.iter().any(|&(reader, _, writer)| (writer, reader) == (from, to))
                };
                let leads =
                    closure(count, |from, to| is_seen(from, to) || self.is_session(from, to));
                (0..count).any(|txn| commits[txn] >> txn & 1 == 1)
                    || self.misses(orders, |writer, reader, _| leads[writer] >> reader & 1 == 1)
            }
            Forbids::Any => {
                let all = self.reach(|_| true);
                rw.any(|edge| comes_back(&all, edge))
            }
        }
    }
}

/// The transitive closure of a relation, as a bit set per transaction.
fn closure(count: usize, has_edge: impl Fn(usize, usize) -> bool) -> Vec<u32> {
    let successors = |from| (0..count).filter(|&to| has_edge(from, to)).map(|to| 1 << to).sum();
    let mut reach: Vec<u32> = (0..count).map(successors).collect();
    for via in 0..count {
        for from in 0..count {
            if reach[from] >> via & 1 == 1 {
                reach[from] |= reach[via];
            }
        }
    }
    reach
}
