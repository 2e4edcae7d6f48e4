//! Verification of lost and duplicated writes.
//!
//! An acknowledged write is lost if the best record of the resource's final state lacks it. In order of
//! authority, those records are the snapshots of the last epoch, the final reads, the resource's log, and
//! the reads in an epoch after the write's.

use std::collections::BTreeSet;

use deposed_history::Position;
use deposed_history::fencing::{LogEvent, Seen, Served};

use super::event::Event;
use super::index::Verifier;
use super::rejection::{Rejection, require};

impl<'h> Verifier<'h> {
    /// Verifies that the write in a witness is lost.
    pub(super) fn verify_witness_is_lost(&self, witness: &[Event<'_>]) -> Result<(), Rejection> {
        for event in witness.iter().filter(|event| event.call.is_some()) {
            if let Some(id) = event.id() {
                return self.verify_lost(event.resource, id);
            }
        }
        Err(Rejection::NoWitness)
    }

    /// Verifies that a write was acknowledged and is lost.
    pub(super) fn verify_lost(&self, resource: Option<&str>, id: &str) -> Result<(), Rejection> {
        let acknowledged = self.attempts(resource, id).into_iter().filter(Event::happened);
        let write = acknowledged.min_by_key(Event::completion).ok_or(Rejection::NotAcknowledged)?;
        // The rest of the history may yet show the write.
        require(!self.history.header().is_prefix, Rejection::NoEvidence)?;
        let all_miss_it =
            |seen: &[Event<'_>]| seen.iter().all(|event| self.misses(event, resource, id));

        let snapshots = self.last_snapshots(resource);
        if !snapshots.is_empty() {
            return require(all_miss_it(&snapshots), Rejection::Survives);
        }

        let final_reads = self.final_reads(resource);
        let is_read_later = final_reads.iter().any(|read| Some(read.position) > write.completion());
        if is_read_later && all_miss_it(&final_reads) {
            return Ok(());
        }

        if self.is_logged(resource) {
            require(self.logs_ids(resource), Rejection::NoEvidence)?;
            let is_in_log = self.events_of_write(resource, id).iter().any(is_accepted_line);
            return require(!is_in_log, Rejection::Survives);
        }

        let is_in_final_reads =
            !final_reads.is_empty() && final_reads.iter().all(|read| lists(read, id));
        require(!is_in_final_reads, Rejection::Survives)?;
        self.verify_lost_in_later_epoch(&write, id)
    }

    /// Verifies that no read of a later epoch has a write, and that one of them had to.
    fn verify_lost_in_later_epoch(&self, write: &Event<'_>, id: &str) -> Result<(), Rejection> {
        let epoch = server_of(write).ok_or(Rejection::NoEvidence)?.epoch;
        let completion = write.completion().ok_or(Rejection::NoEvidence)?;
        let mut has_evidence = false;
        let mut is_seen = false;
        for read in self.observations(write.resource) {
            let Some(server) = server_of(&read) else { continue };
            if read.f != "read" || read.position <= completion || server.epoch <= epoch {
                continue;
            }
            match read.seen() {
                Some(Seen::Every(ids)) => {
                    has_evidence |= server.leader || self.guarantees.linearizable_reads;
                    is_seen |= ids.contains(&id);
                }
                Some(Seen::Last(last)) => is_seen |= last == Some(id),
                // A reply that cannot be decoded may have it.
                None => is_seen = true,
            }
        }
        require(has_evidence, Rejection::NoEvidence)?;
        require(!is_seen, Rejection::Survives)
    }

    /// Verifies that the resource logged one write twice, or that a read or a last snapshot lists one twice.
    pub(super) fn verify_applied_twice(&self, witness: &[Event<'_>]) -> Result<(), Rejection> {
        let lines = witness.iter().filter(|event| is_accepted_line(event) && event.id().is_some());
        if let [first, second] = Vec::from_iter(lines)[..] {
            let is_same_write = first.resource == second.resource && first.id() == second.id();
            return require(
                is_same_write && first.position != second.position,
                Rejection::AppliedOnce,
            );
        }
        let observation =
            witness.iter().find(|event| has_duplicate(event)).ok_or(Rejection::AppliedOnce)?;
        let is_read = observation.call.is_some();
        let snapshots = self.last_snapshots(observation.resource);
        let is_last_snapshot =
            snapshots.iter().any(|snapshot| snapshot.position == observation.position);
        require(is_read || is_last_snapshot, Rejection::OldSnapshot)
    }

    /// Returns whether an observation certainly does not have a write.
    pub(super) fn misses(&self, observation: &Event<'_>, resource: Option<&str>, id: &str) -> bool {
        match observation.seen() {
            Some(Seen::Every(ids)) => !ids.contains(&id),
            Some(Seen::Last(None)) => true,
            Some(Seen::Last(Some(last))) => self.is_newer(resource, id, last),
            None => false,
        }
    }

    /// Returns whether a last snapshot (or a read, if there is none) lists `from` before `to`.
    pub(super) fn is_listed(&self, from: &Event<'_>, to: &Event<'_>) -> bool {
        let Some(first) = from.id() else { return false };
        let Some(second) = to.id() else { return false };
        let mut observations = self.last_snapshots(from.resource);
        if observations.is_empty() {
            observations = self.observations(from.resource);
        }
        observations.iter().any(|observation| match observation.seen() {
            Some(Seen::Every(ids)) => {
                ids.iter().skip_while(|&&id| id != first).any(|&id| id == second)
            }
            _ => false,
        })
    }

    /// Returns whether write `id` certainly took effect after the last time that `than` did.
    fn is_newer(&self, resource: Option<&str>, id: &str, than: &str) -> bool {
        if self.is_logged(resource) {
            let first = self.places_in_log(resource, id).into_iter().min();
            let last = self.places_in_log(resource, than).into_iter().max();
            return last.is_some() && first > last;
        }
        // An indeterminate attempt may take effect at any time.
        let end = |attempt: &Event<'_>| attempt.completion().unwrap_or(Position::NEVER);
        let first_invocation =
            self.attempts(resource, id).iter().map(|attempt| attempt.position).min();
        let last_completion = self.attempts(resource, than).iter().map(end).max();
        last_completion.is_some() && first_invocation > last_completion
    }

    /// Returns a sort key for each line of the resource's log that accepts a write.
    fn places_in_log(&self, resource: Option<&str>, id: &str) -> Vec<impl Ord + use<>> {
        let mut places = Vec::new();
        for event in self.events_of_write(resource, id) {
            if let Some(LogEvent::Write { seq, accepted: true, .. }) = event.log {
                places.push((seq, event.position));
            }
        }
        places
    }

    /// Returns the operations in which clients sent a write.
    pub(super) fn attempts(&self, resource: Option<&str>, id: &str) -> Vec<Event<'h>> {
        let mut events = self.events_of_write(resource, id);
        events.retain(|event| event.call.is_some());
        events
    }

    /// Returns the snapshots of a resource that have the highest epoch.
    fn last_snapshots(&self, resource: Option<&str>) -> Vec<Event<'h>> {
        let mut snapshots = Vec::new();
        for event in self.observations(resource) {
            if let Some(LogEvent::Snapshot { epoch, .. }) = event.log {
                snapshots.push((epoch, event));
            }
        }
        let last_epoch = snapshots.iter().map(|&(epoch, _)| epoch).max();
        snapshots.retain(|&(epoch, _)| Some(epoch) == last_epoch);
        snapshots.into_iter().map(|(_, snapshot)| snapshot).collect()
    }

    /// Returns the successful reads of a resource in the final phase.
    fn final_reads(&self, resource: Option<&str>) -> Vec<Event<'h>> {
        let Some(start) = self.final_phase else { return Vec::new() };
        let mut reads = self.observations(resource);
        reads.retain(|read| read.happened() && read.position > start);
        reads
    }
}

/// Returns the node and the epoch that served an operation, whether or not that node led.
fn server_of<'h>(event: &Event<'h>) -> Option<Served<'h>> {
    Served::parse(event.reply()?)
}

/// Returns whether an event is a line in which the resource logs that it accepted a write.
fn is_accepted_line(event: &Event<'_>) -> bool {
    event.f == "resource-write" && event.happened()
}

fn lists(observation: &Event<'_>, id: &str) -> bool {
    matches!(observation.seen(), Some(Seen::Every(ids)) if ids.contains(&id))
}

fn has_duplicate(observation: &Event<'_>) -> bool {
    match observation.seen() {
        Some(Seen::Every(ids)) => BTreeSet::from_iter(ids.iter()).len() < ids.len(),
        _ => false,
    }
}
