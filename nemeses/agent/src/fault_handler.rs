//! Request handling: each fault is journaled before it is applied.

use std::time::Duration;

use crate::holder::Holder;
use crate::session::Session;
use crate::watchdog::ensure_watchdog;
use crate::{
    AgentError, FaultReply, FaultRequest, Journal, Lease, Observation, Record, Request, Result,
    Spec, StateDir, SupervisorAction, Undo,
};

impl Request for FaultRequest {
    type Reply = FaultReply;

    fn time_limit(&self) -> Duration {
        match self {
            // These may copy a large file or reload systemd.
            Self::Apply { .. } | Self::Fire { .. } | Self::Undo { .. } => Duration::from_secs(45),
            _ => Duration::from_secs(15),
        }
    }

    /// Keeps no state in memory, so another agent can take over at any time.
    fn execute(self, session: &Session, _: Vec<u8>) -> Result<FaultReply> {
        use FaultReply::{Done, Failed, Observed};
        let state = &session.state().current()?;
        let reply = match &self {
            Self::Renew { ttl_ms } => renew(state, Duration::from_millis(*ttl_ms)).map(|()| Done),
            Self::Check { spec } => plan(state, spec).map(|_| Done),
            Self::Apply { name, spec } => apply(state, name, spec).map(|()| Done),
            Self::Fire { name } => fire(state, name).map(|()| Done),
            Self::Reach(reach) => Ok(Observed(reach.observe())),
            Self::Footprint(footprint) => Ok(Observed(footprint.observe())),
            Self::Prove { name } => prove(state, name).map(Observed),
            Self::Undo { name } => undo(state, name).map(Observed),
        };
        Ok(reply.unwrap_or_else(Failed))
    }
}

fn renew(state: &StateDir, ttl: Duration) -> Result<()> {
    let journal = Journal::lock(state)?;
    Lease::new(state).renew(ttl)?;
    ensure_watchdog(&journal)
}

/// Plans a fault, unless it would miss a member or hit its neighbours.
fn plan(state: &StateDir, spec: &Spec) -> Result<Undo> {
    let Some(container) = state.container() else { return spec.plan(state) };
    let obstacle = match spec {
        Spec::SystemClock(_) => "a container shares the system clock with its host",
        Spec::PowerCut(_) | Spec::DiskFull(_) => {
            "a container may share its file systems with others"
        }
        Spec::Damage(_) => "the files of a container are out of reach while it is down",
        Spec::Supervisor(fault) if fault.action == SupervisorAction::Kill => {
            "a container ends with its main process"
        }
        Spec::Cut(_) | Spec::Links(_) if !container.has_network() => {
            "its container is not running, and so has no network"
        }
        Spec::Cut(_)
        | Spec::Links(_)
        | Spec::Supervisor(_)
        | Spec::Stop(_)
        | Spec::Kill(_)
        | Spec::Timekeeper(_)
        | Spec::Clock(_)
        | Spec::Trace(_)
        | Spec::UndoSteps(_) => return spec.plan(state),
    };
    Err(container.error("inject this fault on", obstacle))
}

fn apply(state: &StateDir, name: &str, spec: &Spec) -> Result<()> {
    if !is_name(name) {
        return Err(AgentError::new(
            format!("apply {name:?}"),
            "a name may contain only letters, digits and -",
        ));
    }
    let journal = Journal::lock(state)?;
    if let Some(before) = find(&journal, name)? {
        journal.undo(&before)?;
    }
    let lease = Lease::new(state);
    let remaining = lease.left()?;
    if remaining.is_zero() {
        let reason = "the lease of this node has run out; renew it first";
        return Err(AgentError::new(format!("apply {name}"), reason));
    }
    // Never apply a fault without a watchdog to undo it.
    ensure_watchdog(&journal)?;
    let record = Record { name: name.to_owned(), spec: spec.clone(), undo: plan(state, spec)? };
    journal.write(&record)?;
    let applied = spec.apply(&record.undo).and_then(|()| match spec.held() {
        true => Holder::new(state, name).start(),
        false => Ok(()),
    });
    // Renewals queue behind this request, so its duration must not count against the lease.
    lease.renew(remaining)?;
    if let Err(error) = applied {
        // If this fails too, the record stays and the watchdog retries.
        journal.undo(&record)?;
        return Err(error);
    }
    Ok(())
}

fn fire(state: &StateDir, name: &str) -> Result<()> {
    let journal = Journal::lock(state)?;
    let record = find_active(&journal, "fire", name)?;
    let lease = Lease::new(state);
    let remaining = lease.left()?;
    let fired = record.spec.fire(&record.undo);
    lease.renew(remaining).and(fired)
}

fn prove(state: &StateDir, name: &str) -> Result<Observation> {
    let journal = Journal::lock(state)?;
    let record = find_active(&journal, "observe", name)?;
    let mut observation = record.spec.prove(&record.undo)?;
    if record.spec.held() && Holder::new(state, name).process().is_none() {
        observation.holds = false;
        observation.summary =
            format!("the fault's holder process has exited; {}", observation.summary);
    }
    Ok(observation)
}

fn undo(state: &StateDir, name: &str) -> Result<Observation> {
    let journal = Journal::lock(state)?;
    match find(&journal, name)? {
        Some(record) => {
            record.undo.accept()?;
            journal.undo(&record)
        }
        None => Ok(Observation::new(true, "the fault was no longer active")),
    }
}

fn find(journal: &Journal, name: &str) -> Result<Option<Record>> {
    Ok(journal.records()?.into_iter().find(|record| record.name == name))
}

fn find_active(journal: &Journal, attempted: &str, name: &str) -> Result<Record> {
    let reason = "the fault is not active; its lease may have expired";
    find(journal, name)?.ok_or_else(|| AgentError::new(format!("{attempted} {name}"), reason))
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}
