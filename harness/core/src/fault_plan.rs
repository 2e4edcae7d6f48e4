//! The fault section of a test plan.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::FaultSpec;
use crate::scenario::{Scenario, Step};

/// The faults of a run and their timing: either a list from which experiments are drawn, or a scenario.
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
    /// however slowly the store fails over and restarts.
    #[serde(with = "humantime_serde", skip_serializing_if = "Option::is_none")]
    pub overtime: Option<Duration>,
    /// Derived: the experiments that the seed has drawn from the fields above. There are more than
    /// the run has time for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drawn: Option<Scenario>,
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

    /// Returns the plan that runs a scenario.
    pub fn of(scenario: Scenario) -> Self {
        Self { scenario: Some(scenario), ..Self::default() }
    }

    /// Returns the experiments of the run, whether they were given or drawn.
    pub fn experiments(&self) -> Option<&Scenario> {
        self.scenario.as_ref().or(self.drawn.as_ref())
    }

    /// Returns the distinct faults without which the run has not tested what it was asked to.
    pub fn demanded(&self) -> Vec<&FaultSpec> {
        self.distinct(Scenario::demanded_steps)
    }

    /// Returns the distinct faults of the list, or of some `steps` of the scenario.
    pub(crate) fn distinct<'a, I: Iterator<Item = &'a Step>>(
        &'a self,
        steps: fn(&'a Scenario) -> I,
    ) -> Vec<&'a FaultSpec> {
        let mut specs: Vec<&FaultSpec> = match &self.scenario {
            Some(scenario) => steps(scenario).filter_map(Step::fault).collect(),
            None => self.faults.iter().collect(),
        };
        let mut seen = std::collections::BTreeSet::new();
        specs.retain(|spec| !spec.is_none() && seen.insert(*spec));
        specs
    }

    /// Returns whether the plan has faults and can do without any one of them, as those of a search can.
    pub fn faults_are_optional(&self) -> bool {
        !self.is_empty() && self.demanded().is_empty()
    }

    /// Returns whether the plan injects no faults.
    pub fn is_empty(&self) -> bool {
        match &self.scenario {
            Some(scenario) => scenario.faults().next().is_none(),
            None => self.faults.iter().all(FaultSpec::is_none),
        }
    }
}
