//! Judges the orchestrator's kills, and tells the deaths that they caused from crashes.

use deposed_checkers::AnomalyKind;
use deposed_core::{Death, ExitStatus, OrchestratorKind, Span};
use deposed_history::Injection;
use deposed_history::disturbance::ControlPlane;
use deposed_history::orchestrator::{Action, KillCause, Outage, outages};

use super::{Crash, Judge, LAST_WORDS_NS, when};
use crate::excuses::{Excuses, Symptom, time};
use crate::orchestration::{backed_off_ns, why_kill_may_be_unreported, why_not_started};
use crate::{Gap, GapCause, Interval, RunRecord};

/// The time in which a probe fails often enough for a kill, with the defaults of Kubernetes.
const PROBING_NS: u64 = 30_000_000_000;
/// The share of that time without a wait for a processor, below which a healthy store may fail a probe.
const UNHINDERED_SHARE: f64 = 0.5;

/// Returns the kill that a death follows, unless the process has brought a signal on itself.
fn kill_before<'a>(death: &Death, outages: &[Outage<'a>], excuses: &Excuses) -> Option<Outage<'a>> {
    let mut kills = outages.iter().copied().filter(|outage| outage.cause.is_some());
    let kill = kills.find(|kill| {
        // A container whose pod was deleted by force ends unreported, and only when its kubelet is back.
        let may_linger = death.status.is_none() && kill.cause != Some(KillCause::FailedProbe);
        let mut causes = excuses.causes(Symptom::Shutdown, None, death.at);
        let has_lingered = may_linger
            && causes.any(|fault| {
                fault.disturbance_on(&death.node).control_plane == ControlPlane::HostCutOff
                    && fault.begin.time as i64 <= kill.begin.to_ns
            });
        let to_ns = if has_lingered { i64::MAX } else { kill.end_ns };
        kill.member == death.node && death.at.overlaps(Span { from_ns: kill.begin.from_ns, to_ns })
    });
    kill.filter(|_| !death.status.is_some_and(ExitStatus::is_program_error))
}

/// Returns whether the orchestrator ended a process. An error that may precede the kill may be its very reason.
/// A kill accounts for one exit, and is then taken out of `outages`: the next may be the successor's own.
pub(super) fn is_doing_of_orchestrator(
    death: &Death,
    outages: &mut Vec<Outage<'_>>,
    excuses: &Excuses,
) -> bool {
    let Some(kill) = kill_before(death, outages, excuses) else { return false };
    let is_planned = excuses.explain(Symptom::Kill, &death.node, death.at);
    let is_error = !is_planned && matches!(death.status, Some(ExitStatus::Code(1..)));
    if is_error && death.at.to_ns < kill.begin.to_ns {
        return false;
    }
    // A death without a status may be that of a child, which the container outlives.
    if death.status.is_some() {
        outages.retain(|other| *other != kill);
    }
    true
}

impl Judge<'_> {
    /// Returns the gap for an exit that may be the answer to the orchestrator's SIGTERM.
    pub(super) fn possible_kill(&self, death: &Death) -> Option<Gap> {
        let Death { node, service, at, .. } = death;
        let status @ ExitStatus::Code(_) = death.status? else { return None };
        let why = match kill_before(death, &outages(self.actions), self.excuses) {
            Some(_) => "the orchestrator began to stop it at about that time",
            None => why_kill_may_be_unreported(self.actions, self.excuses.faults(), node, *at)?,
        };
        let reason = format!(
            "{service} on {node} ended with {status} {}, by itself or because it was told to: {why}",
            when(at.to_ns)
        );
        let advice = "add the line that it logs when it gives up to `crash` under [logs]";
        Some(Gap::new(reason).advice(advice).at(at.to_ns.max(0) as u64))
    }

    /// Adds the kills that follow neither a fault nor a crash. The crashes must have been judged.
    pub(super) fn unexplained_kills(&mut self, record: &RunRecord) {
        let recovery_ns = self.plan.limits.recovery_time().as_nanos() as i64;
        for kill in self.actions {
            let Action::Killed { member, cause, message } = &kill.action else { continue };
            let Ok(time_ns) = u64::try_from(kill.to_ns) else { continue };
            let at = Span { from_ns: kill.from_ns, to_ns: kill.to_ns };
            let lead_up = at.from_ns.saturating_sub(recovery_ns)..=at.to_ns;
            let follows_crash = self.result.found.iter().any(|crash| {
                crash.kind != AnomalyKind::OrchestratorKill
                    && crash.time_ns.is_some_and(|crashed_ns| lead_up.contains(&crashed_ns))
            });
            let explains = |symptom| self.excuses.explain(symptom, member, at);
            if follows_crash
                || record.follows_signal(time_ns)
                || [Symptom::Shutdown, Symptom::Outage, Symptom::WrongClock]
                    .into_iter()
                    .any(explains)
            {
                continue;
            }
            let event = match cause {
                KillCause::FailedProbe => format!("{member} was killed after a failed probe"),
                KillCause::Eviction => format!("{member} was evicted"),
                KillCause::Deletion => format!("{member} was deleted or told to stop"),
            };
            // An engine ends no container by itself, and does not say who asked it to.
            if matches!(
                self.plan.system.orchestrator,
                Some(OrchestratorKind::Docker | OrchestratorKind::Podman)
            ) {
                let gap = Gap::new(format!("{event} {}, and not by deposed", when(at.to_ns)));
                self.doubt(member, gap.advice("find out what else uses the engine").at(time_ns));
                continue;
            }
            let probing = Interval { from: time_ns.saturating_sub(PROBING_NS), to: time_ns };
            if record.cpu_waits.is_some() && record.processor_share(probing) < UNHINDERED_SHARE {
                let gap = Gap::new(format!("{event} {}, on a busy machine", when(at.to_ns)));
                self.doubt(member, gap.caused_by(GapCause::Starved).at(time_ns));
                continue;
            }
            let last_words = Span { from_ns: at.from_ns.saturating_sub(LAST_WORDS_NS), ..at };
            let Crash { file, lines, .. } = self.describe(member, "", last_words, false);
            self.result.found.push(Crash {
                kind: AnomalyKind::OrchestratorKill,
                time_ns: Some(at.from_ns.max(0)),
                event: format!("{event}, which no fault explains"),
                message: message.clone(),
                file,
                lines,
                ..Crash::on(member)
            });
        }
    }

    /// Returns the gap for a restart that failed after the orchestrator had used up most of its time, or had
    /// failed to start a container. A node may need that peer.
    pub(super) fn held_back(&self, node: &str, fault: &Injection) -> Option<Gap> {
        if let Some(error) = why_not_started(fault) {
            let gap = Gap::new(format!("a container could not be started after {}", fault.fault));
            return Some(gap.quoting(error).caused_by(GapCause::Harness).at(fault.begin.time));
        }
        let wait = Interval { from: time(fault.heal) as u64, to: time(fault.healed) as u64 };
        if 2 * backed_off_ns(self.actions, Some(node), wait) <= wait.length() {
            return None;
        }
        let reason =
            format!("the orchestrator's back-off kept {node} from starting after {}", fault.fault);
        let gap = Gap::new(reason).advice("kill less often, or raise `ready.within`");
        Some(gap.caused_by(GapCause::Harness).at(fault.begin.time))
    }
}
