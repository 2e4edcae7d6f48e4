//! Builds the human-readable proof of a fencing anomaly.

use deposed_history::fencing::LogEvent;
use deposed_history::{History, Outcome, Position, Process, ValueRef};

use crate::{Anomaly, AnomalyKind, Edge, EdgeKind};

/// The proof of an anomaly, under construction.
pub(super) struct Proof<'h> {
    history: &'h History,
    key: Option<String>,
    summary: String,
    witness: Vec<Position>,
    sentences: Vec<String>,
    edges: Vec<Edge>,
}

impl<'h> Proof<'h> {
    /// Starts a proof from its witness: the positions of invocations or log events.
    pub(super) fn new(
        history: &'h History,
        resource: Option<&str>,
        witness: &[Position],
        summary: String,
    ) -> Self {
        let key = resource.map(String::from);
        let mut witness = witness.to_vec();
        witness.sort_unstable();
        witness.dedup();
        Self { history, key, summary, witness, sentences: Vec::new(), edges: Vec::new() }
    }

    /// Adds a sentence.
    pub(super) fn say(mut self, sentence: String) -> Self {
        self.sentences.push(sentence);
        self
    }

    /// Adds the constraint that `from` precedes `to`.
    pub(super) fn edge(
        mut self,
        from: Position,
        to: Position,
        kind: EdgeKind,
        because: String,
    ) -> Self {
        self.edges.push(Edge { from, to, kind, because });
        self
    }

    /// Adds the constraint that `from` completed before `to` was invoked.
    pub(super) fn real_time(self, from: Position, to: Position) -> Self {
        let a = label(self.history, from);
        let b = label(self.history, to);
        self.edge(from, to, EdgeKind::RealTime, format!("{a} had returned before {b} was invoked"))
    }

    /// Closes the cycle of a proof: the write with the smaller token must come first.
    pub(super) fn token_order(self, newer: Position, stale: Position) -> Self {
        let [a, b] = [newer, stale].map(|at| label(self.history, at));
        let because = format!("{b} has the smaller token, so it may not follow {a}");
        self.edge(stale, newer, EdgeKind::TokenOrder, because)
    }

    /// Introduces the members of the witness as `T1`, `T2`, ..., and replaces their labels with that.
    pub(super) fn finish(self, kind: AnomalyKind) -> Anomaly {
        let Self { history, key, summary, witness, mut sentences, mut edges } = self;
        for text in sentences.iter_mut().chain(edges.iter_mut().map(|edge| &mut edge.because)) {
            for (number, &at) in (1..).zip(&witness) {
                *text = text.replace(&label(history, at), &format!("T{number}"));
            }
        }
        let introduce = |(number, &at)| format!("Let T{number} = {}.", describe(history, at));
        let sentences = (1..).zip(&witness).map(introduce).chain(sentences).collect();
        Anomaly { kind, key, summary, sentences, witness, edges }
    }
}

/// Formats a time in seconds with millisecond precision.
pub(super) fn seconds(ns: u64) -> String {
    format!("{}.{:03} s", ns / 1_000_000_000, ns / 1_000_000 % 1000)
}

/// Formats a duration in a suitable unit.
pub(super) fn duration(ns: u64) -> String {
    match ns {
        0..1_000 => format!("{ns} ns"),
        1_000..1_000_000 => format!("{:.1} µs", ns as f64 / 1e3),
        1_000_000..1_000_000_000 => format!("{:.1} ms", ns as f64 / 1e6),
        _ => format!("{:.2} s", ns as f64 / 1e9),
    }
}

/// Returns a label such as `process 3's acquire (op 12)` or `line 7 of volume's log`.
pub(super) fn label(history: &History, position: Position) -> String {
    let op = history.op(position);
    match (op.process(), LogEvent::parse(op)) {
        (_, Some(LogEvent::Write { resource, seq, .. })) => {
            format!("line {seq} of {resource}'s log")
        }
        (Process::Log, _) => format!("the {} (op {})", op.f(), op.index()),
        (process, _) => format!("process {process}'s {} (op {})", op.f(), op.index()),
    }
}

/// Describes an event in full.
fn describe(history: &History, position: Position) -> String {
    let op = history.op(position);
    match LogEvent::parse(op) {
        Some(LogEvent::Write { resource, seq, token, id, accepted, at, .. }) => format!(
            "line {seq} of {resource}'s log{}: write {}{} was {}",
            at.map_or_else(String::new, |at| format!(" (at {})", seconds(at.at_ns))),
            id.unwrap_or("without an id"),
            token.map_or_else(String::new, |token| format!(" under token {token}")),
            if accepted { "accepted" } else { "rejected" },
        ),
        Some(LogEvent::Snapshot { resource, node, epoch, .. }) => format!(
            "the snapshot of {resource}{}{} after recovery",
            node.map_or_else(String::new, |node| format!(" on {node}")),
            epoch.map_or_else(String::new, |epoch| format!(" in epoch {epoch}")),
        ),
        Some(LogEvent::Granted { resource, token, .. }) => {
            format!("the service granted token {token} of {resource}")
        }
        Some(LogEvent::Ended { resource, token, revoked, at }) => format!(
            "the service {} token {token} of {resource}{}",
            if revoked { "revoked" } else { "expired" },
            at.map_or_else(String::new, |at| format!(" at {}", seconds(at.at_ns))),
        ),
        Some(LogEvent::LeaderPeriod { node, epoch, from_ns, to_ns, error_ns }) => format!(
            "{node} led in epoch {epoch} from {} to {} (both within {})",
            seconds(from_ns),
            seconds(to_ns),
            duration(error_ns)
        ),
        Some(LogEvent::FinalPhase) => "the start of the final reads".into(),
        None => describe_call(history, position),
    }
}

fn describe_call(history: &History, position: Position) -> String {
    let op = history.op(position);
    let call = history.call_at(position);
    let completion = call.and_then(|call| call.completion());
    let payload = |at| history.op(at).pair().map(|(_, payload)| payload).filter(|p| !p.is_nil());
    let map = completion.and_then(payload).or(payload(position)).and_then(ValueRef::as_map);
    let mut parts = Vec::new();
    let fields = [("token", "token"), ("id", "id"), ("node", "by"), ("epoch", "in epoch")];
    for (field, word) in fields {
        if let Some(value) = map.and_then(|map| map.get(field)).filter(|value| !value.is_nil()) {
            parts.push(format!("{word} {}", value.as_str().map_or(value.to_string(), Into::into)));
        }
    }
    if let Some(ms) = map.and_then(|map| map.get("lease_ms")).and_then(ValueRef::as_int) {
        parts.push(format!("for {}", duration((ms as u64).saturating_mul(1_000_000))));
    }
    let end = match call.map(|call| call.outcome()) {
        Some(Outcome::Ok) => "ok",
        Some(Outcome::Fail) => "failed",
        _ => "outcome unknown",
    };
    let from = op.index();
    let times = seconds(op.time());
    let span = completion.map_or_else(
        || format!("op {from}, from {times}"),
        |at| {
            let op = history.op(at);
            format!("ops {from} to {}, {times} to {}", op.index(), seconds(op.time()))
        },
    );
    let parts = if parts.is_empty() { String::new() } else { format!(": {}", parts.join(", ")) };
    format!("process {}'s {}{parts}, {end} ({span})", op.process(), op.f())
}
