//! Decides which crashes and deaths the injected faults account for.

use deposed_core::{DamageOutcome, Death, ExitStatus, MEMBERSHIP_FAULT, Span, damages_data};
use deposed_history::{Effect, FaultImpact, History, Injection, Moment, injections};

/// The time that a store may take to notice a disk error after the node was found ready again.
const NOTICE_NS: i64 = 2_000_000_000;
/// The time after a restart in which a process that served nothing counts as still starting.
const STARTING_NS: i64 = 10_000_000_000;

/// The bearing of a fault on a crash.
pub(super) enum Excuse<'a> {
    /// No fault bears on the crash.
    None,
    /// The crash is a correct response to a fault.
    Full,
    /// The crash may be a late response to this fault, whose damage was never seen to be repaired.
    Possible(&'a Injection),
}

/// The injections of a run that were not skipped.
pub(super) struct Faults(Vec<Injection>);

impl Faults {
    pub(super) fn new(history: &History) -> Self {
        Self(injections(history).into_iter().filter(|e| e.effect() != Effect::Skipped).collect())
    }

    /// The faults that may stop the services of a node, in order.
    pub(super) fn stopping(&self, node: &str) -> impl DoubleEndedIterator<Item = &Injection> {
        let on_node = move |injection: &&Injection| injection.nodes.iter().any(|name| name == node);
        self.0.iter().filter(on_node).filter(|injection| injection.impact != FaultImpact::None)
    }

    /// Judges a crash on `node` at some time in `at`.
    pub(super) fn excuse(&self, node: &str, at: Span) -> Excuse<'_> {
        // Whatever ends a node that has been removed does the cluster no harm.
        let is_out = |injection: &Injection| {
            injection.fault == MEMBERSHIP_FAULT
                && injection.effect() == Effect::Proven
                && at.overlaps(Span { to_ns: time(injection.heal), ..active(injection) })
        };
        if self.stopping(node).any(is_out) {
            return Excuse::Full;
        }
        let mut excuse = Excuse::None;
        for injection in self.stopping(node).filter(|injection| injection.impact.excuses_crashes())
        {
            let active = active(injection);
            if at.overlaps(Span { to_ns: active.to_ns.saturating_add(NOTICE_NS), ..active }) {
                return Excuse::Full;
            }
            if is_damage_left(injection, node) && active.from_ns <= at.to_ns {
                excuse = Excuse::Possible(injection);
            }
        }
        excuse
    }

    /// Whether all faults that can excuse a crash at that time made calls fail, and left the node its
    /// data and its place in the cluster.
    pub(super) fn only_disk_fails(&self, node: &str, at: Span) -> bool {
        let is_near = |injection: &&Injection| {
            let active = active(injection);
            at.overlaps(Span { to_ns: active.to_ns.saturating_add(NOTICE_NS), ..active })
        };
        let mut near = self.stopping(node).filter(is_near);
        near.all(|injection| !damages_data(injection) && injection.fault != MEMBERSHIP_FAULT)
    }

    /// Whether a fault ended the process, or kept it from starting.
    pub(super) fn account_for(&self, death: &Death) -> bool {
        let mut overlapping = self.stopping(&death.node).filter(|e| active(e).overlaps(death.at));
        overlapping.any(|injection| match death.status {
            None => true,
            Some(status @ ExitStatus::Signal(_)) => status.is_kill(),
            Some(ExitStatus::Code(code)) => {
                // A death is dated loosely, so one at the restart may seem to precede it.
                let failed_to_start = code != 0
                    && failed_on(injection, &death.node)
                    && death.at.to_ns >= time(injection.heal);
                let stopped = injection.impact == FaultImpact::Stops
                    && death.at.from_ns <= time(injection.heal)
                    && !failed_to_start;
                // A node may well be unable to start while it is cut off or its peers are down.
                let disturbed = self.0.iter().any(|other| {
                    // A node that joins needs peers that serve, and not only peers that run.
                    let end =
                        if injection.fault == MEMBERSHIP_FAULT { other.healed } else { other.heal };
                    let held = Span { to_ns: time(end), ..active(other) };
                    other.id != injection.id && held.overlaps(death.at)
                });
                // An undo starts all services at once. The lane then starts them in order.
                let too_early = death.dependent && !failed_on(injection, &death.node);
                stopped || too_early || disturbed && death.at.to_ns >= time(injection.heal)
            }
        })
    }

    /// The fault after which the process was starting when it died. `served` tells whether its node
    /// served a client in an interval.
    pub(super) fn restart_of(
        &self,
        death: &Death,
        served: impl Fn(Span) -> bool,
    ) -> Option<&Injection> {
        let injection = self.stopping(&death.node).rfind(|e| time(e.heal) <= death.at.to_ns)?;
        let since_ready = death.at.from_ns.saturating_sub(time(injection.healed));
        let since_start = Span { from_ns: time(injection.heal), to_ns: death.at.from_ns };
        (since_ready <= 0 || since_ready <= STARTING_NS && !served(since_start))
            .then_some(injection)
    }
}

/// The interval from the start of an injection until its nodes were ready again.
pub(super) fn active(injection: &Injection) -> Span {
    Span { from_ns: injection.begin.time as i64, to_ns: time(injection.healed) }
}

/// Whether the store did not become ready on `node` after the fault, with no other fault active.
pub(super) fn failed_on(injection: &Injection, node: &str) -> bool {
    injection.failed_restarts().iter().any(|(name, _)| *name == node)
}

/// Whether a disk fault is still an excuse for a node that does not serve. Damage may last for good.
/// After disk errors, a store may refuse to go on until it has been restarted.
pub(crate) fn excuses_outage(injection: &Injection, node: &str, deaths: &[Death]) -> bool {
    // A store can die of a call that fails before the fault is recorded as applied.
    let since = if injection.hits().is_empty() { injection.applied } else { Some(injection.begin) };
    let is_restart = |death: &Death| death.node == node && death.at.to_ns >= time(since);
    injection.nodes.iter().any(|name| name == node)
        && match injection.impact {
            FaultImpact::CorruptsData => is_damage_left(injection, node),
            FaultImpact::FailsDisk => !deaths.iter().any(is_restart),
            _ => false,
        }
}

/// Whether a fault damaged the data of a node, and was not seen to be undone or repaired.
fn is_damage_left(injection: &Injection, node: &str) -> bool {
    damages_data(injection)
        && !DamageOutcome::of(injection, node).is_some_and(|it| it.ends_damage())
}

/// The time of a step. One that the run never reached lies at infinity.
fn time(moment: Option<Moment>) -> i64 {
    moment.map_or(i64::MAX, |moment| moment.time as i64)
}
