//! Renders a single anomaly, without a run, as SVG or Graphviz.

use deposed_checkers::Anomaly;
use deposed_history::History;

use crate::plot::{self, canvas::Canvas};
use crate::summary::witness::{Witness, abridge};
use crate::text;

/// An anomaly's diagram and proof. Of a large witness, the most relevant operations are drawn.
pub struct Picture<'a> {
    headline: String,
    witness: Option<Witness<'a>>,
    proof: Vec<String>,
}

impl<'a> Picture<'a> {
    /// Prepares the picture of an anomaly in a history.
    pub fn new(history: &'a History, anomaly: &'a Anomaly) -> Self {
        let witness = Witness::new(history, anomaly);
        let proof = witness.as_ref().map_or_else(|| anomaly.sentences.clone(), Witness::proof);
        let headline = format!("{}: {}", anomaly.kind, anomaly.summary);
        Self { headline, witness, proof: abridge(proof, 30) }
    }

    /// Returns a self-contained SVG file with the space-time diagram above the proof.
    pub fn svg(&self) -> String {
        let mut canvas = match &self.witness {
            Some(witness) => plot::witness::draw(witness, &[]),
            None => Canvas::new(&self.headline, 900.0, 0.0),
        };
        canvas.paragraph("bold", &self.headline);
        self.proof.iter().for_each(|line| canvas.paragraph("", line));
        canvas.file()
    }

    /// Returns a Graphviz graph with a node per operation and an edge per ordering constraint.
    pub fn dot(&self) -> String {
        let escape = |text: &str| text::clean(text).replace('\\', "\\\\").replace('"', "\\\"");
        let red = |is| if is { ", color=red3, fontcolor=red3, penwidth=2" } else { "" };
        let caption: String = [&self.headline]
            .into_iter()
            .chain(&self.proof)
            .map(|line| escape(line) + "\\l")
            .collect();
        let mut dot = format!(
            "digraph witness {{\n  rankdir=LR;\n  node [shape=box];\n  label=\"{caption}\";\n"
        );
        if let Some(witness) = &self.witness {
            for (i, member) in witness.members.iter().enumerate() {
                let label =
                    escape(&format!("{}: {} {}", member.actor, member.name, member.description));
                dot += &format!("  n{i} [label=\"{label}\"{}];\n", red(member.offending));
            }
            for (number, arrow) in (1..).zip(&witness.arrows) {
                let (from, to, words) = (arrow.from, arrow.to, arrow.label());
                dot += &format!(
                    "  n{from} -> n{to} [label=\"{number}: {words}\"{}];\n",
                    red(arrow.contradictory)
                );
            }
        }
        dot + "}\n"
    }
}
