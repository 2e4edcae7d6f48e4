//! Puts the violations of a stream into words.

use std::fmt;

use deposed_history::{History, Position};

use super::violation::{Beyond, Committed, Dependency, Record, Sighting, Violation};
use crate::{Anomaly, AnomalyKind, Edge, EdgeKind, introduction};

impl fmt::Display for Record<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in {}", self.value, self.partition)
    }
}

impl fmt::Display for Sighting<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at offset {} of {}", self.record.value, self.offset, self.record.partition)
    }
}

pub(super) fn kind_of(violation: &Violation<'_>) -> AnomalyKind {
    let is_write_order = |edge: &Dependency<'_>| matches!(edge, Dependency::WriteWrite { .. });
    match violation {
        Violation::Unwritten(_) => AnomalyKind::UnexpectedElement,
        Violation::Aborted { .. } => AnomalyKind::Transactional("G1a"),
        Violation::Uncommitted { .. } => AnomalyKind::UncommittedRead,
        Violation::Duplicated(_) => AnomalyKind::DuplicateApply,
        Violation::Conflicting(_) => AnomalyKind::InconsistentOffsets,
        Violation::Reordered { .. } => AnomalyKind::ReorderedLog,
        Violation::Lost { reader: None, .. } | Violation::PassedOver { evidence: None, .. } => {
            AnomalyKind::LostElement
        }
        Violation::LostOffset { .. } => AnomalyKind::LostOffset,
        Violation::Lost { .. } | Violation::PassedOver { .. } => AnomalyKind::TornTransaction,
        Violation::Skipped { .. } | Violation::SkippedAtTakeover { .. } => AnomalyKind::PollSkip,
        Violation::WentBack { .. } => AnomalyKind::NonmonotonicPoll,
        Violation::ReplacedProducer { .. } | Violation::ConsumedTwice { is_replaced: true, .. } => {
            AnomalyKind::ZombieCommit
        }
        Violation::ConsumedTwice { .. } => AnomalyKind::ConsumedTwice,
        Violation::Cycle(edges) if edges.iter().all(is_write_order) => {
            AnomalyKind::Transactional("G0")
        }
        Violation::Cycle(_) => AnomalyKind::Transactional("G1c"),
    }
}

/// The operations of a witness, each with all that it did.
struct Witness<'h> {
    history: &'h History,
    members: Vec<(Position, Vec<String>)>,
    edges: Vec<Edge>,
}

impl Witness<'_> {
    /// Adds a deed of an operation, and returns the operation's name.
    fn add(&mut self, call: Position, deed: String) -> String {
        let known = self.members.iter().position(|(member, _)| *member == call);
        let index = known.unwrap_or_else(|| {
            self.members.push((call, Vec::new()));
            self.members.len() - 1
        });
        let deeds = &mut self.members[index].1;
        if !deeds.contains(&deed) {
            deeds.push(deed);
        }
        format!("T{}", index + 1)
    }

    fn sent(&mut self, writer: Position, record: Record<'_>) -> String {
        self.add(writer, format!("sent {} to {}", record.value, record.partition))
    }

    fn saw(&mut self, sighting: Sighting<'_>) -> String {
        let verb = match self.history.op(sighting.call).f() {
            "send" | "begin" => "wrote",
            "poll" => "polled",
            "read" => "read",
            _ => "wrote or polled",
        };
        self.add(sighting.call, format!("{verb} {sighting}"))
    }

    /// Adds the operation whose completion shows that `writer` had written its records.
    fn evidence(&mut self, evidence: Position, writer: Position, name: &str) -> String {
        if evidence == writer {
            name.into()
        } else {
            self.add(evidence, format!("got a record of {name}"))
        }
    }

    /// Adds a transaction that has committed, with the reader that shows this if its own reply does not.
    fn committed(&mut self, txn: Committed, deed: String) -> String {
        let name = self.add(txn.writer, deed);
        if let Some(reader) = txn.reader {
            self.evidence(reader, txn.writer, &name);
        }
        name
    }

    fn dependency(&mut self, dependency: &Dependency<'_>) {
        let (kind, because) = match *dependency {
            Dependency::WriteRead { writer, delivery } => {
                let from = self.sent(writer, delivery.record);
                let to = self.add(delivery.call, format!("polled {delivery}"));
                (EdgeKind::WriteRead, format!("{to} polled {}, which {from} sent", delivery.record))
            }
            Dependency::WriteWrite { writers, records: [lower, higher] } => {
                let from = self.sent(writers[0], lower.record);
                let to = self.sent(writers[1], higher.record);
                (EdgeKind::WriteWrite, format!("{from} wrote {lower}, and {to} wrote {higher}"))
            }
        };
        let [from, to] = dependency.ends();
        self.edges.push(Edge { from, to, kind, because });
    }

    /// Adds the operations of a violation. Returns its summary, and the sentence that ends its proof.
    fn argue(&mut self, violation: &Violation<'_>) -> (String, String) {
        match *violation {
            Violation::Unwritten(delivery) => {
                let reader = self.saw(delivery);
                let summary = format!("a consumer got {}, which nobody had sent", delivery.record);
                (summary, format!("When {reader} completed, nobody had sent that value there"))
            }
            Violation::Aborted { writer, delivery } => {
                let writer = self.sent(writer, delivery.record);
                self.saw(delivery);
                let summary =
                    format!("a consumer got {}, which was not committed", delivery.record);
                (summary, format!("{writer} failed, was aborted or never asked to commit"))
            }
            Violation::Uncommitted { writer, delivery } => {
                let writer = self.sent(writer, delivery.record);
                self.saw(delivery);
                let summary = format!("a consumer got {} before it was committed", delivery.record);
                (summary, format!("{writer} had not yet asked to commit"))
            }
            Violation::Duplicated([one, other]) => {
                self.saw(one);
                self.saw(other);
                let summary =
                    format!("{} has the offsets {} and {}", one.record, one.offset, other.offset);
                (summary, "That value was sent only once".into())
            }
            Violation::Conflicting([one, other]) => {
                self.saw(one);
                self.saw(other);
                let summary = format!("{one} shares that offset with {}", other.record.value);
                (summary, "An offset has one record".into())
            }
            Violation::Reordered { first, second, evidence, is_one_txn } => {
                self.saw(first);
                self.saw(second);
                let earlier = first.record.value;
                let later = second.record.value;
                let summary = format!("{} lies before {earlier}, which came first", second.record);
                if is_one_txn {
                    let writer = self.add(evidence, format!("sent {earlier} and then {later}"));
                    return (summary, format!("The records of {writer} must keep that order"));
                }
                let shown = self.add(evidence, format!("showed that {earlier} was written"));
                (summary, format!("{shown} did so before {later} was sent"))
            }
            Violation::Lost { writer: call, reader, record, beyond } => {
                let writer = self.sent(call, record);
                let (summary, committed) = match reader {
                    Some(reader) => (
                        format!("a transaction took effect without {record}"),
                        format!(
                            "{} shows that {writer} committed",
                            self.evidence(reader, call, &writer)
                        ),
                    ),
                    None => (
                        format!("{record} was acknowledged, but is missing"),
                        format!("{writer} was acknowledged"),
                    ),
                };
                let value = record.value;
                let (found, order) = match beyond {
                    Beyond::ByOffset(last) => (last, format!("has no lower offset than {value}")),
                    Beyond::ByTime { later, evidence } => (
                        later,
                        format!("was sent after {}", self.evidence(evidence, call, &writer)),
                    ),
                    Beyond::ByStep(later) => (later, format!("follows {value} in {writer}")),
                    Beyond::InItsPlace(other) => {
                        self.saw(other);
                        return (
                            summary,
                            format!("{committed} with that offset, but nobody ever got {value}"),
                        );
                    }
                };
                let lack =
                    format!("{} read the whole partition and lacks {value}", self.saw(found));
                (summary, format!("{committed}, and {} {order}, but {lack}", found.record.value))
            }
            Violation::LostOffset { commit, after } => {
                let Sighting { offset, record: Record { partition, .. }, .. } = after;
                let commit = self
                    .add(commit, format!("committed {partition} up to offset {offset} or beyond"));
                let reader = self.saw(after);
                let proof = format!(
                    "{reader} went on from its group's committed offset after {commit} had returned, and no lower \
                     commit can have come later"
                );
                (format!("a group got {after} again after it had committed that offset"), proof)
            }
            Violation::PassedOver { acknowledged, before, after, evidence } => {
                let writer = self.saw(acknowledged);
                self.saw(before);
                self.saw(after);
                let summary = if let Some(evidence) = evidence {
                    self.evidence(evidence, acknowledged.call, &writer);
                    format!("a transaction took effect without {acknowledged}")
                } else {
                    format!("{acknowledged} was acknowledged, but never delivered")
                };
                let value = acknowledged.record.value;
                (
                    summary,
                    format!("The consumer got nothing in between, and nobody ever got {value}"),
                )
            }
            Violation::Skipped { before, after, missed } => {
                if let Some(before) = before {
                    self.saw(before);
                }
                let reader = self.saw(after);
                self.saw(missed);
                let proof = match before {
                    Some(_) => "The consumer got nothing in between, and was not moved".into(),
                    None => format!("{reader} read from the start, and got nothing before that"),
                };
                (format!("a consumer skipped {missed}"), proof)
            }
            Violation::SkippedAtTakeover { after, missed } => {
                let reader = self.saw(after);
                self.saw(missed);
                let proof = format!(
                    "{reader} went on from its group's committed offset, but nobody had asked to commit {} by then",
                    missed.record.value
                );
                (format!("a group of consumers skipped {missed}"), proof)
            }
            Violation::WentBack { before, after } => {
                self.saw(before);
                self.saw(after);
                let summary = format!("a consumer got {after} after offset {}", before.offset);
                (summary, "The consumer got these in a row, and was not moved".into())
            }
            Violation::ReplacedProducer { begin, successor, end } => {
                let begin = self.committed(begin, "left a transaction open".into());
                let successor = self.add(successor, format!("took over the identity of {begin}"));
                let end = self.add(end, format!("committed {begin}"));
                let summary = "a producer committed after a successor had taken over".into();
                (summary, format!("{successor} had returned before {end} was invoked"))
            }
            Violation::ConsumedTwice { txns, partition, offset, is_replaced } => {
                for txn in txns {
                    self.committed(
                        txn,
                        format!("committed offset {offset} of {partition} as consumed"),
                    );
                }
                let summary = if is_replaced {
                    format!(
                        "a consumer committed offset {offset} of {partition} after its successor had"
                    )
                } else {
                    format!("two transactions consumed offset {offset} of {partition}")
                };
                (summary, "Both transactions committed, so that record was processed twice".into())
            }
            Violation::Cycle(ref dependencies) => {
                dependencies.iter().for_each(|dependency| self.dependency(dependency));
                let summary = format!("a cycle of {} transactions", dependencies.len());
                (summary, "By these dependencies, none of them can come first".into())
            }
        }
    }
}

pub(super) fn explain(history: &History, violation: &Violation<'_>) -> Anomaly {
    let mut witness = Witness { history, members: Vec::new(), edges: Vec::new() };
    let (summary, proof) = witness.argue(violation);
    let mut sentences = Vec::new();
    for (number, (call, deeds)) in (1..).zip(&witness.members) {
        sentences.push(introduction(history, number, *call, &deeds.join(" and ")));
    }
    sentences.extend(witness.edges.iter().map(|edge| format!("{}.", edge.because)));
    sentences.push(format!("{proof}: a contradiction."));
    let calls = witness.members.iter().map(|(call, _)| *call).collect();
    Anomaly { edges: witness.edges, ..Anomaly::new(kind_of(violation), summary, sentences, calls) }
}
