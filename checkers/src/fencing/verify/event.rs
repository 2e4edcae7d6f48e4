//! The verifier's view of one event, decoded from the raw history on every access.

use deposed_history::fencing::{FencedWrite, Grant, LogEvent, Observation, Seen, Served, Token};
use deposed_history::{Call, History, Outcome, Position, Process, ValueRef};

/// A log event, or an operation with its completion.
#[derive(Debug, Clone)]
pub(super) struct Event<'h> {
    history: &'h History,
    pub(super) position: Position,
    pub(super) f: &'h str,
    pub(super) resource: Option<&'h str>,
    pub(super) call: Option<Call>,
    pub(super) log: Option<LogEvent<'h>>,
}

impl<'h> Event<'h> {
    pub(super) fn request(&self) -> Option<ValueRef<'h>> {
        self.history.op(self.position).pair().map(|(_, request)| request)
    }

    pub(super) fn reply(&self) -> Option<ValueRef<'h>> {
        self.history.op(self.call?.acknowledgement()?).pair().map(|(_, reply)| reply)
    }

    pub(super) fn is_write(&self) -> bool {
        matches!(self.f, "fenced-write" | "append" | "resource-write")
    }

    pub(super) fn is_lock_event(&self) -> bool {
        matches!(self.f, "acquire" | "renew" | "release" | "granted" | "expired" | "revoked")
    }

    pub(super) fn outcome(&self) -> Option<Outcome> {
        self.call.map(|call| call.outcome())
    }

    /// Returns whether the operation succeeded or the logged event took effect.
    pub(super) fn happened(&self) -> bool {
        match &self.log {
            Some(LogEvent::Write { accepted, .. }) => *accepted,
            Some(_) => true,
            None => self.outcome() == Some(Outcome::Ok),
        }
    }

    pub(super) fn process(&self) -> Process {
        self.history.op(self.position).process()
    }

    pub(super) fn grant(&self) -> Option<Grant> {
        matches!(self.f, "acquire" | "renew").then(|| self.reply().and_then(Grant::parse))?
    }

    /// Returns the length of the lease, if the event grants one.
    pub(super) fn lease_ms(&self) -> Option<u64> {
        self.grant()?.lease_ms
    }

    pub(super) fn token(&self) -> Option<i64> {
        match (&self.log, self.f) {
            (Some(LogEvent::Write { token, .. }), _) => *token,
            (Some(LogEvent::Granted { token, .. } | LogEvent::Ended { token, .. }), _) => {
                Some(*token)
            }
            (_, "acquire") => self.grant().map(|grant| grant.token),
            (_, "renew" | "release") => Token::parse(self.request()?).map(|token| token.0),
            (_, "fenced-write") => FencedWrite::parse(self.request()?)?.token,
            _ => None,
        }
    }

    pub(super) fn served(&self) -> Option<Served<'h>> {
        self.reply().and_then(Served::parse).filter(|served| served.leader)
    }

    pub(super) fn id(&self) -> Option<&'h str> {
        match (&self.log, self.f) {
            (Some(LogEvent::Write { id, .. }), _) => *id,
            (_, "fenced-write" | "append") => FencedWrite::parse(self.request()?).map(|w| w.id),
            _ => None,
        }
    }

    pub(super) fn seen(&self) -> Option<Seen<'h>> {
        match (&self.log, self.f) {
            (Some(LogEvent::Snapshot { seen, .. }), _) => Some(seen.clone()),
            (_, "read") => Observation::parse(self.reply()?).map(|read| read.seen),
            _ => None,
        }
    }

    pub(super) fn begin_ns(&self) -> u64 {
        self.history.op(self.position).time()
    }

    pub(super) fn end_ns(&self) -> u64 {
        self.completion().map_or(u64::MAX, |completion| self.history.op(completion).time())
    }

    /// Position of the completion, if it is certain.
    pub(super) fn completion(&self) -> Option<Position> {
        self.call.filter(|call| call.outcome() != Outcome::Info)?.completion()
    }
}

/// Returns the invocation or log event at a position, exactly as recorded.
pub(super) fn event(history: &History, position: Position) -> Option<Event<'_>> {
    let op = history.get(position)?;
    let log = LogEvent::parse(op);
    let call = history.call_at(position);
    let resource = match &log {
        Some(
            LogEvent::Write { resource, .. }
            | LogEvent::Snapshot { resource, .. }
            | LogEvent::Granted { resource, .. }
            | LogEvent::Ended { resource, .. },
        ) => Some(*resource),
        Some(LogEvent::LeaderPeriod { .. } | LogEvent::FinalPhase) => None,
        None => op.pair().and_then(|(resource, _)| resource.as_str()),
    };
    let is_fencing_event = log.is_some() || call.is_some() && resource.is_some();
    is_fencing_event.then_some(Event { history, position, f: op.f(), resource, call, log })
}
