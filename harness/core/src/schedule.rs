//! The fault section of a test plan, and the recorded schedule that a run can replay.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::scenario::Scenario;
use crate::{Choice, FaultSpec, InputError};

/// The file in a run directory that lists the run's injections, one JSON object per line.
pub const SCHEDULE_FILE: &str = "schedule.jsonl";

/// The faults of a run and their timing.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FaultPlan {
    /// Fault specifications such as `partition:one`.
    pub faults: Vec<FaultSpec>,
    /// Mean time between injections of each fault. With an interval, faults run independently and
    /// may overlap; without one, they take turns and the store recovers in between.
    #[serde(with = "humantime_serde", skip_serializing_if = "Option::is_none")]
    pub interval: Option<Duration>,
    /// Duration of each injection. By default a fault lasts until a failover, or else longer than
    /// the system's failover time.
    #[serde(with = "humantime_serde", skip_serializing_if = "Option::is_none")]
    pub duration: Option<Duration>,
    /// The longest time by which the workload is prolonged, so that every fault gets one full turn
    /// however slowly the store fails over and restarts, or so that a `schedule` reaches its end.
    #[serde(with = "humantime_serde", skip_serializing_if = "Option::is_none")]
    pub overtime: Option<Duration>,
    /// Injections to replay. When present, `faults`, `interval` and `duration` are ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Vec<ScheduledInjection>>,
    /// A scenario to run. When present, all fields above are ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scenario: Option<Scenario>,
    /// How often earlier runs have damaged each kind of file, by the option that does so, such as
    /// `flip=wal/#.log`. `corrupt` chooses among the kinds that were damaged least.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub corruptions: BTreeMap<String, u32>,
}

impl FaultPlan {
    /// Returns the plan of a run without faults.
    pub fn none() -> Self {
        Self { faults: vec![FaultSpec::new(FaultSpec::NONE)], ..Self::default() }
    }

    /// Returns whether the plan is a [walk](Scenario::walk).
    pub fn is_walk(&self) -> bool {
        self.scenario.as_ref().is_some_and(|scenario| scenario.walk)
    }

    /// Returns whether the plan injects no faults.
    pub fn is_empty(&self) -> bool {
        match (&self.scenario, &self.schedule) {
            (Some(scenario), _) => scenario.faults().next().is_none(),
            (None, Some(schedule)) => schedule.is_empty(),
            (None, None) => self.faults.iter().all(FaultSpec::is_none),
        }
    }
}

/// Prints the list of faults as `--faults` takes it.
impl std::fmt::Display for FaultPlan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&Vec::from_iter(self.faults.iter().map(FaultSpec::to_string)).join(","))
    }
}

/// One line of a schedule: an injection as a replay repeats it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScheduledInjection {
    /// Start time in milliseconds since the workload began.
    pub at_ms: u64,
    /// Time from injection to healing, in milliseconds.
    pub duration_ms: u64,
    /// The fault specification, such as `partition:one`.
    pub fault: FaultSpec,
    /// The nodes and parameters that were chosen.
    pub choice: Choice,
    /// The primaries at that moment. A replay swaps them with its own primaries, so that a fault
    /// on the leader hits the leader again. If empty, nodes are replayed by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub primaries: Vec<String>,
}

impl ScheduledInjection {
    /// Parses the contents of a [`SCHEDULE_FILE`] into injections ordered by start time.
    ///
    /// # Errors
    /// If any line is malformed, with one message for each.
    pub fn parse_lines(text: &str) -> Result<Vec<Self>, InputError> {
        let (mut injections, mut errors) = (Vec::<Self>::new(), Vec::new());
        for (index, line) in text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
            match serde_json::from_str(line) {
                Ok(injection) => injections.push(injection),
                Err(error) => errors.push(format!("line {}: {error}", index + 1)),
            }
        }
        injections.sort_by_key(|injection| injection.at_ms);
        InputError::check(errors).map(|()| injections)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_their_line() {
        let error = ScheduledInjection::parse_lines("{}\n\nnonsense\n").unwrap_err();
        let errors = error.messages();
        assert!(errors[0].starts_with("line 1: missing field"), "{errors:?}");
        assert!(errors[1].starts_with("line 3: "), "{errors:?}");
    }
}
