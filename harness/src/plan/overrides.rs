//! The flags of `deposed run` that set the fields of the plan other than its design. They are also a suite's keys.

use std::num::NonZeroUsize;
use std::time::Duration;

use deposed_core::plan::{Plan, WorkloadPlan};
use deposed_core::{FaultPlan, FaultSpec};
use serde::{Deserialize, Serialize};

use super::Design;
use super::values::{duration, pair};
use crate::Failure;
use crate::run_dir::read_scenario;

/// Overrides of a plan. An absent flag leaves its field unchanged. `-h` must fit on a screen, so
/// flags that few runs need appear only under `--help`.
#[derive(Debug, Clone, Default, clap::Args, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Overrides {
    /// Operations to perform: see `deposed list workloads`
    ///
    /// Separate several names by commas, or pass `all`. The default is the system's workload.
    #[arg(long, help_heading = "Workload")]
    workload: Option<String>,
    /// Set an option of the workload
    #[arg(long, short = 'o', value_name = "NAME=N", value_parser = workload_option, help_heading = "Workload", hide_short_help = true)]
    workload_option: Vec<(String, u64)>,
    /// Duration of the faults [default: 60s]
    ///
    /// The run goes on until every fault has had one whole turn, and while the store recovers.
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = "Workload")]
    time: Option<Duration>,
    /// Total operations per second, or max for no limit [default: 300]
    #[arg(long, value_name = "N|max", value_parser = rate, help_heading = "Workload")]
    rate: Option<f64>,
    /// Number of concurrent clients [default: three per node]
    #[arg(long, value_name = "N", help_heading = "Workload", hide_short_help = true)]
    concurrency: Option<NonZeroUsize>,
    /// Where clients run; on a node they share its network faults [default: on-controller]
    #[arg(long, value_parser = ["on-controller", "on-nodes"], help_heading = "Workload", hide_short_help = true)]
    clients: Option<String>,
    /// Time after which an operation counts as indeterminate, unless the system declares its own
    /// [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = "Workload", hide_short_help = true)]
    op_timeout: Option<Duration>,
    /// Let one operation on each node wait for as long as a fault lasts, up to this time
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = "Workload", hide_short_help = true)]
    patience: Option<Duration>,
    /// Time that the healed store gets to serve again; its replicas get twice as long to agree
    /// [default: the store's longest timer plus three failover times, and at least 15s]
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = "Workload", hide_short_help = true)]
    recovery_time: Option<Duration>,
    /// Random seed for operations and faults [default: random]
    #[arg(long, value_parser = seed, help_heading = "Workload")]
    seed: Option<u64>,

    /// Faults to inject, or none: see `deposed list faults`
    ///
    /// The default is the system's faults. Some faults can wait for a file operation or a log
    /// line, as in 'kill:one after rename */currentEpoch'.
    #[arg(long, value_name = "FAULT[:TARGET],…", value_delimiter = ',', help_heading = "Faults")]
    faults: Vec<FaultSpec>,
    /// Mean time between injections of each fault; faults may then overlap [default: they take turns]
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = "Faults", hide_short_help = true)]
    fault_interval: Option<Duration>,
    /// Duration of each injection [default: enough for a failover]
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = "Faults")]
    fault_duration: Option<Duration>,
    /// Take the steps of a scenario instead; the run ends with the last
    #[arg(long, value_name = "FILE|JSON", conflicts_with_all = ["faults", "fault_interval", "fault_duration"], help_heading = "Faults")]
    scenario: Option<String>,

    /// Failovers that `valid` requires [default: 1 for a failover workload under faults, else 0]
    #[arg(long, value_name = "N", help_heading = "Checking", hide_short_help = true)]
    min_failovers: Option<u64>,
    /// Check during the run, and stop at the first violation
    #[arg(long, help_heading = "Checking")]
    fail_fast: bool,
    /// Time budget of each checker [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = "Checking", hide_short_help = true)]
    check_time: Option<Duration>,
}

impl Overrides {
    /// Applies the flags, together with those of a design.
    pub(crate) fn apply(self, design: &Design, plan: &mut Plan) -> Result<(), Failure> {
        let (system, recovery_time) = (plan.system.clone(), plan.limits.recovery_time);
        design.apply(plan)?;
        // Earlier stalls count only against the same build and settings, with the same recovery time.
        if plan.system != system || self.recovery_time.is_some_and(|own| Some(own) != recovery_time)
        {
            plan.earlier_stalls.clear();
        }
        let Plan { workload, faults, required, load, limits, .. } = plan;
        if let Some(name) = self.workload.filter(|name| *name != workload.name) {
            *workload = WorkloadPlan { name, ..WorkloadPlan::default() };
        }
        workload.options.extend(self.workload_option);
        load.rate = self.rate.map_or(load.rate, |rate| (rate < f64::MAX).then_some(rate));
        load.concurrency = self.concurrency.map_or(load.concurrency, Into::into);
        load.on_nodes = self.clients.map_or(load.on_nodes, |place| place == "on-nodes");
        limits.time = self.time.unwrap_or(limits.time);
        limits.op_timeout = self.op_timeout.unwrap_or(limits.op_timeout);
        limits.patience = self.patience.or(limits.patience);
        limits.recovery_time = self.recovery_time.or(limits.recovery_time);
        limits.check_time = self.check_time.unwrap_or(limits.check_time);

        if !self.faults.is_empty() {
            (faults.faults, faults.scenario) = (self.faults, None);
        }
        if faults.scenario.is_some() && self.fault_interval.or(self.fault_duration).is_some() {
            return Err(Failure::usage(anyhow::anyhow!(
                "the plan's scenario fixes the timing; pass --faults to replace it"
            )));
        }
        faults.interval = self.fault_interval.or(faults.interval);
        faults.duration = self.fault_duration.or(faults.duration);
        if let Some(source) = &self.scenario {
            *faults = FaultPlan::of(read_scenario(source)?);
        }
        // The overtime of a stored plan belongs to its own time.
        if self.time.is_some() {
            faults.overtime = None;
        }

        required.failovers = self.min_failovers.or(required.failovers);
        plan.fail_fast |= self.fail_fast;
        plan.seed = self.seed.unwrap_or(plan.seed);
        if design.upgrade_to.is_some() && plan.faults.scenario.is_some() && !plan.has_upgrade() {
            return Err(Failure::usage(anyhow::anyhow!(
                "--upgrade-to: the scenario never injects `upgrade`; add that fault \
                 once for each node, or pass --faults instead"
            )));
        }
        Ok(())
    }
}

fn workload_option(text: &str) -> Result<(String, u64), String> {
    let (name, value) = pair::<'=', String>(text)?;
    let value = value.parse().map_err(|_| {
        format!("a workload's options are integers; for an option of the system, use --set {text}")
    })?;
    Ok((name, value))
}

fn rate(text: &str) -> Result<f64, &'static str> {
    if text == "max" {
        // JSON has no infinity.
        Ok(f64::MAX)
    } else {
        text.parse().map_err(|_| "expected a positive number, or max")
    }
}

fn seed(text: &str) -> Result<u64, &'static str> {
    let parsed = text
        .strip_prefix("0x")
        .map_or_else(|| text.parse(), |digits| u64::from_str_radix(digits, 16));
    parsed.map_err(|_| "expected an integer below 2^64, in decimal or as 0x…")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_stalls_count_only_against_the_store_that_had_them() {
        let remaining = |design: Design| {
            let mut plan = Plan::new("etcd", 1);
            plan.earlier_stalls.insert("no-progress".into());
            assert!(Overrides::default().apply(&design, &mut plan).is_ok());
            plan.earlier_stalls.len()
        };
        assert_eq!(remaining(Design::default()), 1);
        assert_eq!(remaining(Design { store_version: Some("3.6".into()), ..Design::default() }), 0);
    }
}
