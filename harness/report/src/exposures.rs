//! What is dangerous and breaks no promise.

use deposed_checkers::Occurrences;

use crate::{Report, phrase};

impl Report<'_> {
    /// What all checkers found of it, by its names.
    pub(crate) fn exposures(&self) -> Vec<(String, Occurrences)> {
        let figures = self.run.checks.iter().map(|check| &check.analysis.figures);
        figures.flat_map(|figures| figures.permitted.clone()).collect()
    }

    /// The anomalies that no guarantee covers, in a sentence, with a space before it; empty if there is none.
    pub(crate) fn exposed_sentence(&self) -> String {
        let all = self.exposures();
        let all: Vec<String> = all
            .iter()
            .filter(|(_, found)| found.waived.is_none())
            .map(|(name, found)| counted(name, found))
            .collect();
        match all[..] {
            [] => String::new(),
            _ => format!(" Permitted anomalies: {}.", phrase::list(&all)),
        }
    }
}

/// `2,829 lost-acked-write`.
pub(crate) fn counted(name: &str, found: &Occurrences) -> String {
    format!("{} {}", phrase::count(found.count), phrase::clean(name))
}
