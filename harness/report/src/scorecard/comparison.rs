//! Two scorecards side by side, such as those of two versions of a store.

use deposed_checkers::Guarantee;

use super::{Cell, Scorecard, ScorecardFinding};
use crate::text::counted;

/// The differences between the scorecards A and B. Every output format is a method.
#[derive(Debug, Clone, Copy)]
pub struct ScorecardComparison<'a>(pub [&'a Scorecard; 2]);

/// A guarantee whose outcome under one family of faults differs.
pub(crate) struct Change<'a> {
    pub(crate) guarantee: Guarantee,
    pub(crate) family: &'a str,
    /// The outcomes in A and B. `None` if a scorecard has no such row or column.
    pub(crate) cells: [Option<&'a Cell>; 2],
}

impl<'a> ScorecardComparison<'a> {
    /// Names the two stores.
    pub(crate) fn title(&self) -> String {
        format!("{} (A) against {} (B)", self.0[0].store(), self.0[1].store())
    }

    /// Returns each distinct finding with its entry in A and in B.
    pub(crate) fn findings(
        &self,
    ) -> Vec<(&'a ScorecardFinding, [Option<&'a ScorecardFinding>; 2])> {
        let mut all: Vec<(&ScorecardFinding, _)> = Vec::new();
        let findings = || self.0.iter().flat_map(|card| &card.findings);
        for finding in findings() {
            let is_same = |other: &ScorecardFinding| {
                let (own, other) = (&finding.signature, &other.signature);
                let needs = own.needs.as_ref().zip(other.needs.as_ref());
                own.has_symptom_of(other)
                    && needs.is_none_or(|(a, b)| a == b || a.iter().any(|it| b.contains(it)))
            };
            if !all.iter().any(|(other, _)| is_same(other)) {
                all.push((finding, self.0.map(|card| card.findings.iter().find(|f| is_same(f)))));
            }
        }
        all
    }

    /// Says whether one side had a finding. Its absence counts only where the other side looked.
    pub(crate) fn sighting(
        &self,
        side: usize,
        finding: &ScorecardFinding,
        own: Option<&ScorecardFinding>,
    ) -> String {
        if let Some(own) = own {
            return format!("found; {}", own.rate_phrase());
        }
        let id = finding.id();
        let violated = (self.0[1 - side].judgement.guarantees.cells()).filter(
            |(.., cell)| matches!(cell, Cell::Violated { findings, .. } if findings.contains(&id)),
        );
        let trials = |(guarantee, family, _)| match self.0[side]
            .judgement
            .guarantees
            .cell(guarantee, family)
        {
            Some(Cell::Held { trials, .. }) => *trials,
            _ => 0,
        };
        match violated.map(trials).reduce(|a, b| a + b) {
            None => "not found".into(),
            Some(0) => "not challenged".into(),
            Some(trials) => format!("not found in {} under such faults", counted(trials, "trial")),
        }
    }

    /// Returns the cells whose outcomes differ.
    pub(crate) fn changes(&self) -> Vec<Change<'a>> {
        let mut changes: Vec<Change<'_>> = Vec::new();
        for (guarantee, family, _) in
            self.0.iter().flat_map(|card| card.judgement.guarantees.cells())
        {
            let cells = self.0.map(|card| card.judgement.guarantees.cell(guarantee, family));
            let change = Change { guarantee, family, cells };
            let [a, b] = change.labels();
            if a != b && !changes.iter().any(|c| (c.guarantee, c.family) == (guarantee, family)) {
                changes.push(change);
            }
        }
        changes
    }
}

impl Change<'_> {
    pub(crate) fn labels(&self) -> [&'static str; 2] {
        self.cells.map(|cell| cell.map_or("not challenged", Cell::label))
    }
}
