//! The summary of one planned injection, which is kept with the results of its run.

use std::collections::BTreeSet;

use deposed_checkers::Guarantee;
use deposed_core::FaultFamily;
use deposed_core::scenario::Place;
use deposed_history::{CrashPoint, Effect, Injection, Trigger};
use serde::{Deserialize, Serialize};

use crate::column::Column;
use crate::{FindingRecord, GuaranteeResult};

const NS_PER_MS: u64 = 1_000_000;

/// One injection of a trial.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Injected {
    /// The place of its step in the scenario.
    pub place: Place,
    /// The name of the fault, such as `kill`.
    pub fault: String,
    /// The family of the fault.
    pub family: FaultFamily,
    /// Whether it took effect.
    pub effect: Effect,
    /// The crash point at which it struck, if it waited for one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hit: Option<Trigger>,
    /// The crash points that the store passed meanwhile, if it was traced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed: Option<Vec<CrashPoint>>,
    /// The option with which `corrupt` would damage the same kind of file again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub corruption: Option<String>,
    /// Whether it was proven, and in effect at the same time as another that was.
    pub overlapped: bool,
    /// The guarantees that it challenged, and that held: a store without one would have been caught.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub challenged: BTreeSet<Guarantee>,
    /// Its start, in milliseconds since the start of the trial's workload.
    pub begin_ms: u64,
}

impl Injected {
    /// Summarizes those injections that steps of a scenario made. `results` are those of the run.
    pub fn all(injections: &[Injection], results: &[GuaranteeResult]) -> Vec<Self> {
        let proven = injections.iter().filter(|injection| injection.effect() == Effect::Proven);
        let spans = Vec::from_iter(proven.map(|injection| (injection.id, span(injection))));
        let summarize = |injection: &Injection| {
            let (effect, (from, to)) = (injection.effect(), span(injection));
            let overlaps = |&(id, (start, end))| id != injection.id && start < to && from < end;
            let withstood = results.iter().filter(|result| result.status.withstood(injection));
            Some(Self {
                place: Place::of(injection)?,
                fault: injection.fault.clone(),
                family: FaultFamily::of_injection(injection),
                listed: (injection.crash_points().pop())
                    .map(|(_, seen)| seen.into_iter().map(|seen| seen.point).collect()),
                effect,
                hit: injection.hits().pop().map(|(_, hit)| hit.trigger()),
                corruption: deposed_core::corruption_of(injection).map(String::from),
                overlapped: effect == Effect::Proven && spans.iter().any(overlaps),
                challenged: withstood.map(|result| result.guarantee).collect(),
                begin_ms: injection.begin.time / NS_PER_MS,
            })
        };
        injections.iter().filter_map(summarize).collect()
    }

    /// Returns whether it can have caused a finding: it was not skipped, and began before that was observed.
    pub fn precedes(&self, finding: &FindingRecord) -> bool {
        self.effect != Effect::Skipped
            && finding.observed_ms.is_none_or(|observed| self.begin_ms <= observed)
    }

    /// Returns the crash point at which the fault struck, on whichever side.
    pub fn point(&self) -> Option<CrashPoint> {
        self.hit.as_ref().map(|hit| CrashPoint { call: hit.call, subject: hit.pattern.clone() })
    }

    /// Returns the column of a scorecard that counts the injection.
    pub const fn column(&self) -> Column {
        Column::of(self.family, self.hit.is_some())
    }

    /// Returns the columns that may be to blame for its effects. A power loss that struck at a crash point is a
    /// power loss too, and might have done the same at another time.
    pub const fn possible_columns(&self) -> [Column; 2] {
        [self.column(), Column::Family(self.family)]
    }

    /// Returns every column that counts its challenges: its own, and that of mixes if it overlapped.
    pub fn columns(&self) -> impl Iterator<Item = Column> + use<> {
        [self.column()].into_iter().chain(self.overlapped.then_some(Column::Mixes))
    }
}

/// Returns the times between which a fault was in effect. One that waited for a crash point was
/// merely armed until it was recorded as applied.
fn span(injection: &Injection) -> (u64, u64) {
    let from =
        injection.applied.filter(|_| !injection.hits().is_empty()).unwrap_or(injection.begin);
    (from.time, injection.heal.map_or(u64::MAX, |heal| heal.time))
}
