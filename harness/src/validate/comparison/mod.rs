//! `deposed compare`: plays the same experiments on several designs. See `docs/compare.md`.
//!
//! The [designs] and the [experiments] are planned once, and stored in the manifest. Workers then take the
//! trials in [turns]. The results are a pure function of the records, in [`deposed_analysis::comparison`].

mod designs;
mod execute;
mod experiments;
mod protections;
#[cfg(test)]
mod tests;
mod turns;

use deposed_analysis::comparison::{ComparedExperiment, Comparison, Layout, Observation};
use deposed_checkers::Verdict;
use deposed_core::FaultSpec;
use deposed_core::plan::Plan;
use serde::{Deserialize, Serialize};

use super::target::Target;
use crate::Failure;
use crate::campaign::TrialConfig;
use crate::campaign::trial::{End, Purpose, Record};
use crate::plan::{Consent, Design, Search, is_same_store};

/// Makes a design ready.
type Prepare<'a> = &'a dyn Fn(&Design) -> Result<Target, Failure>;

/// The designs and experiments of a comparison, with all that its workers need.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ComparisonPlan {
    pub(crate) layout: Layout,
    #[serde(default)]
    pub(crate) designs: Vec<Design>,
    /// The resolved plan of each design, which names its build.
    pub(crate) plans: Vec<Plan>,
    /// The configuration of each experiment, except for the number of nodes.
    configs: Vec<TrialConfig>,
}

/// The user's choice of experiments. An empty list selects the defaults.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Selection<'a> {
    pub(crate) workloads: &'a [String],
    pub(crate) faults: &'a [FaultSpec],
}

impl ComparisonPlan {
    /// Plans a comparison of each candidate with the first. Where their levels differ, each is made anew and held
    /// to the stronger.
    ///
    /// # Errors
    /// If they have no workload or no fault in common, or cannot all play the selected ones.
    pub(crate) fn of_designs(
        candidates: &mut [Target],
        prepare: Prepare<'_>,
        selection: Selection<'_>,
        consent: Consent,
    ) -> Result<Self, Failure> {
        let targets = Vec::from_iter(&*candidates);
        let workloads = match selection.workloads {
            [] => experiments::telling_workloads(&targets)?,
            selected => selected.to_vec(),
        };
        let mut layout = Layout {
            level: designs::common_level(&targets, &workloads).map(|level| level.to_string()),
            ..Layout::default()
        };
        if let Some(level) = &layout.level {
            for candidate in &mut *candidates {
                candidate.design.guarantees.consistency = Some(level.clone());
                *candidate = prepare(&candidate.design)?;
            }
        }
        let targets = Vec::from_iter(&*candidates);
        for (position, name) in designs::names(&targets).into_iter().enumerate() {
            let reference = (position > 0).then_some(0);
            layout.designs.push(candidates[position].compared(name, reference));
        }
        let faults = match selection.faults {
            [] => experiments::default_faults(&targets)?,
            selected => selected.to_vec(),
        };
        let all = Vec::from_iter(0..candidates.len());
        for workload in &workloads {
            if selection.faults.is_empty() {
                for (fault, after) in experiments::telling_faults(&targets, workload) {
                    experiments::add(&mut layout, workload, Some(fault), after, &all);
                }
            }
            for fault in faults.iter().map(Some).chain([None]) {
                experiments::add(&mut layout, workload, fault, None, &all);
            }
        }
        Self::complete(layout, &targets, consent)
    }

    /// Gives each experiment of a layout its steps and its load, and makes sure that its designs can play it.
    fn complete(
        mut layout: Layout,
        targets: &[&Target],
        consent: Consent,
    ) -> Result<Self, Failure> {
        let mut configs = Vec::new();
        for experiment in &mut layout.experiments {
            let players = Vec::from_iter(experiment.designs.iter().map(|&design| targets[design]));
            let config = experiments::configure(experiment, &players);
            for &design in &experiment.designs {
                experiments::check(&config, &layout.designs[design], targets[design], consent)?;
            }
            configs.push(config);
        }
        layout.untested = targets.iter().flat_map(|target| target.store.guarantees()).collect();
        for workload in targets.iter().flat_map(|target| &target.store.workloads) {
            if layout.experiments.iter().any(|experiment| experiment.workload == workload.name) {
                layout.untested.retain(|guarantee| !workload.guarantees.contains(guarantee));
            }
        }
        let plans = targets.iter().map(|target| target.test.plan.clone()).collect();
        let designs = targets.iter().map(|target| target.design.clone()).collect();
        Ok(Self { layout, designs, plans, configs })
    }

    /// Whether the trials of the one are trials of the other.
    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        self.layout == other.layout
            && self.configs == other.configs
            && self.plans.iter().zip(&other.plans).all(|(a, b)| is_same_store(a, b))
    }

    /// Describes the faults that a design meets, for a dry run.
    pub(crate) fn search_of(&self, design: usize) -> Search {
        let experiments = self.layout.experiments.iter();
        let own = experiments.filter(|experiment| experiment.designs.contains(&design));
        let faults = own.flat_map(ComparedExperiment::faults).map(|fault| fault.kind.clone());
        Search { faults: faults.collect(), variations: Vec::new() }
    }

    /// Compares the designs by the trials that have ended.
    pub(crate) fn results(&self, records: &[Record]) -> Comparison {
        let mut observations = Vec::new();
        for record in records {
            let Purpose::Comparison { design, experiment, .. } = record.trial.purpose else {
                continue;
            };
            let Some(outcome) = &record.outcome else { continue };
            let run = match &outcome.end {
                End::Checked { verdict: Verdict::Unknown } if !outcome.run.complete => {
                    Err(outcome.run.reason.as_str())
                }
                End::Checked { .. } => Ok(&outcome.run),
                End::Failed { reason }
                | End::Unsupported { reason }
                | End::NeverServed { reason } => Err(reason.as_str()),
                End::OtherBuild => Err("the nodes ran another build than in the earlier trials"),
                End::CutOff => continue,
            };
            observations.push(Observation { trial: record.number, design, experiment, run });
        }
        Comparison::new(&self.layout, &observations)
    }
}
