//! Checks stale or regular reads of registers on which compare-and-set orders the writes.
//!
//! [`LastWrite`] orders writes by real time alone, which says nothing about one that timed out. But here
//! both timeouts must have taken effect before the third operation, so that one is lost:
//!
//! ```text
//! write 1 times out; cas 1→2 times out; cas 2→3 succeeds; the final read returns 1
//! ```
//!
//! So each promise is put as a question to the linearizability checker, which verifies its answers. All the
//! writes of a key must have a legal order together with:
//!
//! | reads | or else |
//! |---|---|
//! | the last read through one of the nodes | `lost-acked-write` |
//! | one final read, and all reads of unacknowledged writes, taken to last until the final phase | `rolled-back-read` |
//!
//! A regular read needs one with the writes so far, of which those that overlap it may or may not have taken effect.
//! Otherwise it is a `stale-read`.

use std::collections::{BTreeMap, BTreeSet};

use deposed_history::fencing::final_phase;
use deposed_history::{Call, Header, History, Op, Position, Process, ValueRef};

use super::access::Access;
use crate::AnomalyKind::{LostAckedWrite, NotLinearizable, RolledBackRead, StaleRead};
use crate::analysis::introduction;
use crate::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, Guarantee, LastWrite, Linearizable, ModelKind,
    Undecided, Waived,
};

/// At most this many keys are listed for each kind; all are counted.
const LISTED_MAX: u64 = 16;

/// Checks the reads of keyed registers whose writes alone are linearizable.
pub(super) fn check(waived: &Waived, history: &History, budget: &Budget) -> Analysis {
    let may_be_stale = waived.contains(Guarantee::LinearizableReads);
    let mut analysis = LastWrite.analyze(history, may_be_stale, budget);
    let known_kinds = BTreeSet::from_iter(analysis.figures.violations.keys().cloned());
    let known_losses = BTreeSet::from_iter(analysis.figures.lost_writes.clone());
    let final_phase = final_phase(history).unwrap_or(Position::NEVER);
    let mut acknowledged = 0;
    let mut illegal_writes = Vec::new();
    for (key, accesses) in Access::by_key(history) {
        let (writes, reads): (Vec<_>, Vec<_>) =
            accesses.into_iter().partition(|access| access.wrote.is_some());
        acknowledged += writes.iter().filter(|write| write.acknowledged.is_some()).count() as u64;
        let has_cas = writes.iter().any(|write| history.op(write.invocation).f() == "cas");
        if !has_cas || writes.iter().any(|write| known_losses.contains(&write.invocation)) {
            continue;
        }
        let register = Register { history, budget, final_phase, may_be_stale, key, writes };
        let mut found = Vec::new();
        if let Err(reason) = register.check(&reads, &mut found)
            && analysis.undecided.iter().all(|open| open.key.is_none())
        {
            let key = Some(key.to_value().to_string());
            analysis.undecided.push(Undecided { key, ..Undecided::whole(history, reason) });
        }
        for anomaly in found {
            match anomaly.kind {
                NotLinearizable => illegal_writes.push(anomaly),
                // `LastWrite` may have counted this key.
                RolledBackRead | StaleRead if known_kinds.contains(&anomaly.kind) => {}
                _ => add(&mut analysis, anomaly),
            }
        }
    }
    let figures = &mut analysis.figures;
    if !figures.lost_writes.is_empty() {
        figures.lost_writes.sort_unstable();
        (figures.acknowledged_writes, figures.may_miss_losses) = (acknowledged, true);
    }
    let mut analysis = analysis.settled().waive(&waived.for_rolled_back_reads());
    // No waiver for reads covers these.
    illegal_writes.into_iter().for_each(|anomaly| add(&mut analysis, anomaly));
    analysis.settled()
}

fn add(analysis: &mut Analysis, anomaly: Anomaly) {
    if anomaly.kind == LostAckedWrite {
        analysis.figures.lost_writes.push(anomaly.witness[0]);
    }
    analysis.anomaly_count += 1;
    let all = analysis.figures.violations.entry(anomaly.kind.clone()).or_default();
    all.count += 1;
    if all.count <= LISTED_MAX {
        analysis.anomalies.push(anomaly);
    }
}

/// The invocations of operations that have no legal order, if there are any, or the reason why that is not known.
type Conflict = Result<Option<Vec<Position>>, String>;

/// A read, and the interval at some moment of which the register must have held its value.
#[derive(Clone, Copy)]
struct Sighting<'h> {
    read: Access<'h>,
    from: Position,
    to: Position,
}

/// The writes of one key that did not fail.
struct Register<'h> {
    history: &'h History,
    budget: &'h Budget,
    final_phase: Position,
    may_be_stale: bool,
    key: ValueRef<'h>,
    writes: Vec<Access<'h>>,
}

impl<'h> Register<'h> {
    /// Adds the anomalies that `reads` show to `found`. Fails with the reason why there may be more.
    fn check(&self, reads: &[Access<'h>], found: &mut Vec<Anomaly>) -> Result<(), String> {
        let sighting = |&read: &Access<'h>| {
            Some(Sighting { read, from: read.invocation, to: read.acknowledged? })
        };
        let mut reads = Vec::from_iter(reads.iter().filter_map(sighting));
        // `LastWrite` reports the values that nobody wrote.
        reads.retain(|seen| {
            seen.read.saw == Some(ValueRef::Nil) || self.sources(*seen).next().is_some()
        });
        let finals =
            Vec::from_iter(reads.iter().copied().filter(|seen| seen.to > self.final_phase));
        let loss = self.loss(&finals);
        if let Ok(Some(witness)) = loss {
            found.push(self.explain_loss(witness));
            return Ok(());
        }
        if !self.may_be_stale
            && let Some(witness) = self.irregular_read(&reads)?
        {
            let summary = "a read found a value that the writes until then cannot have left";
            let rule = "No order of the writes leaves that value at any moment of the read.";
            found.push(self.explain(StaleRead, witness, summary, rule));
        }
        loss?;
        if let Some(witness) = self.rollback(&reads, &finals)? {
            let summary = "an unacknowledged write was read, and then rolled back";
            let rule = "These have no legal order if every write that was read has taken effect.";
            found.push(self.explain(RolledBackRead, witness, summary, rule));
        }
        Ok(())
    }

    /// Finds a conflict if no node ends with a value that the writes can have left.
    fn loss(&self, finals: &[Sighting<'h>]) -> Conflict {
        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        for &seen in finals.iter().filter(|seen| seen.from > self.final_phase) {
            by_node.entry(self.history.op(seen.from).node()).or_default().push(seen);
        }
        let last = Vec::from_iter(by_node.values().filter_map(|own| own.last().copied()));
        let Some(witness) = self.conflict_with_each(&last, &[])? else { return Ok(None) };
        for own in by_node.values() {
            let mut has_missed = false;
            for &seen in own {
                let misses = self.conflict(&[seen])?.is_some();
                if has_missed && !misses {
                    return Err("its final reads flapped between an older and a newer state".into());
                }
                has_missed = misses;
            }
        }
        Ok(Some(witness))
    }

    /// Finds a conflict if the unacknowledged writes that were read cannot all have been committed.
    fn rollback(&self, reads: &[Sighting<'h>], finals: &[Sighting<'h>]) -> Conflict {
        let mut commits = Vec::from_iter(reads.iter().filter_map(|&seen| self.commit_of(seen)));
        commits.sort_by_key(|commit| (commit.from, commit.to));
        commits.dedup_by_key(|commit| commit.from);
        if commits.is_empty() {
            Ok(None)
        } else if finals.iter().any(|seen| seen.from > self.final_phase) {
            self.conflict_with_each(finals, &commits)
        } else {
            self.conflict(&commits)
        }
    }

    /// Finds a read that alone conflicts with the writes. Most are cleared many at a time.
    fn irregular_read(&self, reads: &[Sighting<'h>]) -> Conflict {
        if let &[seen] = reads {
            let begun = self.writes.iter().filter(|write| write.invocation < seen.to);
            let writes = Vec::from_iter(begun.map(|&write| Access {
                acknowledged: write.acknowledged.filter(|&end| end < seen.from),
                ..write
            }));
            return Self { writes, ..*self }.conflict(reads);
        }
        if reads.is_empty() || self.conflict(reads)?.is_none() {
            return Ok(None);
        }
        let (earlier, later) = reads.split_at(reads.len() / 2);
        match self.irregular_read(earlier)? {
            None => self.irregular_read(later),
            found => Ok(found),
        }
    }

    /// Iterates over the writes of a read's value that began before it returned.
    fn sources(&self, seen: Sighting<'h>) -> impl Iterator<Item = &Access<'h>> {
        let begun = self.writes.iter().take_while(move |write| write.invocation < seen.to);
        begun.filter(move |write| write.wrote == seen.read.saw)
    }

    /// Returns the interval in which the write that a read saw must be committed, unless it may have been acknowledged.
    fn commit_of(&self, seen: Sighting<'h>) -> Option<Sighting<'h>> {
        let precedes = |write: &Access<'h>, at| write.acknowledged.is_some_and(|end| end < at);
        let latest = self.writes.iter().rfind(|write| precedes(write, seen.from));
        let fresh_from = latest.filter(|_| !self.may_be_stale).map(|write| write.invocation);
        if seen.read.saw == Some(ValueRef::Nil) && fresh_from.is_none() {
            return None;
        }
        let mut sources = Vec::from_iter(self.sources(seen));
        sources.retain(|write| !fresh_from.is_some_and(|at| precedes(write, at)));
        if sources.iter().any(|write| write.acknowledged.is_some()) {
            return None;
        }
        let from = sources.first()?.invocation;
        Some(Sighting { from, to: seen.to.max(self.final_phase), ..seen })
    }

    /// Returns the last conflict, if each of the `choices` has one when it is added to some `others`.
    fn conflict_with_each(&self, choices: &[Sighting<'h>], others: &[Sighting<'h>]) -> Conflict {
        let mut witness = None;
        for &choice in choices {
            witness = self.conflict(&[others, &[choice]].concat())?;
            if witness.is_none() {
                break;
            }
        }
        Ok(witness)
    }

    /// Decides whether the writes and some reads are linearizable.
    fn conflict(&self, reads: &[Sighting<'h>]) -> Conflict {
        let writes = self.writes.iter().map(|write| (write, write.invocation, write.acknowledged));
        let reads = reads.iter().map(|seen| (&seen.read, seen.from, Some(seen.to)));
        let mut events = Vec::new();
        for (process, (access, from, to)) in (0..).zip(writes.chain(reads)) {
            events.push((from, process, access.invocation));
            events.extend(to.zip(access.acknowledged).map(|(to, event)| (to, process, event)));
        }
        events.sort_unstable();
        let ops = Vec::from_iter((0..).zip(&events).map(|(index, &(_, process, event))| Op {
            index,
            time: index,
            process: Process::Client(process),
            ..self.history.op(event).to_op()
        }));
        let history = History::from_ops(Header { keyed: true, ..Header::default() }, &ops);
        let mut analysis = Linearizable::new(ModelKind::CasRegister).check(&history, self.budget);
        if let Some(anomaly) = analysis.anomalies.first() {
            let witness =
                BTreeSet::from_iter(anomaly.witness.iter().map(|at| events[at.index()].2));
            return Ok(Some(Vec::from_iter(witness)));
        }
        analysis.undecided.pop().map_or(Ok(None), |open| Err(open.reason))
    }

    /// Explains a conflict with the last reads. The lost write comes first in the witness.
    fn explain_loss(&self, mut witness: Vec<Position>) -> Anomaly {
        let rule = "No order of the writes leaves that value, and no node ended with one that they can leave.";
        let is_acknowledged_write = |at: &Position| {
            self.writes.iter().any(|write| write.invocation == *at && write.acknowledged.is_some())
        };
        let Some(lost) = witness.iter().rposition(is_acknowledged_write) else {
            let summary = "the last read found the value of a compare-and-set that had to fail";
            return self.explain(NotLinearizable, witness, summary, rule);
        };
        witness[..=lost].rotate_right(1);
        let summary = "the last read found a value that an acknowledged write rules out";
        self.explain(LostAckedWrite, witness, summary, rule)
    }

    fn explain(
        &self,
        kind: AnomalyKind,
        witness: Vec<Position>,
        summary: &str,
        rule: &str,
    ) -> Anomaly {
        let introduce = |(number, &at)| introduction(self.history, number, at, &self.action(at));
        let sentences = (1..).zip(&witness).map(introduce).chain([rule.into()]).collect();
        let mut anomaly = Anomaly::new(kind, summary.into(), sentences, witness);
        anomaly.set_key(self.key);
        anomaly
    }

    fn action(&self, invocation: Position) -> String {
        let reply = self.history.call_at(invocation).and_then(Call::acknowledgement);
        let request = self.history.op(invocation);
        let event = reply.filter(|_| request.f() == "read").unwrap_or(invocation);
        let value = self.history.op(event).pair().map_or(ValueRef::Nil, |(_, value)| value);
        let outcome = if reply.is_some() { "" } else { ", with an unknown outcome" };
        match (request.f(), value.as_pair()) {
            ("read", _) => format!("read {value}"),
            ("cas", Some((old, new))) => format!("changed the value from {old} to {new}{outcome}"),
            _ => format!("wrote {value}{outcome}"),
        }
    }
}
