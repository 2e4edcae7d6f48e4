//! Building certificates from search results, by translating node numbers into history terms.

use super::certificate::{Certificate, CommitEvidence, EdgeReason, Findings, Proof, Step};
use crate::graph::Rel;
use crate::transactions::dependencies::cycles::Cycles;
use crate::transactions::dependencies::timing::OrderKind;
use crate::transactions::levels::decision::Reason;
use crate::transactions::txns::{Mop, Txns};

/// Justifies each edge of a cycle. An edge without a reason is omitted, which makes verification
/// fail.
pub(crate) fn cycle_proof<'h>(
    txns: &Txns<'h>,
    order: OrderKind,
    steps: &[(u32, Rel)],
    reason: &Reason<'_, 'h>,
) -> Proof<'h> {
    let next = steps.iter().cycle().skip(1);
    let proven = steps.iter().zip(next).filter_map(|(&(from, rel), &(to, _))| {
        let because = match (rel, order) {
            (Rel::ORDER, OrderKind::Process) => EdgeReason::Process,
            (Rel::ORDER, _) => EdgeReason::RealTime,
            _ => reason(from, rel, to)?,
        };
        Some(Step { from: txns.invoke(from), to: txns.invoke(to), because })
    });
    Proof::Cycle(proven.collect())
}

/// Adds cycles to the findings.
pub(crate) fn add_cycles<'h>(
    txns: &Txns<'h>,
    cycles: Cycles,
    reason: &Reason<'_, 'h>,
    found: &mut Findings<'h>,
) {
    for (name, count) in cycles.counts {
        *found.counts.entry(name).or_default() += count;
    }
    for cycle in cycles.shown {
        let proof = cycle_proof(txns, cycle.order, &cycle.steps, reason);
        let certificate = Certificate { name: cycle.name, proof, happened: Vec::new() };
        found.shown.entry(cycle.name).or_default().push(certificate);
    }
}

/// Adds evidence that a certificate's indeterminate transactions committed. `reader_of` returns a
/// transaction that observed a write.
pub(crate) fn add_commit_evidence<'h>(
    txns: &Txns<'h>,
    certificate: &mut Certificate<'h>,
    reader_of: impl Fn(&Mop) -> Option<u32>,
) {
    for position in certificate.proof.txns() {
        let Some(txn) = txns.at(position).filter(|&txn| !txns.is_acknowledged(txn)) else {
            continue;
        };
        let mut known = txns.writes(txn).filter(|mop| txns.writer(mop.data).is_some());
        certificate.happened.extend(known.find_map(|mop| {
            Some(CommitEvidence {
                txn: position,
                key: txns.key_value(mop.key()),
                value: txns.original_value(mop.data),
                reader: txns.invoke(reader_of(mop)?),
            })
        }));
    }
}
