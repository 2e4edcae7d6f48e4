//! Divides a history, for each guarantee, into a part that is judged and a probe.
//!
//! A waiver names the faults under which a promise is not given. Take `durability = "except power-loss"`:
//!
//! ```text
//! faults      partition      kill           power-off      pause
//! durability  |-------------- judged -------|---------- probe ----------|
//! no crash    |-------------------------- judged -----------------------|
//! ```
//!
//! Up to the power loss, durability is judged with no exception. From there on, a lost write is counted and
//! decides nothing. No anomaly has to be traced to a fault, so no window of time and no sample is involved.

mod checker;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use deposed_checkers::{Guarantee, Guarantees, Waived};
use deposed_history::disturbance::{Disk, Processes};
use deposed_history::{
    Disturbance, Effect, History, Injection, Moment, injections, leadership, orchestrator,
    state_samples,
};

use crate::scenario::ReadBackRecord;
use crate::{DamageOutcome, Losses, excessive_clock_offset};

/// The guarantees that are not promised in one history, and from when.
#[derive(Debug, Clone)]
pub struct Waivers {
    settings: Guarantees,
    always: Waived,
    /// In order. Each waives more than the one before.
    probes: Vec<ProbeStart>,
}

/// The fault with which the probe of some guarantees begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeStart {
    /// The name of the fault.
    pub fault: String,
    /// The beginning of its injection.
    pub begin: Moment,
    /// Everything that is not promised after that, for whatever reason.
    pub waived: Waived,
}

impl Waivers {
    /// Finds the probes in a history that records its faults. Repairs and endings count like any other fault.
    pub fn new(settings: &Guarantees, history: &History) -> Self {
        let mut faults = injections(history);
        faults.retain(|fault| fault.effect() != Effect::Skipped);
        let mut waivers = Self {
            settings: settings.clone(),
            always: settings.waived_always(),
            probes: Vec::new(),
        };
        let actions = orchestrator::actions(history);
        let members = BTreeSet::from_iter(actions.iter().filter_map(|dated| dated.action.member()));
        let members = Vec::from_iter(members.into_iter().map(String::from));
        let rejoin_ns = history.header().failover_ms.unwrap_or(0).saturating_mul(1_000_000);
        let blind_ns = orchestrator::blind_from(&actions);
        let mut blind = blind_ns.map(|time_ns| orchestrator::moment_at(history, time_ns));
        for fault in &faults {
            waivers.allow_for_kills(blind.take_if(|blind| blind.time <= fault.begin.time));
            let mut waived = waivers.at_end().clone();
            for &effect in fault.disturbances.values() {
                waived.extend(&settings.waived_under(effect));
            }
            if excessive_clock_offset(fault, &faults, settings).is_some() {
                waived.extend(&settings.waived_beyond_clock_bounds());
            }
            let losses =
                [Losses::of(fault), Losses::with_kills(fault, &faults, &members, rejoin_ns)];
            if let Some(setting) =
                losses.iter().flatten().find_map(|losses| losses.beyond(settings))
            {
                waived.extend(&Waived::beyond(setting));
            }
            if may_cause_amnesia(fault, &faults, history) {
                waived.extend(&settings.waived_after_amnesia());
            }
            if waived != *waivers.at_end() {
                waivers.probes.push(ProbeStart {
                    fault: fault.fault.clone(),
                    begin: fault.begin,
                    waived,
                });
            }
        }
        waivers.allow_for_kills(blind);
        waivers
    }

    /// Begins a probe at the moment, if there is one, from which the orchestrator may have killed unseen.
    fn allow_for_kills(&mut self, blind: Option<Moment>) {
        let Some(begin) = blind else { return };
        let mut waived = self.at_end().clone();
        waived.extend(&self.settings.waived_under(Processes::Stopped.into()));
        if waived != *self.at_end() {
            self.probes.push(ProbeStart { fault: "broken watch".into(), begin, waived });
        }
    }

    /// Creates the waivers of a history from another tool. Any fault may have come first in that.
    pub fn with_unknown_faults(settings: &Guarantees) -> Self {
        Self {
            settings: settings.clone(),
            always: settings.waived_under_unknown_faults(),
            probes: Vec::new(),
        }
    }

    /// Returns what is not promised even without a fault.
    pub const fn always(&self) -> &Waived {
        &self.always
    }

    /// Returns what is not promised at a time, in nanoseconds since the start of the run.
    pub fn at(&self, time_ns: u64) -> &Waived {
        let latest = self.probes.iter().rfind(|probe| probe.begin.time < time_ns);
        latest.map_or(&self.always, |probe| &probe.waived)
    }

    /// Returns what is not promised at the end of the history.
    pub fn at_end(&self) -> &Waived {
        self.at(u64::MAX)
    }

    /// Returns the start of the probe of a guarantee. `None` if it is judged throughout, or never.
    pub fn probe_of(&self, guarantee: Guarantee) -> Option<&ProbeStart> {
        let first = self.probes.iter().find(|probe| probe.waived.contains(guarantee));
        first.filter(|_| !self.always.contains(guarantee))
    }

    /// Returns the last read-back before the probe of durability, if there are both.
    pub fn read_back_before_probe(&self, history: &History) -> Option<ReadBackRecord> {
        let probe = self.probe_of(Guarantee::Durability)?;
        ReadBackRecord::all(history)
            .into_iter()
            .rfind(|record| record.ended.position < probe.begin.position)
    }

    /// Returns the time up to which a guarantee is judged, in nanoseconds: 0 if never, `u64::MAX` if throughout.
    pub fn judged_until(&self, guarantee: Guarantee) -> u64 {
        if self.always.contains(guarantee) {
            return 0;
        }
        self.probe_of(guarantee).map_or(u64::MAX, |probe| probe.begin.time)
    }
}

/// Returns whether a node may have run without data that one of its peers lacked too. Together they may be a
/// majority that has forgotten a write.
fn may_cause_amnesia(damage: &Injection, faults: &[Injection], history: &History) -> bool {
    let never_served = |node: &String| {
        matches!(
            DamageOutcome::of(damage, node),
            Some(DamageOutcome::Refused | DamageOutcome::Untried)
        )
    };
    if !damage.has(Disturbance::damages_data) || damage.nodes.iter().all(never_served) {
        return false;
    }
    if damage.has(|effect| effect.disk == Disk::WipedAtOnce) {
        return true;
    }
    // A peer that was away is known to have caught up only by its position, or by following a leader's writes.
    let took_peer_away = |other: &Injection| {
        let is_peer = |node: &&str| damage.nodes.iter().all(|damaged| damaged != node);
        damage.heal.is_none_or(|heal| other.begin.time < heal.time)
            && other.absent_nodes().iter().any(is_peer)
    };
    faults.iter().any(took_peer_away)
        && leadership(history).is_empty()
        && state_samples(history).unwrap_or_default().is_empty()
}
