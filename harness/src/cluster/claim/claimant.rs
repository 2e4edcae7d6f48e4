//! The name under which this process claims nodes, and the wording of the claims of others.

use std::time::{Duration, SystemTime};

use chrono::{DateTime, Utc};
use deposed_agent::claim::{Claimant, Claims};
use deposed_agent::procfs;

/// The environment variable in which a command passes its [`Claimant`] to its child processes, as JSON.
pub(crate) const CLAIM_VARIABLE: &str = "DEPOSED_CLAIM";

fn inherited() -> Option<Claimant> {
    serde_json::from_str(&std::env::var(CLAIM_VARIABLE).ok()?).ok()
}

/// Returns whether this process acts for a command that started it, and that releases the nodes.
pub(crate) fn is_inherited() -> bool {
    inherited().is_some()
}

/// Returns the command that started this process, or else a new one that expects to take some `time`.
pub(crate) fn claimant(purpose: String, time: Option<Duration>) -> Claimant {
    inherited().unwrap_or_else(|| Claimant {
        id: format!("{:016x}", rand::random::<u64>()),
        who: person(),
        purpose,
        until: time.and_then(|time| SystemTime::now().checked_add(time)),
        is_unattended: false,
    })
}

fn person() -> String {
    let named =
        ["SUDO_USER", "USER", "LOGNAME"].into_iter().find_map(|name| std::env::var(name).ok());
    let account = || Some(nix::unistd::User::from_uid(nix::unistd::getuid()).ok()??.name);
    let machine = procfs::kernel_setting("hostname");
    format!("{}@{machine}", named.or_else(account).unwrap_or_default())
}

/// Words the claims on a node as a predicate: `claimed by the suite nightly of ann@ci, until about …`.
pub(crate) fn describe(claims: &Claims) -> String {
    let date = |time: SystemTime| DateTime::<Utc>::from(time).format("%Y-%m-%d %H:%M UTC");
    let mut parts = Vec::new();
    if let Some(live) = &claims.live {
        let expected = live.claimant.until.map(|time| format!(", until about {}", date(time)));
        parts.push(format!(
            "by {}{} (if that has died, for {} s more)",
            live.claimant,
            expected.unwrap_or_default(),
            live.left.as_secs() + 1
        ));
    }
    for (system, kept) in &claims.kept {
        parts.push(format!("by {}, who keeps {system} there until {}", kept.who, date(kept.until)));
    }
    if let Some(until) = claims.unreadable_until {
        parts.push(format!(
            "by a record that is damaged or of another version of deposed, until {} or `deposed heal --force`",
            date(until)
        ));
    }
    deposed_core::visible(&format!("claimed {}", parts.join(", and ")))
}
