//! The course of a rolling upgrade: the build that each node ran, and when the builds were mixed.

use std::collections::BTreeMap;

use deposed_history::{Build, Effect, Injection};
use serde::{Deserialize, Serialize};

use crate::interval::Interval;

/// A rolling upgrade, as far as it came.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upgrade {
    /// The periods of each node that runs the store, in order. The last one never ends.
    pub periods: BTreeMap<String, Vec<BuildPeriod>>,
    /// The periods in which nodes were proven to have different builds. The last may never end.
    pub mixed: Vec<Interval>,
    /// The number of steps that the whole upgrade takes, including any rollback.
    pub steps: usize,
    /// The number of steps after which the node was seen to run its other build.
    pub proven: usize,
}

/// A period in which a node had one build.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BuildPeriod {
    /// The build.
    pub build: Build,
    /// The time from the node's first start on that build until its first start on the other.
    pub time: Interval,
    /// Whether the node was seen to run it.
    pub is_proven: bool,
}

/// The figures of an upgrade in `results.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeRecord {
    /// The version of the new build.
    pub to: String,
    /// Whether every step was proven.
    pub complete: bool,
    /// The time for which nodes had different builds, in nanoseconds.
    pub mixed_ns: u64,
}

impl Upgrade {
    /// Derives the upgrade from the injections that were not skipped. `None` if no step was begun.
    pub(crate) fn new(faults: &[Injection]) -> Option<Self> {
        let steps = faults.iter().filter_map(|fault| Some((fault, fault.upgrade_step()?)));
        let first = steps.clone().next()?.1;
        let from = |from| Interval { from, to: u64::MAX };
        let initial = BuildPeriod { build: Build::Old, time: from(0), is_proven: true };
        let periods = first.members.into_iter().map(|node| (node, vec![initial])).collect();
        let mut upgrade = Self { periods, mixed: Vec::new(), steps: first.steps, proven: 0 };
        for (fault, step) in steps {
            let (Some(node), Some(start)) = (fault.nodes.first(), fault.heal) else { continue };
            let is_proven = fault.effect() == Effect::Proven && fault.is_healed();
            let was_mixed = upgrade.is_mixed();
            let periods = upgrade.periods.entry(node.clone()).or_default();
            if let Some(last) = periods.last_mut() {
                last.time.to = start.time;
            }
            periods.push(BuildPeriod { build: step.build, time: from(start.time), is_proven });
            upgrade.proven += usize::from(is_proven);
            match (was_mixed, upgrade.is_mixed(), upgrade.mixed.last_mut()) {
                // The last node of its build has stopped, although it has not yet started again.
                (true, false, Some(last)) => last.to = fault.applied.unwrap_or(start).time,
                (false, true, _) => upgrade.mixed.push(from(start.time)),
                _ => {}
            }
        }
        Some(upgrade)
    }

    /// Returns whether every step was proven.
    pub const fn is_complete(&self) -> bool {
        self.proven >= self.steps
    }

    /// Returns the nodes that were seen to run `build` and have had it since.
    pub fn nodes_on(&self, build: Build) -> Vec<&str> {
        let runs = |last: &BuildPeriod| last.is_proven && last.build == build;
        let nodes = self.periods.iter().filter(|(_, periods)| periods.last().is_some_and(runs));
        nodes.map(|(node, _)| node.as_str()).collect()
    }

    /// Returns the period of a node that contains `time`.
    pub fn period_at(&self, node: &str, time: u64) -> Option<&BuildPeriod> {
        self.periods.get(node)?.iter().rfind(|period| period.time.from <= time)
    }

    /// Returns the time for which the builds were mixed before `end`, in nanoseconds.
    pub fn mixed_ns(&self, end: u64) -> u64 {
        self.mixed.iter().map(|time| time.to.min(end).saturating_sub(time.from)).sum()
    }

    fn is_mixed(&self) -> bool {
        [Build::Old, Build::New].into_iter().all(|build| !self.nodes_on(build).is_empty())
    }
}

#[cfg(test)]
mod tests {
    use crate::script::{NO_CRASHES, history, plan};
    use crate::{Assessment, Run, RunRecord, SECOND};

    #[test]
    fn operations_in_a_mixed_cluster_count_as_under_the_fault() {
        // Each word takes two seconds. A node has stopped after the first of its injection, and starts
        // on its other build when healing begins.
        for (script, mixed_s, under_fault) in [
            ("ok:n1 upgrade:n1 heal:n1 ok:n1 ok:n2 upgrade:n2 heal:n2 ok:n1", 7, 2),
            ("upgrade:n1 heal:n1 ok:n1 roll-back:n1 heal:n1 ok:n1", 5, 1),
            ("upgrade:n1 heal:n1 ok:n1 ok:n1", 5, 2),
            ("upgrade:n1 wrong-build:n1 heal:n1 ok:n1", 0, 0),
        ] {
            let plan = &plan();
            let record = &RunRecord::default();
            let history = &history(script);
            let run = Run { plan, record, history, crashes: &NO_CRASHES, checks: &[] };
            let Assessment { upgrade, counts, .. } = Assessment::new(run);
            let mixed = upgrade.unwrap().mixed_ns(counts.span_ns) / SECOND;
            assert_eq!((mixed, counts.ok_under_fault), (mixed_s, under_fault), "{script}");
        }
    }
}
