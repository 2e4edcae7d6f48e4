//! Tells the deaths that a fault brought about from those that the store has to answer for.

use deposed_core::{Death, ExitStatus, Span};
use deposed_history::Injection;

use crate::excuses::{Excuses, Symptom, failed_on, time};

/// The time after a restart in which a process that served nothing counts as still starting.
pub(super) const STARTING_NS: i64 = 10_000_000_000;

/// Returns whether a fault ended the process, or kept it from starting.
pub(super) fn is_doing_of_fault(death: &Death, excuses: &Excuses) -> bool {
    let node = death.node.as_str();
    let causes = |symptom| excuses.causes(symptom, Some(node), death.at);
    let code = match death.status {
        Some(ExitStatus::Code(code)) => code,
        Some(signal) if signal.is_program_error() => return false,
        _ => return excuses.explain(Symptom::Kill, node, death.at),
    };
    // A death is dated loosely, so one at the restart may seem to precede it.
    let may_be_starting = |fault: &Injection| death.at.to_ns >= time(fault.heal);
    let failed_to_start = |fault| code != 0 && may_be_starting(fault) && failed_on(fault, node);
    if causes(Symptom::Exit).any(|fault| !failed_to_start(fault)) {
        return true;
    }
    causes(Symptom::Kill).any(|fault| {
        // An undo starts all services at once. The executor then starts them in order.
        let was_too_early = death.dependent && !failed_on(fault, node);
        let is_joining = fault.disturbance_on(node).is_removed;
        let symptom = if is_joining { Symptom::FailedJoin } else { Symptom::FailedStart };
        was_too_early || may_be_starting(fault) && causes(symptom).any(|other| other.id != fault.id)
    })
}

/// Returns whether a process that a storm or the orchestrator had restarted exited before it was known to work. It may have given up on
/// peers that it could not reach. `served` tells whether its node served a client in an interval.
pub(super) fn is_failed_start_in_storm(
    death: &Death,
    all: &[Death],
    excuses: &Excuses,
    served: impl Fn(Span) -> bool,
) -> bool {
    let storm_of = |death: &Death| {
        excuses.cause(Symptom::ExitWhileStarting, Some(&death.node), death.at).map(|storm| storm.id)
    };
    if !matches!(death.status, Some(ExitStatus::Code(_))) || storm_of(death).is_none() {
        return false;
    }
    let is_earlier = |other: &&Death| {
        !std::ptr::eq(*other, death)
            && other.node == death.node
            && other.at.from_ns <= death.at.to_ns
    };
    let previous = all.iter().filter(is_earlier).max_by_key(|other| other.at.to_ns);
    previous.filter(|&previous| storm_of(previous) == storm_of(death)).is_some_and(|previous| {
        let lived = Span { from_ns: previous.at.to_ns, to_ns: death.at.from_ns };
        // A storm starts all services at once, whatever they depend on.
        death.dependent && lived.to_ns - lived.from_ns <= STARTING_NS || !served(lived)
    })
}

/// Returns the fault after which the process was starting when it died. `served` tells whether its
/// node served a client in an interval.
pub(super) fn restart_of<'a>(
    death: &Death,
    excuses: &'a Excuses,
    served: impl Fn(Span) -> bool,
) -> Option<&'a Injection> {
    let mut restarts = excuses.restarts(&death.node).filter(|fault| !fault.is_by_orchestrator());
    let fault = restarts.rfind(|restart| time(restart.heal) <= death.at.to_ns)?;
    let since_ready = death.at.from_ns.saturating_sub(time(fault.healed));
    let since_start = Span { from_ns: time(fault.heal), to_ns: death.at.from_ns };
    (since_ready <= 0 || since_ready <= STARTING_NS && !served(since_start)).then_some(fault)
}
