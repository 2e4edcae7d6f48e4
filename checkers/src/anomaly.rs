//! An anomaly and its witness.

use deposed_history::Position;
use serde::{Deserialize, Serialize};

use crate::AnomalyKind;

/// The rule by which one operation must precede another in every legal order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EdgeKind {
    /// The first completed before the second was invoked.
    RealTime,
    /// The same process performed the first, then the second.
    Process,
    /// The second observed what the first wrote.
    WriteRead,
    /// The second overwrote what the first wrote.
    WriteWrite,
    /// The first observed a version that the second overwrote.
    ReadWrite,
    /// The first has the lower fencing token or epoch.
    TokenOrder,
    /// The resource handled the first before the second.
    ResourceOrder,
    /// The second uses the token that the first granted.
    GrantUse,
    /// The first ends a legal order that the second cannot extend.
    DeadEnd,
}

/// An ordering constraint between two operations of a witness, with its explanation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edge {
    /// The position of the earlier operation's invocation.
    pub from: Position,
    /// The position of the later operation's invocation.
    pub to: Position,
    /// The rule that orders them.
    pub kind: EdgeKind,
    /// The reason in words, e.g. `process 3 read 5, which process 1 wrote`.
    pub because: String,
}

/// An anomaly, with the few operations that prove it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Anomaly {
    /// The kind, which is stored as its name.
    #[serde(rename = "name")]
    pub kind: AnomalyKind,
    /// The key concerned, if the history has keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// A one-sentence description for a headline.
    pub summary: String,
    /// The proof, one sentence per entry.
    pub sentences: Vec<String>,
    /// The positions of the invocations (or log events) that prove the anomaly. Sentences call them
    /// `T1`, `T2` and so on.
    pub witness: Vec<Position>,
    /// The ordering constraints that contradict each other, if the anomaly is about order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub edges: Vec<Edge>,
}

impl Anomaly {
    /// Creates an anomaly without a key or edges.
    pub fn new(
        kind: AnomalyKind,
        summary: String,
        sentences: Vec<String>,
        witness: Vec<Position>,
    ) -> Self {
        Self { kind, key: None, summary, sentences, witness, edges: Vec::new() }
    }

    /// Says which key the anomaly is about, in its summary too.
    pub(crate) fn set_key(&mut self, key: impl std::fmt::Display) {
        self.summary = format!("key {key}: {}", self.summary);
        self.key = Some(key.to_string());
    }

    /// The positions in the witness and in the edges, for moving them to another history.
    pub(crate) fn positions_mut(&mut self) -> impl Iterator<Item = &mut Position> {
        let ends = self.edges.iter_mut().flat_map(|edge| [&mut edge.from, &mut edge.to]);
        self.witness.iter_mut().chain(ends)
    }

    /// Returns the name (`T1`, `T2`, ...) of the witness member at a position.
    pub fn name_of(&self, position: Position) -> Option<String> {
        let at = self.witness.iter().position(|&other| other == position)?;
        Some(format!("T{}", at + 1))
    }

    /// Returns the whole proof: the sentences, followed by the reasons for the edges unless the
    /// sentences already give them.
    pub fn argument(&self) -> impl Iterator<Item = String> + '_ {
        let steps = || self.edges.iter().map(|edge| &*edge.because).filter(|why| !why.is_empty());
        let reports = |why: &str| self.sentences.iter().any(|sentence| sentence.contains(why));
        let are_reported = steps().any(reports);
        let unreported = steps().filter(|_| !are_reported).map(|why| format!("{}.", capital(why)));
        let unreported: Vec<String> = unreported.collect();
        self.sentences.iter().cloned().chain(unreported)
    }
}

/// Capitalizes the first letter.
fn capital(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |first| first.to_uppercase().chain(chars).collect())
}
