//! Request handling: each fault is journaled before it is applied.

use std::time::Duration;

use crate::holder::Holder;
use crate::session::Session;
use crate::watchdog::ensure_watchdog;
use crate::{
    AgentError, FaultReply, FaultRequest, Journal, Lease, Observation, Record, Request, Result,
    Spec, StateDir,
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

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<FaultReply> {
        Ok(FaultHandler { state: session.state().clone() }.handle(&self))
    }
}

/// The request handler. It keeps no state in memory, so another agent can take over at any time.
struct FaultHandler {
    state: StateDir,
}

impl FaultHandler {
    fn handle(&self, request: &FaultRequest) -> FaultReply {
        let done = match request {
            FaultRequest::Renew { ttl_ms } => self.renew(Duration::from_millis(*ttl_ms)),
            FaultRequest::Check { spec } => spec.plan(&self.state).map(drop),
            FaultRequest::Apply { name, spec } => self.apply(name, spec),
            FaultRequest::Fire { name } => self.fire(name),
            FaultRequest::Reach(reach) => return FaultReply::Observed(reach.observe()),
            FaultRequest::Footprint(footprint) => return FaultReply::Observed(footprint.observe()),
            FaultRequest::Prove { name } => {
                return self.prove(name).map_or_else(FaultReply::Failed, FaultReply::Observed);
            }
            FaultRequest::Undo { name } => {
                return self.undo(name).map_or_else(FaultReply::Failed, FaultReply::Observed);
            }
        };
        done.map_or_else(FaultReply::Failed, |()| FaultReply::Done)
    }

    fn renew(&self, ttl: Duration) -> Result<()> {
        let journal = Journal::lock(&self.state)?;
        Lease::new(&self.state).renew(ttl)?;
        ensure_watchdog(&journal)
    }

    fn apply(&self, name: &str, spec: &Spec) -> Result<()> {
        if !is_name(name) {
            return Err(AgentError::new(
                format!("apply {name:?}"),
                "a name may contain only letters, digits and -",
            ));
        }
        let journal = Journal::lock(&self.state)?;
        if let Some(before) = find(&journal, name)? {
            journal.undo(&before)?;
        }
        let lease = Lease::new(&self.state);
        let remaining = lease.left()?;
        if remaining.is_zero() {
            let reason = "the lease of this node has run out; renew it first";
            return Err(AgentError::new(format!("apply {name}"), reason));
        }
        // Never apply a fault without a watchdog to undo it.
        ensure_watchdog(&journal)?;
        let record =
            Record { name: name.to_owned(), spec: spec.clone(), undo: spec.plan(&self.state)? };
        journal.write(&record)?;
        let applied = spec.apply(&record.undo).and_then(|()| match spec.held() {
            true => Holder::new(&self.state, name).start(),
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

    fn fire(&self, name: &str) -> Result<()> {
        let journal = Journal::lock(&self.state)?;
        let record = find_active(&journal, "fire", name)?;
        let lease = Lease::new(&self.state);
        let remaining = lease.left()?;
        let fired = record.spec.fire(&record.undo);
        lease.renew(remaining).and(fired)
    }

    fn prove(&self, name: &str) -> Result<Observation> {
        let journal = Journal::lock(&self.state)?;
        let record = find_active(&journal, "observe", name)?;
        let mut observation = record.spec.prove(&record.undo)?;
        if record.spec.held() && Holder::new(&self.state, name).process().is_none() {
            observation.holds = false;
            observation.summary =
                format!("the fault's holder process has exited; {}", observation.summary);
        }
        Ok(observation)
    }

    fn undo(&self, name: &str) -> Result<Observation> {
        let journal = Journal::lock(&self.state)?;
        match find(&journal, name)? {
            Some(record) => {
                record.undo.accept()?;
                journal.undo(&record)
            }
            None => Ok(Observation {
                holds: true,
                summary: "the fault was no longer active".into(),
                figures: serde_json::json!({}),
            }),
        }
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
