//! Rendering a certificate as an English explanation.

use deposed_history::{History, Outcome, Position, ValueRef};
use rustc_hash::{FxHashMap, FxHashSet};

use super::certificate::{Certificate, EdgeReason, Proof, Step};
use crate::transactions::dependencies::timing::OrderKind;
use crate::transactions::order::Isolation;
use crate::transactions::predicates::{self, AbsentRows, Part};
use crate::{Anomaly, Edge, EdgeKind};

/// The number of trailing elements shown for a long list.
const ELEMENTS_MAX: usize = 8;

/// The number of transactions and steps explained. The anomaly's edges are never truncated.
const SHOWN_MAX: usize = 100;

/// The number of steps shown in a cycle's summary.
const SUMMARY_STEPS_MAX: usize = 12;

/// The number of micro-operations shown per transaction.
const MOPS_MAX: usize = 12;

/// Converts a certificate into a reportable anomaly.
pub(crate) fn anomaly(
    history: &History,
    certificate: &Certificate<'_>,
    absent_rows: AbsentRows,
) -> Anomaly {
    let mut txns = certificate.proof.txns();
    let mut seen: FxHashSet<Position> = txns.iter().copied().collect();
    let readers = certificate.commit_evidence.iter().map(|evidence| evidence.reader);
    txns.extend(readers.filter(|&reader| seen.insert(reader)));
    let explainer = Explainer { absent_rows, ..Explainer::new(history, &txns) };
    let mut sentences: Vec<String> =
        txns.iter().take(SHOWN_MAX).map(|&txn| explainer.introduction(txn)).collect();
    if txns.len() > SHOWN_MAX {
        sentences.push(format!("And so on, to T{}.", txns.len()));
    }
    for evidence in certificate.commit_evidence.iter().take(SHOWN_MAX) {
        let txn = explainer.name(evidence.txn);
        let reader = evidence.reader;
        sentences.push(format!(
            "{txn} must have happened, because {} read {} from key {}, which only {txn} wrote.",
            explainer.name(reader),
            evidence.value,
            evidence.key,
        ));
    }
    let summary = explainer.explain(&certificate.proof, &mut sentences);
    let steps = certificate.proof.steps().into_iter().map(|step| Edge {
        from: step.from,
        to: step.to,
        kind: kind(&step.because),
        because: explainer.because(&step),
    });
    // A proof without steps has one sentence, which also labels its edges.
    let conclusion = sentences.last().map_or("", |last| last.trim_end_matches(['.', '!']));
    let implied_edges = implied_edges(&certificate.proof).into_iter();
    let implied_edges =
        implied_edges.map(|(from, to, kind)| Edge { from, to, kind, because: conclusion.into() });
    let edges = steps.chain(implied_edges).filter(|edge| edge.from != edge.to).collect();
    let key = key_of(&certificate.proof);
    Anomaly { kind: certificate.name.into(), key, summary, sentences, witness: txns, edges }
}

/// The key that a proof is about, if it is about one.
fn key_of(proof: &Proof<'_>) -> Option<String> {
    match proof {
        Proof::Aborted { key, .. }
        | Proof::Intermediate { key, .. }
        | Proof::Future { key, .. }
        | Proof::DirtyUpdate { key, .. }
        | Proof::LostUpdate { key, .. }
        | Proof::Duplicate { key, .. }
        | Proof::Incompatible { key, .. }
        | Proof::Garbage { key, .. }
        | Proof::OwnOrder { key, .. } => Some(key.to_string()),
        Proof::DuplicateRow { key, .. } | Proof::RowOutOfRange { key, .. } => Some(key.to_string()),
        _ => None,
    }
}

/// The dependencies to draw for a proof that has no steps.
fn implied_edges(proof: &Proof<'_>) -> Vec<(Position, Position, EdgeKind)> {
    use EdgeKind::{ReadWrite, WriteRead, WriteWrite};
    match *proof {
        Proof::Aborted { reader, writer, .. } | Proof::Intermediate { reader, writer, .. } => {
            vec![(writer, reader, WriteRead)]
        }
        Proof::OwnOrder { txn, reader, .. } => vec![(txn, reader, WriteRead)],
        Proof::DirtyUpdate { failed, txn, reader, .. } => {
            vec![(failed, txn, WriteWrite), (txn, reader, WriteRead)]
        }
        Proof::LostUpdate { one, other, .. } => {
            vec![(one, other, ReadWrite), (other, one, ReadWrite)]
        }
        _ => Vec::new(),
    }
}

const fn kind(because: &EdgeReason<'_>) -> EdgeKind {
    match because {
        EdgeReason::RealTime => EdgeKind::RealTime,
        EdgeReason::Process => EdgeKind::Process,
        EdgeReason::ReadFrom { .. } => EdgeKind::WriteRead,
        EdgeReason::Overwrote { .. }
        | EdgeReason::Superseded { .. }
        | EdgeReason::Outdated { .. } => EdgeKind::WriteWrite,
        EdgeReason::Missed { .. } => EdgeKind::ReadWrite,
    }
}

/// Names and describes the transactions of a witness.
pub(crate) struct Explainer<'a> {
    history: &'a History,
    /// Each transaction's number, starting at 1.
    numbers: FxHashMap<Position, usize>,
    absent_rows: AbsentRows,
}

impl<'a> Explainer<'a> {
    /// Numbers the transactions of a witness.
    pub(crate) fn new(history: &'a History, txns: &[Position]) -> Self {
        let numbers = txns.iter().copied().zip(1..).collect();
        Self { history, numbers, absent_rows: AbsentRows::Ignored }
    }

    /// Looks up a read by its index in a certificate, where a predicate read counts once for each key.
    fn part(&self, txn: Position, mop: usize) -> Option<Part> {
        let completion = self.history.call_at(txn)?.acknowledgement()?;
        let mops = self.history.op(completion).value().to_value();
        predicates::parts(&mops, true, self.absent_rows).into_iter().nth(mop)
    }

    /// The number of the recorded micro-operation that a read belongs to, counted from 1.
    fn number(&self, txn: Position, mop: usize) -> usize {
        self.part(txn, mop).map_or(mop, |part| part.recorded) + 1
    }

    /// A name such as `T3`, or a description if the transaction is not in the witness.
    pub(crate) fn name(&self, txn: Position) -> String {
        match self.numbers.get(&txn) {
            Some(number) => format!("T{number}"),
            None => format!("the transaction of op {}", self.history.op(txn).index()),
        }
    }

    /// The sentence that names a transaction and says what it did.
    pub(crate) fn introduction(&self, txn: Position) -> String {
        let name = self.name(txn);
        let call = self.history.call_at(txn);
        let invocation = self.history.op(txn);
        let process = invocation.process();
        let begin = invocation.index();
        let completion = call.and_then(|call| Some((call.outcome(), call.completion()?)));
        let (value, end) = match completion {
            Some((Outcome::Ok, at)) => {
                let op = self.history.op(at);
                let value = if op.value().is_nil() { invocation.value() } else { op.value() };
                (value, format!("ops {begin} to {}", op.index()))
            }
            Some((Outcome::Fail, at)) => {
                let end = self.history.op(at).index();
                (invocation.value(), format!("ops {begin} to {end}, which failed"))
            }
            _ => (invocation.value(), format!("op {begin}, whose outcome is unknown")),
        };
        format!("Let {name} = process {process}: {} ({end}).", txn_text(value))
    }

    fn because(&self, step: &Step<'_>) -> String {
        let from = self.name(step.from);
        let to = self.name(step.to);
        match step.because {
            EdgeReason::RealTime => format!("{from} had returned before {to} was invoked"),
            EdgeReason::Process => format!("the same process ran {from} and then {to}"),
            EdgeReason::ReadFrom { key, value } => {
                format!("{to} read {value} from key {key}, which {from} wrote")
            }
            EdgeReason::Overwrote { key, before, after, reader, seen } => {
                let reader = self.name(reader);
                if seen {
                    format!(
                        "{to} wrote {after} to key {key} after {from} wrote {before}, as {reader} read"
                    )
                } else {
                    format!(
                        "{to} wrote {after} to key {key}, which was never read and so came after {from} wrote \
                         {before}, which {reader} read"
                    )
                }
            }
            EdgeReason::Superseded { key, before, after, reader, seen: (seen_key, seen) } => {
                let reader = self.name(reader);
                format!(
                    "{reader} saw the {seen} that {from} wrote to key {seen_key}, and read key {key} as \
                     the {after} of {to} rather than the {before} of {from}"
                )
            }
            EdgeReason::Outdated { key, before, after, reader } => {
                let reader = self.name(reader);
                format!(
                    "{reader} had to see the {before} that {from} wrote to key {key}, and read the \
                     {after} of {to} instead"
                )
            }
            EdgeReason::Missed { key, mop, .. }
                if self.part(step.from, mop).is_some_and(|part| part.is_absent_row) =>
            {
                format!(
                    "the predicate of {from} matches key {key}, to which {to} wrote, but {from} did not find it"
                )
            }
            EdgeReason::Missed { key, after, .. } => {
                format!("{from} read key {key} without the {after} that {to} wrote to it")
            }
        }
    }

    /// A step as "T1 < T2, because ...".
    fn assertion(&self, step: &Step<'_>) -> String {
        let from = self.name(step.from);
        let to = self.name(step.to);
        format!("{from} < {to}, because {}", self.because(step))
    }

    /// Adds the sentences of a proof, and returns its summary.
    fn explain(&self, proof: &Proof<'_>, sentences: &mut Vec<String>) -> String {
        match *proof {
            Proof::Cycle(ref steps) => self.explain_cycle(steps, sentences),
            Proof::SessionCycle { ref cycle, ref causes } => {
                let causes = causes.iter().flatten().take(SHOWN_MAX);
                sentences.extend(causes.map(|step| format!("Then {}.", self.assertion(step))));
                self.explain_cycle(cycle, sentences)
            }
            Proof::NoOrder { ref txns, isolation, order, ref known } => {
                sentences
                    .extend(known.iter().map(|step| format!("Then {}.", self.assertion(step))));
                let what = match isolation {
                    Isolation::Serial | Isolation::Cursor => "serial order",
                    Isolation::Snapshot => "order of snapshots and commits",
                };
                let within = match order {
                    OrderKind::Data => "",
                    OrderKind::Process => " that respects process order",
                    OrderKind::RealTime => " that respects real time",
                };
                let reads = if isolation == Isolation::Cursor {
                    "read of a key that its transaction writes"
                } else {
                    "of these reads"
                };
                sentences.push(format!(
                    "No {what}{within} lets each {reads} return the latest preceding write (all were tried): a contradiction!"
                ));
                format!("no {what}{within} explains what {} transactions read", txns.len())
            }
            Proof::Aborted { reader, writer, key, value } => {
                let reader = self.name(reader);
                let writer = self.name(writer);
                sentences.push(format!(
                    "{reader} read {value} from key {key}, which only {writer} wrote, and {writer} failed: \
                     a contradiction!"
                ));
                format!(
                    "value {value} of key {key} was read, though the transaction that wrote it failed"
                )
            }
            Proof::Intermediate { reader, writer, key, value, next } => {
                let reader = self.name(reader);
                let writer = self.name(writer);
                sentences.push(format!(
                    "{reader} read {value} as the latest value of key {key}, but {writer}, which wrote it, went \
                     on to write {next}: an intermediate state was visible."
                ));
                format!(
                    "value {value} of key {key} was read, though its transaction went on to write {next}"
                )
            }
            Proof::Internal { txn, mop } => {
                let name = self.name(txn);
                sentences.push(format!(
                    "The read in micro-operation {} of {name} disagrees with the earlier reads and writes of {name}: a contradiction!",
                    self.number(txn, mop)
                ));
                format!(
                    "a transaction of process {} contradicts its own reads or writes",
                    self.history.op(txn).process()
                )
            }
            Proof::MissedOwn { txn, mop } => {
                let name = self.name(txn);
                sentences.push(format!(
                    "The read in micro-operation {} of {name} lacks what {name} had written before: a contradiction!",
                    self.number(txn, mop)
                ));
                let process = self.history.op(txn).process();
                format!("a transaction of process {process} did not see its own write")
            }
            Proof::Future { txn, mop, key, value } => {
                let name = self.name(txn);
                sentences.push(format!(
                    "The read in micro-operation {} of {name} returned {value} from key {key}, which {name} wrote only \
                     afterwards: a contradiction!",
                    self.number(txn, mop)
                ));
                format!("value {value} of key {key} was read before the same transaction wrote it")
            }
            Proof::DirtyUpdate { failed, txn, reader, key, value, after } => {
                let failed = self.name(failed);
                let txn = self.name(txn);
                let reader = self.name(reader);
                sentences.push(format!(
                    "{reader} read key {key} with {value} of {failed}, which failed, followed by {after} of \
                     {txn}, which did not: {txn} built on aborted state."
                ));
                format!("{after} was written to key {key} over {value}, which failed")
            }
            Proof::LostUpdate { one, other, key } => {
                let a = self.name(one);
                let b = self.name(other);
                sentences.push(format!(
                    "{a} and {b} read the same version of {key}, and both then wrote {key}: \
                     whichever was first, the other did not see it, and its update is lost."
                ));
                format!("two transactions read the same version of {key} and both overwrote it")
            }
            Proof::Duplicate { reader, key, value } => {
                let reader = self.name(reader);
                sentences.push(format!(
                    "{reader} read {value} twice in {key}, but it was appended once at most: a contradiction!"
                ));
                format!("{key} holds {value} twice")
            }
            Proof::DuplicateRow { reader, key, .. } => {
                let reader = self.name(reader);
                sentences.push(format!(
                    "{reader} got row {key} twice from one read of a range: a contradiction!"
                ));
                format!("a read of a range returned row {key} twice")
            }
            Proof::RowOutOfRange { reader, key, .. } => {
                let reader = self.name(reader);
                sentences.push(format!(
                    "{reader} got row {key} from a range without that key: a contradiction!"
                ));
                format!("a read of a range returned row {key}, which lies outside it")
            }
            Proof::Incompatible { one, other, key } => {
                let a = self.name(one);
                let b = self.name(other);
                let who = if one == other { format!("{a} twice") } else { format!("{a} and {b}") };
                sentences.push(format!(
                    "{who} read key {key}, and neither read is a prefix of the other, though elements \
                     are only ever appended: a contradiction!"
                ));
                format!("two reads of {key} disagree about the order of appends")
            }
            Proof::Garbage { reader, key, value } => {
                let reader = self.name(reader);
                sentences.push(format!(
                    "{reader} read {value} from key {key}, which no transaction wrote: a contradiction!"
                ));
                format!("value {value} of key {key} was read, which no transaction wrote")
            }
            Proof::OwnOrder { txn, reader, key, first, second } => {
                let txn = self.name(txn);
                let reader = self.name(reader);
                sentences.push(format!(
                    "{txn} wrote {first} and then {second} to key {key}, but {reader} read {second} \
                     without {first} before it: a contradiction!"
                ));
                format!(
                    "{second} of {key} was read without {first}, which the same transaction wrote first"
                )
            }
        }
    }

    /// Appends a cycle's sentences, and returns its summary.
    fn explain_cycle(&self, steps: &[Step<'_>], sentences: &mut Vec<String>) -> String {
        let Some((last, others)) = steps.split_last() else { return String::new() };
        let shown = others.iter().take(SHOWN_MAX);
        sentences.extend(shown.map(|step| format!("Then {}.", self.assertion(step))));
        if others.len() > SHOWN_MAX {
            sentences.push(format!("And so on, {} times.", others.len() - SHOWN_MAX));
        }
        sentences.push(format!("However {}: a contradiction!", self.assertion(last)));
        let mut arrows: Vec<String> =
            steps.iter().take(SUMMARY_STEPS_MAX).map(|step| self.arrow(step)).collect();
        if steps.len() > SUMMARY_STEPS_MAX {
            arrows.push("...".into());
        }
        let count = steps.len();
        let first = self.name(steps[0].from);
        format!("a cycle of {count} transactions: {} {first}", arrows.join(" "))
    }

    fn arrow(&self, step: &Step<'_>) -> String {
        let relation = match kind(&step.because) {
            EdgeKind::RealTime => "rt",
            EdgeKind::Process => "p",
            EdgeKind::WriteRead => "wr",
            EdgeKind::WriteWrite => "ww",
            _ => "rw",
        };
        format!("{} -{relation}->", self.name(step.from))
    }
}

/// Formats a transaction, for example as `append 5 1, r 6 [1 2]`.
pub fn txn_text(value: ValueRef<'_>) -> String {
    let Some(mops) = value.as_list() else { return value.to_string() };
    let mut texts: Vec<String> = mops.iter().take(MOPS_MAX).map(mop_text).collect();
    if mops.len() > MOPS_MAX {
        texts.push(format!("and {} more", mops.len() - MOPS_MAX));
    }
    if texts.is_empty() { "nothing".into() } else { texts.join(", ") }
}

fn mop_text(mop: ValueRef<'_>) -> String {
    let Some(parts) = mop.as_list() else { return mop.to_string() };
    let parts = parts.iter().map(|part| match part {
        ValueRef::Str(text) | ValueRef::Keyword(text) => text.to_owned(),
        ValueRef::List(list) if list.len() > ELEMENTS_MAX => {
            let last: Vec<String> =
                list.iter().skip(list.len() - ELEMENTS_MAX).map(|v| v.to_string()).collect();
            format!("[({} before) {}]", list.len() - ELEMENTS_MAX, last.join(" "))
        }
        part => part.to_string(),
    });
    parts.collect::<Vec<_>>().join(" ")
}
