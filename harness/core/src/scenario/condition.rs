//! The conditions that a scenario can wait for.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use humantime_serde::re::humantime::{format_duration, parse_duration};

use super::Role;
use crate::InputError;

/// A condition of a [`Step::Wait`](super::Step::Wait).
#[derive(Debug, Clone, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Condition {
    /// `2s`: this time has passed since the step began.
    Time(Duration),
    /// `at:30s`: this time has passed since the run's first step began.
    At(Duration),
    /// `writes:N`: this many writes were invoked and acknowledged since the step began.
    Writes(usize),
    /// `snapshot`: as many writes were acknowledged since the step began as it takes for a replica
    /// that has missed them to need a snapshot.
    Snapshot,
    /// `drained`: an idle load has no operation in flight, or a `writes:N` load has had its writes.
    Drained,
    /// `failover`: a node leads that did not lead when the scenario began, when its victim was last
    /// chosen, or when this condition was last met.
    Failover,
    /// `ready:ROLE`: all services on the nodes of a role are ready, or have given up on damaged data.
    Ready(Role),
    /// `progress`: a write was acknowledged since the step began, or none can be expected because
    /// of the faults or the load.
    Progress,
    /// `caught-up:ROLE`: the nodes of a role have reached the position that any node had when the
    /// step began.
    CaughtUp(Role),
    /// `compared`: all replicas that no fault holds have given the same digest at the same position. The
    /// clients pause meanwhile. It is met at once if the store has no digests.
    Compared,
    /// `quiet`: for two seconds, the logs grew about as little as at an earlier such wait.
    Quiet,
    /// `fired:NAME`: the trigger of the named injection has fired.
    Fired(String),
    /// `done:NAME`: the named administrative operation has ended, or the named member is back.
    Done(String),
    /// `noticed:NAME`: the store has had to react to the named fault. A leader that it holds has a
    /// successor, through which clients have written, and the store's failover time has passed.
    Noticed(String),
    /// `turn:NAME`: the node of the named fault has had its turn. Its only peers were those that have
    /// been away since before that fault, and they served writes or had the time for an election.
    Turn(String),
}

impl Condition {
    /// Returns the role that the condition is about, if it is about one.
    pub const fn role(&self) -> Option<Role> {
        match self {
            Self::Ready(role) | Self::CaughtUp(role) => Some(*role),
            _ => None,
        }
    }

    /// Returns the name of the injection that the condition is about, if it is about one.
    pub fn injection(&self) -> Option<&str> {
        match self {
            Self::Fired(name) | Self::Done(name) | Self::Noticed(name) | Self::Turn(name) => {
                Some(name)
            }
            _ => None,
        }
    }
}

impl FromStr for Condition {
    type Err = InputError;

    fn from_str(text: &str) -> Result<Self, InputError> {
        let parsed = match text.split_once(':') {
            Some(("writes", count)) => count.parse().ok().map(Self::Writes),
            Some(("ready", role)) => Some(Self::Ready(role.parse()?)),
            Some(("caught-up", role)) => Some(Self::CaughtUp(role.parse()?)),
            Some(("fired", name)) => Some(Self::Fired(name.to_owned())),
            Some(("done", name)) => Some(Self::Done(name.to_owned())),
            Some(("noticed", name)) => Some(Self::Noticed(name.to_owned())),
            Some(("turn", name)) => Some(Self::Turn(name.to_owned())),
            Some(("at", time)) => parse_duration(time).ok().map(Self::At),
            None if text == "failover" => Some(Self::Failover),
            None if text == "snapshot" => Some(Self::Snapshot),
            None if text == "progress" => Some(Self::Progress),
            None if text == "compared" => Some(Self::Compared),
            None if text == "quiet" => Some(Self::Quiet),
            None if text == "drained" => Some(Self::Drained),
            _ => parse_duration(text).ok().map(Self::Time),
        };
        parsed.ok_or_else(|| {
            format!(
                "unknown condition `{text}`; expected failover, writes:N, snapshot, drained, \
                 progress, compared, quiet, ready:ROLE, caught-up:ROLE, fired:NAME, done:NAME, \
                 noticed:NAME, turn:NAME, at:TIME or a duration such as 2s"
            )
            .into()
        })
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keyword: &str = self.into();
        match self {
            Self::Time(time) => format_duration(*time).fmt(f),
            Self::At(time) => write!(f, "{keyword}:{}", format_duration(*time)),
            Self::Writes(count) => write!(f, "{keyword}:{count}"),
            Self::Ready(role) | Self::CaughtUp(role) => write!(f, "{keyword}:{role}"),
            _ if let Some(name) = self.injection() => write!(f, "{keyword}:{name}"),
            _ => f.write_str(keyword),
        }
    }
}
