//! The rules for the contents of a partition: it keeps its committed records, in the order of their sends.
//!
//! A read that lacks a record may only lag. It proves a loss if it has got beyond that record, because it has a
//! higher offset, or a record that was sent later. That is why a workload sends one more record to each partition
//! before its final reads.

use deposed_history::Call;

use super::findings::Findings;
use super::operations::RecordId;
use super::records::{Partition, Records};
use super::violation::{Beyond, Sighting, Violation};
use crate::Undecided;
use crate::analysis::counted;

pub(super) fn check<'h>(records: &mut Records<'_, 'h>, findings: &mut Findings<'h>) {
    for index in 0..records.partitions.len() {
        for id in missing_records(records, &records.partitions[index], findings) {
            records.lives[id].is_lost = true;
        }
        check_order(records, &records.partitions[index], findings);
    }
}

/// Finds the committed records that the last read lacks, or in whose place a consumer got another.
fn missing_records<'h>(
    records: &Records<'_, 'h>,
    partition: &Partition<'h>,
    findings: &mut Findings<'h>,
) -> Vec<RecordId> {
    let read = partition.last_read.as_ref().map(|(read, _)| *read);
    let contents = partition.last_read.iter().flat_map(|(_, contents)| contents).copied();
    let highest = contents.clone().max_by_key(|delivery| delivery.offset);
    let mut by_id =
        Vec::from_iter(contents.filter_map(|got| Some((records.id_of(got.record)?, got))));
    by_id.sort_by_key(|&(id, _)| id);
    let mut lost = Vec::new();
    for &id in &partition.records {
        let last_reader = records.lives[id].last_reader;
        let reader = records.proof_of_commit(id).map(Call::invocation);
        let is_missing = match last_reader {
            None => records.is_acknowledged(id) || reader.is_some(),
            // A record that was delivered does not tear its transaction: the read has skipped it or replaced it.
            Some(_) => records.is_acknowledged(id) && last_reader < read,
        };
        if !is_missing {
            continue;
        }
        let offset = records.operations.sends[id.index()].offset;
        let by_offset = highest.filter(|last| offset.is_some_and(|own| own <= last.offset));
        let by_read = by_offset.map(Beyond::ByOffset).or_else(|| sent_later(records, id, &by_id));
        let other =
            offset.and_then(|own| partition.delivered.get(&own)).filter(|_| last_reader.is_none());
        if let Some(beyond) = by_read.or(other.copied().map(Beyond::InItsPlace)) {
            let writer = records.writer(id).call.invocation();
            findings.add(Violation::Lost { writer, reader, record: records.record(id), beyond });
            lost.push(id);
        }
    }
    lost
}

/// Finds a record that must lie after `id` among those of a read, which are in the order of their sends.
fn sent_later<'h>(
    records: &Records<'_, 'h>,
    id: RecordId,
    read: &[(RecordId, Sighting<'h>)],
) -> Option<Beyond<'h>> {
    let &(next, sibling) = read.get(read.partition_point(|&(other, _)| other < id))?;
    if records.txn_of(next) == records.txn_of(id) {
        return Some(Beyond::ByStep(sibling));
    }
    let (&(last, later), evidence) = read.last().zip(records.evidence(id))?;
    let is_later = evidence.last_event() < records.writer(last).call.invocation();
    is_later.then_some(Beyond::ByTime { later, evidence: evidence.invocation() })
}

/// Finds the records that lie before one that was written before they were sent.
fn check_order<'h>(
    records: &Records<'_, 'h>,
    partition: &Partition<'h>,
    findings: &mut Findings<'h>,
) {
    // The offset of a lost record is used again, which is no anomaly of its own.
    let kept = partition.records.iter().filter(|&&id| !records.lives[id].is_lost);
    let placed = Vec::from_iter(kept.filter_map(|&id| Some((id, records.lives[id].place?))));
    let with_evidence =
        |&(id, place): &(RecordId, Sighting<'h>)| Some((records.evidence(id)?, place));
    let mut written = Vec::from_iter(placed.iter().filter_map(with_evidence));
    written.sort_by_key(|(evidence, _)| evidence.last_event());
    let mut written = written.into_iter().peekable();

    let mut highest: Option<(Call, Sighting<'h>)> = None;
    let mut previous: Option<(RecordId, Sighting<'h>)> = None;
    for (id, second) in placed {
        let sent = records.writer(id).call.invocation();
        while let Some(earlier) = written.next_if(|(evidence, _)| evidence.last_event() < sent) {
            if highest.is_none_or(|(_, place)| place.offset < earlier.1.offset) {
                highest = Some(earlier);
            }
        }
        let sibling = previous.filter(|&(other, _)| records.txn_of(other) == records.txn_of(id));
        if let Some((evidence, first)) = highest.filter(|(_, first)| first.offset > second.offset) {
            let evidence = evidence.invocation();
            findings.add(Violation::Reordered { first, second, evidence, is_one_txn: false });
        } else if let Some((_, first)) = sibling.filter(|(_, first)| first.offset > second.offset) {
            findings.add(Violation::Reordered { first, second, evidence: sent, is_one_txn: true });
        }
        previous = Some((id, second));
    }
}

/// Reports the committed records that are neither known to be there nor known to be lost.
pub(super) fn unseen(records: &Records<'_, '_>) -> Option<Undecided> {
    let history = records.operations.history;
    let is_unseen = |&id: &RecordId| {
        let life = &records.lives[id];
        let Partition { last_read, delivered, .. } =
            &records.partitions[&records.record(id).partition];
        let is_there = match last_read {
            Some((read, _)) => life.last_reader >= Some(*read),
            None => life.last_reader.is_some(),
        };
        // Nobody need have looked for the other records of a transaction that was seen.
        let is_overtaken = |last: &Sighting<'_>| match life.place {
            Some(own) => last.offset > own.offset,
            None => records.id_of(last.record) > Some(id),
        };
        let is_seen_to_commit = records.proof_of_commit(id).is_some()
            && (last_read.is_some() || delivered.values().next_back().is_some_and(is_overtaken));
        (records.is_acknowledged(id) || is_seen_to_commit) && !is_there && !life.is_lost
    };
    let mut unseen = records.ids().filter(is_unseen);
    let first = unseen.next().filter(|_| !history.header().is_prefix)?;
    let record = records.record(first);
    let reason = format!(
        "the last reads did not get as far as {}, such as {} in {}: the store lags, has lost the end of a \
         partition, or waits for a transaction that never ends",
        counted(1 + unseen.count(), "committed record"),
        record.value,
        record.partition
    );
    Some(
        Undecided::since(history, records.writer(first).call.invocation(), reason)
            .for_lack_of_reads(),
    )
}
