//! Descriptions of what an orchestrator did.

use deposed_core::ExitStatus;
use deposed_history::orchestrator::{Action, DatedAction, KillCause};

use super::{duration, list};

/// The delay from which a report counts as late, in nanoseconds.
const LATE_NS: i64 = 3_000_000_000;

/// Describes an action as a sentence without its full stop, and says so if it was reported late.
pub(crate) fn describe(dated: &DatedAction) -> String {
    let what = action(&dated.action);
    let delay_ns = dated.seen_ns.saturating_sub(dated.to_ns);
    let is_of_watch = matches!(dated.action, Action::Blind { .. } | Action::Watching { .. });
    if delay_ns >= LATE_NS {
        format!("{what}; deposed learns of that {} later", duration(delay_ns as u64))
    } else if dated.follows_blindness && !is_of_watch {
        format!("{what}, now or while deposed could not watch")
    } else {
        what
    }
}

fn action(action: &Action) -> String {
    match action {
        Action::Placed { member, host, is_replacement: false } => {
            format!("{member} is placed on host {host}")
        }
        Action::Placed { member, host, .. } => format!("{member} is created anew on host {host}"),
        Action::Started { member, .. } => format!("The container of {member} is started"),
        Action::Killed { member, cause, .. } => match cause {
            KillCause::FailedProbe => {
                format!("The orchestrator kills {member} after a failed probe")
            }
            KillCause::Eviction => format!("The orchestrator evicts {member}"),
            KillCause::Deletion => format!("The orchestrator is told to end {member}"),
        },
        Action::Exited { member, code } => {
            format!("The container of {member} ends with {}", ExitStatus::from_shell(*code))
        }
        Action::BackingOff { member } => format!("{member} waits to be started again"),
        Action::Wiped { member } => {
            format!("{member} has no persistent volume, so its data ends with its pod or container")
        }
        Action::Deleted { member } => format!("{member} is removed"),
        Action::Labelled { member, label, value, by } => match (value, by) {
            (Some(value), Some(by)) => format!("{by} labels {member} {label}={value}"),
            (Some(value), None) => format!("{member} is labelled {label}={value}"),
            (None, _) => format!("{member} loses the label {label}"),
        },
        Action::Routed { service, members, by } => match (&members[..], by) {
            ([], Some(by)) => format!("{by} leaves the Service {service} without a member"),
            ([], None) => format!("The Service {service} now leads to no member"),
            ([only], Some(by)) => format!("{by} points the Service {service} at {only}"),
            // It may have added one of them, beside an old primary that nobody has removed yet.
            (_, Some(by)) => {
                format!("After a change by {by}, the Service {service} leads to {}", list(members))
            }
            (_, None) => format!("The Service {service} now leads to {}", list(members)),
        },
        Action::Host { host, is_ready: true } => format!("Host {host} counts as ready again"),
        Action::Host { host, .. } => format!("Host {host} no longer counts as ready"),
        Action::Throttled { member } => format!("The kubelet may now drop events about {member}"),
        Action::Blind { to } => format!("deposed cannot watch {to}"),
        Action::Watching { to } => format!("deposed watches {to} again"),
    }
}
