//! The controls of a description's instruments, which come before a validation's first trial.

use std::collections::BTreeMap;

use deposed_core::Instrument;
use deposed_report::scorecard::Omission;

use crate::campaign::trial::{Exit, Record};

/// The number of times that the store is set up for its controls, if that fails.
const SETUPS_MAX: usize = 2;

#[derive(Debug, Clone, Default)]
pub(super) struct ControlResults {
    /// The instruments that have failed, each with what was seen.
    pub(super) failed: BTreeMap<Instrument, String>,
    /// Whether that is because the store could not be set up.
    pub(super) has_setup_failed: bool,
}

impl ControlResults {
    /// Returns the results, unless the controls are still to be carried out.
    pub(super) fn of(records: &[Record]) -> Option<Self> {
        let mut failed_setups = Vec::new();
        for outcome in records.iter().flat_map(|record| &record.outcome) {
            match &outcome.exit {
                Exit::Controlled { failed } => {
                    return Some(Self { failed: failed.clone(), has_setup_failed: false });
                }
                Exit::Unsupported { reason } => failed_setups.push(reason),
                _ => {}
            }
        }
        // One trial goes ahead, since a store that crashes in its setup is a finding.
        let why =
            format!("its control could not be carried out: {}", failed_setups.get(SETUPS_MAX - 1)?);
        let failed = Instrument::ALL.map(|instrument| (instrument, why.clone())).into();
        Some(Self { failed, has_setup_failed: true })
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
