//! The wording of a protection that was tried against a finding.

use deposed_analysis::HitRate;
use deposed_analysis::comparison::Row;

use super::{RemedyResult, ScorecardFinding};
use crate::comparison::wording::{difference, spread, title};
use crate::text::{self, list, with_full_stop};

impl ScorecardFinding {
    pub(crate) fn remedy_sentences(&self) -> Option<String> {
        Some(self.remedy.as_ref()?.sentences(self.repeats))
    }
}

impl RemedyResult {
    /// Says whether the protection has helped against a finding of this `rate`, and what it costs.
    pub fn sentences(&self, rate: HitRate) -> String {
        let Self { protection, settings, note, recurrences, other_anomalies, price, .. } = self;
        let without = self.recurrences_without.unwrap_or(rate);
        let name = format!("{protection} ({})", text::settings(settings));
        if recurrences.runs == 0 {
            return format!(
                "The description names {name}, but no run has shown whether that helps."
            );
        }
        let mut sentences =
            vec![format!("With {name} it recurred in {recurrences}, and without it in {without}.")];
        if without != rate {
            sentences.push("Those runs were made before its reduction had ended.".into());
        }
        if !other_anomalies.is_empty() {
            sentences.push(format!("The runs with it showed {}.", list(other_anomalies)));
        }
        let prices = Vec::from_iter(price.iter().filter_map(price_sentence));
        if prices.is_empty() {
            sentences.push("Its price was not measured.".into());
        }
        sentences.extend(prices);
        sentences.extend(note.as_deref().map(with_full_stop));
        sentences.join(" ")
    }
}

fn price_sentence(row: &Row) -> Option<String> {
    let [without, with] = &row.samples[..] else { return None };
    let conclusion = with.difference()?;
    Some(format!(
        "{} at full load is {} with it and {} without: {}.",
        title(row.measure),
        spread(row.measure, with),
        spread(row.measure, without),
        difference(conclusion)
    ))
}
