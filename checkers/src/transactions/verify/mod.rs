//! The independent verifier, which checks each certificate against the raw [`History`] without
//! using the search's data structures.
//!
//! Take the step "T1 precedes T2, because T2 read 5 from key `x`". The verifier scans the history
//! for all writes of 5 to `x`, and checks that T1 made the only one that did not fail, that both
//! transactions committed, and that T2's completion shows the 5. It then checks that the steps form
//! a cycle of the kind that the certificate names. A bug in a search can therefore cause `unknown`,
//! but not a false `invalid`.

mod raw;
mod replay;
mod sessions;

use deposed_history::{History, ListRef, Outcome, Position, ValueRef};
use rustc_hash::{FxHashMap, FxHashSet};

use self::replay::RawTxn;
use super::dependencies::timing::OrderKind;
use super::order::Isolation;
use super::predicates::AbsentRows;
use super::witness::certificate::{Certificate, EdgeReason, Proof, Step};
use crate::Budget;
use raw::{Pair, Raw, RawMop, Result, ensure};

pub(crate) use raw::{Rejection, Workload};

/// Verifies each certificate. With `dirty_reads`, observing an indeterminate transaction does not
/// prove that it committed.
pub(crate) fn verify<'h>(
    history: &'h History,
    workload: Workload,
    dirty_reads: bool,
    absent_rows: AbsentRows,
    certificates: &[Certificate<'h>],
    budget: &Budget,
) -> Vec<Result<()>> {
    if certificates.is_empty() {
        return Vec::new();
    }
    let mut raw = Raw {
        history,
        workload,
        dirty_reads,
        absent_rows,
        writers: FxHashMap::default(),
        observed: FxHashSet::default(),
    };
    let versions_read = certificates.iter().filter_map(|certificate| raw.version_read(certificate));
    let pairs: FxHashSet<Pair<'h>> =
        certificates.iter().flat_map(pairs).chain(versions_read).collect();
    let unseen: FxHashSet<Pair<'h>> = certificates.iter().flat_map(Raw::asserted_unseen).collect();
    raw.collect(&pairs, &unseen);
    let verify = |certificate| raw.verify(certificate, budget).and(raw.has_no_retry(certificate));
    certificates.iter().map(verify).collect()
}

/// The pairs whose writers matter to a certificate.
fn pairs<'h>(certificate: &Certificate<'h>) -> Vec<Pair<'h>> {
    let mut pairs: Vec<Pair<'h>> =
        certificate.commit_evidence.iter().map(|evidence| (evidence.key, evidence.value)).collect();
    match &certificate.proof {
        Proof::Cycle(_) | Proof::SessionCycle { .. } | Proof::NoOrder { .. } => {
            pairs.extend(
                certificate.proof.steps().iter().flat_map(|step| pairs_in_reason(&step.because)),
            );
        }
        &Proof::Aborted { key, value, .. }
        | &Proof::Future { key, value, .. }
        | &Proof::Duplicate { key, value, .. }
        | &Proof::Garbage { key, value, .. } => pairs.push((key, value)),
        &Proof::Intermediate { key, value, next, .. } => pairs.extend([(key, value), (key, next)]),
        &Proof::DirtyUpdate { key, value, after, .. } => pairs.extend([(key, value), (key, after)]),
        &Proof::OwnOrder { key, first, second, .. } => pairs.extend([(key, first), (key, second)]),
        Proof::Internal { .. }
        | Proof::MissedOwn { .. }
        | Proof::LostUpdate { .. }
        | Proof::DuplicateRow { .. }
        | Proof::RowOutOfRange { .. }
        | Proof::Incompatible { .. } => {}
    }
    pairs
}

/// The pairs whose writers matter to a step.
fn pairs_in_reason<'h>(because: &EdgeReason<'h>) -> Vec<Pair<'h>> {
    match *because {
        EdgeReason::ReadFrom { key, value } => vec![(key, value)],
        EdgeReason::Overwrote { key, before, after, .. }
        | EdgeReason::Outdated { key, before, after, .. } => vec![(key, before), (key, after)],
        EdgeReason::Superseded { key, before, after, seen, .. } => {
            vec![(key, before), (key, after), seen]
        }
        EdgeReason::Missed { key, after, .. } => vec![(key, after)],
        EdgeReason::RealTime | EdgeReason::Process => Vec::new(),
    }
}

impl<'h> Raw<'h> {
    /// The pairs that a certificate asserts were never read.
    fn asserted_unseen(certificate: &Certificate<'h>) -> Vec<Pair<'h>> {
        certificate
            .proof
            .steps()
            .iter()
            .filter_map(|step| match step.because {
                EdgeReason::Overwrote { key, after, seen: false, .. } => Some((key, after)),
                _ => None,
            })
            .collect()
    }

    /// The version read in a proof that relies on its value being unique.
    fn version_read(&self, certificate: &Certificate<'h>) -> Option<Pair<'h>> {
        let Proof::LostUpdate { one, key, .. } = certificate.proof else { return None };
        Some((key, self.read_before_write(one, key).ok()?))
    }

    /// Verifies that a dirty read cannot have seen a failed attempt to write one of a certificate's
    /// values in place of another attempt.
    fn has_no_retry(&self, certificate: &Certificate<'h>) -> Result<()> {
        for (key, value) in pairs(certificate).into_iter().filter(|_| self.dirty_reads) {
            if let attempts @ &[(first, _), (second, _), ..] = self.writes_of((key, value))
                && attempts.iter().any(|&(_, outcome)| outcome == Outcome::Fail)
            {
                return Err(Rejection::Retried { first, second });
            }
        }
        Ok(())
    }

    /// Verifies that a transaction committed.
    fn verify_committed(&self, certificate: &Certificate<'h>, txn: Position) -> Result<()> {
        match self.call(txn)?.outcome() {
            Outcome::Ok => Ok(()),
            Outcome::Fail => Err(format!("the transaction at {txn} failed").into()),
            Outcome::Info if self.dirty_reads => {
                let seen = format!("what was seen of the transaction at {txn}");
                Err(format!("{seen} may not have been committed").into())
            }
            Outcome::Info => {
                let reason =
                    certificate.commit_evidence.iter().find(|evidence| evidence.txn == txn);
                let reason =
                    reason.ok_or(format!("the transaction at {txn} may not have committed"))?;
                self.verify_wrote(txn, (reason.key, reason.value))?;
                self.verify_saw(reason.reader, (reason.key, reason.value))
            }
        }
    }

    fn verify(&self, certificate: &Certificate<'h>, budget: &Budget) -> Result<()> {
        let Certificate { name, ref proof, .. } = *certificate;
        ensure(
            can_prove(name, proof, self.absent_rows),
            format_args!("the proof does not establish {name}"),
        )?;
        match certificate.proof {
            Proof::Cycle(ref steps) => {
                self.verify_cycle(certificate, steps)?;
                match name {
                    "OTV" | "fractured-read" => self.verify_visibility(steps, name == "OTV"),
                    _ => verify_kind(name, steps, self.absent_rows),
                }
            }
            Proof::SessionCycle { ref cycle, ref causes } => {
                self.verify_cycle(certificate, cycle)?;
                causes.iter().flatten().try_for_each(|step| self.verify_step(certificate, step))?;
                self.verify_sessions(name, cycle, causes)
            }
            Proof::NoOrder { ref txns, isolation, order, ref known } => {
                let txns = self.raw_txns(certificate, txns, known)?;
                // A version's writer precedes its readers and the writers of later versions.
                let follows = |because: &EdgeReason<'_>| {
                    matches!(because, EdgeReason::ReadFrom { .. } | EdgeReason::Overwrote { .. })
                };
                let known: Vec<(Position, Position)> = known
                    .iter()
                    .filter(|step| follows(&step.because))
                    .map(|step| (step.from, step.to))
                    .collect();
                let is_explained =
                    replay::is_explained(&txns, &known, self.workload, isolation, order, budget);
                let is_explained =
                    is_explained.map_err(|why| Rejection::NotFinished(why.to_string()));
                ensure(!is_explained?, "some order explains it")
            }
            Proof::Aborted { reader, writer, key, value } => {
                self.verify_failed(writer, (key, value))?;
                self.verify_saw(reader, (key, value))
            }
            Proof::Intermediate { reader, writer, key, value, next } => {
                self.verify_wrote(writer, (key, value))?;
                ensure(writer != reader, "a transaction may read what it wrote")?;
                ensure(
                    self.wrote_before(writer, key, value, next)?,
                    "the value was the writer's final write",
                )?;
                self.verify_saw_newest(reader, (key, value))
            }
            Proof::Internal { txn, mop } => {
                self.acknowledged_mops(txn)?;
                let fits = self.is_internally_consistent(txn, mop)?;
                ensure(
                    !fits,
                    format_args!("the read {mop} of the transaction at {txn} is as expected"),
                )
            }
            Proof::MissedOwn { txn, mop } => {
                let mops = self.acknowledged_mops(txn)?;
                let &(f, key, read) = mops.get(mop).ok_or("there is no such read")?;
                let mut own = mops[..mop].iter().filter(|&&(f, k, _)| f != "r" && k == key);
                let is_missing = |&(.., value): &RawMop<'h>| !self.workload.shows(read, value);
                let missed = match self.workload {
                    Workload::Append => own.any(is_missing),
                    Workload::Register => own.next_back().is_some_and(is_missing),
                };
                ensure(
                    f == "r" && missed,
                    format_args!("the transaction at {txn} saw its own writes"),
                )
            }
            Proof::Future { txn, mop, key, value } => {
                self.verify_wrote(txn, (key, value))?;
                let mops = self.acknowledged_mops(txn)?;
                let &(f, k, read) = mops.get(mop).ok_or("there is no such read")?;
                let saw = f == "r" && k == key && self.workload.shows(read, value);
                let later = |&(f, k, v): &RawMop<'h>| f != "r" && k == key && v == value;
                let wrote = mops[mop..].iter().any(later);
                ensure(
                    saw && wrote,
                    format_args!("the transaction at {txn} did not read {value} before writing it"),
                )
            }
            Proof::DirtyUpdate { failed, txn, reader, key, value, after } => {
                self.verify_failed(failed, (key, value))?;
                self.verify_wrote(txn, (key, after))?;
                self.verify_committed(certificate, txn)?;
                ensure(
                    self.in_order(reader, key, value, after)?,
                    "the values are not in the stated order",
                )
            }
            Proof::LostUpdate { one, other, key } => {
                let a = self.read_before_write(one, key)?;
                let b = self.read_before_write(other, key)?;
                ensure(one != other && same_version(a, b), "they read different versions")?;
                let is_one_version = self.workload != Workload::Register
                    || self.possible_writers((key, a)).len() < 2;
                ensure(is_one_version, format_args!("{a} was written more than once"))
            }
            Proof::Duplicate { reader, key, value } => {
                self.has_lists()?;
                let writes = self.possible_writers((key, value)).len();
                let reads = self.reads(reader, key)?.into_iter();
                let most = reads.map(|read| read.items().filter(|v| *v == value).count());
                ensure(most.max() > Some(writes.max(1)), "the element is not duplicated")
            }
            Proof::DuplicateRow { reader, mop, key } => {
                let is_repeated = matches!(self.count_rows(reader, mop, key), Some((2.., _)));
                ensure(is_repeated, "the row is not duplicated")
            }
            Proof::RowOutOfRange { reader, mop, key } => {
                let is_stray = matches!(self.count_rows(reader, mop, key), Some((1.., false)));
                ensure(is_stray, "no such row is outside the range")
            }
            Proof::Incompatible { one, other, key } => {
                self.has_lists()?;
                let a = self.reads(one, key)?;
                let b = self.reads(other, key)?;
                let forks = |a: ValueRef<'_>, b: ValueRef<'_>| {
                    a.items().zip(b.items()).any(|(a, b)| a != b)
                };
                let forked = a.iter().any(|&a| b.iter().any(|&b| forks(a, b)));
                ensure(forked, "one read is a prefix of the other")
            }
            Proof::Garbage { reader, key, value } => {
                let written = self.writers.contains_key(&(key, value));
                ensure(!written, format_args!("{value} was written to key {key}"))?;
                self.verify_saw(reader, (key, value))
            }
            Proof::OwnOrder { txn, reader, key, first, second } => {
                self.has_lists()?;
                self.verify_wrote(txn, (key, first))?;
                self.verify_wrote(txn, (key, second))?;
                ensure(
                    self.wrote_before(txn, key, first, second)?,
                    "the values are not in the stated order",
                )?;
                let without = self.shows_without(reader, key, second, first)?;
                ensure(without, "no read contradicts the order of the two writes")
            }
        }
    }

    /// Verifies the premises of a no-order proof, and loads its transactions from the history.
    fn raw_txns(
        &self,
        certificate: &Certificate<'h>,
        txns: &[Position],
        known: &[Step<'h>],
    ) -> Result<Vec<RawTxn<'h>>> {
        known.iter().try_for_each(|step| self.verify_step(certificate, step))?;
        let raw = |&txn: &Position| {
            self.verify_committed(certificate, txn)?;
            let call = self.call(txn)?;
            let completion = call.acknowledgement();
            let process = self.history.op(txn).process();
            Ok(RawTxn { mops: self.mops(&call), invocation: txn, completion, process })
        };
        txns.iter().map(raw).collect()
    }

    /// Verifies that the steps form a cycle and that each one holds.
    fn verify_cycle(&self, certificate: &Certificate<'h>, steps: &[Step<'h>]) -> Result<()> {
        ensure(steps.len() > 1, "a cycle needs at least two steps")?;
        let is_path = steps.windows(2).all(|pair| pair[0].to == pair[1].from);
        let is_closed = steps[steps.len() - 1].to == steps[0].from;
        // The anomaly's name depends on which steps are adjacent.
        ensure(is_path && is_closed, "the steps are not in cycle order")?;
        steps.iter().try_for_each(|step| self.verify_step(certificate, step))
    }

    fn verify_step(&self, certificate: &Certificate<'h>, step: &Step<'h>) -> Result<()> {
        let Step { from, to, because } = *step;
        ensure(from != to, format_args!("{from} cannot depend on itself"))?;
        self.verify_committed(certificate, from)?;
        self.verify_committed(certificate, to)?;
        match because {
            EdgeReason::RealTime | EdgeReason::Process => {
                let call = self.call(from)?;
                let before = call.acknowledgement();
                let ended = before.is_some_and(|completion| completion < to);
                let process = |position| self.history.op(position).process();
                let same = matches!(because, EdgeReason::RealTime) || process(from) == process(to);
                ensure(ended && same, format_args!("{from} had not returned before {to} began"))
            }
            EdgeReason::ReadFrom { key, value } => {
                self.verify_wrote(from, (key, value))?;
                // A list also shows the writes before its newest, which only visibility counts.
                match certificate.name {
                    "OTV" | "fractured-read" | "non-monotonic-read" | "causality-violation" => {
                        self.verify_saw(to, (key, value))
                    }
                    _ => self.verify_saw_newest(to, (key, value)),
                }
            }
            EdgeReason::Overwrote { key, before, after, reader, seen } => {
                self.verify_wrote(from, (key, before))?;
                self.verify_wrote(to, (key, after))?;
                self.verify_saw(reader, (key, before))?;
                let later = if seen {
                    self.in_order(reader, key, before, after)?
                } else {
                    !self.observed.contains(&(key, after))
                };
                ensure(later, format_args!("{after} may be before {before}"))
            }
            EdgeReason::Superseded { key, before, after, reader, seen: (seen_key, seen) } => {
                self.verify_wrote(from, (key, before))?;
                self.verify_wrote(from, (seen_key, seen))?;
                self.verify_wrote(to, (key, after))?;
                self.verify_saw(reader, (seen_key, seen))?;
                self.verify_saw_newest(reader, (key, after))?;
                ensure(reader != from && reader != to, "it needs three transactions")
            }
            EdgeReason::Outdated { key, before, after, reader } => {
                self.verify_wrote(from, (key, before))?;
                self.verify_wrote(to, (key, after))?;
                self.verify_saw_newest(reader, (key, after))?;
                ensure(reader != from && reader != to, "it needs three transactions")
            }
            EdgeReason::Missed { key, mop, after } => {
                self.verify_wrote(to, (key, after))?;
                let mops = self.acknowledged_mops(from)?;
                let &(f, k, read) = mops.get(mop).ok_or("there is no such read")?;
                // A register read proves that it missed a write only if it returned nil.
                let is_informative = self.workload == Workload::Append || read.is_nil();
                let missed =
                    f == "r" && k == key && is_informative && !self.workload.shows(read, after);
                ensure(missed, format_args!("the transaction at {from} did not miss {after}"))
            }
        }
    }

    /// Verifies that a cycle follows from writes being visible together, which with `only_afterwards`
    /// they need be only to later reads.
    fn verify_visibility(&self, steps: &[Step<'h>], only_afterwards: bool) -> Result<()> {
        let reads_of = |txn, (key, value): Pair<'h>, as_newest: bool| -> Result<Vec<usize>> {
            let mops = self.acknowledged_mops(txn)?.into_iter().enumerate();
            let reads = mops.filter(|&(_, (f, k, read))| {
                let is_newest = self.workload.newest(read) == value;
                f == "r"
                    && k == key
                    && self.workload.shows(read, value)
                    && (is_newest || !as_newest)
            });
            Ok(reads.map(|(mop, _)| mop).collect())
        };
        for (at, step) in steps.iter().enumerate() {
            let (seen, read) = match (step.because, steps[(at + 1) % steps.len()].because) {
                (EdgeReason::ReadFrom { .. }, _) => continue,
                (EdgeReason::Superseded { key, after, reader, seen, .. }, _) => {
                    (reads_of(reader, seen, false)?, reads_of(reader, (key, after), true)?)
                }
                (EdgeReason::Missed { mop, .. }, EdgeReason::ReadFrom { key, value })
                    if steps.len() == 2 =>
                {
                    (reads_of(step.from, (key, value), false)?, vec![mop])
                }
                _ => return Err("the cycle does not follow from what was visible".into()),
            };
            ensure(
                !only_afterwards || seen.first() < read.last(),
                "the write was not visible yet",
            )?;
        }
        Ok(())
    }

    /// Rejects registers, whose reads do not reveal earlier values.
    fn has_lists(&self) -> Result<()> {
        ensure(self.workload == Workload::Append, "a register has no elements")
    }
}

/// Whether this kind of proof can establish `anomaly`. Cycles are classified separately.
fn can_prove(anomaly: &str, proof: &Proof<'_>, absent_rows: AbsentRows) -> bool {
    let names: &[&str] = match *proof {
        Proof::Internal { .. } if absent_rows == AbsentRows::Read => &["phantom-read"],
        Proof::LostUpdate { .. } if absent_rows == AbsentRows::Read => &["G-single"],
        Proof::SessionCycle { .. } => {
            &["missed-session-write", "non-monotonic-read", "causality-violation"]
        }
        Proof::Cycle(_) => return true,
        Proof::NoOrder { isolation, order, .. } => match (isolation, order) {
            (Isolation::Serial, OrderKind::Data) => &["PL-2.99-cycle-exists", "PL-3-cycle-exists"],
            (Isolation::Serial, OrderKind::Process) => {
                &["strong-session-serializable-cycle-exists"]
            }
            (Isolation::Serial, OrderKind::RealTime) => &["PL-SS-cycle-exists"],
            (Isolation::Cursor, OrderKind::Data) => &["G-cursor"],
            (Isolation::Cursor, _) => &[],
            (Isolation::Snapshot, OrderKind::Data) => &["PL-SI-cycle-exists"],
            (Isolation::Snapshot, OrderKind::Process) => {
                &["strong-session-snapshot-isolation-cycle-exists"]
            }
            (Isolation::Snapshot, OrderKind::RealTime) => {
                &["strong-snapshot-isolation-cycle-exists"]
            }
        },
        Proof::Aborted { .. } => &["G1a"],
        Proof::Intermediate { .. } => &["G1b"],
        Proof::Internal { .. } => &["internal"],
        Proof::MissedOwn { .. } => &["missed-own-write"],
        Proof::Future { .. } => &["future-read"],
        Proof::DirtyUpdate { .. } => &["dirty-update"],
        Proof::LostUpdate { .. } => &["lost-update"],
        Proof::Duplicate { .. } | Proof::DuplicateRow { .. } => &["duplicate-elements"],
        Proof::Incompatible { .. } => &["incompatible-order"],
        Proof::Garbage { .. } | Proof::RowOutOfRange { .. } => &["garbage-read"],
        Proof::OwnOrder { .. } => &["cyclic-versions"],
    };
    names.contains(&anomaly)
}

/// Verifies that a cycle matches the name of its anomaly.
fn verify_kind(anomaly: &str, steps: &[Step<'_>], absent_rows: AbsentRows) -> Result<()> {
    let is_rw = |at: usize| matches!(steps[at % steps.len()].because, EdgeReason::Missed { .. });
    let has = |f: fn(&EdgeReason<'_>) -> bool| steps.iter().any(|step| f(&step.because));
    ensure(
        !has(|b| matches!(b, EdgeReason::Superseded { .. } | EdgeReason::Outdated { .. })),
        "an edge is only inferred",
    )?;
    let base = match (0..steps.len()).filter(|&at| is_rw(at)).count() {
        0 if has(|b| matches!(b, EdgeReason::ReadFrom { .. })) => "G1c",
        0 => "G0",
        1 => "G-single-item",
        _ if (0..steps.len()).any(|at| is_rw(at) && is_rw(at + 1)) => "G2-item",
        _ => "G-nonadjacent-item",
    };
    let suffix = if has(|b| matches!(b, EdgeReason::RealTime)) {
        "-realtime"
    } else if has(|b| matches!(b, EdgeReason::Process)) {
        "-process"
    } else {
        ""
    };
    let base = match absent_rows {
        AbsentRows::Ignored => base,
        AbsentRows::Read => base.trim_end_matches("-item"),
    };
    let name = format!("{base}{suffix}");
    ensure(name == anomaly, format_args!("the cycle is a {name}"))
}

/// Whether two reads returned the same version. An empty list equals nil.
fn same_version(a: ValueRef<'_>, b: ValueRef<'_>) -> bool {
    let empty = |v: ValueRef<'_>| v.is_nil() || v.as_list().is_some_and(ListRef::is_empty);
    a == b || empty(a) && empty(b)
}
