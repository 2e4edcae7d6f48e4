//! The controls of a description's instruments, which come before a validation's first trial.

use std::collections::BTreeMap;

use deposed_core::Instrument;
use deposed_report::scorecard::Omission;
use serde::{Deserialize, Serialize};

use crate::runner::Conformance;

/// The file `controls.json`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct ControlResults {
    /// The instruments that have failed, each with what was seen.
    pub(super) failed: BTreeMap<Instrument, String>,
    /// Whether that is because the store could not be set up.
    #[serde(default)]
    pub(super) has_setup_failed: bool,
}

impl ControlResults {
    /// Returns the results, or the reason why the store could not be set up.
    pub(super) fn of(conformance: &Conformance) -> Result<Self, String> {
        if let Some(setup) = conformance.checks.first().filter(|setup| !setup.passed) {
            return Err(setup.detail.clone());
        }
        let failures = conformance.checks.iter().filter(|check| !check.passed);
        let failed = failures.filter_map(|check| Some((check.instrument()?, check.detail.clone())));
        Ok(Self { failed: failed.collect(), has_setup_failed: false })
    }

    /// Returns the results of controls that could not be carried out. No instrument has been seen to work.
    pub(super) fn untried(reason: &str) -> Self {
        let why = format!("its control could not be carried out: {reason}");
        Self {
            failed: Instrument::ALL.map(|instrument| (instrument, why.clone())).into(),
            has_setup_failed: true,
        }
    }

    /// Returns what the scorecard lacks because of these results.
    pub(super) fn omissions(&self) -> Vec<Omission> {
        let first_line = |text: &String| text.lines().next().unwrap_or_default().to_owned();
        let mut omissions = Vec::new();
        for (instrument, seen) in &self.failed {
            let what = format!("challenges that rely on the description's {}", instrument.name());
            omissions.push(Omission { what, why: first_line(seen) });
        }
        omissions
    }
}
