//! The impact that a finding had in one run.

use deposed_checkers::{AnomalyKind, Guarantee};

use crate::recovery::Recovery;
use crate::run::Run;
use crate::{Impact, Interval, SECOND};

impl Impact {
    /// Returns the impact that a kind of anomaly had in a run, by what the clients saw. `outages` are
    /// the times in which they tried to write in vain.
    pub(crate) fn in_run(
        kind: &AnomalyKind,
        run: &Run<'_>,
        recovery: &Recovery,
        outages: &[Interval],
    ) -> Self {
        match kind.main_guarantee() {
            Guarantee::NoCrash if led_to_outage(kind, run, outages) => Self::Availability,
            Guarantee::NoCrash | Guarantee::Recovery if recovery.stayed_down() => {
                Self::Availability
            }
            _ => Self::of_kind(kind),
        }
    }
}

/// Returns whether some crash of a kind was followed at once by an outage that outlasted the recovery time, or
/// lasted until a repair.
fn led_to_outage(kind: &AnomalyKind, run: &Run<'_>, outages: &[Interval]) -> bool {
    let recovery_ns = run.plan.limits.recovery_time().as_nanos() as u64;
    let crashes = run.crashes.found.iter().filter(|crash| crash.kind == *kind);
    let mut times = crashes.filter_map(|crash| u64::try_from(crash.time_ns?).ok());
    times.any(|time| {
        let follows =
            |outage: &Interval| outage.from <= time + SECOND && time + recovery_ns <= outage.to;
        outages.iter().any(follows) || run.was_down_after(time)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::{history, plan};
    use crate::{Crash, Crashes, RunRecord};

    #[test]
    fn crashes_concern_availability_only_if_clients_saw_an_outage() {
        let impact = |crash_s: i64, outages: &[(u64, u64)]| {
            let crash = |node| Crash { time_ns: Some(crash_s * SECOND as i64), ..Crash::on(node) };
            let crashes = &Crashes { found: ["n1", "n2"].map(crash).into(), ..Crashes::default() };
            let plan = &plan();
            let record = &RunRecord::default();
            let history = &history("");
            let seconds = |&(from, to)| Interval { from: from * SECOND, to: to * SECOND };
            let run = Run { plan, record, history, crashes, checks: &[] };
            let recovery = Recovery::default();
            let outages = Vec::from_iter(outages.iter().map(seconds));
            Impact::in_run(&AnomalyKind::Crash, &run, &recovery, &outages)
        };
        assert_eq!(impact(10, &[]), Impact::Operations);
        assert_eq!(impact(10, &[(10, 12), (20, 60)]), Impact::Operations);
        assert_eq!(impact(61, &[(20, 60)]), Impact::Operations);
        assert_eq!(impact(10, &[(10, 30)]), Impact::Availability);
    }

    #[test]
    fn wrong_data_is_a_matter_of_safety_even_if_deposed_does_not_know_the_anomaly() {
        for name in ["stale-read", "unreadable-data", "lease-outlived", "G2-item", "homemade"] {
            assert_eq!(Impact::of_kind(&name.into()), Impact::Safety, "{name}");
        }
    }
}
