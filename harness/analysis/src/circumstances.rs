//! The actions of deposed before a finding, besides beginning faults: its repairs, and the healing of a fault.

use deposed_checkers::Guarantee;
use deposed_core::scenario::{ReadBackRecord, Repair};
use deposed_history::disturbance::Clock;
use deposed_history::{Disturbance, Injection};
use serde::{Deserialize, Serialize};

use crate::{Assessment, Finding, Interval, NEARBY};

/// The end of a fault, as the last thing that deposed did before an anomaly.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Healing {
    /// The name of the fault.
    pub fault: String,
    /// The id of its injection.
    pub id: u64,
    /// Whether a clock jumped back to the right time.
    pub is_clock_jump: bool,
}

impl Assessment<'_> {
    /// Returns the repairs that began before a finding was observed, or that are near a later occurrence.
    pub fn repairs_before(&self, finding: &Finding<'_>) -> Vec<&Injection> {
        let nearby = finding.nearby_faults(&self.faults);
        let observed = finding.observed().unwrap_or(u64::MAX);
        let repairs = self.faults.iter().filter(|fault| Repair::is_repair(fault));
        repairs.filter(|repair| repair.begin.time <= observed || nearby.contains(repair)).collect()
    }

    /// Returns the healing that the first known occurrence closely follows, with no fault in effect since.
    pub fn healing_before(&self, finding: &Finding<'_>) -> Option<Healing> {
        let onset = self.onset(finding)?;
        let earlier = self.faults.iter().filter(|fault| fault.begin.time <= onset.to);
        let last = earlier.max_by_key(|fault| fault.heal.map_or(u64::MAX, |heal| heal.time))?;
        let delay = onset.from.checked_sub(last.heal?.time)?;
        // What a crash or damage has done cannot show before the node is back.
        let could_show_earlier = last.caused_by().is_none()
            && !last.has(Disturbance::restarts_store)
            && !last.may_be_unnoticed()
            && !self.run.plan.system.actions.contains(&last.fault);
        (could_show_earlier && delay <= NEARBY).then(|| Healing {
            fault: last.fault.clone(),
            id: last.id,
            is_clock_jump: last.has(|effect| matches!(effect.clock, Clock::JumpMs(_))),
        })
    }

    /// Returns the time in which a finding first occurred, unless only the time of deposed's looking is known.
    fn onset(&self, finding: &Finding<'_>) -> Option<Interval> {
        if finding.is_loss() {
            return finding.loss_windows().min();
        }
        let time = *finding.times.first()?;
        let is_duty = matches!(
            finding.kind.main_guarantee(),
            Guarantee::Recovery | Guarantee::Progress | Guarantee::Convergence
        );
        let is_in_read_back = ReadBackRecord::all(self.run.history).iter().any(|read_back| {
            let end = read_back.ended.time;
            (end.saturating_sub(read_back.attempt.took_ns)..=end).contains(&time)
        });
        let is_dated = time <= self.timeline.load_end && !is_in_read_back && !is_duty;
        is_dated.then_some(Interval { from: time, to: time })
    }
}
