//! Selects the operations and ordering constraints of an anomaly that a diagram shows.

use deposed_analysis::Interval;
use deposed_checkers::{Anomaly, Edge, EdgeKind};
use deposed_history::{Call, History, Outcome, Position, Process, Server};

use super::Report;
use crate::text::{self, operation};

const OPERATIONS_MAX: usize = 24;
const ARROWS_MAX: usize = 40;

/// The part of an anomaly's proof that fits into a diagram.
pub(crate) struct Witness<'a> {
    pub(crate) history: &'a History,
    anomaly: &'a Anomaly,
    /// The operations in order of invocation. Never empty.
    pub(crate) members: Vec<Member>,
    pub(crate) arrows: Vec<Arrow<'a>>,
    omitted: usize,
}

/// An operation of a witness. A log entry counts as an operation that ends where it begins.
pub(crate) struct Member {
    pub(crate) op: Call,
    /// The name that the proof uses, such as `T1`.
    pub(crate) name: String,
    /// The process, node or resource in whose row it is drawn.
    pub(crate) actor: String,
    /// The node that it went through, as ` on n1`. Empty if it names none.
    pub(crate) place: String,
    pub(crate) description: String,
    /// Whether this operation returned the impossible result.
    pub(crate) offending: bool,
}

/// An ordering constraint between two members, which are given by index.
pub(crate) struct Arrow<'a> {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) edge: &'a Edge,
    /// Whether real time, or the other constraints, require the opposite order.
    pub(crate) contradictory: bool,
}

impl Arrow<'_> {
    /// Returns a label that reads as `FROM label TO`.
    pub(crate) const fn label(&self) -> &'static str {
        match self.edge.kind {
            EdgeKind::RealTime => "completed before",
            EdgeKind::Process => "same process, before",
            EdgeKind::WriteRead => "was read by",
            EdgeKind::WriteWrite => "was overwritten by",
            EdgeKind::ReadWrite => "must come before",
            EdgeKind::TokenOrder => "has a lower token than",
            EdgeKind::ResourceOrder => "reached the resource before",
            EdgeKind::GrantUse => "granted the token of",
            EdgeKind::DeadEnd => "cannot be followed by",
        }
    }
}

impl<'a> Witness<'a> {
    /// Returns `None` if the anomaly names no event of the history, as with a crash in a log.
    pub(crate) fn new(history: &'a History, anomaly: &'a Anomaly) -> Option<Self> {
        let mut positions = Vec::from_iter(anomaly.most_relevant_ops(history, OPERATIONS_MAX));
        positions.sort_unstable();
        let omitted = anomaly.most_relevant_ops(history, usize::MAX).len() - positions.len();
        let offending = anomaly.offending_ops(history);
        let member = |&at: &Position| {
            let op = history.call_at(at).unwrap_or(Call::completed(at, at, Outcome::Ok));
            let (actor, description) = operation::log_entry(history.op(at)).unwrap_or_else(|| {
                let process = operation::process_name(history.op(at).process());
                (process, operation::describe(history, &op, anomaly.key.is_none()))
            });
            Member {
                op,
                name: anomaly.name_of(at).unwrap_or(format!("op {}", history.op(at).index())),
                actor,
                place: place(history, &op),
                description,
                offending: offending.contains(&at),
            }
        };
        let members: Vec<_> = positions.iter().map(member).collect();
        let index = |position| positions.binary_search(&position).ok();
        let mut arrows: Vec<_> = (anomaly.edges.iter().zip(anomaly.contradictory_edges(history)))
            .filter_map(|(edge, contradictory)| {
                Some(Arrow { from: index(edge.from)?, to: index(edge.to)?, edge, contradictory })
            })
            .collect();
        if arrows.len() > ARROWS_MAX {
            arrows.sort_by_key(|arrow| !arrow.contradictory);
            arrows.truncate(ARROWS_MAX);
        }
        (!members.is_empty()).then_some(Self { history, anomaly, members, arrows, omitted })
    }

    /// Returns a member that must precede another although it began later, that other member, and
    /// the nanoseconds between them.
    pub(super) fn real_time_conflict(&self) -> Option<(&Member, &Member, u64)> {
        // The position of a log entry in the history says nothing about its time.
        let is_call =
            |index: usize| self.history.call_at(self.members[index].op.invocation()).is_some();
        let mut between_calls = self.arrows.iter().filter(|a| is_call(a.from) && is_call(a.to));
        let arrow = between_calls.find(|a| a.edge.contradicts_real_time(self.history))?;
        let late = &self.members[arrow.from];
        let early = &self.members[arrow.to];
        let time = |member: &Member| Interval::of_operation(self.history, &member.op);
        Some((late, early, time(late).from.saturating_sub(time(early).to)))
    }

    /// Explains how to read the diagram.
    pub(crate) fn caption(&self) -> &'static str {
        let mut events = self.members.iter().map(|member| self.history.op(member.op.invocation()));
        if events.any(|event| event.process() == Process::Log) {
            "A log entry begins at the time that it records, by its node's clock. Distances are not to scale."
        } else {
            "Each bar runs from request to reply. Order is exact; distances are not to scale."
        }
    }

    /// Describes the conflict with real time: `T2 (read → nil, process 5 on n1) began 3.7 s after
    /// T1 (write 2, process 1 on n2) completed`.
    pub(crate) fn lateness(&self) -> Option<String> {
        let (late, early, ns) = self.real_time_conflict()?;
        let [late, early] = [late, early].map(|member| {
            let Member { op, name, description, place, .. } = member;
            let process = operation::process_name(self.history.op(op.invocation()).process());
            format!("{name} ({description}, {process}{place})")
        });
        Some(format!("{late} began {} after {early} completed", text::duration(ns)))
    }

    /// Returns the proof's sentences with the numbers of the arrows that they explain, followed by
    /// an explanation of each remaining arrow.
    pub(crate) fn proof(&self) -> Vec<String> {
        let mut lines = self.anomaly.sentences.clone();
        for (number, arrow) in (1..).zip(&self.arrows) {
            let [from, to] = [arrow.from, arrow.to].map(|i| self.members[i].name.as_str());
            let because = &arrow.edge.because;
            let explained = self.anomaly.sentences.iter().position(|sentence| {
                let names =
                    |name| sentence.split(|c: char| !c.is_alphanumeric()).any(|w| w == name);
                !because.is_empty() && sentence.contains(because) && names(from) && names(to)
            });
            match explained {
                Some(i) => lines[i] += &format!(" (arrow {number})"),
                None => lines.push(format!("Arrow {number}, {from} to {to}: {because}.")),
            }
        }
        if self.omitted > 0 {
            lines.push(text::counted(self.omitted as u64, "further operation") + " not drawn.");
        }
        lines
    }
}

impl Report<'_> {
    /// Returns whether an earlier finding is shown with the same operations as the one at `index`.
    pub(crate) fn repeats_witness(&self, index: usize) -> bool {
        let witness = |index: usize| Some(&self.findings[index].examples.first()?.witness);
        witness(index).is_some_and(|own| {
            !own.is_empty() && (0..index).any(|earlier| witness(earlier) == Some(own))
        })
    }
}

/// Shortens a proof to about `max` lines, keeping its premises and its conclusion.
pub(crate) fn abridge(mut lines: Vec<String>, max: usize) -> Vec<String> {
    if lines.len() > max + 1 {
        let note =
            format!("… {} steps are left out; the JSON results have all.", lines.len() - max);
        lines.splice(max / 2..lines.len() - max / 2, [note]);
    }
    lines.iter().map(|line| text::cut(line, 400)).collect()
}

/// Says where an operation went: ` on n1`. Through a Service, only its reply can tell who served it.
fn place(history: &History, call: &Call) -> String {
    let Some(node) = history.op(call.invocation()).node() else { return String::new() };
    if history.header().service.is_none() {
        return format!(" on {node}");
    }
    match Server::of(history.op(call.last_event())) {
        Some(server) => format!(" served by {}", server.node),
        None => format!(" on {node}'s host"),
    }
}
