//! Availability: the fraction of operations that succeeded.

use deposed_history::{History, Outcome};

use crate::prefix::{PrefixViolation, with_prefix};
use crate::{Analysis, Budget, Checker, Exhausted, Undecided};

/// Measures the fraction of operations that succeeded, overall and per time window. Missing the
/// goal gives `unknown`: an unavailable store is not incorrect, but it was tested less than
/// requested.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Availability {
    /// The fraction of operations that must succeed, from 0 (measure only) to 1.
    pub goal: f64,
}

/// The number of time windows in a run.
const WINDOWS: u64 = 20;

impl Checker for Availability {
    fn name(&self) -> &str {
        "availability"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let property = "meet the availability goal";
        with_prefix(history, property, PrefixViolation::Provisional, budget, |history, budget| {
            self.analyze(history, budget)
                .unwrap_or_else(|why| Analysis::exhausted(self.name(), history, why))
        })
    }
}

impl Availability {
    fn analyze(&self, history: &History, budget: &Budget) -> Result<Analysis, Exhausted> {
        let mut end = 0;
        for op in budget.pace(history.ops()) {
            end = end.max(op?.time());
        }
        let width = (end / WINDOWS + 1).max(1);
        let mut windows = vec![(0u64, 0u64); WINDOWS as usize];
        for call in budget.pace(history.calls()) {
            let call = call?;
            let at = history.op(call.invoke).time() / width;
            let window = &mut windows[at as usize];
            window.0 += u64::from(call.outcome() == Outcome::Ok);
            window.1 += 1;
        }
        let (ok, all) = windows.iter().fold((0, 0), |sum, w| (sum.0 + w.0, sum.1 + w.1));
        let nothing = "no operation succeeded";
        if all == 0 {
            let undecided = vec![Undecided::untested(history, nothing)];
            return Ok(Analysis::from_findings(
                self.name(),
                "no operations",
                Vec::new(),
                undecided,
            ));
        }
        let share = ok as f64 / all as f64;
        let counts = |w: &&(u64, u64)| w.1 > 0;
        let shares = windows.iter().filter(counts).map(|w| w.0 as f64 / w.1.max(1) as f64);
        let worst = shares.fold(1.0, f64::min);
        let mut undecided = Vec::new();
        let missed = share < self.goal;
        if ok == 0 {
            undecided.push(Undecided::untested(history, nothing));
        } else if missed {
            let reason = format!(
                "{:.1} % of the operations succeeded, less than the {:.1} % required",
                share * 100.0,
                self.goal * 100.0
            );
            undecided.push(Undecided::whole(history, reason));
        }
        let summary = format!(
            "{:.1} % of {all} operations succeeded, {:.1} % in the worst of 20 equal intervals",
            share * 100.0,
            worst * 100.0
        );
        let details = serde_json::json!({
            "share": share,
            "worst_window": worst,
            "window_ns": width,
            "windows": windows.iter().map(|&(ok, all)| [ok, all]).collect::<Vec<_>>(),
        });
        let found = Analysis::from_findings(self.name(), summary, Vec::new(), undecided);
        Ok(Analysis { details, ..found })
    }
}
