//! Renders a single anomaly, without a run, as SVG.

use deposed_checkers::Anomaly;
use deposed_history::History;

use crate::plot::{self, canvas::Canvas};
use crate::summary::witness::{Witness, abridge};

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
}
