//! The registry of fault kinds.

use std::path::Path;
use std::time::Duration;

use deposed_core::{FaultContext, FaultError, FaultPlan, Lane, SCHEDULE_FILE, System};

use crate::{Injection, Injections, Journal, KINDS, Kind, LaneOptions, LaneSpec, Preset, Timing};

/// The fault kinds that a run can name.
#[derive(Clone)]
pub struct Nemeses(&'static [Kind]);

fn specs(plan: &FaultPlan, nodes: &[String]) -> Result<Vec<LaneSpec>, Vec<String>> {
    let text = replay(plan).map_or(plan.faults.join(","), |all| Injections::lanes(&all));
    crate::parse(&Preset::named(&text).map_or(text.clone(), Preset::faults), nodes)
        .map_err(|errors| errors.iter().map(ToString::to_string).collect())
}

fn replay(plan: &FaultPlan) -> Option<Vec<Injection>> {
    let all = plan.schedule.clone()?.into_iter();
    Some(
        all.map(|i| Injection {
            at_ms: i.at_ms,
            hold_ms: i.duration_ms,
            lane: i.fault,
            choice: i.choice,
        })
        .collect(),
    )
}

impl Nemeses {
    /// Returns the built-in faults.
    pub fn builtin() -> Self {
        Self(&KINDS)
    }

    /// Returns the registered kinds.
    pub fn kinds(&self) -> &[Kind] {
        self.0
    }

    /// Checks a plan and returns the names of its faults, or every error.
    pub fn validate(
        &self,
        plan: &FaultPlan,
        nodes: &[String],
        system: &dyn System,
        _time_limit: Duration,
    ) -> Result<Vec<String>, Vec<String>> {
        let name = |spec: &LaneSpec| match spec.unsupported(system) {
            Some(error) => Err(vec![error.to_string()]),
            None => Ok(spec.kind.name.to_owned()),
        };
        specs(plan, nodes)?.iter().map(name).collect()
    }

    /// Prepares the lanes of a run.
    pub async fn lanes(
        &self,
        plan: &FaultPlan,
        cx: &FaultContext,
        seed: u64,
        time_limit: Duration,
        run_dir: &Path,
    ) -> Result<Vec<Box<dyn Lane>>, FaultError> {
        let io = |error: std::io::Error| FaultError::Unsupported(error.to_string());
        let specs = specs(plan, &crate::target::node_names(cx))
            .map_err(|errors| FaultError::Unsupported(errors.join("; ")))?;
        let mut timing =
            Preset::named(&plan.faults.join(",")).map_or(Timing::default(), |p| p.timing);
        timing.every = plan.interval.unwrap_or(timing.every);
        timing.hold = plan.duration.unwrap_or(timing.hold);
        let options = LaneOptions {
            timing,
            time_limit: Some(time_limit),
            seed,
            journal: Journal::open(&run_dir.join(Journal::NAME)).map_err(io)?,
            injections: Injections::create(&run_dir.join(SCHEDULE_FILE)).map_err(io)?,
            repeat: replay(plan),
        };
        crate::lanes(&specs, cx, &options).await
    }
}
